//! PURE. A site's own pages for the errors that Shoal generates.
//!
//! The pages are part of the site, not files or URLs: they are needed when the origin is down, and
//! must be the same on every node. They contain nothing of the request, so nothing needs escaping.

use std::collections::BTreeMap;

use http::StatusCode;

use super::errors::SiteErrors;
use super::site_config::SiteConfig;

/// Checks that every key is an error status or a class, and that every page is HTML.
pub(crate) fn check_error_pages(pages: &BTreeMap<String, String>, faults: &mut SiteErrors) {
    const STATUS: &str = "write a status from 400 to 599, \"4xx\" or \"5xx\"";
    const PAGE: &str = "write the page's HTML itself, not a file name or a URL";
    for (key, page) in pages {
        let status = StatusCode::from_bytes(key.as_bytes());
        if !matches!(key.as_str(), "4xx" | "5xx") && status.ok().and_then(find_class).is_none() {
            faults.add("error_pages", key, STATUS);
        } else if !page.contains('<') {
            faults.add("error_pages", format!("{key} = {page}"), PAGE);
        }
    }
}

fn find_class(status: StatusCode) -> Option<&'static str> {
    match status.as_u16() {
        400..500 => Some("4xx"),
        500..600 => Some("5xx"),
        _ => None,
    }
}

impl SiteConfig {
    /// The HTML for an error that Shoal generates: the page of its status, or else of its class.
    pub fn find_error_page(&self, status: StatusCode) -> Option<&str> {
        let class = find_class(status)?;
        let pages = &self.error_pages;
        pages.get(status.as_str()).or_else(|| pages.get(class)).map(String::as_str)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::site::Sites;

    fn parse_site(keys: &str) -> SiteConfig {
        toml::from_str(&format!("name = 'a'\nhosts = ['*']\norigin = 'http://o.test'\n{keys}"))
            .unwrap()
    }

    #[test]
    fn a_status_takes_precedence_over_its_class() {
        let site = parse_site("error_pages = { 5xx = '<p>down', 503 = '<p>busy' }");
        let find = |status| site.find_error_page(StatusCode::from_u16(status).unwrap());
        assert_eq!([502, 503, 403, 308].map(find), [Some("<p>down"), Some("<p>busy"), None, None]);
    }

    #[test]
    fn other_statuses_and_file_names_are_refused() {
        let read = |pages: &str| Sites::new(vec![parse_site(&format!("error_pages.{pages}"))]);
        assert!(read("4xx = '<p>no'").is_ok() && read("599 = '<p>no'").is_ok());
        for pages in ["200 = '<p>'", "600 = '<p>'", "3xx = '<p>'", "502 = '/50x.html'", "502 = ''"]
        {
            assert!(read(pages).is_err(), "{pages}");
        }
    }

    #[test]
    fn a_site_without_pages_is_readable_by_earlier_versions() {
        assert!(serde_json::to_value(parse_site("")).unwrap().get("error_pages").is_none());
    }
}
