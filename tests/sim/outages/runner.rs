//! Plays a story on a stage, and shows the oracle each event, reply and status.

use std::collections::BTreeMap;
use std::time::Duration;

use chickadee_base::ring::slot_of;
use chickadee_cluster::FormRefusal;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use super::clients::{Answer, Clients, Command, Exchange, KEYS, Value, key_name};
use super::hosts::{Host, Hosts, NodeStatus, Power};
use super::oracle::{Event, Extent, Oracle};
use super::story::{
    self, DiskFault, Ending, Expectation, HOSTS_MAX, HostAction, Load, Settings, Share, Step,
};
use crate::ballast;
use crate::stage::{Exit, Link, Stage, Verb};

/// The simulator's step. A longer one saves little, because most work is per slot.
const TICK: Duration = Duration::from_millis(5);
/// The time between two observations.
const INTERVAL: Duration = Duration::from_millis(100);
/// The number of commands that the load sends in each interval.
const COMMANDS_PER_INTERVAL: usize = 4;
/// The longest wait for a stop, a verb or a disk.
const TIMEOUT: Duration = Duration::from_secs(150);
/// The longest time for what needs no wait: a failover, a start, or a new verdict.
const PROMPTLY: Duration = Duration::from_secs(12);
/// The time in which a node notices a lost quorum, and in which all verdicts show a loss.
const NOTICE: Duration = Duration::from_secs(3);
/// The pause after an episode with a report. A node that starts within five seconds of another
/// shows the losses of that one with a new time, which would count for the next episode.
const REPORT_AGE: Duration = Duration::from_secs(4);
/// The number of large values in a story with slow syncs.
const BALLAST_KEYS: usize = 24;
const HOUR_MILLIS: i64 = 3_600_000;

struct Runner {
    stage: Stage,
    settings: Settings,
    hosts: Hosts,
    clients: Clients,
    oracle: Oracle,
    rng: StdRng,
    load: Load,
    /// The commands that have ended since the start of the last round.
    exchanges: Vec<Exchange>,
    write_rounds: usize,
    /// The true offset of all system clocks.
    skew_millis: i64,
    /// The last printed state of each host; `None` if the run prints nothing.
    trace: Option<BTreeMap<usize, String>>,
}

/// Plays a story. Panics if it breaks a rule of the oracle, or an expectation of its own.
pub(super) fn run(story: &str, seed: u64, is_traced: bool) {
    let (settings, steps) = story::parse(story);
    let mut runner = Runner {
        stage: Stage::without_hosts(seed, TICK, move |config| settings.apply(config)),
        settings,
        hosts: Hosts::default(),
        clients: Clients::default(),
        oracle: Oracle::new(settings),
        rng: StdRng::seed_from_u64(seed),
        load: Load::Off,
        exchanges: Vec::new(),
        write_rounds: 0,
        skew_millis: 0,
        trace: is_traced.then(BTreeMap::new),
    };
    runner.print(story);
    runner.begin();
    for (text, step) in steps {
        runner.print(&format!("== {text}"));
        runner.play(&step);
        if matches!(step, Step::End(_)) && runner.has_two_clusters() {
            return;
        }
    }
}

/// The steps.
impl Runner {
    fn begin(&mut self) {
        (0..self.settings.nodes).for_each(|host| self.boot(host));
        self.require(PROMPTLY * 2, "a new cluster serves", |it| {
            it.hosts.is_replicated(it.settings.copies)
        });
        let first = self.hosts.0[0].node.as_ref().expect("it runs");
        assert_eq!(first.voters.first(), Some(&first.id), "the first seed is the senior voter");
        if self.settings.has_slow_syncs {
            let keys = (0..BALLAST_KEYS).map(|key| format!("ballast:{key}"));
            self.stage.run(0, keys.map(|key| ballast::write_command(&key)).collect());
        }
        self.begin_episode(0, (0..KEYS).collect());
    }

