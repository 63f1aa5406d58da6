//! Reads values from the source. A group of reads can be made at one instant, together with the
//! source's replication offset.

use std::collections::BTreeMap;
use std::ops::Range;

use chickadee_base::resp::Reply;
use chickadee_base::types::WallMillis;

use crate::cli::connection::error_text;
use crate::cli::failure::Failure;
use crate::cli::import::batch::SourceKey;
use crate::cli::import::job::{Fetched, Job};
use crate::cli::import::lineage::FAILOVER_TIMEOUT;
use crate::cli::import::replies::info_field;
use crate::cli::import::source::{Pipeline, Source};
use crate::cli::import::target::RETRY_INTERVAL;

/// The reason why a group under `WATCH` has no result.
const CHANGED: &str = "the key changes whenever it is read";

/// The errors after which a read may succeed later.
const TEMPORARY: [&str; 5] = ["CLUSTERDOWN", "LOADING", "MASTERDOWN", "BUSY ", CHANGED];

/// A warning names a key whose `DUMP` has had at least `LARGE_BYTES` for `LARGE_FETCHES` times.
const LARGE_BYTES: usize = 1 << 20;
const LARGE_FETCHES: u64 = 3;

/// How the reads of a group are kept apart from the source's writes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Isolation {
    None,
    Transaction,
    /// An empty transaction after the reads confirms that no key has changed. Redis 7.0 refuses all
    /// commands in a transaction while it is out of memory.
    Watch,
}

/// A command that reads one key.
pub(super) struct Read<'k> {
    pub(super) key: &'k SourceKey,
    pub(super) args: Vec<&'k [u8]>,
}

/// The results of a group of reads.
pub(super) struct Group<T> {
    pub(super) values: Vec<T>,
    /// The source's replication offset at that moment; 0 unless an isolated read succeeded.
    pub(super) offset: u64,
}

/// The places of a group's replies in those of its pipeline.
struct Layout {
    all: Range<usize>,
    /// The replies to the reads, and then to `INFO`.
    reads: Vec<usize>,
}

pub(super) struct Fetcher<'a> {
    job: Job<'a>,
    isolation: Isolation,
    /// Whether the server lacks `PEXPIRETIME`, once that is known. The fallback, `PTTL`, is less
    /// exact, because its reply is relative to the moment at which the server runs it.
    needs_ttl: Option<bool>,
    large_fetches: BTreeMap<SourceKey, u64>,
}

impl<'a> Fetcher<'a> {
    pub(super) const fn new(job: Job<'a>, isolation: Isolation) -> Self {
        Self { job, isolation, needs_ttl: None, large_fetches: BTreeMap::new() }
    }

    /// Fetches the whole values of groups of keys.
    pub(super) async fn values(
        &mut self,
        source: &mut Source,
        groups: &[&[SourceKey]],
    ) -> Result<Vec<Group<Fetched>>, Failure> {
        if self.needs_ttl.is_none()
            && let Some(key) = groups.first().and_then(|group| group.first())
        {
            let reply = source.call(&[b"PEXPIRETIME", &key.name]).await?;
            let is_refusal =
                |error: String| error.starts_with("ERR") || error.starts_with("NOPERM");
            self.needs_ttl = Some(error_text(&reply).is_some_and(is_refusal));
        }
        let (expiry, origin) = match self.needs_ttl {
            Some(true) => (b"PTTL".as_slice(), self.job.clock.wall()),
            Some(false) | None => (b"PEXPIRETIME".as_slice(), WallMillis(0)),
        };
        let mut reads = Vec::new();
        for keys in groups {
            let both = keys.iter().flat_map(|key| {
                [b"DUMP".as_slice(), expiry].map(|name| Read { key, args: vec![name, &key.name] })
            });
            reads.push(both.collect());
        }
        let mut fetched = Vec::new();
        for (keys, group) in groups.iter().zip(self.read(source, &reads).await?) {
            let mut replies = group.values.into_iter();
            let mut next = || replies.next().unwrap_or(Reply::Null);
            let values = keys.iter().map(|key| self.state_of(key, [next(), next()], origin));
            fetched.push(Group { values: values.collect(), offset: group.offset });
        }
        Ok(fetched)
    }

