//! `ACL`: inspects users and the log of denied requests, and reloads the ACL file. The commands
//! that change users are in `stored_users`.

use std::fmt::Write;
use std::sync::Arc;
use std::time::Duration;

use chickadee_base::resp::{Encoder, errors};
use chickadee_cluster::ClientAnswer;
use chickadee_command::number::parse_integer;
use chickadee_command::rights::AclDenial;
use chickadee_command::{CommandError, CommandSpec, Id, table};
use chickadee_system::runtime::tasks::lock;

use crate::Server;
use crate::auth::acl::{CATEGORIES, SelectorRules, User};
use crate::auth::denial_log::{DenialEntry, DenialReason, kept_part};
use crate::auth::digest::needs_users;
use crate::auth::password::PasswordHash;
use crate::auth::permission::HIDDEN;
use crate::commands::context::{CommandContext, ErrorReply};
use crate::commands::help::help;

const IN_TRANSACTION: ErrorReply = ErrorReply::Fixed(
    "ERR users cannot be changed inside a transaction, because the other nodes must confirm that",
);
const NO_FILE: ErrorReply = ErrorReply::Fixed(
    "ERR This Redis instance is not configured to use an ACL file. You may want to specify users via \
     the ACL SETUSER command and then issue a CONFIG REWRITE (assuming you have a Redis configuration \
     file set) in order to store users in the Redis configuration.",
);
const BAD_BITS: ErrorReply = ErrorReply::Fixed(
    "ERR ACL GENPASS argument must be the number of bits for the output password, a positive number \
     up to 4096",
);

/// The number of entries that `ACL LOG` returns without an argument.
const LOG_COUNT_DEFAULT: usize = 10;

/// Runs a command about users and appends its reply.
pub(crate) fn run(
    spec: &CommandSpec,
    args: &[&[u8]],
    context: &CommandContext<'_>,
    reply: &mut Encoder<'_>,
) -> Result<(), ErrorReply> {
    let live = context.server.live();
    match (spec.id, args.get(2..).unwrap_or_default()) {
        (Id::AclWhoAmI, _) => reply.bulk(context.session.user.name()),
        (Id::AclUsers, _) => {
            let names: Vec<&str> = live.users.lines().into_keys().collect();
            bulks(&names, reply);
        }
        (Id::AclList, _) => {
            let lines: Vec<String> = live.users.lines().into_values().collect();
            bulks(&lines, reply);
        }
        (Id::AclGetUser, [name]) => {
            match str::from_utf8(name).ok().and_then(|name| live.users.get(name)) {
                Some(user) => show(user, reply),
                None => reply.null(),
            }
        }
        (Id::AclCat, []) => bulks(&CATEGORIES, reply),
        (Id::AclCat, [category]) => bulks(&in_category(category)?, reply),
        (Id::AclGenPass, options @ ([] | [_])) => {
            reply.bulk(generated(options.first().copied(), context)?);
        }
        (Id::AclLog, []) => write_log(LOG_COUNT_DEFAULT, context, reply),
        (Id::AclLog, [word]) if word.eq_ignore_ascii_case(b"reset") => {
            lock(&context.server.denials).clear();
            reply.ok();
        }
        (Id::AclLog, [count]) => {
            write_log(usize::try_from(parse_integer(count)?).unwrap_or(0), context, reply);
        }
        (Id::AclLog, _) => {
            let sub = args.get(1).copied().unwrap_or_default();
            return Err(ErrorReply::Text(errors::wrong_subcommand_arguments("acl", sub)));
        }
        (Id::AclDryRun, [name, request @ ..]) => dry_run(name, request, context, reply)?,
        // Outside a transaction, the connection calls `cluster_wide::start` instead.
        (Id::AclSetUser | Id::AclDelUser, _) => return Err(IN_TRANSACTION),
        (Id::AclSave, _) => reply.ok(),
        (Id::AclHelp, _) => help("acl", reply),
        (Id::Acl, _) => {
            let sub = args.get(1).copied().unwrap_or_default();
            return Err(ErrorReply::Text(errors::unknown_subcommand(spec.name, sub)));
        }
        _ => return Err(CommandError::WrongArity(spec.name).into()),
    }
    Ok(())
}

/// Runs `ACL LOAD` at this node. The connection has read the files.
pub(super) fn load(server: &Server) -> Result<(), ErrorReply> {
    if server.live().config.acl_file.is_none() {
        return Err(NO_FILE);
    }
    server.load_users().map_err(|error| ErrorReply::Text(format!("ERR {error}").into_bytes()))
}

/// Runs `ACL LOAD` for another node.
pub(super) async fn load_for_peer(server: Arc<Server>) -> ClientAnswer {
    let config = server.live().config.clone();
    let loaded = if config.acl_file.is_some() {
        Arc::clone(&server.user_files).read_again(config).await;
        server.load_users()
    } else if needs_users(&config) {
        Err("client.acl_file is not set".to_owned())
    } else {
        Ok(())
    };
    match loaded {
        Ok(()) => ClientAnswer { count: 1, ..ClientAnswer::default() },
        Err(lines) => ClientAnswer { lines, ..ClientAnswer::default() },
    }
}

