//! Reuses the short-lived buffers in which a thread encodes messages. The buffer that was released
//! last is handed out first, so it is usually still in the CPU cache.

use std::cell::RefCell;
use std::mem;
use std::ops::{Deref, DerefMut};
use std::sync::OnceLock;

/// The number of buffers that a thread retains.
const BUFFERS_MAX: usize = 64;
/// The largest capacity of a retained buffer, in bytes.
const CAPACITY_MAX: usize = 16 * 1024;

thread_local! {
    static POOL: RefCell<Vec<Vec<u8>>> = const { RefCell::new(Vec::new()) };
}

static ALLOCATOR_RELEASE: OnceLock<fn()> = OnceLock::new();

/// Sets the function that releases the free memory that the allocator keeps for the calling thread.
/// Only the first call has an effect.
pub fn set_allocator_release(release: fn()) {
    ALLOCATOR_RELEASE.get_or_init(|| release);
}

/// Releases the free memory that this thread keeps, in its pool and in the allocator.
pub fn release_kept_memory() {
    POOL.with_borrow_mut(Vec::clear);
    if let Some(release) = ALLOCATOR_RELEASE.get() {
        release();
    }
}

/// A buffer that returns to the pool of the thread that drops it.
#[derive(Debug, Default)]
pub struct PooledBuffer(Vec<u8>);

impl PooledBuffer {
    /// Returns an empty buffer with space for at least `bytes`.
    #[inline]
    pub fn with_capacity(bytes: usize) -> Self {
        let reused = POOL.with_borrow_mut(Vec::pop).filter(|buffer| buffer.capacity() >= bytes);
        Self(reused.unwrap_or_else(|| Vec::with_capacity(bytes)))
    }

    fn release(&mut self) {
        self.0.clear();
        let _freed_if_the_thread_is_ending = POOL.try_with(|pool| {
            let mut pool = pool.borrow_mut();
            if pool.len() < BUFFERS_MAX {
                pool.push(mem::take(&mut self.0));
            }
        });
    }
}

impl Drop for PooledBuffer {
    #[inline]
    fn drop(&mut self) {
        if (1..=CAPACITY_MAX).contains(&self.0.capacity()) {
            self.release();
        }
    }
}

impl Deref for PooledBuffer {
    type Target = Vec<u8>;

    fn deref(&self) -> &Vec<u8> {
        &self.0
    }
}

impl DerefMut for PooledBuffer {
    fn deref_mut(&mut self) -> &mut Vec<u8> {
        &mut self.0
    }
}

impl AsRef<[u8]> for PooledBuffer {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reused_buffer_is_empty() {
        PooledBuffer::with_capacity(1000).extend_from_slice(b"value");
        let reused = PooledBuffer::with_capacity(1);
        assert!(reused.is_empty() && reused.capacity() >= 1000);
    }

    #[test]
    fn the_pool_is_bounded() {
        let sizes = [CAPACITY_MAX + 1, CAPACITY_MAX].repeat(2 * BUFFERS_MAX);
        drop(sizes.into_iter().map(PooledBuffer::with_capacity).collect::<Vec<_>>());
        let retained: usize = POOL.with_borrow(|pool| pool.iter().map(Vec::capacity).sum());
        assert_eq!(retained, BUFFERS_MAX * CAPACITY_MAX);
    }
}
