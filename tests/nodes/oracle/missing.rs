//! The manual's lists of missing commands and options, compared with Redis 8.

use std::collections::BTreeSet;

use chickadee::resp::Reply;

use super::{Pair, Side, request, words};
use crate::support::manual_page;
use crate::support::servers::Server;

/// Each missing option, and a command that uses it.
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

/// Returns the names in the second column of the table with this header.
fn listed(header: &str) -> BTreeSet<String> {
    let page = manual_page("commands.md");
    let rows = page.lines().skip_while(|line| *line != header).take_while(|line| !line.is_empty());
    let names = rows.filter_map(|row| row.split('|').nth(2));
    names.flat_map(|cell| cell.split('`').skip(1).step_by(2)).map(str::to_owned).collect()
}

fn commands(side: &mut Side) -> BTreeSet<String> {
    let reply = String::from_utf8(side.ask(&request(&words("command list")), 1)).unwrap();
    let names = reply.lines().filter(|line| !line.starts_with(['*', '$']));
    names.map(|name| name.replace('|', " ").to_uppercase()).collect()
}

#[test]
fn the_manual_lists_what_redis_8_has_and_chickadee_lacks() {
    let Some(mut pair) = Pair::against(Server::Redis8, 1) else { return };
    let all = &commands(&mut pair.redis) - &commands(&mut pair.chickadee);
    let is_implied = |name: &str| name.split_once(' ').is_some_and(|(it, _)| all.contains(it));
    let missing: BTreeSet<_> = all.iter().filter(|name| !is_implied(name)).cloned().collect();
    assert_eq!(listed("| area | missing |"), missing);

    assert_eq!(listed("| command | missing options |"), OPTIONS.map(|it| it.0.to_owned()).into());
    pair.script("xgroup create s g 0 mkstream");
    for (_, line) in OPTIONS {
        let fails = pair.replies(&words(line)).map(|reply| matches!(reply, Reply::Error(_)));
        assert_eq!(fails, [true, false], "{line}");
    }
}
