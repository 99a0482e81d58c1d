//! PURE. The state and the limits of one expansion.

use std::collections::{HashSet, VecDeque};
use std::sync::Arc;

use shoal_proto::units::format_size;

use super::base::NameBase;
use super::grammar::ContentName;
use super::{
    Expansion, LoginRecipient, NameSpec, NamedRequest, ReadDocument, RequestRole, bucket, hub,
    image, name_error,
};
use crate::keys::resolved_url::{ResolveError, ResolvedUrl};
use crate::site::{Site, Sites};
use crate::uri::glob::glob_matches;

/// Most requests of one name.
pub const REQUESTS_MAX: usize = 200_000;
/// Most bytes in the paths and queries of one name's requests.
const TARGETS_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Most documents that are read for one name.
const DOCUMENTS_MAX: usize = 1_000;
/// Most globs and platforms of one name, and the longest of them in bytes.
const OPTIONS_MAX: usize = 64;
const OPTION_BYTES_MAX: usize = 1_024;

/// A document that an expansion needs.
#[derive(Clone, Debug)]
pub struct PendingDocument {
    /// Where clients read it.
    pub url: ResolvedUrl,
    pub(super) kind: DocumentKind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DocumentKind {
    Manifest,
    ImageConfig,
    Revision,
    Tree,
    Listing,
    Playlist,
    Sitemap,
}

impl PendingDocument {
    /// The longest body that is accepted, in bytes.
    pub fn bytes_max(&self) -> usize {
        match self.kind {
            // The limit of containerd.
            DocumentKind::Manifest | DocumentKind::ImageConfig => 4 * 1024 * 1024,
            DocumentKind::Tree | DocumentKind::Listing | DocumentKind::Playlist => 16 * 1024 * 1024,
            // The limit of the sitemap protocol. A revision lists all files too.
            DocumentKind::Sitemap | DocumentKind::Revision => 50 * 1024 * 1024,
        }
    }
}

/// Expands one name. Call [`Expander::next_document`] and [`Expander::add_document`] in turn, then
/// [`Expander::finish`].
#[derive(Clone, Debug)]
pub struct Expander {
    pub(super) name: ContentName,
    pub(super) spec: NameSpec,
    pub(super) base: NameBase,
    /// The expansion is for a purge, so it covers everything that clients may have requested.
    pub(super) is_for_purge: bool,
    pub(super) resolved: Option<String>,
    pub(super) skipped: u64,
    recipient: LoginRecipient,
    pending: VecDeque<PendingDocument>,
    documents: usize,
    requests: Vec<NamedRequest>,
    /// The authority and target of each request.
    seen: HashSet<String>,
    targets_bytes: usize,
}

impl Expander {
    /// Checks a name and its options, and finds its site.
    ///
    /// # Errors
    /// When the name or an option is invalid, or no single site serves the name.
    pub fn new(sites: &Sites, spec: &NameSpec) -> Result<Self, ResolveError> {
        let name = ContentName::parse(&spec.name)?;
        check_options(&name, spec)?;
        let mut this = Self {
            base: NameBase::find(sites, &name, spec.site.as_deref())?,
            name: name.clone(),
            spec: spec.clone(),
            is_for_purge: false,
            resolved: None,
            skipped: 0,
            recipient: LoginRecipient::default(),
            pending: VecDeque::new(),
            documents: 0,
            requests: Vec::new(),
            seen: HashSet::new(),
            targets_bytes: 0,
        };
        let resolve = |url: &str| ResolvedUrl::resolve(sites, url);
        match &name {
            ContentName::Url(url) => {
                this.add_request(NamedRequest::new(resolve(url)?))?;
            }
            ContentName::Image(image) => this.begin_image(image)?,
            ContentName::Repository(repository) => this.begin_repository(repository)?,
            ContentName::Prefix(prefix) => this.queue_listing(prefix, None)?,
            ContentName::Playlist(url) => {
                this.add_pointer(resolve(url)?, DocumentKind::Playlist)?
            }
            ContentName::Sitemap(url) => this.add_pointer(resolve(url)?, DocumentKind::Sitemap)?,
        }
        let first = this.pending.front().map(|it| &it.url);
        let first = first.or(this.requests.first().map(|it| &it.url));
        this.recipient = first.map(LoginRecipient::for_url).unwrap_or_default();
        Ok(this)
    }

