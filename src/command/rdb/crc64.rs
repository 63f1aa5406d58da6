//! The CRC-64 of RDB.

use crc::{CRC_64_REDIS, Crc, Table};

static CRC: Crc<u64, Table<16>> = Crc::<u64, Table<16>>::new(&CRC_64_REDIS);

/// Extends `crc` by `bytes`. The CRC of no bytes is 0.
pub fn crc64(crc: u64, bytes: &[u8]) -> u64 {
    // This CRC is reflected, and the initial value is given without reflection.
    let mut digest = CRC.digest_with_initial(crc.reverse_bits());
    digest.update(bytes);
    digest.finalize()
}
