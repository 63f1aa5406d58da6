//! Draws the story of a seed.
//!
//! An episode is a random sequence of faults, each of which can begin in any phase of the recovery
//! from the last. It uses only some kinds of faults, but those often (*swarm testing*), so that
//! rare events meet. An episode with one kind is often mild.
//!
//! Any change to the draws gives the seeds other stories.

use std::ops::Range;

use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{RngExt, SeedableRng};

#[derive(Clone, Copy, PartialEq, Eq)]
enum Fault {
    Stop,
    /// A stop of all hosts, together or one by one.
    Shutdown,
    Crash,
    PowerCut,
    Cut,
    Isolate,
    Stall,
    Wipe,
    Join,
    Leave,
    Form,
    Save,
    Disk,
}

/// The faults that can make an episode alone, and then those that only accompany them, by weight.
const MAIN_FAULTS: [(Fault, u32); 9] = [
    (Fault::Stop, 5),
    (Fault::Shutdown, 5),
    (Fault::Crash, 6),
    (Fault::PowerCut, 1),
    (Fault::Cut, 6),
    (Fault::Isolate, 1),
    (Fault::Stall, 3),
    (Fault::Join, 2),
    (Fault::Leave, 1),
];
const SIDE_FAULTS: [(Fault, u32); 4] =
    [(Fault::Wipe, 3), (Fault::Form, 3), (Fault::Save, 1), (Fault::Disk, 3)];

/// The most hosts of a story. Its cost grows faster than their number.
const HOSTS_MAX: usize = 5;

struct Generator {
    rng: StdRng,
    steps: Vec<String>,
    /// The hosts that are switched on. A leave may fail, so a leaving host stays among them.
    up: Vec<usize>,
    /// The hosts that are switched off, in the order in which they went down.
    down: Vec<usize>,
    leaves: usize,
    is_separated: bool,
    has_wrong_clocks: bool,
}

pub(super) fn draw(seed: u64) -> String {
    let mut generator = Generator {
        rng: StdRng::seed_from_u64(seed),
        steps: Vec::new(),
        up: Vec::new(),
        down: Vec::new(),
        leaves: 0,
        is_separated: false,
        has_wrong_clocks: false,
    };
    generator.settings();
    // The correction of a clock changes the times by which the oracle tells earlier reports.
    generator.has_wrong_clocks = generator.chance(0.1);
    for _ in 0..generator.pick(&[1, 1, 2]) {
        generator.episode();
        generator.has_wrong_clocks = false;
    }
    generator.steps.join("; ")
}

fn digits(hosts: &[usize]) -> String {
    hosts.iter().map(ToString::to_string).collect()
}

impl Generator {
    fn settings(&mut self) {
        let nodes = self.pick(&[2, 2, 3, 3, 3, 3, 3, 3, 3, 4, 4, 5]);
        let copies = self.pick(&[1, 2, 2, 2, 2, 2, 2, 2, 2, nodes.min(3)]);
        let ring_grace = self.pick(&[3, 5, 5, 12]);
        let policy = if self.chance(0.1) { " serve" } else { "" };
        let syncs = if self.chance(0.2) { " slow_syncs" } else { "" };
        self.add(format!("nodes={nodes} copies={copies} ring_grace={ring_grace}{policy}{syncs}"));
        self.up = (0..nodes).collect();
        // Computing takes no simulated time, so only the latencies decide races.
        for host in 0..nodes {
            if self.chance(0.4) {
                let millis = self.pick(&[10, 50, 150]);
                self.add(format!("disk {host} takes {millis}"));
            }
            if self.chance(0.15) {
                let millis = self.pick(&[20, 40]);
                self.add(format!("link {host} {millis}"));
            }
        }
    }

    fn episode(&mut self) {
        let load = self.pick(&["off", "reads", "writes", "writes", "writes"]);
        self.add(format!("load {load}"));
        self.pause(100..1_500);
        let mut faults = vec![self.weighted(&MAIN_FAULTS)];
        let count = if self.chance(0.3) {
            self.pick(&[1, 1, 2])
        } else {
            for _ in 0..self.pick(&[1, 1, 2]) {
                faults.push(self.weighted(&MAIN_FAULTS));
            }
            for _ in 0..self.pick(&[0, 1, 1, 2]) {
                faults.push(self.weighted(&SIDE_FAULTS));
            }
            self.rng.random_range(3..8)
        };
        for step in 0..count {
            let fault = if step == 0 { faults[0] } else { self.pick(&faults) };
            self.inject(fault);
            self.gap();
            if self.up.is_empty() || self.chance(0.35) {
                self.mend(0.7);
                self.gap();
            }
        }
        self.mend(0.9);
        if self.up.is_empty() {
            self.mend(1.0);
        }
        self.add("end".to_owned());
        self.is_separated = false;
    }

