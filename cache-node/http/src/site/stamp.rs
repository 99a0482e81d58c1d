//! PURE. Identifies the settings under which a response was stored, so that a changed site applies
//! to what is stored already. `caching::changed_site` decides what a difference means.
//!
//! The stamp is one more line of [`VARIANT_HEADER`], which earlier releases ignore and never send to
//! clients. [`super::stamp_extension`] has a second line.
//!
//! Invariant: the same settings have the same stamp on every node and in every release. Add a new
//! setting to a hash only if it differs from its default.

use std::fmt::Write;

use blake3::Hasher;
use bytes::Bytes;
use http::HeaderName;
use shoal_proto::{Header, ObjectHead};

use super::Site;
use super::stamp_extension::{StampExtension, is_extension};
use crate::config::forwarded::ForwardedHeaders;
use crate::config::options::SetCookie;
use crate::hash::add_field;
use crate::message::hop::VARIANT_HEADER;

/// How a stamp begins. The marks of variants are hexadecimal.
const START: &str = "site";
/// How a stamp ends if a response was shared even if it set a cookie.
const SHARES_COOKIES: &str = ".c";
/// Hexadecimal digits per group of settings.
pub(super) const DIGITS: usize = 8;

/// A group of settings that has a hash of its own in the stamp.
#[derive(Clone, Copy, Debug)]
pub(crate) enum SettingGroup {
    /// On whose behalf the response was fetched: the site's credentials and request headers, and the
    /// names in its key.
    Requester,
    /// Other settings that changed the request or the stored headers.
    Exchange,
    /// What counts as a client's credentials.
    Credentials,
    /// How long the response is fresh, and may be served stale.
    Lifetimes,
}

/// Hashes of the settings that shape a stored response.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SiteStamp {
    text: Bytes,
    pub(super) extension: StampExtension,
    /// Only the client's request identifies the requester to the origin.
    is_plain: bool,
    /// A hash of the settings that change a probe, or the clients to which its result applies.
    probes: Option<[u8; 32]>,
}

impl SiteStamp {
    pub(super) fn new(site: &Site) -> Self {
        let requester = describe_requester(site);
        let is_plain = requester.is_empty();
        let mut text = START.to_owned();
        for fields in [
            requester,
            describe_exchange(site),
            describe_credentials(site),
            describe_lifetimes(site),
        ] {
            let _ = write!(text, ".{}", &hash_fields(&fields).to_hex()[..DIGITS]);
        }
        if site.rules.set_cookie != SetCookie::Pass {
            text.push_str(SHARES_COOKIES);
        }
        let mut probes = describe_request_edits(site);
        probes.extend(list("client_cert", site.tls.client_cert.as_deref()));
        probes.extend(describe_credentials(site));
        probes.extend(describe_forwarding(site));
        let set_cookie = Some(site.rules.set_cookie).filter(|it| *it != SetCookie::Pass);
        probes.extend(list("flag", set_cookie.map(|_| "shares cookies")));
        let probes = (!probes.is_empty()).then(|| hash_fields(&probes).into());
        Self { text: text.into(), extension: StampExtension::new(site), is_plain, probes }
    }

    /// Identifies the settings on which the origin's permissions depend, if the site has any.
    pub(crate) fn probes(&self) -> Option<&[u8; 32]> {
        self.probes.as_ref()
    }

    /// The headers that are stored with a response, after the marks of its variant. It `is_anonymous` if its
    /// request had no credentials, and no parameter outside the key.
    pub fn to_headers(&self, is_anonymous: bool) -> [Header; 2] {
        [self.extension.to_header(is_anonymous), self.to_header()]
    }

    /// The line that release 0.4 reads. It must be the last.
    pub(crate) fn to_header(&self) -> Header {
        Header { name: VARIANT_HEADER.to_owned(), value: self.text.clone() }
    }

    /// Whether the response was stored under these settings.
    pub(crate) fn is_on(&self, head: &ObjectHead) -> bool {
        find_stamp(&head.headers) == Some(&self.text)
    }

    /// Whether a group of settings has changed since the response was stored; `None` if an earlier
    /// release stored it.
    pub(crate) fn has_changed(&self, group: SettingGroup, head: &ObjectHead) -> Option<bool> {
        let find_hash = |text| <[u8]>::split(text, |byte| *byte == b'.').nth(group as usize + 1);
        Some(find_hash(find_stamp(&head.headers)?) != find_hash(&self.text))
    }

    /// Whether the response may have set a cookie, which these settings would not have shared.
    pub(crate) fn may_hide_cookie(&self, head: &ObjectHead) -> bool {
        let shares = |text: &Bytes| text.ends_with(SHARES_COOKIES.as_bytes());
        !shares(&self.text) && find_stamp(&head.headers).is_some_and(shares)
    }

    /// Whether the site neither logs in itself nor has headers or cookies in its key.
    pub(crate) fn is_plain(&self) -> bool {
        self.is_plain
    }
}

