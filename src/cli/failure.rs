//! The failures of verbs (the program's subcommands), and their exit codes.

/// The exit code for wrong arguments or settings.
pub(super) const USAGE: u8 = 2;

/// The meaning of each exit code of [`Failure::code`].
pub(super) const EXIT_CODES: &[(&str, &str)] = &[
    ("0", "Done."),
    ("1", "The operation failed, or the inspected node is unhealthy."),
    ("2", "Wrong arguments or settings."),
    ("3", "No node answers at the address."),
    ("4", "The operation timed out."),
    ("128+N", "Signal N ended the verb early. For serve and import, that is the second signal."),
];

/// The reason why a verb ended early or failed.
#[derive(Debug)]
pub(super) enum Failure {
    /// The verb failed, or the inspected node is unhealthy.
    Failed(String),
    /// Like `Failed`, but the output already explains it.
    Unhealthy,
    /// Wrong arguments or settings.
    Usage(String),
    /// No node answers at the address.
    Unreachable(String),
    /// The verb timed out.
    TimedOut(String),
    /// The reader of stdout has closed it. This is not reported as an error.
    OutputClosed,
    /// The signal with this number ended the verb early. For `serve` and `import` it is the second
    /// signal, because the first one begins an orderly stop.
    Signal(u8),
}

impl Failure {
    /// Returns the exit code.
    pub(super) const fn code(&self) -> u8 {
        match self {
            Self::Failed(_) | Self::Unhealthy => 1,
            Self::Usage(_) => USAGE,
            Self::Unreachable(_) => 3,
            Self::TimedOut(_) => 4,
            Self::OutputClosed => 0,
            Self::Signal(number) => 128 + *number,
        }
    }

    /// Returns the message for stderr, if there is one.
    pub(super) fn message(&self) -> Option<&str> {
        match self {
            Self::Failed(text)
            | Self::Usage(text)
            | Self::Unreachable(text)
            | Self::TimedOut(text) => Some(text),
            Self::Unhealthy | Self::OutputClosed | Self::Signal(_) => None,
        }
    }
}
