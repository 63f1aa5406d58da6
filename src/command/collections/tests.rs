//! Tests of the collections against models, from a few items to many leaves (the blocks that hold
//! the items of a large collection). Every change must have the same effect on a copy that only
//! receives the splices.

use std::collections::BTreeMap;

use chickadee_base::types::{Blocks, BlocksMut, BlocksRef, OwnBlocks, Splice, Splices, WallMillis};
use proptest::prelude::*;

use super::item::Layout;
use super::sequence::{HEAD, Sequence, SequenceShape};
use super::*;

const SEED: u64 = 7;
const NOW: WallMillis = WallMillis(1_000);

/// Blocks with a second copy that only receives their splices.
#[derive(Default)]
struct ReplicatedBlocks {
    own: OwnBlocks,
    copy: OwnBlocks,
    log: Vec<u8>,
}

impl BlocksMut for ReplicatedBlocks {
    fn view(&self) -> BlocksRef<'_> {
        self.own.view()
    }

    fn splice(&mut self, splice: Splice<'_>) {
        Splices::put(&mut self.log, &splice);
        self.own.splice(splice);
    }
}

impl ReplicatedBlocks {
    /// Applies the logged splices to the copy and checks that it equals the original. For a large
    /// collection, also checks the leaves of each sequence in `shapes`. Returns the size of the
    /// splices.
    fn check(&mut self, shapes: &[SequenceShape]) -> usize {
        let splices = std::mem::take(&mut self.log);
        for splice in Splices(&splices).iter() {
            self.copy.splice(splice.expect("the log holds valid splices"));
        }
        assert_eq!(self.own, self.copy);
        let blocks = self.own.view();
        if blocks.block(0).first().is_some_and(|flags| flags & sequence::LARGE != 0) {
            let mut used = 0;
            for shape in shapes {
                used += check_leaves(Sequence::new(blocks, *shape));
            }
            let free = (blocks.block(0).len() - HEAD) / 4;
            let is_whole = shapes.is_empty() || used + free + 7 == blocks.count();
            assert!(is_whole, "a block is neither used nor free");
        } else {
            assert!(blocks.block(0).len() <= SMALL_MAX);
            assert!((1..blocks.count()).all(|number| blocks.block(number).is_empty()));
        }
        splices.len()
    }
}

fn check_leaves(sequence: Sequence<'_>) -> usize {
    let mut all = 0;
    let mut last = 0;
    for leaf in 0..sequence.leaves() {
        let bytes = sequence.leaf(leaf);
        let items: Vec<_> = sequence.shape.layout.items(bytes).collect();
        assert_eq!(items.iter().map(|item| item.len).sum::<usize>(), bytes.len());
        assert!(!items.is_empty() && (bytes.len() <= LEAF_MAX || items.len() == 1));
        assert_eq!(sequence.count(leaf), items.len());
        all += items.len();
        if sequence.shape.is_hashed() {
            let keys = sequence.blocks.block(sequence.shape.tables + 2).as_chunks::<8>().0;
            let first = u64::from_le_bytes(keys[leaf]);
            let next = keys.get(leaf + 1);
            assert!(leaf == 0 && first == 0 || first > last);
            let end = next.map_or(u64::MAX, |next| u64::from_le_bytes(*next));
            let keyed = |name| (first..end).contains(&sequence.shape.key_of(name));
            assert!(items.iter().all(|item| keyed(item.name)));
            last = first;
        }
    }
    assert_eq!(all, sequence.len());
    sequence.leaves()
}

const fn hashed(layout: Layout, tables: usize) -> SequenceShape {
    SequenceShape { layout, tables, order: sequence::ItemOrder::Hashed(SEED) }
}

const fn placed(layout: Layout) -> SequenceShape {
    SequenceShape { layout, tables: sequence::MAIN, order: sequence::ItemOrder::Positional }
}

