//! Pins the encodings of the hello (the first message on a peer connection), and of the enums
//! within the messages about membership. The tests of `wire::member` pin the messages themselves.

use std::time::Duration;

use chickadee_base::golden::Golden;
use chickadee_base::types::{
    ClusterFacts, ClusterId, Generation, Identity, MemberRecord, MemberState, NodeId, NodeMeta,
    Phase, Trailer, Weight,
};

use super::{NODE, OTHER_NODE};
use crate::wire::hello::{self, Hello, HelloAck, Protocols, Purpose};
use crate::wire::member::{Attachment, JoinRefusal, MembershipState};

#[test]
fn the_hello_and_its_acknowledgement_keep_their_bytes() {
    let mut golden = Golden::open("hello");
    let code = *b"thirty-two bytes show the secret";
    let hello = Hello {
        protocols: Protocols { oldest: 1, newest: 300 },
        cluster: "flock".parse().unwrap(),
        node: NODE,
        generation: Generation(301),
        purpose: Purpose::Address,
        code,
    };
    let pinned = golden.check("Hello", &hello::encode(&hello));
    assert_eq!(hello::decode(pinned.split_at(hello::LENGTH_LEN).1), Ok(hello));
    let ack = HelloAck { protocol: 302, node: OTHER_NODE, generation: Generation(303), code };
    let pinned = golden.check("HelloAck", &hello::encode(&ack));
    assert_eq!(hello::decode(pinned.split_at(hello::LENGTH_LEN).1), Ok(ack));
    let relay = Purpose::Relay { to: NodeId(7), is_bulk: true };
    let relayed = Purpose::Relayed { node: NodeId(8), generation: Generation(9), is_bulk: false };
    golden.check_enum("Purpose", &[Purpose::Lane, Purpose::Bulk, Purpose::Address, relay, relayed]);
    golden.finish();
}

fn state() -> MembershipState {
    let address = |text: &str| text.parse().unwrap();
    let identity = Identity {
        node: NODE,
        gossip: address("[2001:db8::5]:7400"),
        generation: Generation(310),
        revision: 311,
        phase: Phase::Paused,
        weight: Weight::new(9).unwrap(),
        zone: 312,
    };
    let meta = NodeMeta {
        node: NODE,
        generation: Generation(313),
        revision: 314,
        name: "ada".parse().unwrap(),
        zone: Some("north".parse().unwrap()),
        version: "0.1.0".to_owned(),
        peer: address("10.0.0.1:7401"),
        client: address("10.0.0.2:6379"),
        cluster: address("10.0.0.3:16379"),
        admin: Some(address("10.0.0.4:9400")),
        cluster_tls: Some(address("10.0.0.5:16380")),
    };
    let facts = ClusterFacts {
        name: "flock".parse().unwrap(),
        replicas: 3,
        virtual_nodes: 315,
        ring_grace: Duration::new(316, 317),
        tombstone_grace: Duration::new(318, 319),
        revision: 320,
        origin: 321,
    };
    let state = MemberState::Dead;
    let meta = Some(meta);
    let record = MemberRecord { identity, incarnation: 322, state, removed: true, meta };
    let bare = MemberRecord { meta: None, ..record.clone() };
    MembershipState {
        records: vec![record, bare],
        facts,
        levels: Trailer(None),
        id: Trailer(None),
        ancestry: Trailer(None),
        names: Trailer(None),
    }
}

#[test]
fn membership_messages_keep_their_bytes() {
    let mut golden = Golden::open("members");
    let holder = "10.0.0.1:7401".parse().unwrap();
    let yours = "10.0.0.2:7402".parse().unwrap();
    let refusals = [
        JoinRefusal::OtherCluster {
            theirs: "one".parse().unwrap(),
            yours: "other".parse().unwrap(),
        },
        JoinRefusal::OtherProtocol { theirs: 300, yours: 301 },
        JoinRefusal::NameTaken { name: "ada".parse().unwrap(), holder, yours },
        JoinRefusal::IdInUse { node: NODE, holder, yours },
        JoinRefusal::ZoneClash {
            theirs: "north".parse().unwrap(),
            yours: "south".parse().unwrap(),
        },
        JoinRefusal::Leaving,
        JoinRefusal::ReleaseTooOld { level: 303, node: NodeId(5), newest: 302 },
        JoinRefusal::ReleaseTooNew { level: 304, node: NodeId(5), oldest: 305 },
        JoinRefusal::OtherClusterId { id: ClusterId(306) },
    ];
    golden.check_enum("Refusal", &refusals);
    let attachments = [Attachment::Unattached, Attachment::Founder, Attachment::Established];
    golden.check_enum("Attachment", &attachments);
    let phases = [Phase::Joining, Phase::Returning, Phase::Active, Phase::Paused, Phase::Leaving];
    golden.check_enum("Phase", &phases);
    golden.check_enum("MemberState", &MemberState::ALL);
    golden.check_postcard("ClusterState", &state());
    golden.finish();
}