    /// Writes `keys` at a host, and begins an episode.
    fn begin_episode(&mut self, host: usize, keys: Vec<usize>) {
        let writes = self.round(host, keys.into_iter().map(|key| (Command::Set, key)));
        assert!(writes.iter().all(Exchange::has_succeeded), "rule 5: n{host} fails {writes:?}");
        self.oracle.begin(&self.hosts, self.replica_sets(host));
    }

    fn play(&mut self, step: &Step) {
        match *step {
            Step::Hosts(action, ref hosts) => hosts.iter().for_each(|it| self.act(action, *it)),
            Step::Cut(ref side) => {
                for (index, host) in self.hosts.0.iter_mut().enumerate() {
                    host.side = host.side * 2 + usize::from(side.contains(&index));
                }
                self.separate(if side.len() == 1 { Extent::OneHost } else { Extent::Group });
            }
            Step::Isolate => {
                self.hosts.0.iter_mut().enumerate().for_each(|(index, host)| host.side = index);
                self.separate(Extent::WholeNetwork);
            }
            Step::Heal => self.heal(),
            Step::Forget(host, dead) => {
                self.operate(host, Verb::Forget(dead)).expect("`forget` succeeds");
                self.note(Event::Formed);
            }
            Step::Load(load) => self.load = load,
            Step::Wait(span) => self.pause(span),
            Step::AwaitExits => (0..HOSTS_MAX).for_each(|host| self.await_exit(host)),
            Step::AwaitPrimary(limit) => {
                self.run_until(limit, |runner| runner.stage.has_primary());
            }
            Step::TwoDays if self.hosts.0.iter().any(Host::is_on) => {}
            Step::TwoDays => {
                self.skew_millis += 48 * HOUR_MILLIS;
                self.correct_clocks();
            }
            Step::Expect(host, ref expectation) => self.expect(host, expectation),
            Step::End(ending) => self.end_episode(ending),
        }
    }

    fn act(&mut self, action: HostAction, host: usize) {
        let Host { power, stalled_since, .. } = self.hosts.0[host];
        match action {
            HostAction::Boot => self.boot(host),
            HostAction::Wipe => {
                self.await_exit(host);
                if self.hosts.0[host].power == Power::Off && host < self.stage.host_count() {
                    self.stage.wipe(host);
                    self.note(Event::Wiped(host));
                }
            }
            HostAction::Disk(fault) => self.impair_disk(host, fault),
            HostAction::Link(latency) => self.stage.delay(host, latency),
            HostAction::Clock(hours) => {
                self.await_exit(host);
                self.stage.set_skew(host, self.skew_millis + hours * HOUR_MILLIS);
            }
            HostAction::Crash if self.hosts.0[host].is_on() => {
                self.switch_off(host, Power::Off);
                self.note(Event::Crashed(host));
            }
            HostAction::Crash => {}
            _ if power != Power::Running || stalled_since.is_some() => {}
            HostAction::Stop => {
                self.stage.begin_stop(host);
                self.hosts.0[host].power = Power::Stopping;
                self.note(Event::Stopping(host));
            }
            HostAction::Stall => {
                self.hosts.0[host].stalled_since = Some(self.stage.elapsed());
                self.separate(Extent::OneHost);
            }
            HostAction::Leave => {
                self.stage.begin_leave(host);
                self.note(Event::Leaving(host));
            }
            HostAction::Stay => self.stage.begin_cancellation(host),
            HostAction::Form => self.form(host),
            HostAction::Save => {
                self.note(Event::Saved);
                let reply = self.stage.send(host, &["SAVE".to_owned()]);
                self.run_until(NOTICE, |_| reply.borrow().is_some());
            }
            HostAction::Write => drop(self.write(host)),
            HostAction::Read => drop(self.read(host)),
        }
    }

    fn boot(&mut self, host: usize) {
        self.await_exit(host);
        if self.hosts.0[host].power != Power::Off {
            return;
        }
        self.stage.disk(host).set_failed(false);
        if host == self.stage.host_count() {
            self.stage.add_node();
        } else {
            self.stage.restart(host);
        }
        self.hosts.0[host].power = Power::Running;
        self.update_links();
        self.note(Event::Booted(host));
    }