/// Returns texts of varied lengths, most of them short.
fn text(number: u32) -> Vec<u8> {
    let length = match number % 97 {
        0 => 5_000,
        1..=3 => 700,
        4..=9 => 0,
        other => other as usize / 3,
    };
    [format!("{number}").as_bytes(), &vec![b'x'; length]].concat()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn a_hash_behaves_like_a_map(
        steps in proptest::collection::vec((any::<bool>(), 0u32..600, 0u32..2_000), 1..2_500),
        shrinks in any::<bool>(),
    ) {
        let mut blocks = ReplicatedBlocks::default();
        let mut model = BTreeMap::new();
        for (number, (removes, field, value)) in steps.iter().enumerate() {
            let removes = *removes && (shrinks && number > steps.len() / 2 || number % 3 == 0);
            let field = text(*field);
            let value = text(*value);
            let mut hash = HashMut::new(&mut blocks, SEED, NOW);
            if removes {
                prop_assert_eq!(hash.remove(&field), model.remove(&field).is_some());
            } else {
                prop_assert_eq!(hash.put(&field, &value), model.insert(field.clone(), value).is_none());
            }
            prop_assert_eq!(hash.view().len(), model.len());
            prop_assert_eq!(hash.view().get(&field), model.get(&field).map(Vec::as_slice));
            blocks.check(&[hashed(Layout::Pair, 1)]);
        }
        let hash = HashRef::new(blocks.own.view(), SEED, NOW);
        let mut all: Vec<_> = hash.iter().map(|(field, value)| (field.to_vec(), value.to_vec())).collect();
        for (position, (field, _)) in all.iter().enumerate().step_by(7) {
            let found = hash.all_at(std::iter::once(position));
            prop_assert_eq!(found.first().map(|(field, _)| *field), Some(&field[..]));
        }
        all.sort_unstable();
        prop_assert_eq!(all, model.into_iter().collect::<Vec<_>>());
    }

    #[test]
    fn fields_expire_on_time(
        steps in proptest::collection::vec((0u8..8, 0u32..300, 0u64..400), 1..2_000),
        indexed_from in 0u64..1_000,
    ) {
        let mut blocks = ReplicatedBlocks::default();
        let mut model: BTreeMap<Vec<u8>, (Vec<u8>, Option<WallMillis>)> = BTreeMap::new();
        for (step, (kind, field, time)) in (0..).zip(steps) {
            let now = WallMillis(NOW.0 + step / 2);
            model.retain(|_, (_, ends_at)| ends_at.is_none_or(|at| at >= now));
            let value = text(field + u32::from(kind));
            let field = text(field);
            let mut hash = HashMut::new(&mut blocks, SEED, now);
            if step >= indexed_from {
                hash = hash.indexing();
            }
            let ends_at = WallMillis(now.0 + time);
            match kind {
                0..=2 => {
                    let is_new = model.insert(field.clone(), (value.clone(), None)).is_none();
                    prop_assert_eq!(hash.put(&field, &value), is_new);
                }
                3 => {
                    let before = model.get(&field).and_then(|(_, ends_at)| *ends_at);
                    hash.edit(&field, &value);
                    model.insert(field.clone(), (value, before));
                }
                4 => prop_assert_eq!(hash.remove(&field), model.remove(&field).is_some()),
                _ => {
                    hash.set_end(&field, Some(ends_at));
                    model.entry(field.clone()).and_modify(|it| it.1 = Some(ends_at));
                }
            }
            model.retain(|_, (_, ends_at)| ends_at.is_none_or(|at| at >= now));
            let view = hash.view();
            prop_assert_eq!((view.len(), view.is_empty()), (model.len(), model.is_empty()));
            prop_assert_eq!(view.ends_at(&field), model.get(&field).map(|it| it.1));
            prop_assert_eq!(view.get(&field), model.get(&field).map(|it| &it.0[..]));
            let is_indexed = blocks.own.block(0).first().is_some_and(|it| it & sequence::INDEXED != 0);
            let fields = [hashed(Layout::Pair, 1)];
            blocks.check(if is_indexed { &[] } else { &fields });
        }
    }

    /// Many fields share an expiry, and the hash shrinks to one block and grows again.
    #[test]
    fn an_index_of_many_leaves_counts_the_expired_fields(
        times in proptest::collection::vec(0u64..40, 600..900),
        indexed_from in 0usize..600,
    ) {
        let mut blocks = ReplicatedBlocks::default();
        let mut model = BTreeMap::new();
        let rounds = [Some(0), Some(7), None, Some(3)];
        let steps = rounds.into_iter().flat_map(|round| (0..times.len()).map(move |it| (round, it)));
        for (step, (round, field)) in steps.enumerate() {
            let name = field.to_be_bytes();
            let mut hash = HashMut::new(&mut blocks, SEED, NOW);
            if step >= indexed_from {
                hash = hash.indexing();
            }
            if let Some(shift) = round {
                let ends_at = NOW.0 + times[(field + shift) % times.len()];
                hash.edit(&name, b"value");
                hash.set_end(&name, Some(WallMillis(ends_at)));
                model.insert(field, ends_at);
            } else {
                hash.remove(&name);
                model.remove(&field);
            }
            blocks.check(&[]);
            let later = NOW.0 + step as u64 % 42;
            let live = model.values().filter(|at| **at >= later).count();
            prop_assert_eq!(HashRef::new(blocks.view(), SEED, WallMillis(later)).len(), live);
        }
    }

    #[test]
    fn a_filled_collection_has_valid_leaves(
        scores in proptest::collection::btree_map(0u32..5_000, -9i8..9, 1..900),
        count in prop_oneof![1..90usize, Just(900)],
    ) {
        let members: Vec<_> =
            scores.iter().take(count).map(|(it, score)| (text(*it), f64::from(*score))).collect();
        let [mut set, mut sorted, mut expected] = [(); 3].map(|()| ReplicatedBlocks::default());
        SetMut::new(&mut set, SEED).fill(members.iter().map(|(name, _)| &name[..]));
        SortedMut::new(&mut sorted, SEED).fill(members.iter().map(|(name, it)| (&name[..], *it)));
        set.check(&[hashed(Layout::Text, 1)]);
        sorted.check(&[placed(Layout::Ranked), hashed(Layout::Scored, 4)]);
        let set = SetRef::new(set.view(), SEED);
        let sorted = SortedRef::new(sorted.view(), SEED);
        for (name, score) in &members {
            SortedMut::new(&mut expected, SEED).put(name, *score);
            prop_assert!(set.has(name) && sorted.score(name) == Some(*score));
        }
        prop_assert_eq!(set.len(), members.len());
        prop_assert!(sorted.from(0).eq(SortedRef::new(expected.view(), SEED).from(0)));
    }

    #[test]
    fn a_list_behaves_like_a_vector(
        steps in proptest::collection::vec((0u8..10, any::<u32>(), 0u32..2_000), 1..2_500),
    ) {
        let mut blocks = ReplicatedBlocks::default();
        let mut model = Vec::new();
        for (kind, at, element) in steps {
            let element = text(element);
            let position = at as usize % (model.len() + 1);
            let mut list = ListMut::new(&mut blocks);
            match kind {
                0..=2 => {
                    list.push_back(&element);
                    model.push(element);
                }
                3 | 4 => {
                    list.push_front(&element);
                    model.insert(0, element);
                }
                5 => {
                    list.insert(position, &element);
                    model.insert(position, element);
                }
                6 if position < model.len() => {
                    list.set(position, &element);
                    model[position] = element;
                }
                7 => {
                    let is_first = at % 2 == 0;
                    let element = if is_first { model.first() } else { model.last() };
                    let expected = match element {
                        None => Popped::Nothing,
                        Some(element) if element.len() > 600 => Popped::Long,
                        Some(element) => Popped::Element(element.clone()),
                    };
                    if matches!(expected, Popped::Element(_)) {
                        model.remove(if is_first { 0 } else { model.len() - 1 });
                    }
                    prop_assert_eq!(list.pop(is_first, 600), expected);
                }
                _ => {
                    let count = (model.len() - position).min(at as usize / 7 % 5);
                    list.remove(position, count);
                    model.drain(position..position + count);
                }
            }
            let position = position.min(model.len());
            let view = list.view();
            prop_assert_eq!(view.len(), model.len());
            prop_assert!(view.from(position).take(3).eq(model.iter().skip(position).take(3)));
            let before = model.get(..position).unwrap_or_default();
            prop_assert!(view.before(position).take(3).eq(before.iter().rev().take(3)));
            blocks.check(&[placed(Layout::Text)]);
        }
        let list = ListRef::new(blocks.own.view());
        prop_assert!(list.from(0).eq(model.iter()) && list.before(list.len()).eq(model.iter().rev()));
    }

    #[test]
    fn a_sorted_set_behaves_like_a_sorted_map(
        steps in proptest::collection::vec((0u8..4, 0u32..900, -20i32..20), 1..2_500),
    ) {
        let mut blocks = ReplicatedBlocks::default();
        let mut model = BTreeMap::new();
        for (kind, member, score) in steps {
            let member = text(member);
            let score = f64::from(score) / 4.0;
            let mut sorted = SortedMut::new(&mut blocks, SEED);
            if kind == 0 {
                prop_assert_eq!(sorted.remove(&member), model.remove(&member));
            } else {
                prop_assert_eq!(sorted.put(&member, score), model.insert(member.clone(), score));
            }
            prop_assert_eq!(sorted.view().score(&member), model.get(&member).copied());
            blocks.check(&[placed(Layout::Ranked), hashed(Layout::Scored, 4)]);
        }
        let sorted = SortedRef::new(blocks.own.view(), SEED);
        let mut all: Vec<(f64, Vec<u8>)> = model.into_iter().map(|(name, score)| (score, name)).collect();
        all.sort_by(|one, other| one.partial_cmp(other).unwrap());
        prop_assert!(sorted.from(0).eq(all.iter().map(|(score, name)| (&name[..], *score))));
        for (rank, (score, member)) in all.iter().enumerate() {
            prop_assert_eq!(sorted.rank(member), Some(rank));
            let count = |is_before: &dyn Fn(f64) -> bool| all.iter().filter(|it| is_before(it.0)).count();
            prop_assert_eq!(sorted.position(Bound::Score(*score)), count(&|other| other < *score));
            prop_assert_eq!(sorted.position(Bound::BehindScore(*score)), count(&|other| other <= *score));
        }
        for (start, part) in [(3, 100), (2, 4), (usize::MAX, 3), (2, 1), (usize::MAX, 1)] {
            let start = all.len() / start;
            let count = (all.len() - start) / part;
            SortedMut::new(&mut blocks, SEED).remove_range(start, count);
            blocks.check(&[placed(Layout::Ranked), hashed(Layout::Scored, 4)]);
            let sorted = SortedRef::new(blocks.own.view(), SEED);
            prop_assert!(all.drain(start..start + count).all(|(_, gone)| sorted.score(&gone).is_none()));
            prop_assert!(sorted.from(0).eq(all.iter().map(|(score, name)| (&name[..], *score))));
        }
    }

    #[test]
    fn a_stream_keeps_its_entries_and_their_delivery_state(
        steps in proptest::collection::vec((0u8..12, 0u32..700, 0u32..2_000), 1..2_500),
    ) {
        let mut blocks = ReplicatedBlocks::default();
        let mut model = BTreeMap::new();
        let mut pending = BTreeMap::new();
        let mut last = 0;
        let id = |number: u64| EntryId { millis: number, number: 7 };
        let names = [&b"one"[..], b"other"];
        for name in names {
            let group = StreamMut::new(&mut blocks).add_group(name, EntryId::default(), None);
            prop_assert!(group.is_some());
        }
        for (kind, name, element) in steps {
            let number = u64::from(name);
            let name = text(name % 5);
            let mut stream = StreamMut::new(&mut blocks);
            let element = text(element);
            let group = u32::from(kind % 2 == 0);
            match kind {
                0..=4 => {
                    last += 1 + number % 3;
                    stream.push(id(last), &[&element, b"value"]);
                    model.insert(last, element);
                }
                5 => prop_assert_eq!(stream.remove(id(number)), model.remove(&number).is_some()),
                6 => {
                    stream.remove_first(element.len() % 3);
                    (0..element.len() % 3).for_each(|_| drop(model.pop_first()));
                }
                7 | 8 => {
                    let of = names[group as usize];
                    let mut known = stream.view().group(of).unwrap();
                    let consumer = stream.note_seen((of, &mut known), &name, number, number % 2 == 0);
                    let had = Pending { consumer, since: number, count: 1 };
                    stream.set_pending(group, id(number), had);
                    pending.insert((group, number), had);
                }
                9 | 10 => {
                    let was_there = pending.remove(&(group, number)).is_some();
                    prop_assert_eq!(stream.done(group, id(number)), was_there);
                }
                _ => {
                    let consumer = stream.view().consumer(group, &name).map(|it| it.number);
                    let before = pending.len();
                    pending.retain(|(of, _), it| *of != group || Some(it.consumer) != consumer);
                    prop_assert_eq!(stream.remove_consumer(group, &name), before - pending.len());
                }
            }
            let view = stream.view();
            prop_assert_eq!((view.len(), view.is_empty()), (model.len(), model.is_empty()));
            prop_assert_eq!(view.head().last, if last == 0 { EntryId::default() } else { id(last) });
            let behind = model.range(number..).next().map(|(number, _)| id(*number));
            prop_assert_eq!(view.from(id(number)).next().map(|(id, _)| id), behind);
            let of = pending.range((group, 0)..=(group, u64::MAX));
            prop_assert_eq!(view.pending_len(group), of.count());
            blocks.check(&[placed(Layout::Text)]);
        }
        let mut stream = StreamMut::new(&mut blocks);
        let all = model.iter().map(|(number, element)| (id(*number), &element[..]));
        let first = |(id, entry)| (id, texts(entry).next().unwrap());
        prop_assert!(stream.view().from(EntryId::default()).map(first).eq(all.clone()));
        prop_assert!(stream.view().up_to(EntryId::LAST).map(first).eq(all.rev()));
        for group in 0..2 {
            let own = pending.iter().filter(|((of, _), _)| *of == group);
            let own = own.map(|((_, number), pending)| (id(*number), *pending));
            prop_assert!(stream.view().pending(group, EntryId::default()).eq(own));
        }
        prop_assert!(stream.remove_group(b"one") && !stream.remove_group(b"one"));
        prop_assert_eq!((stream.view().pending_len(0), stream.view().len()), (0, model.len()));
    }
}

