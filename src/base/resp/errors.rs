//! Error texts that client libraries act on. Libraries match on the first word of an error, and
//! some on more of its text, so changing a text changes the protocol.

use crate::types::Slot;

/// A password is needed first.
pub const NOAUTH: &str = "NOAUTH Authentication required.";
/// The password or the user is wrong.
pub const WRONGPASS: &str = "WRONGPASS invalid username-password pair or user is disabled.";
/// The user may not access a key.
pub const NOPERM_KEY: &str =
    "NOPERM this user has no permissions to access one of the keys used as arguments";
/// The user may not access a channel.
pub const NOPERM_CHANNEL: &str =
    "NOPERM this user has no permissions to access one of the channels used as arguments";
/// The user may not access a database. The text is that of Valkey.
pub const NOPERM_DATABASE: &str = "NOPERM No permissions to access database";
/// `AUTH` on a node without a password.
pub const AUTH_WITHOUT_PASSWORD: &str = "ERR AUTH <password> called without any password \
configured for the default user. Are you sure your configuration is correct?";
/// `HELLO` without `AUTH` on a node with a password.
pub const HELLO_NOAUTH: &str = "NOAUTH HELLO must be called with the client already \
authenticated, otherwise the HELLO <proto> AUTH <user> <pass> option can be used to authenticate \
the client and select the RESP protocol version at the same time";
/// `HELLO` with a version that does not exist.
pub const NOPROTO: &str = "NOPROTO unsupported protocol version";
/// `CLIENT UNBLOCK` with `ERROR`.
pub const UNBLOCKED: &str = "UNBLOCKED client unblocked via CLIENT UNBLOCK";
/// A request names several slots on the cluster port.
pub const CROSSSLOT: &str = "CROSSSLOT Keys in request don't hash to the same slot";
/// The memory budget is exhausted and nothing can be evicted.
pub const OOM: &str = "OOM command not allowed when used memory > 'maxmemory'.";
/// The reply is larger than a node builds for one command, or would exceed the client's output
/// buffer limit together with its unsent replies. Nothing was changed.
pub const REPLY_TOO_LONG: &str = "ERR the reply is longer than a node makes at once, or than \
client.output_buffer_limit leaves room for: ask for less at a time, or read the replies before";
/// There are too few replicas for the required acknowledgements.
pub const NOREPLICAS: &str = "NOREPLICAS Not enough good replicas to write.";
/// A transaction was aborted because one of its commands was refused.
pub const EXECABORT: &str = "EXECABORT Transaction discarded because of previous errors.";
/// `MULTI` within a transaction. The transaction continues.
pub const NESTED_MULTI: &str = "ERR MULTI calls can not be nested";
/// `WATCH` within a transaction. The transaction continues.
pub const WATCH_IN_MULTI: &str = "ERR WATCH inside MULTI is not allowed";
/// `EXEC` without a transaction.
pub const EXEC_WITHOUT_MULTI: &str = "ERR EXEC without MULTI";
/// `DISCARD` without a transaction.
pub const DISCARD_WITHOUT_MULTI: &str = "ERR DISCARD without MULTI";
/// A transaction has more commands than `limits::TRANSACTION_MAX`. Redis has no such limit, and
/// blocks all clients while it runs them.
pub const TRANSACTION_TOO_LONG: &str = "ERR the transaction has too many commands: end it with EXEC \
or DISCARD, and send the rest in another one";
/// A write was skipped, because the earlier writes of its transaction exceed the size of the
/// transient memory.
pub const TRANSACTION_TOO_LARGE: &str = "ERR the writes of this transaction are too large: this one \
did not run";
/// The commands of a transaction over several slots do not fit the memory for commands in flight.
pub const TRANSACTION_NEEDS_MEMORY: &str = "ERR the transaction is too large for this memory.limit, so send its commands as a plain \
pipeline; nothing that it wrote was stored";
/// The connection limit is reached.
pub const MAX_CLIENTS: &str = "ERR max number of clients reached";
/// A connection did not log in within the timeout, and is closed with this error.
pub const LOGIN_TIMEOUT: &str = "NOAUTH Authentication required: no login came in time";
/// The node has not joined a cluster yet, and knows no node to proxy a command to.
pub const LOADING: &str = "LOADING this node is not part of a cluster yet";
/// The node has no quorum, and `cluster.minority` is `refuse`. Nothing was executed.
pub const MINORITY: &str = "CLUSTERDOWN this node has no quorum: start or reconnect the nodes that \
    `chickadee status` names; only if they are lost, run `chickadee form`";
/// Options that contradict each other, or are unknown.
pub const SYNTAX: &str = "ERR syntax error";
/// An argument is not an integer.
pub const NOT_AN_INTEGER: &str = "ERR value is not an integer or out of range";
/// `EXEC` was given arguments.
pub const EXEC_WITH_ARGUMENTS: &str =
    "EXECABORT Transaction discarded because of: wrong number of arguments for 'exec' command";
/// No node knows the script of this hash.
pub const NOSCRIPT: &str = "NOSCRIPT No matching script. Please use EVAL.";
/// There is no script to stop.
pub const NOTBUSY: &str = "NOTBUSY No scripts in execution right now.";
/// A `MULTI` ran longer than scripts may.
pub const TRANSACTION_TOOK_TOO_LONG: &str = "ERR the transaction took longer than \
`script.time_limit` and was stopped, so send its commands as a plain pipeline; nothing that it \
wrote was stored";
/// The same command has crashed or hung a node. Clients must not retry it.
pub const QUARANTINED: &str =
    "ERR the command is in quarantine, because it has crashed or hung a node";
