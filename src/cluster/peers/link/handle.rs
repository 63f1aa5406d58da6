//! References to a link whose count no two threads share.

use std::ops::Deref;
use std::sync::{Arc, OnceLock};

use chickadee_system::runtime::stripe::Striped;

use super::Link;

/// A reference to a link, with a reference count of its own.
#[derive(Clone, Debug)]
pub(crate) struct LinkHandle(Arc<OwnCacheLine>);

#[derive(Debug)]
#[repr(align(64))]
struct OwnCacheLine(Arc<Link>);

impl LinkHandle {
    pub(crate) fn new(link: &Arc<Link>) -> Self {
        Self(Arc::new(OwnCacheLine(Arc::clone(link))))
    }
}

impl Deref for LinkHandle {
    type Target = Arc<Link>;

    fn deref(&self) -> &Arc<Link> {
        &self.0.0
    }
}

/// Each thread's handle to one link.
#[derive(Clone, Debug, Default)]
pub(crate) struct ThreadHandles(Arc<Striped<OnceLock<LinkHandle>>>);

impl ThreadHandles {
    /// Returns this thread's handle. `link` must be the same in all calls.
    pub(crate) fn own(&self, link: &Arc<Link>) -> LinkHandle {
        self.0.own().get_or_init(|| LinkHandle::new(link)).clone()
    }
}
