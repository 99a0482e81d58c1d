//! Configuration errors: each names its location, the value there, and what is expected.

use std::fmt;

use shoal_definition::fault::without_password;

/// Most errors that are printed.
const PROBLEMS_SHOWN_MAX: usize = 50;
/// Longest value that is quoted back, in characters.
const VALUE_CHARS_MAX: usize = 80;

/// Where a setting comes from.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SettingSource {
    /// A line of the file, counted from 1.
    File {
        /// The file as it was named.
        file: String,
        /// The line.
        line: usize,
        /// The key there.
        path: String,
    },
    /// A flag.
    Flag(&'static str),
    /// An environment variable.
    Variable(&'static str),
    /// Not set anywhere: the default applies, or the key is missing.
    Unset {
        /// The key.
        path: &'static str,
    },
}

impl fmt::Display for SettingSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::File { file, line, path } => write!(f, "{file}:{line}: {path}"),
            Self::Flag(flag) => write!(f, "--{flag}"),
            Self::Variable(variable) => f.write_str(variable),
            Self::Unset { path } => f.write_str(path),
        }
    }
}

impl SettingSource {
    /// The error message for an invalid value.
    pub(super) fn invalid_value(&self, value: &str, expected: impl fmt::Display) -> String {
        format!("{self} is {}; expected {expected}", quote_value(value))
    }
}

/// A value, quoted and truncated to a readable length; one that is clearly a secret is not shown.
fn quote_value(value: &str) -> String {
    if value.contains("-----BEGIN ") {
        return format!("a text of {} characters, not shown: it has a PEM section", value.len());
    }
    let value = &without_password(value);
    if value.chars().count() <= VALUE_CHARS_MAX {
        return format!("{value:?}");
    }
    let shortened: String = value.chars().take(VALUE_CHARS_MAX).collect();
    format!("{shortened:?}…")
}

/// Every fault of a configuration.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub struct ConfigErrors(pub Vec<String>);

impl fmt::Display for ConfigErrors {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0.len() {
            1 => writeln!(f, "the configuration has an error:")?,
            count => writeln!(f, "the configuration has {count} errors:")?,
        }
        for problem in self.0.iter().take(PROBLEMS_SHOWN_MAX) {
            writeln!(f, "  {problem}")?;
        }
        if let Some(more) = self.0.len().checked_sub(PROBLEMS_SHOWN_MAX).filter(|more| *more > 0) {
            writeln!(f, "  and {more} more")?;
        }
        Ok(())
    }
}
