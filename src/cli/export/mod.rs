//! `export`: writes the keys and function libraries of the whole cluster to an RDB file.
//!
//! The export is an ordinary client of one node's client port, so it works with nodes of any
//! release. Each value is read atomically with its expiry, unless it is large. The file is not a
//! snapshot of one instant: it has every key that exists throughout the export, as `SCAN` does.
//!
//! | file | purpose |
//! |---|---|
//! | `databases` | finds the databases with keys, and scans them |
//! | `keys` | fetches the values that the scan has omitted, and writes `DUMP` payloads |
//! | `large`, `large_stream` | read a large value in pieces |
//! | `pages` | sizes and fetches those pieces |
//! | `stream_sizes` | encodes a stream for the chosen server |
//! | `source` | sends commands, and retries them during a failover |
//! | `recent` | removes the duplicates of a scan |
//! | `file` | the output, which appears only when it is complete |
//! | `partial` | temporary files, and the removal of abandoned ones |
//! | `rotation` | keeps earlier backups under dated names |

mod databases;
mod file;
mod keys;
mod large;
mod large_stream;
mod pages;
mod partial;
mod recent;
mod rotation;
mod source;
mod stream_sizes;

use std::convert::identity;
use std::path::PathBuf;
use std::time::Duration;

use chickadee_base::resp::Reply;
use chickadee_base::types::{ByteSize, Db};
use chickadee_command::rdb::format::OP_FUNCTION;
use chickadee_command::rdb::write::{Dialect, SizeEncoding, put_string};
use chickadee_system::runtime::tasks::Latch;
use clap::ValueEnum;
use file::ExportFile;
use indicatif::ProgressBar;
use rotation::Rotation;
use source::{ReadError, Source};

use crate::cli::admin_client::AdminClient;
use crate::cli::copies::RingMembers;
use crate::cli::failure::Failure;
use crate::cli::output::{self, Output, Page};
use crate::cli::serve::one_signal;
use crate::cli::{args, data};

/// The RDB version of Redis 8.8.
const VERSION_COMPACT_SIZES: u16 = 14;

/// The arguments of `export`.
#[derive(Debug, clap::Args)]
pub(super) struct ExportArgs {
    /// The file to write, readable by its owner only; an existing one is replaced at the end.
    /// `-` is stdout, by way of a temporary file in `$TMPDIR`
    #[arg(value_name = "FILE.rdb")]
    file: PathBuf,
    /// Keep this many backups: earlier ones get their date in the name, and an export without keys
    /// displaces none
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u16).range(1..))]
    keep: Option<u16>,
    /// How to write hash fields that have an expiry
    #[arg(long, value_enum, default_value_t = FieldExpiry::Redis)]
    field_expiry: FieldExpiry,
    /// How to write the few stream values on which servers disagree; by default `compact`, and
    /// `padded` with `--field-expiry drop`
    #[arg(long, value_enum)]
    stream_encoding: Option<StreamEncoding>,
    /// How long to wait for keys that no node serves
    #[arg(long, default_value = "20s", value_parser = args::span)]
    timeout: Duration,
}

impl ExportArgs {
    fn is_for_stdout(&self) -> bool {
        self.file.as_os_str() == "-"
    }
}

/// The ways to write the expiry of a hash field. Redis and Valkey cannot read each other's
/// encoding.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum FieldExpiry {
    /// For Redis 7.4 and later.
    Redis,
    /// For Valkey 9 and later.
    Valkey,
    /// For any server: the fields stay, and never expire.
    Drop,
}

/// The ways to write a field or value of a stream that has 16,378 or 2,097,146 bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum StreamEncoding {
    /// For Redis from 8.8 and Valkey from 9.1.
    Compact,
    /// For earlier servers.
    Padded,
}

/// A running export.
struct Export {
    source: Source,
    file: ExportFile,
    /// The dialect of hashes with expiring fields.
    dialect: Dialect,
    sizes: SizeEncoding,
    /// Whether to try `DUMPSCAN` instead of `SCAN`.
    scans_values: bool,
    counts: Counts,
    progress: ProgressBar,
}

/// What an export has written.
#[derive(Clone, Copy, Debug, Default)]
struct Counts {
    keys: u64,
    databases: u64,
    /// The highest database with keys.
    last_database: Db,
    libraries: u64,
    /// Hashes that have fields with an expiry.
    expiring_hashes: u64,
    /// Values that were read in pieces.
    large_values: u64,
    /// Streams whose encoding suits only some servers.
    specific_streams: u64,
}

