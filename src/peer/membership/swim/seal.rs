//! Sealed packets: every datagram is encrypted and proves that its sender holds a key of the key
//! ring.
//!
//! ```text
//! version u8 │ key id u8 │ boot salt 8 B │ counter u64 LE │ ciphertext │ tag 16 B
//! └────────────── authenticated together with the cluster name ──────┘
//! ```
//!
//! Each process picks a random boot salt, and seals with its own key, derived from that salt and
//! the key ring's *primary key*, the one chosen for encryption. The counter is the nonce, so no
//! nonce is used twice under one key. A receiver keeps a window of counters for each salt, and so
//! rejects a repeated packet. After a restart of the *receiver*, or after it has dropped a window
//! to stay within `GOSSIP_SENDERS_MAX`, an old packet may be accepted once more. That is harmless,
//! because SWIM ignores an update about a member if it already knows a higher incarnation of that
//! member. A packet that cannot be decrypted is counted and dropped, never answered. So an attacker
//! learns nothing from a node's reaction, and cannot use it to amplify traffic.
//!
//! Once a cluster has changed its secret, a *binding* from that secret also enters each process's
//! key. So the key ring, which former members know, is useless without the current secret.

#![cfg_attr(not(test), warn(clippy::indexing_slicing, clippy::arithmetic_side_effects))]

use std::collections::BTreeMap;
use std::fmt;

use chickadee_base::types::ClusterName;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use ring::digest::{Context, SHA256};
use ring::hkdf::{HKDF_SHA256, Prk, Salt};
use smallvec::SmallVec;
use thiserror::Error;
use zeroize::Zeroize;

use crate::limits::{GOSSIP_KEYS_MAX, GOSSIP_SENDERS_MAX};

const VERSION: u8 = 1;
const HEADER: usize = 18;
const TAG: usize = 16;
const SALT: usize = 8;

/// The number of bytes that sealing adds to a packet.
pub(crate) const SEAL_OVERHEAD: usize = HEADER + TAG;

/// The size of the replay window, in 64-bit words.
const WINDOW_WORDS: usize = 16;
const WINDOW: u64 = 64 * WINDOW_WORDS as u64;

/// A key of the gossip key ring: 32 secret bytes, wiped when dropped.
#[derive(Clone)]
pub struct GossipKey([u8; 32]);

impl GossipKey {
    /// Creates a key. The bytes must have 256 bits of entropy.
    pub const fn new(bytes: [u8; 32]) -> Self {
        Self(bytes)
    }

    /// Returns the bytes, for sending to a member or for storage.
    pub const fn bytes(&self) -> &[u8; 32] {
        &self.0
    }

    /// Returns eight hex digits that identify the key to operators without revealing it.
    pub fn fingerprint(&self) -> String {
        let mut hash = Context::new(&SHA256);
        hash.update(b"chickadee gossip key fingerprint");
        hash.update(&self.0);
        let first =
            hash.finish().as_ref().first_chunk().map_or(0, |word| u32::from_be_bytes(*word));
        format!("{first:08x}")
    }

    fn sender_key(
        &self,
        salt: [u8; SALT],
        cluster: &ClusterName,
        binding: Option<&Self>,
    ) -> LessSafeKey {
        let info: [&[u8]; 3] = [b"chickadee gossip sender", &salt, cluster.as_str().as_bytes()];
        let prk = binding.map_or_else(
            || Prk::new_less_safe(HKDF_SHA256, &self.0),
            |binding| Salt::new(HKDF_SHA256, &binding.0).extract(&self.0),
        );
        let okm = prk.expand(&info, &AES_256_GCM).expect("one AEAD key is never too long for HKDF");
        LessSafeKey::new(UnboundKey::from(okm))
    }
}

impl Drop for GossipKey {
    fn drop(&mut self) {
        self.0.zeroize();
    }
}

impl fmt::Debug for GossipKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("GossipKey(…)")
    }
}

