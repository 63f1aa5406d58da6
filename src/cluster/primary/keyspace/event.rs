//! Maps commands to keyspace events, named as in Redis. See
//! <https://redis.io/docs/latest/develop/pubsub/keyspace-notifications/>.

use crate::command::Id;
use crate::types::Event;

/// Returns the event for a value that a command writes. Changes to the pending entries of a stream
/// have no event.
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
        Id::GeoRadius | Id::GeoRadiusByMember => Event::GeoSearchStore,
        command => command.event(),
    })
}

/// Returns the event of a value that a command removes.
pub(super) const fn of_removal(command: Id) -> Event {
    match command {
        Id::Rename | Id::RenameNx => Event::RenameFrom,
        Id::Move => Event::MoveFrom,
        _ => Event::Del,
    }
}
