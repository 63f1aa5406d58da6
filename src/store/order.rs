//! The order of eviction across shards: the queues of all shards act as one.
//!
//! A shard keeps its entries in fixed-size *pages*, which form FIFO queues. Each queue has one
//! clock for the whole store, which counts the bytes appended to that queue. S3-FIFO puts new
//! plain strings of this node's primary slots into a *small* queue, and those that are used again
//! into a *main* queue. Their other values are in two *ordered* queues, and entries of other slots
//! in the *replica* queue.
//!
//! A page records its queue's
//! clock as its *ticket*, so older pages have lower tickets. For each queue, every shard publishes
//! its oldest ticket and its *weight*, the bytes of its entries, so the next page to evict is found
//! without a lock: [`Seniority`], [`QueueShare`] and [`Aging`] pick the queue, and the lowest
//! ticket picks the shard.
//!
//! What a shard has published (its `Summary`) may be about a page out of date. That only guides the
//! choice: the chosen shard checks under its lock whether it can still do the chosen task. So all
//! atomics are relaxed.
//!
//! # Decision: all store shards evict as one queue
//!
//! Memory then follows demand: a write evicts from the shard with the oldest entries before it
//! takes its own lock. The price is a second lock for every eight entries.
//!
//! *Rejected:* a budget for each shard, which follows a growing value or a busy hash tag too
//! slowly. One age for a whole page, which can hold the headers of hundreds of large values.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};

use chickadee_base::types::queue_share::{QueueShare, Tier};

use super::aging::Aging;
use super::nominations::Nominations;
use super::queue::Queue;
use super::seniority::{CHECKPOINTS_PER_TURNOVER, Seniority, Tickets, Weights};
use crate::limits::STORE_SHARDS_MAX;

/// The small queue shrinks to 1/N of the evictable bytes while the debt `Order::spared` exceeds
/// `DEBT_PAGES`, which means that eviction finds hardly any unused entry in the main queue.
const SMALL_DIVISOR_IN_DEBT: u64 = 100;
/// Bytes of used entries that eviction may keep and move for each byte that it evicts. Any excess
/// accumulates as *debt*.
const MOVES_PER_EVICTION: u64 = 32;
/// The debt, in pages, above which `SMALL_DIVISOR_IN_DEBT` applies.
const DEBT_PAGES: u64 = 32;
/// The upper bound of `debt_per_use`: the bytes of the debt `Order::copied` for which eviction
/// disregards one use of an entry. An entry's *use count* rises when the entry is used, and falls
/// each time that eviction keeps it.
const DEBT_PER_USE_MAX: u64 = 32 << 20;
/// While the weight of the replica queue exceeds N times that of the other evictable queues
/// together, entries of those queues are evicted only as a last resort. Otherwise the writes of
/// other primaries could displace all entries of primary slots.
const REPLICA_RATIO_MAX: u64 = 8;
/// The number of passes over a queue after which the use count of every unpinned entry is zero.
const ROUNDS: u64 = 5;
const QUEUES: usize = Queue::EVICTABLE.len();
/// The ticket of an empty queue.
const NO_TICKET: u64 = u64::MAX;

const _: () = assert!(STORE_SHARDS_MAX <= u64::BITS as usize, "`started` needs a bit per shard");

/// The entries that a run of eviction may evict.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Scope {
    /// Entries of slots whose primary is this node, unless entries of replica slots have nearly
    /// displaced them.
    Primary,
    /// Entries of slots whose primary is another node.
    Replicas,
    /// Entries of slots whose primary is this node, even if few are left.
    LastResort,
}

/// The work that a shard does to free memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Task {
    /// Continues to empty a page, or to free the memory of removed data.
    Resume,
    /// Moves the live entries out of the shard's sparsest page, so that the page can be freed.
    Clean,
    /// Empties the oldest *segment* of a queue: a run of entries in one page that were appended at
    /// about the same time.
    Evict(Queue),
    /// Like `Evict` for the replica queue, and nominates the entries of replica slots.
    Nominate,
}