/// An error in changing the key ring. Nothing changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum KeyRingError {
    /// The ring has no key of this id: add it first.
    #[error("the key ring has no key {0}")]
    Unknown(u8),
    /// Another key has this id: choose another id.
    #[error("the key ring has another key {0}")]
    Taken(u8),
    /// The key that seals cannot be removed: use another one first.
    #[error("key {0} is in use; switch to another key before removing it")]
    InUse(u8),
    /// The ring is full: remove a key first.
    #[error("the key ring holds at most {GOSSIP_KEYS_MAX} keys")]
    Full,
}

/// The gossip keys of a cluster. Any of them can open (decrypt) packets, and the primary key seals
/// (encrypts) them.
#[derive(Clone, Debug)]
pub struct KeyRing {
    cluster: ClusterName,
    keys: BTreeMap<u8, GossipKey>,
    primary: u8,
    /// The binding of each secret that this node accepts. The first seals. They are never sent.
    bindings: Vec<Option<GossipKey>>,
}

impl KeyRing {
    /// Creates a ring of one key, which is the primary.
    pub fn new(cluster: ClusterName, id: u8, key: GossipKey) -> Self {
        Self { cluster, keys: BTreeMap::from([(id, key)]), primary: id, bindings: vec![None] }
    }

    /// Creates a ring of these keys. Returns `None` if there are none or too many, an id is
    /// duplicated, or `primary` is not among them.
    pub fn of(
        cluster: ClusterName,
        keys: impl IntoIterator<Item = (u8, GossipKey)>,
        primary: u8,
    ) -> Option<Self> {
        let mut ring = Self { cluster, keys: BTreeMap::new(), primary, bindings: vec![None] };
        for (id, key) in keys {
            if ring.keys.len() >= GOSSIP_KEYS_MAX || ring.keys.insert(id, key).is_some() {
                return None;
            }
        }
        ring.keys.contains_key(&primary).then_some(ring)
    }

    /// Sets the bindings of this node's secrets, beginning with that of the secret in use.
    pub fn bind(&mut self, bindings: Vec<Option<GossipKey>>) {
        self.bindings = bindings;
    }

    pub(crate) fn bindings(&self) -> &[Option<GossipKey>] {
        &self.bindings
    }

    /// Adds a key under the next free id, and returns that id. A key that is already in the ring
    /// keeps its id.
    pub(crate) fn add_next(&mut self, key: GossipKey) -> Result<u8, KeyRingError> {
        if let Some((id, _)) = self.keys.iter().find(|(_, known)| known.0 == key.0) {
            return Ok(*id);
        }
        let last = self.keys.last_key_value().map_or(0, |(id, _)| *id);
        let after = (1..=u8::MAX).map(|step| last.wrapping_add(step));
        let free = after.into_iter().find(|id| !self.keys.contains_key(id));
        let id = free.ok_or(KeyRingError::Full)?;
        self.add(id, key).map(|()| id)
    }

    /// Iterates over the keys by ascending id.
    pub fn keys(&self) -> impl Iterator<Item = (u8, &GossipKey)> {
        self.keys.iter().map(|(id, key)| (*id, key))
    }

    /// Returns the id of the key that seals.
    pub const fn primary(&self) -> u8 {
        self.primary
    }

    /// Adds a key for opening packets.
    pub(crate) fn add(&mut self, id: u8, key: GossipKey) -> Result<(), KeyRingError> {
        if let Some(known) = self.keys.get(&id) {
            return if known.0 == key.0 { Ok(()) } else { Err(KeyRingError::Taken(id)) };
        }
        if self.keys.len() >= GOSSIP_KEYS_MAX {
            return Err(KeyRingError::Full);
        }
        self.keys.insert(id, key);
        Ok(())
    }

    /// Makes a key of the ring the one that seals.
    pub(crate) fn use_key(&mut self, id: u8) -> Result<(), KeyRingError> {
        if !self.keys.contains_key(&id) {
            return Err(KeyRingError::Unknown(id));
        }
        self.primary = id;
        Ok(())
    }

    /// Removes a key that does not seal.
    pub(crate) fn remove(&mut self, id: u8) -> Result<(), KeyRingError> {
        if id == self.primary {
            return Err(KeyRingError::InUse(id));
        }
        self.keys.remove(&id).map(|_| ()).ok_or(KeyRingError::Unknown(id))
    }
}

