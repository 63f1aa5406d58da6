//! Points in time: monotonic for timers, wall for expiry and versions.

use std::fmt::Display;
use std::ops::{Add, AddAssign, Sub};
use std::time::{Duration, UNIX_EPOCH};

use serde::{Deserialize, Serialize};

/// A point on a node's monotonic clock: the time since that clock's origin.
///
/// Cores receive it as `now`. It is unrelated to wall-clock time and is never sent to a peer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Instant(Duration);

impl Instant {
    /// The origin of the clock.
    pub const ORIGIN: Self = Self(Duration::ZERO);

    /// Returns the point `since_origin` after the clock's origin.
    #[inline]
    pub const fn from_origin(since_origin: Duration) -> Self {
        Self(since_origin)
    }

    /// Returns the duration since the clock's origin.
    #[inline]
    pub const fn since_origin(self) -> Duration {
        self.0
    }

    /// Returns the duration since `earlier`; zero if `earlier` is later.
    #[inline]
    pub const fn saturating_since(self, earlier: Self) -> Duration {
        self.0.saturating_sub(earlier.0)
    }
}

impl Add<Duration> for Instant {
    type Output = Self;

    #[inline]
    fn add(self, span: Duration) -> Self {
        Self(self.0.saturating_add(span))
    }
}

impl AddAssign<Duration> for Instant {
    fn add_assign(&mut self, span: Duration) {
        *self = *self + span;
    }
}

impl Sub<Duration> for Instant {
    type Output = Self;

    fn sub(self, span: Duration) -> Self {
        Self(self.0.saturating_sub(span))
    }
}

/// Milliseconds of the wall clock since the Unix epoch: expiry instants and clock readings.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct WallMillis(pub u64);

impl WallMillis {
    /// The last time that RFC 3339 can express: the end of the year 9999.
    const DATE_MAX: Self = Self(253_402_300_799_999);

    /// Formats the time as RFC 3339, to the millisecond.
    pub fn rfc3339_millis(self) -> impl Display {
        humantime::format_rfc3339_millis(UNIX_EPOCH + self.since_epoch())
    }

    /// Formats the time as RFC 3339, to the second.
    pub fn rfc3339_seconds(self) -> impl Display {
        humantime::format_rfc3339_seconds(UNIX_EPOCH + self.since_epoch())
    }

    fn since_epoch(self) -> Duration {
        Duration::from_millis(self.min(Self::DATE_MAX).0)
    }

    /// Adds `millis`, saturating at the largest representable time.
    #[must_use]
    #[inline]
    pub const fn saturating_add(self, millis: u64) -> Self {
        Self(self.0.saturating_add(millis))
    }

    /// Returns the milliseconds since `earlier`; zero if `earlier` is later.
    #[inline]
    pub const fn saturating_since(self, earlier: Self) -> u64 {
        self.0.saturating_sub(earlier.0)
    }
}
