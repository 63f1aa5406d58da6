//! Checks that the keyspace notifications of a source cover its writes.

use chickadee_base::resp::Reply;

use crate::cli::failure::Failure;
use crate::cli::import::replies::{calls_of, info_field, map_entry};
use crate::cli::import::report::Report;
use crate::cli::import::source::Source;

const SETTING: &[u8] = b"notify-keyspace-events";
const NEEDED: &str = "without PSYNC, --follow needs `notify-keyspace-events EA`";

/// The writes that cause no notification under any setting.
const SILENT_COMMANDS: [&str; 9] = [
    "flushall",
    "flushdb",
    "swapdb",
    "xack",
    "xclaim",
    "function|load",
    "function|delete",
    "function|flush",
    "function|restore",
];

/// Common writes of each class of notifications. Each causes an event whose name is in its list.
const CLASSES: [&[&str]; 7] = [
    &["del", "expire", "unlink", "pexpire"],
    &["set", "setex", "psetex", "mset", "incr", "incrby", "append"],
    &["hset", "hmset", "hincrby"],
    &["lpush", "rpush"],
    &["sadd"],
    &["zadd", "zincrby", "zincr"],
    &["xadd"],
];

/// The notifications of writes that a subscription has received.
#[derive(Clone, Copy, Default)]
pub(super) struct Notifications {
    count: u64,
    /// Whether an event of each of the [`CLASSES`] has arrived.
    classes: [bool; CLASSES.len()],
}

impl Notifications {
    pub(super) fn add(&mut self, event: &[u8]) {
        self.count += u64::from(!matches!(event, b"expired" | b"evicted"));
        for (has_arrived, names) in self.classes.iter_mut().zip(CLASSES) {
            *has_arrived |= names.iter().any(|name| name.as_bytes() == event);
        }
    }
}

/// The number of changes since the last save, in `INFO`.
const CHANGES: &str = "rdb_changes_since_last_save";

/// The evidence about one subscription. Call `sample`, read all notifications up to that moment,
/// and call `judge`.
pub(super) struct Coverage {
    /// Whether `CONFIG GET` shows the right setting.
    is_configured: bool,
    /// The two latest samples, the older one first.
    samples: [Sample; 2],
    /// Whether the source is known to have made no write.
    is_idle: bool,
    has_gap: bool,
    /// The reply to `INFO` at the start.
    first: Reply,
}

#[derive(Clone)]
struct Sample {
    info: Reply,
    /// The number of notifications of writes that were read before `info` was requested.
    notified: u64,
}

impl Coverage {
    pub(super) async fn start(source: &mut Source, report: &Report) -> Result<Self, Failure> {
        let is_configured = is_configured(source).await?;
        if !is_configured {
            report.warn(source.endpoint(), &format!("{NEEDED}; CONFIG cannot confirm it"));
        }
        let first = Sample { info: source.call(&[b"INFO", b"all"]).await?, notified: 0 };
        Ok(Self {
            is_configured,
            first: first.info.clone(),
            samples: [first.clone(), first],
            is_idle: true,
            has_gap: false,
        })
    }

    pub(super) async fn sample(
        &mut self,
        source: &mut Source,
        notified: Notifications,
    ) -> Result<(), Failure> {
        self.is_configured = self.is_configured && is_configured(source).await?;
        self.samples[0] =
            Sample { info: source.call(&[b"INFO", b"all"]).await?, notified: notified.count };
        self.samples.reverse();
        Ok(())
    }

    /// Reports the writes between the latest samples that were missed. Returns whether all writes
    /// so far appear to have arrived.
    pub(super) fn judge(
        &mut self,
        source: &Source,
        report: &Report,
        notified: Notifications,
    ) -> Result<bool, Failure> {
        let [before, after] = &self.samples;
        for command in SILENT_COMMANDS {
            if calls_of(&after.info, command) > calls_of(&before.info, command) {
                let subject = format!("{} at {}", command.to_uppercase(), source.endpoint());
                report.fail(&subject, "it causes no notification, so it needs PSYNC");
                self.has_gap = true;
            }
        }
        let [earlier, later] = [before, after].map(|it| info_field(&it.info, CHANGES));
        // A save resets the count, which can hide a write.
        let saves = [before, after].map(|it| info_field(&it.info, "rdb_last_save_time"));
        self.is_idle &= later.is_some() && later == earlier && saves[0] == saves[1];
        if !self.is_configured && later > earlier && notified.count == before.notified {
            return Err(source.failure(&format_args!("a write caused no notification; {NEEDED}")));
        }
        Ok(!self.has_gap
            && (self.is_configured || notified.count > 0)
            && self.unnotified_write(notified).is_none())
    }

    /// Returns a command that the source has run, although no event of its class has arrived.
    fn unnotified_write(&self, notified: Notifications) -> Option<&'static str> {
        let unproved = CLASSES
            .into_iter()
            .zip(notified.classes)
            .filter(|(_, has_arrived)| !has_arrived && !self.is_configured && !self.is_idle);
        unproved
            .flat_map(|(names, _)| names)
            .copied()
            .find(|name| calls_of(&self.samples[1].info, name) > calls_of(&self.first, name))
    }

    /// Fails if there may have been writes, and nothing shows that they cause notifications.
    pub(super) fn finish(&self, source: &Source, notified: Notifications) -> Result<(), Failure> {
        if let Some(command) = self.unnotified_write(notified) {
            let command = command.to_uppercase();
            return Err(source.failure(&format_args!("{command} caused no notification; {NEEDED}")));
        }
        if self.is_configured || self.is_idle || notified.count > 0 {
            return Ok(());
        }
        Err(source.failure(&format_args!("no notification has arrived; {NEEDED}")))
    }
}

/// Returns whether the source confirms the setting. Fails if the setting is wrong.
async fn is_configured(source: &mut Source) -> Result<bool, Failure> {
    match map_entry(&source.call(&[b"CONFIG", b"GET", SETTING]).await?, SETTING) {
        Some(classes) if classes.contains('A') && classes.contains(['E', 'K']) => Ok(true),
        Some(_) => Err(source.failure(&NEEDED)),
        None => Ok(false),
    }
}
