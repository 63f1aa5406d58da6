//! Converts between the text of a setting and a typed, range-checked value.
//!
//! Parsing has two stages. Here, text from any source becomes a [`Value`] of the setting's
//! [`Kind`]. The table of settings then stores that value in the `Config`.

use std::fmt;
use std::net::SocketAddr;
use std::time::Duration;

use chickadee_base::types::units::{format_span, parse_span};
use chickadee_base::types::{ByteSize, HostPort, NodeName, Notices};

use crate::config::log_filter;
use crate::config::spelling::{self, Item};

/// The default port of a seed.
const SEED_PORT: u16 = 7401;

/// The type and range of a setting's value.
#[derive(Clone, Copy, Debug)]
pub enum Kind {
    /// A whole number.
    Count {
        /// The minimum.
        min: u64,
        /// The maximum.
        max: u64,
        /// An additional allowed number outside the range, and its meaning.
        or: Option<(u64, &'static str)>,
    },
    /// `true` or `false`.
    Switch,
    /// A duration.
    Span {
        /// The minimum.
        min: Duration,
        /// The maximum.
        max: Duration,
        /// The meaning of zero, if zero is allowed although it is below `min`.
        zero: Option<&'static str>,
    },
    /// A number of bytes.
    Size {
        /// The minimum.
        min: u64,
        /// The maximum.
        max: u64,
        /// The meaning of zero, if zero is allowed although it is below `min`.
        zero: Option<&'static str>,
    },
    /// A number of bytes, or a share of the machine's memory such as `60%`.
    Memory {
        /// The minimum, in bytes.
        min: u64,
    },
    /// One address and port.
    Address,
    /// One or more addresses and ports.
    Addresses,
    /// A list of `host[:port]`.
    Seeds,
    /// Host names, or `.domain` for all names in a domain.
    Hosts,
    /// Key prefixes.
    Prefixes,
    /// The name of a node, a cluster or a zone.
    Name,
    /// A file or folder.
    Path,
    /// One of a fixed set of words.
    Choice(&'static [&'static str]),
    /// A filter of log levels.
    Filter,
    /// The flags of `notify-keyspace-events`.
    Notices,
}

const EMPTY_SEED: &str = "a seed is empty: write host or host:port; \
                          to form a cluster of its own, leave the setting out";

const EMPTY_PREFIX: &str = "a prefix is empty, and would match every key: leave it out";

/// The most elements in a list.
const LIST_MAX: usize = 64;

/// A value that fits its setting's kind and range.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Value {
    /// Not set.
    Nothing,
    /// Of [`Kind::Count`].
    Count(u64),
    /// Of [`Kind::Switch`].
    Switch(bool),
    /// Of [`Kind::Span`].
    Span(Duration),
    /// Of [`Kind::Size`] and [`Kind::Memory`].
    Size(ByteSize),
    /// Of [`Kind::Address`] and [`Kind::Addresses`].
    Addresses(Vec<SocketAddr>),
    /// Of every other kind.
    Texts(Vec<String>),
}

/// The text of a setting: one string, or several from a repeated flag.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Raw(pub Vec<String>);

impl Kind {
    /// Returns whether a setting of this kind takes a list.
    pub const fn is_list(self) -> bool {
        matches!(self, Self::Addresses | Self::Seeds | Self::Hosts | Self::Prefixes)
    }

    /// Describes the kind and its range, for help texts and the manual.
    pub fn describe(self) -> String {
        let with = |or: Option<&str>| or.map(|or| format!(", or 0: {or}")).unwrap_or_default();
        match self {
            Self::Count { min, max, or } => {
                let or = or.map(|(n, means)| format!(", or {n}: {means}")).unwrap_or_default();
                format!("{min} to {max}{or}")
            }
            Self::Switch => "true or false".to_owned(),
            Self::Span { min, max, zero } => {
                format!("{} to {}{}", format_span(min), format_span(max), with(zero))
            }
            Self::Size { min, max, zero } => {
                format!("{} to {}{}", ByteSize(min), ByteSize(max), with(zero))
            }
            Self::Memory { min } => format!("{} or more, or a share such as 60%", ByteSize(min)),
            Self::Address => "address:port".to_owned(),
            Self::Addresses => "address:port, or a list".to_owned(),
            Self::Seeds => "host or host:port, or a list".to_owned(),
            Self::Hosts => "host or .domain, or a list".to_owned(),
            Self::Prefixes => "key prefix, or a list".to_owned(),
            Self::Name => "letters, digits, `-`, `_`, `.`".to_owned(),
            Self::Path => "path".to_owned(),
            Self::Choice(words) => words.join(", "),
            Self::Notices => "K and E, with A or some of g$lshzxetd".to_owned(),
            Self::Filter => "off, error, warn, info, debug, trace, or target=level,…".to_owned(),
        }
    }

