//! Maps commands to keyspace events, named as in Redis. See
//! <https://redis.io/docs/latest/develop/pubsub/keyspace-notifications/>.

use crate::command::Id;
use crate::types::Event;

/// Returns the event for a value that a command writes. Changes to the pending entries of a stream
/// have no event.
///
/// If the event depends on the arguments or on the key, as for `LMOVE`, the command passes a
/// simpler command to `Keyspace::begins` before each write.
pub(super) fn of_write(command: Id) -> Option<Event> {
    Some(match command {
        Id::XReadGroup | Id::XAck | Id::XClaim | Id::XAutoClaim => return None,
        Id::HPExpire | Id::HExpireAt | Id::HPExpireAt => Event::HExpire,
        Id::XGroupCreate => Event::XGroupCreate,
        Id::XGroupSetId => Event::XGroupSetId,
        Id::XGroupDestroy => Event::XGroupDestroy,
        Id::XGroupCreateConsumer => Event::XGroupCreateConsumer,
        Id::XGroupDelConsumer => Event::XGroupDelConsumer,
        Id::Incr | Id::Decr | Id::IncrBy | Id::DecrBy => Event::IncrBy,
        Id::IncrByFloat => Event::IncrByFloat,
        Id::Append => Event::Append,
        Id::SetRange => Event::SetRange,
        Id::LPushX => Event::LPush,
        Id::RPushX => Event::RPush,
        Id::BLPop => Event::LPop,
        Id::BRPop => Event::RPop,
        Id::BZPopMin => Event::ZPopMin,
        Id::BZPopMax => Event::ZPopMax,
        Id::ZIncrBy => Event::ZIncr,
        Id::Sort => Event::SortStore,
        Id::Rename | Id::RenameNx => Event::RenameTo,
        Id::Copy => Event::CopyTo,
        Id::Move => Event::MoveTo,
        Id::HMSet | Id::HSetNx | Id::HSetEx => Event::HSet,
        Id::SMove => Event::SAdd,
        Id::BitField => Event::SetBit,
        Id::PfMerge => Event::PfAdd,
        Id::GeoAdd => Event::ZAdd,
        // Redis sends `georadiusstore`, which `Event` lacks.
        Id::GeoRadius | Id::GeoRadiusByMember => Event::GeoSearchStore,
        command => command.event(),
    })
}

/// Returns whether a command removes a whole collection as a shortcut for removing all its items.
/// The event of the command then precedes that of the removal.
pub(super) const fn empties_by_removal(command: Id) -> bool {
    matches!(
        command,
        Id::LTrim | Id::SPop | Id::ZRemRangeByRank | Id::ZRemRangeByScore | Id::ZRemRangeByLex
    )
}

/// Returns whether a command reports the expiry of a string that it stores. A command that only
/// transfers an expiry, such as `RENAME`, does not.
pub(super) const fn reports_expiry(command: Id) -> bool {
    matches!(command, Id::Set | Id::SetNx | Id::SetEx | Id::PSetEx | Id::MSetEx)
}

/// Returns the event of a value that a command removes.
pub(super) const fn of_removal(command: Id) -> Event {
    match command {
        Id::Rename | Id::RenameNx => Event::RenameFrom,
        Id::Move => Event::MoveFrom,
        _ => Event::Del,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::Flags;
    use crate::command::table::ROWS;

    /// The commands whose event is `set`.
    const SETTERS: &str = "set setex psetex setnx getset mset msetnx msetex bitop";
    /// The commands that only remove a key or change its expiry.
    const WITHOUT_VALUE: &str = "getdel getex delex delifeq unlink pexpire expireat pexpireat";
    /// The commands that pass another command to `Keyspace::begins` before they write.
    const DELEGATING: &str = "lmove blmove rpoplpush brpoplpush lmpop blmpop zmpop bzmpop \
        hgetdel hgetex xdelex xackdel restore-asking";

    #[test]
    fn no_write_command_falls_back_to_set_by_accident() {
        let rows = ROWS.iter().flat_map(|row| std::iter::once(row).chain(row.subcommands));
        for row in rows.filter(|row| row.flags.has(Flags::WRITE) && row.function.is_some()) {
            let is_listed = [SETTERS, WITHOUT_VALUE, DELEGATING]
                .iter()
                .any(|names| names.split(' ').any(|name| name == row.name));
            let is_set = of_write(row.id) == Some(Event::Set);
            assert_eq!(is_set, is_listed, "`{}` needs one event or one list entry", row.name);
        }
    }
}