fn write_log(count: usize, context: &CommandContext<'_>, reply: &mut Encoder<'_>) {
    let entries = lock(&context.server.denials).newest(count);
    let now = context.server.clock.wall();
    let shows_keys = context.session.user.visibility().shows_all_keys();
    reply.array(entries.len());
    for DenialEntry { id, denial, count, client, created, updated } in entries {
        let integer = |name: &str, number: u64, reply: &mut Encoder<'_>| {
            reply.bulk(name);
            reply.integer(i64::try_from(number).unwrap_or(i64::MAX));
        };
        reply.map(10);
        integer("count", count, reply);
        let is_hidden = !shows_keys && denial.reason == DenialReason::Rights(AclDenial::Key);
        let place = if denial.is_in_transaction { "multi" } else { "toplevel" };
        for (name, text) in [
            ("reason", denial.reason.name().as_bytes()),
            ("context", place.as_bytes()),
            ("object", if is_hidden { HIDDEN.as_bytes() } else { denial.object.as_slice() }),
            ("username", denial.user.as_bytes()),
        ] {
            reply.bulk(name);
            reply.bulk(text);
        }
        reply.bulk("age-seconds");
        reply.double(Duration::from_millis(now.saturating_since(updated)).as_secs_f64());
        reply.bulk("client-info");
        reply.bulk(client);
        integer("entry-id", id, reply);
        integer("timestamp-created", created.0, reply);
        integer("timestamp-last-updated", updated.0, reply);
    }
}

/// Replies whether the user `name` may run `request` in the database of this connection.
fn dry_run(
    name: &[u8],
    request: &[&[u8]],
    context: &CommandContext<'_>,
    reply: &mut Encoder<'_>,
) -> Result<(), ErrorReply> {
    let not_found = |kind: &str, name: &[u8]| {
        ErrorReply::Text(
            [b"ERR ", kind.as_bytes(), b" '", &kept_part(name), b"' not found"].concat(),
        )
    };
    let live = context.server.live();
    let user = str::from_utf8(name).ok().and_then(|name| live.users.get(name));
    let user = user.ok_or_else(|| not_found("User", name))?;
    let command = request.first().copied().unwrap_or_default();
    let spec = table::parse::find(request).map_err(|_| not_found("Command", command))?;
    if !spec.accepts(request.len()) {
        return Err(CommandError::WrongArity(spec.name).into());
    }
    let Err(violation) = user.check(spec, request, context.session.db) else {
        reply.ok();
        return Ok(());
    };
    let (before, after) = match violation.reason {
        AclDenial::Database => ("access database ", ""),
        AclDenial::Command => ("run the '", "' command"),
        AclDenial::Key => ("access the '", "' key"),
        AclDenial::Channel => ("access the '", "' channel"),
    };
    let before = format!("User {} has no permissions to {before}", user.name());
    reply.bulk([before.as_bytes(), violation.object, after.as_bytes()].concat());
    Ok(())
}

fn bulks(texts: &[impl AsRef<[u8]>], reply: &mut Encoder<'_>) {
    reply.array(texts.len());
    for text in texts {
        reply.bulk(text);
    }
}

fn show(user: &User, reply: &mut Encoder<'_>) {
    let rules = rule_fields(user.root());
    reply.map(rules.len() + 3);
    reply.bulk("flags");
    let flags: Vec<&str> = user.flags().collect();
    reply.set(flags.len());
    for flag in flags {
        reply.bulk(flag);
    }
    reply.bulk("passwords");
    let hashes: Vec<String> = user.passwords.iter().map(PasswordHash::to_hex).collect();
    bulks(&hashes, reply);
    write_fields(&rules, reply);
    reply.bulk("selectors");
    reply.array(user.selectors().len());
    for rules in user.selectors().iter().map(rule_fields) {
        reply.map(rules.len());
        write_fields(&rules, reply);
    }
}

/// Returns the fields that describe a selector. Valkey has the field `databases` but Redis does
/// not, so that field is omitted unless the selector restricts the databases.
fn rule_fields(rules: &SelectorRules) -> Vec<(&'static str, String)> {
    let mut fields = vec![
        ("commands", rules.commands_text()),
        ("keys", rules.keys_text()),
        ("channels", rules.channels_text()),
    ];
    fields.extend(rules.databases_text().map(|text| ("databases", text)));
    fields
}

fn write_fields(fields: &[(&str, String)], reply: &mut Encoder<'_>) {
    for (field, text) in fields {
        reply.bulk(field);
        reply.bulk(text);
    }
}

fn in_category(category: &[u8]) -> Result<Vec<&'static str>, ErrorReply> {
    let wanted = category.to_ascii_lowercase();
    if !CATEGORIES.iter().any(|known| known.as_bytes() == wanted) {
        return Err(ErrorReply::Text([&b"ERR Unknown category '"[..], category, b"'"].concat()));
    }
    let specs = table::ROWS.iter().flat_map(|spec| std::iter::once(spec).chain(spec.subcommands));
    let is_in = |spec: &&CommandSpec| spec.categories().any(|of| of.as_bytes() == wanted);
    Ok(specs.filter(is_in).map(|spec| spec.name).collect())
}

/// Returns `bits` random bits (256 by default) as hex digits.
fn generated(bits: Option<&[u8]>, context: &CommandContext<'_>) -> Result<String, ErrorReply> {
    let bits = bits.map_or(Ok(256), parse_integer)?;
    let bits = usize::try_from(bits).ok().filter(|bits| (1..=4096).contains(bits));
    let digits = bits.ok_or(BAD_BITS)?.div_ceil(4);
    let mut text = String::with_capacity(digits + 16);
    while text.len() < digits {
        let _writing_to_a_string_works = write!(text, "{:016x}", context.server.rng.next_u64());
    }
    text.truncate(digits);
    Ok(text)
}
