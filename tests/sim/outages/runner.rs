//! Plays a story on a stage, and shows the oracle each event and what follows from it.

use std::collections::BTreeMap;
use std::time::Duration;

use chickadee_base::resp::Reply;

use super::StoryOutcome;
use super::observation::{HostView, Observation, Observer};
use super::oracle::{Event, Oracle, Power, WriteResult};
use super::story::{
    BALLAST_KEYS, HOSTS_MAX, Latencies, Milestone, RESTART_WAIT, Settings, Step, Story,
};
use super::workload::{KEYS, Write, WriteId, key_name, write_at};
use crate::ballast;
use crate::stage::{Exit, PendingReplies, Stage};
use crate::world::EPOCH;

/// The simulator's step. A longer one saves little, because most work is per slot.
const TICK: Duration = Duration::from_millis(5);
/// The time between two observations.
const INTERVAL: Duration = Duration::from_millis(100);
/// The longest wait for a stop or for replies.
const TIMEOUT: Duration = Duration::from_secs(100);
/// The time for which a cluster must stay settled in the end, so that repairs can do harm.
const AFTERMATH: Duration = Duration::from_secs(3);
/// The time that the verdicts get to report a loss.
const REPORT_DELAY: Duration = Duration::from_secs(8);
const HOUR_MILLIS: i64 = 3_600_000;
/// The largest error of a node's clock in the end.
const CLOCK_TOLERANCE: Duration = Duration::from_secs(2);

struct Runner {
    stage: Stage,
    settings: Settings,
    latencies: Vec<Latencies>,
    observer: Observer,
    oracle: Oracle,
    seen: Observation,
    /// The number of hosts that were ever booted.
    hosts: usize,
    skew_millis: i64,
    /// The time at which each wrong system clock is corrected.
    corrections: BTreeMap<usize, Duration>,
    /// The reads in flight that confirm what the oracle suspects, with their keys.
    probe: Option<(Vec<usize>, PendingReplies)>,
    /// The last printed state of each host; `None` if the run prints nothing.
    trace: Option<BTreeMap<usize, String>>,
}

pub(super) fn run(story: &Story, is_traced: bool) -> StoryOutcome {
    let settings = story.settings;

    let mut runner = Runner {
        stage: Stage::without_hosts(story.seed, TICK, move |config| settings.apply(config)),
        settings,
        latencies: story.latencies.clone(),
        observer: Observer::new(),
        oracle: Oracle::new(settings),
        seen: Observation::default(),
        hosts: 0,
        skew_millis: 0,
        corrections: BTreeMap::new(),
        probe: None,
        trace: is_traced.then(BTreeMap::new),
    };
    runner.print(story);
    runner.begin();
    for step in &story.steps {
        runner.print(&format_args!("== {step}"));
        runner.play(step);
    }
    runner.print(&"== the disks recover, and all remaining hosts boot");
    runner.finish();
    runner.oracle.outcome(story.seed)
}

impl Runner {
    fn begin(&mut self) {
        (0..self.settings.nodes).for_each(|host| self.boot(host));
        let has_settled = self.await_lasting_calm(TIMEOUT, Duration::from_secs(2));
        assert!(has_settled, "the new cluster does not settle: {:?}", self.stage.verdicts());
        self.write(0);
        if self.settings.has_slow_syncs {
            let keys =
                (0..BALLAST_KEYS).map(|key| ballast::write_command(&format!("ballast:{key}")));
            self.stage.send(0, &keys.collect::<Vec<_>>());
        }
        // The node files record that the cluster has keys.
        self.pause(Duration::from_secs(2));
        self.note(Event::StoryBegins);
    }

