//! The flags of commands that take names of content, and `shoal prefetch --dry-run`.
//!
//! Invariant: a login is never a command-line argument, and no message shows any part of it.

use std::path::PathBuf;

use clap::Args;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use shoal_base::secrets::SecretFile;
use shoal_base::text::suggest::nearest;
use shoal_http::names::{ContentName, NAME_PREFIXES, NAMES_MAX, NameSpec, is_name};
use shoal_proto::units::format_size;

use super::exit::CliError;
use super::list::UrlList;
use super::output::{Column, format_count, format_table, or_dash};

/// What to select of a name, and how to read it.
#[derive(Clone, Debug, Default, Args)]
pub(super) struct NameArgs {
    /// An image's platform, such as linux/arm64, or all; can be repeated
    #[arg(long, value_name = "PLATFORM", value_delimiter = ',')]
    platform: Vec<String>,
    /// Only the files of a model, dataset, bucket or sitemap that match; can be repeated
    #[arg(long, value_name = "GLOB")]
    include: Vec<String>,
    /// Leave out the files that match; can be repeated
    #[arg(long, value_name = "GLOB")]
    exclude: Vec<String>,
    /// A file with USER:PASSWORD, KEY_ID:SECRET_KEY or a token, for private content
    #[arg(long, value_name = "FILE")]
    login_file: Option<PathBuf>,
    /// The bucket's region, for a login with an access key [default: the site's]
    #[arg(long, value_name = "REGION", requires = "login_file")]
    region: Option<String>,
}

impl NameArgs {
    /// A name with these options, as control calls take it.
    pub(super) fn spec(&self, name: &str, site: Option<&str>) -> Value {
        json!(NameSpec {
            name: name.to_owned(),
            site: site.map(str::to_owned),
            platforms: self.platform.clone(),
            include: self.include.clone(),
            exclude: self.exclude.clone(),
        })
    }

    /// Whether a flag selects platforms or files.
    pub(super) fn selects(&self) -> bool {
        self.platform.len() + self.include.len() + self.exclude.len() > 0
    }

    /// The login as control calls take it, if there is one. An access key may have a session token
    /// after a second colon.
    pub(super) fn login(&self) -> Result<Option<Value>, CliError> {
        let Some(path) = &self.login_file else { return Ok(None) };
        // The value may be the login itself, so the message does not repeat it.
        if matches!(path.try_exists(), Ok(false)) {
            return Err(CliError::usage(
                "--login-file: no such file; write the login into a file, and give its path",
            ));
        }
        let file = SecretFile::read(path)
            .map_err(|error| CliError::usage(format!("--login-file: {error}")))?;
        let text = String::from_utf8_lossy(file.bytes());
        let text = text.trim();
        // Docker's config.json may have the passwords of other registries.
        if text.is_empty() || text.starts_with('{') || text.contains('\n') {
            return Err(CliError::usage(format!(
                "--login-file {}: write one line with USER:PASSWORD, KEY_ID:SECRET_KEY or a token",
                path.display()
            )));
        }
        Ok(Some(match text.split_once(':') {
            Some((user, password)) => {
                json!({ "user": user, "password": password, "region": self.region })
            }
            None => json!({ "token": text }),
        }))
    }
}

/// Whether a list has an entry that is not a plain URL.
pub(super) fn has_names(list: &UrlList) -> bool {
    list.entries.iter().any(|entry| is_name(&entry.url))
}

/// Checks every entry, and that a list with names fits into one call. That call resolves all names
/// before it acts on any.
pub(super) fn check_list(
    list: &UrlList,
    find_url_fault: impl Fn(&str) -> Option<String>,
) -> Result<(), CliError> {
    let count = list.entries.len();
    if count > NAMES_MAX && has_names(list) {
        return Err(CliError::usage(format!(
            "the list has {count} entries, and a list with names may have {NAMES_MAX}; divide it"
        )));
    }
    list.check(|text| {
        if is_name(text) {
            ContentName::parse(text).err().map(|error| error.to_string())
        } else {
            find_url_fault(text).map(|fault| match guess_name(text) {
                Some(name) => format!("{fault}; did you mean {name}?"),
                None => fault,
            })
        }
    })
}

/// Suggests the intended name for a misspelt prefix, or for an image without a prefix.
fn guess_name(text: &str) -> Option<String> {
    let corrected = text.split_once(':').and_then(|(kind, rest)| {
        let kinds = NAME_PREFIXES.iter().filter_map(|prefix| prefix.strip_suffix(':'));
        Some(format!("{}:{rest}", nearest(kind, kinds)?))
    });
    let mut guesses = corrected.into_iter().chain([format!("image:{text}")]);
    guesses.find(|name| ContentName::parse(name).is_ok())
}

/// What `shoal prefetch --dry-run --json` prints, and `POST /v1/names/expand` returns.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
pub(super) struct ExpansionReport {
    /// One per name, in the order given.
    names: Vec<ExpandedName>,
}

/// What a name stands for.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
struct ExpandedName {
    /// The name in its canonical spelling.
    name: String,
    /// The site that serves it.
    site: String,
    /// The digest of an image, or the commit of a model or dataset.
    resolved: Option<String>,
    /// Number of requests.
    objects: u64,
    /// The sum of the sizes that are known.
    bytes: u64,
    /// Number of objects whose size is known only after they are fetched.
    #[serde(rename = "unsized")]
    without_size: u64,
    /// Entries of a sitemap that are on other hosts.
    skipped: u64,
    /// Entries of a sitemap that are invalid, or are sitemaps that cannot be read.
    #[serde(default)]
    invalid: u64,
    /// The requests, at most 10,000 per call.
    requests: Vec<ExpandedRequest>,
}

/// One request of a name.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
struct ExpandedRequest {
    /// The URL.
    url: String,
    /// The size, if it is known.
    bytes: Option<u64>,
}

impl ExpansionReport {
    pub(super) fn add(&mut self, other: Self) {
        self.names.extend(other.names);
    }

    pub(super) fn text(&self) -> String {
        self.names.iter().map(ExpandedName::text).collect::<Vec<_>>().join("\n")
    }
}

impl ExpandedName {
    fn text(&self) -> String {
        let columns: &[Column<'_, ExpandedRequest>] = &[
            (">size", &|request| or_dash(request.bytes.map(format_size))),
            ("url", &|request| request.url.clone()),
        ];
        let note = |count: u64, what: &str| match count {
            0 => String::new(),
            count => format!(", {count} {what}"),
        };
        format!(
            "{}{}{}: {}, {}{}{}{}{}\n",
            format_table(&self.requests, columns),
            self.name,
            self.resolved.as_ref().map(|it| format!(" is {it}")).unwrap_or_default(),
            format_count(self.objects, "object"),
            format_size(self.bytes),
            note(self.without_size, "of unknown size"),
            note(self.objects.saturating_sub(self.requests.len() as u64), "not listed"),
            note(self.skipped, "on other hosts left out"),
            note(self.invalid, "invalid"),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn misspelt_and_missing_prefixes_are_guessed() {
        for (text, meant) in [
            ("imgae:nginx:1.27", Some("image:nginx:1.27")),
            ("modle:org/name", Some("model:org/name")),
            ("nginx:1.27", Some("image:nginx:1.27")),
            ("two words", None),
        ] {
            assert_eq!(guess_name(text).as_deref(), meant, "{text}");
        }
    }
}
