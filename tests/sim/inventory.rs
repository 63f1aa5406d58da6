//! A model of the keys of a well-filled cache that is restarted.
//!
//! Each key has a list of the replies that a read may give. A read narrows that list to its reply,
//! so a key that was found must stay, and one that was missed must not return.

use chickadee_base::ring::slot_of;
use chickadee_base::types::Db;

use super::ballast;
use super::stage::Stage;

/// The number of small keys of each kind.
const KEYS: usize = 50;
/// Each call of [`Inventory::change`] changes one in this many small keys.
const ROUNDS: usize = 5;

#[derive(Clone, Copy, PartialEq, Eq)]
enum KeyKind {
    Ballast,
    Deleted,
    FieldDeleted,
    Overwritten,
    Created,
}

struct TrackedKey {
    name: String,
    kind: KeyKind,
    allowed: Vec<String>,
    /// The hosts that had a copy before the restart.
    holders: Vec<usize>,
    /// Whether the cluster has served without the key, because none of its holders was back.
    is_lost: bool,
}

impl TrackedKey {
    fn new(name: String, kind: KeyKind) -> Self {
        let reply = match kind {
            KeyKind::Ballast => ballast::LENGTH.to_string(),
            KeyKind::Created => "nil".to_owned(),
            KeyKind::Deleted | KeyKind::FieldDeleted | KeyKind::Overwritten => "old".to_owned(),
        };
        Self { name, kind, allowed: vec![reply], holders: Vec::new(), is_lost: false }
    }

    fn first_write(&self) -> Option<String> {
        let name = &self.name;
        match self.kind {
            KeyKind::Ballast => Some(ballast::write_command(name)),
            KeyKind::Deleted | KeyKind::Overwritten => Some(format!("SET {name} old")),
            KeyKind::FieldDeleted => Some(format!("HSET {name} token old other old")),
            KeyKind::Created => None,
        }
    }

    /// Returns the command that changes the key, and the reply of a read after it.
    fn change(&self) -> Option<(String, &'static str)> {
        let name = &self.name;
        match self.kind {
            KeyKind::Ballast => None,
            KeyKind::Deleted => Some((format!("DEL {name}"), "nil")),
            KeyKind::FieldDeleted => Some((format!("HDEL {name} token"), "nil")),
            KeyKind::Overwritten | KeyKind::Created => Some((format!("SET {name} new"), "new")),
        }
    }

    fn read(&self) -> String {
        let name = &self.name;
        match self.kind {
            KeyKind::Ballast => format!("STRLEN {name}"),
            KeyKind::FieldDeleted => format!("HGET {name} token"),
            KeyKind::Deleted | KeyKind::Overwritten | KeyKind::Created => format!("GET {name}"),
        }
    }

    fn miss(&self) -> &'static str {
        if self.kind == KeyKind::Ballast { "0" } else { "nil" }
    }

    fn is_only_outside(&self, hosts: &[usize]) -> bool {
        !self.holders.is_empty() && !self.holders.iter().any(|host| hosts.contains(host))
    }
}

pub(crate) struct Inventory {
    keys: Vec<TrackedKey>,
    round: usize,
    may_evict: bool,
}

impl Inventory {
    /// Fills a cluster that has the settings of [`ballast::configure`].
    pub(crate) fn fill(stage: &mut Stage, percent: u64) -> Self {
        let large = ballast::keys(&stage.node(0), percent).into_iter();
        let mut keys: Vec<_> = large.map(|name| TrackedKey::new(name, KeyKind::Ballast)).collect();
        for (prefix, kind) in [
            ("deleted", KeyKind::Deleted),
            ("hash", KeyKind::FieldDeleted),
            ("overwritten", KeyKind::Overwritten),
            ("created", KeyKind::Created),
        ] {
            keys.extend((0..KEYS).map(|at| TrackedKey::new(format!("{prefix}:{at}:"), kind)));
        }
        let replies = stage.run(0, keys.iter().filter_map(TrackedKey::first_write).collect());
        assert_eq!(replies.iter().find(|reply| reply.starts_with('-')), None);
        let mut fullest = 0;
        for host in stage.hosts() {
            let node = stage.node(host);
            fullest = fullest.max(node.store().used() * 100 / node.store().limit());
            for key in &mut keys {
                let place = node.store().place(Db::default(), key.name.as_bytes());
                if node.store().lock(place.slot()).look(&place).is_some() {
                    key.holders.push(host);
                }
            }
        }
        assert!((percent - 1..percent + 8).contains(&fullest), "a node is {fullest} % full");
        Self { keys, round: 0, may_evict: false }
    }

