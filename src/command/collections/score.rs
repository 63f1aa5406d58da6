//! An order-preserving byte encoding of scores.

use super::item::SCORE;

const SIGN: u64 = 1 << 63;

/// Encodes a score. -0 becomes 0, because they compare equal.
pub(super) fn to_bytes(score: f64) -> [u8; SCORE] {
    let bits = (score + 0.0).to_bits();
    (if bits & SIGN == 0 { bits | SIGN } else { !bits }).to_be_bytes()
}

/// Decodes a score; 0 if `bytes` has the wrong length.
pub(super) fn from_bytes(bytes: &[u8]) -> f64 {
    let bits = <[u8; SCORE]>::try_from(bytes).map_or(SIGN, u64::from_be_bytes);
    f64::from_bits(if bits & SIGN == 0 { !bits } else { bits & !SIGN })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scores_are_ordered_as_their_bytes() {
        let scores =
            [f64::NEG_INFINITY, -1e300, -2.5, -1e-300, 0.0, 1e-300, 1.0, 1.5, 1e17, f64::INFINITY];
        for pair in scores.windows(2) {
            assert!(to_bytes(pair[0]) < to_bytes(pair[1]), "{pair:?}");
        }
        for score in scores {
            assert_eq!(from_bytes(&to_bytes(score)).to_bits(), score.to_bits());
        }
        assert_eq!(to_bytes(-0.0), to_bytes(0.0));
    }
}