    fn play(&mut self, step: &Step) {
        match *step {
            Step::Stop(ref hosts) => {
                let hosts = self.hosts_where(hosts, |power| power == Power::Running);
                for &host in &hosts {
                    self.stage.begin_stop(host);
                }
                self.note(Event::StopBegins(&hosts));
            }
            Step::Crash(ref hosts) => self.crash(&self.hosts_where(hosts, Power::is_on)),
            Step::Boot(host) => self.boot(host),
            Step::WrongClock(host, hours, delay) => self.falsify_clock(host, hours, delay),
            Step::Leave(host) if self.oracle.power(host) == Power::Running => {
                self.stage.begin_leave(host);
                self.note(Event::LeaveBegins(host));
            }
            Step::CancelLeave(host) if self.oracle.power(host) == Power::Running => {
                self.cancel_leave(host);
            }
            Step::Leave(_) | Step::CancelLeave(_) => {}
            Step::Wipe(host) => {
                self.await_stop(host);
                self.stage.wipe(host);
                self.note(Event::Wiped(host));
            }
            Step::Retire(host) => {
                self.await_stop(host);
                self.stage.retire(host);
                self.note(Event::Retired(host));
            }
            Step::SlowDisk(host, delay) => self.stage.disk(host).set_stall(delay),
            Step::StallDisk(host, trigger, span) => self.stage.disk(host).stall_at(trigger, span),
            Step::Save => self.save(),
            Step::Write(round) => self.write(round),
            Step::TwoDays => {
                (0..self.hosts).for_each(|host| self.await_stop(host));
                self.skew_millis += 48 * HOUR_MILLIS;
                (0..HOSTS_MAX).for_each(|host| self.stage.set_skew(host, self.skew_millis));
                self.note(Event::TwoDays);
            }
            Step::Pause(span) => self.pause(span),
            Step::Await(milestone, limit) => {
                self.run_until(limit, |runner| runner.has_reached(milestone));
            }
        }
    }

    fn finish(&mut self) {
        (0..self.hosts).for_each(|host| self.stage.disk(host).repair());
        (0..self.hosts).for_each(|host| self.boot(host));
        self.run_until(TIMEOUT, |runner| !runner.seen.hosts.iter().any(HostView::has_disk_fault));
        let limit = RESTART_WAIT * 2 + self.settings.sync_time() * 2;
        if !self.await_lasting_calm(limit, AFTERMATH) {
            self.note(Event::NeverSettled);
        }
        self.run_until(REPORT_DELAY, |runner| !runner.oracle.awaits_report());
        if !self.run_until(REPORT_DELAY * 2, Self::has_true_time) {
            self.note(Event::WrongTime);
        }
        let keys: Vec<_> = (0..KEYS).collect();
        let nodes: Vec<_> =
            self.seen.nodes().filter(|(_, it)| it.is_active).map(|it| it.0).collect();
        let reads: Vec<_> = nodes.into_iter().map(|host| self.read(host, &keys)).collect();
        self.run_until(TIMEOUT, |_| reads.iter().all(|replies| replies.borrow().is_some()));
        let mut values = vec![Vec::new(); KEYS];
        for replies in reads {
            for (key, value) in values_of(&keys, &replies.take().unwrap_or_default()) {
                values[key].push(value);
            }
        }
        self.note(Event::FinalRead(&values));
    }

    fn boot(&mut self, host: usize) {
        if host == self.hosts {
            self.hosts += 1;
            self.stage.add_node();
            for (host, latencies) in self.latencies.iter().enumerate().take(self.hosts) {
                if !latencies.network.is_zero() {
                    self.stage.delay(host, latencies.network);
                }
            }
        } else {
            if self.oracle.power(host) == Power::Stopping {
                self.await_stop(host);
            }
            if self.oracle.power(host) != Power::Off {
                return;
            }
            self.stage.restart(host);
        }
        self.stage.disk(host).set_latency(self.latencies[host].disk);
        self.note(Event::Booted(host));
    }

    fn falsify_clock(&mut self, host: usize, hours: i64, delay: Duration) {
        if host < self.hosts && self.oracle.power(host) == Power::Stopping {
            self.await_stop(host);
        }
        self.stage.set_skew(host, self.skew_millis + hours * HOUR_MILLIS);
        self.corrections.insert(host, self.stage.elapsed() + delay);
    }

    fn correct_clocks(&mut self) {
        let now = self.stage.elapsed();
        let due: Vec<_> = self.corrections.extract_if(.., |_, at| *at <= now).collect();
        for (host, _) in due {
            self.stage.set_skew(host, self.skew_millis);
            self.print(&format_args!("n{host}'s clock is corrected"));
        }
    }

    fn has_true_time(&self) -> bool {
        let start = Duration::from_millis(EPOCH.0.saturating_add_signed(self.skew_millis));
        let now = start + self.stage.elapsed();
        let mut nodes = (0..self.hosts).filter_map(|host| self.stage.running_node(host));
        nodes.all(|(node, _)| Duration::from_millis(node.wall().0).abs_diff(now) < CLOCK_TOLERANCE)
    }

    fn crash(&mut self, hosts: &[usize]) {
        for host in hosts {
            self.stage.crash(*host);
        }
        self.note(Event::Crashed(hosts));
    }

