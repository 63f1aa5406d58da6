//! Applies the clients' logins and rights to the routes of admin HTTP that tell of keys.

use chickadee_base::types::Db;
use chickadee_base::types::key_access::{AccessRefusal, KeyAccess, KeyScope};
use chickadee_command::Id;
use chickadee_command::rights::AclDenial;
use chickadee_system::runtime::tasks::lock;

use crate::Server;
use crate::auth::acl::{DEFAULT, User};
use crate::auth::denial_log::{Denial, DenialReason, kept_part};
use crate::auth::refusals::{LoginAttempt, USERS_UNCONFIRMED};

const NEEDS_CERTIFICATE: AccessRefusal = AccessRefusal::Forbidden(
    "clients need a certificate, so this needs the admin socket, or a password on the node's host",
);

/// The commands that tell a client what `/v1/explain` tells.
const EXPLAINING: [Id; 3] = [Id::Exists, Id::StrLen, Id::PTtl];

impl Server {
    /// Checks that a client with the caller's login could learn the same at the client port.
    pub fn check_key_access(&self, access: KeyAccess<'_>) -> Result<(), AccessRefusal> {
        let KeyAccess { from, login, scope } = access;
        let live = self.live();
        let default = live.users.default_user();
        let needs_certificate = live.needs_certificates() && !live.config.lets_strangers_connect();
        if needs_certificate {
            if !from.ip().to_canonical().is_loopback() || login.is_none() && default.is_open() {
                return Err(NEEDS_CERTIFICATE);
            }
        } else if default.is_open() && check_scope(default, scope).is_ok() {
            // A login is ignored here, because it may be meant for a proxy.
            return Ok(());
        }
        let (name, password) = login.ok_or(AccessRefusal::NoLogin)?;
        let name = if name.is_empty() { DEFAULT.as_bytes() } else { name };
        if live.users.is_undecided(name) {
            return Err(AccessRefusal::Undecided(USERS_UNCONFIRMED));
        }
        let caller = format!("addr={from} cmd=admin-http");
        let Some(user) = live.users.log_in(name, password) else {
            let attempt = LoginAttempt { command: b"auth", user: name, password };
            let is_guess = self.refuse_login_from(from, &from.to_string(), &caller, &attempt);
            return Err(AccessRefusal::WrongLogin { is_guess });
        };
        if needs_certificate && user.is_open() {
            return Err(NEEDS_CERTIFICATE);
        }
        check_scope(user, scope).map_err(|denial| {
            lock(&self.denials).add(denial, &caller, self.clock.wall());
            AccessRefusal::Forbidden(match scope {
                KeyScope::Location(_) => "NOPERM this needs the right to read the key",
                KeyScope::Key(..) => "NOPERM this needs EXISTS, STRLEN and PTTL on the key",
                KeyScope::All => "NOPERM this needs SCAN, and the right to read all keys",
            })
        })
    }
}

/// Checks the rights of a user. The error is the entry for `ACL LOG`.
fn check_scope(user: &User, scope: KeyScope<'_>) -> Result<(), Denial> {
    let denial = |reason, object: &[u8]| Denial {
        reason: DenialReason::Rights(reason),
        is_in_transaction: false,
        object: kept_part(object),
        user: user.name().to_owned(),
    };
    let check = |id: Id, argument: &[u8], db| {
        let checked = user.check(id.spec(), &[id.spec().name.as_bytes(), argument], db);
        checked.map_err(|it| denial(it.reason, it.object))
    };
    let visibility = user.visibility();
    let (is_visible, name) = match scope {
        KeyScope::Location(name) => {
            (Db::below(Db::MAX_COUNT).any(|db| visibility.shows_key(db, name)), name)
        }
        KeyScope::Key(db, name) => {
            EXPLAINING.into_iter().try_for_each(|id| check(id, name, db))?;
            (visibility.shows_key(db, name), name)
        }
        KeyScope::All => {
            check(Id::Scan, b"0", Db::default())?;
            (visibility.shows_all_keys(), b"*".as_slice())
        }
    };
    if is_visible { Ok(()) } else { Err(denial(AclDenial::Key, name)) }
}
