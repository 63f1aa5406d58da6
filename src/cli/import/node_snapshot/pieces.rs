//! Finds the intact pieces of a snapshot file. `cluster/copies/recovery/snapshot.rs` has their
//! layout.
//!
//! The file may be the last copy of its keys. So after damage, the reader searches byte by byte for
//! the next piece with a valid checksum.

use bytes::{Buf, Bytes};
use chickadee_base::hlc;
use chickadee_base::types::{Db, Slot, Version, WallMillis};
use chickadee_node::persist::snapshot_file::{END_MARKER, Frame, SnapshotHead, read_head};
use chickadee_peer::wire::snapshot::Reader;
use indicatif::ProgressBar;

use crate::cli::failure::Failure;
use crate::cli::import::input::Input;
use crate::cli::import::job::Job;
use crate::cli::import::snapshot::Feed;

/// A longer piece is verified on the disk before it takes memory, as its length may be damaged.
const SMALL_PIECE_BYTES: usize = 1 << 20;

/// Enough bytes for a frame and the start of its piece, with all floors.
const START_BYTES: usize = 256;

/// A search verifies a long piece only if its time is this close to that of the previous one.
/// Otherwise each false candidate could make it read gigabytes.
const NEIGHBOUR_MILLIS: u64 = 3_600_000;

/// A part of a snapshot file.
pub(super) enum Section {
    Head(SnapshotHead),
    Piece(Piece),
    Damage { place: String, cause: &'static str },
}

/// The fields of a piece that precede its records.
pub(super) struct PieceHead {
    pub(super) slot: Slot,
    /// The clock up to which the copy was complete.
    pub(super) as_of: u64,
    pub(super) floors: Vec<(Option<Db>, Version)>,
}

impl PieceHead {
    fn read(reader: &mut Reader<'_>) -> Option<Self> {
        let slot = Slot::new(reader.u16().ok()?)?;
        let as_of = reader.u64().ok()?;
        let mut floors = Vec::new();
        for _ in 0..reader.u8().ok()? {
            let db = match reader.u8().ok()? {
                u8::MAX => None,
                number => Some(Db::from_number(number)?),
            };
            floors.push((db, reader.version().ok()?));
        }
        Some(Self { slot, as_of, floors })
    }
}

/// Records of one slot.
pub(super) struct Piece {
    pub(super) offset: u64,
    pub(super) head: PieceHead,
    body: Bytes,
}

impl Piece {
    pub(super) fn records(&self) -> Reader<'_> {
        let mut reader = Reader::new(&self.body);
        PieceHead::read(&mut reader).expect("the head was read from these bytes");
        reader
    }
}

/// One pass over a snapshot file.
pub(super) struct Pieces<'a> {
    job: Job<'a>,
    input: &'a mut Input,
    progress: ProgressBar,
    /// The time of the latest head or piece.
    latest: WallMillis,
    is_finished: bool,
}

impl<'a> Pieces<'a> {
    pub(super) fn new(job: Job<'a>, input: &'a mut Input, activity: &str) -> Self {
        let progress = job.report.progress(format!("{activity} {}", input.name()), input.length());
        Self { job, input, progress, latest: WallMillis(0), is_finished: false }
    }

    /// Returns the next section. Fails only if the import is stopped.
    pub(super) async fn next(&mut self) -> Result<Option<Section>, Failure> {
        if self.is_finished {
            return Ok(None);
        }
        self.progress.set_position(self.input.offset());
        match self.job.unless_stopped(self.read_section()).await? {
            Err(Failure::Failed(place)) => {
                self.is_finished = true;
                Ok(Some(Section::Damage { place, cause: "the rest of the snapshot is unreadable" }))
            }
            read => read,
        }
    }

    async fn read_section(&mut self) -> Result<Option<Section>, Failure> {
        let offset = self.input.offset();
        if self.input.peek(Frame::BYTES).await? == END_MARKER {
            return Ok(None);
        }
        if let Some(length) = self.intact_length().await? {
            let body = self.input.unread().split_to(length).split_off(Frame::BYTES).freeze();
            if let Some(head) = read_head(&body) {
                self.latest = head.taken_at;
                return Ok(Some(Section::Head(head)));
            } else if let Some(head) = PieceHead::read(&mut Reader::new(&body)) {
                self.latest = hlc::wall_of(head.as_of);
                return Ok(Some(Section::Piece(Piece { offset, head, body })));
            }
        } else {
            self.skip_damage().await?;
        }
        let name = self.input.name();
        Ok(Some(if self.is_finished {
            let place = format!("{name}: the data from offset {offset}");
            Section::Damage { place, cause: "the snapshot is truncated" }
        } else {
            let place =
                format!("{name}: {} bytes at offset {offset}", self.input.offset() - offset);
            Section::Damage { place, cause: "the snapshot is damaged" }
        }))
    }

    /// If an intact body follows, buffers it, and returns its length including the frame.
    async fn intact_length(&mut self) -> Result<Option<usize>, Failure> {
        let Some(frame) = Frame::read(self.input.peek(Frame::BYTES).await?) else {
            return Ok(None);
        };
        if frame.length > SMALL_PIECE_BYTES
            && self.input.look_ahead(Frame::BYTES, |file| frame.matches_next(file))? == Some(false)
        {
            return Ok(None);
        }
        let bytes = self.input.peek(Frame::BYTES + frame.length).await?;
        Ok(frame.matches(&bytes[Frame::BYTES..]).then_some(bytes.len()))
    }

    /// Advances to the next intact piece or the end marker. Without either, the pass is finished.
    async fn skip_damage(&mut self) -> Result<(), Failure> {
        while !self.input.unread().is_empty() {
            self.input.unread().advance(1);
            let start = self.input.peek(START_BYTES).await?;
            if start == END_MARKER
                || may_start_piece(start, self.latest) && self.intact_length().await?.is_some()
            {
                return Ok(());
            }
        }
        self.is_finished = true;
        Ok(())
    }
}

fn may_start_piece(bytes: &[u8], latest: WallMillis) -> bool {
    let Some(frame) = Frame::read(bytes) else { return false };
    PieceHead::read(&mut Reader::new(&bytes[Frame::BYTES..])).is_some_and(|head| {
        frame.length <= SMALL_PIECE_BYTES
            || hlc::wall_of(head.as_of).0.abs_diff(latest.0) < NEIGHBOUR_MILLIS
    })
}