    fn switch_off(&mut self, host: usize, power: Power) {
        self.stage.crash(host);
        self.hosts.0[host] = Host { power, side: self.hosts.0[host].side, ..Host::default() };
        self.update_links();
    }

    fn await_exit(&mut self, host: usize) {
        self.require(TIMEOUT, "a stop ends", |it| it.hosts.0[host].power != Power::Stopping);
    }

    fn impair_disk(&mut self, host: usize, fault: DiskFault) {
        let disk = self.stage.disk(host);
        match fault {
            DiskFault::Latency(span) => return disk.set_latency(span),
            DiskFault::Recover => return disk.repair(),
            DiskFault::Slow(span) => disk.set_stall(span),
            DiskFault::Stall(trigger, span) => disk.stall_at(trigger, span),
            // A node does not start on such a disk.
            DiskFault::Fail => disk.set_failed(self.hosts.0[host].node.is_some()),
        }
        self.note(Event::DiskFault);
    }

    fn separate(&mut self, extent: Extent) {
        self.update_links();
        self.note(Event::Separated(extent));
    }

    fn heal(&mut self) {
        if self.hosts.0.iter().any(|host| host.side > 0 || host.stalled_since.is_some()) {
            self.note(Event::Healed);
        }
        for (index, host) in self.hosts.0.iter_mut().enumerate() {
            host.side = 0;
            if let Some(since) = host.stalled_since.take() {
                self.stage.skip_at(index, self.stage.elapsed().saturating_sub(since));
            }
        }
        self.update_links();
    }

    /// The simulator cannot suspend a host. So a stalled one has its traffic held, gets no command,
    /// and then sees its clock jump.
    fn update_links(&mut self) {
        self.stage.set_links(|one, other| {
            let [one, other] = [one, other].map(|host| &self.hosts.0[host]);
            if one.side != other.side {
                Link::Cut
            } else if one.stalled_since.or(other.stalled_since).is_some() {
                Link::Held
            } else {
                Link::Working
            }
        });
    }

    fn correct_clocks(&self) {
        (0..HOSTS_MAX).for_each(|host| self.stage.set_skew(host, self.skew_millis));
    }

    fn form(&mut self, host: usize) {
        if self.operate(host, Verb::Form) != Err(FormRefusal::NothingAwaited.to_string()) {
            self.note(Event::Formed);
        }
    }

    fn operate(&mut self, host: usize, verb: Verb) -> Result<(), String> {
        self.stage.begin_verb(host, verb);
        self.require(TIMEOUT, "the verb returns", |runner| {
            runner.stage.has_verb_ended() || !runner.hosts.0[host].is_on()
        });
        let result = self.stage.end_verb();
        self.print(&format!("n{host} answers {result:?}"));
        result
    }
}

/// The checks.
impl Runner {
    fn expect(&mut self, host: usize, expectation: &Expectation) {
        match expectation {
            Expectation::Serves => self.await_service(host, PROMPTLY),
            Expectation::Resumes => self.await_service(host, self.longest_wait()),
            Expectation::Refuses => {
                self.pause(NOTICE);
                let exchanges = [self.read(host), self.write(host)].concat();
                let executed = exchanges.iter().find(|it| it.answer != Answer::Failed);
                assert!(executed.is_none(), "n{host} does not refuse: {executed:?}");
            }
            Expectation::Lacks => {
                self.pause(NOTICE);
                let writes = self.write(host);
                let count = writes.iter().filter(|it| it.has_succeeded()).count();
                assert!((1..writes.len()).contains(&count), "n{host} acknowledges {count} writes");
                assert!(!self.hosts.have_all_primaries(), "the slots were taken over");
            }
            Expectation::Finds(share) => {
                let values = self.await_values(host, self.longest_wait());
                let found = if (0..KEYS).all(|key| self.oracle.is_current(key, values[key])) {
                    Share::All
                } else if values.iter().any(Option::is_some) {
                    Share::Some
                } else {
                    Share::None
                };
                assert_eq!(found, *share, "the keys that n{host} finds");
            }
            Expectation::Replicated => {
                let deadline = self.stage.elapsed() + TIMEOUT;
                while let Err(missing) = self.operate(host, Verb::CheckReplicated) {
                    assert!(self.stage.elapsed() < deadline, "n{host} still waits: {missing}");
                }
            }
            Expectation::Says(text) => self.await_verdict(host, text),
            Expectation::Keeps => {
                self.await_verdict(host, "set aside");
                self.stage.expect_set_aside(host, &["key:"]);
            }
        }
    }

