//! The digest by which nodes compare their users.
//!
//! Its key derives from the cluster secret, so the digest alone cannot confirm a guessed password.
//!
//! Nodes never show the digest. A node without users that listens only on loopback is exempt, as an
//! embedded node usually is.

use std::sync::Mutex;

use chickadee_system::config::ClientConfig;
use chickadee_system::runtime::tasks::lock;
use ring::hmac;

use crate::Server;
use crate::auth::acl::{User, Users};
use crate::auth::password::PasswordHash;

/// Returns whether a node should have the cluster's users. One that defines none and that only its
/// own host can reach, as is usual for an embedded node, need not.
pub(crate) fn needs_users(config: &ClientConfig) -> bool {
    config.acl_file.is_some() || config.password_file.is_some() || config.lets_strangers_connect()
}

/// The digest of a node's users, computed once for each reload.
pub struct UsersDigest {
    key: hmac::Key,
    /// The version of the users, and their digest.
    latest: Mutex<Option<(u64, u64)>>,
}

impl UsersDigest {
    /// Creates the digest for a cluster's key.
    pub fn new(key: &[u8; 32]) -> Self {
        Self { key: hmac::Key::new(hmac::HMAC_SHA256, key), latest: Mutex::default() }
    }

    /// Returns the digest of the current users, or 0 if the node is exempt from the comparison.
    pub fn current(&self, server: &Server) -> u64 {
        let live = server.live();
        if !needs_users(&live.config) {
            return 0;
        }
        let mut latest = lock(&self.latest);
        latest.take_if(|(version, _)| *version != live.users_version);
        latest.get_or_insert_with(|| (live.users_version, self.compute(&live.users))).1
    }

    fn compute(&self, users: &Users) -> u64 {
        let mut context = hmac::Context::with_key(&self.key);
        for user in users.all() {
            let mut user = User::clone(user);
            user.passwords.sort_by_cached_key(PasswordHash::to_hex);
            user.passwords.dedup();
            context.update(user.line().as_bytes());
            context.update(b"\n");
        }
        context.sign().as_ref().first_chunk().map_or(0, |word| u64::from_le_bytes(*word)).max(1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Passwords;

    #[test]
    fn the_digest_depends_on_the_key_and_the_passwords_in_any_order() {
        let digest = |key: u8, lines: &str| {
            let users = Users::with_passwords(Some(Passwords::from_lines(lines).unwrap()));
            UsersDigest::new(&[key; 32]).compute(&users)
        };
        assert_eq!(digest(1, "old\nnew"), digest(1, "new\nold"));
        assert_ne!(digest(1, "old\nnew"), digest(1, "new"));
        assert_ne!(digest(1, "new"), digest(2, "new"));
        let mut golden = chickadee_base::golden::Golden::open("users_digest");
        golden.check("two-passwords", &digest(1, "old\nnew").to_be_bytes());
        golden.finish();
    }
}
