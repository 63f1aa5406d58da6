//! The manual's lists of missing commands and options, compared with Redis 8 and Valkey.

use std::collections::BTreeSet;

use chickadee_base::resp::Reply;

use super::{Pair, Side, request, words};
use crate::support::manual_page;
use crate::support::servers::Server;

/// Each missing option of Redis, and a command that uses it.
const OPTIONS: [(&str, &str); 8] = [
    ("IDMP", "xadd s idmp producer one * f v"),
    ("IDMPAUTO", "xadd s idmpauto producer * f v"),
    ("CLAIM", "xreadgroup group g c claim 1 streams s >"),
    ("AGGREGATE COUNT", "zunion 1 z aggregate count"),
    ("DIFF", "bitop diff d a b"),
    ("DIFF1", "bitop diff1 d a b"),
    ("ANDOR", "bitop andor d a b"),
    ("ONE", "bitop one d a b"),
];

/// The same for the options that only Valkey has.
const VALKEY_OPTIONS: [(&str, &str); 21] = [
    ("NX", "hsetex h nx fields 1 f v"),
    ("XX", "hsetex h xx fields 1 f v"),
    ("NOSCORES", "zscan z 0 noscores"),
    ("BYPOLYGON", "geosearch g bypolygon 3 0 0 0 1 1 1"),
    ("start", "bitcount a 0"),
    ("CANCEL", "bgsave cancel"),
    ("ADDR", "client list addr 127.0.0.1:1"),
    ("LADDR", "client list laddr 127.0.0.1:1"),
    ("USER", "client list user default"),
    ("SKIPME", "client list skipme yes"),
    ("MAXAGE", "client list maxage 9"),
    ("NAME", "client list name a"),
    ("IDLE", "client list idle 9"),
    ("FLAGS", "client list flags P"),
    ("LIB-NAME", "client list lib-name a"),
    ("LIB-VER", "client list lib-ver 1"),
    ("DB", "client list db 3"),
    ("CAPA", "client list capa r"),
    ("IP", "client list ip 127.0.0.1"),
    ("NOT-ID", "client list not-id 9"),
    ("TYPE PRIMARY", "client list type primary"),
];

/// Returns the names in the second column of the table with this header.
fn listed(header: &str) -> BTreeSet<String> {
    let page = manual_page("using/commands.md");
    let rows = page.lines().skip_while(|line| *line != header).take_while(|line| !line.is_empty());
    let names = rows.filter_map(|row| row.split('|').nth(2));
    names.flat_map(|cell| cell.split('`').skip(1).step_by(2)).map(str::to_owned).collect()
}

fn commands(side: &mut Side) -> BTreeSet<String> {
    let reply = String::from_utf8(side.ask(&request(&words("command list")), 1)).unwrap();
    let names = reply.lines().filter(|line| !line.starts_with(['*', '$']));
    names.map(|name| name.replace('|', " ").to_uppercase()).collect()
}

/// Returns the commands that only the real server has. A command stands for its subcommands.
fn missing_commands(pair: &mut Pair) -> BTreeSet<String> {
    let all = &commands(&mut pair.redis) - &commands(&mut pair.chickadee);
    let is_implied = |name: &str| name.split_once(' ').is_some_and(|(it, _)| all.contains(it));
    all.iter().filter(|name| !is_implied(name)).cloned().collect()
}

#[test]
fn the_manual_lists_what_redis_8_has_and_chickadee_lacks() {
    let Some(mut pair) = Pair::against(Server::Redis8, 1) else { return };
    assert_eq!(listed("| area | missing |"), missing_commands(&mut pair));

    assert_eq!(listed("| command | missing options |"), OPTIONS.map(|it| it.0.to_owned()).into());
    pair.script("xgroup create s g 0 mkstream");
    for (_, line) in OPTIONS {
        let fails = pair.replies(&words(line)).map(|reply| matches!(reply, Reply::Error(_)));
        assert_eq!(fails, [true, false], "{line}");
    }
}

#[test]
fn the_manual_lists_what_valkey_has_and_chickadee_lacks() {
    let Some(mut pair) = Pair::against(Server::Valkey, 1) else { return };
    let further = &missing_commands(&mut pair) - &listed("| area | missing |");
    assert_eq!(listed("| area | missing of Valkey |"), further);

    let options = BTreeSet::from(VALKEY_OPTIONS.map(|it| it.0.to_owned()));
    assert_eq!(listed("| command | missing options of Valkey |"), options);
    pair.script("zadd z 1 a");
    for (_, line) in VALKEY_OPTIONS {
        let bytes = request(&words(line));
        // Valkey knows `BGSAVE CANCEL`, but has no save to cancel.
        let is_unknown = [&mut pair.chickadee, &mut pair.redis].map(|side| {
            let reply = side.ask(&bytes, 1);
            reply.starts_with(b"-") && !reply.starts_with(b"-ERR Background saving")
        });
        assert_eq!(is_unknown, [true, false], "{line}");
    }
}
