//! The text of a story: its settings and then its steps, separated by semicolons.
//!
//! ```text
//! nodes=3 ring_grace=30; stop 1; write 0; crash 2; refuses 0; boot 12; end reported
//! ```
//!
//! A digit is a host, and n0 is the senior voter at the start. Pauses are in milliseconds, and
//! settings in seconds. A step skips a host to which it does not apply.

use std::fmt::Debug;
use std::str::FromStr;
use std::time::Duration;

use chickadee_base::types::{ByteSize, Weight};
use chickadee_system::config::{Config, MinorityPolicy};

use crate::disk::Trigger;
use crate::world::name;

/// The most hosts that a story uses, including those that are added.
pub(super) const HOSTS_MAX: usize = 6;
/// The value of `peer.sync_rate` with which a join takes seconds.
const SLOW_SYNC_RATE: ByteSize = ByteSize(64 << 10);

#[derive(Clone, Copy)]
pub(super) struct Settings {
    /// `nodes=3`: the number of hosts at the start.
    pub(super) nodes: usize,
    /// `copies=2`.
    pub(super) copies: u8,
    /// `ring_grace=5`.
    pub(super) ring_grace: Duration,
    /// `restart_wait=15`.
    pub(super) restart_wait: Duration,
    /// `serve`: the value of `cluster.minority`.
    pub(super) serves_minority: bool,
    /// `zones`: the even hosts are in one zone, and the odd ones in another.
    has_zones: bool,
    /// `weightless=2`: a host of weight 0.
    weightless: Option<usize>,
    /// `slow_syncs`.
    pub(super) has_slow_syncs: bool,
}

impl Settings {
    fn parse(text: &str) -> Self {
        let mut settings = Self {
            nodes: 3,
            copies: 2,
            ring_grace: Duration::from_secs(5),
            restart_wait: Duration::from_secs(15),
            serves_minority: false,
            has_zones: false,
            weightless: None,
            has_slow_syncs: false,
        };
        for word in text.split_whitespace() {
            match word.split_once('=').unwrap_or((word, "")) {
                ("nodes", count) => settings.nodes = number(count),
                ("copies", count) => settings.copies = number(count),
                ("ring_grace", span) => settings.ring_grace = Duration::from_secs(number(span)),
                ("restart_wait", span) => settings.restart_wait = Duration::from_secs(number(span)),
                ("serve", "") => settings.serves_minority = true,
                ("zones", "") => settings.has_zones = true,
                ("weightless", host) => settings.weightless = Some(number(host)),
                ("slow_syncs", "") => settings.has_slow_syncs = true,
                _ => panic!("{word:?} is no setting"),
            }
        }
        settings
    }

    pub(super) fn apply(self, config: &mut Config) {
        let is_own = |host: usize| config.node.name.as_str() == name(host);
        let zone = if (0..HOSTS_MAX).step_by(2).any(is_own) { "east" } else { "west" };
        if self.weightless.is_some_and(is_own) {
            config.node.weight = Weight::new(0).expect("a weight");
        }
        config.node.zone = zone.parse().ok().filter(|_| self.has_zones);
        config.cluster.join.truncate(self.nodes);
        config.cluster.replicas = self.copies;
        config.cluster.ring_grace = self.ring_grace;
        config.cluster.restart_wait = self.restart_wait;
        if self.serves_minority {
            config.cluster.minority = MinorityPolicy::Serve;
        }
        if self.has_slow_syncs {
            config.peer.sync_rate = SLOW_SYNC_RATE;
        }
    }
}