/// A script ran longer than scripts may.
pub const SCRIPT_TOOK_TOO_LONG: &str = "ERR the script took longer than `script.time_limit` and was \
                                        stopped; nothing that it wrote was stored";
/// A script exceeded its limit on memory, keys, changes or messages.
pub const SCRIPT_TOO_LARGE: &str = "ERR the script took too much memory, or read, wrote or published \
                                    too much, and was stopped; nothing that it wrote was stored";
/// `SCRIPT KILL` stopped a script.
pub const SCRIPT_KILLED: &str = "ERR Script killed by user with SCRIPT KILL";

/// The maximum number of the client's bytes that an error quotes, as in Redis.
const QUOTED_MAX: usize = 128;

/// Returns the error for a value that `CONFIG SET` refuses.
pub fn config_set_failed(parameter: &str, reason: &str) -> String {
    format!("ERR CONFIG SET failed (possibly related to argument '{parameter}') - {reason}")
}

/// Returns the error for a command that the user may not run. For a subcommand, `command` is the
/// full name, such as `client|id`.
pub fn no_permission(command: &str) -> String {
    format!("NOPERM this user has no permissions to run the '{command}' command")
}

/// Returns the error for a command that needs a higher cluster level.
pub fn needs_level(command: &str, needed: u16, level: u16) -> String {
    format!(
        "ERR '{command}' needs cluster level {needed}, and the cluster is at level {level}: upgrade \
         all nodes, then run `chickadee cluster upgrade`"
    )
}

/// Returns the error for a command that a subscribed RESP2 client may not send.
pub fn not_allowed_while_subscribed(command: &str) -> String {
    format!(
        "ERR Can't execute '{command}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET \
         are allowed in this context"
    )
}

/// Returns the redirect to the primary of a slot.
pub fn moved(slot: Slot, to: &str) -> String {
    format!("MOVED {slot} {to}")
}

/// Returns the error for a command that was certainly not executed. The client may safely retry it.
pub fn try_again(why: &str) -> String {
    format!("TRYAGAIN {why}")
}

/// The node has stalled since the connection was opened. The connection is closed with this error,
/// because its requests may have been waiting throughout the stall, and the client may have given
/// up on them.
pub const NODE_STALLED: &str = "TRYAGAIN this node was stalled: reconnect";

/// Returns the error for a script or `MULTI` that fails after a part of it was committed. That can
/// happen after its flush, or on the cluster port after a command on the whole keyspace.
/// The error is never `TRYAGAIN`, which would tell the client that nothing was executed.
pub fn after_writes(error: &str) -> String {
    let (code, cause) = error.split_once(' ').unwrap_or(("ERR", error));
    let cause = cause.strip_suffix("; nothing that it wrote was stored").unwrap_or(cause);
    let code = if code == "OOM" { code } else { "ERR" };
    format!("{code} {}; the writes of an earlier part are stored", cause.trim_end_matches('.'))
}

/// Returns the error for a write that may or may not have been executed.
pub fn outcome_unknown(why: &str) -> String {
    format!("ERR outcome unknown: {why}")
}

/// Returns the error for an unknown command. It quotes the client's bytes unchanged.
pub fn unknown_command(args: &[&[u8]]) -> Vec<u8> {
    let name = quoted(args.first().copied().unwrap_or_default(), QUOTED_MAX);
    let mut listed = Vec::new();
    for arg in args.get(1..).unwrap_or_default() {
        if listed.len() >= QUOTED_MAX {
            break;
        }
        let remaining = QUOTED_MAX.saturating_sub(listed.len());
        listed.push(b'\'');
        listed.extend_from_slice(quoted(arg, remaining));
        listed.extend_from_slice(b"' ");
    }
    [b"ERR unknown command '", name, b"', with args beginning with: ", &listed].concat()
}

/// Returns the error for an unknown subcommand of `container`.
pub fn unknown_subcommand(container: &str, subcommand: &[u8]) -> Vec<u8> {
    let container = container.to_ascii_uppercase();
    let name = quoted(subcommand, QUOTED_MAX);
    [b"ERR unknown subcommand '", name, b"'. Try ", container.as_bytes(), b" HELP."].concat()
}

/// Returns the error for invalid arguments to a subcommand of `container`.
pub fn wrong_subcommand_arguments(container: &str, subcommand: &[u8]) -> Vec<u8> {
    let container = container.to_ascii_uppercase();
    let name = quoted(subcommand, QUOTED_MAX);
    let prefix = b"ERR unknown subcommand or wrong number of arguments for '";
    [prefix, name, b"'. Try ", container.as_bytes(), b" HELP."].concat()
}

/// Truncates the client's input at `max` bytes or at the first zero byte.
fn quoted(bytes: &[u8], max: usize) -> &[u8] {
    let bytes = bytes.get(..max).unwrap_or(bytes);
    let end = memchr::memchr(0, bytes).unwrap_or(bytes.len());
    bytes.get(..end).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unknown_command_is_quoted_with_its_arguments() {
        assert_eq!(
            unknown_command(&[b"foo", b"bar", b"b\0az"]),
            b"ERR unknown command 'foo', with args beginning with: 'bar' 'b' "
        );
        let long = [b'x'; 500];
        assert!(unknown_command(&[&long, &long, &long, &long]).len() < 600);
    }

    #[test]
    fn moved_names_slot_and_address() {
        let slot = Slot::new(3999).unwrap();
        let to = |text: &str| {
            crate::types::HostPort::from(text.parse::<std::net::SocketAddr>().unwrap()).to_string()
        };
        assert_eq!(moved(slot, &to("127.0.0.1:6381")), "MOVED 3999 127.0.0.1:6381");
        assert_eq!(moved(slot, &to("[::1]:6381")), "MOVED 3999 ::1:6381");
    }
}
