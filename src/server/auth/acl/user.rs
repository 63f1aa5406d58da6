//! One user, built by applying the rules of a Redis ACL file in order.

use std::sync::{Arc, OnceLock};

use chickadee_base::types::Db;
use chickadee_command::CommandSpec;
use chickadee_command::rights::{self, Rights, Selector, Violation};
use chickadee_command::visibility::Visibility;

use crate::auth::acl::selector::SelectorRules;
use crate::auth::password::{PasswordHash, Passwords};
use crate::limits::{PASSWORDS_MAX, SELECTORS_MAX};

/// The user of a connection that has not logged in as another.
pub(crate) const DEFAULT: &str = "default";

/// A user with its passwords and rights.
#[derive(Clone, Debug)]
pub(crate) struct User {
    pub(super) name: Arc<str>,
    /// The epoch in which a stored user was created; `None` for a user of the files.
    pub(super) epoch: Option<u64>,
    pub(super) is_on: bool,
    /// Whether every password is accepted (`nopass`).
    pub(super) needs_no_password: bool,
    pub(crate) passwords: Vec<PasswordHash>,
    /// The rules outside parentheses.
    root: SelectorRules,
    /// The rules of each pair of parentheses.
    selectors: Vec<SelectorRules>,
    /// Derived from the rules at its first use, and shared by all connections.
    visibility: OnceLock<Arc<Visibility>>,
}

impl User {
    /// Creates a user that has no rights and cannot log in.
    pub(super) fn nobody(name: &str) -> Self {
        Self {
            name: name.into(),
            epoch: None,
            is_on: false,
            needs_no_password: false,
            passwords: Vec::new(),
            root: SelectorRules::default(),
            selectors: Vec::new(),
            visibility: OnceLock::new(),
        }
    }

    /// Creates the user `default` for when no ACL file defines it. It has all rights, and needs one
    /// of `passwords`, if given.
    pub(super) fn default_with(passwords: Option<Passwords>) -> Self {
        Self {
            is_on: true,
            needs_no_password: passwords.is_none(),
            passwords: passwords.map(|known| known.0).unwrap_or_default(),
            root: SelectorRules::unrestricted(),
            ..Self::nobody(DEFAULT)
        }
    }

    /// Returns whether the user needs no login.
    pub(crate) const fn is_open(&self) -> bool {
        self.is_on && self.needs_no_password
    }

    /// Returns whether the user may log in.
    pub(crate) const fn is_on(&self) -> bool {
        self.is_on
    }

    /// Returns whether the user has all rights.
    pub(crate) fn is_unrestricted(&self) -> bool {
        self.permissions().any(Selector::is_unrestricted)
    }

    /// Returns the user's name.
    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    /// Returns the rules outside parentheses.
    pub(crate) const fn root(&self) -> &SelectorRules {
        &self.root
    }

    /// Returns the rules of each pair of parentheses.
    pub(crate) fn selectors(&self) -> &[SelectorRules] {
        &self.selectors
    }

    fn permissions(&self) -> impl Iterator<Item = &Selector> {
        std::iter::once(&self.root).chain(&self.selectors).map(SelectorRules::permissions)
    }

