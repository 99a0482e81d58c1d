//! PURE. Creates and verifies signatures in the format of Google Cloud CDN, which is HMAC-SHA1 in
//! base64url.
//!
//! | form | where | signed text |
//! |---|---|---|
//! | URL | `Expires=…&KeyName=…&Signature=…` ends the query | the URL up to `&Signature` |
//! | prefix | `URLPrefix=…&Expires=…&KeyName=…&Signature=…` is in the query | the first three fields |
//! | cookie | `Cloud-CDN-Cookie` has the fields of the prefix form, joined by `:` | the same |
//!
//! Invariants: a signature covers scheme and host. A prefix covers no path that an origin could
//! resolve to a path outside it. Signatures are compared in constant time.

use std::borrow::Cow;

use aws_lc_rs::hmac;
use data_encoding::{BASE64URL, BASE64URL_NOPAD};
use http::HeaderMap;
use shoal_base::secrets::SecretFile;
use shoal_http::config::forwarded::ClientEndpoint;
use shoal_http::message::cookies::{retain_cookies, split_cookies};
use shoal_http::uri::address::normalize_authority;
use shoal_http::uri::readings::PathReadings;

/// The prefix of a signature cookie.
const COOKIE_START: &str = "Cloud-CDN-Cookie=";
/// Most cookies with a signature that are tried for a request.
const COOKIES_MAX: usize = 8;
/// Shortest key, in bytes.
const KEY_BYTES_MIN: usize = 16;

/// A secret key that creates and verifies signatures.
#[derive(Clone, Debug)]
pub struct SigningKey(hmac::Key);

impl SigningKey {
    /// Parses a file with a key in base64url or base64.
    ///
    /// # Errors
    /// When the file holds anything else. The message never quotes the file.
    pub fn parse(file: &SecretFile) -> Result<Self, String> {
        let word = file.single_word().map_err(|error| error.reason())?;
        let bytes = decode_base64(&word.replace('+', "-").replace('/', "_"));
        let bytes = bytes.filter(|bytes| bytes.len() >= KEY_BYTES_MIN).ok_or(
            "does not hold 16 or more bytes in base64url; create a key with \
             `head -c 16 /dev/urandom | base64 | tr +/ -_`",
        )?;
        Ok(Self(hmac::Key::new(hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, &bytes)))
    }
}

/// Creates signatures with one key and one expiry.
#[derive(Clone, Copy, Debug)]
pub struct UrlSigner<'a> {
    /// The key.
    pub key: &'a SigningKey,
    /// The name under which the site lists the key.
    pub key_name: &'a str,
    /// Unix time in seconds from which the signatures are refused.
    pub expires_s: u64,
}

impl UrlSigner<'_> {
    /// Returns the URL with a signature that is valid only for this URL.
    pub fn sign_url(&self, url: &str) -> String {
        self.append_fields(&open_query(url), '&')
    }

    /// Returns the URL with parameters that are valid for all URLs under `prefix`.
    pub fn sign_prefix(&self, url: &str, prefix: &str) -> String {
        open_query(url) + &self.prefix_fields(prefix, '&')
    }

    /// Returns a cookie, as `NAME=VALUE`, that is valid for all URLs under `prefix`.
    pub fn sign_cookie(&self, prefix: &str) -> String {
        format!("{COOKIE_START}{}", self.prefix_fields(prefix, ':'))
    }

    fn prefix_fields(&self, prefix: &str, separator: char) -> String {
        let start = format!("URLPrefix={}{separator}", BASE64URL.encode(prefix.as_bytes()));
        self.append_fields(&start, separator)
    }

    fn append_fields(&self, start: &str, separator: char) -> String {
        let Self { key, key_name, expires_s } = self;
        let signed = format!("{start}Expires={expires_s}{separator}KeyName={key_name}");
        let signature = BASE64URL.encode(hmac::sign(&key.0, signed.as_bytes()).as_ref());
        format!("{signed}{separator}Signature={signature}")
    }
}

/// Appends the character that precedes a further query parameter.
fn open_query(url: &str) -> String {
    format!("{url}{}", if url.contains('?') { '&' } else { '?' })
}

/// Why a request is not authorised by a signature.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SignatureFault {
    Missing,
    /// Wrong, for another URL, or with a key that the site does not list.
    Invalid,
    Expired,
    /// This node cannot read the key that the signature names.
    KeyUnusable,
}

/// The unverified fields of a signature.
#[derive(Clone, Copy, Debug)]
struct SignatureFields<'a> {
    /// In base64url.
    prefix: Option<&'a str>,
    expires: &'a str,
    key_name: &'a str,
    signature: &'a str,
    /// The text before the first field, with its separator.
    before: &'a str,
    /// The fields except the signature.
    policy: &'a str,
    /// The text after the last field, with its separator.
    after: &'a str,
}

impl<'a> SignatureFields<'a> {
    /// Finds the last signature in a query or in a cookie's value.
    fn find(text: &'a str, separator: char) -> Option<Self> {
        // Removes the last field of `rest`, and returns its value if it has this name.
        let pop = |rest: &mut &'a str, name: &str| {
            let (start, last) = rest.rsplit_once(separator).unwrap_or(("", *rest));
            let value = last.strip_prefix(name)?;
            *rest = start;
            Some(value)
        };
        let mut rest = text;
        let (signature, after) = loop {
            let after = &text[rest.len()..];
            match pop(&mut rest, "Signature=") {
                Some(signature) => break (signature, after),
                None => rest = rest.rsplit_once(separator)?.0,
            }
        };
        let signed = rest;
        let key_name = pop(&mut rest, "KeyName=")?;
        let expires = pop(&mut rest, "Expires=")?;
        let prefix = pop(&mut rest, "URLPrefix=");
        let separates = signed[rest.len()..].starts_with(separator);
        let (before, policy) = signed.split_at(rest.len() + usize::from(separates));
        Some(Self { prefix, expires, key_name, signature, before, policy, after })
    }
}

