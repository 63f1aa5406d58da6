//! Tables: an array for the keys 1, 2, 3 …, and a hash table for all others.
//!
//! The array ends with a value that is not `nil`, so that its length is the length of the table.
//! Entries of the hash table stay in the order in which they came, and one that was removed keeps
//! its place until the table grows: a walk goes on behind any key, also one that it has removed.

use std::cell::{Cell, Ref, RefCell};
use std::rc::Rc;

use hashbrown::HashTable;

use super::heap;
use super::text::Text;
use super::value::Value;

/// Bytes of an empty table.
const HEAD: usize = 176;
/// Entries that an index may have before removed ones are looked for.
const ENTRIES_MIN: usize = 8;

/// A table of a script.
#[derive(Debug, Default)]
pub(crate) struct Table {
    parts: RefCell<Parts>,
    metatable: RefCell<Option<Rc<Self>>>,
    is_read_only: Cell<bool>,
}

#[derive(Default)]
struct Parts {
    /// The values of the keys from 1 on.
    array: Vec<Value>,
    /// All other keys with their values; `nil` for one that was removed.
    entries: Vec<(Value, Value)>,
    /// Where each key is among the entries.
    places: HashTable<u32>,
    /// How many entries were removed.
    removed: usize,
    /// How many values of the array were removed since it was empty, at most.
    holes: usize,
    /// Bytes that were counted for all this.
    counted: usize,
}

/// Why a table does not take a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Refused {
    /// The key is `nil`.
    NilKey,
    /// The key is not a number that equals itself.
    NanKey,
    /// The table is not to be changed.
    ReadOnly,
}

impl Table {
    /// An empty table, with room for so many values of an array.
    pub(crate) fn new(room: usize) -> Rc<Self> {
        heap::take(HEAD);
        let table = Rc::new(Self::default());
        if room > 0 {
            let mut parts = table.parts.borrow_mut();
            parts.array.reserve_exact(room);
            parts.count();
        }
        table
    }

    /// The value of a key; `nil` if there is none.
    pub(crate) fn get(&self, key: &Value) -> Value {
        let parts = self.parts.borrow();
        match key {
            Value::Number(number) => match place_in_array(*number) {
                Some(at) if at < parts.array.len() => parts.at(at),
                _ => parts.find(key),
            },
            _ => parts.find(key),
        }
    }

    /// The value of a name.
    pub(crate) fn get_text(&self, name: &Text) -> Value {
        let parts = self.parts.borrow();
        let is_it = |at: &u32| matches!(parts.entry(*at), Some((Value::Text(it), _)) if it == name);
        let place = parts.places.find(name.hash(), is_it);
        place.and_then(|at| parts.entry(*at)).map_or(Value::Nil, |(_, value)| value.clone())
    }

    /// The value of a number from 1 on.
    pub(crate) fn get_at(&self, index: usize) -> Value {
        let parts = self.parts.borrow();
        if (1..=parts.array.len()).contains(&index) {
            return parts.at(index - 1);
        }
        drop(parts);
        self.get(&Value::from(index))
    }

    /// Gives a key a value; `nil` removes it.
    ///
    /// # Errors
    /// There is no such key, or the table is not to be changed. Nothing is changed then.
    pub(crate) fn set(&self, key: Value, value: Value) -> Result<(), Refused> {
        if self.is_read_only.get() {
            return Err(Refused::ReadOnly);
        }
        let _before = match key {
            Value::Nil => return Err(Refused::NilKey),
            Value::Number(number) if number.is_nan() => return Err(Refused::NanKey),
            Value::Number(number) => {
                let mut parts = self.parts.borrow_mut();
                match place_in_array(number) {
                    Some(at) if at <= parts.array.len() => parts.set_at(at, value),
                    // There is only one zero.
                    _ => parts.set(Value::Number(number + 0.0), value),
                }
            }
            key => self.parts.borrow_mut().set(key, value),
        };
        Ok(())
    }

    /// Gives a name a value, whether the table may be changed or not.
    pub(crate) fn define(&self, name: &str, value: impl Into<Value>) {
        let _before = self.parts.borrow_mut().set(name.into(), value.into());
    }

    /// Puts values into the array, behind the `start` first ones.
    pub(super) fn set_list(&self, start: usize, values: impl ExactSizeIterator<Item = Value>) {
        let mut parts = self.parts.borrow_mut();
        if parts.array.len() < start {
            // Values before were nil.
            parts.array.resize(start, Value::Nil);
        }
        for (at, value) in (start..).zip(values) {
            if !parts.places.is_empty() {
                // It may have come by its key before.
                parts.set(Value::from(at + 1), Value::Nil);
            }
            match parts.array.get_mut(at) {
                Some(there) => *there = value,
                None => parts.array.push(value),
            }
        }
        parts.trim();
        parts.adopt();
        parts.count();
    }