#[test]
fn a_large_set_is_dense_and_changes_by_a_few_bytes() {
    let mut blocks = ReplicatedBlocks::default();
    let name = |number: u32| format!("member:{number:05}");
    let mut largest_change = 0;
    for number in 0..50_000 {
        assert!(SetMut::new(&mut blocks, SEED).add(name(number).as_bytes()));
        if number % 100 == 0 {
            blocks.check(&[]);
        } else if number % 100 == 1 {
            largest_change = blocks.check(&[]).max(largest_change);
        }
    }
    blocks.check(&[hashed(Layout::Text, 1)]);
    assert!(largest_change < 4_000, "a split sends at most a leaf: {largest_change}");
    let set = SetRef::new(blocks.own.view(), SEED);
    assert!(set.has(b"member:00007") && !set.has(b"member:50000"));
    let bytes = blocks.own.view().bytes();
    assert!(bytes < 50_000 * 15, "{bytes}");

    // A member that exists throughout the scan is returned, whatever else is added or removed.
    let mut cursor = 0;
    let mut met = std::collections::BTreeSet::new();
    let mut steps = 0;
    loop {
        let scanned = SetRef::new(blocks.own.view(), SEED).scan(cursor, 100);
        met.extend(scanned.items.iter().map(|member| member.to_vec()));
        cursor = scanned.cursor;
        assert!(cursor < 1 << 48);
        if cursor == 0 {
            break;
        }
        for number in (25_000..50_000).skip(steps * 100).take(100) {
            let mut set = SetMut::new(&mut blocks, SEED);
            assert!(set.remove(name(number).as_bytes()) && set.add(&text(number)));
        }
        steps += 1;
    }
    assert!((0..25_000).all(|number| met.contains(name(number).as_bytes())));
    for number in 0..50_000 {
        SetMut::new(&mut blocks, SEED).remove(name(number).as_bytes());
        SetMut::new(&mut blocks, SEED).remove(&text(number));
    }
    assert!(SetRef::new(blocks.own.view(), SEED).is_empty());
    blocks.check(&[]);
}

