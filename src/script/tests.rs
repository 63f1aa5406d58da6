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
    call_within(source, None, work)
}

/// Like [`reply_within`], for a script or for a function of a library.
fn call_within(source: &str, function: Option<&[u8]>, work: usize) -> Result<String, Stop> {
    let call = Call {
        text: source.as_bytes(),
        function,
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

#[test]
fn a_library_call_on_a_large_value_counts_as_work() {
    let repeated = |call: &str| {
        let source = format!(
            "local full, holes, negative = {{}}, {{}}, {{}} \
             for i = 1, 1e4 do full[i] = i holes[i] = i end \
             for i = 1, 1e4 - 1 do holes[i] = nil end \
             for i = 1, 200 do negative[-i] = i end \
             local long = (' '):rep(2e4) local percent, set = long .. '%', '[' .. long \
             for i = 1, 1000 do pcall({call}) end return 1"
        );
        reply_within(&source, 100_000)
    };
    assert_eq!(repeated("type, full").unwrap(), ":1\r\n");
    for call in [
        "next, holes",
        "table.maxn, holes",
        "table.foreach, holes, type",
        "table.sort, full, error",
        "string.format, percent",
        "string.find, '', long",
        "string.match, '', set",
        "struct.size, long",
        "cjson.encode, holes",
        "cjson.encode, negative",
        "cmsgpack.pack, holes",
    ] {
        assert_eq!(repeated(call), Err(Stop::Time), "{call}");
    }
}

#[test]
fn emptying_a_table_while_traversing_it_takes_linear_work() {
    let source = "local t = {} for i = 1, 1e4 do t[i] = i end \
                  for key in pairs(t) do t[key] = nil end return #t";
    assert_eq!(reply_within(source, 300_000).unwrap(), ":0\r\n");
}

#[test]
fn temporary_copies_count_as_memory() {
    let captures = "local s, p = ('a'):rep(1e5), ('('):rep(15) .. '.*' .. (')'):rep(15)";
    for source in [
        format!("{captures} s:match(p)"),
        "local t = {0.1} for i = 2, 9 do t[i] = t end cmsgpack.pack(t)".to_owned(),
        "cmsgpack.unpack(('a'):rep(1e5))".to_owned(),
        "local s = ('b'):rep(2e5) struct.unpack(s, s)".to_owned(),
        format!("{captures} s:gsub(p, type, 1)"),
        "local t = {} for i = 1, 1e4 do t[i] = i end \
         local function f(n) \
         if n > 0 then pcall(table.sort, t, function() f(n - 1) error() end) end end f(8)"
            .to_owned(),
    ] {
        assert_eq!(reply_of(&source), Err(Stop::Memory), "{source}");
    }
}

#[test]
fn json_escapes_count_as_memory() {
    let encoded = |byte: u8, value: &str| {
        reply_of(&format!("local s = string.char({byte}):rep(2e5) pcall(cjson.encode, {value})"))
    };
    // The function after the string ends the encoding before the result is charged as a value.
    for value in ["{s, type}", "{[s] = type}"] {
        assert_eq!(encoded(b'a', value).unwrap(), "$-1\r\n", "{value}");
        assert_eq!(encoded(1, value), Err(Stop::Memory), "{value}");
    }
}

#[test]
fn a_map_that_contains_itself_ends_at_the_reply_limit() {
    let source = "local m = {} for i = 1, 1e4 do m[i] = 1 end \
                  local t = {map = m} m[1] = t m[2] = t return t";
    assert!(reply_within(source, 10_000_000).unwrap().len() <= 2 * BYTES_MAX);
}

#[test]
fn the_length_of_an_array_in_a_reply_counts_as_work() {
    let source = "local t = {} for i = 1, 1e4 do t[i] = i end t[1] = t return t";
    assert_eq!(reply_within(source, 900_000), Err(Stop::Time));
}

#[test]
fn errors_in_an_array_count_towards_the_reply_limit() {
    assert_eq!(reply_of("return {{err = 'a\\nb'}}").unwrap(), "*1\r\n-a b\r\n");
    let source = "local t, e = {}, {err = ('x'):rep(1e5)} for i = 1, 30 do t[i] = e end return t";
    assert!(reply_of(source).unwrap().len() <= BYTES_MAX);
}

#[test]
fn a_call_does_not_run_an_unchanged_library_again() {
    let source = "#!lua name=l\nlocal names = {} for i = 1, 300 do names[i] = 'f' .. i \
                  redis.register_function(names[i], function() local t = {} t[1] = i return #names + t[1] end) end";
    assert_eq!(call_within(source, Some(b"f1"), 2_000), Err(Stop::Time));
    assert_eq!(call_within(source, Some(b"f1"), usize::MAX).unwrap(), ":301\r\n");
    assert_eq!(call_within(source, Some(b"f7"), 0).unwrap(), ":307\r\n");
}

#[test]
fn a_function_keeps_no_state_between_calls() {
    for change in [
        "n = n + 1",
        "t.x = 1",
        "t[1] = 9",
        "t.inner.x = 1",
        "rawset(t, 'x', 1)",
        "table.insert(t, 1, 9)",
        "table.insert(t, 9)",
        "table.remove(t)",
        "table.sort(t)",
        "setmetatable(t, {__index = {x = 1}})",
        "n = 1 error('failed')",
        "n = 1 while true do end",
    ] {
        let source = format!(
            "#!lua name=l\nlocal n, t = 0, {{2, 1, inner = {{}}}} \
             redis.register_function('change', function() {change} end) \
             redis.register_function('read', function() \
             return n .. table.concat(t) .. (t.x or '') .. (t.inner.x or '') end)"
        );
        for _ in 0..2 {
            assert_eq!(
                call_within(&source, Some(b"read"), 9_999).unwrap(),
                "$3\r\n021\r\n",
                "{change}"
            );
            let _may_be_stopped = call_within(&source, Some(b"change"), 9_999);
        }
    }
    let source = "#!lua name=l\nlocal each = ('12'):gmatch('.') \
                  redis.register_function('f', function() return each() end)";
    for _ in 0..2 {
        assert_eq!(call_within(source, Some(b"f"), 9_999).unwrap(), "$1\r\n1\r\n");
    }
}
