//! Memory accounting and freeing for the scripts of one thread.
//!
//! Values are reference-counted, so there are no garbage collection pauses. Reference cycles are
//! broken when the script ends (`Vm::end`).
//!
//! Values may be nested a million deep, and dropping them recursively would overflow the stack. So
//! they are queued in a list, which the outermost call of `free` drains.

use std::cell::{Cell, RefCell};

use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::value::Value;

thread_local! {
    static USED: Cell<usize> = const { Cell::new(0) };
    static SEED: Cell<u64> = const { Cell::new(0) };
    static PENDING: RefCell<Vec<Value>> = const { RefCell::new(Vec::new()) };
    static IS_FREEING: Cell<bool> = const { Cell::new(false) };
    static IS_KEPT_CHANGED: Cell<bool> = const { Cell::new(false) };
}

/// Records that an object which outlives its script was changed.
pub(super) fn note_kept_change() {
    IS_KEPT_CHANGED.set(true);
}

/// Returns whether such an object was changed since the last call.
pub(super) fn take_kept_change() -> bool {
    IS_KEPT_CHANGED.replace(false)
}

/// Returns the bytes used by all values of this thread.
pub(crate) fn used() -> usize {
    USED.get()
}

pub(super) fn charge(bytes: usize) {
    USED.set(USED.get().wrapping_add(bytes));
}

pub(super) fn release(bytes: usize) {
    // The counter may already be destroyed when the thread exits.
    let _is_gone = USED.try_with(|used| used.set(used.get().wrapping_sub(bytes)));
}

/// Seeds this thread's table hashes, to make them unpredictable. Must be called before any table
/// exists.
pub(super) fn seed(seed: u64) {
    SEED.set(seed);
}

pub(super) fn hash(bytes: &[u8]) -> u64 {
    xxh3_64_with_seed(bytes, SEED.get())
}

pub(super) fn hash_number(bits: u64) -> u64 {
    // Two multiplications make both the low and the high bits depend on the whole input.
    let mixed = (bits ^ SEED.get()).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    (mixed ^ (mixed >> 32)).wrapping_mul(0xd6e8_feb8_6659_fd93)
}

/// Drops the values of a freed container iteratively.
pub(super) fn free(values: impl Iterator<Item = Value>) {
    values.filter(Value::frees_others).for_each(free_last);
}

/// Drops the last reference to a container, or queues it while another is being dropped.
fn free_last(container: Value) {
    let is_listed = PENDING.try_with(|left| left.borrow_mut().push(container));
    if is_listed.is_err() || IS_FREEING.replace(true) {
        return;
    }
    while let Some(value) = PENDING.with(|left| left.borrow_mut().pop()) {
        drop(value);
    }
    IS_FREEING.set(false);
}
