//! PURE. The settings for web sites: which paths are files, what browsers are told, and the pages that
//! make a bucket a site.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::amounts;
use super::cache_options::TTL_S_MAX;
use super::errors::{InvalidSetting, SiteErrors};
use super::lists::{LIST_MAX, read_list};
use super::path_patterns::{read_extensions, read_path_pattern};
use crate::uri::pattern::PathPattern;

/// Longest name or path in `pages`, in bytes.
const PAGE_NAME_BYTES_MAX: usize = 256;

/// The styles, scripts, images and downloads of a site. Logged-in users share those that anonymous
/// clients get too.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields, default)]
pub struct FilesConfig {
    /// The extensions of files, such as `css`, in any folder and letter case.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub extensions: Vec<String>,
    /// Further paths of files; `*` matches any text.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub paths: Vec<String>,
    /// Lifetime of a style, script, font, image or film if the origin states none. Downloads get `ttl.default_s`.
    #[serde(skip_serializing_if = "Option::is_none", deserialize_with = "amounts::seconds")]
    pub default_s: Option<u64>,
    /// Lifetime of a style, script or font that has `Last-Modified`, and `no-cache` or `max-age=0`.
    #[serde(skip_serializing_if = "Option::is_none", deserialize_with = "amounts::seconds")]
    pub no_cache_s: Option<u64>,
}

impl FilesConfig {
    /// Whether the site tells files from pages.
    pub fn is_enabled(&self) -> bool {
        !self.extensions.is_empty() || !self.paths.is_empty()
    }

    /// Validates the table, and returns the paths of files.
    pub(crate) fn read(&self) -> Result<Vec<PathPattern>, InvalidSetting> {
        const WRITE: &str = "write at most 64 paths that begin with '/' or '*', without a query";
        check_seconds([self.default_s, self.no_cache_s])?;
        if !self.is_enabled() && *self != Self::default() {
            return Err(("a lifetime".to_owned(), "name the files in extensions or paths"));
        }
        let read = |glob: &str| read_path_pattern(None, Some(glob)).ok();
        let mut patterns = read_list(&self.paths, LIST_MAX, "paths", WRITE, read)?;
        if !self.extensions.is_empty() {
            patterns.insert(0, read_extensions(None, &self.extensions)?);
        }
        Ok(patterns)
    }
}

/// The `max-age` that browsers get if the origin sends neither `Cache-Control` nor `Expires`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields, default)]
pub struct BrowserTtlConfig {
    /// For the paths of `files`.
    #[serde(skip_serializing_if = "Option::is_none", deserialize_with = "amounts::seconds")]
    pub files_s: Option<u64>,
    /// For all other paths.
    #[serde(skip_serializing_if = "Option::is_none", deserialize_with = "amounts::seconds")]
    pub pages_s: Option<u64>,
}

impl BrowserTtlConfig {
    pub(crate) fn check(self, faults: &mut SiteErrors) {
        faults.unwrap_or_record("browser_ttl", check_seconds([self.files_s, self.pages_s]));
    }
}

fn check_seconds(values: [Option<u64>; 2]) -> Result<(), InvalidSetting> {
    match values.into_iter().flatten().find(|seconds| *seconds > TTL_S_MAX) {
        Some(seconds) => Err((seconds.to_string(), "write at most 316224000 seconds, ten years")),
        None => Ok(()),
    }
}

/// The pages that answer for paths which the origin does not have.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, JsonSchema, Serialize)]
#[serde(deny_unknown_fields, default)]
pub struct PagesConfig {
    /// The file that stands for a folder in a bucket, such as `index.html`; `""` for none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub index: Option<String>,
    /// The page for all unknown paths except those of `files`, such as `/index.html`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fallback: Option<String>,
}

impl PagesConfig {
    pub(crate) fn check(&self, faults: &mut SiteErrors) {
        const INDEX: &str = "write index as a file name of letters, digits, '-', '_' and '.', such \
                             as \"index.html\"";
        const FALLBACK: &str = "write fallback as a path of letters, digits, '-', '_' and '.', such \
                                as \"/index.html\"";
        let is_name = |name: &str| {
            name.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c))
                && name.contains(|c| c != '.')
        };
        let is_path =
            |path: &str| path.strip_prefix('/').is_some_and(|it| it.split('/').all(is_name));
        let index = self.index.as_deref().filter(|name| !name.is_empty());
        if let Some(name) = index.filter(|it| it.len() > PAGE_NAME_BYTES_MAX || !is_name(it)) {
            faults.add("pages", name, INDEX);
        }
        let fallback = self.fallback.as_deref();
        if let Some(path) = fallback.filter(|it| it.len() > PAGE_NAME_BYTES_MAX || !is_path(it)) {
            faults.add("pages", path, FALLBACK);
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::site::Sites;

    #[test]
    fn invalid_settings_are_refused() {
        for keys in [
            "files.extensions = ['.css']",
            "files.paths = ['a.php']",
            "files.default_s = 60",
            "browser_ttl.files_s = 999999999",
            "pages.index = '../a'",
            "pages.fallback = 'index.html'",
            "pages.fallback = '/../a'",
        ] {
            let text = format!("name = 'a'\nhosts = ['a']\norigin = 'http://o'\n{keys}");
            assert!(Sites::new(vec![toml::from_str(&text).unwrap()]).is_err(), "{keys}");
        }
    }
}