    /// Waits for the end of a stop, and kills a node that does not end.
    fn await_stop(&mut self, host: usize) {
        if !self.run_until(TIMEOUT, |runner| !runner.oracle.power(host).is_on()) {
            self.crash(&[host]);
        }
    }

    fn cancel_leave(&mut self, host: usize) {
        self.stage.begin_cancellation(host);
        let has_ended = self.run_until(TIMEOUT, |runner| runner.stage.cancellation(host).is_some());
        assert!(has_ended, "n{host} does not answer the cancellation");
        if self.stage.cancellation(host) == Some(true) {
            self.print(&format_args!("n{host} stays"));
            self.note(Event::LeaveCancelled(host));
        }
    }

    fn save(&mut self) {
        let Some(host) = self.coordinator(0) else { return };
        self.note(Event::SaveBegins);
        let replies = self.stage.send(host, &["SAVE".to_owned()]);
        self.run_until(Duration::from_secs(3), |_| replies.borrow().is_some());
        if matches!(replies.take().as_deref(), Some([Reply::Simple(_)])) {
            self.note(Event::Saved);
        }
    }

    /// Sends those writes of a round whose slots have a primary. The others would only time out.
    fn write(&mut self, round: u32) {
        let is_served = |write: &Write| self.seen.primaries(write.key).next().is_some();
        let writes: Vec<_> = Write::round(round).filter(is_served).collect();
        let Some(host) = self.coordinator(round as usize).filter(|_| !writes.is_empty()) else {
            return;
        };
        self.note(Event::WritesSent(&writes));
        let commands: Vec<_> = writes.iter().flat_map(|write| write.commands()).collect();
        let replies = self.stage.send(host, &commands);
        self.run_until(TIMEOUT, |_| replies.borrow().is_some());
        let mut replies = replies.take().unwrap_or_default().into_iter();
        let mut results = Vec::new();
        for write in writes {
            let parts: Vec<_> =
                write.commands().iter().map(|_| result_of(replies.next())).collect();
            let is_uniform = parts.iter().all(|part| *part == parts[0]);
            results.push((write, if is_uniform { parts[0] } else { WriteResult::Unknown }));
        }
        let acknowledged = results.iter().filter(|it| it.1 == WriteResult::Acknowledged).count();
        self.print(&format_args!("n{host} acknowledges {acknowledged} of {}", results.len()));
        self.note(Event::WritesEnded(&results));
    }

    /// Chooses an active node for a client, in rotation.
    fn coordinator(&self, turn: usize) -> Option<usize> {
        let active = self.seen.nodes().filter(|(_, node)| node.is_active).map(|(host, _)| host);
        let hosts: Vec<_> = active.filter(|it| self.oracle.power(*it) == Power::Running).collect();
        turn.checked_rem(hosts.len()).map(|at| hosts[at])
    }

    fn read(&mut self, host: usize, keys: &[usize]) -> PendingReplies {
        let commands: Vec<_> = keys.iter().map(|key| format!("GET {}", key_name(*key))).collect();
        self.stage.send(host, &commands)
    }

    fn hosts_where(&self, hosts: &[usize], wanted: impl Fn(Power) -> bool) -> Vec<usize> {
        hosts.iter().copied().filter(|host| wanted(self.oracle.power(*host))).collect()
    }

    fn has_reached(&self, milestone: Milestone) -> bool {
        let powers = || (0..self.hosts).map(|host| self.oracle.power(host));
        match milestone {
            Milestone::Stopped => powers().all(|power| power != Power::Stopping),
            Milestone::Resuming => self.seen.served_slots > 0,
            Milestone::Serving => self.seen.serves_all(),
            Milestone::Settled => self.oracle.is_settled(),
        }
    }

    /// Runs until the cluster has been settled for `span`. Returns `false` if it times out.
    fn await_lasting_calm(&mut self, limit: Duration, span: Duration) -> bool {
        let deadline = self.seen.now + limit;
        while self.run_until(deadline.saturating_sub(self.seen.now), |it| it.oracle.is_settled()) {
            if !self.run_until(span, |runner| !runner.oracle.is_settled()) {
                return true;
            }
        }
        false
    }

    fn pause(&mut self, span: Duration) {
        self.run_until(span, |_| false);
    }

