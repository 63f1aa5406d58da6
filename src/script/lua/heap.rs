//! The memory that the scripts of a thread hold.
//!
//! Values are counted by their users and freed with the last one. Nothing stops to collect garbage.
//! What holds itself in a circle is cut open when the script ends (`Vm::end`).
//!
//! A value may hold another one that holds another one, a million deep. To free them one inside
//! the other would take as much stack. So they wait in a list, and whoever frees first goes
//! through it.

use std::cell::{Cell, RefCell};

use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::value::Value;

thread_local! {
    static USED: Cell<usize> = const { Cell::new(0) };
    static SEED: Cell<u64> = const { Cell::new(0) };
    static LEFT: RefCell<Vec<Value>> = const { RefCell::new(Vec::new()) };
    static IS_FREEING: Cell<bool> = const { Cell::new(false) };
}

/// Bytes that all values of this thread take.
pub(super) fn used() -> usize {
    USED.get()
}

pub(super) fn take(bytes: usize) {
    USED.set(USED.get().wrapping_add(bytes));
}

pub(super) fn give_back(bytes: usize) {
    // At the end of a thread nobody counts any more.
    let _is_gone = USED.try_with(|used| used.set(used.get().wrapping_sub(bytes)));
}

/// Makes the hashes of this thread's tables hard to foresee. To be called before there are any.
pub(super) fn seed(seed: u64) {
    SEED.set(seed);
}

pub(super) fn hash(bytes: &[u8]) -> u64 {
    xxh3_64_with_seed(bytes, SEED.get())
}

pub(super) fn hash_number(bits: u64) -> u64 {
    // Two rounds of multiplication: the low and the high bits both depend on all of the number.
    let mixed = (bits ^ SEED.get()).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    (mixed ^ (mixed >> 32)).wrapping_mul(0xd6e8_feb8_6659_fd93)
}

/// Frees values whose holder is gone, one after the other.
pub(super) fn free(values: impl Iterator<Item = Value>) {
    let mut values = values.filter(Value::holds_others).peekable();
    if values.peek().is_none() {
        return;
    }
    let is_listed = LEFT.try_with(|left| left.borrow_mut().extend(values));
    if is_listed.is_err() || IS_FREEING.replace(true) {
        return;
    }
    while let Some(value) = LEFT.with(|left| left.borrow_mut().pop()) {
        drop(value);
    }
    IS_FREEING.set(false);
}