/// The URL of a request, as its client wrote it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RequestedUrl<'a> {
    front: ClientEndpoint<'a>,
    path: &'a str,
    /// The signature in the query.
    fields: Option<SignatureFields<'a>>,
}

impl<'a> RequestedUrl<'a> {
    pub(crate) fn new(front: ClientEndpoint<'a>, target: &'a str) -> Self {
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        Self { front, path, fields: SignatureFields::find(query, '&') }
    }

    /// The target without the signature's parameters; `None` if it has none.
    pub(crate) fn bare_target(&self) -> Option<String> {
        let SignatureFields { before, after, .. } = self.fields?;
        Some(match (before.strip_suffix('&'), after.strip_prefix('&')) {
            (Some(before), _) => format!("{}?{before}{after}", self.path),
            (None, Some(after)) => format!("{}?{after}", self.path),
            (None, None) => self.path.to_owned(),
        })
    }

    /// Whether the path begins with `prefix`, and no origin could resolve it to another place.
    pub(crate) fn is_under(&self, prefix: &str) -> bool {
        self.path.starts_with(prefix) && PathReadings::new(self.path).is_under([prefix])
    }

    /// Succeeds if the query or any cookie has a valid signature for this URL. Otherwise returns the
    /// fault of the first signature.
    pub(crate) fn verify(
        &self,
        headers: &HeaderMap,
        find_key: impl Fn(&str) -> Result<SigningKey, SignatureFault>,
        now_s: u64,
    ) -> Result<(), SignatureFault> {
        let values =
            split_cookies(headers).filter_map(|it| it.strip_prefix(COOKIE_START.as_bytes()));
        let values = values.take(COOKIES_MAX).filter_map(|it| std::str::from_utf8(it).ok());
        // Some frameworks quote a value that contains `=`.
        let in_cookies = values.filter_map(|it| SignatureFields::find(it.trim_matches('"'), ':'));
        let mut first_fault = None;
        for fields in self.fields.into_iter().chain(in_cookies.filter(|it| it.prefix.is_some())) {
            match find_key(fields.key_name).and_then(|key| self.check(&fields, &key, now_s)) {
                Ok(()) => return Ok(()),
                Err(fault) => first_fault = first_fault.or(Some(fault)),
            }
        }
        Err(first_fault.unwrap_or(SignatureFault::Missing))
    }

    fn check(
        &self,
        fields: &SignatureFields<'_>,
        key: &SigningKey,
        now_s: u64,
    ) -> Result<(), SignatureFault> {
        let signature = decode_base64(fields.signature).ok_or(SignatureFault::Invalid)?;
        let is_signed_for = |authority: &str| {
            let signed = self.signed_text(fields, authority);
            signed.is_some_and(|text| hmac::verify(&key.0, text.as_bytes(), &signature).is_ok())
        };
        // A client or a proxy may spell the host differently than the signer did.
        let spelled = self.front.authority;
        let is_signed_for_usual_host = || {
            let usual = normalize_authority(spelled, self.front.secure);
            usual != spelled && is_signed_for(&usual)
        };
        if !is_signed_for(spelled) && !is_signed_for_usual_host() {
            return Err(SignatureFault::Invalid);
        }
        let expires_s: u64 = fields.expires.parse().map_err(|_| SignatureFault::Invalid)?;
        if now_s < expires_s { Ok(()) } else { Err(SignatureFault::Expired) }
    }

    /// The text that must have been signed; `None` if the fields cannot cover this URL.
    fn signed_text<'f>(
        &self,
        fields: &SignatureFields<'f>,
        authority: &str,
    ) -> Option<Cow<'f, str>> {
        let scheme = self.front.scheme();
        let SignatureFields { before, policy, after, .. } = *fields;
        let Some(prefix) = fields.prefix else {
            let url = format!("{scheme}://{authority}{}?{before}{policy}", self.path);
            return after.is_empty().then_some(Cow::Owned(url));
        };
        let prefix = String::from_utf8(decode_base64(prefix)?).ok()?;
        let prefix = prefix.strip_prefix(scheme)?.strip_prefix("://")?;
        let (host, path) = prefix.split_at(prefix.find('/').unwrap_or(prefix.len()));
        let normalize = |authority| normalize_authority(authority, self.front.secure);
        (normalize(host) == normalize(authority) && self.is_under(path))
            .then(|| restore_padding(policy))
    }
}

/// Removes the cookies with signatures from a request.
pub(crate) fn remove_signature_cookies(headers: &mut Cow<'_, HeaderMap>) {
    let is_signature = |cookie: &[u8]| cookie.starts_with(COOKIE_START.as_bytes());
    if split_cookies(headers).any(is_signature) {
        retain_cookies(headers.to_mut(), |cookie| !is_signature(cookie));
    }
}

/// Players that add a parameter encode the whole query again, and so turn `=` into `%3D`.
fn restore_padding(text: &str) -> Cow<'_, str> {
    if text.contains('%') {
        Cow::Owned(text.replace("%3D", "=").replace("%3d", "="))
    } else {
        Cow::Borrowed(text)
    }
}

/// Decodes base64url with or without padding.
fn decode_base64(text: &str) -> Option<Vec<u8>> {
    BASE64URL_NOPAD.decode(restore_padding(text).trim_end_matches('=').as_bytes()).ok()
}

#[cfg(test)]
mod tests;
