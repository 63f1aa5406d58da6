//! The users of `ACL SETUSER`: turns its arguments into stored rules, and those into a [`User`].
//!
//! No error quotes a rule, because any of them may be a mistyped password.

use std::sync::{Arc, OnceLock};

use chickadee_base::log;
use chickadee_cluster::StoredUser;

use crate::auth::acl::user::User;
use crate::auth::password::PasswordHash;
use crate::limits::{USER_NAME_MAX, USER_RULES_BYTES_MAX};

/// A stored user. It is parsed at its first use, so that thousands can arrive without a stall.
#[derive(Debug)]
pub(super) struct LazyUser {
    pub(super) definition: StoredUser,
    parsed: OnceLock<Arc<User>>,
}

impl LazyUser {
    pub(super) const fn new(definition: StoredUser) -> Self {
        Self { definition, parsed: OnceLock::new() }
    }

    pub(super) fn parsed(&self) -> &Arc<User> {
        self.parsed.get_or_init(|| {
            let StoredUser { name, epoch, rules, .. } = &self.definition;
            let mut user = parse_rules(name, rules).unwrap_or_else(|error| {
                log::error!(user = name, error, "stored user is not understood, and is disabled");
                User::nobody(name)
            });
            user.epoch = Some(*epoch);
            Arc::new(user)
        })
    }
}

fn parse_rules(name: &str, rules: &str) -> Result<User, String> {
    let mut user = User::nobody(name);
    user.apply_all(rules.split_ascii_whitespace())?;
    Ok(user)
}

/// Returns the name as text, if a stored user can have it. One that begins with `>` is a password
/// in the place of a forgotten name.
pub(crate) fn storable_name(name: &[u8]) -> Option<&str> {
    str::from_utf8(name).ok().filter(|name| {
        (1..=USER_NAME_MAX).contains(&name.len())
            && !name.starts_with('>')
            && !name.contains(|it: char| it == ' ' || it.is_control())
    })
}

/// The rules of one `ACL SETUSER`, with digests in place of passwords. Each word has the position
/// of its argument.
pub(crate) struct RuleEdit(Vec<(usize, String)>);

impl RuleEdit {
    /// Reads the arguments after the name. The error describes the invalid rule.
    pub(crate) fn from_args(args: &[&[u8]]) -> Result<Self, String> {
        check_size(args.iter().map(|arg| arg.len() + 1).sum())?;
        let mut words = Vec::new();
        for (place, arg) in (1..).zip(args) {
            if let [sign @ (b'>' | b'<'), password @ ..] = arg {
                let sign = if *sign == b'>' { '#' } else { '!' };
                words.push((place, format!("{sign}{}", PasswordHash::of(password).to_hex())));
                continue;
            }
            let rule = str::from_utf8(arg).map_err(|_| format!("rule {place} is not UTF-8"))?;
            let is_one_selector = rule.starts_with('(') && !rule.contains(") ");
            if rule.contains(char::is_control) || rule.contains(' ') && !is_one_selector {
                return Err(format!("rule {place} has a space or a control character"));
            }
            words.extend(rule.split_ascii_whitespace().map(|word| (place, word.to_owned())));
        }
        Ok(Self(words))
    }

    /// Returns the stored rules that result from adding these to `rules`.
    pub(crate) fn added_to(&self, rules: &str) -> Result<String, String> {
        let mut user = parse_rules("", rules).map_err(|why| format!("the stored {why}"))?;
        user.apply_numbered(self.0.iter().map(|(place, word)| (*place, word.as_str())))?;
        let rules = user.rules();
        check_size(rules.len())?;
        parse_rules("", &rules).map(|user| user.rules()).map_err(|_| {
            "a pattern follows one for all keys, or ends with ) inside a selector".to_owned()
        })
    }
}

fn check_size(bytes: usize) -> Result<(), String> {
    if bytes > USER_RULES_BYTES_MAX {
        return Err(format!("the rules of a user may have at most {USER_RULES_BYTES_MAX} bytes"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn edit(rules: &str, args: &[&[u8]]) -> Result<String, String> {
        RuleEdit::from_args(args)?.added_to(rules)
    }

    #[test]
    fn rules_add_up_and_a_password_may_have_any_bytes() {
        let first = edit("", &[b"ON", b">a b\xff", b"", b"~A*", b"(+GET ~b)"]).unwrap();
        let hash = PasswordHash::of(b"a b\xff").to_hex();
        let selector = "(~b resetchannels -@all +get)";
        assert_eq!(first, format!("on #{hash} ~A* resetchannels -@all {selector}"));
        let second = edit(&first, &[b"<a b\xff", b"+set"]).unwrap();
        assert_eq!(second, format!("on ~A* resetchannels -@all +set {selector}"));
    }

    #[test]
    fn an_argument_is_one_rule_and_is_never_quoted() {
        for rule in ["hush", "<hush", "#hush", "~hush +@all", "~hush\n+@all", "(~hush) +@all"] {
            let error = edit("", &[b"(+get ~a)", rule.as_bytes()]).unwrap_err();
            assert!(error.starts_with("rule 2 ") && !error.contains("hush"), "{rule}: {error}");
        }
        assert!(edit("", &[b"(+@all ~a))"]).unwrap_err().contains("inside a selector"));
        assert!(edit("", &[&vec![b'~'; USER_RULES_BYTES_MAX]]).unwrap_err().contains("at most"));
        for name in ["", "a b", "a\nb", ">hush", &"n".repeat(USER_NAME_MAX + 1)] {
            assert_eq!(storable_name(name.as_bytes()), None);
        }
    }
}