/// The bytes that an eviction *step* has handled. A step processes a bounded part of one page under
/// the shard's lock.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Tally {
    /// The weight of the evicted and the nominated entries.
    pub(super) evicted: usize,
    /// The weight of the entries that are temporarily exempt from eviction (*pinned*), such as the
    /// keys of the operation that needs the memory.
    pub(super) skipped: Skipped,
    /// The weight of the entries that stay because they were used.
    pub(super) spared: usize,
    /// The bytes that the spared entries take in their pages.
    pub(super) copied: usize,
}

/// The weight of the pinned entries that a run of eviction has met since it last evicted one.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Skipped {
    /// In the ordered queues.
    pub(super) ordered: u64,
    /// In the other queues.
    pub(super) other: u64,
}

/// The amount of memory that cleaning (see `Task::Clean`) would free in a shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Holes {
    None,
    /// Worth cleaning only if nothing can be evicted.
    Few,
    /// Worth cleaning before anything is evicted.
    Many,
}

/// The eviction state that a shard publishes. The arrays follow [`Queue::EVICTABLE`].
#[derive(Clone, Copy, Debug)]
pub(super) struct Summary {
    pub(super) tickets: [Option<u64>; QUEUES],
    pub(super) weights: [usize; QUEUES],
    /// An estimate of the bytes that evicting and cleaning everything would free.
    pub(super) reclaimable: usize,
    pub(super) holes: Holes,
    /// Whether the shard's replica queue may hold entries of slots whose primary is now this node.
    pub(super) has_inherited: bool,
}

/// A [`Summary`] in cache lines of its own.
#[derive(Debug, Default)]
#[repr(align(64))]
struct PublishedSummary {
    tickets: [AtomicU64; QUEUES],
    weights: [AtomicU64; QUEUES],
    reclaimable: AtomicU64,
    has_holes: AtomicBool,
    has_many_holes: AtomicBool,
    has_inherited: AtomicBool,
}

/// The shard with the lowest ticket so far.
#[derive(Clone, Copy, Debug)]
struct Oldest {
    ticket: u64,
    shard: Option<usize>,
}

impl Default for Oldest {
    fn default() -> Self {
        Self { ticket: NO_TICKET, shard: None }
    }
}

impl Oldest {
    const fn consider(&mut self, shard: usize, ticket: u64) {
        if ticket < self.ticket {
            *self = Self { ticket, shard: Some(shard) };
        }
    }
}

/// The summaries of all shards, combined.
#[derive(Debug, Default)]
pub(super) struct Survey {
    oldest: [Oldest; QUEUES],
    inherited: Oldest,
    weights: [u64; QUEUES],
    pub(super) reclaimable: u64,
    with_holes: Option<usize>,
    with_many_holes: Option<usize>,
}

impl Survey {
    pub(super) const fn weight(&self, queue: Queue) -> u64 {
        self.weights[queue.index()]
    }

    const fn ticket(&self, queue: Queue) -> u64 {
        self.oldest[queue.index()].ticket
    }

    pub(super) const fn primary_weights(&self) -> Weights {
        Weights {
            plain: self.weight(Queue::Small) + self.weight(Queue::Main),
            ordered: self.weight(Queue::Recent) + self.weight(Queue::Reused),
        }
    }

    pub(super) const fn primary_weight(&self) -> u64 {
        let Weights { plain, ordered } = self.primary_weights();
        plain + ordered
    }

    /// Returns the ordered queue that is examined next, unless both are empty or all pinned.
    fn next_ordered(&self, skipped: u64) -> Option<Queue> {
        let all = self.primary_weights().ordered;
        let [recent, reused] = [Queue::Recent, Queue::Reused].map(|queue| self.ticket(queue));
        // A short recent queue waits, but not for ever behind entries that stay in use.
        let may_shrink = 2 * self.weight(Queue::Recent) >= all
            || skipped > self.weight(Queue::Reused)
            || reused.saturating_sub(recent) > ROUNDS * all;
        let queue = if recent <= reused && may_shrink { Queue::Recent } else { Queue::Reused };
        (self.ticket(queue) != NO_TICKET && skipped <= ROUNDS * all).then_some(queue)
    }

    /// Returns the bytes of all entries that may be evicted.
    pub(super) const fn evictable(&self) -> u64 {
        self.primary_weight() + self.weight(Queue::Replica)
    }

    const fn is_displaced(&self) -> bool {
        self.primary_weight() * REPLICA_RATIO_MAX < self.weight(Queue::Replica)
    }

