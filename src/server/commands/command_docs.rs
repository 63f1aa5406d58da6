//! `COMMAND` and its subcommands, answered from the command table.

use chickadee_base::resp::Encoder;
use chickadee_command::table::spec::Keys;
use chickadee_command::table::syntax::{self, Argument};
use chickadee_command::table::{self, parse};
use chickadee_command::{CommandError, CommandSpec, Id, glob};

use crate::commands::context::{ErrorReply, SYNTAX};
use crate::commands::help::help;
use crate::limits::COMMAND_NAMES_MAX;

const TOO_MANY_NAMES: ErrorReply = ErrorReply::Fixed(
    "ERR these are more names than there are commands: ask for each of them once",
);

pub(crate) fn run(
    spec: &CommandSpec,
    args: &[&[u8]],
    reply: &mut Encoder<'_>,
) -> Result<(), ErrorReply> {
    match (spec.id, args.get(2..).unwrap_or_default()) {
        (Id::Command, _) | (Id::CommandInfo, []) => {
            reply.array(table::ROWS.len());
            for spec in table::ROWS {
                describe(spec, reply);
            }
        }
        (Id::CommandInfo | Id::CommandDocs, names) if names.len() > COMMAND_NAMES_MAX => {
            return Err(TOO_MANY_NAMES);
        }
        (Id::CommandInfo, names) => {
            reply.array(names.len());
            for name in names {
                match named(name) {
                    Some(spec) => describe(spec, reply),
                    None => reply.null(),
                }
            }
        }
        (Id::CommandCount, _) => reply.count(table::ROWS.len()),
        (Id::CommandDocs, names) => docs(names, reply),
        (Id::CommandList, filter) => list(filter, reply)?,
        (Id::CommandGetKeys, request) => {
            let (_, keys) = parse::quoted_keys(request)?;
            reply.array(keys.len());
            for key in keys {
                reply.bulk(key);
            }
        }
        (Id::CommandGetKeysAndFlags, request) => {
            let (spec, keys) = parse::quoted_keys(request)?;
            reply.array(keys.len());
            for (key, access) in keys.into_iter().zip(parse::accesses(spec, request)) {
                reply.array(2);
                reply.bulk(key);
                words(access.iter(), reply);
            }
        }
        (Id::CommandHelp, _) => help("command", reply),
        _ => return Err(CommandError::WrongArity(spec.name).into()),
    }
    Ok(())
}

/// Looks up a command by `name` or `container|subcommand`.
fn named(name: &[u8]) -> Option<&'static CommandSpec> {
    match name.iter().position(|byte| *byte == b'|') {
        None => table::lookup(name),
        Some(at) => {
            let (container, rest) = name.split_at(at);
            table::lookup_subcommand(table::lookup(container)?, rest.get(1..)?)
        }
    }
}

/// Writes a set of simple strings.
fn words(words: impl Iterator<Item = impl AsRef<str>>, reply: &mut Encoder<'_>) {
    let words: Vec<_> = words.collect();
    reply.set(words.len());
    for word in words {
        reply.simple(word.as_ref());
    }
}

/// Writes a command's entry of ten fields, as `COMMAND INFO` returns it. Client libraries use the
/// entry to route the command.
fn describe(spec: &CommandSpec, reply: &mut Encoder<'_>) {
    reply.array(10);
    reply.bulk(spec.name);
    reply.integer(i64::from(spec.arity));
    words(spec.flags.words(), reply);
    reply.integer(i64::from(spec.keys.first));
    reply.integer(i64::from(spec.keys.last));
    reply.integer(if spec.keys.first == 0 { 0 } else { i64::from(spec.keys.step) });
    words(spec.categories().map(|name| format!("@{name}")), reply);
    reply.set(spec.tips.len());
    spec.tips.iter().for_each(|tip| reply.bulk(tip));
    let groups = key_groups(spec.keys);
    reply.set(groups.len());
    for keys in &groups {
        key_spec(keys, reply);
    }
    if spec.subcommands.is_empty() {
        reply.set(0);
    } else {
        reply.array(spec.subcommands.len());
        spec.subcommands.iter().for_each(|spec| describe(spec, reply));
    }
}

/// Splits the keys of a command into groups with one access mode each.
fn key_groups(keys: Keys) -> Vec<Keys> {
    let Some(access) = keys.others else {
        return if keys.are_none() { Vec::new() } else { vec![keys] };
    };
    let first = Keys { last: keys.first.cast_signed(), counted_at: 0, ..keys };
    vec![first, Keys { first: keys.first + 1, access, ..keys }]
}

