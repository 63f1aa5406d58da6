//! Lua tables: an array for the keys 1, 2, 3 …, and a hash table for all other keys.
//!
//! The array never ends with `nil`, so its length is the length of the table. Hash entries stay in
//! insertion order, and a removed one keeps its position at least until a new key is added. So a
//! traversal can continue after any key, even one that the script has removed during that
//! traversal.

use std::cell::{Cell, Ref, RefCell, RefMut};
use std::rc::Rc;

use hashbrown::HashTable;

use super::heap;
use super::text::Text;
use super::value::Value;

/// The overhead in bytes that each table adds to the memory use of scripts, which `heap` counts.
const TABLE_OVERHEAD: usize = 176;
/// The minimum number of hash entries at which removed ones are compacted away.
const ENTRIES_MIN: usize = 8;

/// A Lua table.
#[derive(Debug, Default)]
pub(crate) struct Table {
    parts: RefCell<TableData>,
    metatable: RefCell<Option<Rc<Self>>>,
    is_read_only: Cell<bool>,
    /// Whether the table outlives the script that created it.
    pub(super) is_kept: Cell<bool>,
}

#[derive(Default)]
struct TableData {
    /// The values of the keys from 1 on.
    array: Vec<Value>,
    /// All other keys with their values. A removed key has the value `nil`.
    entries: Vec<(Value, Value)>,
    /// The index of each key in `entries`.
    index: HashTable<u32>,
    /// The number of removed entries.
    removed: usize,
    /// An upper bound on the number of `nil` values in the array. It is reset only when the array
    /// becomes empty.
    holes: usize,
    /// The bytes currently charged for these allocations.
    charged: usize,
}

/// The reason why an assignment to a table failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TableSetError {
    /// The key is `nil`.
    NilKey,
    /// The key is NaN.
    NanKey,
    /// The table is read-only.
    ReadOnly,
}

impl Table {
    /// Creates an empty table whose array has the given capacity.
    pub(crate) fn new(capacity: usize) -> Rc<Self> {
        heap::charge(TABLE_OVERHEAD);
        let table = Rc::new(Self::default());
        if capacity > 0 {
            let mut parts = table.parts.borrow_mut();
            parts.array.reserve_exact(capacity);
            parts.update_charge();
        }
        table
    }

    fn note_change(&self) {
        if self.is_kept.get() {
            heap::note_kept_change();
        }
    }

