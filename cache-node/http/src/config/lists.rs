//! PURE. Parses the settings that are lists of names.

use http::{HeaderName, Method};

use super::errors::InvalidSetting;

/// Most entries of any list in a site.
pub(crate) const LIST_MAX: usize = 64;

/// Parses a list of at most `max` entries. For errors, `entries` names the entries and `remedy`
/// says what to write instead.
pub(crate) fn read_list<T>(
    list: &[String],
    max: usize,
    entries: &str,
    remedy: &'static str,
    read: impl Fn(&str) -> Option<T>,
) -> Result<Vec<T>, InvalidSetting> {
    if list.len() > max {
        return Err((format!("{} {entries}", list.len()), remedy));
    }
    list.iter().map(|entry| read(entry).ok_or_else(|| (entry.clone(), remedy))).collect()
}

pub(crate) fn header_name(name: &str) -> Option<HeaderName> {
    name.to_ascii_lowercase().parse().ok()
}

pub(crate) fn read_tags(names: &[String]) -> Result<Vec<HeaderName>, InvalidSetting> {
    read_list(names, 8, "names", "write at most 8 names of response headers", header_name)
}

pub(crate) fn read_methods(names: &[String]) -> Result<Vec<Method>, InvalidSetting> {
    const WRITE: &str = "write methods such as \"GET\", at most 64; CONNECT and TRACE are refused";
    read_list(names, LIST_MAX, "methods", WRITE, |name| {
        // Methods are case-sensitive, and all common ones are in upper case.
        let method = name.trim().to_ascii_uppercase().parse().ok();
        method.filter(|method| ![Method::CONNECT, Method::TRACE].contains(method))
    })
}
