//! The frames of a lane: a fixed header, then opaque bytes.
//!
//! ```text
//!  0        4                12     13            17           21
//!  ├─ len ──┼──── id ────────┼ kind ┼── timeout ──┼─── sent ────┼─ payload …
//!    u32 LE      u64 LE         u8       u32 LE, ms    u32 LE, ms
//! ```
//!
//! `len` counts the bytes that follow it. The caller chooses `id`, and the answer repeats it;
//! answers may come in any order. `timeout` is the time left until the caller's deadline when the
//! frame was written, and `sent` is the caller's monotonic clock at that time, which wraps around.
//! Both are 0 in other frames. A payload that is too large for the lane is sent on a QUIC stream
//! of its own, with the same header.

#![warn(clippy::indexing_slicing, clippy::arithmetic_side_effects)]

use std::time::Duration;

use bytes::{BufMut, BytesMut};
use thiserror::Error;

/// The size of the header, including its length field.
pub const HEADER_LEN: usize = 21;

/// The size of the length field, which does not count itself.
const LENGTH_LEN: usize = 4;

/// The number of header bytes that the length field counts.
const COUNTED_LEN: usize = HEADER_LEN - LENGTH_LEN;

/// The kind of a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FrameKind {
    /// A request, to be answered under its id within its timeout.
    Request,
    /// The answer to the request with the same id.
    Answer,
    /// Records of a piggybacked batch, under the id of its first provisional answer.
    Records,
    /// An answer that is valid only if the caller has applied the records before it.
    Provisional,
    /// The server's request for the confirmations that the caller is delaying.
    Reminder,
    /// The caller's confirmation of a piggybacked batch.
    Applied,
    /// The caller's refusal of a piggybacked batch.
    Declined,
}

/// The header of a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FrameHeader {
    /// The request id, chosen by the caller.
    pub id: u64,
    /// The meaning of the payload.
    pub kind: FrameKind,
    /// The time left until the caller's deadline, in whole milliseconds.
    pub timeout: Duration,
    /// The caller's monotonic clock, in milliseconds modulo 2³².
    pub sent: u32,
    /// The size of the payload that follows.
    pub payload_len: usize,
}

/// An invalid frame. The rest of the stream cannot be decoded, so close the connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum FrameError {
    /// The length field is less than the size of the rest of the header.
    #[error("frame of {0} bytes is shorter than its header")]
    Short(u32),
    /// The payload exceeds the limit of this stream.
    #[error("frame of {length} bytes where {limit} are allowed")]
    Long {
        /// The length that the frame declares.
        length: u32,
        /// The largest allowed payload.
        limit: usize,
    },
    /// A kind that this release does not know.
    #[error("frame of unknown kind {0}")]
    Kind(u8),
}

impl FrameHeader {
    /// Creates the header of a request. `timeout` is rounded up to whole milliseconds.
    pub fn request(id: u64, timeout: Duration, sent: u32, payload_len: usize) -> Self {
        let millis = timeout.as_nanos().div_ceil(1_000_000);
        let timeout = Duration::from_millis(u64::try_from(millis).unwrap_or(u64::MAX));
        Self { id, kind: FrameKind::Request, timeout, sent, payload_len }
    }

    /// Creates the header of an answer.
    pub const fn answer(id: u64, payload_len: usize) -> Self {
        Self::untimed(FrameKind::Answer, id, payload_len)
    }

    /// Creates the header of any frame but a request.
    pub(crate) const fn untimed(kind: FrameKind, id: u64, payload_len: usize) -> Self {
        Self { id, kind, timeout: Duration::ZERO, sent: 0, payload_len }
    }

    /// Appends the header. The whole frame must be below 4 GiB, which every payload limit ensures.
    pub fn encode(&self, out: &mut BytesMut) {
        let length = u32::try_from(self.payload_len.saturating_add(COUNTED_LEN));
        let kind = match self.kind {
            FrameKind::Request => 0,
            FrameKind::Answer => 1,
            FrameKind::Records => 2,
            FrameKind::Provisional => 3,
            FrameKind::Reminder => 4,
            FrameKind::Applied => 5,
            FrameKind::Declined => 6,
        };
        let timeout = u32::try_from(self.timeout.as_millis()).unwrap_or(u32::MAX);
        let mut header = [0; HEADER_LEN];
        let mut rest = header.as_mut_slice();
        rest.put_u32_le(length.unwrap_or(u32::MAX));
        rest.put_u64_le(self.id);
        rest.put_u8(kind);
        rest.put_u32_le(timeout);
        rest.put_u32_le(self.sent);
        out.extend_from_slice(&header);
    }