    fn inject(&mut self, fault: Fault) {
        let mut some = self.up.clone();
        some.shuffle(&mut self.rng);
        let all = some.clone();
        some.truncate(self.pick(&[1, 1, 1, 2]));
        let Some(&one) = some.first() else { return };
        let hosts = self.up.len() + self.down.len();
        match fault {
            Fault::Stop => self.switch_off("stop", &some),
            Fault::Shutdown => self.shut_down(&all),
            Fault::Crash => self.switch_off("crash", &some),
            Fault::PowerCut => self.switch_off("crash", &all),
            Fault::Cut => self.separate(format!("cut {}", digits(&some))),
            Fault::Isolate => self.separate("isolate".to_owned()),
            Fault::Stall => self.separate(format!("stall {}", digits(&some))),
            Fault::Wipe => {
                if let Some(host) = self.down.choose(&mut self.rng).copied() {
                    self.add(format!("wipe {host}"));
                }
            }
            Fault::Join if hosts < HOSTS_MAX => {
                self.up.push(hosts);
                self.add(format!("boot {hosts}"));
            }
            Fault::Leave if hosts - self.leaves > 2 => {
                self.leaves += 1;
                self.add(format!("leave {one}"));
                if self.chance(0.3) {
                    self.pause(50..2_000);
                    self.add(format!("stay {one}"));
                }
            }
            Fault::Join | Fault::Leave => {}
            Fault::Form => self.add(format!("form {one}")),
            Fault::Save => self.add(format!("save {one}")),
            Fault::Disk => {
                let host = self.rng.random_range(0..hosts);
                let fault = self.disk_fault();
                self.add(format!("disk {host} {fault}"));
            }
        }
    }

    fn disk_fault(&mut self) -> String {
        let stall = self.pick(&[3_000, 8_000, 14_000, 40_000]);
        match self.rng.random_range(0..6) {
            0 | 1 => "fails".to_owned(),
            2 => format!("slow {}", self.pick(&[300, 1_200])),
            3 => format!("stalls {stall}"),
            4 => format!("stalls_in_load {stall}"),
            _ => format!("stalls_in_save {stall}"),
        }
    }

    fn shut_down(&mut self, hosts: &[usize]) {
        let size = self.pick(&[1, 2, hosts.len(), hosts.len()]);
        for (index, group) in hosts.chunks(size).enumerate() {
            if index > 0 {
                self.gap();
            }
            self.switch_off("stop", group);
        }
        if self.chance(0.3) {
            self.add("exit; two_days".to_owned());
        }
    }

    fn switch_off(&mut self, verb: &str, hosts: &[usize]) {
        // A stalled node does not react to a signal.
        if verb == "stop" && self.is_separated && self.chance(0.3) {
            self.heal();
        }
        self.up.retain(|host| !hosts.contains(host));
        self.down.extend(hosts);
        self.add(format!("{verb} {}", digits(hosts)));
        if verb == "stop" && self.chance(0.05) {
            self.pause(50..1_500);
            self.add(format!("crash {}", hosts[0]));
        }
    }

    fn separate(&mut self, step: String) {
        self.is_separated = true;
        self.add(step);
    }

    fn heal(&mut self) {
        self.is_separated = false;
        self.add("heal".to_owned());
    }

    /// Ends the cuts, and boots each host that is off, with these odds.
    fn mend(&mut self, odds: f64) {
        if self.is_separated && self.chance(odds) {
            self.heal();
        }
        // The first host to go down has the oldest data.
        let mut hosts = self.down.clone();
        if self.chance(0.5) {
            hosts.shuffle(&mut self.rng);
        }
        hosts.retain(|_| self.chance(odds));
        let are_together = self.chance(0.5);
        for (index, host) in hosts.into_iter().enumerate() {
            match index {
                0 => {}
                // Nodes that start at one instant have their timers in phase, which hides races.
                _ if are_together => self.pause(10..700),
                _ => self.gap(),
            }
            if self.has_wrong_clocks {
                let hours = self.pick(&[2, 2, -2, 72, -72]);
                self.add(format!("clock {host} {hours}"));
            }
            self.down.retain(|it| *it != host);
            self.up.push(host);
            self.add(format!("boot {host}"));
        }
    }

    /// Lets the cluster reach some phase of its reaction.
    fn gap(&mut self) {
        match self.rng.random_range(0..20) {
            0..4 => self.pause(10..400),
            4..10 => self.pause(400..2_500),
            10..15 => self.pause(2_500..7_000),
            15..17 => self.pause(7_000..14_000),
            17 => self.pause(14_000..26_000),
            _ => self.add("resume 9000".to_owned()),
        }
        if let Some(host) = self.up.choose(&mut self.rng).copied() {
            match self.rng.random_range(0..10) {
                0 | 1 => self.add(format!("write {host}")),
                2 => self.add(format!("read {host}")),
                _ => {}
            }
        }
    }

    fn add(&mut self, step: String) {
        self.steps.push(step);
    }

    fn pause(&mut self, millis: Range<u64>) {
        let millis = self.rng.random_range(millis) / 10 * 10;
        self.add(format!("wait {millis}"));
    }

    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        *choices.choose(&mut self.rng).expect("there are choices")
    }

    fn weighted(&mut self, faults: &[(Fault, u32)]) -> Fault {
        faults.choose_weighted(&mut self.rng, |(_, weight)| *weight).expect("there are weights").0
    }

    fn chance(&mut self, odds: f64) -> bool {
        self.rng.random_bool(odds)
    }
}

#[test]
fn every_seed_gives_one_valid_story() {
    for seed in 0..2_000 {
        assert_eq!(draw(seed), draw(seed));
        super::story::parse(&draw(seed));
    }
}
