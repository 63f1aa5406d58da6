//! Decompression of LZF: runs of literal bytes, and references to earlier output.

/// The largest ratio of output to input: a reference of 3 bytes copies up to 264.
const EXPANSION_MAX: usize = 88;

/// Decompresses `input`. Returns `None` unless it is well formed and yields `length` bytes.
pub(super) fn decompress(mut input: &[u8], length: usize) -> Option<Vec<u8>> {
    if length > input.len().saturating_mul(EXPANSION_MAX) {
        return None;
    }
    let mut out = Vec::with_capacity(length);
    while let Some(&control) = input.split_off_first() {
        let low = usize::from(control & 0x1F);
        let count = match control >> 5 {
            0 => {
                let literals = input.split_off(..=low)?;
                if out.len() + literals.len() > length {
                    return None;
                }
                out.extend_from_slice(literals);
                continue;
            }
            7 => 9 + usize::from(*input.split_off_first()?),
            short => 2 + usize::from(short),
        };
        let distance = (low << 8) + usize::from(*input.split_off_first()?) + 1;
        let start = out.len().checked_sub(distance)?;
        let end = Some(out.len() + count).filter(|end| *end <= length)?;
        // A reference may overlap its own output, which repeats the last `distance` bytes.
        while out.len() < end {
            let run = (out.len() - start).min(end - out.len());
            out.extend_from_within(start..start + run);
        }
    }
    (out.len() == length).then_some(out)
}