    fn parts_mut(&self) -> RefMut<'_, TableData> {
        self.note_change();
        self.parts.borrow_mut()
    }

    /// Returns the value of a key, or `nil`.
    pub(crate) fn get(&self, key: &Value) -> Value {
        let parts = self.parts.borrow();
        match key {
            Value::Number(number) => match array_index(*number) {
                Some(at) if at < parts.array.len() => parts.at(at),
                _ => parts.find(key),
            },
            _ => parts.find(key),
        }
    }

    /// Returns the value of a string key, or `nil`.
    pub(crate) fn get_text(&self, name: &Text) -> Value {
        let parts = self.parts.borrow();
        let is_it = |at: &u32| matches!(parts.entry(*at), Some((Value::Text(it), _)) if it == name);
        let place = parts.index.find(name.hash(), is_it);
        place.and_then(|at| parts.entry(*at)).map_or(Value::Nil, |(_, value)| value.clone())
    }

    /// Like [`Self::get_text`], without creating a Lua string.
    pub(crate) fn get_named(&self, name: &str) -> Value {
        let parts = self.parts.borrow();
        if parts.entries.is_empty() {
            return Value::Nil;
        }
        let name = name.as_bytes();
        let is_it =
            |at: &u32| matches!(parts.entry(*at), Some((Value::Text(it), _)) if **it == *name);
        let place = parts.index.find(Text::hash_of(name), is_it);
        place.and_then(|at| parts.entry(*at)).map_or(Value::Nil, |(_, value)| value.clone())
    }

    /// Returns the value at a 1-based index, or `nil`.
    pub(crate) fn get_at(&self, index: usize) -> Value {
        let parts = self.parts.borrow();
        if (1..=parts.array.len()).contains(&index) {
            return parts.at(index - 1);
        }
        drop(parts);
        self.get(&Value::from(index))
    }

    /// Sets the value of a key. The value `nil` removes the key.
    ///
    /// # Errors
    /// The key is `nil` or NaN, or the table is read-only. The table is then unchanged.
    pub(crate) fn set(&self, key: Value, value: Value) -> Result<(), TableSetError> {
        if self.is_read_only.get() {
            return Err(TableSetError::ReadOnly);
        }
        let _before = match key {
            Value::Nil => return Err(TableSetError::NilKey),
            Value::Number(number) if number.is_nan() => return Err(TableSetError::NanKey),
            Value::Number(number) => {
                let mut parts = self.parts_mut();
                match array_index(number) {
                    Some(at) if at <= parts.array.len() => parts.set_at(at, value),
                    // Adding zero turns -0 into 0.
                    _ => parts.set(Value::Number(number + 0.0), value),
                }
            }
            key => self.parts_mut().set(key, value),
        };
        Ok(())
    }

    /// Sets a string key, even if the table is read-only.
    pub(crate) fn define(&self, name: &str, value: impl Into<Value>) {
        self.define_text(name.into(), value.into());
    }

    /// Like [`Self::define`], for a name that is a Lua string already.
    pub(crate) fn define_text(&self, name: Text, value: Value) {
        let _before = self.parts_mut().set(Value::Text(name), value);
    }

    /// Like [`Self::define`], for the key `at + 1`.
    pub(crate) fn define_at(&self, at: usize, value: Value) {
        let _before = if at <= self.len() {
            self.parts_mut().set_at(at, value)
        } else {
            self.parts_mut().set(Value::from(at + 1), value)
        };
    }

    /// Stores values in the array after its first `start` items.
    pub(super) fn set_list(&self, start: usize, values: impl ExactSizeIterator<Item = Value>) {
        let mut parts = self.parts_mut();
        if parts.array.len() < start {
            // The last of the first `start` items were `nil`, so `trim` removed them. Restore them.
            parts.holes += start - parts.array.len();
            parts.array.resize(start, Value::Nil);
        }
        for (at, value) in (start..).zip(values) {
            parts.take_for_array(at);
            parts.holes += usize::from(value.is_nil());
            match parts.array.get_mut(at) {
                Some(stored) => *stored = value,
                None => parts.array.push(value),
            }
        }
        parts.trim();
        parts.migrate_to_array();
        parts.update_charge();
    }

    /// Returns the length of the array, as `#` does.
    pub(crate) fn len(&self) -> usize {
        self.parts.borrow().array.len()
    }

    /// Returns whether the table has no key of any kind.
    pub(crate) fn is_empty(&self) -> bool {
        let parts = self.parts.borrow();
        parts.array.is_empty() && parts.entries.len() == parts.removed
    }

    /// Returns the key and value after `key`. A `nil` key starts a traversal. After the last key,
    /// the returned key is `nil`. Returns `None` if `key` is neither a positive integer nor a
    /// present or removed key.
    pub(crate) fn next(&self, key: &Value) -> Option<(Value, Value)> {
        self.next_counting_gaps(key, &mut 0)
    }

    /// Works like [`Self::next`], and adds the empty positions that it skips to `gaps`.
    pub(super) fn next_counting_gaps(
        &self,
        key: &Value,
        gaps: &mut usize,
    ) -> Option<(Value, Value)> {
        let mut is_present = |value: &Value| {
            *gaps += usize::from(value.is_nil());
            !value.is_nil()
        };
        let parts = self.parts.borrow();
        let from = match key {
            Value::Nil => 0,
            key => parts.position_after(key)?,
        };
        let in_array = parts.array.iter().enumerate().skip(from);
        if let Some((at, value)) = in_array.into_iter().find(|(_, value)| is_present(value)) {
            return Some((Value::from(at + 1), value.clone()));
        }
        let from = from.saturating_sub(parts.array.len());
        let entry = parts.entries.iter().skip(from).find(|(_, value)| is_present(value));
        Some(entry.map_or((Value::Nil, Value::Nil), Clone::clone))
    }

    /// Returns the keys and values in the order of [`Self::next`]. The table must not change
    /// during the iteration.
    pub(crate) fn pairs(&self) -> impl Iterator<Item = (Value, Value)> {
        let positions = (0..usize::MAX).map_while(move |at| {
            let parts = self.parts.borrow();
            match parts.array.get(at) {
                Some(value) => Some((Value::from(at + 1), value.clone())),
                None => parts.entries.get(at - parts.array.len()).cloned(),
            }
        });
        positions.filter(|(_, value)| !value.is_nil())
    }

    /// Returns an upper bound of the empty positions that a traversal may have to skip.
    pub(super) fn gaps(&self) -> usize {
        let parts = self.parts.borrow();
        parts.removed + parts.holes.min(parts.array.len())
    }

    /// Borrows the values of the array.
    pub(crate) fn array(&self) -> Ref<'_, [Value]> {
        Ref::map(self.parts.borrow(), |parts| parts.array.as_slice())
    }

    /// Inserts `value` before the array item at the 0-based index `at` and returns `nil`, or
    /// removes and returns that item if `value` is `None`. Later items are shifted. Returns `None`
    /// if there is no such item.
    pub(super) fn splice(&self, at: usize, value: Option<Value>) -> Option<Value> {
        let mut parts = self.parts_mut();
        if at >= parts.array.len() {
            return None;
        }
        let Some(value) = value else {
            let removed = parts.array.remove(at);
            parts.trim();
            return Some(removed);
        };
        let is_hole = value.is_nil();
        let end = parts.array.len();
        parts.take_for_array(end);
        parts.array.insert(at, value);
        parts.holes += usize::from(is_hole);
        parts.migrate_to_array();
        parts.update_charge();
        Some(Value::Nil)
    }

    /// Returns the metatable.
    pub(crate) fn metatable(&self) -> Option<Rc<Self>> {
        self.metatable.borrow().clone()
    }

    /// Returns whether the table has a metatable.
    pub(crate) fn has_metatable(&self) -> bool {
        self.metatable.borrow().is_some()
    }

    /// Sets or removes the metatable.
    pub(crate) fn set_metatable(&self, metatable: Option<Rc<Self>>) {
        self.note_change();
        let _before = self.metatable.replace(metatable);
    }

    /// Makes the table read-only for scripts.
    pub(crate) fn protect(&self) {
        self.is_read_only.set(true);
    }

    /// Returns whether the table is read-only.
    pub(crate) fn is_read_only(&self) -> bool {
        self.is_read_only.get()
    }

    /// Drops all contents, which breaks any reference cycle through this table.
    pub(super) fn break_cycles(&self) {
        let parts = self.parts.take();
        self.set_metatable(None);
        parts.free();
    }
}

