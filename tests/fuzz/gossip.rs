//! Fuzzes gossip from a sender that has the gossip key. The input gives the packets, in any order,
//! and the time between them.

use std::net::SocketAddr;
use std::time::Duration;

use chickadee::config::GossipProfile;
use chickadee::types::{Phase, Weight};
use chickadee_base::types::{Generation, Identity, Instant, MemberRecord, NodeId};
use chickadee_peer::limits::GOSSIP_DATAGRAM_MAX;
use chickadee_peer::membership::swim::{GossipKey, KeyRing, Membership, MembershipOptions};
use chickadee_system::metrics::GossipMetrics;
use xxhash_rust::xxh3::xxh3_64;

use crate::{KIB, within};

/// The largest number of packets sent in response to one. More would allow amplification attacks.
const ANSWERS_MAX: usize = 16;

/// The kinds of steps. The first byte of a step is its kind, the second the length of its body. A
/// `TIME` step ignores its body, and advances the clock by 100 ms times that length.
const PACKET: u8 = 0;
const TIME: u8 = 1;
const STATE: u8 = 2;
const STEPS: u8 = 3;

pub(crate) fn packets(input: &[u8]) {
    within(256 * KIB + 512 * input.len(), || steps(input));
}

fn steps(input: &[u8]) {
    let mut now = Instant::ORIGIN;
    let mut node = Membership::new(
        MembershipOptions {
            identity: identity(1),
            profile: GossipProfile::Lan,
            probe_interval: None,
            ring_grace: Duration::from_secs(30),
        },
        KeyRing::new("fuzz".parse().expect("a name"), 1, GossipKey::new([7; 32])),
        1,
        GossipMetrics::unregistered(),
        now,
    );
    let mut rest = input;
    while let [step, length, behind @ ..] = rest {
        // A `TIME` step has no body: its second byte is the time that passes.
        let body_len = if step % STEPS == TIME { 0 } else { usize::from(*length) };
        let (body, next) = behind.split_at(body_len.min(behind.len()));
        rest = next;
        let generation = node.identity().generation;
        match step % STEPS {
            PACKET => node.handle_insider(now, address(2), body),
            TIME => {
                now += Duration::from_millis(100) * u32::from(*length);
                node.handle_timeout(now);
            }
            _ => {
                let records = postcard::from_bytes::<Vec<MemberRecord>>(body);
                node.apply_records(now, &records.unwrap_or_default());
            }
        }
        let mut sent = 0;
        while let Some(transmit) = node.poll_transmit() {
            assert!(transmit.bytes.len() <= GOSSIP_DATAGRAM_MAX);
            sent += 1;
        }
        assert!(sent <= ANSWERS_MAX || step % STEPS != PACKET, "{sent} packets for one");
        while node.poll_event().is_some() {}
        assert_eq!(node.identity().node, identity(1).node, "a node stays who it is");
        assert!(node.identity().generation >= generation, "a generation only grows");
        assert!(node.member(identity(1).node).is_none(), "a node does not list itself");
    }
}

fn address(node: u8) -> SocketAddr {
    SocketAddr::from(([10, 0, 0, node], 7400))
}

fn identity(node: u8) -> Identity {
    Identity {
        node: NodeId(node.into()),
        gossip: address(node),
        generation: Generation(5),
        revision: 0,
        phase: Phase::Active,
        weight: Weight::DEFAULT,
        zone: 0,
    }
}

/// Encodes an identity as in a packet. See `membership/swim/codec.rs`.
fn packed(node: u8) -> Vec<u8> {
    let identity = identity(node);
    let mut bytes = vec![2];
    bytes.extend_from_slice(&identity.node.0.to_le_bytes());
    bytes.extend_from_slice(&[10, 0, 0, node]);
    bytes.extend_from_slice(&7400_u16.to_le_bytes());
    bytes.extend_from_slice(&[5, 0, identity.weight.get()]);
    bytes
}

/// Builds a packet from node 2 to the node under test. `kind` is a number from `codec.rs`, and
/// `more` its payload.
fn packet(kind: u8, more: &[u8]) -> Vec<u8> {
    let mut bytes = packed(2);
    bytes.push(0);
    bytes.extend_from_slice(&identity(1).node.tag().to_le_bytes());
    bytes.extend_from_slice(&xxh3_64(&packed(1)).to_le_bytes()[..4]);
    bytes.push(kind);
    bytes.extend_from_slice(more);
    bytes
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let step = |kind: u8, body: &[u8]| {
        let length = u8::try_from(body.len()).expect("a seed is short");
        [&[kind, length], body].concat()
    };
    // A count of one, then one member's update: its identity, incarnation and state.
    let updates = |state: u8| [&1_u16.to_be_bytes()[..], &packed(3), &[0, state]].concat();
    let of_itself = |state: u8| [&1_u16.to_be_bytes()[..], &packed(1), &[0, state]].concat();
    let ping = packet(0, &[1]);
    let mut seeds = vec![
        step(PACKET, &packet(6, &[])),
        step(PACKET, &packet(10, &[])),
        [step(PACKET, &ping), vec![TIME, 20], step(PACKET, &packet(1, &[1]))].concat(),
        step(PACKET, &packet(2, &[&[1], packed(3).as_slice()].concat())),
    ];
    for state in 0..3 {
        let told = step(PACKET, &packet(8, &updates(state)));
        let accused = step(PACKET, &packet(8, &of_itself(state)));
        seeds.push([told, vec![TIME, 100], accused, vec![TIME, 50]].concat());
    }
    let record = MemberRecord {
        identity: identity(3),
        incarnation: 3,
        state: chickadee::types::MemberState::Suspect,
        removed: true,
        meta: None,
    };
    let mut records = [0; 200];
    let records = postcard::to_slice(&vec![record], &mut records).expect("a record is short");
    seeds.push([step(STATE, records), vec![TIME, 100]].concat());
    seeds
}