    /// Parses a value. The error describes the problem without naming the setting.
    pub fn parse(self, raw: &Raw, total_memory: ByteSize) -> Result<Value, String> {
        if self.is_list() {
            return self.parse_list(raw);
        }
        let [text] = raw.0.as_slice() else {
            return Err("takes one value, not a list".to_owned());
        };
        let text = text.trim();
        if text.is_empty() {
            return Ok(Value::Nothing);
        }
        match self {
            Self::Count { min, max, or } => {
                let number = text.parse().map_err(|_| format!("not a whole number: {text:?}"))?;
                let fits = (min..=max).contains(&number) || or.is_some_and(|(n, _)| n == number);
                self.within(fits, Value::Count(number), text)
            }
            Self::Switch => match text.to_ascii_lowercase().as_str() {
                "true" | "yes" | "on" | "1" => Ok(Value::Switch(true)),
                "false" | "no" | "off" | "0" => Ok(Value::Switch(false)),
                _ => Err(format!("neither true nor false: {text:?}")),
            },
            Self::Span { min, max, zero } => {
                let span = parse_span(text).map_err(|e| e.to_string())?;
                let fits = (min..=max).contains(&span) || (zero.is_some() && span.is_zero());
                self.within(fits, Value::Span(span), text)
            }
            Self::Size { min, max, zero } => {
                let size: ByteSize = parse_size(text)?;
                let fits = (min..=max).contains(&size.0) || (zero.is_some() && size.0 == 0);
                self.within(fits, Value::Size(size), text)
            }
            Self::Memory { min } => {
                let size = parse_memory(text, total_memory)?;
                self.within(size.0 >= min, Value::Size(size), text)
            }
            Self::Address => Ok(Value::Addresses(vec![parse_address(text)?])),
            Self::Name => {
                text.parse::<NodeName>().map_err(|e| e.to_string())?;
                Ok(Value::Texts(vec![text.to_owned()]))
            }
            Self::Notices if Notices::parse(text).is_none() => {
                Err(format!("{text:?} has a letter that names no events"))
            }
            Self::Choice(words) => match words.iter().find(|it| it.eq_ignore_ascii_case(text)) {
                Some(word) => Ok(Value::Texts(vec![(*word).to_owned()])),
                None => Err(format!("{text:?} is none of {}", words.join(", "))),
            },
            Self::Filter => log_filter::parse(text).map(|_| Value::Texts(vec![text.to_owned()])),
            Self::Path => parse_path(text),
            Self::Notices | Self::Addresses | Self::Seeds | Self::Hosts | Self::Prefixes => {
                Ok(Value::Texts(vec![text.to_owned()]))
            }
        }
    }

    fn within(self, fits: bool, value: Value, text: &str) -> Result<Value, String> {
        if fits { Ok(value) } else { Err(format!("{text} is out of range: {}", self.describe())) }
    }

