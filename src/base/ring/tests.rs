//! Properties and golden vectors of the placement.

use std::collections::BTreeSet;

use proptest::prelude::*;
use xxhash_rust::xxh3::xxh3_64;

use super::placement::{Placement, PlacementId, RingMember};
use crate::types::{NodeId, Slot, Weight};

fn member(number: u64, weight: u8, zone: u32) -> RingMember {
    // Real ids are random; a hash of the number substitutes for them.
    let half = |salt: u64| u128::from(xxh3_64(&(number + salt).to_le_bytes()));
    RingMember {
        node: NodeId(half(0) << 64 | half(1 << 32)),
        weight: Weight::new(weight).unwrap(),
        zone,
    }
}

fn equal_members(count: u64) -> Vec<RingMember> {
    (0..count).map(|number| member(number, 1, 0)).collect()
}

fn zoned_members(count: u64, zones: u32) -> Vec<RingMember> {
    (0..count).map(|number| member(number, 1, 1 + u32::try_from(number).unwrap() % zones)).collect()
}

fn table_hash(placement: &Placement) -> u64 {
    let bytes: Vec<u8> = Slot::all()
        .flat_map(|slot| placement.replica_set(slot).collect::<Vec<_>>())
        .flat_map(|node| node.0.to_le_bytes())
        .collect();
    xxh3_64(&bytes)
}

/// Returns the number of copies and of preferred primary roles of each member.
fn loads(placement: &Placement) -> (Vec<u32>, Vec<u32>) {
    let mut copies = vec![0; placement.members().len()];
    let mut owned = copies.clone();
    for slot in Slot::all() {
        let set = placement.replicas(slot);
        owned[usize::from(set[0])] += 1;
        for index in set {
            copies[usize::from(*index)] += 1;
        }
    }
    (copies, owned)
}

fn peak_over_mean(loads: &[u32]) -> f64 {
    let sum: u32 = loads.iter().sum();
    let members = u32::try_from(loads.len()).unwrap();
    f64::from(*loads.iter().max().unwrap()) * f64::from(members) / f64::from(sum)
}

/// Returns the fraction of all copies that are on another node in `new`.
fn moved(old: &Placement, new: &Placement) -> f64 {
    let mut arrived = 0u32;
    let mut all = 0u32;
    for slot in Slot::all() {
        let before: BTreeSet<NodeId> = old.replica_set(slot).collect();
        for node in new.replica_set(slot) {
            all += 1;
            arrived += u32::from(!before.contains(&node));
        }
    }
    f64::from(arrived) / f64::from(all)
}

fn ranges(placement: &Placement) -> usize {
    1 + Slot::all()
        .zip(Slot::all().skip(1))
        .filter(|(a, b)| placement.replicas(*a) != placement.replicas(*b))
        .count()
}

/// Returns the size of a RESP2 reply to `CLUSTER SLOTS` with IPv4 addresses and empty metadata.
fn cluster_slots_bytes(placement: &Placement) -> usize {
    let range = "*4\r\n:16383\r\n:16383\r\n".len();
    let node = "*4\r\n$15\r\n255.255.255.255\r\n:16379\r\n$40\r\n\r\n*0\r\n".len() + 40;
    ranges(placement) * (range + node * placement.replicas(Slot::from_hash(0)).len())
}

fn id(members: &[RingMember], replicas: u8, virtual_nodes: u16) -> PlacementId {
    Placement::compute(members, replicas, virtual_nodes).id()
}

/// A failure here means that this release and the previous one would disagree about the location of
/// keys. That is a protocol change, and needs a new `FORMAT` in `ring/placement.rs`.
#[test]
fn the_placement_is_the_one_that_was_shipped() {
    let golden = |members: &[RingMember], replicas| {
        let placement = Placement::compute(members, replicas, 256);
        (placement.id().to_string(), format!("{:016x}", table_hash(&placement)))
    };
    let expected = |id: &str, table: &str| (id.to_owned(), table.to_owned());
    assert_eq!(golden(&equal_members(1), 2), expected("7799510a77cf4f2c", "ebae086e102772b1"));
    assert_eq!(golden(&equal_members(3), 2), expected("08f292a1a4bcc764", "186eb468a181df7d"));
    assert_eq!(golden(&equal_members(10), 3), expected("8676a344b5e68fea", "766aed35b1b09e51"));
    assert_eq!(golden(&zoned_members(9, 3), 3), expected("1017803f1fe5d4b2", "7f69b97f8d8d033e"));
    let weighted: Vec<_> = (1..=7).map(|n| member(n, u8::try_from(n).unwrap(), 0)).collect();
    assert_eq!(golden(&weighted, 2), expected("a9a0873828e435d0", "f052c2b49b33c108"));
}

