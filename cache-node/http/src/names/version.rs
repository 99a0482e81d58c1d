//! PURE. Finds the digest or commit that an image's tag or a repository's branch has now, and expands a
//! name at an earlier digest or commit.

use http::{HeaderMap, Method};

use super::expander::{DocumentKind, Expander};
use super::grammar::ContentName;
use super::{ReadDocument, format_digest};
use crate::keys::resolved_url::{ResolveError, ResolvedUrl};
use crate::message::digest;
use crate::upstream::hub_api::read_commit;

/// The request for the current version of a name.
#[derive(Clone, Debug)]
pub struct VersionQuery {
    /// The URL of the tag or branch.
    pub url: ResolvedUrl,
    /// The longest body that is accepted, in bytes.
    pub bytes_max: usize,
    is_image: bool,
}

impl Expander {
    /// The URL with which clients begin, such as that of the tag. Every purge of the name covers it.
    /// Must be called before the first document is read.
    pub fn first_url(&self) -> Option<&ResolvedUrl> {
        let requested = self.requests.first().map(|request| &request.url);
        requested.or(self.pending.front().map(|pending| &pending.url))
    }

    /// Expands the digest or commit `resolved`, wherever the name's tag or branch points now.
    ///
    /// # Errors
    /// When the site does not serve that version's URL.
    pub fn keep_version(mut self, resolved: &str) -> Result<Self, ResolveError> {
        let source = match (&self.name, self.pending.front().map(|first| first.kind)) {
            (ContentName::Image(image), _) if image.digest.is_none() => {
                self.image_url(image, "manifests", resolved)?
            }
            (ContentName::Repository(repository), Some(DocumentKind::Revision)) => {
                self.base.url(format!("/api/{}/revision/{resolved}", repository.api_name()))?
            }
            (ContentName::Ollama(_), _) => {
                self.resolved = Some(resolved.to_owned());
                return Ok(self);
            }
            _ => return Ok(self),
        };
        if let Some(first) = self.pending.front_mut() {
            self.kept_version = Some([first.url.clone(), source.clone()]);
            first.source = Some(source);
        }
        Ok(self)
    }

    /// The request for the name's current version; `None` if the name has no mutable tag or branch.
    pub fn into_version_query(mut self) -> Option<VersionQuery> {
        let first = self.next_document()?;
        let is_image = matches!(&self.name, ContentName::Image(image) if image.digest.is_none())
            || first.kind == DocumentKind::OllamaManifest;
        let bytes_max = first.bytes_max();
        let can_move = is_image || first.kind == DocumentKind::Revision;
        can_move.then_some(VersionQuery { url: first.url, bytes_max, is_image })
    }
}

impl VersionQuery {
    /// The methods to try in turn. Docker Hub counts each `GET` of a manifest.
    pub fn methods(&self) -> &'static [Method] {
        static METHODS: [Method; 2] = [Method::HEAD, Method::GET];
        &METHODS[usize::from(!self.is_image)..]
    }

    /// The version that a successful response names.
    pub fn read_version(&self, method: &Method, document: ReadDocument<'_>) -> Option<String> {
        if !self.is_image {
            return read_commit(document.body).filter(|commit| super::hub::is_commit(commit));
        }
        // A login page is not a version.
        let is_manifest = || document.body.trim_ascii_start().starts_with(b"{");
        match *method {
            Method::HEAD => read_stated_digest(document.headers),
            _ => is_manifest().then(|| format_digest(document.sha256)),
        }
    }
}

fn read_stated_digest(headers: &HeaderMap) -> Option<String> {
    let stated = headers.get("docker-content-digest")?.to_str().ok()?;
    digest::read_prefixed(stated).map(format_digest)
}
