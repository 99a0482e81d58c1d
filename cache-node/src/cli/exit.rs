//! Exit codes, and the failures behind them.

use std::error::Error;

/// The command succeeded.
pub const OK: u8 = 0;
/// Something failed while running.
pub const FAILED: u8 = 1;
/// The command line or the configuration is wrong: `EX_USAGE` of BSD's `sysexits.h`.
pub const USAGE: u8 = 64;

/// Why a command failed: the message, and the exit code.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CliError {
    text: String,
    code: u8,
}

impl CliError {
    /// Something failed while running.
    pub fn run(error: impl ToString) -> Self {
        Self { text: error.to_string(), code: FAILED }
    }

    /// The command line or the configuration is wrong.
    pub fn usage(error: impl ToString) -> Self {
        Self { text: error.to_string(), code: USAGE }
    }

    /// The message, with a line end.
    pub fn text(&self) -> String {
        format!("{}\n", self.text.trim_end())
    }

    /// The exit code.
    pub fn code(&self) -> u8 {
        self.code
    }
}

impl<E: Error> From<E> for CliError {
    fn from(error: E) -> Self {
        Self::run(error)
    }
}