#[test]
fn single_slots_keep_their_shipped_replica_sets() {
    let placement = Placement::compute(&equal_members(5), 3, 256);
    let sets = [0, 1, 5_061, 8_191, 12_182, 16_383]
        .map(|slot| placement.replicas(Slot::new(slot).unwrap()).to_vec());
    assert_eq!(sets, [[4, 0, 3], [4, 0, 3], [0, 3, 4], [4, 2, 3], [0, 3, 1], [4, 0, 3]]);
}

#[test]
fn copies_and_preferred_primaries_are_spread_evenly() {
    for (count, replicas) in [(3, 2), (3, 3), (10, 2), (10, 3), (100, 2), (100, 3)] {
        let (copies, owned) = loads(&Placement::compute(&equal_members(count), replicas, 256));
        assert!(peak_over_mean(&copies) <= 1.12, "{count} {replicas}: {copies:?}");
        assert!(peak_over_mean(&owned) <= 1.12, "{count} {replicas}: {owned:?}");
    }
}

#[test]
fn a_join_moves_little_more_than_the_newcomers_share() {
    for (count, replicas) in [(2u32, 2), (3, 2), (5, 3), (10, 2), (30, 3), (100, 2)] {
        let old = Placement::compute(&equal_members(u64::from(count)), replicas, 256);
        let new = Placement::compute(&equal_members(u64::from(count) + 1), replicas, 256);
        let ideal = 1.0 / f64::from(count + 1);
        assert!(moved(&old, &new) <= 1.1 * ideal, "{count}: {} of {ideal}", moved(&old, &new));
    }
}

#[test]
fn weights_share_out_slots_and_a_heavy_member_holds_no_slot_twice() {
    let weights = [1, 1, 2, 2, 3, 1, 2];
    let members: Vec<_> = (0..).zip(weights).map(|(n, weight)| member(n, weight, 0)).collect();
    let placement = Placement::compute(&members, 2, 256);
    let (copies, _) = loads(&placement);
    for (member, held) in placement.members().iter().zip(&copies) {
        let ideal = f64::from(member.weight.get()) * 2.0 * 16_384.0 / 12.0;
        assert!(f64::from(*held) <= ideal * 1.1 + 1.0, "{member:?} {held}");
        assert!(f64::from(*held) >= ideal * 0.85, "{member:?} {held}");
    }
    let (copies, _) =
        loads(&Placement::compute(&[member(1, 100, 0), member(2, 1, 0), member(3, 1, 0)], 2, 256));
    assert!(copies.iter().max() >= Some(&16_000), "{copies:?}");
    assert!(copies.iter().min() >= Some(&7_000), "{copies:?}");
}

#[test]
fn equal_zones_hold_one_copy_each() {
    for (count, zones, replicas) in [(3, 3, 3), (9, 3, 3), (6, 2, 2), (30, 3, 2)] {
        let placement = Placement::compute(&zoned_members(count, zones), replicas, 256);
        assert_eq!(placement.sharing_zone(), 0, "{count} in {zones}");
        let (copies, _) = loads(&placement);
        assert!(peak_over_mean(&copies) <= 1.12, "{count} in {zones}: {copies:?}");
    }
}

#[test]
fn zones_are_given_up_before_the_bound() {
    let mut members = zoned_members(6, 1);
    members.push(member(9, 1, 7));
    let placement = Placement::compute(&members, 2, 256);
    let (copies, _) = loads(&placement);
    assert!(peak_over_mean(&copies) <= 1.12, "{copies:?}");
    // The only member of the small zone holds as many copies as the load bound allows: 1.10 times
    // its share of one seventh. Every other slot has both copies in the large zone.
    let small = placement.index_of(member(9, 1, 7).node).unwrap();
    let apart = copies[usize::from(small)] as usize;
    assert_eq!(placement.sharing_zone(), 16_384 - apart);
    assert!(apart > 4_800, "{apart}");
}

#[test]
fn a_short_cluster_slots_reply_at_three_nodes() {
    let placement = Placement::compute(&equal_members(3), 2, 256);
    assert!((400..600).contains(&ranges(&placement)), "{}", ranges(&placement));
    assert!(cluster_slots_bytes(&placement) <= 120 * 1024, "{}", cluster_slots_bytes(&placement));
}

