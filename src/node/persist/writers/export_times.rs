//! The times of the cluster's last complete exports.
//!
//! An export reports its end to the node that it has read from. The other nodes adopt the time from
//! that node's stats, and each stores it. So the alert on backups survives restarts, and the loss
//! of the host that made them.

use std::sync::Arc;
use std::time::Duration;

use chickadee_base::log;
use chickadee_base::types::{NodeStats, StatId, WallMillis};
use chickadee_overview::HealthInput;

use super::checked_file::CheckedFile;
use crate::NodeState;
use chickadee_server::ExportTimes;

const FILE: CheckedFile = CheckedFile { name: "last-export", marker: b"CHKEXPT1" };

/// The lead from which a time counts as that of a wrong clock. It would hide all later exports.
const LEAD_MAX_MILLIS: u64 = 60_000;

impl NodeState {
    pub(crate) fn report_exports(&self, stats: &mut NodeStats) {
        let ExportTimes { any, backup } = *self.server.export_times.borrow();
        for (id, time) in [(StatId::EXPORTED_AT, any), (StatId::BACKED_UP_AT, backup)] {
            if time.0 > 0 {
                stats.set(id, time.0);
            }
        }
    }

    /// Adopts the later times that members report.
    pub(crate) fn adopt_exports(&self, input: &HealthInput) {
        let latest = |id| {
            let times = input.members.iter().map(|member| WallMillis(member.stat(id)));
            times
                .filter(|it| it.saturating_since(input.now) < LEAD_MAX_MILLIS)
                .max()
                .unwrap_or_default()
        };
        let any = latest(StatId::EXPORTED_AT);
        self.merge_exports(ExportTimes { any, backup: latest(StatId::BACKED_UP_AT) });
    }

    fn merge_exports(&self, other: ExportTimes) {
        let limit = self.clock.wall().saturating_add(LEAD_MAX_MILLIS);
        let later = |own: WallMillis, other: WallMillis| {
            if own > limit && other.0 > 0 { other } else { own.max(other) }
        };
        self.server.export_times.send_if_modified(|own| {
            let merged = ExportTimes {
                any: later(own.any, other.any),
                backup: later(own.backup, other.backup),
            };
            std::mem::replace(own, merged) != merged
        });
    }

    /// Loads the times, and then keeps their file and their metrics current.
    pub(crate) async fn maintain_export_times(self: Arc<Self>) {
        let maintaining = async {
            let cluster = self.config.cluster.name.clone();
            let read = self.files.run(move |storage| FILE.peek(storage, &cluster)).await;
            let stored = read.unwrap_or_else(|error| {
                log::warn!(%error, "time of the last export could not be read");
                ExportTimes::default()
            });
            self.merge_exports(stored);
            let mut changes = self.server.export_times.subscribe();
            loop {
                let times = *changes.borrow_and_update();
                self.metrics.view.exported_at.set(Duration::from_millis(times.any.0));
                self.metrics.view.backed_up_at.set(Duration::from_millis(times.backup.0));
                if times != stored {
                    self.store_export_times(times).await;
                }
                if changes.changed().await.is_err() {
                    return;
                }
            }
        };
        self.tasks.stop_signal().until(maintaining).await;
    }

    async fn store_export_times(&self, times: ExportTimes) {
        self.node_file.hold_ended().await;
        let bytes = FILE.encode(&times, &self.config.cluster.name);
        if let Err(error) = self.files.run(move |it| it.write(FILE.name, &bytes)).await {
            log::warn!(%error, "time of the last export could not be stored");
        }
    }
}