/// A sorted set covers both orders of leaves: by hash, like hashes and sets, and by position, like
/// lists.
#[test]
fn a_sorted_set_of_a_million_members_behaves_like_a_map() {
    const MEMBERS: u32 = 1_000_000;
    let mut blocks = ReplicatedBlocks::default();
    let mut model = vec![None; MEMBERS as usize];
    for step in 0..3 * MEMBERS {
        let drawn = xxhash_rust::xxh3::xxh3_64(&step.to_le_bytes());
        let any = u32::try_from(drawn >> 32).unwrap() % MEMBERS;
        // Add all members; then add, remove or rescore random ones; then remove all.
        let (member, stays) = match step / MEMBERS {
            0 => (step, true),
            1 => (any, drawn.is_multiple_of(2)),
            _ => (step % MEMBERS, false),
        };
        let name = member.to_be_bytes();
        let known = &mut model[member as usize];
        let mut sorted = SortedMut::new(&mut blocks, SEED);
        let score = f64::from(any ^ step);
        if stays {
            assert_eq!(sorted.put(&name, score), known.replace(score));
        } else {
            assert_eq!(sorted.remove(&name), known.take());
        }
        if (step + 1).is_multiple_of(MEMBERS / 2) {
            assert_eq!(sorted.view().len(), model.iter().flatten().count());
            assert!(sorted.view().from(0).map(|(name, score)| (score, name)).is_sorted());
            blocks.check(&[placed(Layout::Ranked), hashed(Layout::Scored, 4)]);
        }
    }
}

