//! Draws the story of a seed.
//!
//! An outage takes hosts down, may change their disks or the date, and boots some or all of them.
//! The next outage can begin in any phase of that recovery. Each story uses only some kinds of
//! events, but those often (*swarm testing*), so that rare events meet.
//!
//! Any change to the draws gives the seeds other stories, and invalidates recorded outcomes.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};

use super::story::{HOSTS_MAX, Latencies, Milestone, RESTART_WAIT, Settings, Step, Story};
use crate::disk::Trigger;

/// The longest pause for a milestone. A host that boots after it is still in time.
const MILESTONE_LIMIT: Duration = Duration::from_secs(14);

/// The probability of each kind of event, wherever it can happen.
struct Odds {
    write: f64,
    save: f64,
    crash: f64,
    two_days: f64,
    wipe: f64,
    retire: f64,
    join: f64,
    leave: f64,
    disk_fault: f64,
    late_boot: f64,
}

impl Odds {
    fn draw(rng: &mut StdRng) -> Self {
        let mut in_share = |share, odds| if rng.random_bool(share) { odds } else { 0.0 };
        let two_days = in_share(0.4, 0.85);
        Self {
            write: in_share(0.7, 0.65),
            save: in_share(0.2, 0.6),
            crash: in_share(0.7, 0.55),
            two_days,
            wipe: in_share(if two_days > 0.0 { 0.6 } else { 0.25 }, 0.6),
            retire: in_share(0.08, 0.4),
            join: in_share(0.22, 0.55),
            leave: in_share(0.1, 0.4),
            disk_fault: in_share(0.2, 0.4),
            late_boot: in_share(0.15, 0.3),
        }
    }
}

struct Generator {
    rng: StdRng,
    odds: Odds,
    steps: Vec<Step>,
    /// The hosts that are switched on. A leave may fail, so a leaving host stays among them.
    up: BTreeSet<usize>,
    /// The hosts that are switched off, in the order in which they went down.
    down: Vec<usize>,
    /// The number of hosts that were ever used.
    hosts: usize,
    /// The number of hosts that were retired or told to leave.
    departures: usize,
    rounds: u32,
    /// The number of hosts that may still be added.
    spare_hosts: usize,
    /// Whether a crash of all hosts probably leaves snapshots.
    has_snapshots: bool,
    is_saved: bool,
}

/// The groups in which hosts go down or boot, with a pause between two groups.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Grouping {
    Together,
    OneFirst,
    OneLast,
    OneByOne,
}

impl Grouping {
    fn split(self, hosts: &[usize]) -> Vec<Vec<usize>> {
        let (first, rest) = match self {
            Self::Together => (hosts, &[][..]),
            Self::OneFirst => hosts.split_at(hosts.len().min(1)),
            Self::OneLast => hosts.split_at(hosts.len().saturating_sub(1)),
            Self::OneByOne => return hosts.iter().map(|host| vec![*host]).collect(),
        };
        [first, rest].into_iter().filter(|it| !it.is_empty()).map(<[usize]>::to_vec).collect()
    }
}

pub(super) fn draw(seed: u64) -> Story {
    let mut rng = StdRng::seed_from_u64(seed);
    let odds = Odds::draw(&mut rng);
    // The cost of a story grows faster than the number of its nodes.
    let nodes = pick(
        &mut rng,
        &[[2, 3, 3, 3, 3], [2, 3, 3, 3, 4], [2, 3, 3, 3, 4], [3, 3, 3, 3, 5]].concat(),
    );
    let settings = Settings {
        nodes,
        copies: pick(&mut rng, &[1, 2, 2, 2, 2, 2, 2, 2, if nodes > 2 { 3 } else { 2 }]),
        ring_grace: Duration::from_secs(rng.random_range(3..6)),
        has_slow_syncs: rng.random_bool(if odds.join + odds.leave > 0.0 { 0.7 } else { 0.02 }),
    };
    let spare_hosts = pick(&mut rng, &[1, 1, 1, 2]).min(HOSTS_MAX - nodes);
    let outages = pick(&mut rng, &[2, 2, 2, 2, 2, 3, 3, if nodes > 3 { 2 } else { 4 }]);
    let mut generator = Generator {
        rng,
        odds,
        steps: Vec::new(),
        up: (0..nodes).collect(),
        down: Vec::new(),
        hosts: nodes,
        departures: 0,
        rounds: 0,
        spare_hosts,
        has_snapshots: false,
        is_saved: false,
    };
    for remaining in (0..outages).rev() {
        generator.outage(remaining == 0);
    }
    let latencies = (0..generator.hosts).map(|_| generator.latencies()).collect();
    let steps = with_cancellations(generator.with_boot_jitter(), seed);
    Story { seed, settings, latencies, steps }
}

