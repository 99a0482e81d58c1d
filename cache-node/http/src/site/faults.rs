//! Collects all errors in a site's settings, so that they are reported at once.

use super::SiteError;
use crate::options::InvalidSetting;

/// What is wrong with the settings of one site.
#[derive(Default)]
pub(super) struct SiteErrors {
    pub(super) site: String,
    pub(super) errors: Vec<SiteError>,
}

impl SiteErrors {
    /// Returns the validated value, or records the error and returns the default.
    pub(super) fn unwrap_or_record<T: Default>(
        &mut self,
        field: &'static str,
        read: Result<T, InvalidSetting>,
    ) -> T {
        read.unwrap_or_else(|(value, remedy)| {
            self.add(field, value, remedy);
            T::default()
        })
    }

    /// Records an invalid value of a field, and what to write instead.
    pub(super) fn add(&mut self, field: &'static str, value: impl ToString, remedy: &'static str) {
        let site = self.site.clone();
        self.errors.push(SiteError { site, field, value: value.to_string(), remedy });
    }
}
