//! The error texts by which client libraries decide what to do: they match on the first word, and
//! some on more. Changing one is a change of protocol.

use std::net::SocketAddr;

use crate::types::Slot;

/// The command is for another kind of value.
pub(crate) const WRONGTYPE: &str =
    "WRONGTYPE Operation against a key holding the wrong kind of value";
/// A password is needed first.
pub(crate) const NOAUTH: &str = "NOAUTH Authentication required.";
/// The password or the user is wrong.
pub(crate) const WRONGPASS: &str = "WRONGPASS invalid username-password pair or user is disabled.";
/// A key is none of the user's.
pub(crate) const NOPERM_KEY: &str =
    "NOPERM this user has no permissions to access one of the keys used as arguments";
/// A channel is none of the user's.
pub(crate) const NOPERM_CHANNEL: &str =
    "NOPERM this user has no permissions to access one of the channels used as arguments";
/// A user with limited rights sent a script, and the cluster is at level 1.
pub(crate) const NOPERM_SCRIPT: &str = "NOPERM scripts of users with limited rights need cluster level 2: \
upgrade all nodes, then run `chickadee cluster upgrade`";
/// `AUTH` on a node without a password.
pub(crate) const AUTH_WITHOUT_PASSWORD: &str = "ERR AUTH <password> called without any password \
configured for the default user. Are you sure your configuration is correct?";
/// `HELLO` without `AUTH` on a node with a password.
pub(crate) const HELLO_NOAUTH: &str = "NOAUTH HELLO must be called with the client already \
authenticated, otherwise the HELLO <proto> AUTH <user> <pass> option can be used to authenticate \
the client and select the RESP protocol version at the same time";
/// `HELLO` with a version that does not exist.
pub(crate) const NOPROTO: &str = "NOPROTO unsupported protocol version";
/// `CLIENT UNBLOCK` with `ERROR`.
pub(crate) const UNBLOCKED: &str = "UNBLOCKED client unblocked via CLIENT UNBLOCK";
/// Keys of a command that must be atomic lie in several slots.
pub(crate) const CROSSSLOT: &str = "CROSSSLOT Keys in request don't hash to the same slot";
/// The memory budget is used up and nothing may be evicted.
pub(crate) const OOM: &str = "OOM command not allowed when used memory > 'maxmemory'.";
/// The reply is more than the client may still be sent. Nothing was changed.
pub(crate) const REPLY_TOO_LONG: &str = "ERR the reply is longer than a node makes at once, or than \
client.output_buffer_limit leaves room for: ask for less at a time, or read the replies before";
/// Too few copies for the acknowledgements asked for.
pub(crate) const NOREPLICAS: &str = "NOREPLICAS Not enough good replicas to write.";
/// A transaction was given up because one of its commands was refused.
pub(crate) const EXECABORT: &str = "EXECABORT Transaction discarded because of previous errors.";
/// `MULTI` within a transaction. The transaction goes on.
pub(crate) const NESTED_MULTI: &str = "ERR MULTI calls can not be nested";
/// `WATCH` within a transaction. The transaction goes on.
pub(crate) const WATCH_IN_MULTI: &str = "ERR WATCH inside MULTI is not allowed";
/// `EXEC` without a transaction.
pub(crate) const EXEC_WITHOUT_MULTI: &str = "ERR EXEC without MULTI";
/// `DISCARD` without a transaction.
pub(crate) const DISCARD_WITHOUT_MULTI: &str = "ERR DISCARD without MULTI";
/// A transaction of more commands than `limits::TRANSACTION_MAX`. Redis has no such limit, and
/// stands still while it runs them.
pub(crate) const TRANSACTION_TOO_LONG: &str = "ERR the transaction has too many commands: end it with EXEC \
or DISCARD, and send the rest in another one";
/// A write of a transaction whose writes before it fill the memory that commands have on their way.
pub(crate) const TRANSACTION_TOO_LARGE: &str = "ERR the writes of this transaction are too large: this one \
did not run";
/// The commands of a transaction over several slots do not fit the memory for commands in flight.
pub(crate) const TRANSACTION_NEEDS_MEMORY: &str =
    "ERR the transaction needs too much memory; nothing that it wrote was stored";
/// A part of a transaction over several slots that did not run. Redis has no such transactions on
/// several nodes.
pub(crate) const WATCHED_CHANGED: &str = "ERR a watched key was changed after the first slots of this \
transaction had run: this command did not run";
/// The connection limit is reached.
pub(crate) const MAX_CLIENTS: &str = "ERR max number of clients reached";
/// A connection that needs a login had none for too long, and is closed with this.
pub(crate) const LOGIN_TIMEOUT: &str = "NOAUTH Authentication required: no login came in time";
/// The node is not part of a cluster yet, and knows nobody to pass a command to.
pub(crate) const LOADING: &str = "LOADING this node is not part of a cluster yet";
/// Options that contradict each other, or are unknown.
pub(crate) const SYNTAX: &str = "ERR syntax error";
/// An argument that must be an integer is none.
pub(crate) const NOT_AN_INTEGER: &str = "ERR value is not an integer or out of range";
/// A transaction over several slots has watched keys and a script.
pub(crate) const SCRIPT_WITH_WATCH: &str = "ERR while keys are watched, a transaction with a script must \
                                     keep to one slot: give its keys one hash tag";
/// `EXEC` was given arguments.
pub(crate) const EXEC_WITH_ARGUMENTS: &str =
    "EXECABORT Transaction discarded because of: wrong number of arguments for 'exec' command";