fn key_spec(keys: &Keys, reply: &mut Encoder<'_>) {
    // In a range specification, `lastkey` is relative to the first key. A negative `lastkey` counts
    // from the end of the arguments instead.
    let last = i64::from(keys.last) - if keys.last < 0 { 0 } else { i64::from(keys.first) };
    let (start, kind, how) = if keys.streams_from > 0 {
        // After `STREAMS`, the keys are followed by an equal number of entry ids.
        (keys.streams_from, "range", [("lastkey", -1), ("keystep", 1), ("limit", 2)])
    } else if keys.counted_at == 0 {
        let step = i64::from(keys.step);
        (keys.first, "range", [("lastkey", last), ("keystep", step), ("limit", 0)])
    } else {
        let step = i64::from(keys.step.max(1));
        (keys.counted_at, "keynum", [("keynumidx", 0), ("firstkey", 1), ("keystep", step)])
    };
    reply.map(3);
    reply.bulk("flags");
    words(keys.access.iter(), reply);
    reply.bulk("begin_search");
    reply.map(2);
    reply.bulk("type");
    if keys.streams_from > 0 {
        reply.bulk("keyword");
        reply.bulk("spec");
        reply.map(2);
        reply.bulk("keyword");
        reply.bulk("STREAMS");
        reply.bulk("startfrom");
    } else {
        reply.bulk("index");
        reply.bulk("spec");
        reply.map(1);
        reply.bulk("index");
    }
    reply.integer(i64::from(start));
    reply.bulk("find_keys");
    reply.map(2);
    reply.bulk("type");
    reply.bulk(kind);
    reply.bulk("spec");
    reply.map(3);
    for (name, value) in how {
        reply.bulk(name);
        reply.integer(value);
    }
}

fn docs(names: &[&[u8]], reply: &mut Encoder<'_>) {
    let specs: Vec<&CommandSpec> = if names.is_empty() {
        table::ROWS.iter().collect()
    } else {
        names.iter().filter_map(|name| named(name)).collect()
    };
    reply.map(specs.len());
    for spec in specs {
        document(spec, reply);
    }
}

fn document(spec: &CommandSpec, reply: &mut Encoder<'_>) {
    reply.bulk(spec.name);
    let container = !spec.subcommands.is_empty();
    reply.map(if container { 5 } else { 4 });
    for (name, value) in
        [("summary", spec.summary), ("since", spec.since), ("group", spec.group.as_str())]
    {
        reply.bulk(name);
        reply.bulk(value);
    }
    // The last key specification covers all further keys.
    let last = key_groups(spec.keys).len().saturating_sub(1);
    let mut key_specs = (0..last).chain(std::iter::repeat(last));
    document_arguments(&syntax::arguments(spec.id), &mut key_specs, reply);
    if container {
        reply.bulk("subcommands");
        reply.map(spec.subcommands.len());
        spec.subcommands.iter().for_each(|spec| document(spec, reply));
    }
}

/// Writes the field `arguments`. `key_specs` yields the index of each key's specification.
fn document_arguments(
    arguments: &[Argument],
    key_specs: &mut impl Iterator<Item = usize>,
    reply: &mut Encoder<'_>,
) {
    reply.bulk("arguments");
    reply.array(arguments.len());
    for Argument { name, kind, token, flags, members } in arguments {
        let name = name.to_ascii_lowercase();
        let mut texts = vec![("name", name.as_str()), ("type", *kind)];
        texts.extend(members.is_empty().then_some(("display_text", name.as_str())));
        texts.extend(token.map(|token| ("token", token)));
        // No specification describes a key that follows an option, such as `STORE`.
        let key_spec = if *kind == "key" && token.is_none() { key_specs.next() } else { None };
        let others = [key_spec.is_some(), !flags.is_empty(), !members.is_empty()];
        reply.map(texts.len().saturating_add(others.into_iter().map(usize::from).sum()));
        for (field, text) in texts {
            reply.bulk(field);
            reply.bulk(text);
        }
        if let Some(index) = key_spec {
            reply.bulk("key_spec_index");
            reply.count(index);
        }
        if !flags.is_empty() {
            reply.bulk("flags");
            words(flags.iter(), reply);
        }
        if !members.is_empty() {
            document_arguments(members, key_specs, reply);
        }
    }
}

fn list(filter: &[&[u8]], reply: &mut Encoder<'_>) -> Result<(), ErrorReply> {
    let with_subcommands =
        || table::ROWS.iter().flat_map(|spec| std::iter::once(spec).chain(spec.subcommands));
    let names: Vec<&str> = match filter {
        [] => with_subcommands().map(|spec| spec.name).collect(),
        [by, kind, value] if by.eq_ignore_ascii_case(b"FILTERBY") => {
            let value = value.to_ascii_lowercase();
            let wanted: Box<dyn Fn(&CommandSpec) -> bool> =
                match kind.to_ascii_lowercase().as_slice() {
                    b"module" => Box::new(|_| false),
                    b"aclcat" => {
                        Box::new(|spec| spec.categories().any(|name| name.as_bytes() == value))
                    }
                    b"pattern" => {
                        glob::check_length(&[&value])?;
                        Box::new(|spec| glob::matches(&value, spec.name.as_bytes()))
                    }
                    _ => return Err(SYNTAX),
                };
            with_subcommands().filter(|spec| wanted(spec)).map(|spec| spec.name).collect()
        }
        _ => return Err(SYNTAX),
    };
    reply.array(names.len());
    for name in names {
        reply.bulk(name);
    }
    Ok(())
}