/// Cancels half of the leaves. These draws have their own stream, so they change no other step.
fn with_cancellations(steps: Vec<Step>, seed: u64) -> Vec<Step> {
    let mut rng = StdRng::seed_from_u64(!seed);
    let expand = |step| match step {
        Step::Leave(host) if rng.random_bool(0.5) => {
            let delay = Duration::from_millis(pick(&mut rng, &[50, 150, 400, 1_000, 3_000]));
            vec![step, Step::Pause(delay), Step::CancelLeave(host)]
        }
        _ => vec![step],
    };
    steps.into_iter().flat_map(expand).collect()
}

/// Lets most hosts of a story boot with wrong clocks. Usually they have the same error, as hardware
/// clocks in local time do.
pub(super) fn with_wrong_clocks(story: Story) -> Story {
    const HOURS: [i64; 4] = [2, -2, 72, -72];
    let mut rng = StdRng::seed_from_u64(story.seed.reverse_bits());
    let usual = pick(&mut rng, &HOURS);
    let expand = |step| match step {
        Step::Boot(host) if rng.random_bool(0.8) => {
            let hours = if rng.random_bool(0.85) { usual } else { pick(&mut rng, &HOURS) };
            let delay = Duration::from_millis(rng.random_range(200..10_000));
            vec![Step::WrongClock(host, hours, delay), step]
        }
        _ => vec![step],
    };
    Story { steps: story.steps.into_iter().flat_map(expand).collect(), ..story }
}

fn pick<T: Copy>(rng: &mut StdRng, choices: &[T]) -> T {
    choices[rng.random_range(0..choices.len())]
}

impl Generator {
    fn latencies(&mut self) -> Latencies {
        Latencies {
            disk: Duration::from_millis(pick(&mut self.rng, &[0, 0, 10, 50, 150])),
            network: Duration::from_millis(pick(&mut self.rng, &[0, 0, 0, 20, 40])),
        }
    }

    /// Returns the steps, with short pauses between most boots. Nodes that start at the same
    /// instant have their timers in phase, which hides races.
    fn with_boot_jitter(mut self) -> Vec<Step> {
        for step in std::mem::take(&mut self.steps) {
            if matches!((self.steps.last(), &step), (Some(Step::Boot(_)), Step::Boot(_)))
                && self.chance(0.8)
            {
                self.pause(10..700);
            }
            self.steps.push(step);
        }
        self.steps
    }

    fn outage(&mut self, is_last: bool) {
        let newcomer = self.operate();
        match newcomer.filter(|_| self.chance(0.6)) {
            Some(host) => {
                self.switch_off(vec![host], self.odds.crash / 2.0);
                self.pause(1_000..6_000);
                if self.chance(0.6) {
                    self.take_down();
                }
            }
            None => self.take_down(),
        }
        self.change_hosts();
        self.boot(is_last);
        if !is_last {
            self.recover();
        }
    }

    /// Uses or changes the running cluster. Returns a host that has just begun to join.
    fn operate(&mut self) -> Option<usize> {
        if self.chance(self.odds.save) {
            self.steps.push(Step::Save);
            self.is_saved = true;
        }
        self.maybe_write();
        if self.may_shrink() && self.chance(self.odds.leave) {
            let host = self.shuffled_up()[0];
            self.departures += 1;
            self.steps.push(Step::Leave(host));
            self.pause(100..8_000);
        }
        let host = self.new_host(self.odds.join)?;
        self.switch_on(host);
        self.pause(500..5_000);
        self.maybe_write();
        Some(host)
    }

