//! PURE. The state and the limits of one expansion.

use std::collections::{HashMap, HashSet, VecDeque};
use std::sync::Arc;

use http::{HeaderMap, StatusCode};
use percent_encoding::percent_decode_str;
use shoal_proto::units::format_size;

use super::base::NameBase;
use super::file_globs::matches_file;
use super::grammar::{ContentName, check_platform};
use super::{
    Expansion, LoginRecipient, NameSpec, NamedRequest, ReadDocument, RequestRole, name_error,
};
use crate::keys::resolved_url::{ResolveError, ResolvedUrl};
use crate::message::resume::is_transient;
use crate::pins::registry::{ManifestMetadata, Referrer};
use crate::site::{Site, Sites};
use crate::upstream::hub_api::TreeEntry;

/// Most requests of one name.
pub const REQUESTS_MAX: usize = 200_000;
/// Most bytes in the paths and queries of one name's requests.
const TARGETS_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Most documents that are read for one name. The same limit applies separately to optional documents;
/// those beyond it are skipped.
const DOCUMENTS_MAX: usize = 1_000;
/// Most optional documents that are read at the same time.
const CONCURRENT_DOCUMENTS_MAX: usize = 8;
/// Longest metadata, in bytes; longer metadata is left out.
pub const METADATA_BYTES_MAX: usize = 8 * 1024 * 1024;
/// Most globs and platforms of one name, and the longest of them in bytes.
const OPTIONS_MAX: usize = 64;
const OPTION_BYTES_MAX: usize = 1_024;

/// A document that an expansion needs.
#[derive(Clone, Debug)]
pub struct PendingDocument {
    /// Where clients read it.
    pub url: ResolvedUrl,
    pub(super) kind: DocumentKind,
    /// The URL that is read instead; see [`NamedRequest::source`].
    pub source: Option<ResolvedUrl>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DocumentKind {
    Manifest(ManifestUse),
    Referrers { level: u8 },
    ImageConfig,
    OllamaManifest,
    Revision,
    Description,
    Tree,
    Listing,
    Playlist,
    Sitemap { is_listed: bool },
}

impl DocumentKind {
    /// Whether the name is complete if the upstream lacks such a document.
    pub(super) fn is_optional(self) -> bool {
        match self {
            Self::Manifest(usage) => usage != ManifestUse::Selected,
            kind => matches!(kind, Self::Referrers { .. } | Self::Description),
        }
    }
}

/// Why a manifest is read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ManifestUse {
    /// It is the image, or one of its selected platforms.
    Selected,
    /// It is another platform, of which `ctr` pulls the manifest and the configuration.
    Metadata,
    /// It is an attestation in the index (level 0), or is attached to a manifest of the level before.
    Attachment { level: u8 },
}

/// What an expansion is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ExpansionPurpose {
    Prefetch,
    Purge,
    Pin,
}