    /// Runs until a condition holds, for `limit` at most. Returns whether it holds.
    fn run_until(&mut self, limit: Duration, holds: impl Fn(&Self) -> bool) -> bool {
        let deadline = self.stage.elapsed() + limit;
        while !holds(self) {
            let left = deadline.saturating_sub(self.stage.elapsed());
            if left.is_zero() {
                return false;
            }
            self.stage.run_for(left.min(INTERVAL));
            self.correct_clocks();
            self.switch_off_ended();
            self.observe();
            self.probe_suspects();
        }
        true
    }

    fn switch_off_ended(&mut self) {
        for host in 0..self.hosts {
            let Some(exit) = self.stage.exit(host) else { continue };
            self.stage.crash(host);
            let files = Observer::files(&self.stage, host, &self.seen);
            if exit == Exit::Left {
                self.stage.retire(host);
            }
            self.oracle.note_end(host, exit, files);
        }
    }

    fn probe_suspects(&mut self) {
        if let Some((keys, replies)) = self.probe.take_if(|(_, it)| it.borrow().is_some()) {
            self.note(Event::Read(&values_of(&keys, &replies.take().unwrap_or_default())));
        }
        if self.probe.is_none()
            && let Some((host, keys)) = self.oracle.take_suspects()
        {
            let replies = self.read(host, &keys);
            self.probe = Some((keys, replies));
        }
    }

    fn note(&mut self, event: Event<'_>) {
        self.oracle.note(event);
        self.observe();
    }

    fn observe(&mut self) {
        self.seen = self.observer.observe(&self.stage, self.hosts, &self.seen);
        self.oracle.observe(self.seen.clone());
        let remarks = self.oracle.take_remarks();
        if self.trace.is_some() && self.oracle.has_begun {
            self.print_changes();
            for remark in remarks {
                self.print(&remark);
            }
        }
    }

    fn print_changes(&mut self) {
        for host in 0..self.hosts {
            let state = describe(self.oracle.power(host), &self.seen.hosts[host]);
            // Verdicts have countdowns, which are no news.
            let (figures, verdict) = state.split_once('\n').unwrap_or((&state, ""));
            let gist = figures.to_owned() + &verdict.replace(|it: char| it.is_ascii_digit(), "");
            let last = self.trace.as_mut().and_then(|trace| trace.insert(host, gist.clone()));
            if last != Some(gist) {
                self.print(&format_args!("n{host} {state}"));
            }
        }
    }

    #[expect(clippy::print_stderr, reason = "the trace shares this stream with the nodes' logs")]
    fn print(&self, text: &impl std::fmt::Display) {
        if self.trace.is_some() {
            eprintln!("{:>7} {text}", self.stage.elapsed().as_millis());
        }
    }
}

fn describe(power: Power, host: &HostView) -> String {
    let files = host.files.iter().filter(|(name, _)| name.contains("snapshot"));
    let files: Vec<_> = files
        .map(|(name, file)| match file.writes.len() {
            0 => name.clone(),
            writes => format!("{name} ({writes} writes)"),
        })
        .collect();
    let disk = if host.is_disk_stalled { "stalled disk" } else { "disk" };
    let state = format!("{power:?}, {disk} [{}]", files.join(", "));
    let Some(node) = &host.node else { return state };
    let stored = node.copies.iter().filter(|it| it.value.is_some() || it.witness.is_some()).count();
    let in_sync = node.copies.iter().filter(|it| it.is_in_sync).count();
    let primary = node.copies.iter().filter(|it| it.is_primary).count();
    let readiness = if node.is_ready { "ready" } else { "not ready" };
    format!(
        "{state}, {readiness}, ring of {}, keys: {stored} stored, {in_sync} in sync, {primary} \
         primary\n{:11}{}",
        node.ring_size, "", node.verdict
    )
}

fn result_of(reply: Option<Reply>) -> WriteResult {
    let Some(reply) = reply else { return WriteResult::Unknown };
    match reply.as_error() {
        None => WriteResult::Acknowledged,
        Some(error) if error.contains("outcome unknown") => WriteResult::Unknown,
        Some(_) => WriteResult::Refused,
    }
}

/// Returns the keys whose reads have succeeded, with their values.
fn values_of(keys: &[usize], replies: &[Reply]) -> Vec<(usize, Option<WriteId>)> {
    let value_of = |(key, reply): (&usize, &Reply)| match reply {
        Reply::Bulk(value) => Some((*key, write_at(value))),
        Reply::Null => Some((*key, None)),
        _ => None,
    };
    keys.iter().zip(replies).filter_map(value_of).collect()
}
