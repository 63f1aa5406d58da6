//! Expiry arguments: `EX`, `PX`, `EXAT`, `PXAT`, and those of the `EXPIRE` family.

#![warn(clippy::indexing_slicing, clippy::arithmetic_side_effects)]

use chickadee_base::types::WallMillis;

use crate::error::CommandError;
use crate::number::parse_integer;

/// The unit and origin of an expiry argument.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Expiry {
    /// Seconds from now.
    Seconds,
    /// Milliseconds from now.
    Millis,
    /// Seconds since the Unix epoch.
    SecondsAt,
    /// Milliseconds since the Unix epoch.
    MillisAt,
}

impl Expiry {
    /// Returns the unit for an option of `SET` or `GETEX`.
    pub(super) fn named(option: &[u8]) -> Option<Self> {
        [
            ("EX", Self::Seconds),
            ("PX", Self::Millis),
            ("EXAT", Self::SecondsAt),
            ("PXAT", Self::MillisAt),
        ]
        .into_iter()
        .find_map(|(name, unit)| option.eq_ignore_ascii_case(name.as_bytes()).then_some(unit))
    }

    const fn in_seconds(self) -> bool {
        matches!(self, Self::Seconds | Self::SecondsAt)
    }

    /// Returns the origin that the number counts from, in Unix milliseconds.
    fn base(self, now: WallMillis) -> i64 {
        match self {
            Self::Seconds | Self::Millis => i64::try_from(now.0).unwrap_or(i64::MAX),
            Self::SecondsAt | Self::MillisAt => 0,
        }
    }

    /// Converts a number to Unix milliseconds, which may be negative. Returns `None` on overflow.
    pub(super) fn instant(self, number: i64, now: WallMillis) -> Option<i64> {
        let millis = if self.in_seconds() { number.checked_mul(1000)? } else { number };
        millis.checked_add(self.base(now))
    }
}

/// An unvalidated expiry argument of `SET`, `SETEX` or `GETEX`.
#[derive(Clone, Copy, Debug)]
pub(super) struct ExpiryArgument<'a> {
    /// The unit of the number.
    pub(super) unit: Expiry,
    /// The number, unparsed.
    pub(super) text: &'a [u8],
}

impl ExpiryArgument<'_> {
    /// Returns whether the argument is valid regardless of when the command runs. A relative expiry
    /// overflows more easily at a later time, so it is checked at a time about a thousand years
    /// from now.
    pub(super) fn is_valid(self) -> bool {
        self.instant("", WallMillis(1 << 45)).is_ok()
    }

    /// Returns the expiry time. Zero and negative numbers are refused. The error names `command`.
    pub(super) fn instant(
        self,
        command: &'static str,
        now: WallMillis,
    ) -> Result<WallMillis, CommandError> {
        let refused = CommandError::InvalidExpire(command);
        let number = parse_integer(self.text)?;
        if number <= 0 {
            return Err(refused);
        }
        let instant = self.unit.instant(number, now).and_then(|at| u64::try_from(at).ok());
        instant.map(WallMillis).ok_or(refused)
    }
}