    /// Returns whether a run of eviction with [`Scope::Primary`] has entries to evict.
    pub(super) const fn has_primary_victims(&self) -> bool {
        self.inherited.shard.is_some() || self.primary_weight() > 0 && !self.is_displaced()
    }

    /// Returns the task that nominates entries, if it is the turn of the replica slots.
    fn nominate(&self, nominations: &Nominations) -> Option<(usize, Task)> {
        let replicas = self.weight(Queue::Replica);
        let is_due = self.is_displaced() || nominations.are_due(self.primary_weight(), replicas);
        let shard = self.oldest[Queue::Replica.index()].shard?;
        (is_due && nominations.have_capacity(replicas)).then_some((shard, Task::Nominate))
    }

    fn evict(&self, queue: Queue) -> Option<(usize, Task)> {
        self.oldest[queue.index()].shard.map(|shard| (shard, Task::Evict(queue)))
    }
}

/// Bytes of used entries that were spared, less [`MOVES_PER_EVICTION`] for each evicted byte.
#[derive(Debug, Default)]
struct Debt(AtomicU64);

impl Debt {
    fn get(&self) -> u64 {
        self.0.load(Relaxed)
    }

    fn settle(&self, spared: usize, evicted: usize) {
        let before = self.get();
        let after = (before + spared as u64).saturating_sub(evicted as u64 * MOVES_PER_EVICTION);
        // Another thread may overwrite this update. The debt then misses only one step's change.
        if after != before {
            self.0.store(after, Relaxed);
        }
    }
}

/// The state of eviction that all shards share.
#[derive(Debug)]
pub(super) struct Order {
    clocks: [AtomicU64; Queue::COUNT],
    shards: Box<[PublishedSummary]>,
    /// One bit for each shard that is emptying a page or has removed data whose memory is not freed
    /// yet.
    started: AtomicU64,
    /// The debt from the weight of spared entries. A high value shifts eviction to the small queue.
    spared: Debt,
    /// The debt from the bytes that were copied to keep spared entries. A high value makes eviction
    /// disregard uses, which bounds the search for a victim.
    copied: Debt,
    /// Whether the last task was for inherited entries: entries in the replica queue whose slot now
    /// has this node as its primary.
    took_inherited: AtomicBool,
    pub(super) share: QueueShare,
    pub(super) aging: Aging,
    seniority: Seniority,
    page_size: u64,
    limit: AtomicU64,
}

impl Order {
    pub(super) fn new(limit: u64, shards: usize, page_size: usize) -> Self {
        let empty = |_| PublishedSummary {
            tickets: [NO_TICKET; QUEUES].map(AtomicU64::new),
            ..PublishedSummary::default()
        };
        Self {
            clocks: Default::default(),
            shards: (0..shards).map(empty).collect(),
            started: AtomicU64::new(0),
            spared: Debt::default(),
            copied: Debt::default(),
            took_inherited: AtomicBool::new(false),
            share: QueueShare::default(),
            aging: Aging::default(),
            seniority: Seniority::default(),
            page_size: page_size as u64,
            limit: AtomicU64::new(limit),
        }
    }

    pub(super) fn set_limit(&self, limit: u64) {
        self.limit.store(limit, Relaxed);
    }

    fn debt_per_use(&self) -> u64 {
        (self.limit.load(Relaxed) / 2).clamp(1, DEBT_PER_USE_MAX)
    }

    /// Returns the clock of a queue.
    pub(super) fn ticket(&self, queue: Queue) -> u64 {
        self.clocks[queue.clock_index()].load(Relaxed)
    }

    /// Advances the clock of a queue, and returns its previous reading.
    pub(super) fn advance(&self, queue: Queue, bytes: usize) -> u64 {
        if queue == Queue::Small {
            self.seniority.note_written(bytes as u64);
        }
        self.clocks[queue.clock_index()].fetch_add(bytes as u64, Relaxed)
    }

    /// Makes the later entries of a queue begin a new segment. Returns a ticket above those of all
    /// present entries, and not above those of later ones.
    fn cut(&self, queue: Queue) -> u64 {
        self.clocks[queue.clock_index()].fetch_add(self.segment_span() + 1, Relaxed) + 1
    }

