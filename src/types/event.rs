//! What happens to keys, as clients are told.

/// An event of a key. See <https://redis.io/docs/latest/develop/pubsub/keyspace-notifications/>.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Event {
    /// It was given a value.
    Set,
    /// A part of its value was written anew.
    SetRange,
    /// Its value became longer.
    Append,
    /// An integer was added to its value.
    IncrBy,
    /// A number was added to its value.
    IncrByFloat,
    /// A client removed it.
    Del,
    /// It was given a time at which it ends.
    Expire,
    /// It has no such time any more.
    Persist,
    /// Its time was over.
    Expired,
    /// It made room for others.
    Evicted,
    /// A hash was given fields.
    HSet,
    /// Fields were removed.
    HDel,
    /// Fields were given a time at which they end.
    HExpire,
    /// Fields have no such time any more.
    HPersist,
    /// An integer was added to a field.
    HIncrBy,
    /// A number was added to a field.
    HIncrByFloat,
    /// A set was given members.
    SAdd,
    /// Members were removed.
    SRem,
    /// Members were taken.
    SPop,
    /// A set was made of what others share.
    SInterStore,
    /// A set was made of others.
    SUnionStore,
    /// A set was made of what one has and others have not.
    SDiffStore,
    /// Elements came to the beginning.
    LPush,
    /// Elements came to the end.
    RPush,
    /// Elements were taken from the beginning.
    LPop,
    /// Elements were taken from the end.
    RPop,
    /// An element came between others.
    LInsert,
    /// An element took the place of another.
    LSet,
    /// Elements were removed.
    LRem,
    /// Only a part of the list stayed.
    LTrim,
    /// A list was made of what was sorted.
    SortStore,
    /// A sorted set was given members, or other scores.
    ZAdd,
    /// A score was changed by a number.
    ZIncr,
    /// Members were removed.
    ZRem,
    /// Members of some ranks were removed.
    ZRemRangeByRank,
    /// Members of some scores were removed.
    ZRemRangeByScore,
    /// Members in a range were removed.
    ZRemRangeByLex,
    /// The lowest members were taken.
    ZPopMin,
    /// The highest members were taken.
    ZPopMax,
    /// A sorted set was made of a part of another.
    ZRangeStore,
    /// A sorted set was made of others.
    ZUnionStore,
    /// A sorted set was made of what others share.
    ZInterStore,
    /// A sorted set was made of what one has and others have not.
    ZDiffStore,
    /// Its value was given to another key.
    RenameFrom,
    /// It was given the value of another key.
    RenameTo,
    /// It was given a copy of another value.
    CopyTo,
    /// It was given a dumped value.
    Restore,
    /// A bit of its value, or a few, were written.
    SetBit,
    /// Elements were counted.
    PfAdd,
    /// A sorted set was made of places that are near.
    GeoSearchStore,
    /// An entry came to a stream.
    XAdd,
    /// Entries of a stream were removed.
    XDel,
    /// The first entries of a stream were removed.
    XTrim,
    /// A group of consumers was made.
    XGroupCreate,
    /// A group of consumers begins elsewhere.
    XGroupSetId,
    /// A group of consumers was removed.
    XGroupDestroy,
    /// A consumer was made.
    XGroupCreateConsumer,
    /// A consumer was removed.
    XGroupDelConsumer,
    /// A stream was given another last id.
    XSetId,
    /// Its value was moved to another database.
    MoveFrom,
    /// It was given the value of another database.
    MoveTo,
}

/// Every event with its name and its class, in the order of their numbers.
const EVENTS: [(Event, &str, u8); Event::MoveTo as usize + 1] = [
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
];

impl Event {
    /// Its number between nodes; never 0.
    pub const fn number(self) -> u8 {
        self as u8 + 1
    }

    /// The event of a number.
    pub fn numbered(number: u8) -> Option<Self> {
        EVENTS.get(usize::from(number).checked_sub(1)?).map(|(event, ..)| *event)
    }

    /// The name in messages.
    pub const fn name(self) -> &'static str {
        EVENTS[self as usize].1
    }

    /// The event of a name; `None` if there is none.
    pub fn named(name: &str) -> Option<Self> {
        EVENTS.iter().find(|(_, known, _)| *known == name).map(|(event, ..)| *event)
    }

    /// The class by which `notify-keyspace-events` asks for it.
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
