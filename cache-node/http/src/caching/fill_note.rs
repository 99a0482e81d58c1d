//! PURE. The *note* that a key's first response leaves for its next request.
//!
//! A first request goes to the origin as its client sent it. Its credentials or ignored parameters may
//! keep the response from being shared. The note tells the next request to leave them out, and what a
//! guest's response must have in common with the first one: a refusal or a login page must not take the
//! place of the content. After a range of a small object, the note tells the next request to fetch all of it.
//! After a generated file, the note lets the next request find out whether it gets the same file.
//!
//! Invariants: a note never widens the audience of a response, and reveals nothing without the cluster's secret.
//! It passes between nodes, so the meaning of its bits must not change.

use http::StatusCode;

use super::audience::ClientCredentials;
use super::parts;
use super::shared_files::is_shared_file;
use crate::hash::add_field;
use crate::message::hop::HeaderLookup;
use crate::message::resume::ResponseHead;
use crate::site::Site;

/// A longer response is a download, which must be the same for a guest.
const PAGE_BYTES_MAX: u64 = 1024 * 1024;

/// A longer word or number in a path may be a token.
const WORD_BYTES_MAX: usize = 15;
const NUMBER_DIGITS_MAX: usize = 4;

// The compared fields of a response.
const STATUS: u8 = 1;
const IS_HTML: u8 = 1 << 1;
const LENGTH: u8 = 1 << 2;
const LOCATION: u8 = 1 << 3;
const TAG: u8 = 1 << 4;
const MODIFIED: u8 = 1 << 5;
const HEADERS: [(u8, &str); 3] =
    [(LOCATION, "location"), (TAG, "etag"), (MODIFIED, "last-modified")];

/// The second byte of a note that describes a guest's generated file.
const ABOUT_FILE: u8 = 3;

/// A short hash of the user who has left a note.
pub type UserTag = [u8; 2];

/// From the lowest byte: the compared fields, the number of requests in a row from one user, that user's
/// tag, and four bytes of a hash of the fields' values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FillNote(pub u64);

impl FillNote {
    /// The next request is a first one.
    pub const NONE: Self = Self(0);
    /// The next request uses the key's URL, and keeps its credentials.
    pub const KEY_URL: Self = Self(1 << 8);
    /// Like [`FillNote::KEY_URL`], and the next request fetches the whole object, whatever its range.
    pub const WHOLE: Self = Self(2 << 8);

    /// The next request goes as a guest, and expects this status.
    pub fn expect_status(secret: &[u8; 32], status: StatusCode) -> Self {
        Self::describe(secret, STATUS, (status, &http::HeaderMap::new(), None))
    }

    /// The next request goes as a guest, and expects a response like this one to a client with
    /// `credentials`. For a login, returns [`FillNote::NONE`] if nothing could show that both are the same.
    pub fn expect_like(
        secret: &[u8; 32],
        site: &Site,
        credentials: &ClientCredentials,
        own: ResponseHead<'_>,
    ) -> Self {
        let (status, headers, _) = own;
        let has_content = status != StatusCode::NOT_MODIFIED;
        let is_html = has_content && headers.is_html();
        let length = find_whole_length(own);
        // A visitor's page may differ a little from a guest's, but a shared file or a download with a
        // login may not.
        let is_exact = length > Some(PAGE_BYTES_MAX)
            || credentials.has_login_header(site)
            || is_shared_file(site, headers);
        let has = |name: &str| headers.contains_key(name);
        let compared = [
            (IS_HTML, has_content),
            (LOCATION, has("location")),
            (TAG, has("etag") && (is_exact || (!is_html && credentials.has_cookie()))),
            (MODIFIED, is_exact && has("last-modified") && !has("etag")),
            (LENGTH, is_exact && length.is_some()),
        ];
        let fields = compared.iter().filter(|it| it.1).fold(STATUS, |all, (field, _)| all | field);
        if is_exact && fields & (TAG | MODIFIED | LENGTH) == 0 {
            return Self::NONE;
        }
        Self::describe(secret, fields, own)
    }