pub(super) enum Step {
    Hosts(HostAction, Vec<usize>),
    /// `cut 02`: the links between these hosts and all others fail.
    Cut(Vec<usize>),
    /// `isolate`: the whole network fails.
    Isolate,
    /// `heal`: all cuts and stalls end.
    Heal,
    /// `forget 0 2`: `chickadee forget n2` at n0.
    Forget(usize, usize),
    /// `load reads`: what the clients do from now on, at random nodes.
    Load(Load),
    /// `wait 500`.
    Wait(Duration),
    /// `exit`: a wait for the end of all stops.
    AwaitExits,
    /// `resume 9000`: a wait of at most that time, until some slot has a primary.
    AwaitPrimary(Duration),
    /// `two_days`: a jump of all system clocks, unless a node runs.
    TwoDays,
    /// A check at one host, beyond those of the oracle.
    Expect(usize, Expectation),
    /// `end`: all faults end, but no host boots unless all are off. Then the oracle judges.
    End(Ending),
}

#[derive(Clone, Copy)]
pub(super) enum HostAction {
    /// `stop`: the start of an orderly stop.
    Stop,
    /// `crash`.
    Crash,
    /// `boot`, after the end of a stop that is in progress. A host's first boot is a join.
    Boot,
    /// `stall`: the process is suspended until `heal`.
    Stall,
    /// `wipe`: a host that is off gets an empty disk.
    Wipe,
    /// `leave`: the start of `chickadee leave`.
    Leave,
    /// `stay`: the start of `chickadee leave --cancel`.
    Stay,
    /// `form`: `chickadee form`, which may be refused.
    Form,
    /// `save`: `SAVE`, which also makes the nodes keep their snapshots.
    Save,
    /// `write`: a client changes half of the keys, and waits for the replies.
    Write,
    /// `read`: a client reads all keys, and waits for the replies.
    Read,
    /// `disk 1 …`.
    Disk(DiskFault),
    /// `link 1 40`: the one-way latency to the other hosts.
    Link(Duration),
    /// `clock 1 -72`: the hours by which the system clock is wrong until `end`.
    Clock(i64),
}