    /// Decodes the header at the start of `bytes`; `None` if it is incomplete.
    ///
    /// A payload length above `payload_max` is an error as soon as the length field has arrived.
    pub fn decode(bytes: &[u8], payload_max: usize) -> Result<Option<Self>, FrameError> {
        let Some((length, rest)) = bytes.split_first_chunk::<LENGTH_LEN>() else {
            return Ok(None);
        };
        let length = u32::from_le_bytes(*length);
        let payload_len = usize::try_from(length)
            .ok()
            .and_then(|length| length.checked_sub(COUNTED_LEN))
            .ok_or(FrameError::Short(length))?;
        if payload_len > payload_max {
            return Err(FrameError::Long { length, limit: payload_max });
        }
        let Some((id, rest)) = rest.split_first_chunk::<8>() else { return Ok(None) };
        let Some((kind, rest)) = rest.split_first() else { return Ok(None) };
        let Some((timeout, rest)) = rest.split_first_chunk::<4>() else { return Ok(None) };
        let Some((sent, _)) = rest.split_first_chunk::<4>() else { return Ok(None) };
        let kind = match kind {
            0 => FrameKind::Request,
            1 => FrameKind::Answer,
            2 => FrameKind::Records,
            3 => FrameKind::Provisional,
            4 => FrameKind::Reminder,
            5 => FrameKind::Applied,
            6 => FrameKind::Declined,
            other => return Err(FrameError::Kind(*other)),
        };
        let timeout = Duration::from_millis(u64::from(u32::from_le_bytes(*timeout)));
        let id = u64::from_le_bytes(*id);
        let sent = u32::from_le_bytes(*sent);
        Ok(Some(Self { id, kind, timeout, sent, payload_len }))
    }

    /// Returns the size of the whole frame.
    pub(crate) const fn frame_len(&self) -> usize {
        self.payload_len.saturating_add(HEADER_LEN)
    }
}

/// Appends a whole frame.
pub(crate) fn encode_frame(header: FrameHeader, payload: &[u8], out: &mut BytesMut) {
    out.reserve(header.frame_len());
    header.encode(out);
    out.extend_from_slice(payload);
}

#[cfg(test)]
#[expect(clippy::indexing_slicing, reason = "a test may panic")]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn the_bytes_of_a_frame_stay_as_they_are() {
        let mut out = BytesMut::new();
        let header = FrameHeader::request(0x0102_0304, Duration::from_micros(249_100), 0x0506, 3);
        encode_frame(header, b"dee", &mut out);
        assert_eq!(
            out.as_ref(),
            [20, 0, 0, 0, 4, 3, 2, 1, 0, 0, 0, 0, 0, 250, 0, 0, 0, 6, 5, 0, 0, b'd', b'e', b'e']
        );
    }

    #[test]
    fn the_length_is_checked_before_the_header_is_complete() {
        let long = 100u32.to_le_bytes();
        assert_eq!(
            FrameHeader::decode(&long, 82),
            Err(FrameError::Long { length: 100, limit: 82 })
        );
        assert_eq!(FrameHeader::decode(&long, 83), Ok(None));
        assert_eq!(FrameHeader::decode(&[16, 0, 0, 0], 100), Err(FrameError::Short(16)));
        let mut out = BytesMut::new();
        FrameHeader::answer(1, 0).encode(&mut out);
        out[12] = 9;
        assert_eq!(FrameHeader::decode(&out, 0), Err(FrameError::Kind(9)));
    }

    proptest! {
        #[test]
        fn a_header_survives_its_encoding(
            id: u64, request: bool, millis: u32, sent: u32, payload_len in 0usize..1_000_000
        ) {
            let header = if request {
                FrameHeader::request(id, Duration::from_millis(millis.into()), sent, payload_len)
            } else {
                FrameHeader::answer(id, payload_len)
            };
            let mut out = BytesMut::new();
            header.encode(&mut out);
            prop_assert_eq!(out.len(), HEADER_LEN);
            prop_assert_eq!(FrameHeader::decode(&out, 1_000_000), Ok(Some(header)));
            for cut in 0..HEADER_LEN {
                prop_assert_eq!(FrameHeader::decode(&out[..cut], 1_000_000), Ok(None));
            }
        }

        #[test]
        fn no_bytes_make_it_panic(bytes in proptest::collection::vec(any::<u8>(), 0..64)) {
            let _any_outcome = FrameHeader::decode(&bytes, 1000);
        }
    }
}
