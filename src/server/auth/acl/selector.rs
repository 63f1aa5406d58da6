//! The ACL rules about commands, keys, channels and databases. They are applied in order to one
//! *selector*, which is one of a user's sets of permissions, as in Redis.

use chickadee_command::limits::PATTERN_MAX;
use chickadee_command::rights::{KeyPattern, Selector};
use chickadee_command::table;

use crate::auth::acl::foreign;

/// The ACL categories of Redis. A rule may name any of them, even one in which Chickadee has no
/// command.
pub(crate) const CATEGORIES: [&str; 21] = [
    "keyspace",
    "read",
    "write",
    "set",
    "sortedset",
    "list",
    "hash",
    "string",
    "bitmap",
    "hyperloglog",
    "geo",
    "stream",
    "pubsub",
    "admin",
    "fast",
    "slow",
    "blocking",
    "dangerous",
    "connection",
    "transaction",
    "scripting",
];

/// Commands that are `@blocking` in Redis 8 and Valkey, but not in Redis 7.0. An ACL file does not
/// say which server wrote it, so the more restrictive reading applies: `-@blocking` denies them and
/// `+@blocking` does not allow them.
const BLOCKING_ON_SOME_SERVERS: [&str; 2] = ["wait", "waitaof"];

/// A selector, and the rules that describe it.
#[derive(Clone, Debug, Default)]
pub(crate) struct SelectorRules {
    permissions: Selector,
    /// Whether the command rules start from `+@all`.
    all_commands: bool,
    /// The command rules that follow the initial `+@all` or `-@all`, in the syntax of an ACL file.
    command_rules: Vec<String>,
}

impl SelectorRules {
    /// Returns rules that allow everything.
    pub(super) fn unrestricted() -> Self {
        Self { permissions: Selector::unrestricted(), all_commands: true, ..Self::default() }
    }

    /// Returns the permissions that result from the rules.
    pub(super) const fn permissions(&self) -> &Selector {
        &self.permissions
    }

    /// Returns the command rules.
    pub(crate) fn commands_text(&self) -> String {
        let first = if self.all_commands { "+@all" } else { "-@all" };
        let rules = self.command_rules.iter().map(String::as_str);
        std::iter::once(first).chain(rules).collect::<Vec<_>>().join(" ")
    }

    /// Returns the key rules.
    pub(crate) fn keys_text(&self) -> String {
        if self.permissions.all_keys {
            return "~*".to_owned();
        }
        self.permissions.keys.iter().map(KeyPattern::rule).collect::<Vec<_>>().join(" ")
    }

    /// Returns the channel rules.
    pub(crate) fn channels_text(&self) -> String {
        if self.permissions.all_channels {
            return "&*".to_owned();
        }
        self.permissions
            .channels
            .iter()
            .map(|name| format!("&{name}"))
            .collect::<Vec<_>>()
            .join(" ")
    }

    /// Returns the database rule; `None` if all databases are allowed.
    pub(crate) fn databases_text(&self) -> Option<String> {
        let numbers = self.permissions.databases.as_ref()?;
        let numbers: Vec<String> = numbers.iter().map(u32::to_string).collect();
        Some(if numbers.is_empty() {
            "resetdbs".into()
        } else {
            format!("db={}", numbers.join(","))
        })
    }

    /// Formats all rules as in an ACL file.
    pub(super) fn text(&self) -> String {
        let mut words = vec![self.keys_text()];
        words.extend((!self.permissions.all_channels).then(|| "resetchannels".to_owned()));
        words.push(self.channels_text());
        words.extend(self.databases_text());
        words.push(self.commands_text());
        words.retain(|word| !word.is_empty());
        words.join(" ")
    }

    /// Applies one rule. The error describes why the rule is invalid.
    pub(super) fn apply(&mut self, rule: &str) -> Result<(), String> {
        let permissions = &mut self.permissions;
        match rule.to_ascii_lowercase().as_str() {
            word @ ("allkeys" | "~*" | "resetkeys") => {
                permissions.all_keys = word != "resetkeys";
                permissions.keys.clear();
            }
            word @ ("allchannels" | "&*" | "resetchannels") => {
                permissions.all_channels = word != "resetchannels";
                permissions.channels.clear();
            }
            "alldbs" => permissions.databases = None,
            "resetdbs" => permissions.databases = Some(Vec::new()),
            "allcommands" | "+@all" => self.put_all_commands(true),
            "nocommands" | "-@all" => self.put_all_commands(false),
            word if let Some(list) = word.strip_prefix("db=") => {
                permissions.databases = Some(parse_databases(list).ok_or(BAD_DATABASES)?);
            }
            _ => return self.apply_with_value(rule),
        }
        Ok(())
    }

