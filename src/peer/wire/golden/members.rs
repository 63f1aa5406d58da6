//! Pins the encodings of the hello (the first message on a peer connection), and of the messages
//! about membership.

use std::time::Duration;

use chickadee_base::golden::Golden;
use chickadee_base::types::{
    ClusterFacts, ClusterId, Generation, HostNameTable, HostNames, Identity, MemberRecord,
    MemberState, NodeId, NodeMeta, OptionalPorts, Phase, WallMillis, Weight,
};

use super::{NODE, OTHER_NODE};
use crate::wire::hello::{self, Hello, HelloAck, Protocols, Purpose};
use crate::wire::keys::{KeyBytes, KeyRingRecord};
use crate::wire::member::{
    Affiliation, Ancestry, Attachment, Founding, Heritage, Join, JoinRefusal, LevelSupport, Levels,
    MemberAnswer, MemberRequest, MembershipState, NameHolder, Stake,
};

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
        levels: levels(),
        id: Some(ClusterId(7)),
        ancestry: ancestry(),
        names: HostNameTable([(NODE, names())].into()),
    }
}

fn levels() -> Levels {
    let support = LevelSupport {
        node: NODE,
        generation: Generation(1000),
        levels: Protocols { oldest: 8, newest: 9 },
        ports: OptionalPorts { sentinel: "10.0.0.5:9".parse().ok(), ..OptionalPorts::NONE },
    };
    Levels { level: 8, supports: vec![support] }
}

fn ancestry() -> Ancestry {
    let founding = Some(Founding { founder: "f".parse().unwrap(), at: WallMillis(2) });
    let holder = NameHolder { node: NodeId(3), is_live: true, last_seen: WallMillis(4) };
    let holders = [("h".parse().unwrap(), holder)].into();
    Ancestry { founding, holders, abandoned: [(ClusterId(5), WallMillis(6))].into() }
}

fn names() -> HostNames {
    HostNames { client: "a:9".parse().ok(), cluster: None }
}

fn join() -> Join {
    let MembershipState { mut records, facts, id, .. } = state();
    let record = records.remove(0);
    let choice = Some(ClusterId(9));
    Join {
        protocol: 8,
        cluster: facts.name.clone(),
        identity: record.identity,
        incarnation: 3,
        meta: record.meta.unwrap(),
        formed: true,
        first: false,
        levels: levels(),
        affiliation: Affiliation { id, attachment: Attachment::Founder, choice, is_to_seed: true },
        heritage: Heritage { ancestry: ancestry(), facts, voters: [NodeId(8)].into() },
        names: names(),
        stake: Stake { has_data: true, ..Stake::default() },
    }
}

fn check_requests_and_answers(golden: &mut Golden) {
    let keys = vec![(1, KeyBytes([7; 32]))];
    let ring = Box::new(KeyRingRecord { revision: 300, origin: 9, primary: 1, keys });
    let requests = [
        MemberRequest::Join(Box::new(join())),
        MemberRequest::PushPull { fingerprint: 300 },
        MemberRequest::Push(Box::new(state())),
        MemberRequest::Ping { suspected: Some((Generation(1), 2)) },
        MemberRequest::Renew { above: Generation(128) },
        MemberRequest::Keys(ring.clone()),
    ];
    golden.check_enum("MemberRequest", &requests);
    let answers = [
        MemberAnswer::Joined(Box::new(state())),
        MemberAnswer::Starter { node: NodeId(5), first: true },
        MemberAnswer::Refused(JoinRefusal::Leaving),
        MemberAnswer::Same,
        MemberAnswer::State(Box::new(state())),
        MemberAnswer::Pong { generation: Generation(1), incarnation: 2 },
        MemberAnswer::Done,
        MemberAnswer::Busy,
        MemberAnswer::Keys(ring),
    ];
    golden.check_enum("MemberAnswer", &answers);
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
    check_requests_and_answers(&mut golden);
    golden.finish();
}
