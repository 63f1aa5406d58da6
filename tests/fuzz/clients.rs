//! Fuzzes the client protocol: requests, replies and glob patterns.

use chickadee_base::resp::{
    Encoder, ParseOutcome, Proto, ProtocolError, Reply, RequestLimits, RequestParser,
};
use chickadee_command::glob;

use crate::{KIB, within};

/// The arguments of requests, in their order.
type Requests = Vec<Vec<Vec<u8>>>;

/// Checks that parsing does not depend on how the bytes are split. The first two bytes of the input
/// select the size of the pieces, and whether the client is authenticated.
pub(crate) fn requests(input: &[u8]) {
    let [pieces, limits, bytes @ ..] = input else { return };
    let limits = match limits % 2 {
        0 => RequestLimits::trusted(64 * 1024),
        _ => RequestLimits::before_auth(),
    };
    let step = usize::from(*pieces) + 1;
    let whole = within(16 * KIB + 64 * bytes.len(), || parsed(bytes, bytes.len(), limits));
    assert_eq!(parsed(bytes, step, limits), whole, "pieces of {step}");
}

fn parsed(bytes: &[u8], step: usize, limits: RequestLimits) -> (Requests, Option<ProtocolError>) {
    let mut parser = RequestParser::new(limits);
    let mut buffer = Vec::new();
    let mut found = Vec::new();
    for piece in bytes.chunks(step.max(1)) {
        buffer.extend_from_slice(piece);
        loop {
            let taken = match parser.next(&buffer) {
                Ok(ParseOutcome::Request(request)) => {
                    assert!(!request.is_empty(), "a request has a name");
                    let args = request.args(&buffer);
                    found.push(args.iter().map(|arg| arg.to_vec()).collect());
                    request.consumed()
                }
                Ok(ParseOutcome::Skip(taken)) => taken,
                Ok(ParseOutcome::Incomplete(needed)) => {
                    assert!(needed > buffer.len(), "{needed} of {} bytes", buffer.len());
                    break;
                }
                Err(error) => return (found, Some(error)),
            };
            assert!(taken > 0, "a request takes bytes");
            buffer.drain(..taken);
        }
    }
    (found, None)
}

pub(crate) fn request_seeds() -> Vec<Vec<u8>> {
    let whole: [&[u8]; 5] = [
        b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$2\r\nab\r\n*2\r\n$3\r\nGET\r\n$1\r\nk\r\n",
        b"*0\r\n\r\n*-1\r\nPING\r\n*1\r\n$4\r\nPING\r\n",
        b"set \"a \\x41\\n\" 'it\\'s' b\"c d\" \"\"\r\nget k\n",
        b"*1\r\n$16385\r\n",
        b"*1048576\r\n$0\r\n\r\n",
    ];
    whole
        .iter()
        .flat_map(|bytes| [[&[2, 0], *bytes].concat(), [&[0, 1], *bytes].concat()])
        .collect()
}

/// Checks that a decoded reply survives a round trip, and that a prefix of it decodes as
/// incomplete.
pub(crate) fn replies(input: &[u8]) {
    let decoded = within(256 * KIB + 256 * input.len(), || Reply::decode(input));
    let Ok(Some((reply, taken))) = decoded else { return };
    assert!(taken <= input.len());
    let written = encoded(&reply, Proto::Resp3);
    let (again, length) = whole(&written);
    // Compared as bytes, because NaN does not equal itself.
    assert_eq!(encoded(&again, Proto::Resp3), written);
    assert_eq!(length, written.len());
    let cut = usize::from(input[0]) % written.len();
    assert_eq!(Reply::decode(&written[..cut]), Ok(None), "{cut} of {} bytes", written.len());
    let old = encoded(&reply, Proto::Resp2);
    assert_eq!(whole(&old).1, old.len());
}

fn encoded(reply: &Reply, proto: Proto) -> Vec<u8> {
    let mut out = Vec::new();
    Encoder::new(&mut out, proto).reply(reply);
    out
}

fn whole(bytes: &[u8]) -> (Reply, usize) {
    Reply::decode(bytes).expect("what was written is a reply").expect("it is whole")
}

pub(crate) fn reply_seeds() -> Vec<Vec<u8>> {
    let every = Reply::Array(vec![
        Reply::ok(),
        Reply::error("ERR no"),
        Reply::Integer(-7),
        Reply::bulk("value"),
        Reply::Null,
        Reply::Map(vec![(Reply::bulk("a"), Reply::Boolean(true))]),
        Reply::Set(vec![Reply::Double(0.5), Reply::Double(f64::NEG_INFINITY)]),
        Reply::Push(vec![Reply::BigNumber("-12345678901234567890".to_owned())]),
        Reply::Verbatim { format: *b"txt", text: b"text".to_vec() },
    ]);
    let attribute = b"|1\r\n+ttl\r\n:3600\r\n!5\r\nERR x\r\n".to_vec();
    vec![encoded(&every, Proto::Resp3), encoded(&every, Proto::Resp2), attribute]
}

/// Checks `*` and `?` against their definitions in terms of the rest of the pattern. The first byte
/// of the input is the length of the pattern.
pub(crate) fn patterns(input: &[u8]) {
    let Some((length, rest)) = input.split_first() else { return };
    let (pattern, text) = rest.split_at(usize::from(*length).min(rest.len()));
    // The check of `*` calls `glob::matches` on every suffix of the text, so keep the text short.
    let text = &text[..text.len().min(16)];
    let [_, behind @ ..] = text else { return };
    let matched = glob::matches(pattern, text);
    let with = |first: u8| [&[first], pattern].concat();

    let only_stars = pattern.iter().all(|byte| *byte == b'*');
    let some_end = (0..text.len()).any(|at| glob::matches(pattern, &text[at..]));
    assert_eq!(
        glob::matches(&with(b'*'), text),
        only_stars || some_end,
        "any bytes, then the rest"
    );
    if !behind.is_empty() {
        let rest_matches = glob::matches(pattern, behind);
        assert_eq!(glob::matches(&with(b'?'), text), rest_matches, "one byte, then the rest");
    }
    assert!(!matched || some_end);
    let quoted: Vec<u8> = text.iter().flat_map(|byte| [b'\\', *byte]).collect();
    assert!(glob::matches(&quoted, text), "a text matches itself");
}

pub(crate) fn pattern_seeds() -> Vec<Vec<u8>> {
    let pairs =
        [("a*b*c", "axxbyyc"), ("[a-c]?[^x]", "bzy"), ("\\*[\\]]*", "*]q"), ("a*a*a*b", "aaaa")];
    let seed = |(pattern, text): (&str, &str)| {
        let length = u8::try_from(pattern.len()).expect("it is short");
        [&[length], pattern.as_bytes(), text.as_bytes()].concat()
    };
    pairs.into_iter().map(seed).collect()
}