    /// Takes all running hosts down, or some of them.
    fn take_down(&mut self) {
        use Grouping::{OneByOne, OneFirst, OneLast, Together};
        let mut victims = self.shuffled_up();
        if self.chance(0.45) {
            // Only the first seed forms a cluster by itself.
            victims.sort_unstable();
        }
        if self.chance(if self.down.is_empty() { 0.12 } else { 0.4 }) {
            victims.truncate(pick(&mut self.rng, &[1, 1, 1, 2]));
        }
        let weights = [(Together, 6), (OneFirst, 4), (OneLast, 1), (OneByOne, 1)];
        let grouping = self.weighted(&weights);
        for (at, mut group) in grouping.split(&victims).into_iter().enumerate() {
            if at > 0 {
                let span = pick(&mut self.rng, &[(20, 300), (300, 2_500), (2_500, 10_000)]);
                self.pause(span.0..span.1);
                self.maybe_write();
            }
            // A crash of all copies leaves little to check.
            let is_harmless = self.is_saved || self.has_snapshots || at == 0 && group.len() == 1;
            group.sort_unstable();
            self.switch_off(group, self.odds.crash * if is_harmless { 1.0 } else { 0.1 });
        }
    }

    fn switch_off(&mut self, hosts: Vec<usize>, crash_odds: f64) {
        self.up.retain(|host| !hosts.contains(host));
        self.down.extend(&hosts);
        if self.chance(crash_odds) {
            return self.steps.push(Step::Crash(hosts));
        }
        let unlucky = pick(&mut self.rng, &hosts);
        let is_killed = self.chance(self.odds.crash / 5.0);
        if is_killed || self.chance(self.odds.disk_fault / 2.0) {
            self.stall(unlucky, Trigger::Save);
        }
        self.steps.push(Step::Stop(hosts));
        if is_killed {
            self.pause(100..2_500);
            self.steps.push(Step::Crash(vec![unlucky]));
        }
    }

    /// Lets time pass, and replaces disks and hosts, while hosts are down.
    fn change_hosts(&mut self) {
        if self.up.is_empty() && self.chance(self.odds.two_days) {
            self.steps.push(Step::TwoDays);
        } else if self.chance(0.7) {
            self.steps.push(Step::Await(Milestone::Stopped, MILESTONE_LIMIT));
            let longest = if self.up.is_empty() || self.chance(0.5) { 2_000 } else { 12_000 };
            self.pause(100..longest);
        }
        if !self.up.is_empty() {
            self.maybe_write();
        }
        let mut down = self.down.clone();
        down.shuffle(&mut self.rng);
        let mut odds = self.odds.wipe;
        while self.chance(odds)
            && let Some(host) = down.pop()
        {
            self.steps.push(Step::Wipe(host));
            odds = 0.08;
        }
        if self.may_shrink()
            && self.chance(self.odds.retire)
            && let Some(host) = down.pop()
        {
            self.down.retain(|it| *it != host);
            self.departures += 1;
            self.steps.push(Step::Retire(host));
        }
    }

    /// Boots the hosts that are down. The last group may stay down until the next outage.
    fn boot(&mut self, is_last: bool) {
        use Grouping::{OneByOne, OneFirst, OneLast, Together};
        // The first host to go down has the oldest data.
        let mut hosts = self.down.clone();
        if self.chance(0.45) {
            hosts.shuffle(&mut self.rng);
        }
        if let Some(host) = self.new_host(self.odds.join / 2.0) {
            hosts.insert(self.rng.random_range(0..=hosts.len()), host);
        }
        self.has_snapshots = self.up.is_empty();
        let weights = [(Together, 3), (OneFirst, 3), (OneLast, 4), (OneByOne, 1)];
        let grouping = self.weighted(&weights);
        let mut groups = grouping.split(&hosts);
        let stays_down = self.chance(if grouping == OneLast { 0.8 } else { 0.2 });
        let is_known = |group: &Vec<usize>| group.iter().all(|host| self.down.contains(host));
        if stays_down && !is_last && groups.len() > 1 {
            groups.pop_if(|group| is_known(group));
        }
        for (at, group) in groups.into_iter().enumerate() {
            if at > 0 {
                self.boot_gap();
            }
            for host in group {
                if self.chance(self.odds.disk_fault / 2.0) {
                    self.impair_disk(host);
                }
                self.switch_on(host);
            }
        }
    }

