//! PURE. Looks up names in `known_names.txt`: what browsers, CDNs, proxies, tracers and
//! analytics scripts add to requests.
//!
//! Hits look up every cookie if their site's rules name `@analytics`, so a lookup is one binary search.
//! That needs the table's rule that no name begins with the fixed start of a pattern. The names of
//! sessions have no fixed start, so they are compared one by one, but only with unknown cookies.

use std::sync::LazyLock;

use http::{HeaderMap, HeaderName};

use crate::message::cookies::{list_possible_names, may_match_any_name};
use crate::message::hop;
use crate::uri::glob::glob_matches_by;

/// Stands for all cookies of the table in a site's list. No usual name contains `@`.
pub(super) const ANALYTICS: &str = "@analytics";
/// Stands for the table's cookies of sessions.
pub(super) const SESSIONS: &str = "@sessions";
/// Stands for the table's query parameters.
pub(super) const TRACKING: &str = "@tracking";
const TABLE: &str = include_str!("known_names.txt");

/// What a known name says about the client. The table describes each kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NameKind {
    Harmless,
    Context,
    Login,
    Cookie,
    Setting,
    Session,
    Parameter,
}

struct KnownName {
    /// The text before the first `*`.
    start: &'static str,
    pattern: &'static str,
    kind: NameKind,
}

static HEADERS: LazyLock<Vec<KnownName>> = LazyLock::new(|| {
    read_table(&[
        ("harmless ", NameKind::Harmless),
        ("context ", NameKind::Context),
        ("login ", NameKind::Login),
    ])
});
static COOKIES: LazyLock<Vec<KnownName>> =
    LazyLock::new(|| read_table(&[("cookie ", NameKind::Cookie), ("setting ", NameKind::Setting)]));
static SESSION_COOKIES: LazyLock<Vec<KnownName>> =
    LazyLock::new(|| read_table(&[("session ", NameKind::Session)]));
static PARAMETERS: LazyLock<Vec<KnownName>> =
    LazyLock::new(|| read_table(&[("parameter ", NameKind::Parameter)]));

/// The sorted names of the lines with these labels.
fn read_table(labels: &[(&str, NameKind)]) -> Vec<KnownName> {
    let mut names = Vec::new();
    for &(label, kind) in labels {
        let lines = TABLE.lines().filter_map(|line| line.strip_prefix(label));
        for pattern in lines.flat_map(str::split_whitespace) {
            let start = pattern.split('*').next().unwrap_or(pattern);
            names.push(KnownName { start, pattern, kind });
        }
    }
    names.sort_unstable_by_key(|name| name.start);
    names
}

fn find_kind(names: &[KnownName], name: &[u8]) -> Option<NameKind> {
    find_name(names, name).map(|known| known.kind)
}

fn find_name<'a>(names: &'a [KnownName], name: &[u8]) -> Option<&'a KnownName> {
    let end = names.partition_point(|known| known.start.as_bytes() <= name);
    let known = names[..end].last()?;
    glob_matches_by(known.pattern.as_bytes(), name, u8::eq).then_some(known)
}

/// The table's pattern for a query parameter.
pub(crate) fn find_tracking_pattern(name: &str) -> Option<&'static str> {
    find_name(&PARAMETERS, name.as_bytes()).map(|known| known.pattern)
}

/// The kind of a request header; `None` if nobody has listed it.
pub(crate) fn classify_header(name: &HeaderName) -> Option<NameKind> {
    find_kind(&HEADERS, name.as_ref())
}

/// Whether the table lists a cookie's name as one that guests have too.
pub(crate) fn is_analytics_name(name: &[u8]) -> bool {
    find_kind(&COOKIES, name) == Some(NameKind::Cookie)
}

/// Whether some origin may read a cookie's name as that of a known session.
pub(crate) fn is_session_name(name: &[u8]) -> bool {
    find_kind(&COOKIES, name).is_none()
        && may_match_any_name(SESSION_COOKIES.iter().map(|known| known.pattern), name)
}

/// Whether a header names only workloads of a service mesh, such as its gateway. Envoy uses the same
/// header for the certificates of users, which have no SPIFFE id.
pub(crate) fn names_only_workloads(name: &HeaderName, headers: &HeaderMap) -> bool {
    let is_workload = |element: &[u8]| {
        element.split(|byte| *byte == b';').any(|field| field.starts_with(b"URI=spiffe://"))
    };
    name == "x-forwarded-client-cert" && hop::members(headers, name).all(is_workload)
}

/// Whether the table lists every cookie that an origin may find in a pair. Consent cookies have commas
/// in their values, but the text after the last `=` cannot be a further cookie with a value.
pub(crate) fn is_analytics_cookie(pair: &[u8]) -> bool {
    let end = pair.iter().rposition(|byte| *byte == b'=').unwrap_or(pair.len());
    list_possible_names(&pair[..end]).all(is_analytics_name)
}

/// Whether an origin can find only a visitor's setting in a pair, such as a language.
pub(crate) fn is_setting_cookie(pair: &[u8]) -> bool {
    list_possible_names(pair).all(|name| find_kind(&COOKIES, name) == Some(NameKind::Setting))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_name_of_the_table_is_found() {
        for names in [&*HEADERS, &*COOKIES, &*PARAMETERS] {
            for pair in names.windows(2) {
                let hidden = find_kind(&pair[..1], pair[1].start.as_bytes());
                assert_eq!(hidden, None, "{} overlaps {}", pair[0].pattern, pair[1].pattern);
            }
            for known in names {
                let name = known.pattern.replace('*', "zz");
                assert_eq!(find_kind(names, name.as_bytes()), Some(known.kind), "{name}");
            }
        }
        let lines = TABLE.lines().filter(|line| !line.starts_with('#'));
        let count = lines.flat_map(|line| line.split_whitespace().skip(1)).count();
        assert_eq!(
            count,
            HEADERS.len() + COOKIES.len() + SESSION_COOKIES.len() + PARAMETERS.len(),
            "a line has an unknown kind"
        );
        assert!(HEADERS.iter().all(|known| known.pattern == known.pattern.to_lowercase()));
    }

    #[test]
    fn sessions_are_found_in_every_spelling() {
        let names = "PHPSESSID JSESSIONID sessionid _shop_session connect.sid connect_sid %73id \
                     __Secure-authjs.session-token sb-p-auth-token.0 SSESS1f wordpress_logged_in_1f";
        for name in names.split(' ') {
            assert!(is_session_name(name.as_bytes()), "{name}");
        }
        for name in ["_hjSession_1", "sbjs_session", "__stripe_sid", "csrftoken", "XSRF-TOKEN"] {
            assert!(!is_session_name(name.as_bytes()), "{name}");
        }
    }

    #[test]
    fn a_login_does_not_pass_as_an_analytics_cookie() {
        for pair in ["_ga=1", "_ga_X1=2", "cookieyes-consent=id:1,action:yes"] {
            assert!(is_analytics_cookie(pair.as_bytes()), "{pair}");
        }
        for pair in ["_gallery_session=1", "_ga=1, sid=2", "CF_Authorization=1", "mp_login=1", ""]
            .into_iter()
            .chain(["ph_phc_1_posthog=1", "AMP_1f=1"])
        {
            assert!(!is_analytics_cookie(pair.as_bytes()), "{pair}");
        }
    }
}