    fn parse_list(self, raw: &Raw) -> Result<Value, String> {
        let mut items: Vec<Item> = raw.0.iter().flat_map(|text| spelling::items(text)).collect();
        if matches!(self, Self::Prefixes) {
            // A comma may end the list.
            items.pop_if(|last| last.text.is_empty() && !last.is_quoted);
        }
        let has_empty = items.iter().any(|item| item.text.is_empty());
        items.retain(|item| !item.text.is_empty());
        let parts: Vec<&str> = items.iter().map(|item| item.text.as_str()).collect();
        // Refuse an empty seed, such as one from an environment variable that is empty by accident.
        // If it were ignored, the node could form a one-node cluster beside the real one.
        if matches!(self, Self::Seeds) && has_empty {
            return Err(EMPTY_SEED.to_owned());
        }
        if matches!(self, Self::Prefixes) && has_empty {
            return Err(EMPTY_PREFIX.to_owned());
        }
        if parts.len() > LIST_MAX {
            return Err(format!("a list of {} is too long: at most {LIST_MAX}", parts.len()));
        }
        match self {
            _ if parts.is_empty() => Ok(Value::Nothing),
            Self::Addresses => {
                let addresses: Result<_, _> = parts.into_iter().map(parse_address).collect();
                addresses.map(Value::Addresses)
            }
            Self::Hosts => {
                parts.into_iter().map(parse_host).collect::<Result<_, _>>().map(Value::Texts)
            }
            Self::Prefixes => {
                items.iter().map(spelling::parse_prefix).collect::<Result<_, _>>().map(Value::Texts)
            }
            _ => parts.into_iter().map(parse_seed).collect::<Result<_, _>>().map(Value::Texts),
        }
    }
}

/// Parses a path. Refuses a secret that was given in place of its file's name, because errors and
/// logs show file names and would reveal it.
fn parse_path(text: &str) -> Result<Value, String> {
    let is_secret = |word: &str| word.len() == 64 && word.bytes().all(|it| it.is_ascii_hexdigit());
    let is_cluster_secret = text.split([' ', '\t', '"', '\'']).any(is_secret);
    // `LS0tLS1CRUdJT` is the start of `-----BEGIN` in base64, as Kubernetes stores a PEM file.
    let is_pem = text.contains("-----BEGIN") || text.contains("LS0tLS1CRUdJT");
    if is_cluster_secret || is_pem || text.contains('\n') {
        return Err("takes the name of a file, and this looks like its content".to_owned());
    }
    Ok(Value::Texts(vec![spelling::parse_path(text)?.to_owned()]))
}

fn parse_size(text: &str) -> Result<ByteSize, String> {
    text.parse::<ByteSize>().map_err(|error| error.to_string())
}

fn parse_memory(text: &str, total: ByteSize) -> Result<ByteSize, String> {
    let Some(share) = text.strip_suffix('%') else {
        return parse_size(text);
    };
    match share.trim().parse::<u64>() {
        Ok(share) if (1..=100).contains(&share) => {
            let bytes = u128::from(total.0) * u128::from(share) / 100;
            Ok(ByteSize(u64::try_from(bytes).unwrap_or(u64::MAX)))
        }
        _ => Err(format!("not a share of the memory: {text:?}; write 1% to 100%")),
    }
}

fn parse_address(text: &str) -> Result<SocketAddr, String> {
    text.parse().map_err(|_| {
        format!("not an address and port: {text:?}; write them as in 127.0.0.1:6379 or [::1]:6379")
    })
}

/// Parses `host`, `host:port`, `[v6]`, `[v6]:port` or a bare IPv6 address. The result always has a
/// port.
fn parse_seed(text: &str) -> Result<String, String> {
    let advise = |advice: &str| format!("not a seed: {text:?}; {advice}");
    let wrong = || advise("write host or host:port");
    let port_zero =
        || advise(&format!("write the port of its peer.listen, by default {SEED_PORT}"));
    if let Ok(address) = text.parse::<SocketAddr>() {
        return if address.port() == 0 { Err(port_zero()) } else { Ok(text.to_owned()) };
    }
    if let Ok(port) = text.strip_prefix(':').unwrap_or(text).parse::<u16>() {
        return Err(advise(&format!("a port needs its host, as in 127.0.0.1:{port}")));
    }
    if text.contains("://") {
        return Err(advise("write host or host:port, without a scheme"));
    }
    if text.contains(char::is_whitespace) {
        return Err(advise("separate seeds with commas"));
    }
    // Refuse a bare IPv6 address only if its last group looks like a port: it is the default seed
    // port, or a number after the loopback address. In all other cases, that group is taken as part
    // of the address.
    if let Some((host, port)) = text.rsplit_once(':')
        && host.parse::<std::net::Ipv6Addr>().is_ok_and(|host| {
            port.parse::<u16>().is_ok_and(|port| port == SEED_PORT || host.is_loopback())
        })
    {
        return Err(format!("{text:?} is ambiguous: write [{host}]:{port} or [{text}]"));
    }
    let bare = text.trim_start_matches('[').trim_end_matches(']');
    if bare.parse::<std::net::Ipv6Addr>().is_ok() {
        return Ok(format!("[{bare}]:{SEED_PORT}"));
    }
    let (host, port) = text.split_once(':').unwrap_or((text, ""));
    let port = if port.is_empty() { Ok(SEED_PORT) } else { port.parse().map_err(|_| wrong()) }?;
    if !is_host(host) || host.parse::<u16>().is_ok() {
        return Err(wrong());
    }
    if port == 0 {
        return Err(port_zero());
    }
    Ok(format!("{host}:{port}"))
}

