//! Recognizes the form of the files that are imported, and imports them accordingly.

use std::path::{Path, PathBuf};

use chickadee_command::rdb::{Record, read_file};
use chickadee_node::persist::provisional_file;
use chickadee_node::persist::snapshot_file::is_snapshot;

use crate::cli::failure::Failure;
use crate::cli::import::append_only::replay_commands;
use crate::cli::import::dataset::Dataset;
use crate::cli::import::input::{Input, shown};
use crate::cli::import::job::Job;
use crate::cli::import::manifest::{is_manifest, listed_files};
use crate::cli::import::snapshot::Snapshot;
use crate::cli::import::{node_snapshot, provisional};
use crate::cli::sources::machine;

/// The number of bytes by which the form of a file is recognized.
const HEAD_BYTES: usize = 1024;

/// The length of the mark that ends a replication snapshot, which `redis-cli --rdb -` passes on.
const MARK_BYTES: usize = 40;

/// Forms that are not imported: the offset of their signature, the signature, and the refusal.
const FOREIGN_FORMS: [(usize, &[u8], &str); 9] = [
    (0, b"\x28\xb5\x2f\xfd", "it is compressed: use `zstd -dc FILE | chickadee import -`"),
    (0, b"\xfd7zXZ", "it is compressed: use `xz -dc FILE | chickadee import -`"),
    (0, b"BZh", "it is compressed: use `bzip2 -dc FILE | chickadee import -`"),
    (0, b"\x04\x22\x4d\x18", "it is compressed: use `lz4 -dc FILE | chickadee import -`"),
    (0, b"\x1f\x8b", "it is compressed twice: use `gzip -dc FILE | chickadee import -`"),
    (0, b"PK\x03\x04", "it is a compressed zip archive: unpack it first"),
    (257, b"ustar", "it is a tar archive: unpack it first"),
    (0, b"\xff\xfe", "it was saved as UTF-16 text, which damages it: copy it as binary data"),
    (0, b"\xef\xbb\xbf", "it was saved as UTF-8 text, which damages it: copy it as binary data"),
];

const LACKS_LATER: &str = "the base of an append-only file lacks all later writes; if it is from an \
                           appendonlydir, import that folder";
const LACKS_EARLIER: &str =
    "this part of an append-only file lacks all earlier writes; import its appendonlydir";

pub(super) const ONLY_SNAPSHOTS: &str =
    "several files and --dry-run are only for snapshots of nodes";

/// The files of one import.
pub(super) enum Files {
    One(Input),
    /// The files of a manifest. All are opened at once, because a rewrite deletes them.
    Listed(Vec<Input>),
    /// Files that must be snapshots of nodes.
    Snapshots {
        inputs: Vec<Input>,
        is_dry_run: bool,
    },
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Form {
    Empty,
    Rdb,
    /// RDB data that a server wrote as the start of an append-only file.
    Base,
    Commands,
    NodeSnapshot,
    ProvisionalWrites,
}

impl Files {
    pub(super) fn open(paths: &[PathBuf], is_dry_run: bool) -> Result<Self, Failure> {
        let is_stdin = |path: &PathBuf| path == Path::new("-");
        let open = |path| if is_stdin(path) { Input::stdin() } else { Input::open(path) };
        let ([path], false) = (paths, is_dry_run) else {
            let inputs = paths.iter().map(open).collect::<Result<Vec<_>, _>>()?;
            if inputs.len() > 1 && inputs.iter().any(Input::is_pipe) {
                return Err(Failure::Usage("import a pipe or a folder on its own".to_owned()));
            }
            return Ok(Self::Snapshots { inputs, is_dry_run });
        };
        if is_stdin(path) || !path.is_dir() && !is_manifest(path) {
            return open(path).map(Self::One);
        }
        let unreadable = |why| Failure::Failed(format!("cannot read {}: {why}", shown(path)));
        let paths = listed_files(path).map_err(unreadable)?;
        paths.iter().map(|path| Input::open(path)).collect::<Result<_, _>>().map(Self::Listed)
    }

