//! Errors in a site's definition. They never show a password.

use shoal_http::config::errors::SiteError;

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

/// Masks the user name and password in a URL.
pub fn without_password(value: &str) -> String {
    let Some((scheme, rest)) = value.split_once("://") else { return value.to_owned() };
    let host = rest.split(['/', '?', '#']).next().unwrap_or_default();
    match host.rfind('@') {
        Some(at) => format!("{scheme}://(not shown){}", &rest[at..]),
        None => value.to_owned(),
    }
}