    /// Applies a rule that consists of a prefix character and a value.
    fn apply_with_value(&mut self, rule: &str) -> Result<(), String> {
        match rule.split_at_checked(1).unwrap_or_default() {
            ("~", pattern) => self.add_keys(true, true, pattern),
            ("%", value) => {
                let (access, pattern) = value.split_once('~').ok_or(BAD_ACCESS)?;
                match access.to_ascii_lowercase().as_str() {
                    "r" => self.add_keys(true, false, pattern),
                    "w" => self.add_keys(false, true, pattern),
                    "rw" | "wr" => self.add_keys(true, true, pattern),
                    _ => Err(BAD_ACCESS.to_owned()),
                }
            }
            ("&", _) if self.permissions.all_channels => Err(after_all("channels")),
            ("&", pattern) => {
                if !self.permissions.channels.iter().any(|known| known == pattern) {
                    self.permissions.channels.push(bounded(pattern)?);
                }
                Ok(())
            }
            // This `)` is left over if an earlier pattern that ends with `)` has closed the
            // selector too soon. Fail, so that the selector's remaining rules are not applied as
            // the user's own rules, those outside parentheses.
            ("+" | "-", name) if name.ends_with(')') => {
                Err("has a ) outside a selector".to_owned())
            }
            ("+", name) => self.put_commands(name, true),
            ("-", name) => self.put_commands(name, false),
            ("(", _) => Err("begins a selector inside another".to_owned()),
            _ => Err("is not a known rule".to_owned()),
        }
    }

    fn add_keys(&mut self, read: bool, write: bool, pattern: &str) -> Result<(), String> {
        if self.permissions.all_keys {
            return Err(after_all("keys"));
        }
        let keys = &mut self.permissions.keys;
        match keys.iter_mut().find(|known| known.pattern == pattern) {
            Some(known) => {
                known.read |= read;
                known.write |= write;
            }
            None => keys.push(KeyPattern { read, write, pattern: bounded(pattern)? }),
        }
        Ok(())
    }

    fn put_all_commands(&mut self, allowed: bool) {
        self.all_commands = allowed;
        self.command_rules.clear();
        self.permissions.put_all_commands(allowed);
    }

    fn put_commands(&mut self, value: &str, allowed: bool) -> Result<(), String> {
        let name = value.to_ascii_lowercase();
        match name.strip_prefix('@') {
            Some(category) => self.put_category(category, allowed)?,
            None => match self.put_command(&name, allowed) {
                Err(_) if foreign::is_command(&name) => {}
                done => done?,
            },
        }
        // In `command_rules`, a rule replaces earlier rules for the same name. A rule for a command
        // also replaces those for its subcommands.
        let below = format!("{name}|");
        self.command_rules.retain(|rule| {
            let earlier = rule.get(1..).unwrap_or_default();
            earlier != name && !earlier.starts_with(&below)
        });
        self.command_rules.push(format!("{}{name}", if allowed { '+' } else { '-' }));
        Ok(())
    }

    fn put_category(&mut self, category: &str, allowed: bool) -> Result<(), String> {
        if !CATEGORIES.contains(&category) && !foreign::is_category(category) {
            return Err("names a category that does not exist".to_owned());
        }
        let specs =
            table::ROWS.iter().flat_map(|spec| std::iter::once(spec).chain(spec.subcommands));
        let denies_waiting = !allowed && category == "blocking";
        for spec in specs {
            if spec.categories().any(|of| of == category)
                || denies_waiting && BLOCKING_ON_SOME_SERVERS.contains(&spec.name)
            {
                self.permissions.put_command(spec, allowed);
            }
        }
        Ok(())
    }

    /// Applies a rule for `command`, `command|subcommand` or `command|argument`.
    fn put_command(&mut self, name: &str, allowed: bool) -> Result<(), String> {
        let spec = name.split('|').next().and_then(|command| table::lookup(command.as_bytes()));
        let spec = spec.ok_or("names a command that does not exist here")?;
        match name.split_once('|') {
            None => self.permissions.put_command(spec, allowed),
            Some((_, subcommand)) if !spec.subcommands.is_empty() => {
                // A rule for Valkey's name of a subcommand must not change the rights to Redis's.
                let spec = table::lookup_subcommand(spec, subcommand.as_bytes())
                    .filter(|spec| spec.last_name().eq_ignore_ascii_case(subcommand));
                let spec = spec.ok_or("names a subcommand that does not exist here")?;
                self.permissions.put_command(spec, allowed);
            }
            Some((_, argument)) if allowed && !argument.is_empty() && !argument.contains('|') => {
                self.permissions.allow_first_argument(spec, argument);
            }
            Some(_) => return Err(BAD_ARGUMENT.to_owned()),
        }
        Ok(())
    }
}

/// Parses the numbers of a `db=` rule. Numbers of databases that Chickadee lacks are accepted,
/// because the file may come from a Valkey with more databases.
fn parse_databases(list: &str) -> Option<Vec<u32>> {
    let numbers = list.split(',').map(|number| number.parse().ok());
    let mut numbers: Vec<u32> = numbers.collect::<Option<_>>()?;
    numbers.sort_unstable();
    numbers.dedup();
    Some(numbers)
}

fn bounded(pattern: &str) -> Result<String, String> {
    if pattern.len() > PATTERN_MAX {
        return Err(format!("has a pattern of more than {PATTERN_MAX} bytes"));
    }
    Ok(pattern.to_owned())
}

fn after_all(what: &str) -> String {
    format!("comes after a rule that allows all {what}: write reset{what} before it")
}

const BAD_ACCESS: &str = "is not one of %R~pattern, %W~pattern and %RW~pattern";
const BAD_ARGUMENT: &str = "names an argument: a rule can allow one first argument, and deny none";
const BAD_DATABASES: &str = "is not db= with numbers, as in db=0,1";