/// Runs `export`. A signal ends it as a failure does: no output file is created.
pub(super) async fn export(
    admin_client: &AdminClient,
    args: &ExportArgs,
    output: Output,
) -> Result<(), Failure> {
    if args.is_for_stdout() && args.keep.is_some() {
        return Err(Failure::Usage("--keep needs a file, not stdout".to_owned()));
    }
    let progress = ProgressBar::new_spinner();
    let page = tokio::select! {
        biased;
        signal = one_signal() => Err(signal.map_or_else(identity, Failure::Signal)),
        page = write_with_retry(admin_client, args, &progress) => page,
    };
    progress.finish_and_clear();
    let page = page?;
    if args.is_for_stdout() {
        output::note(&format!("Keys exported: {}.", page.json["keys"]));
        return Ok(());
    }
    output.page(&page)
}

/// Writes the file. If the volume is full, removes the backups beyond `--keep`, and starts again.
async fn write_with_retry(
    admin_client: &AdminClient,
    args: &ExportArgs,
    progress: &ProgressBar,
) -> Result<Page, Failure> {
    loop {
        let full = Latch::new();
        let written = write_file(admin_client, args, progress, full.clone()).await;
        let Some(keep) = args.keep.filter(|_| written.is_err() && full.is_open()) else {
            return written;
        };
        if !has_keys(admin_client, args.timeout).await? {
            output::note("The cluster has no keys, so the earlier backups are unchanged.");
            return written;
        }
        let removed = Rotation::new(&file::target_of(&args.file), keep).make_room()?;
        if removed.is_empty() {
            output::note("The volume needs room for one backup more than `--keep`.");
            return written;
        }
        for path in removed {
            output::note(&format!("Removed from the full volume: {}", path.display()));
        }
    }
}