    fn boot_gap(&mut self) {
        if self.chance(self.odds.late_boot) {
            let excess = self.span(6_000..12_000);
            self.steps.push(Step::Pause(RESTART_WAIT + excess));
        } else {
            match self.rng.random_range(0..10) {
                0..2 => self.pause(20..1_500),
                2..4 => self.pause(1_500..11_000),
                4..9 => self.pause(11_000..24_000),
                _ => self.steps.push(Step::Await(Milestone::Serving, MILESTONE_LIMIT)),
            }
        }
        if self.chance(0.5) {
            self.maybe_write();
        }
    }

    /// Lets the recovery reach the phase in which the next outage begins.
    fn recover(&mut self) {
        let phase = self.rng.random_range(0..10);
        // A node removes its snapshot once it serves.
        self.has_snapshots &= phase < 2;
        match phase {
            0 => self.pause(50..5_000),
            1 => self.pause(5_000..12_000),
            2 => self.steps.push(Step::Await(Milestone::Resuming, MILESTONE_LIMIT)),
            3..6 => {
                self.steps.push(Step::Await(Milestone::Serving, MILESTONE_LIMIT));
                self.pause(100..2_000);
            }
            6..9 => {
                self.steps.push(Step::Await(Milestone::Settled, MILESTONE_LIMIT));
                self.maybe_write();
                self.pause(500..3_000);
            }
            _ => {
                // Tombstones retire meanwhile.
                self.steps.push(Step::Await(Milestone::Serving, MILESTONE_LIMIT));
                self.maybe_write();
                self.pause(11_000..14_000);
            }
        }
    }

    fn impair_disk(&mut self, host: usize) {
        match self.rng.random_range(0..4) {
            0 => {
                let delay = self.span(200..1_200);
                self.steps.push(Step::SlowDisk(host, delay));
            }
            1 => self.stall(host, Trigger::AnyAccess),
            _ => self.stall(host, Trigger::Load),
        }
    }

    fn stall(&mut self, host: usize, trigger: Trigger) {
        let is_long = self.chance(self.odds.disk_fault);
        let span = self.span(if is_long { 20_000..50_000 } else { 3_000..12_000 });
        self.steps.push(Step::StallDisk(host, trigger, span));
    }

    fn switch_on(&mut self, host: usize) {
        self.down.retain(|it| *it != host);
        self.up.insert(host);
        self.steps.push(Step::Boot(host));
    }

    fn new_host(&mut self, odds: f64) -> Option<usize> {
        (self.spare_hosts > 0 && self.chance(odds)).then(|| {
            self.spare_hosts -= 1;
            self.hosts += 1;
            self.hosts - 1
        })
    }

    const fn may_shrink(&self) -> bool {
        self.hosts - self.departures > 2
    }

    fn maybe_write(&mut self) {
        if self.chance(self.odds.write) {
            self.rounds += 1;
            self.steps.push(Step::Write(self.rounds));
        }
    }

    fn shuffled_up(&mut self) -> Vec<usize> {
        let mut hosts: Vec<_> = self.up.iter().copied().collect();
        hosts.shuffle(&mut self.rng);
        hosts
    }

    fn pause(&mut self, millis: Range<u64>) {
        let span = self.span(millis);
        self.steps.push(Step::Pause(span));
    }

    fn span(&mut self, millis: Range<u64>) -> Duration {
        Duration::from_millis(self.rng.random_range(millis) / 10 * 10)
    }

    fn weighted(&mut self, weights: &[(Grouping, usize)]) -> Grouping {
        let choices =
            weights.iter().flat_map(|(choice, weight)| std::iter::repeat_n(*choice, *weight));
        pick(&mut self.rng, &choices.collect::<Vec<_>>())
    }

    fn chance(&mut self, odds: f64) -> bool {
        self.rng.random_bool(odds)
    }
}

#[test]
fn a_story_follows_from_its_seed() {
    let stories: BTreeSet<_> = (0..2_000).map(|seed| draw(seed).to_string()).collect();
    assert!((0..2_000).all(|seed| stories.contains(&draw(seed).to_string())));
}

#[test]
fn some_stories_cancel_a_leave() {
    let cancels =
        |seed: &u64| draw(*seed).steps.iter().any(|it| matches!(it, Step::CancelLeave(_)));
    let seeds: Vec<_> = (0..500).filter(cancels).collect();
    assert!(seeds.len() >= 5, "{seeds:?}");
}