    fn await_verdict(&mut self, host: usize, text: &str) {
        self.require(PROMPTLY, &format!("n{host} says {text:?}"), |runner| {
            runner.hosts.0[host].node.as_ref().is_some_and(|it| it.verdict().contains(text))
        });
    }

    fn await_service(&mut self, host: usize, limit: Duration) {
        self.await_values(host, limit);
        self.repeat(PROMPTLY, |runner| runner.write(host));
    }

    fn await_values(&mut self, host: usize, limit: Duration) -> Vec<Value> {
        let mut values = vec![None; KEYS];
        for exchange in self.repeat(limit, |runner| runner.read(host)) {
            if let Answer::Read(value) = exchange.answer {
                values[exchange.key] = value;
            }
        }
        values
    }

    /// Repeats a round until all its commands succeed.
    fn repeat(
        &mut self,
        limit: Duration,
        round: impl Fn(&mut Self) -> Vec<Exchange>,
    ) -> Vec<Exchange> {
        let deadline = self.stage.elapsed() + limit;
        loop {
            let is_last = self.stage.elapsed() >= deadline;
            let exchanges = round(self);
            let Some(failed) = exchanges.iter().find(|it| !it.has_succeeded()) else {
                return exchanges;
            };
            assert!(!is_last, "rule 5: {failed:?} after {limit:?}{}", self.describe_nodes());
            self.pause(INTERVAL * 5);
        }
    }

    /// Returns the time within which a quorum must serve.
    fn longest_wait(&self) -> Duration {
        let syncs = if self.settings.has_slow_syncs { PROMPTLY } else { Duration::ZERO };
        self.settings.restart_wait.max(self.settings.ring_grace) + PROMPTLY * 2 + syncs
    }

    fn end_episode(&mut self, ending: Ending) {
        self.end_faults();
        self.recover();
        self.load = Load::Off;
        if self.has_two_clusters() {
            return;
        }
        let hosts = self.hosts.with(Host::is_on);
        let values = self.await_values(hosts[0], Duration::ZERO);
        for host in &hosts[1..] {
            let theirs = self.await_values(*host, Duration::ZERO);
            assert_eq!(values, theirs, "rule 5: n{} and n{host} differ", hosts[0]);
        }
        self.run_until(PROMPTLY, |runner| !runner.oracle.awaits_report(ending));
        self.oracle.judge(ending, &self.replica_sets(hosts[0]));
        if self.oracle.has_report() {
            self.pause(REPORT_AGE);
        }
        let keys = (0..KEYS).filter(|key| self.oracle.needs_rewrite(*key, values[*key]));
        self.begin_episode(hosts[0], keys.collect());
    }

    fn end_faults(&mut self) {
        self.heal();
        self.correct_clocks();
        (0..HOSTS_MAX).for_each(|host| self.stage.disk(host).repair());
        self.require(TIMEOUT, "the disks answer", |runner| {
            (0..HOSTS_MAX).all(|host| !runner.stage.disk(host).is_stalled(runner.stage.elapsed()))
        });
        self.play(&Step::AwaitExits);
        if !self.hosts.0.iter().any(Host::is_on) {
            (0..self.stage.host_count()).for_each(|host| self.boot(host));
        }
    }

