//! The commands of an export: `DBLIST` finds the databases with keys, and `DUMPSCAN` reads them.
//!
//! `DUMPSCAN` is a `SCAN` whose pages hold runs of records in place of names, and whose
//! limits and counts are bytes in place of keys. It counts no hit and no use of a key.

use std::collections::BTreeSet;
use std::sync::Arc;

use chickadee_base::resp::{Encoder, errors};
use chickadee_base::types::{Db, SlotSet};
use chickadee_command::key::scan::{BackupCommand, Scan};
use chickadee_peer::wire::message::Listing;

use super::KeyScan;
use super::records::DUMP_PAGE_BYTES;
use crate::routing::call::plan::Port;
use crate::routing::call::{CommandCall, StartResult, error_reply};
use crate::routing::keyspace::KeyspaceCommands;

/// The bytes that a reply needs for each run, beyond its records.
const RUN_FRAMING_MAX: usize = 48;

impl KeyspaceCommands {
    /// Starts `DUMPSCAN` or `DBLIST`.
    pub(crate) fn start_backup_command(
        self: &Arc<Self>,
        call: &CommandCall<'_>,
        out: &mut Vec<u8>,
    ) -> StartResult {
        let command = match BackupCommand::parse(call.spec, call.args) {
            Ok(command) => command,
            Err(error) => return call.refuse(&error.to_string(), out),
        };
        let keyspace = Arc::clone(self);
        let CommandCall { db, proto, port, reply_limit, .. } = *call;
        StartResult::Waiting(Box::pin(async move {
            let mut out = Vec::new();
            let mut reply = Encoder::within(&mut out, proto, reply_limit);
            match keyspace.run_backup_command(command, db, port, &mut reply).await {
                Ok(()) if reply.take_back() => error_reply(proto, errors::REPLY_TOO_LONG),
                Ok(()) => out.into(),
                Err(text) => error_reply(proto, &text),
            }
        }))
    }

    async fn run_backup_command(
        self: &Arc<Self>,
        command: BackupCommand,
        db: Db,
        port: Port,
        reply: &mut Encoder<'_>,
    ) -> Result<(), String> {
        match command {
            BackupCommand::DumpScan(cursor) => {
                // The nodes together may return twice as much, and one more record each.
                let count = (reply.room() / 4).clamp(1, DUMP_PAGE_BYTES) as u64;
                let options = Scan { cursor, count, pattern: None, kind: None };
                let found = self.advance(db, &options, port, Listing::Records).await?;
                reply.reserve(found.names.iter().map(|run| run.len() + RUN_FRAMING_MAX).sum());
                Scan::reply(found.cursor, &found.names, reply);
            }
            BackupCommand::DbList => {
                let used = self.used_databases(port).await?;
                reply.array(used.len());
                for number in used {
                    reply.integer(number.into());
                }
            }
        }
        Ok(())
    }

    /// Returns the numbers of the databases with keys, including those beyond `client.databases`.
    pub(super) async fn used_databases(
        self: &Arc<Self>,
        port: Port,
    ) -> Result<BTreeSet<u8>, String> {
        let mut walk = KeyScan::new(self, Db::default(), port, SlotSet::full());
        walk.listing = Listing::Databases;
        let mut used = BTreeSet::new();
        while !walk.remaining.is_empty() {
            used.extend(walk.round(None).await?.into_iter().flat_map(|page| page.names).flatten());
        }
        Ok(used)
    }
}
