//! PURE. Decides when clients with credentials get the files of guests, at a site with `files`.
//!
//! Such a site stores only the files that guests get, so a protected upload reaches nobody else. A guest
//! may get a placeholder instead of a refusal. A stored file therefore answers users only if it has the
//! *users' mark*: it comes from a disk and shows no sign of a session, or a user has got the same one.
//! Users who meet a file without the mark share a further key, under which one with the mark is stored.
//!
//! Decided: a `public` file with the mark answers users despite `Vary: Cookie`, which some applications
//! add to all responses. A cookie for a language or a theme still selects its own variant.

use bytes::Bytes;
use http::header::{ACCEPT, COOKIE, LAST_MODIFIED, SET_COOKIE};
use http::{HeaderMap, StatusCode};
use shoal_proto::{Header, ObjectHead, ObjectKey};

use super::audience::{ClientCredentials, has_site_lifetime, is_shared_cookie};
use super::directives::has_directive;
use super::file_types::{is_code, is_file};
use super::parts::has_strong_tag;
use super::vary;
use super::web_files::{is_click_or_call, is_web_file};
use crate::hash::to_key;
use crate::message::cookies::split_cookies;
use crate::message::hop::{self, HeaderLookup, VARIANT_HEADER};
use crate::site::Site;
use crate::uri::glob::glob_matches;

/// The line of [`VARIANT_HEADER`] that marks a file which users get too.
const USERS_MARK: &[u8] = b"users";
/// The values of `Sec-Fetch-Dest` for the files of a page.
const FILE_DESTINATIONS: [&[u8]; 4] = [b"font", b"image", b"script", b"style"];
const IMAGE_EXTENSIONS: [&str; 8] = ["avif", "gif", "ico", "jpeg", "jpg", "png", "svg", "webp"];

/// Whether a request uses the cache despite a cookie of `cookies.bypass`, because it is for a file.
pub(crate) fn waives_bypass(site: &Site, headers: &HeaderMap) -> bool {
    let accepts_first =
        |start: &[u8]| headers.get(ACCEPT).is_some_and(|it| it.as_bytes().starts_with(start));
    // Browsers send `Sec-Fetch-Dest` only over HTTPS.
    let is_embedded = || {
        headers.value("sec-fetch-dest").is_some_and(|it| FILE_DESTINATIONS.contains(&it))
            || accepts_first(b"image/")
            || accepts_first(b"text/css")
    };
    // The audience of the response must be able to see the cookie.
    let is_credential =
        |pair| !is_shared_cookie(site, pair) || !site.cookies.is_bypass_cookie(pair);
    site.shares_files()
        && (site.rules.is_for_files || is_embedded())
        && site.cookies.has_bypass_cookie(headers)
        && !site.key.has_all_cookies(headers)
        && !site.request_headers.changes(&COOKIE)
        && split_cookies(headers).all(is_credential)
}

/// Whether even the first request for a URL may go without its credentials. That suits what pages embed.
/// Downloads and films are often protected, or work only once.
pub fn may_try_guest_first(site: &Site, target: &str, headers: &HeaderMap) -> bool {
    let path = target.split_once('?').map_or(target, |(path, _)| path);
    let extension = path.rsplit_once('.').map_or("", |(_, extension)| extension);
    let is_embedded = || {
        is_web_file(site, target)
            || IMAGE_EXTENSIONS.iter().any(|known| known.eq_ignore_ascii_case(extension))
            || site.files.paths.iter().any(|glob| glob_matches(glob, path))
    };
    site.shares_files()
        && site.rules.is_for_files
        && is_embedded()
        && !is_click_or_call(headers)
        && !site.identity.is_signed(target)
        && !ClientCredentials::find(site, headers).has_login_header(site)
}

/// Whether the site stores this response only if it was made for a guest.
pub fn is_shared_file(site: &Site, response: &impl HeaderLookup) -> bool {
    site.shares_files() && is_file(response)
}

/// Whether the response is a file that was not made for this request.
pub(super) fn is_from_disk(response: &HeaderMap) -> bool {
    is_file(response)
        && (response.contains_key(LAST_MODIFIED) || has_directive(response, "immutable"))
}

