//! The logging macros of the internal crates: those of `tracing`, with targets below `chickadee::`.
//!
//! Operators and embedding programs filter the log by targets such as `chickadee::peer`. The
//! default target of `tracing` begins with the name of the crate, which such a filter would miss.

#[doc(hidden)]
pub use tracing;

pub use crate::{
    log_debug as debug, log_error as error, log_info as info, log_trace as trace, log_warn as warn,
};

const ROOT: &str = "chickadee";

/// The log target of a module, computed at compile time.
#[derive(Debug)]
pub struct Target {
    /// A longer target fails to compile.
    bytes: [u8; 80],
    length: usize,
}

impl Target {
    /// Returns the target for the path of a module of an internal crate.
    pub const fn of(module: &str) -> Self {
        let path = module.split_at(ROOT.len() + "_".len()).1;
        Self { bytes: [0; _], length: 0 }.with(ROOT).with("::").with(path)
    }

    /// Returns the target as text.
    pub const fn as_str(&self) -> &str {
        match str::from_utf8(self.bytes.split_at(self.length).0) {
            Ok(text) => text,
            Err(_) => unreachable!(),
        }
    }

    const fn with(mut self, text: &str) -> Self {
        let free = self.bytes.split_at_mut(self.length).1;
        free.split_at_mut(text.len()).0.copy_from_slice(text.as_bytes());
        self.length += text.len();
        self
    }
}

/// Calls a macro of `tracing`, with the module's [`Target`] unless the event names another.
#[macro_export]
macro_rules! log_event {
    ($level:ident, target: $($event:tt)+) => {
        $crate::log::tracing::$level!(target: $($event)+)
    };
    ($level:ident, $($event:tt)+) => {{
        const MODULE_TARGET: &str = $crate::log::Target::of(module_path!()).as_str();
        $crate::log::tracing::$level!(target: MODULE_TARGET, $($event)+)
    }};
}

/// Logs an event at the level `TRACE`.
#[macro_export]
macro_rules! log_trace {
    ($($event:tt)+) => { $crate::log_event!(trace, $($event)+) };
}

/// Logs an event at the level `DEBUG`.
#[macro_export]
macro_rules! log_debug {
    ($($event:tt)+) => { $crate::log_event!(debug, $($event)+) };
}

/// Logs an event at the level `INFO`.
#[macro_export]
macro_rules! log_info {
    ($($event:tt)+) => { $crate::log_event!(info, $($event)+) };
}

/// Logs an event at the level `WARN`.
#[macro_export]
macro_rules! log_warn {
    ($($event:tt)+) => { $crate::log_event!(warn, $($event)+) };
}

/// Logs an event at the level `ERROR`.
#[macro_export]
macro_rules! log_error {
    ($($event:tt)+) => { $crate::log_event!(error, $($event)+) };
}

#[cfg(test)]
mod tests {
    use super::Target;

    #[test]
    fn targets_do_not_show_the_crates() {
        for (module, target) in [
            ("chickadee_peer", "chickadee::peer"),
            ("chickadee_peer::quic::lane", "chickadee::peer::quic::lane"),
        ] {
            assert_eq!(Target::of(module).as_str(), target);
        }
    }
}
