//! PURE. Expands the prefix of a bucket with S3's `ListObjectsV2`.
//!
//! Invariant: targets are in the canonical form of signatures, as the aws CLI sends them.

use percent_encoding::percent_decode_str;

use super::expander::{DocumentKind, Expander};
use super::grammar::BucketPrefix;
use super::{NamedRequest, ReadDocument, encode_component, encode_path, xml};
use crate::keys::resolved_url::{ResolveError, ResolvedUrl};
use crate::site::Site;
use crate::upstream::find_host_bucket;
use crate::uri::resource::ResourceKind;

/// What precedes `/KEY` in the path of an object.
fn bucket_path(site: &Site, name: &BucketPrefix) -> String {
    if find_host_bucket(site).is_some() { String::new() } else { format!("/{}", name.bucket) }
}

/// Stores list a bucket with and without a final slash. If `credentials.paths` is `/BUCKET/*`, only the
/// form with the slash gets the site's credentials.
fn listing_path(site: &Site, name: &BucketPrefix) -> String {
    let usual = bucket_path(site, name);
    let folder = format!("{usual}/");
    let is_signed = |path: &str| site.credentials.may_read(path, ResourceKind::Listing);
    if usual.is_empty() || (is_signed(&folder) && !is_signed(&usual)) { folder } else { usual }
}

/// The path that covers the prefix, if the prefix is a whole directory.
pub(super) fn list_prefixes(site: &Site, name: &BucketPrefix) -> Vec<String> {
    let is_directory = name.prefix.is_empty() || name.prefix.ends_with('/');
    let path = || format!("{}/{}", bucket_path(site, name), encode_path(&name.prefix));
    is_directory.then(path).into_iter().collect()
}

/// One response to `ListObjectsV2`.
#[derive(Default)]
struct ListingPage {
    /// The key and the size of each object.
    objects: Vec<(String, Option<u64>)>,
    is_encoded: bool,
    /// `None` if the page does not say; its token then decides.
    is_truncated: Option<bool>,
    next_token: Option<String>,
}

impl ListingPage {
    fn read(body: &[u8]) -> Option<Self> {
        let document = xml::decode(body)?;
        let mut page = Self::default();
        let mut key = None;
        let mut size = None;
        let mut elements = xml::read_elements(&document);
        while let Some(xml::XmlElement { path, text }) = elements.next() {
            let xml::XmlText { kept: text, bytes: text_bytes } = text;
            match path.strip_prefix("/ListBucketResult")? {
                _ if text_bytes > xml::TEXT_BYTES_MAX => return None,
                "/Contents/Key" => key = Some(text),
                "/Contents/Size" => size = text.trim().parse::<u64>().ok(),
                "/Contents" => page.objects.push((key.take()?, size.take())),
                "/EncodingType" => page.is_encoded = text.trim() == "url",
                "/IsTruncated" => page.is_truncated = Some(parse_boolean(&text)?),
                "/NextContinuationToken" => {
                    page.next_token = Some(text).filter(|it| !it.is_empty())
                }
                // A store that fails after its status line reports that in the body.
                "/Error" => return None,
                "" => return elements.next().is_none().then_some(page),
                _ => {}
            }
        }
        None
    }
}

fn parse_boolean(text: &str) -> Option<bool> {
    match text.trim().to_ascii_lowercase().as_str() {
        "true" | "1" => Some(true),
        "false" | "0" => Some(false),
        _ => None,
    }
}

fn format_token(token: &str) -> String {
    format!("continuation-token={}&", encode_component(token))
}

impl Expander {
    /// Queues the first page of the listing, or the page that `token` continues.
    pub(super) fn queue_listing(
        &mut self,
        name: &BucketPrefix,
        token: Option<&str>,
    ) -> Result<(), ResolveError> {
        let token = token.map(format_token);
        let target = format!(
            "{}?{}encoding-type=url&list-type=2&prefix={}",
            listing_path(&self.base.site, name),
            token.unwrap_or_default(),
            encode_component(&name.prefix)
        );
        self.queue_document(self.base.url(target)?, DocumentKind::Listing)
    }

    pub(super) fn add_listing(
        &mut self,
        name: &BucketPrefix,
        url: &ResolvedUrl,
        document: ReadDocument<'_>,
    ) -> Result<(), ResolveError> {
        let Some(page) = ListingPage::read(document.body) else {
            return Err(self.invalid_document(url, "the listing of a bucket"));
        };
        let bucket = bucket_path(&self.base.site, name);
        for (mut key, bytes) in page.objects {
            if page.is_encoded {
                key = percent_decode_str(&key.replace('+', " ")).decode_utf8_lossy().into_owned();
            }
            let Some(rest) = key.strip_prefix(&name.prefix) else {
                return Err(self.invalid_document(url, "a list of keys with that prefix"));
            };
            // Keys that end in a slash stand for directories.
            if key.is_empty() || key.ends_with('/') || !self.selects(rest.trim_start_matches('/')) {
                continue;
            }
            let object = self.base.url(format!("{bucket}/{}", encode_path(&key)))?;
            self.add_request(NamedRequest { bytes, ..NamedRequest::new(object) })?;
        }
        if !page.is_truncated.unwrap_or(page.next_token.is_some()) {
            return Ok(());
        }
        match page.next_token.filter(|token| !url.target.contains(&format_token(token))) {
            Some(token) => self.queue_listing(name, Some(&token)),
            None => Err(self.invalid_document(url, "a listing with a token for its next page")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(content: &str) -> Option<ListingPage> {
        ListingPage::read(format!("<ListBucketResult>{content}</ListBucketResult>").as_bytes())
    }

    #[test]
    fn unbalanced_listings_and_empty_tokens_are_not_accepted() {
        let entry = "<Contents><Key>a</Key></Contents>";
        assert_eq!(read(entry).unwrap().objects, [("a".to_owned(), None)]);
        for slip in ["<Marker>", "<Contents>", "</x>", "<Contents><Key>a<b>c</Key></Contents>"] {
            assert!(read(&format!("{slip}{entry}")).is_none(), "{slip}");
        }
        assert_eq!(read("<NextContinuationToken/>").unwrap().next_token, None);
    }

    #[test]
    fn a_listing_that_may_be_incomplete_does_not_pass_as_complete() {
        let flag = |text: &str| read(&format!("<IsTruncated>{text}</IsTruncated>"));
        for (text, is_truncated) in [("True", true), (" 1", true), ("FALSE", false), ("0", false)] {
            assert_eq!(flag(text).unwrap().is_truncated, Some(is_truncated), "{text}");
        }
        assert!(flag("yes").is_none());
        assert!(read("<Error><Code>InternalError</Code></Error>").is_none());
        assert!(read("</ListBucketResult><ListBucketResult>").is_none());
    }
}