/// The reason for dropping a datagram.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RejectReason {
    /// It has an unknown version, or is too short for a header.
    Version,
    /// No key of the ring opens it.
    Sealed,
    /// It was seen before, is older than the replay window, or has this process's own salt.
    Replay,
}

/// The replay window of one sender: the counters already seen.
#[derive(Debug, Default)]
struct Window {
    highest: u64,
    seen: [u64; WINDOW_WORDS],
}

impl Window {
    /// Records a counter. Returns whether it is new.
    fn admit(&mut self, counter: u64) -> bool {
        if counter > self.highest {
            let ahead = counter.saturating_sub(self.highest);
            if ahead >= WINDOW {
                self.seen = [0; WINDOW_WORDS];
            } else {
                for passed in self.highest.saturating_add(1)..=counter {
                    let (word, bit) = Self::bit_position(passed);
                    if let Some(word) = self.seen.get_mut(word) {
                        *word &= !bit;
                    }
                }
            }
            self.highest = counter;
        } else if self.highest.saturating_sub(counter) >= WINDOW {
            return false;
        }
        let (word, bit) = Self::bit_position(counter);
        let Some(word) = self.seen.get_mut(word) else { return false };
        let fresh = *word & bit == 0;
        *word |= bit;
        fresh
    }

    fn bit_position(counter: u64) -> (usize, u64) {
        let at = counter % WINDOW;
        (usize::try_from(at / 64).unwrap_or(0), 1 << (at % 64))
    }
}

/// The state for another process whose packets were decrypted successfully.
struct Sender {
    keys: SmallVec<[(u8, LessSafeKey); 1]>,
    window: Window,
    used: u64,
}

/// Seals and opens packets.
pub(super) struct Sealer {
    ring: KeyRing,
    salt: [u8; SALT],
    key: LessSafeKey,
    counter: u64,
    senders: BTreeMap<[u8; SALT], Sender>,
    opened: u64,
}

impl fmt::Debug for Sealer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Sealer").field("ring", &self.ring).finish_non_exhaustive()
    }
}

fn primary_key(ring: &KeyRing, salt: [u8; SALT]) -> LessSafeKey {
    let key = ring.keys.get(&ring.primary).expect("the key that seals is never removed");
    key.sender_key(salt, &ring.cluster, ring.bindings.first().and_then(Option::as_ref))
}

fn nonce(counter: u64) -> Nonce {
    let mut bytes = [0; 12];
    let (_zero, low) = bytes.split_at_mut(4);
    low.copy_from_slice(&counter.to_le_bytes());
    Nonce::assume_unique_for_key(bytes)
}

fn associated(header: &[u8], cluster: &ClusterName) -> SmallVec<[u8; 96]> {
    let mut bytes = SmallVec::from_slice(header);
    bytes.extend_from_slice(cluster.as_str().as_bytes());
    bytes
}

impl Sealer {
    /// Creates a sealer. The salt must differ from that of every other process in the cluster.
    pub(super) fn new(ring: KeyRing, salt: u64) -> Self {
        let salt = salt.to_le_bytes();
        let key = primary_key(&ring, salt);
        Self { ring, salt, key, counter: 0, senders: BTreeMap::new(), opened: 0 }
    }

    /// Replaces the ring. The counter continues, so returning to an earlier key reuses no nonce.
    pub(super) fn set_ring(&mut self, ring: KeyRing) {
        self.key = primary_key(&ring, self.salt);
        self.ring = ring;
        for sender in self.senders.values_mut() {
            sender.keys.clear();
        }
    }

    /// Seals a packet and returns the datagram.
    pub(super) fn seal(&mut self, packet: &[u8]) -> Vec<u8> {
        self.counter = self.counter.checked_add(1).expect("2^64 packets are never sent");
        let mut out = Vec::with_capacity(packet.len().saturating_add(SEAL_OVERHEAD));
        out.extend_from_slice(&[VERSION, self.ring.primary]);
        out.extend_from_slice(&self.salt);
        out.extend_from_slice(&self.counter.to_le_bytes());
        let aad = associated(&out, &self.ring.cluster);
        out.extend_from_slice(packet);
        let (_header, body) = out.split_at_mut(HEADER);
        let tag = self
            .key
            .seal_in_place_separate_tag(nonce(self.counter), Aad::from(&aad), body)
            .expect("a packet is never too long for the cipher");
        out.extend_from_slice(tag.as_ref());
        out
    }

