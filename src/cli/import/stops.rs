//! Tells the orderly stops of a node from its crashes.
//!
//! A node that begins to hand its slots over to other nodes sends `MOVING` to the clients that have
//! asked for it. A node that crashes, or that is the last one, only closes the connection.

use std::cell::{Cell, RefCell};
use std::io;

use bytes::Buf;
use chickadee_base::resp::Reply;

use crate::cli::connection::Connection;
use crate::cli::import::replies::info_text;

/// What the import has seen of the processes of one node.
#[derive(Default)]
pub(super) struct Stops {
    /// The id of the latest process.
    run_id: RefCell<Option<String>>,
    /// Whether the latest process has announced its stop.
    is_announced: Cell<bool>,
    has_restarted: Cell<bool>,
    has_crashed: Cell<bool>,
}

impl Stops {
    /// Records the process that answers now.
    pub(super) fn note_run(&self, run_id: &str) {
        if self.run_id.replace(Some(run_id.to_owned())).is_some_and(|known| known != run_id) {
            self.has_restarted.set(true);
            self.has_crashed.set(!self.is_announced.take() || self.has_crashed.get());
        }
    }

    /// Returns whether the node has stopped, and has announced every stop.
    pub(super) fn are_orderly(&self, is_running: bool) -> bool {
        !self.has_crashed.get()
            && (self.is_announced.get() || is_running && self.has_restarted.get())
    }

    /// Listens until the node announces its stop, or the connection ends.
    pub(super) async fn listen(&self, mut connection: Connection) -> io::Result<()> {
        if let Some(run_id) = info_text(&connection.call(&[b"INFO", b"server"]).await?, "run_id") {
            self.note_run(&run_id);
        }
        connection.send(&[b"HELLO", b"3"]).await?;
        connection.send(&[b"CLIENT", b"SETINFO", b"LIB-NAME", b"chickadee"]).await?;
        connection
            .send(&[b"CLIENT", b"MAINT_NOTIFICATIONS", b"ON", b"moving-endpoint-type", b"none"])
            .await?;
        loop {
            match Reply::decode(connection.buffer()).map_err(io::Error::other)? {
                Some((Reply::Push(parts), _)) if parts.contains(&Reply::Bulk(b"MOVING".into())) => {
                    self.is_announced.set(true);
                    return Ok(());
                }
                Some((_, length)) => connection.buffer().advance(length),
                None => match connection.fill().await {
                    // The node closes an idle connection, and a host that has died closes none.
                    Err(error) if error.kind() == io::ErrorKind::TimedOut => {
                        connection.send(&[b"PING"]).await?;
                    }
                    filled => filled?,
                },
            }
        }
    }
}