    /// How many values the array has: `#`.
    pub(crate) fn len(&self) -> usize {
        self.parts.borrow().array.len()
    }

    /// Whether nothing is in it.
    pub(crate) fn is_empty(&self) -> bool {
        let parts = self.parts.borrow();
        parts.array.is_empty() && parts.entries.len() == parts.removed
    }

    /// The key and the value behind this key; `nil` begins the walk and ends it. `None` if there is
    /// no such key.
    pub(crate) fn next(&self, key: &Value) -> Option<(Value, Value)> {
        let parts = self.parts.borrow();
        let from = match key {
            Value::Nil => 0,
            key => parts.place_behind(key)?,
        };
        let in_array = parts.array.iter().enumerate().skip(from);
        if let Some((at, value)) = in_array.into_iter().find(|(_, value)| !value.is_nil()) {
            return Some((Value::from(at + 1), value.clone()));
        }
        let from = from.saturating_sub(parts.array.len());
        let entry = parts.entries.iter().skip(from).find(|(_, value)| !value.is_nil());
        Some(entry.map_or((Value::Nil, Value::Nil), Clone::clone))
    }

    /// How many places a walk may pass that have no value.
    pub(super) fn gaps(&self) -> usize {
        let parts = self.parts.borrow();
        parts.removed + parts.holes
    }

    /// The values of the array, to look at.
    pub(crate) fn array(&self) -> Ref<'_, [Value]> {
        Ref::map(self.parts.borrow(), |parts| parts.array.as_slice())
    }

    /// Puts a value into the array and moves those behind it; or takes one out.
    pub(super) fn splice(&self, at: usize, value: Option<Value>) -> Option<Value> {
        let mut parts = self.parts.borrow_mut();
        if at >= parts.array.len() {
            return None;
        }
        let Some(value) = value else {
            let removed = parts.array.remove(at);
            parts.trim();
            return Some(removed);
        };
        parts.array.insert(at, value);
        parts.adopt();
        parts.count();
        Some(Value::Nil)
    }

    /// Its metatable.
    pub(crate) fn metatable(&self) -> Option<Rc<Self>> {
        self.metatable.borrow().clone()
    }

    /// Whether it has one.
    pub(crate) fn has_metatable(&self) -> bool {
        self.metatable.borrow().is_some()
    }

    /// Gives it a metatable, or none.
    pub(crate) fn set_metatable(&self, metatable: Option<Rc<Self>>) {
        let _before = self.metatable.replace(metatable);
    }

    /// From now on nothing in it can be changed by a script.
    pub(crate) fn protect(&self) {
        self.is_read_only.set(true);
    }

    /// Whether it cannot be changed.
    pub(crate) fn is_read_only(&self) -> bool {
        self.is_read_only.get()
    }

    /// Forgets everything, also what holds the table itself.
    pub(super) fn cut_open(&self) {
        let parts = self.parts.take();
        self.set_metatable(None);
        parts.free();
    }
}

impl Drop for Table {
    fn drop(&mut self) {
        heap::give_back(HEAD);
        let metatable = self.metatable.get_mut().take().map(Value::Table);
        heap::free(metatable.into_iter());
        std::mem::take(self.parts.get_mut()).free();
    }
}

impl Parts {
    fn free(self) {
        heap::give_back(self.counted);
        heap::free(self.array.into_iter());
        heap::free(self.entries.into_iter().flat_map(|(key, value)| [key, value]));
    }

    fn at(&self, at: usize) -> Value {
        self.array.get(at).cloned().unwrap_or_default()
    }

    fn entry(&self, at: u32) -> Option<&(Value, Value)> {
        self.entries.get(at as usize)
    }

    fn place(&self, key: &Value) -> Option<usize> {
        let is_it = |at: &u32| self.entry(*at).is_some_and(|(it, _)| it.is(key));
        self.places.find(hash(key), is_it).map(|at| *at as usize)
    }

    fn find(&self, key: &Value) -> Value {
        let entry = self.place(key).and_then(|at| self.entries.get(at));
        entry.map_or(Value::Nil, |(_, value)| value.clone())
    }

