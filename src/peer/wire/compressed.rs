//! Compressed payloads: the original size as a u32 LE, then one LZ4 block.
//!
//! Such a payload is in a message variant of its own or, in a sync, behind a marker byte. Only
//! payloads from 1 KiB to 16 MiB are compressed, and only if they shrink by a sixteenth. Before the
//! receiver allocates memory, it rejects a size above 16 MiB or above 255 times the block's.

use thiserror::Error;

use crate::limits::{COMPRESSED_PAYLOAD_MAX, COMPRESSED_PAYLOAD_MIN};

/// The first byte of a message in a slot sync, if the rest of the message is compressed. An
/// uncompressed message begins with the kind byte of its first item, which never has this value.
pub const COMPRESSED_ITEMS: u8 = 0x3f;

/// The most bytes that one byte of an LZ4 block can stand for.
const RATIO_MAX: usize = 255;

/// An invalid compressed payload.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum DecompressError {
    /// The declared size exceeds the limit, or what the block can hold. No memory was allocated.
    #[error("compressed payload declares too many bytes: {0}")]
    TooLarge(usize),
    /// The block is malformed, or does not have the declared size.
    #[error("compressed payload is damaged")]
    Damaged,
}

/// Compresses a payload. Returns `None` if its size is outside the limits, or if it shrinks by less
/// than a sixteenth.
pub fn compress(payload: &[u8]) -> Option<Vec<u8>> {
    if !(COMPRESSED_PAYLOAD_MIN..=COMPRESSED_PAYLOAD_MAX).contains(&payload.len()) {
        return None;
    }
    let compressed = lz4_flex::block::compress_prepend_size(payload);
    (payload.len().saturating_sub(compressed.len()) >= payload.len() / 16).then_some(compressed)
}

/// Restores a payload. Its declared size is checked before any memory is allocated.
pub fn decompress(compressed: &[u8]) -> Result<Vec<u8>, DecompressError> {
    let (size, block) = compressed.split_first_chunk().ok_or(DecompressError::Damaged)?;
    let size = usize::try_from(u32::from_le_bytes(*size)).unwrap_or(usize::MAX);
    if size > COMPRESSED_PAYLOAD_MAX.min(block.len().saturating_mul(RATIO_MAX)) {
        return Err(DecompressError::TooLarge(size));
    }
    let mut payload = vec![0; size];
    match lz4_flex::block::decompress_into(block, &mut payload) {
        Ok(written) if written == size => Ok(payload),
        _ => Err(DecompressError::Damaged),
    }
}

#[cfg(test)]
#[expect(clippy::indexing_slicing, reason = "a test may panic")]
mod tests {
    use proptest::prelude::*;
    use xxhash_rust::xxh3::xxh3_64;

    use super::*;

    fn declaring(size: usize, block: &[u8]) -> Vec<u8> {
        [&u32::try_from(size).unwrap().to_le_bytes(), block].concat()
    }

    #[test]
    fn payloads_within_the_limits_round_trip_even_at_the_highest_ratio() {
        for size in [COMPRESSED_PAYLOAD_MIN, COMPRESSED_PAYLOAD_MAX] {
            let payload = vec![0; size];
            assert!(decompress(&compress(&payload).unwrap()) == Ok(payload), "{size} bytes");
        }
        assert_eq!(compress(&[0; COMPRESSED_PAYLOAD_MIN - 1]), None);
        assert_eq!(compress(&vec![0; COMPRESSED_PAYLOAD_MAX + 1]), None);
    }

    #[test]
    fn data_that_does_not_shrink_is_left_alone() {
        let noise = (0..1000_u32).flat_map(|it| xxh3_64(&it.to_le_bytes()).to_le_bytes());
        assert_eq!(compress(&noise.collect::<Vec<u8>>()), None);
    }

    #[test]
    fn a_wrong_size_is_rejected() {
        let compressed = compress(&[7; 2000]).unwrap();
        let block = &compressed[4..];
        for size in [0, 1999, 2001] {
            assert_eq!(decompress(&declaring(size, block)), Err(DecompressError::Damaged));
        }
        assert_eq!(decompress(&declaring(1 << 20, block)), Err(DecompressError::TooLarge(1 << 20)));
        let size = COMPRESSED_PAYLOAD_MAX + 1;
        let bomb = declaring(size, &vec![0xff; 1 << 20]);
        assert_eq!(decompress(&bomb), Err(DecompressError::TooLarge(size)));
        assert!((0..compressed.len()).all(|cut| decompress(&compressed[..cut]).is_err()));
    }

    proptest! {
        #[test]
        fn any_block_yields_its_declared_size_or_an_error(
            size in 0_usize..300, block in proptest::collection::vec(any::<u8>(), 0..100)
        ) {
            let payload = decompress(&declaring(size, &block)).ok();
            prop_assert!(payload.is_none_or(|payload| payload.len() == size));
        }
    }
}
