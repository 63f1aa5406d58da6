//! The function libraries in the registry, indexed by name and by function.
//!
//! The value of a library's entry is the list of its functions, encoded with `postcard`, followed
//! by its code. So a node that receives a library knows its functions without running Lua.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use chickadee_base::log;
use chickadee_command::function::FunctionInfo;
use chickadee_peer::wire::registry::{RegistryEntry, Subject};
use chickadee_script::Sha;

use super::table::Changes;
use crate::limits::LIBRARIES_BYTES_MAX;

/// The bytes that each library counts towards `LIBRARIES_BYTES_MAX`, in addition to its name, code
/// and functions.
const LIBRARY_OVERHEAD: usize = 1_024;

/// The error when the libraries would exceed [`LIBRARIES_BYTES_MAX`].
pub(crate) const LIBRARIES_TOO_LARGE: &str = "OOM all function libraries together may have 16 MiB";

/// A function library.
#[derive(Debug)]
pub(crate) struct FunctionLibrary {
    pub(crate) name: String,
    pub(crate) functions: Vec<FunctionInfo>,
    pub(crate) code: Bytes,
    sha: OnceLock<Sha>,
}

impl FunctionLibrary {
    pub(crate) const fn new(name: String, functions: Vec<FunctionInfo>, code: Bytes) -> Self {
        Self { name, functions, code, sha: OnceLock::new() }
    }

    /// Returns the hash of the code.
    pub(crate) fn sha(&self) -> Sha {
        *self.sha.get_or_init(|| Sha::of(&self.code))
    }

    fn encode(&self) -> Bytes {
        let functions = postcard::to_stdvec(&self.functions).expect("plain fields can be encoded");
        [&functions[..], &self.code].concat().into()
    }

    fn decode(name: &str, value: &Bytes) -> Option<Self> {
        let (functions, code) = postcard::take_from_bytes(value).ok()?;
        Some(Self::new(name.to_owned(), functions, value.slice_ref(code)))
    }

    /// Returns the bytes that count towards [`LIBRARIES_BYTES_MAX`].
    pub(crate) fn bytes(&self) -> usize {
        let of_function = |it: &FunctionInfo| {
            size_of::<FunctionInfo>() + it.name.len() + it.description.as_ref().map_or(0, Vec::len)
        };
        let functions: usize = self.functions.iter().map(of_function).sum();
        LIBRARY_OVERHEAD + self.name.len() + self.code.len() + functions
    }
}

/// What happens to the existing libraries when others are installed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum InstallPolicy {
    /// A library of the same name is an error.
    Append,
    /// Like `Append`, but a library with the same name and the same code is no error.
    Repeat,
    /// A library of the same name is replaced.
    Replace,
    /// All are deleted.
    Flush,
}

/// An immutable index of all libraries.
#[derive(Debug, Default)]
pub(crate) struct Libraries {
    by_name: BTreeMap<String, Arc<FunctionLibrary>>,
    /// The library of each function, by the function's name in lower case. If libraries that were
    /// loaded on two sides of a split register the same function name, the library whose name sorts
    /// first wins.
    by_function: BTreeMap<Vec<u8>, (Arc<FunctionLibrary>, usize)>,
    deleted: BTreeSet<String>,
}