/// Whether an application may have made this file for one request, and only the site gives it a lifetime.
/// Frameworks add a weak `ETag` to whatever they send.
pub fn is_generated_file(site: &Site, response: &HeaderMap) -> bool {
    is_shared_file(site, response)
        && !is_from_disk(response)
        && !has_strong_tag(response)
        && site.rules.forced_ttl_s.is_none()
        && has_site_lifetime(&site.rules, response)
}

/// Whether a guest's file answers users without a comparison. Code has no placeholders, but an origin that
/// has looked for a session may have chosen an image by it.
pub fn is_same_for_users(site: &Site, response: &HeaderMap) -> bool {
    let varies = vary::names(response, &COOKIE);
    let ignores_user = if is_code(response) {
        !varies || has_directive(response, "public")
    } else {
        !varies && !response.contains_key(SET_COOKIE)
    };
    (is_from_disk(response) && ignores_user)
        || (is_file(response) && site.rules.forced_ttl_s.is_some())
}

/// The users' mark, if a response with these headers gets it. `is_compared` means that the node has sent a
/// user's request as a guest, and accepted the response for that user.
pub fn find_users_mark(site: &Site, response: &[Header], is_compared: bool) -> Option<Header> {
    let headers = site.shares_files().then(|| hop::from_stored(response))?;
    let is_due = is_file(&headers)
        && (is_compared || has_users_mark(response) || is_same_for_users(site, &headers));
    is_due
        .then(|| Header { name: VARIANT_HEADER.to_owned(), value: Bytes::from_static(USERS_MARK) })
}

fn has_users_mark(stored: &[Header]) -> bool {
    stored.iter().any(|line| line.name == VARIANT_HEADER && line.value == USERS_MARK)
}

/// Whether some requests do not select a stored response.
#[inline]
pub fn depends_on_request(site: &Site, stored: &ObjectHead) -> bool {
    stored.header("vary").is_some()
        || (is_stored_file(site, stored) && !has_users_mark(&stored.headers))
}

fn is_stored_file(site: &Site, stored: &ObjectHead) -> bool {
    stored.status == StatusCode::OK && is_shared_file(site, stored)
}

/// A guest's form of the request, if it has credentials that a stored file was fetched without.
fn find_guest_form(site: &Site, stored: &ObjectHead, request: &HeaderMap) -> Option<HeaderMap> {
    let credentials = Some(ClientCredentials::find(site, request)).filter(|it| !it.is_empty())?;
    let credentials = credentials.outside_vary(&hop::from_stored(&stored.headers));
    (!credentials.is_empty()).then(|| {
        let mut guest = request.clone();
        credentials.remove(site, &mut guest);
        guest
    })
}

/// Like [`vary::selects`], with the site's rules for files.
pub fn selects(site: &Site, stored: &ObjectHead, secret: &[u8; 32], request: &HeaderMap) -> bool {
    let is_selected = vary::selects(stored, secret, request);
    if !is_stored_file(site, stored) {
        return is_selected;
    }
    let find_guest = || find_guest_form(site, stored, request);
    if has_users_mark(&stored.headers) {
        is_selected || find_guest().is_some_and(|guest| vary::selects(stored, secret, &guest))
    } else {
        is_selected && find_guest().is_none()
    }
}

/// Like [`vary::key`], with the site's rules for files.
pub fn find_variant_key(
    site: &Site,
    secret: &[u8; 32],
    url: &ObjectKey,
    other: &ObjectHead,
    request: &HeaderMap,
) -> Option<ObjectKey> {
    let guest =
        is_stored_file(site, other).then(|| find_guest_form(site, other, request)).flatten();
    match guest {
        Some(_) if !has_users_mark(&other.headers) => {
            let mut hasher = blake3::Hasher::new_keyed(secret);
            Some(to_key(hasher.update(b"shoal users v1").update(other.key.as_bytes())))
        }
        guest => vary::key(secret, url, other, guest.as_ref().unwrap_or(request)),
    }
}