#[test]
fn a_queue_stays_dense() {
    let mut blocks = ReplicatedBlocks::default();
    let job = |number: u32| [format!("{number:06}").as_bytes(), &[b'j'; 94]].concat();
    (0..10_000).for_each(|number| ListMut::new(&mut blocks).push_back(&job(number)));
    for number in 0..30_000 {
        let mut list = ListMut::new(&mut blocks);
        assert_eq!(list.view().from(0).next(), Some(&job(number)[..]));
        list.remove(0, 1);
        list.push_back(&job(number + 10_000));
    }
    blocks.check(&[placed(Layout::Text)]);
    let bytes = blocks.own.view().bytes();
    assert!(bytes < 10_000 * 102, "{bytes}");
    assert!(blocks.own.count() < 600, "{}", blocks.own.count());
}

#[test]
fn damaged_bytes_are_read_without_a_panic() {
    let mut blocks = OwnBlocks::default();
    for number in 0..2_000 {
        SortedMut::new(&mut blocks, SEED).put(&text(number), f64::from(number));
    }
    for at in 0..300 {
        let mut damaged = blocks.clone();
        let block = at % damaged.0.len();
        damaged.0[block].iter_mut().skip(at % 11).step_by(7).for_each(|byte| *byte ^= 0x5a);
        damaged.0[block].truncate(at * 3);
        let sorted = SortedRef::new(damaged.view(), SEED);
        let _any = (sorted.len(), sorted.rank(&text(5)), sorted.position(Bound::Score(7.0)));
        sorted.from(100).take(5_000).count();
        sorted.before(100).take(5_000).count();
        sorted.scan(0, 10_000);
        let mut sorted = SortedMut::new(&mut damaged, SEED);
        sorted.put(b"new", 5.5);
        sorted.remove(&text(6));
    }
}