impl Site {
    /// Stamps the headers of a pinned response. If the origin authorises each client, stored content
    /// outlasts a change of the site, but the pinned response was permitted under the current settings.
    pub fn stamp_pinned(&self, headers: &mut Vec<Header>) {
        if self.origin_authorizes() {
            headers
                .retain(|it| it.name != VARIANT_HEADER || !it.value.starts_with(START.as_bytes()));
            headers.retain(|it| !is_extension(it));
            headers.push(self.stamp.extension.to_header(true));
            // A selected registry gets no `request_headers`, and may share its pinned responses with the
            // site's own origin, which has another stamp.
            headers.extend(self.selected_registry().is_none().then(|| self.stamp.to_header()));
        } else if find_stamp(headers).is_none() {
            // The document comes from the origin, and not from the store.
            headers.push(self.stamp.extension.to_header(true));
        }
    }
}

pub(super) fn find_stamp(headers: &[Header]) -> Option<&Bytes> {
    let last = headers.iter().rfind(|header| header.name == VARIANT_HEADER)?;
    last.value.starts_with(START.as_bytes()).then_some(&last.value)
}

pub(super) fn hash_fields(fields: &[String]) -> blake3::Hash {
    let mut hasher = Hasher::new();
    fields.iter().for_each(|field| add_field(&mut hasher, field.as_bytes()));
    hasher.finalize()
}

/// One field for each name.
pub(super) fn list<'a>(setting: &'a str, names: impl IntoIterator<Item = &'a str>) -> Vec<String> {
    let mut fields: Vec<_> = names.into_iter().map(|name| format!("{setting} {name}")).collect();
    fields.sort_unstable();
    fields
}

fn describe_requester(site: &Site) -> Vec<String> {
    let credentials = Some(&site.credentials).filter(|it| it.is_open_to_all());
    let account =
        credentials.map(|it| it.identity.map_or(it.secret.as_str(), |cloud| cloud.name()));
    [
        list("key.headers", site.key.headers.iter().map(HeaderName::as_str)),
        list("key.cookies", site.key.cookies.iter().map(String::as_str)),
        list("credentials", account),
        list("client_cert", site.tls.client_cert.as_deref()),
        describe_set_headers(site),
    ]
    .concat()
}

fn describe_request_edits(site: &Site) -> Vec<String> {
    let edits = &site.request_headers;
    let mut fields = list("request_headers.remove", edits.remove.iter().map(HeaderName::as_str));
    fields.extend(describe_set_headers(site));
    fields
}

fn describe_set_headers(site: &Site) -> Vec<String> {
    let set = site.request_headers.set.iter();
    set.map(|(name, it)| format!("{name} {}", it.as_bytes().escape_ascii())).collect()
}

fn describe_exchange(site: &Site) -> Vec<String> {
    let mut fields = describe_request_edits(site);
    fields.extend(site.ttl.min_s.map(|seconds| format!("min_s {seconds}")));
    fields.extend(list("pages.index", site.pages.index.as_deref()));
    fields.extend(list("pages.fallback", site.pages.fallback.as_deref()));
    let forwarded = &site.config.forwarded;
    let flags = [
        ("x-forwarded", forwarded.send == ForwardedHeaders::XForwarded),
        ("forwarded", forwarded.send == ForwardedHeaders::Forwarded),
        ("shared_address", forwarded.shared_address),
        ("files", site.files.is_enabled()),
        ("strip", site.rules.set_cookie == SetCookie::Strip),
        ("store", site.rules.set_cookie == SetCookie::Store),
    ];
    fields.extend(list("flag", flags.into_iter().filter(|flag| flag.1).map(|flag| flag.0)));
    fields
}

/// An origin that sees clients' addresses may allow the node's own requests, and refuse theirs.
fn describe_forwarding(site: &Site) -> Vec<String> {
    list("flag", site.forwarded.is_enabled().then_some("forwards addresses"))
}

fn describe_credentials(site: &Site) -> Vec<String> {
    let cookies = Some(&site.cookies).filter(|it| !it.harmless.is_empty());
    // These lists make exceptions from the harmless cookies.
    let exceptions = cookies.into_iter().flat_map(|it| it.bypass.iter().chain(&it.drop));
    let kept = cookies.and_then(|it| it.keep.as_ref()).map(|names| names.join(" "));
    [
        list("cookies.except", exceptions.map(String::as_str)),
        list("cookies.keep", kept.as_deref()),
        list("bypass_if.headers", site.bypass_if.headers.iter().map(String::as_str)),
        list("harmless_headers", site.rights.harmless_headers.iter().map(String::as_str)),
        list("credential_headers", site.rights.credential_headers.iter().map(String::as_str)),
        list("cookies.harmless", site.cookies.harmless.iter().map(String::as_str)),
    ]
    .concat()
}

/// A difference in this group only makes nodes compute the lifetime again, so its form may change.
fn describe_lifetimes(site: &Site) -> Vec<String> {
    let mut fields =
        vec![format!("{:?} {:?} {:?}", site.ttl, site.rules.targeted, site.rules.unclear_age)];
    fields.extend(site.files.is_enabled().then(|| format!("{:?}", site.files)));
    fields
}
