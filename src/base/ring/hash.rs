//! The slot of a key: CRC16-XMODEM of its hash tag or of the whole name, as in Redis Cluster.
//!
//! Cluster clients compute the same function to find a key's primary themselves, so it can never
//! change.

use crc::{CRC_16_XMODEM, Crc, Table};

use crate::types::Slot;

static CRC: Crc<u16, Table<16>> = Crc::<u16, Table<16>>::new(&CRC_16_XMODEM);

/// Returns the part of a name that determines its slot: the bytes between the first `{` and the
/// next `}`. If there are no such braces, or they are empty, returns the whole name.
pub fn hash_tag(name: &[u8]) -> &[u8] {
    let Some(open) = memchr::memchr(b'{', name) else { return name };
    let after = &name[open + 1..];
    match memchr::memchr(b'}', after) {
        None | Some(0) => name,
        Some(close) => &after[..close],
    }
}

/// Returns the slot of the key that clients call `name`, in any database.
pub fn slot_of(name: &[u8]) -> Slot {
    Slot::from_hash(CRC.checksum(hash_tag(name)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn known_slots_are_those_of_redis_cluster() {
        assert_eq!(slot_of(b"123456789").get(), 0x31c3);
        assert_eq!(slot_of(b"foo").get(), 12_182);
        assert_eq!(slot_of(b"bar").get(), 5_061);
        assert_eq!(slot_of(b"").get(), 0);
    }

    #[test]
    fn a_hash_tag_is_the_text_in_the_first_braces() {
        assert_eq!(slot_of(b"{user1000}.following"), slot_of(b"{user1000}.followers"));
        assert_eq!(hash_tag(b"{user1000}.following"), b"user1000");
        assert_eq!(hash_tag(b"foo{}{bar}"), b"foo{}{bar}");
        assert_eq!(hash_tag(b"foo{{bar}}zap"), b"{bar");
        assert_eq!(hash_tag(b"foo{bar}{zap}"), b"bar");
        assert_eq!(hash_tag(b"foo{bar"), b"foo{bar");
        assert_eq!(hash_tag(b"}foo{bar}"), b"bar");
    }
}