    /// Sets a value of the array, or the first behind it. Gives the one before.
    fn set_at(&mut self, at: usize, value: Value) -> Value {
        if let Some(there) = self.array.get_mut(at) {
            let before = std::mem::replace(there, value);
            self.holes += usize::from(there.is_nil());
            if self.array.last().is_some_and(Value::is_nil) {
                self.trim();
            }
            return before;
        }
        if value.is_nil() {
            return self.set(Value::from(at + 1), value);
        }
        // It may have come before those in front of it.
        let before = if self.places.is_empty() {
            Value::Nil
        } else {
            self.set(Value::from(at + 1), Value::Nil)
        };
        let room = self.array.capacity();
        self.array.push(value);
        self.adopt();
        if self.array.capacity() != room {
            self.count();
        }
        before
    }

    /// Sets a value of the hash table. Gives the one before.
    fn set(&mut self, key: Value, value: Value) -> Value {
        if let Some((_, there)) = self.place(&key).and_then(|at| self.entries.get_mut(at)) {
            let before = std::mem::replace(there, value);
            match (before.is_nil(), there.is_nil()) {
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
            self.make_room();
        }
        let at = u32::try_from(self.entries.len()).unwrap_or(u32::MAX);
        let hash_of_key = hash(&key);
        self.entries.push((key, value));
        let entries = &self.entries;
        self.places.insert_unique(hash_of_key, at, |at| {
            entries.get(*at as usize).map_or(0, |(key, _)| hash(key))
        });
        self.count();
        Value::Nil
    }

    /// Drops removed entries if that is enough.
    fn make_room(&mut self) {
        if self.entries.len() < ENTRIES_MIN || self.removed < self.entries.len() / 2 {
            return;
        }
        self.entries.retain(|(_, value)| !value.is_nil());
        self.removed = 0;
        self.places.clear();
        for (at, (key, _)) in self.entries.iter().enumerate() {
            let entries = &self.entries;
            self.places.insert_unique(hash(key), u32::try_from(at).unwrap_or(u32::MAX), |at| {
                entries.get(*at as usize).map_or(0, |(key, _)| hash(key))
            });
        }
    }

    /// Takes over from the hash table what continues the array.
    fn adopt(&mut self) {
        while !self.places.is_empty() {
            let next = Value::from(self.array.len() + 1);
            if self.find(&next).is_nil() {
                return;
            }
            let value = self.set(next, Value::Nil);
            self.array.push(value);
        }
    }

    /// The array ends with a value.
    fn trim(&mut self) {
        while self.array.pop_if(|value| value.is_nil()).is_some() {}
        if self.array.is_empty() {
            self.holes = 0;
        }
    }

    /// Where a walk goes on behind a key, the array and the entries in one row.
    fn place_behind(&self, key: &Value) -> Option<usize> {
        let in_array = match key {
            Value::Number(number) => place_in_array(*number),
            _ => None,
        };
        if let Some(at) = in_array.filter(|at| *at < self.array.len()) {
            return Some(at + 1);
        }
        match self.place(key) {
            Some(at) => Some(self.array.len() + at + 1),
            // It was at the end of the array until it was removed.
            None => in_array.map(|_| self.array.len()),
        }
    }

    /// Counts the memory anew.
    fn count(&mut self) {
        let bytes = self.array.capacity() * size_of::<Value>()
            + self.entries.capacity() * size_of::<(Value, Value)>()
            + self.places.capacity() * (size_of::<u32>() + 1);
        if bytes > self.counted {
            heap::take(bytes - self.counted);
        } else {
            heap::give_back(self.counted - bytes);
        }
        self.counted = bytes;
    }
}

impl std::fmt::Debug for Parts {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        // A table may hold itself.
        write!(f, "{} + {}", self.array.len(), self.entries.len())
    }
}

/// Where the array has a number, if it may have it.
#[expect(clippy::float_cmp, reason = "a whole number is the same as its integer")]
#[expect(clippy::cast_possible_truncation, reason = "another one is not the same")]
#[expect(clippy::cast_precision_loss, clippy::cast_sign_loss, reason = "the same")]
fn place_in_array(number: f64) -> Option<usize> {
    let index = number as usize;
    (index >= 1 && index as f64 == number).then(|| index - 1)
}

fn hash(key: &Value) -> u64 {
    match key {
        Value::Text(text) => text.hash(),
        // There is only one zero.
        Value::Number(number) => heap::hash_number((number + 0.0).to_bits()),
        Value::Boolean(is) => heap::hash_number(u64::from(*is)),
        key => heap::hash_number(key.address().unwrap_or_default() as u64),
    }
}