async fn has_keys(admin_client: &AdminClient, timeout: Duration) -> Result<bool, Failure> {
    let mut source = Source::new(data::connect(admin_client, Db::default()).await?, timeout);
    for db in source.databases().await? {
        source.select(db).await?;
        if matches!(source.call(&[b"DBSIZE"]).await?, Reply::Integer(1..)) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Reports a complete export to the cluster, for its metric. The file is good even if that fails.
async fn report_completion(source: &mut Source, args: &ExportArgs) {
    let kind = if args.keep.is_some() { b"backup" } else { b"single" };
    let reported = source.call(&[b"CLIENT", b"SETINFO", b"EXPORTED", kind]).await;
    if let Err(failure) = reported.map_err(Failure::from)
        && let Some(why) = failure.message()
    {
        output::note(&format!("Warning: the cluster has not recorded this export: {why}"));
    }
}

async fn write_file(
    admin_client: &AdminClient,
    args: &ExportArgs,
    progress: &ProgressBar,
    full: Latch,
) -> Result<Page, Failure> {
    let file = if args.is_for_stdout() {
        ExportFile::for_stdout()?
    } else {
        ExportFile::create(&args.file, full)?
    };
    let members = RingMembers::fetch(admin_client).await?;
    let source = Source::new(data::connect(admin_client, Db::default()).await?, args.timeout);
    let dialect = match args.field_expiry {
        FieldExpiry::Redis => Dialect::Redis,
        FieldExpiry::Valkey => Dialect::Valkey,
        FieldExpiry::Drop => Dialect::Common,
    };
    let sizes = match (args.stream_encoding, dialect) {
        (Some(StreamEncoding::Padded), _) | (None, Dialect::Common) => SizeEncoding::Padded,
        (Some(StreamEncoding::Compact) | None, _) => SizeEncoding::Compact,
    };
    let progress = progress.clone();
    let counts = Counts::default();
    let mut export = Export { source, file, dialect, sizes, scans_values: true, counts, progress };
    export.write_libraries().await?;
    for db in export.source.databases().await? {
        export.write_database(db).await?;
    }
    members.check_copies(admin_client, args.timeout, "Export").await?;
    let Export { mut source, mut file, counts, progress, .. } = export;
    let version = counts.version(dialect, sizes);
    let bytes = file.finish(version)?;
    progress.finish_and_clear();
    for note in counts.notes(dialect, sizes).into_iter().chain(members.note()) {
        output::note(&note);
    }
    let mut page = counts.page(args, version, bytes);
    let is_written = deliver(file, args.keep, counts).await?;
    if is_written {
        report_completion(&mut source, args).await;
    }
    page.json["written"] = is_written.into();
    Ok(page)
}

/// Publishes a finished file. Returns `false` if it was discarded to protect the backups.
async fn deliver(file: ExportFile, keep: Option<u16>, counts: Counts) -> Result<bool, Failure> {
    let Some(keep) = keep else { return file.publish().await.map(|()| true) };
    let rotation = Rotation::new(file.target(), keep);
    let is_wanted = counts.keys > 0 || rotation.backups()?.is_empty();
    if is_wanted {
        rotation.set_aside()?;
        file.publish().await?;
        rotation.prune()?;
    } else {
        output::note("No file was written, and the earlier backups are unchanged.");
    }
    for note in rotation.notes()? {
        output::note(&note);
    }
    Ok(is_wanted)
}

impl Export {
    async fn write_libraries(&mut self) -> Result<(), ReadError> {
        let listed = self.source.call(&[b"FUNCTION", b"LIST", b"WITHCODE"]).await?;
        for library in source::array(listed)? {
            let code = source::bulk(source::field(&source::array(library)?, "library_code")?)?;
            self.file.buffer().push(OP_FUNCTION);
            put_string(self.file.buffer(), &code);
            self.file.spill()?;
            self.counts.libraries += 1;
        }
        Ok(())
    }
}

impl Counts {
    /// Returns the version of the file. Where possible, it makes a server refuse a file that it
    /// would misread.
    fn version(self, dialect: Dialect, sizes: SizeEncoding) -> u16 {
        let has_compact_sizes = self.specific_streams > 0 && sizes == SizeEncoding::Compact;
        if has_compact_sizes && dialect == Dialect::Redis {
            VERSION_COMPACT_SIZES
        } else if has_compact_sizes || self.expiring_hashes > 0 {
            dialect.version()
        } else {
            Dialect::Common.version()
        }
    }

    /// Returns what the user has to know about the file.
    fn notes(self, dialect: Dialect, sizes: SizeEncoding) -> Vec<String> {
        let mut notes = Vec::new();
        if self.keys == 0 {
            notes.push("Warning: the cluster has no keys, so the export is empty.".to_owned());
        }
        if self.last_database.get() >= Db::COUNT {
            notes.push(format!(
                "The file needs at least {} databases: set `databases` in Redis, or \
                 `client.databases` in Chickadee.",
                self.last_database.get() + 1
            ));
        }
        if self.expiring_hashes > 0 {
            let consequence = match dialect {
                Dialect::Common => "These fields never expire in the file.",
                Dialect::Redis => {
                    "The file needs Redis 7.4 or later. For other servers, export with \
                     `--field-expiry valkey` or `--field-expiry drop`."
                }
                Dialect::Valkey => "The file needs Valkey 9 or later.",
            };
            let count = self.expiring_hashes;
            notes.push(format!("Hashes with expiring fields: {count}. {consequence}"));
        }
        if self.specific_streams > 0 {
            let servers = match (sizes, dialect) {
                (SizeEncoding::Padded, _) => "Redis before 8.8 or Valkey before 9.1",
                (SizeEncoding::Compact, Dialect::Redis) => "Redis 8.8 or later",
                (SizeEncoding::Compact, Dialect::Valkey) => "Valkey 9.1 or later",
                (SizeEncoding::Compact, Dialect::Common) => "Redis 8.8, Valkey 9.1 or later",
            };
            notes.push(format!(
                "Streams that servers encode differently: {}. The file needs {servers}. Other \
                 servers refuse it or crash: choose them with `--stream-encoding` and \
                 `--field-expiry`.",
                self.specific_streams
            ));
        }
        if self.large_values > 0 {
            notes.push(format!(
                "Large values: {}. They were read in pieces, so they may contain \
                 only some of the changes made while they were read.",
                self.large_values
            ));
        }
        notes
    }

    fn page(self, args: &ExportArgs, version: u16, bytes: u64) -> Page {
        let json = serde_json::json!({
            "file": args.file.to_string_lossy(),
            "rdb_version": version,
            "bytes": bytes,
            "keys": self.keys,
            "databases": self.databases,
            "libraries": self.libraries,
            "hashes_with_field_expiry": self.expiring_hashes,
            "values_read_in_pieces": self.large_values,
            "server_specific_streams": self.specific_streams,
        });
        let counts = [self.keys, self.databases, self.libraries].map(|count| count.to_string());
        let row = counts.into_iter().chain([ByteSize(bytes).to_string()]).collect();
        Page { json, head: &["KEYS", "DATABASES", "LIBRARIES", "SIZE"], rows: vec![row] }
    }
}
