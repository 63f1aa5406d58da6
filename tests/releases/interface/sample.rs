//! A library in two versions, which shows what `compare.py` reports. `sample.txt` has the report.

/// Changes that break no program.
pub mod compatible {
    #[cfg(released)]
    pub struct Moved;
    #[cfg(not(released))]
    pub use crate::elsewhere::Renamed as Moved;

    #[cfg(released)]
    pub fn takes(_old: Moved) {}
    #[cfg(not(released))]
    pub fn takes(_new: crate::elsewhere::Renamed) {}

    pub struct Grows {
        pub old: u8,
        #[cfg(not(released))]
        pub new: u8,
    }

    impl Grows {
        #[cfg(released)]
        pub fn relaxed<T: Sync>(_: &T) {}
        #[cfg(not(released))]
        pub fn relaxed<T: Sync + ?Sized>(_: &T) {}
    }

    #[cfg_attr(not(released), doc(hidden))]
    pub use self::Grows as NowHidden;

    #[non_exhaustive]
    pub enum Open {
        Old,
        #[cfg(not(released))]
        New,
    }
}

#[cfg(not(released))]
pub mod elsewhere {
    pub struct Renamed;
}

#[cfg(released)]
#[doc(hidden)]
pub mod hidden {}

#[cfg(released)]
#[doc(hidden)]
pub use compatible::Grows as HiddenAndThenRemoved;

pub enum Closed {
    Old,
    #[cfg(not(released))]
    New,
}

#[cfg_attr(released, derive(Clone))]
pub struct Shrinks {
    #[cfg(released)]
    pub field: u8,
    #[cfg(not(released))]
    not_unpin: std::marker::PhantomPinned,
}

impl Shrinks {
    #[cfg(released)]
    pub fn removed(&self) {}
    #[cfg(released)]
    pub fn changed(_: Option<u8>) {}
    #[cfg(not(released))]
    pub fn changed(_: Option<u16>) {}
    #[cfg(released)]
    pub fn narrowed<T: Sync + ?Sized>(_: &T) {}
    #[cfg(not(released))]
    pub fn narrowed<T: Sync>(_: &T) {}
}

pub trait Demands {
    #[cfg(not(released))]
    fn more(&self);
}