    pub(super) async fn import(&mut self, job: Job<'_>) -> Result<(), Failure> {
        let mut dataset = Dataset::new(job.report, job.clock.wall(), machine().total_memory.0 / 2);
        match self {
            Self::One(input) => {
                let (form, is_replayed) = examine(job, input).await.map_err(untouched)?;
                if form == Form::NodeSnapshot {
                    return node_snapshot::import(job, std::slice::from_mut(input), false).await;
                } else if form == Form::ProvisionalWrites {
                    return provisional::import(job, input, false).await;
                }
                job.nodes.announce_replacement(job.report);
                if !is_replayed {
                    warn_of_part(job, input, form, false);
                    return stream(job, input).await;
                }
                let has_commands =
                    replay(job, input, form, &mut dataset).await.map_err(untouched)?;
                warn_of_part(job, input, form, has_commands);
            }
            Self::Snapshots { inputs, is_dry_run } => {
                let is_alone = inputs.len() == 1;
                for input in &mut *inputs {
                    let form = recognize(input).await.map_err(untouched)?;
                    if form == Form::ProvisionalWrites && is_alone {
                        return provisional::import(job, input, *is_dry_run).await;
                    } else if form != Form::NodeSnapshot {
                        return Err(Failure::Usage(format!("{}: {ONLY_SNAPSHOTS}", input.name())));
                    }
                }
                return node_snapshot::import(job, inputs, *is_dry_run).await;
            }
            Self::Listed(inputs) => {
                job.nodes.announce_replacement(job.report);
                for input in inputs {
                    let form = recognize(input).await.map_err(untouched)?;
                    replay(job, input, form, &mut dataset).await.map_err(untouched)?;
                }
            }
        }
        dataset.copy_to_cluster(job).await
    }
}

fn untouched(failure: Failure) -> Failure {
    match failure {
        Failure::Failed(why) => Failure::Failed(format!("{why}; nothing was imported")),
        other => other,
    }
}

/// Begins a pass over a file, and returns its form.
async fn recognize(input: &mut Input) -> Result<Form, Failure> {
    input.restart()?;
    let head = input.peek(HEAD_BYTES).await?;
    if head.is_empty() {
        return Ok(Form::Empty);
    } else if starts_with_command(head) {
        return Ok(Form::Commands);
    } else if head.starts_with(provisional_file::MARKER) {
        return Ok(Form::ProvisionalWrites);
    }
    let has = |at: usize, mark: &[u8]| head.get(at..).is_some_and(|it| it.starts_with(mark));
    if !has(0, b"REDIS0") && !has(0, b"VALKEY0") {
        let Ok(is_snapshot) = is_snapshot(head) else {
            return Err(input.failure(&"it is a snapshot of a later release: use that release"));
        };
        if is_snapshot {
            return Ok(Form::NodeSnapshot);
        } else if let Some((.., why)) = FOREIGN_FORMS.iter().find(|(at, mark, _)| has(*at, mark)) {
            return Err(input.failure(why));
        }
    }
    let mut form = Form::Rdb;
    let _the_whole_pass_reports_errors = read_file(head, &mut |record| {
        if let Record::Aux { name: b"aof-base" | b"aof-preamble", value: b"1" } = record {
            form = Form::Base;
        }
    });
    Ok(form)
}

fn starts_with_command(bytes: &[u8]) -> bool {
    let mut lines = bytes.split(|byte| *byte == b'\n');
    bytes.starts_with(b"#TS:")
        || bytes.starts_with(b"*") && lines.nth(1).is_some_and(|line| line.starts_with(b"$"))
}

/// Returns the form of a file, and whether it may have commands. The checksum of RDB data is at its
/// end, so this reads the data once to verify it, unless it comes from a pipe.
async fn examine(job: Job<'_>, input: &mut Input) -> Result<(Form, bool), Failure> {
    let form = recognize(input).await?;
    if form == Form::Empty {
        return Err(input.failure(&"it is empty"));
    } else if matches!(form, Form::NodeSnapshot | Form::ProvisionalWrites) {
        return Ok((form, false));
    } else if form == Form::Commands || input.is_pipe() {
        return Ok((form, form != Form::Rdb));
    }
    Snapshot::new(job, input.name(), "checking", input.length()).verify(input).await?;
    let has_commands = commands_follow(input).await?;
    input.restart()?;
    Ok((form, has_commands))
}

/// Returns whether commands follow the RDB data. Fails if other data does.
async fn commands_follow(input: &mut Input) -> Result<bool, Failure> {
    let rest = input.peek(HEAD_BYTES).await?;
    if rest.is_empty() || rest.len() == MARK_BYTES && rest.iter().all(u8::is_ascii_hexdigit) {
        Ok(false)
    } else if starts_with_command(rest) {
        Ok(true)
    } else {
        Err(input.failure(&"more bytes follow the end of the RDB data"))
    }
}

/// Warns if a file is only a part of an `appendonlydir`.
fn warn_of_part(job: Job<'_>, input: &Input, form: Form, has_commands: bool) {
    let name = input.name();
    if form == Form::Base && !has_commands || name.contains(".base.aof") {
        job.report.warn(&name, LACKS_LATER);
    } else if name.contains(".incr.aof") {
        job.report.warn(&name, LACKS_EARLIER);
    }
}

/// Writes RDB data to the cluster as it is read.
async fn stream(job: Job<'_>, input: &mut Input) -> Result<(), Failure> {
    let mut snapshot = Snapshot::new(job, input.name(), "importing", input.length());
    snapshot.import(input, &mut job.target()).await?;
    if commands_follow(input).await? {
        return Err(input.failure(&"the commands of this append-only file need a file, not a pipe"));
    }
    Ok(())
}

/// Applies one file to the dataset. Returns whether it had commands.
async fn replay(
    job: Job<'_>,
    input: &mut Input,
    form: Form,
    dataset: &mut Dataset<'_>,
) -> Result<bool, Failure> {
    if matches!(form, Form::Rdb | Form::Base) {
        Snapshot::new(job, input.name(), "reading", input.length()).load(input, dataset).await?;
        if !commands_follow(input).await? {
            return Ok(false);
        }
    }
    job.unless_stopped(replay_commands(job.report, input, dataset)).await??;
    Ok(true)
}