#[test]
fn many_elements_are_removed_at_once() {
    let mut blocks = ReplicatedBlocks::default();
    let mut list = ListMut::new(&mut blocks);
    for number in 0..5_000_u32 {
        list.push_back(&number.to_le_bytes());
    }
    let odd: Vec<usize> = (0..5_000).rev().filter(|position| position % 2 == 1).collect();
    list.remove_all(&odd);
    let left: Vec<u32> =
        list.view().from(0).map(|it| u32::from_le_bytes(it.try_into().unwrap())).collect();
    assert!(left.iter().copied().eq((0..5_000).step_by(2)));
    assert!(blocks.check(&[]) > 0);
}

#[test]
fn a_scan_returns_each_member_once_while_members_are_removed() {
    for (count, kept_every) in [(3_000_u32, 2), (3_000, 9), (200, 50)] {
        let mut blocks = OwnBlocks::default();
        let mut set = SortedMut::new(&mut blocks, SEED);
        for member in 0..count {
            set.put(&member.to_be_bytes(), 1.0);
        }
        let (mut cursor, mut seen) = (0, 0);
        while cursor != 0 || seen == 0 {
            let page = set.view().scan(cursor, 10);
            cursor = page.cursor;
            let names: Vec<_> = page.items.iter().map(|(name, _)| name.to_vec()).collect();
            for name in names {
                seen += 1;
                if seen % kept_every != 0 {
                    set.remove(&name);
                }
            }
        }
        assert_eq!(seen, count);
    }
}