impl Libraries {
    pub(super) fn of<'e>(entries: impl Iterator<Item = &'e RegistryEntry>) -> Self {
        let mut index = Self::default();
        for entry in entries {
            let Subject::Library(name) = &entry.subject else { continue };
            let Some(value) = &entry.value else {
                index.deleted.insert(name.clone());
                continue;
            };
            let Some(library) = FunctionLibrary::decode(name, value).map(Arc::new) else {
                log::error!(name, "function library cannot be decoded");
                continue;
            };
            for (position, function) in library.functions.iter().enumerate() {
                let key = function.name.as_bytes().to_ascii_lowercase();
                index.by_function.entry(key).or_insert_with(|| (Arc::clone(&library), position));
            }
            index.by_name.insert(name.clone(), library);
        }
        index
    }

    /// Returns all libraries, ordered by name.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &FunctionLibrary> + Clone {
        self.by_name.values().map(|library| &**library)
    }

    /// Returns a function and its library. The case of the name does not matter.
    pub(crate) fn find(&self, name: &[u8]) -> Option<(&FunctionInfo, &FunctionLibrary)> {
        let (library, position) = self.by_function.get(&name.to_ascii_lowercase())?;
        Some((library.functions.get(*position)?, &**library))
    }

    /// Checks that `policy` allows a library with this name and code.
    pub(crate) fn check_name(
        &self,
        name: &str,
        code: &[u8],
        policy: InstallPolicy,
    ) -> Result<(), String> {
        let conflicts = self.by_name.get(name).is_some_and(|existing| match policy {
            InstallPolicy::Append => true,
            InstallPolicy::Repeat => existing.code != code,
            InstallPolicy::Replace | InstallPolicy::Flush => false,
        });
        if conflicts { Err(already_exists(name)) } else { Ok(()) }
    }

    /// Returns the changes that install all of `new`, or the error reply.
    pub(crate) fn plan_install(
        &self,
        new: &[FunctionLibrary],
        policy: InstallPolicy,
    ) -> Result<Changes, String> {
        let subject = |library: &FunctionLibrary| Subject::Library(library.name.clone());
        let mut changes = Changes::new();
        for library in new {
            self.check_name(&library.name, &library.code, policy)?;
            if changes.insert(subject(library), Some(library.encode())).is_some() {
                return Err(already_exists(&library.name));
            }
        }
        let mut kept: Vec<_> =
            self.iter().filter(|it| !changes.contains_key(&subject(it))).collect();
        if policy == InstallPolicy::Flush {
            changes.extend(kept.drain(..).map(|library| (subject(library), None)));
        }
        let functions = kept.iter().flat_map(|library| &library.functions);
        let mut names: BTreeSet<_> = functions.map(|it| it.name.to_ascii_lowercase()).collect();
        for function in new.iter().flat_map(|library| &library.functions) {
            if !names.insert(function.name.to_ascii_lowercase()) {
                return Err(format!("ERR Function {} already exists", function.name));
            }
        }
        let bytes: usize = kept.into_iter().chain(new).map(FunctionLibrary::bytes).sum();
        if bytes > LIBRARIES_BYTES_MAX { Err(LIBRARIES_TOO_LARGE.to_owned()) } else { Ok(changes) }
    }

    /// Returns the change that deletes a library, or the error reply. With `may_repeat`, a library
    /// that was already deleted is no error.
    pub(crate) fn plan_delete(&self, name: &str, may_repeat: bool) -> Result<Changes, String> {
        if self.by_name.contains_key(name) || may_repeat && self.deleted.contains(name) {
            Ok(Changes::from([(Subject::Library(name.to_owned()), None)]))
        } else {
            Err("ERR Library not found".to_owned())
        }
    }
}

fn already_exists(name: &str) -> String {
    format!("ERR Library '{name}' already exists")
}

#[cfg(test)]
mod tests {
    use chickadee_base::types::NodeId;
    use chickadee_peer::wire::registry::EntryVersion;

    use super::*;

    fn library(name: &str, function: &str, code: &[u8]) -> FunctionLibrary {
        let description = Some(b"d".to_vec());
        let functions = vec![FunctionInfo { name: function.to_owned(), description, flags: 5 }];
        FunctionLibrary::new(name.to_owned(), functions, Bytes::copy_from_slice(code))
    }

    fn index(libraries: &[FunctionLibrary]) -> Libraries {
        let entry = |library: &FunctionLibrary| RegistryEntry {
            subject: Subject::Library(library.name.clone()),
            version: EntryVersion { clock: 1, origin: NodeId(1) },
            value: Some(library.encode()),
        };
        Libraries::of(libraries.iter().map(entry).collect::<Vec<_>>().iter())
    }

    /// The encoding must not change, because it is stored and sent between nodes.
    #[test]
    fn a_library_keeps_its_bytes() {
        assert_eq!(library("a", "f", b"code").encode(), b"\x01\x01f\x01\x01d\x05code"[..]);
    }

    #[test]
    fn of_two_libraries_with_one_function_the_first_is_called_and_others_still_load() {
        let libraries = index(&[library("a", "F", b"1"), library("b", "f", b"2")]);
        assert_eq!(libraries.find(b"f").unwrap().1.name, "a");
        assert!(libraries.plan_install(&[library("c", "g", b"3")], InstallPolicy::Append).is_ok());
    }

    #[test]
    fn the_size_of_all_libraries_is_bounded() {
        let half = vec![b'x'; LIBRARIES_BYTES_MAX / 2];
        let libraries = index(&[library("a", "f", &half)]);
        let plan = |name, policy| libraries.plan_install(&[library(name, "g", &half)], policy);
        assert_eq!(plan("b", InstallPolicy::Append).unwrap_err(), LIBRARIES_TOO_LARGE);
        assert_eq!(plan("a", InstallPolicy::Replace).unwrap().len(), 1);
        assert_eq!(plan("b", InstallPolicy::Flush).unwrap().len(), 2);
    }
}