    /// Waits until the cluster is replicated, and runs `form` if it has no quorum.
    fn recover(&mut self) {
        let lacks_quorum = |runner: &Self| {
            let forms = |node: &NodeStatus| runner.settings.serves_minority && node.roster > 0;
            !runner.hosts.nodes().any(|(host, it)| runner.hosts.has_quorum(host) || forms(it))
        };
        let mut deadline = self.stage.elapsed() + self.longest_wait();
        let mut has_formed = false;
        while !self
            .lasts(NOTICE, |it| it.hosts.is_replicated(it.settings.copies) || it.has_two_clusters())
        {
            if !has_formed && self.lasts(PROMPTLY, lacks_quorum) {
                let newest = self.hosts.nodes().max_by_key(|(_, node)| node.roster);
                let (host, _) = newest.expect("a node runs");
                self.await_verdict(host, "chickadee form");
                self.operate(host, Verb::Form).expect("rule 5: `form` succeeds");
                self.note(Event::FormNeeded);
                has_formed = true;
                deadline = self.stage.elapsed() + self.longest_wait();
            }
            assert!(self.stage.elapsed() < deadline, "rule 5: no end{}", self.describe_nodes());
            self.pause(INTERVAL);
        }
    }

    /// Returns whether a second cluster stays apart from the first, which only an operator can end.
    fn has_two_clusters(&self) -> bool {
        self.oracle.has_second_cluster()
            && self.hosts.nodes().any(|(_, node)| node.verdict().contains("another cluster"))
    }

    /// Returns the running hosts in the replica set of each key, as `host` sees them.
    fn replica_sets(&self, host: usize) -> Vec<Vec<usize>> {
        let view = self.stage.node(host).view();
        let host_of = |id| self.hosts.nodes().find(|(_, node)| node.id == id).map(|it| it.0);
        let slots = (0..KEYS).map(|key| slot_of(key_name(key).as_bytes()));
        slots.map(|slot| view.placement.replica_set(slot).filter_map(host_of).collect()).collect()
    }
}

/// The clients, and the passing of time.
impl Runner {
    fn read(&mut self, host: usize) -> Vec<Exchange> {
        self.round(host, (0..KEYS).map(|key| (Command::Get, key)))
    }

    /// Changes the even keys. The others show what survives without a write.
    fn write(&mut self, host: usize) -> Vec<Exchange> {
        self.write_rounds += 1;
        let round = self.write_rounds;
        let command = |key| if key % 3 == round % 3 { Command::Delete } else { Command::Set };
        self.round(host, (0..KEYS).step_by(2).map(|key| (command(key), key)))
    }

    /// Runs commands at a host concurrently. The load pauses meanwhile.
    fn round(
        &mut self,
        host: usize,
        commands: impl Iterator<Item = (Command, usize)>,
    ) -> Vec<Exchange> {
        let load = std::mem::replace(&mut self.load, Load::Off);
        self.require(TIMEOUT, "the commands end", |runner| runner.clients.are_idle());
        self.exchanges.clear();
        for (command, key) in commands {
            self.clients.send(&self.stage, host, command, key, Duration::ZERO);
        }
        self.require(TIMEOUT, "the commands end", |runner| runner.clients.are_idle());
        self.load = load;
        let count = self.exchanges.iter().filter(|it| it.has_succeeded()).count();
        self.print(&format!("n{host} executes {count} of {} commands", self.exchanges.len()));
        std::mem::take(&mut self.exchanges)
    }

    fn send_load(&mut self) {
        let hosts = self.hosts.with(|host| host.is_on() && host.stalled_since.is_none());
        let commands: &[_] = match self.load {
            Load::Off => return,
            Load::Reads => &[Command::Get],
            Load::Writes => {
                &[Command::Get, Command::Get, Command::Set, Command::Set, Command::Delete]
            }
        };
        for _ in 0..COMMANDS_PER_INTERVAL {
            let Some(host) = hosts.choose(&mut self.rng) else { return };
            let command = commands.choose(&mut self.rng).expect("there are commands");
            let key = self.rng.random_range(0..KEYS);
            let delay = self.rng.random_range(Duration::ZERO..INTERVAL);
            self.clients.send(&self.stage, *host, *command, key, delay);
        }
    }

