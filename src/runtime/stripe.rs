//! Values with one copy for each thread, so that threads do not write to the same cache line.

use std::sync::atomic::{AtomicUsize, Ordering};

/// The number of copies. Further threads share them.
pub(crate) const STRIPES: usize = 32;

/// Returns a number that no other thread of the process has.
#[inline]
pub(crate) fn thread_number() -> usize {
    static NEXT: AtomicUsize = AtomicUsize::new(0);
    thread_local! {
        static NUMBER: usize = NEXT.fetch_add(1, Ordering::Relaxed);
    }
    NUMBER.with(|number| *number)
}

/// A `T` for each thread.
#[derive(Debug, Default)]
pub(crate) struct Striped<T>(Box<[CacheLine<T>; STRIPES]>);

#[derive(Debug, Default)]
#[repr(align(64))]
struct CacheLine<T>(T);

impl<T> Striped<T> {
    /// Returns the copy of the current thread.
    #[inline]
    pub(crate) fn own(&self) -> &T {
        &self.0[thread_number() % STRIPES].0
    }
}
