//! Fuzzes the RDB readers, which take files to import and the payloads of `RESTORE`.

use chickadee_command::rdb::{FileReader, Payload, Record, Step, read_file, seal_payload};

use crate::{KIB, within};

/// The bytes of memory that the readers may use for each byte of input. One compressed byte can
/// expand to 88 bytes. Every two of those can be a field of a stream entry, and each field takes
/// about 200 bytes of memory while the entry is read.
const EXPANSION: usize = 88 * 128;

/// The length of the header of a file.
const HEADER: usize = 9;

/// Reads the input as an RDB file. Then reads the bytes after the file's header as a `DUMP`
/// payload, once with an RDB version of Redis and once with that of Valkey.
pub(crate) fn rdb(input: &[u8]) {
    within(64 * KIB + EXPANSION * input.len(), || {
        let mut whole = 0;
        let result = read_file(input, &mut |_| whole += 1);
        assert!(result.err().is_none_or(|error| error.offset <= input.len() as u64));
        assert_eq!(records_in_pieces(input), whole);
        for version in [14, 80] {
            let mut payload = input.get(HEADER..).unwrap_or_default().to_vec();
            seal_payload(&mut payload, version);
            let payload = Payload::open(&payload).expect("it was just sealed");
            let value = payload.read(1024 * KIB, &mut |_| {});
            assert!(value.is_err() || (payload.kind().is_ok() && payload.libraries().is_err()));
        }
    });
}

/// Returns the number of records when the file arrives three bytes at a time.
fn records_in_pieces(file: &[u8]) -> usize {
    let mut reader = FileReader::default();
    let mut records = 0;
    let mut unread = 0..0;
    while !reader.is_finished() {
        match reader.read(&file[unread.clone()], &mut |_: Record<'_>| records += 1) {
            Ok(Step::Read(count)) => unread.start += count,
            Ok(Step::Incomplete) if unread.end < file.len() => {
                unread.end = file.len().min(unread.end + 3);
            }
            Ok(Step::Incomplete) | Err(_) => break,
        }
    }
    records
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let files: [&[u8]; 3] = [
        include_bytes!("../rdb/redis-6.2.rdb"),
        include_bytes!("../rdb/redis-8.8.rdb"),
        include_bytes!("../rdb/valkey-9.1.rdb"),
    ];
    files.map(<[u8]>::to_vec).into()
}