    /// Checks whether the user may run a request in the database `db`.
    pub(crate) fn check<'a>(
        &self,
        spec: &CommandSpec,
        args: &[&'a [u8]],
        db: Db,
    ) -> Result<(), Violation<'a>> {
        rights::check(self.permissions(), spec, args, db)
    }

    /// Returns the keys and commands that the user may learn of.
    pub(crate) fn visibility(&self) -> &Arc<Visibility> {
        self.visibility.get_or_init(|| Arc::new(Visibility::of(self.permissions())))
    }

    /// Returns whether the user certainly may do all that `other` may.
    pub(crate) fn has_rights_of(&self, other: &Self) -> bool {
        self.is_unrestricted() || self.permissions().eq(other.permissions())
    }

    /// Returns the user's rights in the encoding that is sent with a script that starts in `db`.
    pub(crate) fn encoded_rights(&self, db: Db) -> Vec<u8> {
        Rights::encode(&self.permissions().collect::<Vec<_>>(), db)
    }

    /// Returns the user's flags under their Redis names.
    pub(crate) fn flags(&self) -> impl Iterator<Item = &'static str> {
        let on = if self.is_on { "on" } else { "off" };
        std::iter::once(on).chain(self.needs_no_password.then_some("nopass"))
    }

    /// Formats the user as a line of an ACL file.
    pub(crate) fn line(&self) -> String {
        format!("user {} {}", self.name, self.rules())
    }

    /// Formats the part of the user's line that follows the name.
    pub(super) fn rules(&self) -> String {
        let mut words: Vec<_> = self.flags().map(str::to_owned).collect();
        words.extend(self.passwords.iter().map(|hash| format!("#{}", hash.to_hex())));
        words.push(self.root.text());
        words.extend(self.selectors.iter().map(|selector| format!("({})", selector.text())));
        words.join(" ")
    }

    /// Applies the words of a line after the user's name. The error names a word by its position.
    pub(super) fn apply_all<'a>(
        &mut self,
        words: impl Iterator<Item = &'a str>,
    ) -> Result<(), String> {
        self.apply_numbered((1..).zip(words))
    }

    /// Applies words, each with the position by which an error names it.
    pub(super) fn apply_numbered<'a>(
        &mut self,
        words: impl Iterator<Item = (usize, &'a str)>,
    ) -> Result<(), String> {
        let mut open = None;
        for (place, word) in words {
            self.apply_word(word, &mut open).map_err(|why| format!("rule {place} {why}"))?;
        }
        if open.is_some() {
            Err("a selector begins with ( and has no )".to_owned())
        } else {
            Ok(())
        }
    }

    /// Applies a word to the user, or to the selector that is `open`. As in Redis, a selector lasts
    /// from a word that begins with `(` to the next word that ends with `)`.
    fn apply_word(&mut self, word: &str, open: &mut Option<SelectorRules>) -> Result<(), String> {
        let (mut selector, rule) = match (open.take(), word.strip_prefix('(')) {
            (Some(selector), _) => (selector, word),
            (None, Some(rule)) => (SelectorRules::default(), rule),
            (None, None) => return self.apply(word),
        };
        let last_rule = rule.strip_suffix(')');
        match last_rule.unwrap_or(rule) {
            "" => {}
            rule => selector.apply(rule)?,
        }
        if last_rule.is_none() {
            *open = Some(selector);
        } else if self.selectors.len() < SELECTORS_MAX {
            self.selectors.push(selector);
        } else {
            return Err(format!("is one selector too many: a user has at most {SELECTORS_MAX}"));
        }
        Ok(())
    }

    /// Applies one rule outside parentheses. The error describes why the rule is invalid.
    fn apply(&mut self, rule: &str) -> Result<(), String> {
        match rule.to_ascii_lowercase().as_str() {
            "on" => self.is_on = true,
            "off" => self.is_on = false,
            "nopass" => {
                self.needs_no_password = true;
                self.passwords.clear();
            }
            "resetpass" => {
                self.needs_no_password = false;
                self.passwords.clear();
            }
            "reset" => *self = Self::nobody(&self.name),
            "clearselectors" => self.selectors.clear(),
            // Redis and Valkey write these into their own files; they change nothing here.
            "sanitize-payload" | "skip-sanitize-payload" => {}
            "#" => return Err("begins a comment, which needs a line of its own".to_owned()),
            _ => return self.apply_with_value(rule),
        }
        Ok(())
    }

    /// Applies a rule that consists of a prefix character and a value.
    fn apply_with_value(&mut self, rule: &str) -> Result<(), String> {
        match rule.split_at_checked(1).unwrap_or_default() {
            (">", password) => self.add_password(PasswordHash::of(password.as_bytes())),
            ("<", password) => self.remove_password(&PasswordHash::of(password.as_bytes())),
            ("#", hash) => self.add_password(PasswordHash::from_hex(hash).ok_or(BAD_HASH)?),
            ("!", hash) => self.remove_password(&PasswordHash::from_hex(hash).ok_or(BAD_HASH)?),
            _ => self.root.apply(rule),
        }
    }

    fn add_password(&mut self, hash: PasswordHash) -> Result<(), String> {
        self.needs_no_password = false;
        if !self.passwords.contains(&hash) {
            self.passwords.push(hash);
        }
        if self.passwords.len() > PASSWORDS_MAX {
            return Err(format!("is one password too many: a user has at most {PASSWORDS_MAX}"));
        }
        Ok(())
    }

    fn remove_password(&mut self, hash: &PasswordHash) -> Result<(), String> {
        let at = self.passwords.iter().position(|known| known == hash);
        let at = at.ok_or("removes a password that the user does not have")?;
        self.passwords.remove(at);
        Ok(())
    }
}

const BAD_HASH: &str = "is not a # or ! with the 64 hex digits, in lower case, of a SHA-256";