    /// The same expansion for a purge: by default it has all platforms of an image, and it accepts
    /// live playlists.
    #[must_use]
    pub fn for_purge(self) -> Self {
        Self { is_for_purge: true, ..self }
    }

    /// The site that serves the name.
    pub fn site(&self) -> &Arc<Site> {
        &self.base.site
    }

    /// The upstream that has the name: that of its first request.
    pub fn recipient(&self) -> LoginRecipient {
        self.recipient.clone()
    }

    /// The parsed name.
    pub fn name(&self) -> &ContentName {
        &self.name
    }

    /// The path prefixes that cover the name, if it stands for whole directories. A purge then
    /// needs no document, and also covers files that the upstream has deleted.
    ///
    /// # Errors
    /// When the site refuses such a path.
    pub fn list_prefixes(&self) -> Result<Vec<ResolvedUrl>, ResolveError> {
        let paths = match &self.name {
            _ if !self.spec.include.is_empty() || !self.spec.exclude.is_empty() => Vec::new(),
            ContentName::Repository(repository) => hub::list_prefixes(repository),
            ContentName::Prefix(prefix) => bucket::list_prefixes(&self.base.site, prefix),
            _ => Vec::new(),
        };
        paths.into_iter().map(|path| self.base.url(path)).collect()
    }

    /// The next document to read; `None` when the expansion is complete.
    pub fn next_document(&mut self) -> Option<PendingDocument> {
        self.pending.pop_front()
    }

    /// Whether the expansion continues if this document is missing. A purge must not fail
    /// because of a platform that nobody has pulled.
    pub fn may_skip(&self, pending: &PendingDocument) -> bool {
        self.is_for_purge && pending.kind == DocumentKind::Manifest && self.resolved.is_some()
    }

    /// Adds the requests and the further documents that a document leads to.
    ///
    /// # Errors
    /// When the document is invalid, lacks what the name selects, or exceeds a limit.
    pub fn add_document(
        &mut self,
        pending: &PendingDocument,
        document: ReadDocument<'_>,
    ) -> Result<(), ResolveError> {
        let url = &pending.url;
        match (pending.kind, self.name.clone()) {
            (DocumentKind::Manifest, ContentName::Image(image)) => {
                self.add_manifest(&image, url, document)
            }
            (DocumentKind::ImageConfig, _) => self.check_image_config(url, document),
            (DocumentKind::Revision, ContentName::Repository(repository)) => {
                self.add_revision(&repository, url, document)
            }
            (DocumentKind::Tree, ContentName::Repository(repository)) => {
                self.add_tree(&repository, url, document)
            }
            (DocumentKind::Listing, ContentName::Prefix(prefix)) => {
                self.add_listing(&prefix, url, document)
            }
            (DocumentKind::Playlist, _) => self.add_playlist(url, document),
            (DocumentKind::Sitemap, _) => self.add_sitemap(url, document),
            _ => Err(self.invalid_document(url, "a document of this name")),
        }
    }

    /// The requests of the name.
    ///
    /// # Errors
    /// When the name selects no content.
    pub fn finish(mut self) -> Result<Expansion, ResolveError> {
        if !self.requests.iter().any(|request| request.role == RequestRole::Content) {
            let remedy = match self.skipped {
                0 => "check the name, and --include and --exclude".to_owned(),
                count => format!(
                    "check --include and --exclude, or add hosts to the site; entries on other \
                     hosts: {count}"
                ),
            };
            return Err(name_error(format!("{} selects no content", self.name), remedy));
        }
        self.requests.sort_by_key(|request| request.role);
        let Self { name, base, resolved, requests, skipped, .. } = self;
        Ok(Expansion { name: name.to_string(), site: base.site, resolved, requests, skipped })
    }

