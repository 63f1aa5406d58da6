//! Repeats at the other nodes a command that takes away access: `ACL LOAD` or `CLIENT KILL`.
//! Its reply is an error unless every node has confirmed it.

use bytes::Bytes;
use chickadee_base::log;
use chickadee_base::resp::{Encoder, Proto};
use chickadee_base::types::text::escape_and_truncate;
use chickadee_cluster::{ClientRequest, RemoteClients};
use chickadee_system::runtime::tasks::{self, BoxFuture};

use crate::Port;
use crate::commands::context::CommandContext;
use crate::limits::FAULTS_EXPLAINED_MAX;

/// Returns the access to the other nodes, if the connection sees the cluster as one server.
pub(super) fn other_nodes(context: &CommandContext<'_>) -> Option<RemoteClients> {
    let is_one_server = context.port == Port::Client && !context.session.is_sentinel;
    context.backend.remote_clients().filter(|_| is_one_server)
}

/// Makes the other nodes load their users, and returns the reply to `ACL LOAD`.
pub(super) async fn load_users(remote: Option<RemoteClients>) -> Bytes {
    let mut faults = Vec::new();
    if let Some(remote) = remote {
        for (node, answer) in remote.survey(&ClientRequest::LoadUsers).await {
            match answer {
                Ok(answer) if answer.count > 0 => {}
                Ok(answer) if answer.lines.is_empty() => faults.push((node, "starting".to_owned())),
                Ok(answer) => faults.push((node, escape_and_truncate(&answer.lines))),
                Err(why) => faults.push((node, why.to_owned())),
            }
        }
    }
    if faults.is_empty() {
        return Bytes::from_static(b"+OK\r\n");
    }
    error_reply(format!("ERR the users were loaded, except on {}", describe(faults)))
}

/// Runs `CLIENT KILL` at the other nodes, and returns the reply. This node has closed `killed`
/// connections. `unknown_user` is the error for the case that no node has one.
pub(super) async fn kill_clients(
    remote: RemoteClients,
    filter: Vec<Bytes>,
    mut killed: usize,
    unknown_user: Option<Vec<u8>>,
) -> Bytes {
    let mut faults = Vec::new();
    for (node, answer) in remote.survey(&ClientRequest::Kill(filter)).await {
        match answer {
            Ok(answer) => killed = killed.saturating_add(answer.count),
            Err(why) => faults.push((node, why.to_owned())),
        }
    }
    if !faults.is_empty() {
        let nodes = describe(faults);
        return error_reply(format!("ERR killed {killed}, but clients may remain on {nodes}"));
    }
    match unknown_user {
        Some(error) if killed == 0 => error_reply(error),
        _ => format!(":{killed}\r\n").into(),
    }
}

/// Completes a command of a transaction, which has replied already, and logs its error.
pub(super) fn finish_in_background(name: &'static str, reply: BoxFuture<'static, Bytes>) {
    tasks::spawn("command of a transaction", async move {
        if let Some(error) = reply.await.strip_prefix(b"-") {
            let error = String::from_utf8_lossy(error.trim_ascii_end());
            log::warn!(command = name, %error, "command of a transaction failed after its reply");
        }
    });
}

/// Lists the names of all nodes, and the first few reasons.
pub(super) fn describe(faults: Vec<(String, String)>) -> String {
    let phrase = |(index, (node, why))| {
        if index < FAULTS_EXPLAINED_MAX { format!("{node} ({why})") } else { node }
    };
    faults.into_iter().enumerate().map(phrase).collect::<Vec<String>>().join(", ")
}

pub(super) fn error_reply(text: impl AsRef<[u8]>) -> Bytes {
    let mut out = Vec::new();
    Encoder::new(&mut out, Proto::Resp2).error(text.as_ref());
    out.into()
}