#[test]
fn the_id_differs_with_every_input_and_not_with_the_order() {
    let members = equal_members(3);
    let reversed: Vec<_> = members.iter().rev().copied().collect();
    assert_eq!(id(&members, 2, 256), id(&reversed, 2, 256));
    let changed = |change: fn(&mut RingMember)| {
        let mut members = members.clone();
        change(&mut members[1]);
        id(&members, 2, 256)
    };
    let ids = [
        id(&members, 2, 256),
        id(&members, 3, 256),
        id(&members, 2, 255),
        id(&members[..2], 2, 256),
        changed(|member| member.node.0 += 1),
        changed(|member| member.weight = Weight::new(2).unwrap()),
        changed(|member| member.zone = 1),
        id(&[], 2, 256),
    ];
    assert_eq!(ids.iter().map(|id| id.get()).collect::<BTreeSet<_>>().len(), ids.len());
    assert_eq!(ids[0].to_string().len(), 16);
}

#[test]
fn a_ring_without_members_has_no_preferred_primary() {
    let placement = Placement::empty(2, 256);
    assert_eq!(placement.replica_set(Slot::from_hash(0)).next(), None);
    assert_eq!(placement.replica_set(Slot::from_hash(5)).count(), 0);
    assert!(!placement.holds(NodeId(1), Slot::from_hash(5)));
}

#[test]
fn many_points_are_lowered_to_the_bound() {
    let members: Vec<_> = (0..30).map(|number| member(number, 100, 0)).collect();
    let placement = Placement::compute(&members, 2, u16::MAX);
    let (copies, _) = loads(&placement);
    assert!(peak_over_mean(&copies) <= 1.12, "{copies:?}");
}

fn some_members() -> impl Strategy<Value = Vec<RingMember>> {
    let one = (0u64..1_000, 1u8..=5, 0u32..4)
        .prop_map(|(number, weight, zone)| member(number, weight, zone));
    proptest::collection::vec(one, 0..12)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn a_replica_set_has_distinct_nodes(members in some_members(), replicas in 1u8..=8) {
        let placement = Placement::compute(&members, replicas, 64);
        let width = usize::from(replicas).min(placement.members().len());
        for slot in Slot::all() {
            let set: BTreeSet<_> = placement.replica_set(slot).collect();
            prop_assert_eq!(set.len(), width);
            prop_assert_eq!(placement.replicas(slot).len(), width);
        }
    }
}

#[test]
fn the_slots_of_a_member_are_those_that_it_holds() {
    let members = equal_members(5);
    let plain = Placement::compute(&members, 2, 64);
    assert!(plain.slots_of(NodeId(0)).is_empty(), "not a member");
    assert!(!plain.slots_of(members[0].node).is_empty());
    let candidates = || Placement::compute(&members[..1], 1, 64);
    let first = plain.index_of(members[0].node).unwrap();
    let custody = plain.clone().with_custodians(|set| !set.contains(&first), candidates);
    for placement in [&plain, &custody] {
        for RingMember { node, .. } in &members {
            let held = Slot::all().filter(|slot| placement.holds(*node, *slot));
            assert!(placement.slots_of(*node).iter().eq(held));
        }
    }
    assert!(plain.is_of(&members, 2, 64));
    assert!(!plain.is_of(&members[1..], 2, 64) && !custody.is_of(&members, 2, 64));
}

#[test]
fn only_a_zone_with_most_of_the_weight_holds_all_copies_of_a_slot() {
    let exposed = |zones: &[u32], copies| {
        let member = |(id, zone): (u128, &u32)| RingMember {
            node: NodeId(id),
            weight: Weight::DEFAULT,
            zone: *zone,
        };
        let members: Vec<_> = (1..).zip(zones).map(member).collect();
        Vec::from_iter(Placement::compute(&members, copies, 256).slots_in_one_zone())
    };
    assert!(matches!(exposed(&[1, 1, 2], 2)[..], [(1, 3_000..5_000)]));
    assert_eq!(exposed(&[1, 1, 0], 2), exposed(&[1, 1, 2], 2));
    assert_eq!(exposed(&[1, 1, 2], 3), []);
    assert_eq!(exposed(&[1, 1, 2], 1), []);
    for zones in [&[0, 0, 0][..], &[1, 1, 1], &[1, 1, 2, 2], &[1, 1, 2, 2, 3], &[1, 1, 1, 2, 2, 2]]
    {
        assert_eq!([exposed(zones, 2), exposed(zones, 3)], [[], []], "{zones:?}");
    }
}