#[test]
fn the_index_of_a_group_agrees_with_its_pending_entries() {
    let id = |millis: u64| EntryId { millis, number: 0 };
    let mut blocks = ReplicatedBlocks::default();
    let mut stream = StreamMut::new(&mut blocks);
    for name in [b"a", b"b"] {
        stream.add_group(name, EntryId::default(), None);
    }
    stream.push(id(1), &[b"f", b"v"]);
    for step in 0..3_000_u32 {
        let group = step % 2;
        let entry = id(u64::from(step * 7 % 997));
        if step % 11 == 0 {
            stream.done(group, entry);
        } else {
            stream.set_pending(group, entry, Pending { consumer: step % 5, since: 0, count: step });
        }
        stream.index_if_long(group);
        let view = stream.view();
        if step % 101 == 0 {
            let all = || view.pending(group, EntryId::default());
            let own = |consumer| all().filter(move |(_, it)| it.consumer == consumer);
            let counts = (0..5).map(|it| (it, own(it).count())).filter(|(_, count)| *count > 0);
            assert!(view.pending_counts(group).into_iter().eq(counts));
            assert!((0..5).all(|it| view.pending_of(group, it, EntryId::default()).eq(own(it))));
            assert_eq!(view.last_pending(group), all().last().map(|(id, _)| id));
            assert_eq!((view.pending_len(group), view.len()), (all().count(), 1));
        }
    }
    let pending = stream.view().pending_len(0) + stream.view().pending_len(1);
    let records =
        |blocks: &ReplicatedBlocks| Sequence::new(blocks.view(), placed(Layout::Text)).len();
    assert_eq!(records(&blocks), 4 + 2 * pending, "both groups have an index");
    let mut stream = StreamMut::new(&mut blocks);
    stream.remove_group(b"a");
    for millis in 0..997 {
        stream.done(1, id(millis));
    }
    assert_eq!(records(&blocks), 3, "the metadata, a group and an entry are left");
    blocks.check(&[placed(Layout::Text)]);
}
