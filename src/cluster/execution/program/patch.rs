//! Changes to a block that is not loaded completely.

use std::ops::Range;
use std::sync::OnceLock;

use chickadee_base::types::blocks::BlockPatch;
use chickadee_base::types::{Blocks, Splice};

/// The most pieces of a patch. Each access visits them, so a copy of the block is cheaper beyond.
const PIECES_MAX: usize = 64;

/// A changed block, as a sequence of new bytes and of ranges of the stored block.
#[derive(Debug)]
pub(super) struct Patch {
    /// The number of the block.
    number: usize,
    pieces: Vec<Piece>,
    /// The joined pieces, once a reader has needed the whole block.
    joined: OnceLock<Vec<u8>>,
}

#[derive(Debug)]
enum Piece {
    Stored(Range<usize>),
    New(Vec<u8>),
}

impl Piece {
    fn len(&self) -> usize {
        match self {
            Self::Stored(range) => range.len(),
            Self::New(bytes) => bytes.len(),
        }
    }

    fn split_off(&mut self, at: usize) -> Self {
        match self {
            Self::Stored(range) => {
                let middle = range.start + at;
                Self::Stored(middle..std::mem::replace(&mut range.end, middle))
            }
            Self::New(bytes) => Self::New(bytes.split_off(at)),
        }
    }
}

impl Patch {
    pub(super) fn over(kept: &dyn Blocks, number: usize) -> Self {
        let pieces = vec![Piece::Stored(0..kept.block_len(number))];
        Self { number, pieces, joined: OnceLock::new() }
    }

    /// Returns the index and the offset of the piece that contains an offset.
    fn find(&self, at: usize) -> Option<(usize, usize)> {
        let mut end = 0;
        self.pieces.iter().enumerate().find_map(|(index, piece)| {
            let start = end;
            end += piece.len();
            (at < end).then_some((index, start))
        })
    }

    /// Splits the piece at an offset, and returns the number of pieces before that offset.
    fn cut(&mut self, at: usize) -> usize {
        let Some((index, start)) = self.find(at) else { return self.pieces.len() };
        if let Some(tail) = self.pieces.get_mut(index).map(|piece| piece.split_off(at - start)) {
            self.pieces.insert(index + 1, tail);
        }
        index + 1
    }
}

impl BlockPatch for Patch {
    fn block_len(&self) -> usize {
        self.pieces.iter().map(Piece::len).sum()
    }

    fn is_spent(&self) -> bool {
        self.pieces.len() > PIECES_MAX || self.pieces.iter().all(|it| matches!(it, Piece::New(_)))
    }

    fn joined(&self, kept: &dyn Blocks) -> &[u8] {
        self.joined.get_or_init(|| {
            let parts = self.pieces.iter().map(|piece| match piece {
                Piece::Stored(range) => {
                    kept.block(self.number).get(range.clone()).unwrap_or_default()
                }
                Piece::New(bytes) => bytes,
            });
            parts.collect::<Vec<_>>().concat()
        })
    }

    fn part<'a>(&'a self, kept: &'a dyn Blocks, at: usize) -> (usize, &'a [u8]) {
        let Some((start, piece)) =
            self.find(at).and_then(|(it, start)| Some((start, self.pieces.get(it)?)))
        else {
            return (at, &[]);
        };
        match piece {
            Piece::New(bytes) => (start, bytes),
            Piece::Stored(range) => {
                let (first, bytes) = kept.part(self.number, range.start + (at - start));
                let from = range.start.max(first);
                let until = range.end.saturating_sub(first).min(bytes.len());
                (start + (from - range.start), bytes.get(from - first..until).unwrap_or_default())
            }
        }
    }

    fn splice(&mut self, Splice { at, removed, part, .. }: Splice<'_>) {
        self.joined.take();
        self.pieces.push(Piece::New(vec![0; at.saturating_sub(self.block_len())]));
        let replaced = self.cut(at)..self.cut(at.saturating_add(removed));
        self.pieces.splice(replaced, [Piece::New(part.to_vec())]);
        self.pieces.retain(|piece| piece.len() > 0);
        self.pieces.dedup_by(|next, previous| {
            let (Piece::New(next), Piece::New(previous)) = (next, previous) else { return false };
            previous.append(next);
            true
        });
    }
}

#[cfg(test)]
mod tests {
    use chickadee_base::types::{Blocks, BlocksMut, Layer, LayerMut, OwnBlocks, Splice};
    use proptest::prelude::*;

    use super::{BlockPatch, Patch};

    /// Blocks that are read in parts of eight bytes.
    struct InParts(OwnBlocks);

    impl Blocks for InParts {
        fn count(&self) -> usize {
            self.0.count()
        }

        fn block(&self, number: usize) -> &[u8] {
            self.0.block(number)
        }

        fn bytes(&self) -> usize {
            self.0.bytes()
        }

        fn part(&self, number: usize, at: usize) -> (usize, &[u8]) {
            (at / 8 * 8, self.block(number).chunks(8).nth(at / 8).unwrap_or_default())
        }

        fn patch(&self, number: usize) -> Option<Box<dyn BlockPatch>> {
            Some(Box::new(Patch::over(self, number)))
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(16))]

        #[test]
        fn a_patched_block_behaves_like_a_copy(
            steps in proptest::collection::vec((0usize..270, 0usize..4, 0usize..4), 1..90),
        ) {
            let mut own = OwnBlocks(vec![(0..=255).collect()]);
            let kept = InParts(own.clone());
            let mut layer = Layer::over(&kept);
            for (step, (at, removed, length)) in (0..=255).zip(steps) {
                let splice = Splice { block: 0, at, removed, part: &vec![step; length] };
                own.splice(splice);
                let mut over = LayerMut { layer: &mut layer, kept: &kept };
                over.splice(splice);
                let expected = own.block(0);
                prop_assert_eq!(over.view().block(0), expected);
                prop_assert_eq!(over.view().block_len(0), expected.len());
                for at in 0..expected.len() {
                    let (start, bytes) = over.view().part(0, at);
                    let range = start..start + bytes.len();
                    prop_assert!(range.contains(&at) && expected.get(range) == Some(bytes));
                }
            }
        }
    }
}