    /// Adds a request; false if the expansion already has it.
    pub(super) fn add_request(&mut self, request: NamedRequest) -> Result<bool, ResolveError> {
        let ResolvedUrl { site, authority, target, .. } = &request.url;
        if let Some(bytes) = request.bytes.filter(|bytes| *bytes > site.max_object_bytes)
            && !self.is_for_purge
        {
            let (size, limit) = (format_size(bytes), format_size(site.max_object_bytes));
            return Err(name_error(
                format!(
                    "{}: {} has {size}, and max_object_bytes is {limit}",
                    self.name,
                    request.url.path()
                ),
                "raise the site's max_object_bytes, or leave the file out with --exclude",
            ));
        }
        if !self.seen.insert(format!("{authority}{target}")) {
            return Ok(false);
        }
        self.targets_bytes += target.len();
        if self.requests.len() >= REQUESTS_MAX || self.targets_bytes > TARGETS_BYTES_MAX {
            let paths = format_size(TARGETS_BYTES_MAX as u64);
            return Err(self.too_large(&format!("{REQUESTS_MAX} objects, or {paths} of paths")));
        }
        self.requests.push(request);
        Ok(true)
    }

    /// Adds the request for a document that leads to content, and reads that document later.
    pub(super) fn add_pointer(
        &mut self,
        url: ResolvedUrl,
        kind: DocumentKind,
    ) -> Result<(), ResolveError> {
        let request = NamedRequest { role: RequestRole::Pointer, ..NamedRequest::new(url.clone()) };
        match self.add_request(request)? {
            true => self.queue_document(url, kind),
            // Without the pages after a loop, the list of files would be incomplete.
            false if kind == DocumentKind::Tree => Err(self.invalid_document(&url, "a new page")),
            false => Ok(()),
        }
    }

    pub(super) fn queue_document(
        &mut self,
        url: ResolvedUrl,
        kind: DocumentKind,
    ) -> Result<(), ResolveError> {
        self.documents += 1;
        if self.documents > DOCUMENTS_MAX {
            return Err(self.too_large(&format!("{DOCUMENTS_MAX} pages or documents")));
        }
        self.pending.push_back(PendingDocument { url, kind });
        Ok(())
    }

    /// Whether the globs select a file.
    pub(super) fn selects(&self, path: &str) -> bool {
        let matches = |globs: &[String]| globs.iter().any(|glob| glob_matches(glob, path));
        (self.spec.include.is_empty() || matches(&self.spec.include))
            && !matches(&self.spec.exclude)
    }

    pub(super) fn invalid_document(&self, url: &ResolvedUrl, expected: &str) -> ResolveError {
        name_error(
            format!("{}: the response for {} is not {expected}", self.name, url.path()),
            format!("check the name, and the origin of site {:?}", self.base.site.name()),
        )
    }

    fn too_large(&self, limit: &str) -> ResolveError {
        let remedy = "divide it into several names, for example by longer prefixes";
        name_error(format!("{} has more than {limit}", self.name), remedy)
    }
}

fn check_options(name: &ContentName, spec: &NameSpec) -> Result<(), ResolveError> {
    let options = || spec.platforms.iter().chain(&spec.include).chain(&spec.exclude);
    if options().count() > OPTIONS_MAX || options().any(|option| option.len() > OPTION_BYTES_MAX) {
        let remedy =
            format!("give at most {OPTIONS_MAX}, each of at most {OPTION_BYTES_MAX} bytes");
        return Err(name_error(
            format!("{name} has too many or too long globs and platforms"),
            remedy,
        ));
    }
    let takes_globs = matches!(
        name,
        ContentName::Repository(_) | ContentName::Prefix(_) | ContentName::Sitemap(_)
    );
    if !takes_globs && spec.include.len() + spec.exclude.len() > 0 {
        let remedy =
            "remove include and exclude, which apply to models, datasets, buckets and sitemaps";
        return Err(name_error(format!("{name} has no files to select"), remedy));
    }
    if !matches!(name, ContentName::Image(_)) && !spec.platforms.is_empty() {
        return Err(name_error(format!("{name} is not an image"), "remove the platforms"));
    }
    spec.platforms.iter().try_for_each(|platform| image::check_platform(platform))
}
