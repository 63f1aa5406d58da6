//! The state through which foca's codec and broadcast handler report to the engine.
//!
//! The *engine* is this project's code that drives foca, the SWIM library. foca owns the codec and
//! the handler, and gives no access to them. So the codec and the handler share this state with the
//! engine. The lock is never contended, because one owner drives both foca and the engine.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use chickadee_base::types::{Generation, Identity, NodeId};
use foca::{Header, Message};

use crate::limits::REMOVED_NOTICES_MAX;
use crate::membership::swim::codec::ShortName;

/// The way in which a probe was answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ProbeAnswer {
    /// By gossip, directly or through another member.
    Gossip,
    /// By the fallback ping over QUIC.
    Fallback,
    /// Not at all.
    Never,
}

/// The probe in flight.
#[derive(Clone, Debug)]
pub(super) struct Probe {
    /// A number that identifies this probe among all probes of this node. foca's own number has
    /// only eight bits, so it repeats.
    pub(super) serial: u64,
    pub(super) target: Identity,
    /// foca's number of the probe.
    pub(super) number: u8,
    pub(super) answered: ProbeAnswer,
}

/// The state that the engine shares with the codec and the broadcast handler.
#[derive(Debug)]
pub(super) struct Backchannel {
    own: Identity,
    own_name: ShortName,
    /// The incarnation of this node's last packet. foca does not expose it otherwise.
    incarnation: u16,
    dirty: bool,
    /// Whether deaths are gossiped as suspicions.
    doubts_deaths: bool,
    probe: Option<Probe>,
    probes: u64,
    finished: Option<ProbeAnswer>,
    /// For each node that is known to be removed from the ring, the highest generation at which it
    /// was removed.
    removed: BTreeMap<NodeId, Generation>,
    heard: Vec<(NodeId, Generation)>,
    /// The sender of the last packet that foca read.
    sender: Option<(NodeId, Generation)>,
}

impl Backchannel {
    /// Returns this node's identity and the abbreviation by which packets to this node name their
    /// receiver.
    pub(super) fn own(&self) -> (Identity, ShortName) {
        (self.own.clone(), self.own_name)
    }

    /// Records a packet that foca writes.
    pub(super) fn sending(&mut self, header: &Header<Identity>) {
        self.incarnation = header.src_incarnation;
        if let Message::Ping(number) = header.message {
            self.probes = self.probes.saturating_add(1);
            let probe = Probe {
                serial: self.probes,
                target: header.dst.clone(),
                number,
                answered: ProbeAnswer::Never,
            };
            if let Some(last) = self.probe.replace(probe) {
                self.finished = Some(last.answered);
            }
        }
    }

    /// Records a packet that foca reads, before foca validates it.
    pub(super) fn received(&mut self, header: &Header<Identity>) {
        self.sender = Some((header.src.node, header.src.generation));
        let Some(probe) = &mut self.probe else { return };
        let answers = match header.message {
            Message::Ack(number) => number == probe.number && header.src == probe.target,
            Message::ForwardedAck { probe_number, .. } => probe_number == probe.number,
            Message::Ping(_)
            | Message::PingReq { .. }
            | Message::IndirectPing { .. }
            | Message::IndirectAck { .. }
            | Message::Announce
            | Message::Feed
            | Message::Gossip
            | Message::Broadcast
            | Message::TurnUndead => false,
        };
        if answers && probe.answered == ProbeAnswer::Never {
            probe.answered = ProbeAnswer::Gossip;
        }
    }

    /// Marks the members as changed. Called whenever foca encodes a member, which it does after
    /// every change that it applies.
    pub(super) fn changed(&mut self) {
        self.dirty = true;
    }

    /// Returns whether a member may have changed since the last call.
    pub(super) fn take_dirty(&mut self) -> bool {
        std::mem::take(&mut self.dirty)
    }

    /// Returns the sender of the last packet, if foca has read one since the last call.
    pub(super) fn take_sender(&mut self) -> Option<(NodeId, Generation)> {
        self.sender.take()
    }

    /// Takes the result of the last finished probe.
    pub(super) fn take_finished(&mut self) -> Option<ProbeAnswer> {
        self.finished.take()
    }

    pub(super) const fn doubts_deaths(&self) -> bool {
        self.doubts_deaths
    }

    pub(super) const fn set_doubts_deaths(&mut self, doubts_deaths: bool) {
        self.doubts_deaths = doubts_deaths;
    }

    /// Returns the probe in flight.
    pub(super) const fn probe(&self) -> Option<&Probe> {
        self.probe.as_ref()
    }

    /// Records that the probe in flight was answered over QUIC.
    pub(super) fn answer_by_fallback(&mut self) {
        if let Some(probe) = &mut self.probe
            && probe.answered == ProbeAnswer::Never
        {
            probe.answered = ProbeAnswer::Fallback;
        }
    }

    /// Returns the incarnation of this node's last packet.
    pub(super) const fn incarnation(&self) -> u16 {
        self.incarnation
    }

    /// Sets a new identity, which resets the incarnation and cancels the probe in flight.
    pub(super) fn set_own(&mut self, own: Identity) {
        self.own_name = ShortName::of(&own);
        self.own = own;
        self.incarnation = 0;
        self.probe = None;
    }

    /// Records that `node` was removed from the ring at `generation`. Returns whether that is new.
    pub(super) fn note_removed(&mut self, node: NodeId, generation: Generation) -> bool {
        if self.removed.get(&node).is_some_and(|known| *known >= generation) {
            return false;
        }
        if self.removed.len() >= REMOVED_NOTICES_MAX && !self.removed.contains_key(&node) {
            self.removed.pop_first();
        }
        self.removed.insert(node, generation);
        true
    }

    /// Records a removal received by gossip. Returns whether it is new and must be gossiped
    /// further.
    pub(super) fn hear_removed(&mut self, node: NodeId, generation: Generation) -> bool {
        let news = self.note_removed(node, generation);
        if news {
            self.heard.push((node, generation));
        }
        news
    }

    /// Returns whether `node` at `generation` was removed from the ring.
    pub(super) fn is_removed(&self, node: NodeId, generation: Generation) -> bool {
        self.removed.get(&node).is_some_and(|removed| *removed >= generation)
    }

    /// Takes the removals received since the last call.
    pub(super) fn take_heard(&mut self) -> Vec<(NodeId, Generation)> {
        std::mem::take(&mut self.heard)
    }
}

/// A [`Backchannel`] shared by the engine, the codec and the broadcast handler.
#[derive(Clone, Debug)]
pub(super) struct SharedBackchannel(Arc<Mutex<Backchannel>>);

impl SharedBackchannel {
    pub(super) fn new(own: Identity) -> Self {
        let own_name = ShortName::of(&own);
        Self(Arc::new(Mutex::new(Backchannel {
            own,
            own_name,
            incarnation: 0,
            dirty: false,
            doubts_deaths: false,
            probe: None,
            probes: 0,
            finished: None,
            removed: BTreeMap::new(),
            heard: Vec::new(),
            sender: None,
        })))
    }

    /// Runs `f` on the shared state, under its lock.
    pub(super) fn with<T>(&self, f: impl FnOnce(&mut Backchannel) -> T) -> T {
        f(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }
}
