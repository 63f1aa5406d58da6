//! Tests of the bundled libraries, and of the work and memory that libraries and replies charge.

use super::*;

/// The limit of a script's memory, and that of its reply.
const BYTES_MAX: usize = 1 << 20;

/// An executor that allows a fixed amount of work.
struct WorkBudget(usize);

impl Commands for WorkBudget {
    fn charge_work(&mut self, work: usize) -> Result<(), Stop> {
        self.0 = self.0.checked_sub(work).ok_or(Stop::Time)?;
        Ok(())
    }

    fn run(
        &mut self,
        _: &'static CommandSpec,
        _: &[&[u8]],
        _: &mut Encoder<'_>,
    ) -> Result<(), Stop> {
        Err(Stop::Restart)
    }
}

/// Runs a script that may do `work` units of work, and returns its reply.
fn reply_within(source: &str, work: usize) -> Result<String, Stop> {
    let call = Call {
        text: source.as_bytes(),
        function: None,
        keys: &[],
        arguments: &[],
        is_read_only: false,
        rights: None,
        memory: BYTES_MAX,
        random_seed: 0,
    };
    let mut out = Vec::new();
    run(&call, &mut WorkBudget(work), &mut Encoder::within(&mut out, Proto::Resp2, BYTES_MAX))?;
    Ok(String::from_utf8_lossy(&out).into_owned())
}

fn reply_of(source: &str) -> Result<String, Stop> {
    reply_within(source, usize::MAX)
}

#[test]
fn an_unsigned_integer_has_64_bits() {
    for number in ["2^63", "struct.unpack('I8', struct.pack('I8', 2^63))"] {
        let reply = reply_of(&format!("return string.format('%x', {number})"));
        assert_eq!(reply.unwrap(), "$16\r\n8000000000000000\r\n", "{number}");
    }
}

#[test]
fn a_size_in_a_struct_format_fits_an_int() {
    assert_eq!(reply_of("return struct.size('c2147483647!4i4')").unwrap(), ":2147483652\r\n");
    for format in ["c2147483648", "c99999999999999999999!4i4"] {
        let reply = reply_of(&format!("return struct.size('{format}')")).unwrap();
        assert!(reply.contains("integral size overflow"), "{reply}");
    }
}
