//! Lookup of commands by name and by number.

use crate::table::spec::{CommandSpec, Runs};
use crate::table::{Id, NUMBERS, ROWS, TABLE};

/// The number of buckets in [`INDEX`]. Most of them stay empty, which keeps probe runs short.
const BUCKETS: usize = 1024;

/// The number of bytes of a name that fit into its [`suffix`].
const SUFFIX_LEN: usize = 8;

/// Packs the last bytes of a name, in lower case, into one number. Most names fit entirely.
const fn suffix(mut name: &[u8]) -> u64 {
    let mut suffix = 0;
    while let [byte, rest @ ..] = name {
        (suffix, name) = (suffix << u8::BITS | byte.to_ascii_lowercase() as u64, rest);
    }
    suffix
}

/// Returns the top ten bits of a Fibonacci hash (Knuth, The Art of Computer Programming, volume 3,
/// 6.4).
const fn hash(suffix: u64) -> usize {
    (suffix.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 54) as usize % BUCKETS
}

/// The suffix of each spec's name.
static SUFFIXES: [u64; COUNT] = {
    let mut suffixes = [0; COUNT];
    let mut position = 0;
    while position < COUNT {
        suffixes[position] = suffix(TABLE[position].name.as_bytes());
        position += 1;
    }
    suffixes
};

/// Table index + 1 by hash of the name, with linear probing. 0 marks an empty bucket.
static INDEX: [u16; BUCKETS] = {
    let mut index = [0; BUCKETS];
    let mut position = 0;
    while position < TABLE.len() {
        let mut bucket = hash(SUFFIXES[position]);
        while index[bucket] != 0 {
            bucket = (bucket + 1) % BUCKETS;
        }
        #[expect(clippy::cast_possible_truncation, reason = "asserted below: fewer than 512 rows")]
        let number = position as u16 + 1;
        index[bucket] = number;
        position += 1;
    }
    index
};

const _: () = assert!(TABLE.len() < BUCKETS / 2);

/// The length of the longest command name. Longer names are rejected without a lookup.
const NAME_MAX: usize = 20;

/// Returns the spec of the command with this name, ignoring case.
pub fn lookup(name: &[u8]) -> Option<&'static CommandSpec> {
    if name.len() > NAME_MAX {
        return None;
    }
    let suffix = suffix(name);
    let mut bucket = hash(suffix);
    loop {
        let number = usize::from(*INDEX.get(bucket)?).checked_sub(1)?;
        let spec = ROWS.get(number)?;
        if SUFFIXES.get(number) == Some(&suffix)
            && spec.name.len() == name.len()
            && (name.len() <= SUFFIX_LEN || spec.name.as_bytes().eq_ignore_ascii_case(name))
        {
            return Some(spec);
        }
        bucket = (bucket + 1) % BUCKETS;
    }
}

/// Valkey's names for subcommands of `SENTINEL`.
const VALKEY_SENTINEL_NAMES: [(&[u8], Id); 3] = [
    (b"get-primary-addr-by-name", Id::SentinelGetMasterAddr),
    (b"primary", Id::SentinelMaster),
    (b"primaries", Id::SentinelMasters),
];

/// The number of commands, not counting subcommands.
pub const COUNT: usize = TABLE.len();

/// Table index + 1 by command number, or 0 if unused. A subcommand maps to the spec of its parent
/// command.
static INDEX_BY_NUMBER: [u16; NUMBERS] = {
    let mut indexes = [0; NUMBERS];
    let mut position = 0;
    while position < TABLE.len() {
        #[expect(clippy::cast_possible_truncation, reason = "asserted above: fewer than 512 rows")]
        let index = position as u16 + 1;
        indexes[TABLE[position].id as usize] = index;
        let mut sub = 0;
        while sub < TABLE[position].subcommands.len() {
            indexes[TABLE[position].subcommands[sub].id as usize] = index;
            sub += 1;
        }
        position += 1;
    }
    indexes
};

/// Returns the index of a spec in [`ROWS`]. A subcommand has the index of its parent command.
pub fn spec_index(spec: &CommandSpec) -> Option<usize> {
    usize::from(*INDEX_BY_NUMBER.get(usize::from(spec.id.wire()))?).checked_sub(1)
}

/// Returns the spec for a command number from a peer. Returns `None` for a subcommand that does not
/// run on a slot, because no node sends those.
pub fn by_wire(wire: u16) -> Option<&'static CommandSpec> {
    by_number(wire).filter(|spec| spec.runs == Runs::Slot || !spec.name.contains('|'))
}

/// Returns the spec of the command or subcommand with this number.
pub fn by_number(number: u16) -> Option<&'static CommandSpec> {
    let index = usize::from(*INDEX_BY_NUMBER.get(usize::from(number))?).checked_sub(1)?;
    let spec = ROWS.get(index)?;
    let is_it = |spec: &&CommandSpec| spec.id.wire() == number;
    Some(spec).filter(is_it).or_else(|| spec.subcommands.iter().find(is_it))
}

impl Id {
    /// Returns the command's spec. The table generates the id and the spec from the same row.
    pub fn spec(self) -> &'static CommandSpec {
        by_number(self.wire()).expect("BUG: a command without a spec")
    }
}

/// Returns the spec of the subcommand with this name, ignoring case.
pub fn lookup_subcommand(
    container: &'static CommandSpec,
    name: &[u8],
) -> Option<&'static CommandSpec> {
    if container.id == Id::Sentinel
        && let Some((_, id)) =
            VALKEY_SENTINEL_NAMES.iter().find(|(it, _)| it.eq_ignore_ascii_case(name))
    {
        return Some(id.spec());
    }
    container.subcommands.iter().find(|spec| spec.last_name().as_bytes().eq_ignore_ascii_case(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_with_only_the_suffix_of_a_command_is_not_found() {
        for name in ["\0get", "xget", "sort\x7fro", "xremrangebyscore", "byscore", ""] {
            assert!(lookup(name.as_bytes()).is_none(), "{name:?}");
        }
        for spec in ROWS {
            let found = lookup(spec.name.to_uppercase().as_bytes());
            assert_eq!(found.map(|found| found.id), Some(spec.id));
        }
    }
}
