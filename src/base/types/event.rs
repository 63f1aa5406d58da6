//! Key events, as reported to clients.

/// An event of a key. See <https://redis.io/docs/latest/develop/pubsub/keyspace-notifications/>.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Event {
    /// The key was set.
    Set,
    /// Part of the string was overwritten.
    SetRange,
    /// The string was appended to.
    Append,
    /// The value was incremented by an integer.
    IncrBy,
    /// The value was incremented by a float.
    IncrByFloat,
    /// A client deleted the key.
    Del,
    /// An expiry was set.
    Expire,
    /// The expiry was removed.
    Persist,
    /// The key expired.
    Expired,
    /// The key was evicted to free memory.
    Evicted,
    /// Hash fields were set.
    HSet,
    /// Hash fields were deleted.
    HDel,
    /// An expiry was set on hash fields.
    HExpire,
    /// The expiry of hash fields was removed.
    HPersist,
    /// A hash field was incremented by an integer.
    HIncrBy,
    /// A hash field was incremented by a float.
    HIncrByFloat,
    /// Members were added to a set.
    SAdd,
    /// Members were removed from a set.
    SRem,
    /// Members were popped from a set.
    SPop,
    /// The intersection of sets was stored.
    SInterStore,
    /// The union of sets was stored.
    SUnionStore,
    /// The difference of sets was stored.
    SDiffStore,
    /// Elements were pushed to the head of a list.
    LPush,
    /// Elements were pushed to the tail of a list.
    RPush,
    /// Elements were popped from the head of a list.
    LPop,
    /// Elements were popped from the tail of a list.
    RPop,
    /// An element was inserted into a list.
    LInsert,
    /// A list element was replaced.
    LSet,
    /// Elements were removed from a list.
    LRem,
    /// A list was trimmed.
    LTrim,
    /// The result of `SORT` was stored as a list.
    SortStore,
    /// Members were added to a sorted set, or their scores were updated.
    ZAdd,
    /// A score was incremented.
    ZIncr,
    /// Members were removed from a sorted set.
    ZRem,
    /// Members in a rank range were removed.
    ZRemRangeByRank,
    /// Members in a score range were removed.
    ZRemRangeByScore,
    /// Members in a lexicographical range were removed.
    ZRemRangeByLex,
    /// The members with the lowest scores were popped.
    ZPopMin,
    /// The members with the highest scores were popped.
    ZPopMax,
    /// A range of a sorted set was stored.
    ZRangeStore,
    /// The union of sorted sets was stored.
    ZUnionStore,
    /// The intersection of sorted sets was stored.
    ZInterStore,
    /// The difference of sorted sets was stored.
    ZDiffStore,
    /// The key was the source of a rename.
    RenameFrom,
    /// The key was the destination of a rename.
    RenameTo,
    /// The key was the destination of a copy.
    CopyTo,
    /// The key was restored from a dump.
    Restore,
    /// One or more bits of the string were written.
    SetBit,
    /// Elements were added to a `HyperLogLog`.
    PfAdd,
    /// The result of a geospatial search was stored.
    GeoSearchStore,
    /// An entry was added to a stream.
    XAdd,
    /// Stream entries were deleted.
    XDel,
    /// A stream was trimmed.
    XTrim,
    /// A consumer group was created.
    XGroupCreate,
    /// `XGROUP SETID` moved a group to another position.
    XGroupSetId,
    /// A consumer group was destroyed.
    XGroupDestroy,
    /// A consumer was created.
    XGroupCreateConsumer,
    /// A consumer was deleted.
    XGroupDelConsumer,
    /// The last id of a stream was set.
    XSetId,
    /// The key was moved to another database.
    MoveFrom,
    /// The key was moved here from another database.
    MoveTo,
    /// Hash fields expired.
    HExpired,
}

/// A tag that identifies a client that uses client-side caching. The key events of that client's
/// writes carry the tag, so that those events send the client no invalidation. A tag is unique in
/// the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WriterTag(pub u64);