    /// Lets ballast disappear from now on.
    pub(crate) const fn allow_evictions(&mut self) {
        self.may_evict = true;
    }

    pub(crate) fn has_losses(&self) -> bool {
        self.keys.iter().any(|key| key.is_lost)
    }

    /// Checks a cluster that serves all slots with only the snapshots of `hosts`, and records the
    /// keys that it lacks.
    pub(crate) fn keep_only(&mut self, stage: &mut Stage, node: usize, hosts: &[usize]) {
        for key in self.keys.iter_mut().filter(|key| key.is_only_outside(hosts)) {
            key.allowed.push(key.miss().to_owned());
        }
        self.check(stage, node, "when the wait is over");
        for key in &mut self.keys {
            key.is_lost = key.is_only_outside(hosts) && key.allowed == [key.miss()];
        }
    }

    /// Writes and removes some keys of the slots that are served. If all slots are, every command
    /// must succeed, and another database is flushed too.
    pub(crate) fn change(&mut self, stage: &mut Stage, node: usize) {
        let is_served = stage.served_slots();
        let serves_all = is_served.iter().all(|it| *it);
        let chosen = self.keys.iter_mut().skip(self.round).step_by(ROUNDS);
        let (commands, keys): (Vec<_>, Vec<_>) = chosen
            .filter(|key| is_served[slot_of(key.name.as_bytes()).index()])
            .filter_map(|key| key.change().map(|(command, value)| (command, (key, value))))
            .unzip();
        self.round += 1;
        for ((key, value), reply) in keys.into_iter().zip(stage.run(node, commands)) {
            if !reply.starts_with('-') {
                key.allowed = vec![value.to_owned()];
            } else if serves_all {
                panic!("n{node} cannot change {} {reply}: {:?}", key.name, stage.verdicts());
            } else if reply.contains("outcome unknown") {
                key.allowed.push(value.to_owned());
            }
        }
        if serves_all {
            assert_eq!(stage.run(node, vec!["SELECT 1 && FLUSHDB".into()]), ["OK"]);
        }
    }

    /// Reads the keys of the slots that are served. If all slots are, every read must succeed.
    pub(crate) fn check(&mut self, stage: &mut Stage, node: usize, moment: &str) {
        let is_served = stage.served_slots();
        let serves_all = is_served.iter().all(|it| *it);
        let mut keys: Vec<_> = self.keys.iter_mut().collect();
        keys.retain(|key| is_served[slot_of(key.name.as_bytes()).index()]);
        let replies = stage.run(node, keys.iter().map(|key| key.read()).collect());
        let mut wrong = Vec::new();
        for (key, reply) in keys.into_iter().zip(replies) {
            let is_evicted = self.may_evict && key.kind == KeyKind::Ballast && reply == key.miss();
            if key.allowed.contains(&reply) {
                key.allowed = vec![reply];
            } else if !is_evicted && (serves_all || !reply.starts_with('-')) {
                let TrackedKey { name, holders, allowed, .. } = key;
                wrong.push(format!("{name} of n{holders:?} is {reply}, not {}", allowed.join("|")));
            }
        }
        assert!(
            wrong.is_empty(),
            "{moment}, {} keys are wrong at n{node}, such as {:?}; {} evictions; {:?}",
            wrong.len(),
            wrong.iter().step_by(wrong.len().div_ceil(4)).collect::<Vec<_>>(),
            stage.evictions(),
            stage.verdicts()
        );
    }

    /// Checks that a late host has set aside its copies of the lost keys, and says so.
    pub(crate) fn expect_set_aside(&self, stage: &Stage, host: usize) {
        let lost = self.keys.iter().filter(|key| key.is_lost && key.holders.contains(&host));
        let names: Vec<_> = lost.map(|key| key.name.as_str()).collect();
        if !names.is_empty() {
            stage.expect_set_aside(host, &names);
        }
    }
}
