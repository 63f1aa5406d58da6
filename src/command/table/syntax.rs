//! Turns the line of syntax in a command's row into the tree of arguments of `COMMAND DOCS`.
//!
//! | notation | meaning |
//! |---|---|
//! | `count` | a value, whose type follows from its name |
//! | `NX`, `*` | a keyword |
//! | `[LIMIT offset count]` | an optional group |
//! | `<field value>` | a required group |
//! | `key...`, `[GET pattern]...` | a value or a group that may be repeated |
//!
//! Within a group, `|` separates alternatives. The lines only document: each command has its own
//! parser, and `tests/nodes/command_docs.rs` checks that it knows every keyword.

use crate::table::{Id, syntax_of};

/// An argument of a command, or a group of arguments.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Argument {
    /// The word that stands for it. A group has that of its first word.
    pub name: &'static str,
    /// Its type, as `COMMAND DOCS` names it.
    pub kind: &'static str,
    /// The keyword with which it begins.
    pub token: Option<&'static str>,
    /// Those of `optional`, `multiple` and `multiple_token` that apply.
    pub flags: Vec<&'static str>,
    /// The parts of a `block`, or the alternatives of a `oneof`.
    pub members: Vec<Self>,
}

/// Returns the arguments that follow a command's name.
pub fn arguments(id: Id) -> Vec<Argument> {
    sequence(&mut syntax_of(id))
}

fn kind_of(word: &str) -> &'static str {
    match word {
        "key" | "source" | "destination" => "key",
        "pattern" => "pattern",
        "unix-seconds" | "unix-milliseconds" => "unix-time",
        "height" | "latitude" | "longitude" | "number" | "radius" | "score" | "timeout"
        | "weight" | "width" => "double",
        "amount" | "bit" | "bits" | "client-id" | "count" | "cursor" | "db" | "first"
        | "idle-milliseconds" | "index" | "integer" | "last" | "length" | "local"
        | "milliseconds" | "numfields" | "numids" | "numkeys" | "offset" | "port" | "protocol"
        | "rank" | "replicas" | "seconds" | "slot" => "integer",
        _ if word.starts_with(char::is_lowercase) => "string",
        _ => "pure-token",
    }
}

/// Consumes `mark` if `rest` begins with it.
fn skip(rest: &mut &'static str, mark: &str) -> bool {
    rest.strip_prefix(mark).map(|tail| *rest = tail).is_some()
}

/// Consumes arguments up to the end of the line or of an alternative.
fn sequence(rest: &mut &'static str) -> Vec<Argument> {
    std::iter::from_fn(|| argument(rest)).collect()
}

fn argument(rest: &mut &'static str) -> Option<Argument> {
    skip(rest, " ");
    let mut argument = if skip(rest, "[") {
        let mut group = group(rest, "]")?;
        group.flags.insert(0, "optional");
        group
    } else if skip(rest, "<") {
        group(rest, ">")?
    } else {
        let name = rest.split([' ', '|', ']', '>', '.']).next().filter(|it| !it.is_empty())?;
        skip(rest, name);
        let kind = kind_of(name);
        Argument {
            name,
            kind,
            token: (kind == "pure-token").then_some(name),
            ..Argument::default()
        }
    };
    if skip(rest, "...") {
        argument.flags.push("multiple");
        argument.flags.extend(argument.token.map(|_| "multiple_token"));
    }
    Some(argument)
}

fn group(rest: &mut &'static str, end: &str) -> Option<Argument> {
    let mut members = vec![alternative(rest)?];
    while skip(rest, "|") {
        members.push(alternative(rest)?);
    }
    if !skip(rest, end) {
        return None;
    }
    match members.as_slice() {
        [first, _, ..] => {
            Some(Argument { name: first.name, kind: "oneof", members, ..Argument::default() })
        }
        _ => members.pop(),
    }
}

/// Consumes one alternative of a group. A leading keyword becomes the token of what follows it.
fn alternative(rest: &mut &'static str) -> Option<Argument> {
    let mut members = sequence(rest);
    let [first, _, ..] = members.as_slice() else { return members.pop() };
    let name = first.name;
    let has_token = first.kind == "pure-token" && first.flags.is_empty();
    let token = has_token.then(|| members.remove(0).name);
    match members.as_slice() {
        [only] if only.token.is_none() && !only.flags.contains(&"optional") => {
            Some(Argument { token, ..members.pop()? })
        }
        _ => Some(Argument { name, kind: "block", token, flags: Vec::new(), members }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::table::ROWS;

    fn fewest_words(argument: &Argument) -> usize {
        let members = argument.members.iter().map(fewest_words);
        let words = match argument.kind {
            _ if argument.flags.contains(&"optional") => return 0,
            "oneof" => members.min().unwrap(),
            "block" => members.sum(),
            kind => usize::from(kind != "pure-token"),
        };
        words + usize::from(argument.token.is_some())
    }

    #[test]
    fn every_line_is_well_formed_and_agrees_with_the_arity() {
        let specs = ROWS.iter().flat_map(|spec| std::iter::once(spec).chain(spec.subcommands));
        for spec in specs.filter(|spec| spec.subcommands.is_empty()) {
            let line = syntax_of(spec.id);
            let mut rest = line;
            let words: usize = sequence(&mut rest).iter().map(fewest_words).sum();
            assert_eq!(rest, "", "{}", spec.name);
            assert_eq!(line.matches(['[', '<']).count(), line.matches([']', '>']).count());
            let names = spec.name.split('|').count();
            assert_eq!(names + words, usize::from(spec.arity.unsigned_abs()), "{}", spec.name);
            // `QUIT` ignores any arguments.
            let is_variable = line.contains(['[', '.']) || spec.id == Id::Quit;
            assert_eq!(is_variable, spec.arity < 0, "{}", spec.name);
        }
    }

    #[test]
    fn a_keyword_is_repeated_only_with_its_group() {
        let parsed = sequence(&mut "[GET pattern]... [WEIGHTS weight...]");
        assert_eq!((parsed[0].token, parsed[0].kind), (Some("GET"), "pattern"));
        assert_eq!(parsed[0].flags, ["optional", "multiple", "multiple_token"]);
        assert_eq!((parsed[1].token, parsed[1].kind), (Some("WEIGHTS"), "double"));
        assert_eq!(parsed[1].flags, ["optional", "multiple"]);
    }
}