    /// Interprets a key's `DUMP` and its expiry, which is in milliseconds after `origin`.
    fn state_of(&mut self, key: &SourceKey, replies: [Reply; 2], origin: WallMillis) -> Fetched {
        match (replies.iter().find_map(error_text), replies) {
            (Some(error), _) => Fetched::Refused(error),
            (None, [Reply::Null, _] | [_, Reply::Integer(-2)]) => Fetched::Absent,
            (None, [Reply::Bulk(dump), Reply::Integer(millis)]) => {
                if dump.len() >= LARGE_BYTES {
                    let count = self.large_fetches.entry(key.clone()).or_default();
                    *count += 1;
                    if *count == LARGE_FETCHES {
                        let cause =
                            "its writes cannot be replayed, so repeated DUMPs load the source";
                        self.job.report.warn(key, cause);
                    }
                }
                let expires_at = u64::try_from(millis).ok().map(|it| origin.saturating_add(it));
                Fetched::Value { dump, expires_at }
            }
            (None, _) => Fetched::Refused("unexpected reply to DUMP".to_owned()),
        }
    }

    /// Runs groups of reads, and returns one reply for each read. It retries while the source is
    /// unavailable, as a Redis Cluster is during a failover.
    pub(super) async fn read(
        &mut self,
        source: &mut Source,
        groups: &[Vec<Read<'_>>],
    ) -> Result<Vec<Group<Reply>>, Failure> {
        let deadline = self.job.clock.now() + FAILOVER_TIMEOUT;
        let mut done = BTreeMap::new();
        loop {
            let isolation = self.isolation;
            let mut pipeline = Pipeline::default();
            let mut layouts = Vec::new();
            for (index, reads) in groups.iter().enumerate().filter(|it| !done.contains_key(&it.0)) {
                layouts.push((index, isolation.encode(&mut pipeline, reads, source.is_cluster())));
            }
            let mut replies = source.exchange(&pipeline).await?;
            let mut obstacle = None;
            for (index, layout) in layouts {
                let group = isolation.decode(&layout, &mut replies);
                let is_full =
                    |error: &str| isolation == Isolation::Transaction && error.starts_with("OOM");
                let is_temporary = |error: &String| {
                    is_full(error) || TEMPORARY.iter().any(|it| error.starts_with(it))
                };
                if let Some(error) = group.values.iter().filter_map(error_text).find(is_temporary) {
                    if is_full(&error) {
                        self.isolation = Isolation::Watch;
                    }
                    obstacle = Some(error);
                } else {
                    done.insert(index, group);
                }
            }
            match obstacle {
                None => return Ok(done.into_values().collect()),
                Some(why) if self.job.clock.now() > deadline => return Err(source.failure(&why)),
                Some(_) => tokio::time::sleep(RETRY_INTERVAL).await,
            }
        }
    }
}

impl Isolation {
    fn encode(self, pipeline: &mut Pipeline, reads: &[Read<'_>], is_cluster: bool) -> Layout {
        let start = pipeline.count();
        let mut places = Vec::new();
        if self == Self::Transaction {
            pipeline.add(&[b"MULTI"]);
        }
        for Read { key, args } in reads {
            pipeline.select(key.db);
            match self {
                Self::Watch => pipeline.add(&[b"WATCH", &key.name]),
                // A master serves the keys of a half-moved slot only after this command.
                Self::None if is_cluster => pipeline.add(&[b"ASKING"]),
                Self::None | Self::Transaction => {}
            }
            places.push(pipeline.count());
            pipeline.add(args);
        }
        pipeline.select(0);
        if self != Self::None {
            places.push(pipeline.count());
            pipeline.add(&[b"INFO", b"replication"]);
            if self == Self::Watch {
                pipeline.add(&[b"MULTI"]);
            }
            pipeline.add(&[b"EXEC"]);
        }
        Layout { all: start..pipeline.count(), reads: places }
    }

    /// Takes the replies of a group. If the group has failed as a whole, each read gets the error.
    fn decode(self, layout: &Layout, replies: &mut [Reply]) -> Group<Reply> {
        let Range { start, end } = layout.all;
        let take = |reply: &mut Reply| std::mem::replace(reply, Reply::Null);
        let first_error = |replies: &[Reply]| replies[start..end].iter().find_map(error_text);
        let mut failure = None;
        if self != Self::None {
            let error = first_error(replies);
            match take(&mut replies[end - 1]) {
                Reply::Array(executed) => {
                    // Each result takes the place of its `QUEUED`.
                    for (queued, result) in replies[start + 1..end].iter_mut().zip(executed) {
                        *queued = result;
                    }
                }
                _ => failure = error.or_else(|| Some(CHANGED.to_owned())),
            }
        }
        let mut values: Vec<_> = layout.reads.iter().map(|at| take(&mut replies[*at])).collect();
        let info = values.pop_if(|_| self != Self::None);
        if let Some(why) = failure.or_else(|| first_error(replies)) {
            values.fill(Reply::error(why));
        }
        let offset = info.and_then(|info| info_field(&info, "master_repl_offset"));
        Group { values, offset: offset.unwrap_or(0) }
    }
}