    /// Like [`FillNote::KEY_URL`], and describes a guest's generated file.
    pub fn describe_file(secret: &[u8; 32], file: ResponseHead<'_>) -> Self {
        let mut bytes = Self::describe(secret, STATUS | LENGTH | TAG, file).0.to_le_bytes();
        bytes[..2].copy_from_slice(&[0, ABOUT_FILE]);
        Self(u64::from_le_bytes(bytes))
    }

    /// Whether the note comes from [`FillNote::describe_file`].
    pub fn is_about_file(self) -> bool {
        self.0.to_le_bytes()[..2] == [0, ABOUT_FILE]
    }

    /// Whether a guest's file is like the one that the previous request got.
    pub fn is_repeated_by(self, secret: &[u8; 32], file: ResponseHead<'_>) -> bool {
        self == Self::describe_file(secret, file)
            || (self.wants_guest() && self.matches(secret, file))
    }

    /// Whether the next request leaves out its credentials.
    pub fn wants_guest(self) -> bool {
        self.fields() != 0
    }

    /// Whether a guest's response is the expected one.
    pub fn matches(self, secret: &[u8; 32], guest: ResponseHead<'_>) -> bool {
        self.with_requests(UserTag::default(), 0) == Self::describe(secret, self.fields(), guest)
    }

    /// How many of the key's last requests in a row came from this user.
    pub fn count_requests(self, user: UserTag) -> u8 {
        let bytes = self.0.to_le_bytes();
        if self.wants_guest() && bytes[2..4] == user { bytes[1] } else { 0 }
    }

    /// The same expectation, after `count` requests in a row from this user.
    #[must_use]
    pub fn with_requests(self, user: UserTag, count: u8) -> Self {
        let mut bytes = self.0.to_le_bytes();
        if self.wants_guest() {
            bytes[1..4].copy_from_slice(&[count, user[0], user[1]]);
        }
        Self(u64::from_le_bytes(bytes))
    }

    fn fields(self) -> u8 {
        self.0.to_le_bytes()[0]
    }

    fn describe(secret: &[u8; 32], fields: u8, response: ResponseHead<'_>) -> Self {
        let (status, headers, _) = response;
        let status = if matches!(status.as_u16(), 206 | 304) { StatusCode::OK } else { status };
        let mut hasher = blake3::Hasher::new_keyed(secret);
        hasher.update(b"shoal fill note v1").update(status.as_str().as_bytes());
        if fields & IS_HTML != 0 {
            hasher.update(&[u8::from(headers.is_html())]);
        }
        if fields & LENGTH != 0 {
            hasher.update(&find_whole_length(response).unwrap_or(u64::MAX).to_le_bytes());
        }
        for (_, name) in HEADERS.iter().filter(|(field, _)| fields & field != 0) {
            add_field(&mut hasher, headers.value(name).unwrap_or_default());
        }
        let mut note = [fields, 0, 0, 0, 0, 0, 0, 0];
        hasher.finalize_xof().fill(&mut note[4..]);
        Self(u64::from_le_bytes(note))
    }
}

/// Whether even a first request may go as a guest: a path rule with a forced lifetime declares its paths
/// public. That says nothing about a query, which may be a token that works only once.
pub fn is_declared_public(site: &Site, target: &str, credentials: &ClientCredentials) -> bool {
    site.has_public_paths() && !target.contains('?') && !credentials.has_login_header(site)
}

/// Whether even a guest's first request may go without its tracking parameters, at a site that ignores
/// `@tracking`. Its `target` must be one that any crawler could request, and not a link that works only once.
pub fn is_ordinary_landing_page(site: &Site, target: &str) -> bool {
    let is_word = |word: &str| {
        (word.len() <= WORD_BYTES_MAX && word.bytes().all(|byte| byte.is_ascii_lowercase()))
            || (word.len() <= NUMBER_DIGITS_MAX && word.bytes().all(|byte| byte.is_ascii_digit()))
    };
    site.key.ignores_tracking() && target.split(['/', '-', '_', '.']).all(is_word)
}

fn find_whole_length((status, headers, length): ResponseHead<'_>) -> Option<u64> {
    match status {
        StatusCode::PARTIAL_CONTENT => {
            parts::received_range(headers, length).map(|(_, total)| total)
        }
        _ => length,
    }
}