impl Drop for Table {
    fn drop(&mut self) {
        heap::release(TABLE_OVERHEAD);
        let metatable = self.metatable.get_mut().take().map(Value::Table);
        heap::free(metatable.into_iter());
        std::mem::take(self.parts.get_mut()).free();
    }
}

impl TableData {
    fn free(self) {
        heap::release(self.charged);
        heap::free(self.array.into_iter());
        for (key, value) in self.entries {
            heap::free(std::iter::once(key));
            heap::free(std::iter::once(value));
        }
    }

    fn at(&self, at: usize) -> Value {
        self.array.get(at).cloned().unwrap_or_default()
    }

    fn entry(&self, at: u32) -> Option<&(Value, Value)> {
        self.entries.get(at as usize)
    }

    fn position(&self, key: &Value) -> Option<usize> {
        let is_it = |at: &u32| self.entry(*at).is_some_and(|(it, _)| it.raw_equals(key));
        self.index.find(hash(key), is_it).map(|at| *at as usize)
    }

    fn find(&self, key: &Value) -> Value {
        let entry = self.position(key).and_then(|at| self.entries.get(at));
        entry.map_or(Value::Nil, |(_, value)| value.clone())
    }

    /// Sets an item of the array, or appends one directly after its end. Returns the previous
    /// value.
    fn set_at(&mut self, at: usize, value: Value) -> Value {
        if let Some(stored) = self.array.get_mut(at) {
            let before = std::mem::replace(stored, value);
            self.holes += usize::from(stored.is_nil());
            if self.array.last().is_some_and(Value::is_nil) {
                self.trim();
            }
            return before;
        }
        if value.is_nil() {
            return self.set(Value::from(at + 1), value);
        }
        // The key may be in the hash table, if it was set before the lower indices.
        let before = self.take_for_array(at);
        let capacity = self.array.capacity();
        self.array.push(value);
        self.migrate_to_array();
        if self.array.capacity() != capacity {
            self.update_charge();
        }
        before
    }

    /// Sets a value in the hash table. Returns the previous value.
    fn set(&mut self, key: Value, value: Value) -> Value {
        if let Some((_, stored)) = self.position(&key).and_then(|at| self.entries.get_mut(at)) {
            let before = std::mem::replace(stored, value);
            match (before.is_nil(), stored.is_nil()) {
                (false, true) => self.removed += 1,
                (true, false) => self.removed -= 1,
                _ => {}
            }
            return before;
        }
        if value.is_nil() {
            return value;
        }
        if self.entries.len() == self.entries.capacity() {
            self.compact();
        }
        let at = u32::try_from(self.entries.len()).unwrap_or(u32::MAX);
        let hash_of_key = hash(&key);
        self.entries.push((key, value));
        let entries = &self.entries;
        self.index.insert_unique(hash_of_key, at, |at| {
            entries.get(*at as usize).map_or(0, |(key, _)| hash(key))
        });
        self.update_charge();
        Value::Nil
    }