fn parse_host(text: &str) -> Result<String, String> {
    if is_host(text.strip_prefix('.').unwrap_or(text)) {
        return Ok(text.to_ascii_lowercase());
    }
    Err(format!(
        "not a host's name: {text:?}; write it without a port, or .domain for all below it"
    ))
}

fn is_host(text: &str) -> bool {
    let letter = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '.' | '_');
    !text.is_empty() && text.chars().all(letter)
}

impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let joined = |parts: Vec<String>| parts.join(",");
        match self {
            Self::Nothing => Ok(()),
            Self::Count(number) => number.fmt(f),
            Self::Switch(on) => on.fmt(f),
            Self::Span(span) => f.write_str(&format_span(*span)),
            Self::Size(size) => {
                let rounded = size.to_string();
                let exact = rounded.parse() == Ok(*size);
                if exact { f.write_str(&rounded) } else { write!(f, "{}B", size.0) }
            }
            Self::Addresses(list) => {
                f.write_str(&joined(list.iter().map(ToString::to_string).collect()))
            }
            Self::Texts(list) => f.write_str(&joined(list.clone())),
        }
    }
}

/// Accessors for the table of settings. An accessor panics if the value is of another kind. That
/// cannot happen, because each row calls the accessor for its own kind; a test checks every row.
impl Value {
    pub(super) fn count<T: TryFrom<u64>>(self) -> T {
        let Self::Count(number) = self else { unreachable!("BUG: not a count") };
        T::try_from(number).ok().expect("the row's range fits the field")
    }

    pub(super) fn switch(self) -> bool {
        let Self::Switch(on) = self else { unreachable!("BUG: not a switch") };
        on
    }

    pub(super) fn span(self) -> Duration {
        let Self::Span(span) = self else { unreachable!("BUG: not a span") };
        span
    }

    pub(super) fn size(self) -> ByteSize {
        let Self::Size(size) = self else { unreachable!("BUG: not a size") };
        size
    }

    pub(super) fn addresses(self) -> Vec<SocketAddr> {
        match self {
            Self::Addresses(list) => list,
            Self::Nothing => Vec::new(),
            _ => unreachable!("BUG: not addresses"),
        }
    }

    pub(super) fn address(self) -> Option<SocketAddr> {
        self.addresses().first().copied()
    }

    pub(super) fn address_or_name(self) -> (Option<SocketAddr>, Option<HostPort>) {
        match self {
            Self::Texts(_) => (None, self.text().and_then(|text| text.parse().ok())),
            _ => (self.address(), None),
        }
    }

    pub(super) fn of_address_or_name(address: Option<SocketAddr>, name: Option<&HostPort>) -> Self {
        match (name, address) {
            (Some(name), _) => Self::Texts(vec![name.to_string()]),
            (None, Some(address)) => Self::Addresses(vec![address]),
            (None, None) => Self::Nothing,
        }
    }

    pub(super) fn texts(self) -> Vec<String> {
        match self {
            Self::Texts(list) => list,
            Self::Nothing => Vec::new(),
            _ => unreachable!("BUG: not text"),
        }
    }

