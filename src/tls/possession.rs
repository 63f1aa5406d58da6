//! Shows on a connection that a node has the cluster's secret, without sending it.
//!
//! Certificates that follow from the secret prove that already. An operator's own certificates
//! prove only that an authority signed them. So both sides of every connection send a code. It is
//! made with a key that follows from the secret, over what only the two ends of this very TLS
//! session can know. A code holds for one session and one side: a listener can neither use it
//! elsewhere nor send it back.

use std::fmt;

use quinn::Connection;
use ring::hmac::{HMAC_SHA256, Key};

use crate::types::ClusterName;

use super::secret::Secret;

/// What the session's material is drawn under (RFC 5705).
const LABEL: &[u8] = b"EXPORTER-chickadee-secret";

/// A code, as it travels in the hello and its acknowledgement.
pub(crate) type Code = [u8; 32];

/// The side of a connection that shows the secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Side {
    /// Who opened it.
    Dialler,
    /// Who accepted it.
    Listener,
}

/// What a node shows, and checks, the possession of the secret with.
pub(crate) struct Possession(Key);

impl fmt::Debug for Possession {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Possession(…)")
    }
}

impl Possession {
    /// Of this secret, in this cluster.
    pub(crate) fn new(secret: &Secret, cluster: &ClusterName) -> Self {
        let key = secret.derive("hello", &[cluster.as_str().as_bytes()]);
        Self(Key::new(HMAC_SHA256, key.as_slice()))
    }

    /// The code of one side of a connection whose handshake is done.
    pub(crate) fn show(&self, connection: &Connection, side: Side) -> Code {
        let mut code = Code::default();
        let tag = ring::hmac::sign(&self.0, &session(connection, side));
        code.iter_mut().zip(tag.as_ref()).for_each(|(to, from)| *to = *from);
        code
    }

    /// Whether the other side, which is `side`, has the secret.
    pub(crate) fn is_shown(&self, connection: &Connection, side: Side, code: &Code) -> bool {
        ring::hmac::verify(&self.0, &session(connection, side), code).is_ok()
    }
}

fn session(connection: &Connection, side: Side) -> [u8; 32] {
    let context: &[u8] = match side {
        Side::Dialler => b"dialler",
        Side::Listener => b"listener",
    };
    let mut material = [0; 32];
    connection
        .export_keying_material(&mut material, LABEL, context)
        .expect("a session gives 32 bytes once its handshake is done");
    material
}