    /// Drops the removed entries if there are at least [`ENTRIES_MIN`] entries, and at least half
    /// of them are removed.
    fn compact(&mut self) {
        if self.entries.len() < ENTRIES_MIN || self.removed < self.entries.len() / 2 {
            return;
        }
        self.entries.retain(|(_, value)| !value.is_nil());
        self.removed = 0;
        self.index.clear();
        for (at, (key, _)) in self.entries.iter().enumerate() {
            let entries = &self.entries;
            self.index.insert_unique(hash(key), u32::try_from(at).unwrap_or(u32::MAX), |at| {
                entries.get(*at as usize).map_or(0, |(key, _)| hash(key))
            });
        }
    }

    /// Moves the keys that continue the array from the hash table to the array.
    fn migrate_to_array(&mut self) {
        while !self.index.is_empty() {
            let at = self.array.len();
            if self.find(&Value::from(at + 1)).is_nil() {
                return;
            }
            let value = self.take_for_array(at);
            self.array.push(value);
        }
    }

    /// Removes the hash entry of an array position, and returns its value. Unlike in an ordinary
    /// removal, the key is removed from `index` too. Otherwise, if a script later removed the key
    /// from the end of the array during a traversal, `position_after` would find the old hash
    /// entry, and the traversal would skip the entries before it.
    #[inline]
    fn take_for_array(&mut self, at: usize) -> Value {
        if self.index.is_empty() {
            return Value::Nil;
        }
        let key = Value::from(at + 1);
        let value = self.set(key.clone(), Value::Nil);
        let entries = &self.entries;
        let has_key = |at: &u32| entries.get(*at as usize).is_some_and(|it| it.0.raw_equals(&key));
        if let Ok(indexed) = self.index.find_entry(hash(&key), has_key) {
            indexed.remove();
        }
        value
    }

    /// Removes trailing `nil` values from the array.
    fn trim(&mut self) {
        while self.array.pop_if(|value| value.is_nil()).is_some() {}
        if self.array.is_empty() {
            self.holes = 0;
        }
    }

    /// Returns the traversal position after `key`. Positions count the array first, then the
    /// entries.
    fn position_after(&self, key: &Value) -> Option<usize> {
        let in_array = match key {
            Value::Number(number) => array_index(*number),
            _ => None,
        };
        if let Some(at) = in_array.filter(|at| *at < self.array.len()) {
            return Some(at + 1);
        }
        match self.position(key) {
            Some(at) => Some(self.array.len() + at + 1),
            // A positive integer that is in neither part is taken to have been removed from the end
            // of the array. Continue with the first hash entry.
            None => in_array.map(|_| self.array.len()),
        }
    }

    /// Updates the memory charge to match the current capacities.
    fn update_charge(&mut self) {
        let bytes = self.array.capacity() * size_of::<Value>()
            + self.entries.capacity() * size_of::<(Value, Value)>()
            + self.index.capacity() * (size_of::<u32>() + 1);
        if bytes > self.charged {
            heap::charge(bytes - self.charged);
        } else {
            heap::release(self.charged - bytes);
        }
        self.charged = bytes;
    }
}

impl std::fmt::Debug for TableData {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        // Prints only the sizes, because a table may contain itself.
        write!(f, "{} + {}", self.array.len(), self.entries.len())
    }
}

/// Returns the 0-based array index for a number, if it is a positive integer.
#[expect(clippy::float_cmp, reason = "an exact test for an integer")]
#[expect(clippy::cast_possible_truncation, reason = "a truncated value fails the comparison")]
#[expect(clippy::cast_precision_loss, clippy::cast_sign_loss, reason = "an exact round-trip check")]
fn array_index(number: f64) -> Option<usize> {
    let index = number as usize;
    (index >= 1 && index as f64 == number).then(|| index - 1)
}

fn hash(key: &Value) -> u64 {
    match key {
        Value::Text(text) => text.hash(),
        // Adding zero turns -0 into 0.
        Value::Number(number) => heap::hash_number((number + 0.0).to_bits()),
        Value::Boolean(is) => heap::hash_number(u64::from(*is)),
        key => heap::hash_number(key.address().unwrap_or_default() as u64),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_traversal_that_removes_each_key_visits_all_of_them() {
        for order in [[1_usize, 2, 3], [2, 1, 3], [3, 2, 1], [2, 3, 1]] {
            let table = Table::default();
            table.define("name", Value::Boolean(true));
            for key in order {
                assert!(table.set(Value::from(key), Value::Boolean(true)).is_ok());
            }
            let mut visited = 0;
            let mut key = table.next(&Value::Nil).unwrap().0;
            while !key.is_nil() {
                visited += 1;
                assert!(table.set(key.clone(), Value::Nil).is_ok());
                key = table.next(&key).unwrap().0;
            }
            assert_eq!(visited, 4, "{order:?}");
        }
    }
}
