//! Lends the connections of a thread their large input and output buffers.
//!
//! A connection holds such a buffer only while it has data for it. So thousands of idle connections
//! take little memory, and busy ones reuse buffers that are still in the CPU cache.

use std::cell::RefCell;
use std::mem;

use chickadee_base::limits::BUFFER_KEPT_MAX;

use crate::limits::{IDLE_BUFFER_MAX, POOLED_BUFFERS_MAX};

thread_local! {
    static POOL: RefCell<Vec<Vec<u8>>> = const { RefCell::new(Vec::new()) };
}

/// Returns an empty buffer with space for at least `bytes`.
pub(super) fn take(bytes: usize) -> Vec<u8> {
    let reused = POOL.with_borrow_mut(Vec::pop).filter(|buffer| buffer.capacity() >= bytes);
    reused.unwrap_or_else(|| Vec::with_capacity(bytes))
}

/// Keeps a buffer for reuse, or frees it.
pub(super) fn put(mut buffer: Vec<u8>) {
    if is_large(&buffer) && buffer.capacity() <= BUFFER_KEPT_MAX {
        buffer.clear();
        POOL.with_borrow_mut(|pool| {
            if pool.len() < POOLED_BUFFERS_MAX {
                pool.push(buffer);
            }
        });
    }
}

/// Returns whether a buffer is too large for an idle connection.
pub(super) const fn is_large(buffer: &Vec<u8>) -> bool {
    buffer.capacity() > IDLE_BUFFER_MAX
}

/// Returns a large buffer to the pool if it is nearly empty, and leaves a copy of its contents.
#[inline]
pub(super) fn release(buffer: &mut Vec<u8>) {
    if is_large(buffer) && buffer.len() <= buffer.capacity().min(BUFFER_KEPT_MAX) / 4 {
        let contents = buffer.clone();
        put(mem::replace(buffer, contents));
    }
}
