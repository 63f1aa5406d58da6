//! The CRC-64 of RDB: the Jones polynomial, reflected, without an initial or a final inversion.

#![expect(clippy::indexing_slicing, reason = "a byte indexes a table of 256 entries")]

const POLYNOMIAL: u64 = 0x95AC_9329_AC4B_C9B5;

/// Entry `[n][b]` is the CRC of the byte `b` followed by `n` zero bytes.
static TABLES: [[u64; 256]; 8] = tables();

const fn tables() -> [[u64; 256]; 8] {
    let mut tables = [[0; 256]; 8];
    let mut byte = 0;
    while byte < 256 {
        let mut crc = byte as u64;
        let mut bit = 0;
        while bit < 64 {
            crc = (crc >> 1) ^ ((crc & 1) * POLYNOMIAL);
            tables[bit / 8][byte] = crc;
            bit += 1;
        }
        byte += 1;
    }
    tables
}

/// Extends `crc` by `bytes`. The CRC of no bytes is 0.
pub fn crc64(mut crc: u64, bytes: &[u8]) -> u64 {
    let (words, rest) = bytes.as_chunks::<8>();
    for word in words {
        let mixed = (crc ^ u64::from_le_bytes(*word)).to_be_bytes();
        crc = TABLES.iter().zip(mixed).fold(0, |crc, (table, byte)| crc ^ table[usize::from(byte)]);
    }
    for byte in rest {
        crc = (crc >> 8) ^ TABLES[0][usize::from(crc.to_le_bytes()[0] ^ byte)];
    }
    crc
}