    pub(super) fn text(self) -> Option<String> {
        self.texts().pop()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(kind: Kind, text: &str) -> Result<Value, String> {
        kind.parse(&Raw(vec![text.to_owned()]), ByteSize(1000))
    }

    #[test]
    fn a_share_is_of_the_machine() {
        let kind = Kind::Memory { min: 10 };
        assert_eq!(parse(kind, "60%"), Ok(Value::Size(ByteSize(600))));
        assert_eq!(parse(kind, "2KiB"), Ok(Value::Size(ByteSize(2048))));
        for wrong in ["0%", "101%", "x%", "1B"] {
            assert!(parse(kind, wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn seeds_get_the_peer_port() {
        let host = |text| parse(Kind::Hosts, text).map(|value| value.to_string());
        assert_eq!(host("A.example, .b.example").unwrap(), "a.example,.b.example");
        assert!(host("a.example:9400").is_err() && host(".").is_err() && host("a.*").is_err());
        let seed = |text| parse(Kind::Seeds, text).map(|value| value.to_string());
        assert_eq!(seed("a, b:99").unwrap(), "a:7401,b:99");
        assert_eq!(seed("::1").unwrap(), "[::1]:7401");
        assert_eq!(seed("[::1]:5").unwrap(), "[::1]:5");
        assert_eq!(seed("[fe80::2]").unwrap(), "[fe80::2]:7401");
        assert_eq!(seed("fd00::1:2").unwrap(), "[fd00::1:2]:7401");
        for (wrong, advice) in [
            ("a:b", "write host or host:port"),
            ("a:0", "peer.listen"),
            ("127.0.0.1:0", "peer.listen"),
            ("a b", "commas"),
            (":7", "as in 127.0.0.1:7"),
            ("7401", "as in 127.0.0.1:7401"),
            ("http://a", "without a scheme"),
            ("::1:7402", "write [::1]:7402"),
            ("fd00::1:7401", "write [fd00::1]:7401"),
        ] {
            assert!(seed(wrong).unwrap_err().contains(advice), "{wrong}");
        }
    }

    #[test]
    fn a_prefix_is_no_pattern() {
        let prefixes = |text| parse(Kind::Prefixes, text).map(|value| value.to_string());
        assert_eq!(prefixes("bull:, {jobs}:,").unwrap(), "bull:,{jobs}:");
        assert_eq!(parse(Kind::Prefixes, ""), Ok(Value::Nothing));
        assert!(prefixes("session:*").unwrap_err().contains("without `*`"));
    }

    #[test]
    fn an_empty_seed_is_refused_and_no_seed_is_none() {
        let seeds = |list: &[&str]| {
            Kind::Seeds
                .parse(&Raw(list.iter().map(|text| (*text).to_owned()).collect()), ByteSize(1000))
        };
        assert_eq!(seeds(&[]), Ok(Value::Nothing));
        for wrong in [&[""][..], &["  "], &["a", ""], &["a,,b"], &["a,"], &[","]] {
            assert_eq!(seeds(wrong), Err(EMPTY_SEED.to_owned()), "{wrong:?}");
        }
        assert_eq!(parse(Kind::Addresses, ""), Ok(Value::Nothing), "an empty list of listeners");
    }

    #[test]
    fn zero_is_allowed_only_where_it_means_something() {
        let min = Duration::from_secs(1);
        let max = Duration::from_secs(9);
        assert!(parse(Kind::Span { min, max, zero: None }, "0").is_err());
        assert!(parse(Kind::Span { min, max, zero: Some("never") }, "0").is_ok());
        assert!(parse(Kind::Span { min, max, zero: Some("never") }, "10s").is_err());
        let count = Kind::Count { min: 1200, max: 6500, or: Some((0, "found")) };
        assert!(parse(count, "0").is_ok() && parse(count, "7").is_err());
    }

    #[test]
    fn a_secret_in_place_of_its_file_is_refused_and_not_quoted() {
        let hex = "5e".repeat(32);
        let quoted = format!("'{hex}' # ours");
        for content in
            ["-----BEGIN PRIVATE KEY----- MIG", "LS0tLS1CRUdJTiBQ", "one\ntwo", &hex, &quoted]
        {
            let error = parse(Kind::Path, content).unwrap_err();
            assert_eq!(error, "takes the name of a file, and this looks like its content");
        }
        assert!(parse(Kind::Path, &format!("./{hex}")).is_ok());
    }

    #[test]
    fn a_switch_and_a_choice_have_any_case() {
        assert_eq!(parse(Kind::Switch, "True"), Ok(Value::Switch(true)));
        assert_eq!(
            parse(Kind::Choice(&["one", "quorum"]), "QUORUM").unwrap().to_string(),
            "quorum"
        );
    }
}