#[derive(Clone, Copy)]
pub(super) enum DiskFault {
    /// `takes 50`: the time of an access to the healthy disk.
    Latency(Duration),
    /// `slow 900`.
    Slow(Duration),
    /// `stalls 9000`, `stalls_in_load 9000` or `stalls_in_save 9000`.
    Stall(Trigger, Duration),
    /// `fails`: nothing can be written, until the host boots again.
    Fail,
    /// `recovers`.
    Recover,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Load {
    /// `off`.
    Off,
    /// `reads`.
    Reads,
    /// `writes`, and reads too.
    Writes,
}

pub(super) enum Expectation {
    /// `serves 0`: within seconds, it answers all reads, and then acknowledges a `write`.
    Serves,
    /// `resumes 0`: the same, once the waits have passed.
    Resumes,
    /// `refuses 0`: it executes no read and no write.
    Refuses,
    /// `lacks 0`: some slots have no primary, so it acknowledges only a part of a `write`.
    Lacks,
    /// `finds 0 all`: once the waits have passed, these keys have their last values.
    Finds(Share),
    /// `replicated 0`: `chickadee status --wait replicated` succeeds there.
    Replicated,
    /// `says 0 text`: within seconds, its verdict has the text.
    Says(String),
    /// `keeps 0`: it has set keys aside in a file, and says so.
    Keeps,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Share {
    All,
    Some,
    None,
}

/// What a story demands of an episode, beyond the rules.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Ending {
    /// `end`.
    Any,
    /// `end whole`: what the rules demand of a mild episode.
    Whole,
    /// `end reported`: the report of a loss.
    Reported,
}

/// Returns the settings of a story, and each step with its text. Panics if it is malformed.
pub(super) fn parse(story: &str) -> (Settings, Vec<(&str, Step)>) {
    let mut parts = story.split(';').map(str::trim);
    let settings = Settings::parse(parts.next().unwrap_or_default());
    let steps: Vec<_> = parts.map(|text| (text, parse_step(text))).collect();
    assert!(matches!(steps.last(), Some((_, Step::End(_)))), "the story lacks its `end`");
    (settings, steps)
}

fn parse_step(text: &str) -> Step {
    let expect = |host, expectation| Step::Expect(number(host), expectation);
    match text.split_whitespace().collect::<Vec<_>>()[..] {
        ["cut", hosts] => Step::Cut(hosts_in(hosts)),
        ["isolate"] => Step::Isolate,
        ["heal"] => Step::Heal,
        ["forget", host, dead] => Step::Forget(number(host), number(dead)),
        ["load", "off"] => Step::Load(Load::Off),
        ["load", "reads"] => Step::Load(Load::Reads),
        ["load", "writes"] => Step::Load(Load::Writes),
        ["wait", span] => Step::Wait(millis(span)),
        ["exit"] => Step::AwaitExits,
        ["resume", limit] => Step::AwaitPrimary(millis(limit)),
        ["two_days"] => Step::TwoDays,
        ["serves", host] => expect(host, Expectation::Serves),
        ["resumes", host] => expect(host, Expectation::Resumes),
        ["refuses", host] => expect(host, Expectation::Refuses),
        ["lacks", host] => expect(host, Expectation::Lacks),
        ["finds", host, "all"] => expect(host, Expectation::Finds(Share::All)),
        ["finds", host, "some"] => expect(host, Expectation::Finds(Share::Some)),
        ["finds", host, "none"] => expect(host, Expectation::Finds(Share::None)),
        ["says", host, ref words @ ..] => expect(host, Expectation::Says(words.join(" "))),
        ["replicated", host] => expect(host, Expectation::Replicated),
        ["keeps", host] => expect(host, Expectation::Keeps),
        ["end"] => Step::End(Ending::Any),
        ["end", "whole"] => Step::End(Ending::Whole),
        ["end", "reported"] => Step::End(Ending::Reported),
        [verb, hosts, ref rest @ ..] => Step::Hosts(parse_action(verb, rest), hosts_in(hosts)),
        _ => panic!("{text:?} is no step"),
    }
}

fn parse_action(verb: &str, arguments: &[&str]) -> HostAction {
    let stall = |trigger, span| HostAction::Disk(DiskFault::Stall(trigger, millis(span)));
    match (verb, arguments) {
        ("stop", []) => HostAction::Stop,
        ("crash", []) => HostAction::Crash,
        ("boot", []) => HostAction::Boot,
        ("stall", []) => HostAction::Stall,
        ("wipe", []) => HostAction::Wipe,
        ("leave", []) => HostAction::Leave,
        ("stay", []) => HostAction::Stay,
        ("form", []) => HostAction::Form,
        ("save", []) => HostAction::Save,
        ("write", []) => HostAction::Write,
        ("read", []) => HostAction::Read,
        ("disk", ["takes", span]) => HostAction::Disk(DiskFault::Latency(millis(span))),
        ("disk", ["slow", span]) => HostAction::Disk(DiskFault::Slow(millis(span))),
        ("disk", ["stalls", span]) => stall(Trigger::AnyAccess, span),
        ("disk", ["stalls_in_load", span]) => stall(Trigger::Load, span),
        ("disk", ["stalls_in_save", span]) => stall(Trigger::Save, span),
        ("disk", ["fails"]) => HostAction::Disk(DiskFault::Fail),
        ("disk", ["recovers"]) => HostAction::Disk(DiskFault::Recover),
        ("link", [span]) => HostAction::Link(millis(span)),
        ("clock", [hours]) => HostAction::Clock(number(hours)),
        _ => panic!("{verb} {arguments:?} is no step"),
    }
}

fn hosts_in(digits: &str) -> Vec<usize> {
    digits.chars().map(|digit| number(&digit.to_string())).collect()
}

fn millis(text: &str) -> Duration {
    Duration::from_millis(number(text))
}

fn number<T: FromStr<Err: Debug>>(text: &str) -> T {
    text.parse().unwrap_or_else(|error| panic!("{text:?} is no number: {error:?}"))
}
