//! PURE. Parses and prints the names of content.
//!
//! Invariants: a printed name parses to the same name. No part of an image's or a repository's
//! name can add a path segment or a query to a URL.

use std::fmt;

use super::name_error;
use crate::config::registry_routes::DOCKER_HUB;
use crate::keys::resolved_url::ResolveError;
use crate::message::digest::read_hex;

/// Longest name, in bytes.
const NAME_BYTES_MAX: usize = 8 * 1024;
/// Longest tag of an image, in bytes.
const TAG_BYTES_MAX: usize = 128;
/// How names other than plain URLs begin.
pub const NAME_PREFIXES: [&str; 7] =
    ["image:", "model:", "dataset:", "ollama:", "s3://", "hls:", "sitemap:"];

/// Whether `text` begins like a name that is not a plain URL.
pub fn is_name(text: &str) -> bool {
    NAME_PREFIXES.iter().any(|prefix| text.starts_with(prefix))
}

/// A parsed name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ContentName {
    /// One URL.
    Url(String),
    /// `image:[REGISTRY/]REPOSITORY[:TAG][@DIGEST]`
    Image(ImageReference),
    /// `model:NAME[@REVISION]` or `dataset:NAME[@REVISION]`
    Repository(HubRepository),
    /// `ollama:[USER/]MODEL[:TAG]`
    Ollama(OllamaModel),
    /// `s3://BUCKET/PREFIX`
    Prefix(BucketPrefix),
    /// `hls:URL`
    Playlist(String),
    /// `sitemap:URL`
    Sitemap(String),
}

/// An image, completed by Docker's rules.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ImageReference {
    /// The registry's host and port, in lower case.
    pub registry: String,
    /// The repository, with `library/` for Docker Hub's official images.
    pub repository: String,
    /// The tag, which is `latest` if the name has neither a tag nor a digest.
    pub tag: Option<String>,
    /// `sha256:HEX`. It takes precedence over the tag.
    pub digest: Option<String>,
}

/// A model or a dataset at a hub.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HubRepository {
    /// It is a dataset, not a model.
    pub is_dataset: bool,
    /// `OWNER/NAME`, or a name without an owner.
    pub id: String,
    /// A branch, a tag or a commit, if the name has one.
    pub revision: Option<String>,
}

/// A model of Ollama, completed by its rules. The site decides which registry has it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OllamaModel {
    /// `USER/MODEL`; the default user is `library`.
    pub repository: String,
    /// `latest` by default.
    pub tag: String,
}

/// The objects of a bucket whose keys begin with a prefix.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BucketPrefix {
    /// The bucket's name.
    pub bucket: String,
    /// The start of the keys, not encoded. It may be empty.
    pub prefix: String,
}

impl ContentName {
    /// Parses a name or a URL.
    ///
    /// # Errors
    /// When it has none of the forms of names.
    pub fn parse(text: &str) -> Result<Self, ResolveError> {
        if text.len() > NAME_BYTES_MAX {
            let remedy = format!("write at most {NAME_BYTES_MAX} bytes");
            return Err(name_error(format!("a name of {} bytes", text.len()), remedy));
        }
        if has_user(text) {
            // Not shown: it may contain a password.
            let remedy = "remove it, and give credentials with --login-file or login";
            return Err(name_error("a name has a user name", remedy));
        }
        let url = |url: &str| is_url(url).then(|| url.to_owned());
        let (name, form) = match text.split_once(':').unwrap_or_default() {
            ("image", rest) => (
                ImageReference::parse(rest).map(Self::Image),
                "image:[REGISTRY/]REPOSITORY[:TAG][@sha256:HEX], with the repository in lower case",
            ),
            (kind @ ("model" | "dataset"), rest) => (
                HubRepository::parse(rest, kind == "dataset").map(Self::Repository),
                "model:OWNER/NAME[@REVISION] or dataset:OWNER/NAME[@REVISION]",
            ),
            ("ollama", rest) => {
                (OllamaModel::parse(rest).map(Self::Ollama), "ollama:[USER/]MODEL[:TAG]")
            }
            ("s3", rest) => (BucketPrefix::parse(rest).map(Self::Prefix), "s3://BUCKET/PREFIX"),
            ("hls", rest) => (url(rest).map(Self::Playlist), "hls:http://HOST/PATH"),
            ("sitemap", rest) => (url(rest).map(Self::Sitemap), "sitemap:http://HOST/PATH"),
            _ => (
                url(text).map(Self::Url),
                "a URL, or a name that begins with image:, model:, dataset:, ollama:, s3://, hls: \
                 or sitemap:",
            ),
        };
        name.ok_or_else(|| {
            name_error(format!("{text:?} is an invalid name"), format!("write {form}"))
        })
    }
}

