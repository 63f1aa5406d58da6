//! `FCALL` on its way to the primary. The coordinator extends the argument that names the function
//! with a line break and the code of the function's library. From there on, the call is a script
//! like any other.
//!
//! In a transaction, only the first call of a library's functions carries the library's code. Later
//! calls carry the hash of that code. So does a call of a long library within one slot.

use bytes::Bytes;
use chickadee_command::number::parse_integer;
use chickadee_script::Sha;

use super::ScriptCatalog;
use crate::program::scripts::EvalArgs;

/// A function that the coordinator has found.
pub(super) struct Callee {
    name: String,
    code: Bytes,
    pub(super) sha: Sha,
}

impl Callee {
    /// Returns the argument that carries the library's code.
    pub(super) fn with_code(&self) -> Bytes {
        [self.name.as_bytes(), b"\n", &self.code].concat().into()
    }

    /// Returns the argument that names the library by its hash.
    pub(super) fn with_hash(&self) -> Bytes {
        format!("{}\n{}", self.name, self.sha).into()
    }
}

/// Checks the number of keys of a call.
pub(super) fn check_arguments(args: &[&[u8]]) -> Result<(), &'static str> {
    parse_integer(args.get(2).copied().unwrap_or_default())
        .map_err(|_| "ERR Bad number of keys provided")?;
    EvalArgs::of(args).map(drop)
}

impl ScriptCatalog {
    /// Returns a function from this node's registry, if the registry is up to date.
    pub(super) fn known_function(&self, name: &[u8]) -> Option<Callee> {
        let registry = &self.registry;
        let libraries = registry.has_caught_up().then(|| registry.libraries())?;
        let (function, library) = libraries.find(name)?;
        Some(Callee { name: function.name.clone(), code: library.code.clone(), sha: library.sha() })
    }

    /// Returns a function. Asks the other members if this node lacks it, because its library may
    /// have been loaded while this node was stalled.
    pub(super) async fn find_function(&self, name: &[u8]) -> Result<Callee, &'static str> {
        self.registry_exchange.wait_for_registry().await?;
        if let Some(callee) = self.known_function(name) {
            return Ok(callee);
        }
        self.registry_exchange.refresh_registry().await;
        self.known_function(name).ok_or("ERR Function not found")
    }
}