impl PendingDocument {
    /// The longest body that is accepted, in bytes.
    pub fn bytes_max(&self) -> usize {
        match self.kind {
            // The limit of containerd.
            DocumentKind::Manifest(_)
            | DocumentKind::Referrers { .. }
            | DocumentKind::OllamaManifest
            | DocumentKind::ImageConfig => 4 * 1024 * 1024,
            DocumentKind::Tree | DocumentKind::Listing | DocumentKind::Playlist => 16 * 1024 * 1024,
            // The limit of the sitemap protocol. A revision lists all files too.
            DocumentKind::Sitemap { .. } | DocumentKind::Revision | DocumentKind::Description => {
                50 * 1024 * 1024
            }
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
    purpose: ExpansionPurpose,
    pub(super) resolved: Option<String>,
    pub(super) skipped: u64,
    pub(super) faults: Vec<ResolveError>,
    /// The target of each queued manifest, and whether its layers are wanted.
    pub(super) queued_manifests: HashSet<(String, bool)>,
    /// For a pin: the metadata of manifests, and the unfinished lists of their referrers, by digest.
    pub(super) manifest_metadata: HashMap<String, ManifestMetadata>,
    pub(super) partial_referrers: HashMap<String, Vec<Referrer>>,
    /// For a pin: the files and folders of a repository.
    pub(super) tree_metadata: Vec<TreeEntry>,
    /// The URL of the tag or branch, and that of the version which is expanded instead.
    pub(super) kept_version: Option<[ResolvedUrl; 2]>,
    recipient: LoginRecipient,
    pub(super) pending: VecDeque<PendingDocument>,
    documents: usize,
    optional_documents: usize,
    pub(super) requests: Vec<NamedRequest>,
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
        Self::begin(sites, spec, ExpansionPurpose::Prefetch)
    }

    /// The expansion for a pin. It adds what clients request besides the content, and metadata.
    ///
    /// # Errors
    /// As [`Expander::new`].
    pub fn for_pin(sites: &Sites, spec: &NameSpec) -> Result<Self, ResolveError> {
        Self::begin(sites, spec, ExpansionPurpose::Pin)
    }

    fn begin(
        sites: &Sites,
        spec: &NameSpec,
        purpose: ExpansionPurpose,
    ) -> Result<Self, ResolveError> {
        let name = ContentName::parse(&spec.name)?;
        check_options(&name, spec)?;
        let mut this = Self {
            base: NameBase::find(sites, &name, spec.site.as_deref())?,
            name: name.clone(),
            spec: spec.clone(),
            purpose,
            resolved: None,
            skipped: 0,
            faults: Vec::new(),
            queued_manifests: HashSet::new(),
            manifest_metadata: HashMap::new(),
            partial_referrers: HashMap::new(),
            tree_metadata: Vec::new(),
            kept_version: None,
            recipient: LoginRecipient::default(),
            pending: VecDeque::new(),
            documents: 0,
            optional_documents: 0,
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
            ContentName::Ollama(model) => this.begin_ollama_model(model)?,
            ContentName::Repository(repository) => this.begin_repository(repository)?,
            ContentName::Prefix(prefix) => this.queue_listing(prefix, None)?,
            ContentName::Playlist(url) => {
                this.add_pointer(resolve(url)?, DocumentKind::Playlist)?
            }
            ContentName::Sitemap(url) => {
                this.add_pointer(resolve(url)?, DocumentKind::Sitemap { is_listed: false })?
            }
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
        Self { purpose: ExpansionPurpose::Purge, ..self }
    }

    pub(super) fn is_for_prefetch(&self) -> bool {
        self.purpose == ExpansionPurpose::Prefetch
    }

    pub(super) fn is_for_purge(&self) -> bool {
        self.purpose == ExpansionPurpose::Purge
    }

    pub(super) fn is_for_pin(&self) -> bool {
        self.purpose == ExpansionPurpose::Pin
    }

    /// The site that serves the name.
    pub fn site(&self) -> &Arc<Site> {
        &self.base.site
    }

    /// The upstream that serves the name, determined by the name's first request.
    pub fn recipient(&self) -> LoginRecipient {
        self.recipient.clone()
    }

    /// The parsed name.
    pub fn name(&self) -> &ContentName {
        &self.name
    }

    /// The next document to read; `None` when the expansion is complete.
    pub fn next_document(&mut self) -> Option<PendingDocument> {
        self.pending.pop_front()
    }

    /// The next documents, which may be read at the same time; empty when the expansion is complete.
    pub fn next_documents(&mut self) -> Vec<PendingDocument> {
        let first = self.pending.iter().take(CONCURRENT_DOCUMENTS_MAX);
        let count = first.take_while(|pending| pending.kind.is_optional()).count();
        self.pending.drain(..count.max(1).min(self.pending.len())).collect()
    }

    /// Continues without a document for which the upstream has answered `status`; false if the
    /// expansion needs it. A purge must not fail because of a platform that nobody has pulled.
    pub fn skip_document(
        &mut self,
        pending: &PendingDocument,
        status: StatusCode,
        headers: &HeaderMap,
    ) -> bool {
        if let DocumentKind::Sitemap { is_listed } = pending.kind {
            return self.skip_sitemap(&pending.url, is_listed, status, headers);
        }
        let is_platform =
            matches!(pending.kind, DocumentKind::Manifest(_)) && self.resolved.is_some();
        let is_spare = pending.kind.is_optional() || (self.is_for_purge() && is_platform);
        // An upstream failure does not show that the document is missing.
        if !is_spare || (is_transient(status) && status != StatusCode::NOT_IMPLEMENTED) {
            return false;
        }
        self.record_missing(pending, status);
        true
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
            (DocumentKind::Manifest(usage), ContentName::Image(image)) => {
                self.add_manifest(&image, url, usage, document)
            }
            (DocumentKind::Referrers { level }, ContentName::Image(image)) => {
                self.add_referrers(&image, url, level, document)
            }
            (DocumentKind::OllamaManifest, ContentName::Ollama(model)) => {
                self.add_ollama_manifest(&model, url, document)
            }
            (DocumentKind::Description, _) => self.add_description(url, document),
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
            (DocumentKind::Sitemap { is_listed }, _) => self.add_sitemap(url, is_listed, document),
            _ => Err(self.invalid_document(url, "a document of this name")),
        }
    }

    /// The requests of the name.
    ///
    /// # Errors
    /// When the name selects no content.
    pub fn finish(mut self) -> Result<Expansion, ResolveError> {
        if !self.requests.iter().any(|request| request.role == RequestRole::Content) {
            if let Some(fault) = self.faults.first() {
                return Err(fault.clone());
            }
            let remedy = match self.skipped {
                0 => "check the name, and --include and --exclude".to_owned(),
                count => format!(
                    "check --include and --exclude, or add hosts to the site; entries on other \
                     hosts: {count}"
                ),
            };
            return Err(name_error(format!("{} selects no content", self.name), remedy));
        }
        let mut requests = std::mem::take(&mut self.requests);
        requests.sort_by_key(|request| request.role);
        if self.is_for_pin() {
            for request in requests.iter_mut() {
                let metadata =
                    self.find_metadata(&request.url).filter(|it| it.len() <= METADATA_BYTES_MAX);
                request.metadata = metadata.map(Into::into);
                let kept =
                    self.kept_version.as_ref().filter(|[url, _]| url.target == request.url.target);
                request.source = kept.map(|[_, source]| Box::new(source.clone()));
            }
        }
        let Self { name, base, resolved, skipped, faults, .. } = self;
        Ok(Expansion {
            name: name.to_string(),
            site: base.site,
            resolved,
            requests,
            skipped,
            faults,
        })
    }

    /// The metadata that describes `url`.
    fn find_metadata(&self, url: &ResolvedUrl) -> Option<Vec<u8>> {
        if let ContentName::Repository(repository) = &self.name {
            return self.find_tree_metadata(repository, url);
        }
        let (_, digest) = url.path().rsplit_once("/manifests/")?;
        serde_json::to_vec(self.manifest_metadata.get(digest)?).ok()
    }

    /// Adds a request; false if the expansion already has it.
    pub(super) fn add_request(&mut self, request: NamedRequest) -> Result<bool, ResolveError> {
        let ResolvedUrl { site, authority, target, .. } = &request.url;
        if let Some(bytes) = request.bytes.filter(|bytes| *bytes > site.max_object_bytes)
            && !self.is_for_purge()
        {
            let size = format_size(bytes);
            let limit = format_size(site.max_object_bytes);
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

    /// Adds the request for a document that leads to content, and queues that document.
    pub(super) fn add_pointer(
        &mut self,
        url: ResolvedUrl,
        kind: DocumentKind,
    ) -> Result<(), ResolveError> {
        let request = NamedRequest {
            role: RequestRole::Pointer,
            may_be_outdated: matches!(kind, DocumentKind::Sitemap { is_listed: true }),
            ..NamedRequest::new(url.clone())
        };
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
        let count =
            if kind.is_optional() { &mut self.optional_documents } else { &mut self.documents };
        *count += 1;
        if *count <= DOCUMENTS_MAX {
            self.pending.push_back(PendingDocument { url, kind, source: None });
        } else if !kind.is_optional() {
            return Err(self.too_large(&format!("{DOCUMENTS_MAX} pages or documents")));
        }
        Ok(())
    }

    /// Whether the globs select a file. A final slash stands for a folder, but a page may end in one.
    pub(super) fn selects(&self, path: &str) -> bool {
        let has_folders = !matches!(self.name, ContentName::Sitemap(_));
        let is_match = |glob: &String| {
            if !has_folders {
                // Pages are named by their URLs, in which spaces and other letters are encoded.
                matches_file(&glob.replace(' ', "%20"), path)
                    || matches_file(glob, &percent_decode_str(path).decode_utf8_lossy())
            } else if glob.ends_with('/') {
                matches_file(&format!("{glob}*"), path)
            } else {
                matches_file(glob, path)
            }
        };
        let matches = |globs: &[String]| globs.iter().any(is_match);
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
    spec.platforms.iter().try_for_each(|platform| check_platform(platform))
}