    /// Opens a datagram in place, and returns the packet within it.
    pub(super) fn open<'a>(&mut self, datagram: &'a mut [u8]) -> Result<&'a [u8], RejectReason> {
        let (header, body) = datagram.split_at_mut_checked(HEADER).ok_or(RejectReason::Version)?;
        let (&[version, key_id], rest) =
            header.split_first_chunk::<2>().ok_or(RejectReason::Version)?;
        let (salt, counter) = rest.split_first_chunk::<SALT>().ok_or(RejectReason::Version)?;
        let counter = u64::from_le_bytes(counter.try_into().map_err(|_| RejectReason::Version)?);
        if version != VERSION {
            return Err(RejectReason::Version);
        }
        if *salt == self.salt {
            return Err(RejectReason::Replay);
        }
        let key = self.ring.keys.get(&key_id).ok_or(RejectReason::Sealed)?;
        let aad = associated(header, &self.ring.cluster);
        let mut derived = None;
        let known = self.senders.get(salt).and_then(|sender| {
            sender.keys.iter().find(|(id, _)| *id == key_id).map(|(_, key)| key)
        });
        let sender_key = if let Some(known) = known {
            known
        } else {
            // A failed attempt destroys its input, so each binding is tried on a copy.
            let opens = |key: &LessSafeKey| {
                key.open_in_place(nonce(counter), Aad::from(&aad), &mut body.to_vec()).is_ok()
            };
            let bindings = self.ring.bindings.iter();
            let mut keys =
                bindings.map(|it| key.sender_key(*salt, &self.ring.cluster, it.as_ref()));
            &*derived.insert(keys.find(opens).ok_or(RejectReason::Sealed)?)
        };
        let opened = sender_key
            .open_in_place(nonce(counter), Aad::from(&aad), body)
            .map_err(|_| RejectReason::Sealed)?;
        let new_key = derived.map(|key| (key_id, key));
        if self.admit(*salt, new_key, counter) { Ok(opened) } else { Err(RejectReason::Replay) }
    }

    /// Records a packet that was decrypted successfully, and returns whether it is new. A sender
    /// gets an entry only here, so that forged packets cannot evict the entry of a real sender.
    fn admit(
        &mut self,
        salt: [u8; SALT],
        new_key: Option<(u8, LessSafeKey)>,
        counter: u64,
    ) -> bool {
        self.opened = self.opened.saturating_add(1);
        if !self.senders.contains_key(&salt) {
            if self.senders.len() >= GOSSIP_SENDERS_MAX {
                let oldest = self.senders.iter().min_by_key(|(_, sender)| sender.used);
                if let Some(salt) = oldest.map(|(salt, _)| *salt) {
                    self.senders.remove(&salt);
                }
            }
            let sender = Sender { keys: SmallVec::new(), window: Window::default(), used: 0 };
            self.senders.insert(salt, sender);
        }
        let Some(sender) = self.senders.get_mut(&salt) else { return false };
        sender.used = self.opened;
        sender.keys.extend(new_key);
        sender.window.admit(counter)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn ring(cluster: &str, key: u8) -> KeyRing {
        KeyRing::new(cluster.parse().unwrap(), key, GossipKey::new([key; 32]))
    }

    fn pair() -> (Sealer, Sealer) {
        (Sealer::new(ring("c", 1), 11), Sealer::new(ring("c", 1), 22))
    }

    #[test]
    fn a_sealed_packet_opens_once() {
        let (mut a, mut b) = pair();
        let sealed = a.seal(b"hello");
        assert_eq!(sealed.len(), 5 + SEAL_OVERHEAD);
        assert_eq!(b.open(&mut sealed.clone()), Ok(&b"hello"[..]));
        assert_eq!(b.open(&mut sealed.clone()), Err(RejectReason::Replay));
        assert_eq!(a.open(&mut sealed.clone()), Err(RejectReason::Replay), "its own packet");
    }

    #[test]
    fn another_key_or_cluster_does_not_open() {
        let mut a = Sealer::new(ring("c", 1), 11);
        let sealed = a.seal(b"hello");
        let mut foreign_node = Sealer::new(ring("d", 1), 22);
        assert_eq!(foreign_node.open(&mut sealed.clone()), Err(RejectReason::Sealed));
        let mut other = KeyRing::new("c".parse().unwrap(), 1, GossipKey::new([9; 32]));
        assert_eq!(
            Sealer::new(other.clone(), 22).open(&mut sealed.clone()),
            Err(RejectReason::Sealed)
        );
        assert_eq!(other.add(1, GossipKey::new([1; 32])), Err(KeyRingError::Taken(1)));
    }

    #[test]
    fn keys_rotate_without_a_lost_packet() {
        let (mut a, mut b) = pair();
        let mut next = ring("c", 1);
        next.add(2, GossipKey::new([2; 32])).unwrap();
        b.set_ring(next.clone());
        let first = a.seal(b"first");
        assert_eq!(b.open(&mut first.clone()), Ok(&b"first"[..]));
        next.use_key(2).unwrap();
        a.set_ring(next.clone());
        let second = a.seal(b"second");
        assert_eq!(b.open(&mut second.clone()), Ok(&b"second"[..]));
        assert_eq!(next.remove(2), Err(KeyRingError::InUse(2)));
        next.remove(1).unwrap();
        b.set_ring(next);
        assert_eq!(b.open(&mut first.clone()), Err(RejectReason::Sealed));
    }

    #[test]
    fn the_key_ring_without_the_new_secret_neither_reads_nor_sends() {
        let new = || Some(GossipKey::new([5; 32]));
        let steps = [vec![None], vec![None, new()], vec![new(), None], vec![new()]];
        let sealer = |step: usize, salt| {
            let mut ring = ring("c", 1);
            ring.bind(steps[step].clone());
            Sealer::new(ring, salt)
        };
        let opens = |from, to| sealer(to, 22).open(&mut sealer(from, 11).seal(b"x")).is_ok();
        assert!((0..3).all(|step| opens(step, step + 1) && opens(step + 1, step)));
        assert!(!opens(0, 3) && !opens(3, 0) && !opens(2, 0));
    }

    #[test]
    fn packets_out_of_order_are_taken_within_the_window() {
        let (mut a, mut b) = pair();
        let sealed: Vec<_> = (0..WINDOW + 2).map(|_| a.seal(b"x")).collect();
        assert!(b.open(&mut sealed.last().unwrap().clone()).is_ok());
        assert!(b.open(&mut sealed[2].clone()).is_ok());
        assert_eq!(b.open(&mut sealed[1].clone()), Err(RejectReason::Replay), "behind the window");
    }

    #[test]
    fn forged_packets_create_no_sender_entry() {
        let (mut a, mut b) = pair();
        let mut sealed = a.seal(b"hello");
        *sealed.last_mut().unwrap() ^= 1;
        assert_eq!(b.open(&mut sealed), Err(RejectReason::Sealed));
        assert!(b.senders.is_empty());
    }

    proptest! {
        #[test]
        fn garbage_never_opens(mut bytes: Vec<u8>, version: bool) {
            let (_, mut b) = pair();
            if let (true, [first, second, ..]) = (version, bytes.as_mut_slice()) {
                (*first, *second) = (VERSION, 1);
            }
            prop_assert!(b.open(&mut bytes).is_err());
        }

        #[test]
        fn a_counter_is_admitted_at_most_once(counters in prop::collection::vec(1..3000_u64, 1..400)) {
            let mut window = Window::default();
            let mut admitted = std::collections::BTreeSet::new();
            for counter in counters {
                if window.admit(counter) {
                    prop_assert!(admitted.insert(counter));
                }
            }
        }
    }
}
