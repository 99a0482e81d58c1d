//! Raw settings by key, from three layers: flags override variables, and variables override the
//! file. Their readers parse and validate them.

use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;

use super::keys::{Key, by_path};
use super::problem::SettingSource;

/// A value as it was written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SettingValue {
    /// A string, a number or a boolean.
    Text(String),
    /// An array in the file.
    List(Vec<String>),
    /// A table in the file, which is never a valid value.
    Table,
}

impl fmt::Display for SettingValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Text(text) => f.write_str(text),
            Self::List(items) => write!(f, "[{}]", items.join(", ")),
            Self::Table => f.write_str("a table"),
        }
    }
}

/// A value and where it was written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Setting {
    /// The value.
    pub value: SettingValue,
    /// Where it was written.
    pub source: SettingSource,
}

/// All settings that were written, by key.
#[derive(Clone, Debug, Default)]
pub struct Settings(BTreeMap<&'static str, Setting>);

impl Settings {
    /// Sets `key`, overriding a lower layer's setting.
    pub fn set(&mut self, key: &Key, setting: Setting) {
        self.0.insert(key.path, setting);
    }

    /// Overrides these settings with those of a higher layer.
    pub fn overlay(&mut self, overrides: Self) {
        self.0.extend(overrides.0);
    }

    /// The setting at `path`, if it is set.
    pub fn get(&self, path: &'static str) -> Option<&Setting> {
        self.0.get(path)
    }

    /// The keys that were given as flags.
    pub(super) fn flags(&self) -> impl Iterator<Item = &'static str> {
        let flags = self.0.iter().filter(|(_, set)| matches!(set.source, SettingSource::Flag(_)));
        flags.map(|(path, _)| *path)
    }
}

/// Parses settings into typed values and collects all errors. A missing or invalid value is
/// replaced by its type's default, so the result is valid only if there are no problems.
pub(super) struct SettingsReader<'a> {
    pub(super) settings: &'a Settings,
    /// The folder of the configuration file.
    pub(super) folder: &'a Path,
    pub(super) problems: &'a mut Vec<String>,
}

impl<'a> SettingsReader<'a> {
    /// The value at `path`, or its default; `None` if there is neither. A value that `read` refuses
    /// is reported.
    pub(super) fn optional<T>(
        &mut self,
        path: &'static str,
        expected: &str,
        read: impl FnOnce(&str) -> Option<T>,
    ) -> Option<T> {
        let Some(setting) = self.settings.get(path) else {
            return by_path(path)
                .filter(|key| !key.default.is_empty())
                .and_then(|key| read(key.default));
        };
        let value = match &setting.value {
            SettingValue::Text(text) => read(text),
            SettingValue::List(_) | SettingValue::Table => None,
        };
        if value.is_none() {
            // The user may have written a secret instead of its file's path.
            let is_file = by_path(path).is_some_and(|key| key.value == "FILE");
            let text = setting.value.to_string();
            let lacks_unit = by_path(path).is_some_and(|key| key.value == "DURATION")
                && text.parse::<u64>().is_ok_and(|number| number > 0);
            let unit = if lacks_unit { format!(", with a unit: {text}s") } else { String::new() };
            if is_file {
                self.report(path, &format!("is invalid; expected {expected}"))
            } else {
                self.report_invalid(path, &text, &format!("{expected}{unit}"))
            }
        }
        value
    }

    /// As [`SettingsReader::optional`], for keys with a default.
    pub(super) fn value<T: Default>(
        &mut self,
        path: &'static str,
        expected: &str,
        read: impl FnOnce(&str) -> Option<T>,
    ) -> T {
        self.optional(path, expected, read).unwrap_or_default()
    }

    /// As [`SettingsReader::optional`], but also reports a missing value.
    pub(super) fn required<T>(
        &mut self,
        path: &'static str,
        expected: &str,
        read: impl FnOnce(&str) -> Option<T>,
    ) -> Option<T> {
        if !self.is_set(path) {
            self.report_missing(path, expected);
        }
        self.optional(path, expected, read)
    }

    /// The items at `path`, from an array or a comma-separated string; each is checked by `read`.
    pub(super) fn list<T>(
        &mut self,
        path: &'static str,
        expected: &str,
        read: impl Fn(&str) -> Option<T>,
    ) -> Vec<T> {
        let items: Vec<&'a str> = match self.settings.get(path).map(|setting| &setting.value) {
            None => Vec::new(),
            Some(SettingValue::Text(text)) => text.split(',').map(str::trim).collect(),
            Some(SettingValue::List(items)) => items.iter().map(String::as_str).collect(),
            Some(SettingValue::Table) => vec!["a table"],
        };
        let mut values = Vec::new();
        for item in items.into_iter().filter(|item| !item.is_empty()) {
            match read(item) {
                Some(value) => values.push(value),
                None => self.report_invalid(path, item, expected),
            }
        }
        values
    }

    pub(super) fn is_set(&self, path: &'static str) -> bool {
        self.settings.get(path).is_some()
    }

    /// Where `path` was set.
    pub(super) fn source(&self, path: &'static str) -> SettingSource {
        self.settings
            .get(path)
            .map_or(SettingSource::Unset { path }, |setting| setting.source.clone())
    }

    /// Reports that `path` must be set.
    pub(super) fn report_missing(&mut self, path: &'static str, expected: &str) {
        let ways = by_path(path).map_or_else(String::new, |key| {
            format!(" ({path} in the file, --{} or {})", key.flag, key.variable)
        });
        self.problems.push(format!("{path} is missing{ways}; expected {expected}"));
    }

    /// Reports an error in the setting at `path`.
    pub(super) fn report(&mut self, path: &'static str, what: &str) {
        let source = self.source(path);
        self.problems.push(format!("{source} {what}"));
    }

    /// Reports that the value at `path` is invalid.
    pub(super) fn report_invalid(&mut self, path: &'static str, value: &str, expected: &str) {
        self.problems.push(self.source(path).invalid_value(value, expected));
    }
}
