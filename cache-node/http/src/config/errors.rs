//! Collects all errors in a site's settings, so that they are reported at once.

/// An invalid value, and what to write instead.
pub(crate) type InvalidSetting = (String, &'static str);

/// A key with its table, such as `cookies.keep`, and what is wrong with it.
pub(crate) type InvalidKey = (&'static str, InvalidSetting);

/// What is wrong with the settings of one site.
#[derive(Default)]
pub(crate) struct SiteErrors {
    pub(crate) site: String,
    pub(crate) errors: Vec<SiteError>,
}

impl SiteErrors {
    /// Returns the validated value, or records the error and returns the default.
    pub(crate) fn unwrap_or_record<T: Default>(
        &mut self,
        field: &'static str,
        read: Result<T, InvalidSetting>,
    ) -> T {
        read.unwrap_or_else(|(value, remedy)| {
            self.add(field, value, remedy);
            T::default()
        })
    }

    /// As [`SiteErrors::unwrap_or_record`], for a table whose errors name one of its keys.
    pub(crate) fn unwrap_or_record_key<T: Default>(&mut self, read: Result<T, InvalidKey>) -> T {
        read.unwrap_or_else(|(field, invalid)| self.unwrap_or_record(field, Err(invalid)))
    }

    /// Records an invalid value of a field, and what to write instead.
    pub(crate) fn add(&mut self, field: &'static str, value: impl ToString, remedy: &'static str) {
        let site = self.site.clone();
        self.errors.push(SiteError { site, field, value: value.to_string(), remedy });
    }
}

/// An invalid setting of a site.
#[derive(Clone, Debug, thiserror::Error, PartialEq, Eq)]
#[error("site {site:?}: {field} = {value:?}: {remedy}")]
pub struct SiteError {
    /// The site's configured name.
    pub site: String,
    /// The field, such as `hosts` or `compress.types`.
    pub field: &'static str,
    /// The value, or its invalid part.
    pub value: String,
    /// What to write instead.
    pub remedy: &'static str,
}