    fn cut_all(&self) -> Tickets {
        let [small, main, ordered] =
            [Queue::Small, Queue::Main, Queue::Recent].map(|it| self.cut(it));
        Tickets { small, main, ordered }
    }

    /// Returns the range of a queue's clock that one segment covers: twice the bytes that fill one
    /// page in every shard.
    pub(super) const fn segment_span(&self) -> u64 {
        2 * self.shards.len() as u64 * self.page_size
    }

    pub(super) fn publish(&self, shard: usize, summary: &Summary) {
        let published = &self.shards[shard];
        for index in Queue::EVICTABLE.map(Queue::index) {
            published.tickets[index].store(summary.tickets[index].unwrap_or(NO_TICKET), Relaxed);
            published.weights[index].store(summary.weights[index] as u64, Relaxed);
        }
        published.reclaimable.store(summary.reclaimable as u64, Relaxed);
        published.has_holes.store(summary.holes != Holes::None, Relaxed);
        published.has_many_holes.store(summary.holes == Holes::Many, Relaxed);
        published.has_inherited.store(summary.has_inherited, Relaxed);
        if summary.weights[Queue::Recent.index()] + summary.weights[Queue::Reused.index()] > 0 {
            // The cut of a checkpoint counts as progress too.
            let interval =
                self.limit.load(Relaxed) / CHECKPOINTS_PER_TURNOVER + self.segment_span();
            self.seniority.advance(self.ticket(Queue::Recent), interval, || self.cut_all());
        }
    }

    /// Returns one bit for each shard that has work for [`Task::Resume`].
    pub(super) fn started(&self) -> u64 {
        self.started.load(Relaxed)
    }

    pub(super) fn set_started(&self, shard: usize, is_started: bool) {
        if is_started {
            self.started.fetch_or(1 << shard, Relaxed);
        } else {
            self.started.fetch_and(!(1 << shard), Relaxed);
        }
    }

    /// Records the bytes that an eviction step has handled in a queue.
    pub(super) fn settle(&self, queue: Queue, tally: Tally) {
        self.spared.settle(tally.spared, tally.evicted);
        self.copied.settle(tally.copied, tally.evicted);
        if queue == Queue::Main {
            self.seniority.note_spared(tally.spared as u64);
        }
        if tally.evicted > 0 && matches!(queue, Queue::Small | Queue::Main) {
            self.share.note_eviction(queue.tier(), tally.evicted as u64);
            self.aging.note_eviction(tally.evicted as u64);
        }
    }

    /// Returns whether one use promotes an entry of the small queue. The debt keeps a write from
    /// waiting for the promotion of a whole cache that was read once.
    pub(super) fn promotes_early(&self) -> bool {
        self.share.promotes_early() && self.copied.get() < self.debt_per_use() / 2
    }

    /// Returns the use count up to which an entry is not spared. This bounds the search for a
    /// victim when all entries are in use.
    pub(super) fn disregarded_uses(&self) -> u64 {
        self.copied.get() / self.debt_per_use()
    }

    pub(super) fn survey(&self) -> Survey {
        let mut survey = Survey::default();
        for (shard, published) in self.shards.iter().enumerate() {
            for index in Queue::EVICTABLE.map(Queue::index) {
                survey.oldest[index].consider(shard, published.tickets[index].load(Relaxed));
                survey.weights[index] += published.weights[index].load(Relaxed);
            }
            survey.reclaimable += published.reclaimable.load(Relaxed);
            if published.has_holes.load(Relaxed) {
                survey.with_holes = Some(shard);
            }
            if published.has_many_holes.load(Relaxed) {
                survey.with_many_holes = Some(shard);
            }
            if published.has_inherited.load(Relaxed) {
                let ticket = published.tickets[Queue::Replica.index()].load(Relaxed);
                survey.inherited.consider(shard, ticket);
            }
        }
        survey
    }

