//! The registry: small state of which every node has a full copy. It holds the values of
//! `CONFIG SET` and the function libraries, outside the store, so no eviction or flush affects it.
//! It also records the masters of Sentinel clients, and the slot maps that clients have read.
//! The users of `ACL SETUSER` follow stricter rules, which `users` describes.
//!
//! A *subject* is one setting or one library, and its *entry* holds its latest value or its
//! deletion. The last writer wins for each subject (see `table`), and the newest 4,096 deletions
//! are kept. The node that makes a change sends it to all live members before it replies. A member
//! that missed a change gets it later, when nodes compare their copies (see the module `exchange`).
//! A starting node is not ready before its first comparison. A change of the libraries depends on
//! the existing ones, so such changes take `turns`.
//!
//! The registry only stores the values, and does not act on them. The `node` module watches the
//! registry's [`Revisions`], applies the settings, writes the libraries to the file `functions`,
//! and reports back when each is done. A node waits for that report, up to a timeout, before it
//! answers the client or peer that sent the change. The client's reply waits up to
//! `client.op_timeout` for all live members.
//!
//! # Decision: every node has all function libraries
//!
//! Libraries and the values of `CONFIG SET` are small, rarely change, and are needed everywhere. A
//! call sees its library as it was loaded, so it can be repeated like a script. The price is the
//! differences from Redis that the manual lists.
//!
//! *Rejected:* a reserved key, which is lost with its slot's copies and must be exempt from every
//! flush and eviction. Gossip, whose datagrams are too small for code.

pub(super) mod exchange;
pub(super) mod libraries;
pub(super) mod table;
mod turns;
pub(super) mod users;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use arc_swap::{ArcSwap, Guard};
use bytes::Bytes;
use chickadee_base::types::{NodeId, WallMillis};
use chickadee_peer::wire::registry::{MasterAssignment, RegistryEntry, Subject, TurnTopic};
use chickadee_system::runtime::tasks::{Latch, lock};
use libraries::Libraries;
pub(crate) use table::Changes;
use table::RegistryTable;
use tokio::sync::watch;
use turns::Turns;
use users::StoredUsers;

/// For each kind of subject, a counter that grows whenever subjects of that kind change.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Revisions {
    /// The revision of the values of `CONFIG SET`.
    pub settings: u64,
    /// The revision of the function libraries.
    pub libraries: u64,
}

/// The revisions that the node has applied, or has tried to write to disk.
#[derive(Clone, Copy, Debug, Default)]
struct Effects {
    revisions: Revisions,
    /// Whether the last attempt to write the libraries failed.
    save_failed: bool,
}

/// This node's copy of the registry.
#[derive(Debug, Default)]
pub struct Registry {
    table: Mutex<RegistryTable>,
    /// An index of the libraries in `table`. It is replaced under the lock of `table`.
    libraries: ArcSwap<Libraries>,
    revisions: watch::Sender<Revisions>,
    effects: watch::Sender<Effects>,
    /// Opens once this node has the entries of the cluster that it has joined.
    caught_up: Latch,
    users: StoredUsers,
    user_turns: Turns,
    library_turns: Turns,
}

impl Registry {
    /// Returns the users of `ACL SETUSER`.
    pub const fn users(&self) -> &StoredUsers {
        &self.users
    }

    const fn turns(&self, topic: TurnTopic) -> &Turns {
        match topic {
            TurnTopic::Users => &self.user_turns,
            TurnTopic::Libraries => &self.library_turns,
        }
    }

    /// Adopts the entries that are newer than the known ones.
    fn merge(&self, entries: &[RegistryEntry]) {
        self.merge_into(&mut lock(&self.table), entries);
    }

    /// Makes changes at this node, and returns the entries to send to the others.
    fn change(&self, changes: Changes, me: NodeId, now: WallMillis) -> Vec<RegistryEntry> {
        let mut table = lock(&self.table);
        let entries = table.stamp(changes, me, now);
        self.merge_into(&mut table, &entries);
        entries
    }

    /// Like [`Self::change`], for the changes that `plan` derives from the current libraries.
    fn change_libraries(
        &self,
        plan: impl FnOnce(&Libraries) -> Result<Changes, String>,
        me: NodeId,
        now: WallMillis,
    ) -> Result<Vec<RegistryEntry>, String> {
        let mut table = lock(&self.table);
        let entries = table.stamp(plan(&self.libraries())?, me, now);
        self.merge_into(&mut table, &entries);
        Ok(entries)
    }

    /// Installs a library at this node alone, which then counts as up to date.
    #[cfg(test)]
    pub(super) fn install_here(&self, library: libraries::FunctionLibrary) {
        let plan =
            |known: &Libraries| known.plan_install(&[library], libraries::InstallPolicy::Replace);
        self.change_libraries(plan, NodeId(0), WallMillis(1)).unwrap();
        self.caught_up.open();
    }

