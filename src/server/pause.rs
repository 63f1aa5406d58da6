//! `CLIENT PAUSE`: suspends all commands of this node's clients, or only the writes.
//!
//! On the client port, `commands::pause` begins it at every node.

use std::sync::atomic::{AtomicBool, Ordering};

use chickadee_base::types::Instant;
use chickadee_cluster::PauseSpans;
use chickadee_command::{CommandSpec, Flags, Id};
use chickadee_system::runtime::clock::{Clock, sleep_until};
use tokio::sync::watch;

use crate::session::queue::TransactionQueue;

/// The times until which writes and all commands are paused.
#[derive(Clone, Copy, Debug, Default)]
struct PauseDeadlines {
    writes: Instant,
    all: Instant,
    /// Whether the pause was begun at all nodes.
    is_shared: bool,
}

impl PauseDeadlines {
    fn of(self, spec: &CommandSpec, queue: Option<&TransactionQueue>) -> Instant {
        let writes = if spec.id == Id::Exec {
            queue.is_some_and(|queue| queue.commands.iter().any(|(spec, _)| counts_as_write(spec)))
        } else {
            counts_as_write(spec)
        };
        if writes { self.writes.max(self.all) } else { self.all }
    }
}

/// Returns whether a pause of writes holds a command. As in Redis, `PUBLISH`, `SPUBLISH` and
/// `PFCOUNT` count as writes too, because Redis replicates them.
const fn counts_as_write(spec: &CommandSpec) -> bool {
    spec.is_write() && !spec.flags.has(Flags::READONLY)
        || matches!(spec.id, Id::Publish | Id::SPublish | Id::PfCount)
}

/// The pause of a node's clients, if there is one.
#[derive(Debug, Default)]
pub(super) struct Pause {
    /// Whether a pause was begun, and has not been seen to end. While this is
    /// false, commands skip the slower check of `until`.
    is_on: AtomicBool,
    until: watch::Sender<PauseDeadlines>,
}

impl Pause {
    /// Pauses commands from `now` on. An existing longer pause is not shortened.
    pub(super) fn begin(&self, spans: PauseSpans, now: Instant, is_shared: bool) {
        self.until.send_modify(|until| {
            until.is_shared = is_shared || until.is_shared && until.writes.max(until.all) > now;
            until.writes = until.writes.max(now + spans.writes);
            until.all = until.all.max(now + spans.all);
            self.is_on.store(true, Ordering::SeqCst);
        });
    }

    /// Returns the rest of a pause that was begun at all nodes.
    pub(super) fn shared_rest(&self, now: Instant) -> Option<PauseSpans> {
        let until = self.check_deadlines(now).filter(|it| it.is_shared)?;
        let writes = until.writes.saturating_since(now);
        Some(PauseSpans { writes, all: until.all.saturating_since(now) })
    }

    /// Lets all commands run again.
    pub(super) fn end(&self) {
        self.until.send_modify(|until| {
            *until = PauseDeadlines::default();
            self.is_on.store(false, Ordering::Release);
        });
    }

    /// Returns whether a command is paused. `CLIENT UNPAUSE` is never paused, and `EXEC` counts as
    /// a write only if `queue` contains a write.
    pub(super) fn applies_to(
        &self,
        spec: &CommandSpec,
        queue: Option<&TransactionQueue>,
        clock: &dyn Clock,
    ) -> bool {
        self.is_on.load(Ordering::SeqCst)
            && spec.id != Id::ClientUnpause
            && self.check_deadlines(clock.now()).is_some_and(|it| it.of(spec, queue) > clock.now())
    }

    /// Returns the deadlines, or clears `is_on` if they have passed.
    #[cold]
    fn check_deadlines(&self, now: Instant) -> Option<PauseDeadlines> {
        // The borrow excludes `begin`.
        let until = self.until.borrow();
        if until.writes.max(until.all) <= now {
            self.is_on.store(false, Ordering::Release);
            return None;
        }
        Some(*until)
    }

    /// Waits until a command may run.
    pub(super) async fn wait(
        &self,
        spec: &CommandSpec,
        queue: Option<&TransactionQueue>,
        clock: &dyn Clock,
    ) {
        let mut changes = self.until.subscribe();
        while self.applies_to(spec, queue, clock) {
            let until = changes.borrow_and_update().of(spec, queue);
            tokio::select! {
                biased;
                _changed = changes.changed() => {}
                () = sleep_until(clock, until) => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use chickadee_base::types::WallMillis;
    use chickadee_command::table::lookup;
    use chickadee_system::runtime::clock::SimulatedClock;

    use super::*;

    fn spans(writes: u64, all: u64) -> PauseSpans {
        PauseSpans { writes: Duration::from_millis(writes), all: Duration::from_millis(all) }
    }

    #[tokio::test(start_paused = true)]
    async fn commands_wait_until_the_pause_is_over() {
        let pause = Pause::default();
        let clock = SimulatedClock::new(WallMillis(0));
        let [get, set] = ["get", "set"].map(|name| lookup(name.as_bytes()).unwrap());
        let after = |millis| Instant::from_origin(Duration::from_millis(millis));
        pause.begin(spans(300, 0), clock.now(), false);
        assert!(pause.applies_to(set, None, &clock) && !pause.applies_to(get, None, &clock));
        pause.wait(set, None, &clock).await;
        assert_eq!(clock.now(), after(300));

        pause.begin(spans(0, 200), clock.now(), false);
        pause.begin(spans(0, 100), clock.now(), false);
        assert!(pause.applies_to(set, None, &clock) && pause.applies_to(get, None, &clock));
        pause.wait(get, None, &clock).await;
        assert_eq!(clock.now(), after(500), "a later, shorter pause does not end the pause early");

        pause.begin(spans(0, 9_000), clock.now(), false);
        let ends = async {
            tokio::time::sleep(Duration::from_millis(100)).await;
            pause.end();
        };
        tokio::join!(pause.wait(get, None, &clock), ends);
        assert_eq!(clock.now(), after(600));
    }

    #[tokio::test(start_paused = true)]
    async fn a_pause_that_has_run_out_costs_nothing() {
        let pause = Pause::default();
        let clock = SimulatedClock::new(WallMillis(0));
        pause.begin(spans(0, 0), clock.now(), false);
        assert!(!pause.applies_to(Id::Get.spec(), None, &clock));
        assert!(!pause.is_on.load(Ordering::Acquire));
    }
}