/// No node knows the script of this hash.
pub(crate) const NOSCRIPT: &str = "NOSCRIPT No matching script. Please use EVAL.";
/// There is no script to stop.
pub(crate) const NOTBUSY: &str = "NOTBUSY No scripts in execution right now.";
/// A script ran longer than scripts may.
pub(crate) const SCRIPT_TOOK_TOO_LONG: &str = "ERR the script took longer than `script.time_limit` and was \
                                        stopped; nothing that it wrote was stored";
/// A script took more memory, or more steps at the end, than it may.
pub(crate) const SCRIPT_TOO_LARGE: &str = "ERR the script took too much memory, or read, wrote or published \
                                    too much, and was stopped; nothing that it wrote was stored";
/// Somebody stopped a script.
pub(crate) const SCRIPT_KILLED: &str = "ERR Script killed by user with SCRIPT KILL";

/// The longest part of a client's own bytes that an error quotes; as in Redis.
const QUOTED_MAX: usize = 128;

/// The command, or the subcommand by its whole name, is none of the user's.
pub(crate) fn no_permission(command: &str) -> String {
    format!("NOPERM this user has no permissions to run the '{command}' command")
}

/// A command needs a higher level than the cluster has.
pub(crate) fn needs_level(command: &str, needed: u16, level: u16) -> String {
    format!(
        "ERR '{command}' needs cluster level {needed}, and the cluster is at level {level}: upgrade \
         all nodes, then run `chickadee cluster upgrade`"
    )
}

/// A client of RESP2 listens to channels, and sent another command.
pub(crate) fn only_listens(command: &str) -> String {
    format!(
        "ERR Can't execute '{command}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET \
         are allowed in this context"
    )
}

/// Another node is the primary of the key's slot.
pub(crate) fn moved(slot: Slot, to: SocketAddr) -> String {
    // Without brackets around an address of IPv6, as Redis writes it.
    format!("MOVED {slot} {}:{}", to.ip(), to.port())
}

/// Certainly not executed, try again: client libraries repeat it by themselves.
pub(crate) fn try_again(why: &str) -> String {
    format!("TRYAGAIN {why}")
}

/// The node stood still since the connection was made, which is closed with this: what comes over
/// it may be from before.
pub(crate) const STOOD_STILL: &str = "TRYAGAIN this node stood still for a while: connect anew";

/// Returns the error for a script or `MULTI` that fails after a part of it was committed. It is
/// never `TRYAGAIN`, which would tell the client that nothing was executed.
pub(crate) fn after_writes(error: &str) -> String {
    let (code, cause) = error.split_once(' ').unwrap_or(("ERR", error));
    let cause = cause.strip_suffix("; nothing that it wrote was stored").unwrap_or(cause);
    let code = if code == "OOM" { code } else { "ERR" };
    format!("{code} {}; the writes of an earlier part are stored", cause.trim_end_matches('.'))
}

/// The write may have been executed or not.
pub(crate) fn outcome_unknown(why: &str) -> String {
    format!("ERR outcome unknown: {why}")
}

/// Whether an encoded reply is that error.
pub(crate) fn is_outcome_unknown(reply: &[u8]) -> bool {
    reply.starts_with(b"-ERR outcome unknown")
}

/// Commands about functions, which there are none of.
const FUNCTIONS: [&[u8]; 3] = [b"function", b"fcall", b"fcall_ro"];

/// There is no such command. The bytes that the client sent are quoted as they are.
pub(crate) fn unknown_command(args: &[&[u8]]) -> Vec<u8> {
    let name = quoted(args.first().copied().unwrap_or_default(), QUOTED_MAX);
    if FUNCTIONS.iter().any(|function| name.eq_ignore_ascii_case(function)) {
        let why = b"': there are no functions here, send the script with EVAL or EVALSHA";
        return [b"ERR unknown command '", name, why].concat();
    }
    let mut listed = Vec::new();
    for arg in args.get(1..).unwrap_or_default() {
        if listed.len() >= QUOTED_MAX {
            break;
        }
        let room = QUOTED_MAX.saturating_sub(listed.len());
        listed.push(b'\'');
        listed.extend_from_slice(quoted(arg, room));
        listed.extend_from_slice(b"' ");
    }
    [b"ERR unknown command '", name, b"', with args beginning with: ", &listed].concat()
}

/// The command has no such subcommand. `container` is the command's name.
pub(crate) fn unknown_subcommand(container: &str, subcommand: &[u8]) -> Vec<u8> {
    let container = container.to_ascii_uppercase();
    let name = quoted(subcommand, QUOTED_MAX);
    [b"ERR unknown subcommand '", name, b"'. Try ", container.as_bytes(), b" HELP."].concat()
}

/// The subcommand does not take such arguments. `container` is the command's name.
pub(crate) fn wrong_subcommand_arguments(container: &str, subcommand: &[u8]) -> Vec<u8> {
    let container = container.to_ascii_uppercase();
    let name = quoted(subcommand, QUOTED_MAX);
    let what = b"ERR unknown subcommand or wrong number of arguments for '";
    [what, name, b"'. Try ", container.as_bytes(), b" HELP."].concat()
}

/// The start of what a client sent, up to the first zero byte.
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
        let text = unknown_command(&[b"FCALL", b"f", b"0"]);
        assert!(text.starts_with(b"ERR unknown command 'FCALL': ") && text.ends_with(b"EVALSHA"));
        let long = [b'x'; 500];
        assert!(unknown_command(&[&long, &long, &long, &long]).len() < 600);
    }

    #[test]
    fn moved_names_slot_and_address() {
        let slot = Slot::new(3999).unwrap();
        assert_eq!(moved(slot, "127.0.0.1:6381".parse().unwrap()), "MOVED 3999 127.0.0.1:6381");
        assert_eq!(moved(slot, "[::1]:6381".parse().unwrap()), "MOVED 3999 ::1:6381");
    }
}
