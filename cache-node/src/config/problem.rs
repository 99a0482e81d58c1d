//! Configuration errors: each names its location, the value there, and what is expected.

use std::fmt;

use shoal_http::config::errors::SiteError;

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

/// A value, quoted and cut to a readable length; one that is clearly a secret is not shown.
fn quote_value(value: &str) -> String {
    if value.contains("-----BEGIN ") {
        return format!("a text of {} characters, not shown: it has a PEM section", value.len());
    }
    let value = &without_password(value);
    if value.chars().count() <= VALUE_CHARS_MAX {
        return format!("{value:?}");
    }
    let cut: String = value.chars().take(VALUE_CHARS_MAX).collect();
    format!("{cut:?}…")
}

/// Masks the user name and password in a URL.
pub(super) fn without_password(value: &str) -> String {
    let Some((scheme, rest)) = value.split_once("://") else { return value.to_owned() };
    let host = rest.split(['/', '?', '#']).next().unwrap_or_default();
    match host.rfind('@') {
        Some(at) => format!("{scheme}://(not shown){}", &rest[at..]),
        None => value.to_owned(),
    }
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

/// An error in a site's definition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SiteFault {
    /// The key.
    pub field: String,
    /// Its value, or the part of it that is wrong.
    pub value: String,
    /// What to write instead.
    pub remedy: String,
}

impl SiteFault {
    pub(super) fn new(field: &str, value: impl ToString, remedy: impl Into<String>) -> Self {
        Self { field: field.to_owned(), value: value.to_string(), remedy: remedy.into() }
    }
}

impl From<SiteError> for SiteFault {
    fn from(error: SiteError) -> Self {
        Self::new(error.field, without_password(&error.value), error.remedy)
    }
}