    /// Chooses the next task and its shard; `None` if no shard has anything to clean, or to evict
    /// within `scope`.
    pub(super) fn choose(
        &self,
        scope: Scope,
        skipped: Skipped,
        nominations: &Nominations,
    ) -> Option<(usize, Task)> {
        let survey = self.survey();
        let clean = |shard: Option<usize>| shard.map(|shard| (shard, Task::Clean));
        let evict = || match scope {
            Scope::Replicas if skipped.other > ROUNDS * survey.weight(Queue::Replica) => None,
            Scope::Replicas => survey.evict(Queue::Replica),
            Scope::Primary | Scope::LastResort => {
                let is_spared = scope == Scope::Primary && survey.is_displaced();
                let own = self.choose_queue(&survey, skipped).filter(|_| !is_spared);
                survey.nominate(nominations).or_else(|| self.alternate(&survey, own))
            }
        };
        clean(survey.with_many_holes).or_else(evict).or_else(|| clean(survey.with_holes))
    }

    /// Like [`Self::choose`], for a policy that evicts nothing. The entries that an earlier policy
    /// has left in the queues are not visited.
    pub(super) fn choose_cleaning(&self) -> Option<(usize, Task)> {
        let survey = self.survey();
        survey.with_many_holes.or(survey.with_holes).map(|shard| (shard, Task::Clean))
    }

    /// Chooses among the queues of primary slots.
    fn choose_queue(&self, survey: &Survey, skipped: Skipped) -> Option<(usize, Task)> {
        let weights = survey.primary_weights();
        let plain = self.choose_plain(survey, skipped.other);
        let plain = plain.filter(|_| skipped.other <= ROUNDS * weights.plain);
        let Some(queue) = survey.next_ordered(skipped.ordered) else { return plain };
        let ordered = survey.evict(queue);
        if survey.inherited.shard.is_some() {
            // Inherited entries may be older. But if hardly any is a plain string, a write must
            // not wait until all of them have changed their queue.
            let is_urgent = self.disregarded_uses() > 0 && weights.ordered > weights.plain;
            return if is_urgent { plain.or(ordered) } else { plain };
        }
        self.seniority
            .forget_before(survey.ticket(Queue::Recent).min(survey.ticket(Queue::Reused)));
        let Some(older) = self.seniority.due(survey.ticket(queue), weights, || self.cut_all())
        else {
            return plain.or(ordered);
        };
        let senior = if survey.ticket(Queue::Small) < older.small {
            survey.evict(Queue::Small)
        } else if survey.ticket(Queue::Main) < older.main {
            // Few ordered entries are no reason to let a scan flush the main queue.
            survey.evict(Queue::Main).filter(|_| weights.are_ordered_abundant())
        } else {
            ordered
        };
        senior.or(plain).or(ordered)
    }

    /// Chooses between the small and the main queue.
    fn choose_plain(&self, survey: &Survey, skipped: u64) -> Option<(usize, Task)> {
        let small = survey.weight(Queue::Small);
        let all = survey.primary_weights().plain;
        if survey.inherited.shard.is_some() {
            // The unused entries among the inherited ones must go before any of the main queue.
            return survey.evict(Queue::Small).filter(|_| small * SMALL_DIVISOR_IN_DEBT >= all);
        }
        let main = survey.weight(Queue::Main);
        self.aging.advance(all, || self.cut(Queue::Main));
        let tier = self.share.choose([small, main]);
        let debt = self.spared.get();
        // Overdue entries that are in use free nothing, so they are examined a few at a time.
        let ages = debt == 0 && self.aging.is_overdue(survey.ticket(Queue::Main));
        let is_in_debt = debt > DEBT_PAGES * self.page_size;
        let small_first = tier == Tier::Small && !ages
            || is_in_debt && small * SMALL_DIVISOR_IN_DEBT >= all
            || skipped > main;
        let queues =
            if small_first { [Queue::Small, Queue::Main] } else { [Queue::Main, Queue::Small] };
        queues.into_iter().find_map(|queue| survey.evict(queue))
    }

    /// Alternates between the task `own` and the eviction of inherited entries (see
    /// `took_inherited`), if there may be any. They get only every second task because they may be
    /// few among the many entries of the replica queue, so that such a task may free little.
    fn alternate(&self, survey: &Survey, own: Option<(usize, Task)>) -> Option<(usize, Task)> {
        let Some(shard) = survey.inherited.shard else { return own };
        let took_inherited = self.took_inherited.fetch_xor(true, Relaxed);
        own.filter(|_| took_inherited).or(Some((shard, Task::Evict(Queue::Replica))))
    }
}
