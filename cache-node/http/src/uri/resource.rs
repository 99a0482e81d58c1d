//! PURE. The kinds of resources that a URL can name. [`crate::upstream`] classifies URLs.

/// What a URL stands for. The site's credentials read content only.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ResourceKind {
    /// A file, an object, a blob or a manifest, or the metadata that a client needs to download
    /// one.
    #[default]
    Content,
    /// A list of the resources that the caller can see.
    Listing,
    /// A token or a setting.
    Control,
    /// Anything else that the upstream's protocol does not define as content.
    Other,
}
