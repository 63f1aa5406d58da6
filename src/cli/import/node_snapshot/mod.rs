//! Imports the snapshot files of nodes. Their data is older than the cluster's, so no key of the
//! cluster is replaced or deleted.
//!
//! A first pass finds each file's age and floors: a flush during a save also covers the pieces that
//! were written before it. A pipe allows no such pass. The second pass writes the keys, from the
//! newest file to the oldest. Versions of different files are not compared, because the files may
//! come from different clusters.
//!
//! - `pieces`: finds the intact pieces of a file.
//! - `contents`: selects the live keys of a piece.
//! - `additions`: stores each key unless it exists.

mod additions;
mod contents;
mod pieces;

use std::cmp::Reverse;

use self::additions::Additions;
use self::contents::Contents;
use self::pieces::{Pieces, Section};
use crate::cli::failure::Failure;
use crate::cli::import::input::Input;
use crate::cli::import::job::Job;
use crate::cli::import::report::SnapshotSummary;

/// Imports snapshots whose first pass has begun. Damage in one file does not stop the others.
pub(super) async fn import(
    job: Job<'_>,
    inputs: &mut [Input],
    is_dry_run: bool,
) -> Result<(), Failure> {
    let mut files = Vec::new();
    for input in inputs {
        let mut file = SnapshotFile { job, input, contents: Contents::default() };
        if !file.input.is_pipe() {
            file.survey().await?;
        }
        files.push(file);
    }
    files.sort_by_key(|file| Reverse(file.contents.as_of()));
    let mut additions = (!is_dry_run).then(|| Additions::new(job));
    let mut damaged = Vec::new();
    for mut file in files {
        let summary = file.copy(additions.as_mut()).await?;
        if summary.is_damaged {
            damaged.push(summary.file.clone());
        }
        job.report.add_snapshot(summary);
    }
    if damaged.is_empty() {
        return Ok(());
    }
    let outcome = if is_dry_run { "can be" } else { "were" };
    let names = damaged.join(", ");
    Err(Failure::Failed(format!("{names}: damaged; only the intact parts {outcome} imported")))
}

struct SnapshotFile<'a> {
    job: Job<'a>,
    input: &'a mut Input,
    contents: Contents,
}

impl SnapshotFile<'_> {
    /// Makes the first pass. It leaves the report of damage to the second.
    async fn survey(&mut self) -> Result<(), Failure> {
        let mut pieces = Pieces::new(self.job, self.input, "checking");
        while let Some(section) = pieces.next().await? {
            self.contents.observe(&section);
        }
        self.input.restart()
    }

    /// Makes the second pass. Without `additions`, it only counts the keys.
    async fn copy(
        &mut self,
        mut additions: Option<&mut Additions<'_>>,
    ) -> Result<SnapshotSummary, Failure> {
        let Job { report, clock, .. } = self.job;
        let file = self.input.name().to_owned();
        let mut keys = 0;
        let mut is_damaged = false;
        let mut pieces = Pieces::new(self.job, self.input, "reading");
        while let Some(section) = pieces.next().await? {
            self.contents.observe(&section);
            match section {
                Section::Head(_) => {}
                Section::Piece(piece) => {
                    for key in self.contents.live_keys(&piece, &file, clock.wall(), report) {
                        keys += 1;
                        if let Some(additions) = &mut additions {
                            additions.add(key).await?;
                        }
                    }
                }
                Section::Damage { place, cause } => {
                    is_damaged = true;
                    report.fail(&place, cause);
                }
            }
        }
        if let Some(additions) = additions {
            additions.flush().await?;
        }
        let as_of = self.contents.as_of();
        Ok(SnapshotSummary { file, as_of, read_at: clock.wall(), keys, is_damaged })
    }
}