    fn merge_into(&self, table: &mut RegistryTable, entries: &[RegistryEntry]) {
        let adopted = table.merge(entries);
        let has_settings = adopted.iter().any(|it| matches!(it, Subject::Setting(_)));
        let has_libraries = adopted.iter().any(|it| matches!(it, Subject::Library(_)));
        if has_libraries {
            self.libraries.store(Arc::new(Libraries::of(table.entries())));
        }
        self.revisions.send_if_modified(|revisions| {
            revisions.settings += u64::from(has_settings);
            revisions.libraries += u64::from(has_libraries);
            !adopted.is_empty()
        });
    }

    fn digest(&self) -> u64 {
        lock(&self.table).digest()
    }

    /// Returns the entries of the settings by name, including tombstones.
    pub fn settings(&self) -> BTreeMap<String, RegistryEntry> {
        let named = |entry: &RegistryEntry| match &entry.subject {
            Subject::Setting(name) => Some((name.clone(), entry.clone())),
            Subject::Library(_) | Subject::Master(_) | Subject::SlotMaps => None,
        };
        lock(&self.table).entries().filter_map(named).collect()
    }

    /// Returns the value of a subject.
    pub fn value(&self, subject: &Subject) -> Option<Bytes> {
        lock(&self.table).get(subject)?.value.clone()
    }

    /// Returns the master of each bucket of Sentinel clients that has one.
    pub fn masters(&self) -> BTreeMap<u16, MasterAssignment> {
        let assignment = |entry: &RegistryEntry| {
            let Subject::Master(bucket) = entry.subject else { return None };
            Some((bucket, MasterAssignment::decode(entry.value.as_ref()?)?))
        };
        lock(&self.table).entries().filter_map(assignment).collect()
    }

    pub(super) fn libraries(&self) -> Arc<Libraries> {
        self.libraries.load_full()
    }

    /// Returns the libraries for a brief use, without changing their reference count.
    pub(super) fn borrow_libraries(&self) -> Guard<Arc<Libraries>> {
        self.libraries.load()
    }

    /// Returns the entries of the libraries, including tombstones.
    pub fn library_entries(&self) -> Vec<RegistryEntry> {
        let is_library = |entry: &&RegistryEntry| matches!(entry.subject, Subject::Library(_));
        lock(&self.table).entries().filter(is_library).cloned().collect()
    }

    /// Adopts the entries from this node's disk, and records the libraries as saved. Call this at
    /// startup, before any entries arrive from other nodes.
    pub fn restore(&self, entries: &[RegistryEntry]) {
        self.merge(entries);
        let revision = self.revisions.borrow().libraries;
        self.note_saved(revision, true);
    }

    /// Forgets the entries and users of a cluster that this node has abandoned.
    pub(crate) fn start_over(&self) {
        let mut table = lock(&self.table);
        *table = RegistryTable::default();
        self.libraries.store(Arc::default());
        self.revisions.send_modify(|revisions| revisions.settings += 1);
        drop(table);
        self.users.start_over();
    }

    /// Returns the revision of the libraries that this node last read from disk or tried to write.
    pub fn saved_revision(&self) -> u64 {
        self.effects.borrow().revisions.libraries
    }

    /// Records the result of writing the libraries of `revision` to disk.
    pub fn note_saved(&self, revision: u64, is_saved: bool) {
        self.effects.send_modify(|effects| {
            effects.revisions.libraries = revision;
            effects.save_failed = !is_saved;
        });
    }

    /// Returns a receiver that is notified of every change.
    pub fn revisions(&self) -> watch::Receiver<Revisions> {
        self.revisions.subscribe()
    }

    /// Records that the settings of `revision` are in effect.
    pub fn note_applied(&self, revision: u64) {
        self.effects.send_modify(|effects| effects.revisions.settings = revision);
    }

    /// Returns whether this node has the entries of its cluster. The node does not report itself
    /// ready until it has them.
    pub fn has_caught_up(&self) -> bool {
        self.caught_up.is_open()
    }

    /// Waits until, for all changes so far, the node has applied the settings and tried to write
    /// the libraries. Returns whether the libraries are on disk.
    async fn settled(&self) -> bool {
        let wanted = *self.revisions.borrow();
        let is_done = |Effects { revisions, .. }: &Effects| {
            revisions.settings >= wanted.settings && revisions.libraries >= wanted.libraries
        };
        let mut effects = self.effects.subscribe();
        effects.wait_for(is_done).await.is_ok_and(|effects| !effects.save_failed)
    }
}
