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
use crate::execution::program::scripts::EvalArgs;
use crate::registry::libraries::FunctionLibrary;

/// A function that the coordinator has found.
pub(super) struct Callee<'l> {
    name: &'l str,
    library: &'l FunctionLibrary,
}

impl Callee<'_> {
    /// Returns the hash of the library's code.
    pub(super) fn library_hash(&self) -> Sha {
        self.library.sha()
    }

    /// Returns the argument that carries the library's code.
    pub(super) fn with_code(&self) -> Bytes {
        [self.name.as_bytes(), b"\n", &self.library.code].concat().into()
    }

    /// Returns the argument that names the library by its hash.
    pub(super) fn with_hash(&self) -> Bytes {
        format!("{}\n{}", self.name, self.library_hash()).into()
    }
}

/// Checks the number of keys of a call.
pub(super) fn check_arguments(args: &[&[u8]]) -> Result<(), &'static str> {
    parse_integer(args.get(2).copied().unwrap_or_default())
        .map_err(|_| "ERR Bad number of keys provided")?;
    EvalArgs::of(args).map(drop)
}

impl ScriptCatalog {
    /// Passes `visit` a function from this node's registry, if the registry is up to date.
    pub(super) fn known_function<T>(
        &self,
        name: &[u8],
        visit: impl FnOnce(Callee<'_>) -> T,
    ) -> Option<T> {
        let registry = &self.registry;
        let libraries = registry.has_caught_up().then(|| registry.borrow_libraries())?;
        let (function, library) = libraries.find(name)?;
        Some(visit(Callee { name: &function.name, library }))
    }

    /// Visits a function. Asks the other members if this node lacks it, because its library may
    /// have been loaded while this node was stalled.
    pub(super) async fn find_function<T>(
        &self,
        name: &[u8],
        mut visit: impl FnMut(Callee<'_>) -> T,
    ) -> Result<T, &'static str> {
        if !self.registry.has_caught_up() {
            self.registry_exchange.wait_for_registry().await?;
        }
        if let Some(result) = self.known_function(name, &mut visit) {
            return Ok(result);
        }
        self.registry_exchange.refresh_registry().await;
        self.known_function(name, visit).ok_or("ERR Function not found")
    }
}
