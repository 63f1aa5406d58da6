//! Command summaries and `HELP` replies are Chickadee's own text, unlike the error messages that
//! clients match.

use std::collections::BTreeSet;

use chickadee_base::resp::Reply;

use super::{Pair, Side, request, words};
use crate::support::servers::Server;

/// The number of consecutive words that two texts may share by chance.
const SHARED_WORDS_MAX: usize = 5;

/// Returns the strings in a reply, at any depth.
fn strings(reply: Reply) -> Vec<String> {
    match reply {
        Reply::Simple(text) | Reply::Bulk(text) => vec![String::from_utf8(text).unwrap()],
        Reply::Array(items) => items.into_iter().flat_map(strings).collect(),
        _ => Vec::new(),
    }
}

fn ask(side: &mut Side, line: &str) -> Vec<String> {
    strings(Reply::decode(&side.ask(&request(&words(line)), 1)).unwrap().unwrap().0)
}

/// Returns the runs of words in a server's summaries and help that are too long to be shared by
/// chance. Case and punctuation are ignored.
fn phrases(side: &mut Side) -> BTreeSet<String> {
    let docs = ask(side, "command docs");
    let summaries = docs.windows(2).filter(|field| field[0] == "summary");
    let mut texts: Vec<String> = summaries.map(|field| field[1].clone()).collect();
    assert!(texts.len() > 300, "only {} summaries", texts.len());
    for container in docs.iter().filter_map(|name| name.strip_suffix("|help")) {
        // A sentence may continue on the next line.
        texts.push(ask(side, &format!("{container} help")).join(" "));
    }
    let mut phrases = BTreeSet::new();
    for text in texts {
        let parts = text.split(|c: char| !c.is_alphanumeric() && c != '\'');
        let parts: Vec<&str> = parts.filter(|word| !word.is_empty()).collect();
        phrases.extend(parts.windows(SHARED_WORDS_MAX + 1).map(|run| run.join(" ").to_lowercase()));
    }
    phrases
}

#[test]
fn summaries_and_help_are_in_our_own_words() {
    for server in [Server::Redis7, Server::Redis8, Server::Valkey] {
        let Some(mut pair) = Pair::against(server, 1) else { continue };
        let shared = &phrases(&mut pair.chickadee) & &phrases(&mut pair.redis);
        assert!(shared.is_empty(), "{server:?} also says {shared:#?}");
    }
}