    fn pause(&mut self, span: Duration) {
        self.run_until(span, |_| false);
    }

    /// Runs for `span`, or until a condition fails. Returns whether it has held throughout.
    fn lasts(&mut self, span: Duration, holds: impl Fn(&Self) -> bool) -> bool {
        !self.run_until(span, |runner| !holds(runner))
    }

    #[track_caller]
    fn require(&mut self, limit: Duration, condition: &str, holds: impl Fn(&Self) -> bool) {
        let has_held = self.run_until(limit, holds);
        assert!(has_held, "timed out until {condition}{}", self.describe_nodes());
    }

    /// Runs until a condition holds, for `limit` at most. Returns whether it holds.
    fn run_until(&mut self, limit: Duration, holds: impl Fn(&Self) -> bool) -> bool {
        let deadline = self.stage.elapsed() + limit;
        while !holds(self) {
            let left = deadline.saturating_sub(self.stage.elapsed());
            if left.is_zero() {
                return false;
            }
            self.send_load();
            self.stage.run_for(left.min(INTERVAL));
            self.observe();
        }
        true
    }

    fn note(&mut self, event: Event) {
        self.oracle.note(event, self.stage.elapsed());
        self.oracle.observe(&self.hosts, self.stage.elapsed());
    }

    fn observe(&mut self) {
        for host in 0..HOSTS_MAX {
            match self.stage.exit(host) {
                Some(Exit::Left) => self.switch_off(host, Power::Gone),
                Some(Exit::Stopped) => self.switch_off(host, Power::Off),
                None => {}
            }
            self.hosts.0[host].node = self.stage.running_node(host).map(|(cluster, status)| {
                let view = cluster.view();
                let voters = view.roster.voter_ids().collect();
                NodeStatus { id: view.me, roster: view.roster.id.number, voters, status }
            });
        }
        for exchange in self.clients.take_ended() {
            tracing::debug!(?exchange, "client");
            self.oracle.record(exchange);
            self.exchanges.push(exchange);
        }
        self.oracle.observe(&self.hosts, self.stage.elapsed());
        if self.trace.is_some() {
            self.print_changes();
        }
    }

    fn print_changes(&mut self) {
        for host in 0..self.stage.host_count() {
            let state = self.describe(host);
            // Verdicts have countdowns, which are no news.
            let (figures, verdict) = state.split_once(": ").unwrap_or((&state, ""));
            let gist = figures.to_owned() + &verdict.replace(|it: char| it.is_ascii_digit(), "");
            let last = self.trace.as_mut().and_then(|trace| trace.insert(host, gist.clone()));
            if last != Some(gist) {
                self.print(&state);
            }
        }
    }

    fn describe(&self, host: usize) -> String {
        let Some(node) = &self.hosts.0[host].node else { return format!("n{host} is off") };
        let cluster = self.stage.node(host);
        let view = cluster.view();
        let voters: Vec<_> = node.voters.iter().map(|voter| view.name_of(*voter)).collect();
        format!(
            "n{host} {:?}, roster {} of {}, {} held, {} primary: {}",
            view.phase,
            node.roster,
            voters.join(" "),
            view.roster.slots_of(node.id).len(),
            cluster.primary_slots().len(),
            node.verdict()
        )
    }

    fn describe_nodes(&self) -> String {
        let lines = self.hosts.nodes().map(|(host, _)| self.describe(host));
        lines.fold(format!(" at {:?}", self.stage.elapsed()), |text, line| text + "\n  " + &line)
    }

    #[expect(clippy::print_stderr, reason = "the trace shares this stream with the nodes' logs")]
    fn print(&self, text: &str) {
        if self.trace.is_some() {
            eprintln!("{:>7} {text}", self.stage.elapsed().as_millis());
        }
    }
}