/// Every event with its name and its class, in the order of their numbers.
const EVENTS: [(Event, &str, u8); Event::HExpired as usize + 1] = [
    (Event::Set, "set", b'$'),
    (Event::SetRange, "setrange", b'$'),
    (Event::Append, "append", b'$'),
    (Event::IncrBy, "incrby", b'$'),
    (Event::IncrByFloat, "incrbyfloat", b'$'),
    (Event::Del, "del", b'g'),
    (Event::Expire, "expire", b'g'),
    (Event::Persist, "persist", b'g'),
    (Event::Expired, "expired", b'x'),
    (Event::Evicted, "evicted", b'e'),
    (Event::HSet, "hset", b'h'),
    (Event::HDel, "hdel", b'h'),
    (Event::HExpire, "hexpire", b'h'),
    (Event::HPersist, "hpersist", b'h'),
    (Event::HIncrBy, "hincrby", b'h'),
    (Event::HIncrByFloat, "hincrbyfloat", b'h'),
    (Event::SAdd, "sadd", b's'),
    (Event::SRem, "srem", b's'),
    (Event::SPop, "spop", b's'),
    (Event::SInterStore, "sinterstore", b's'),
    (Event::SUnionStore, "sunionstore", b's'),
    (Event::SDiffStore, "sdiffstore", b's'),
    (Event::LPush, "lpush", b'l'),
    (Event::RPush, "rpush", b'l'),
    (Event::LPop, "lpop", b'l'),
    (Event::RPop, "rpop", b'l'),
    (Event::LInsert, "linsert", b'l'),
    (Event::LSet, "lset", b'l'),
    (Event::LRem, "lrem", b'l'),
    (Event::LTrim, "ltrim", b'l'),
    (Event::SortStore, "sortstore", b'l'),
    (Event::ZAdd, "zadd", b'z'),
    (Event::ZIncr, "zincr", b'z'),
    (Event::ZRem, "zrem", b'z'),
    (Event::ZRemRangeByRank, "zremrangebyrank", b'z'),
    (Event::ZRemRangeByScore, "zremrangebyscore", b'z'),
    (Event::ZRemRangeByLex, "zremrangebylex", b'z'),
    (Event::ZPopMin, "zpopmin", b'z'),
    (Event::ZPopMax, "zpopmax", b'z'),
    (Event::ZRangeStore, "zrangestore", b'z'),
    (Event::ZUnionStore, "zunionstore", b'z'),
    (Event::ZInterStore, "zinterstore", b'z'),
    (Event::ZDiffStore, "zdiffstore", b'z'),
    (Event::RenameFrom, "rename_from", b'g'),
    (Event::RenameTo, "rename_to", b'g'),
    (Event::CopyTo, "copy_to", b'g'),
    (Event::Restore, "restore", b'g'),
    (Event::SetBit, "setbit", b'$'),
    (Event::PfAdd, "pfadd", b'$'),
    (Event::GeoSearchStore, "geosearchstore", b'z'),
    (Event::XAdd, "xadd", b't'),
    (Event::XDel, "xdel", b't'),
    (Event::XTrim, "xtrim", b't'),
    (Event::XGroupCreate, "xgroup-create", b't'),
    (Event::XGroupSetId, "xgroup-setid", b't'),
    (Event::XGroupDestroy, "xgroup-destroy", b't'),
    (Event::XGroupCreateConsumer, "xgroup-createconsumer", b't'),
    (Event::XGroupDelConsumer, "xgroup-delconsumer", b't'),
    (Event::XSetId, "xsetid", b't'),
    (Event::MoveFrom, "move_from", b'g'),
    (Event::MoveTo, "move_to", b'g'),
    (Event::HExpired, "hexpired", b'h'),
];

impl Event {
    /// Returns the event's number in peer messages, which is never 0.
    pub const fn number(self) -> u8 {
        self as u8 + 1
    }

    /// Returns the event with this number, if there is one.
    pub fn numbered(number: u8) -> Option<Self> {
        EVENTS.get(usize::from(number).checked_sub(1)?).map(|(event, ..)| *event)
    }

    /// Returns the event's name in notifications.
    pub const fn name(self) -> &'static str {
        EVENTS[self as usize].1
    }

    /// Returns the event with this name, if there is one.
    pub fn named(name: &str) -> Option<Self> {
        EVENTS.iter().find(|(_, known, _)| *known == name).map(|(event, ..)| *event)
    }

    /// Returns the class letter that enables the event in `notify-keyspace-events`.
    pub const fn class(self) -> u8 {
        EVENTS[self as usize].2
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_event_has_a_number() {
        for (event, ..) in EVENTS {
            assert_eq!(Event::numbered(event.number()), Some(event));
        }
        assert_eq!(Event::numbered(0), None);
    }
}
