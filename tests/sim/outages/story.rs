//! The settings and steps of a story. A step does nothing to a host that has left, or that is
//! already in the state that the step asks for.

use std::fmt;
use std::time::Duration;

use chickadee_base::types::ByteSize;
use chickadee_system::config::Config;

use crate::disk::Trigger;

/// The most hosts that a story uses, including those that are added.
pub(super) const HOSTS_MAX: usize = 5;
/// The value of `cluster.restart_wait`.
pub(super) const RESTART_WAIT: Duration = Duration::from_secs(30);
/// The value of `peer.sync_rate` and the number of large values with which a join takes seconds.
const SLOW_SYNC_RATE: ByteSize = ByteSize(64 << 10);
pub(super) const BALLAST_KEYS: usize = 120;

#[derive(Clone, Copy)]
pub(super) struct Settings {
    pub(super) nodes: usize,
    pub(super) copies: u8,
    pub(super) ring_grace: Duration,
    pub(super) has_slow_syncs: bool,
}

impl Settings {
    pub(super) fn apply(self, config: &mut Config) {
        config.cluster.join.truncate(self.nodes);
        config.cluster.replicas = self.copies;
        config.cluster.ring_grace = self.ring_grace;
        config.cluster.restart_wait = RESTART_WAIT;
        if self.has_slow_syncs {
            config.peer.sync_rate = SLOW_SYNC_RATE;
        }
    }

    /// Returns an upper bound of the time that one node needs to send all slots.
    pub(super) const fn sync_time(self) -> Duration {
        Duration::from_secs(if self.has_slow_syncs { 35 } else { 0 })
    }
}

/// The event that ends a pause early.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Milestone {
    /// No node is stopping.
    Stopped,
    /// Some slot has a primary.
    Resuming,
    /// Every slot has a primary.
    Serving,
    /// In addition, all running nodes are ready and have the same ring.
    Settled,
}

#[derive(Clone)]
pub(super) enum Step {
    /// The start of an orderly stop.
    Stop(Vec<usize>),
    Crash(Vec<usize>),
    /// A boot, after the end of a stop that is in progress. A host's first boot is a join.
    Boot(usize),
    /// A system clock that is off by some hours, until the time service corrects it after a delay.
    WrongClock(usize, i64, Duration),
    /// The start of `chickadee leave`.
    Leave(usize),
    /// `chickadee leave --cancel`, which may come too late.
    CancelLeave(usize),
    /// The replacement of a host's disk with an empty one.
    Wipe(usize),
    /// The end of a host that is down: it never boots again.
    Retire(usize),
    /// A delay of each access to a host's disk, until the story's end.
    SlowDisk(usize, Duration),
    StallDisk(usize, Trigger, Duration),
    Save,
    /// A round of writes and deletions, by its number.
    Write(u32),
    /// A jump of all clocks while no node runs.
    TwoDays,
    Pause(Duration),
    /// A pause until a milestone, with a time limit.
    Await(Milestone, Duration),
}

/// The speed of a host. Computing takes no simulated time, so only these decide races.
#[derive(Clone, Copy)]
pub(super) struct Latencies {
    pub(super) disk: Duration,
    /// The one-way latency to the other hosts; zero for the simulator's default.
    pub(super) network: Duration,
}

pub(super) struct Story {
    pub(super) seed: u64,
    pub(super) settings: Settings,
    /// The latencies of each host.
    pub(super) latencies: Vec<Latencies>,
    pub(super) steps: Vec<Step>,
}

pub(super) fn host_names<'a>(hosts: impl IntoIterator<Item = &'a usize>) -> String {
    hosts.into_iter().map(|host| format!("n{host}")).collect::<Vec<_>>().join(" ")
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Stop(hosts) => write!(f, "stop {}", host_names(hosts)),
            Self::Crash(hosts) => write!(f, "crash {}", host_names(hosts)),
            Self::Boot(host) => write!(f, "boot n{host}"),
            Self::WrongClock(host, hours, delay) => {
                write!(f, "n{host}'s clock is {hours:+} hours off for {delay:?}")
            }
            Self::Leave(host) => write!(f, "n{host} leaves"),
            Self::CancelLeave(host) => write!(f, "n{host} cancels its leave"),
            Self::Wipe(host) => write!(f, "n{host} gets an empty disk"),
            Self::Retire(host) => write!(f, "n{host} is gone for good"),
            Self::SlowDisk(host, delay) => write!(f, "n{host}'s disk takes {delay:?} per access"),
            Self::StallDisk(host, trigger, span) => {
                let moment = match trigger {
                    Trigger::AnyAccess => "access",
                    Trigger::Load => "load",
                    Trigger::Save => "save",
                };
                write!(f, "n{host}'s disk will stall for {span:?} in its next {moment}")
            }
            Self::Save => write!(f, "SAVE"),
            Self::Write(round) => write!(f, "write round {round}"),
            Self::TwoDays => write!(f, "two days pass"),
            Self::Pause(span) => write!(f, "wait {span:?}"),
            Self::Await(milestone, limit) => {
                let event = match milestone {
                    Milestone::Stopped => "the stops end",
                    Milestone::Resuming => "a slot is served",
                    Milestone::Serving => "all slots are served",
                    Milestone::Settled => "the cluster settles",
                };
                write!(f, "wait up to {limit:?} until {event}")
            }
        }
    }
}

impl fmt::Display for Story {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Settings { nodes, copies, ring_grace, has_slow_syncs } = self.settings;
        let syncs = if has_slow_syncs { ", slow syncs" } else { "" };
        write!(f, "Story {}: {nodes} nodes, replicas {copies}, ", self.seed)?;
        writeln!(f, "ring_grace {ring_grace:?}, restart_wait {RESTART_WAIT:?}{syncs}")?;
        for (host, Latencies { disk, network }) in self.latencies.iter().enumerate() {
            writeln!(f, "  n{host} has latencies of {disk:?} to its disk, {network:?} to others")?;
        }
        self.steps.iter().try_for_each(|step| writeln!(f, "  {step}"))?;
        write!(f, "  the disks recover, and all remaining hosts boot")
    }
}