impl fmt::Display for ContentName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let after = |mark: char, component: &Option<String>| {
            component.as_ref().map(|component| format!("{mark}{component}")).unwrap_or_default()
        };
        match self {
            Self::Url(url) => f.write_str(url),
            Self::Image(ImageReference { registry, repository, tag, digest }) => {
                write!(f, "image:{registry}/{repository}{}{}", after(':', tag), after('@', digest))
            }
            Self::Repository(HubRepository { is_dataset, id, revision }) => {
                let kind = if *is_dataset { "dataset" } else { "model" };
                write!(f, "{kind}:{id}{}", after('@', revision))
            }
            Self::Ollama(OllamaModel { repository, tag }) => write!(f, "ollama:{repository}:{tag}"),
            Self::Prefix(BucketPrefix { bucket, prefix }) => write!(f, "s3://{bucket}/{prefix}"),
            Self::Playlist(url) => write!(f, "hls:{url}"),
            Self::Sitemap(url) => write!(f, "sitemap:{url}"),
        }
    }
}

impl ImageReference {
    fn parse(text: &str) -> Option<Self> {
        let (text, digest) = split_off(text, '@');
        let is_host = |first: &str| first.contains(['.', ':']) || first == "localhost";
        let named = text.split_once('/').filter(|(first, _)| is_host(first));
        let (registry, rest) = named.unwrap_or((DOCKER_HUB.0, text));
        let (repository, tag) = split_off(rest, ':');
        let is_lower = !repository.contains(|c: char| c.is_ascii_uppercase());
        let is_valid = is_word(&registry.replacen(':', "", 1))
            && is_lower
            && repository.split('/').all(is_word)
            && tag.is_none_or(|tag| is_word(tag) && tag.len() <= TAG_BYTES_MAX)
            && digest.is_none_or(is_digest);
        let registry = canonical_registry(registry);
        let is_official = registry == DOCKER_HUB.0 && !repository.contains('/');
        is_valid.then(|| Self {
            registry,
            repository: format!("{}{repository}", if is_official { "library/" } else { "" }),
            tag: tag.or(digest.is_none().then_some("latest")).map(str::to_owned),
            digest: digest.map(str::to_owned),
        })
    }
}

impl HubRepository {
    fn parse(text: &str, is_dataset: bool) -> Option<Self> {
        let (id, revision) = split_off(text, '@');
        let is_valid = id.split('/').count() <= 2
            && id.split('/').all(is_word)
            && revision.is_none_or(|revision| revision.split('/').all(is_word));
        let revision = revision.map(str::to_owned);
        is_valid.then(|| Self { is_dataset, id: id.to_owned(), revision })
    }
}

impl OllamaModel {
    fn parse(text: &str) -> Option<Self> {
        let (name, tag) = text.split_once(':').unwrap_or((text, "latest"));
        let (user, model) = name.split_once('/').unwrap_or(("library", name));
        let is_valid = [user, model, tag].into_iter().all(is_word);
        is_valid.then(|| Self { repository: format!("{user}/{model}"), tag: tag.to_owned() })
    }
}

impl BucketPrefix {
    fn parse(text: &str) -> Option<Self> {
        let (bucket, prefix) = split_off(text.strip_prefix("//")?, '/');
        let prefix = prefix.unwrap_or_default();
        let is_valid = is_word(bucket) && !prefix.contains(char::is_control);
        is_valid.then(|| Self { bucket: bucket.to_owned(), prefix: prefix.to_owned() })
    }
}

/// The name of a registry in images: Docker Hub has several hosts.
pub(super) fn canonical_registry(host: &str) -> String {
    let host = host.to_ascii_lowercase();
    let is_hub = host == "index.docker.io" || DOCKER_HUB.1.trim_start_matches("https://") == host;
    if is_hub { DOCKER_HUB.0.to_owned() } else { host }
}

/// Whether `text` is `sha256:HEX`.
pub(super) fn is_digest(text: &str) -> bool {
    text.strip_prefix("sha256:").and_then(read_hex).is_some()
}

/// Selects every platform of an index.
pub(super) const ALL_PLATFORMS: &str = "all";

pub(super) fn check_platform(platform: &str) -> Result<(), ResolveError> {
    let is_valid = matches!(platform.split('/').count(), 2 | 3) && platform.split('/').all(is_word);
    if is_valid || platform == ALL_PLATFORMS {
        return Ok(());
    }
    let remedy = "write OS/ARCHITECTURE[/VARIANT], such as linux/arm64, or all";
    Err(name_error(format!("{platform:?} is an invalid platform"), remedy))
}

/// Whether `text` is one path segment that needs no encoding, and is not a dot segment.
pub(super) fn is_word(text: &str) -> bool {
    text.starts_with(|c: char| c.is_ascii_alphanumeric() || c == '_')
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte))
}

fn split_off(text: &str, mark: char) -> (&str, Option<&str>) {
    text.split_once(mark).map_or((text, None), |(first, rest)| (first, Some(rest)))
}

/// Whether `text` begins like an HTTP URL.
pub(super) fn is_url(text: &str) -> bool {
    let scheme = text.split_once("://").map_or("", |(scheme, _)| scheme);
    scheme.eq_ignore_ascii_case("http") || scheme.eq_ignore_ascii_case("https")
}

/// Whether a URL or an image has `USER@` before its host.
fn has_user(text: &str) -> bool {
    let host = match text.split_once("://") {
        Some((_, rest)) => rest.split('/').next(),
        None => text.strip_prefix("image:").and_then(|rest| Some(rest.split_once('/')?.0)),
    };
    host.is_some_and(|host| host.contains('@'))
}
