//! PURE. Decides whether an upstream's throttling of one request applies to the whole cluster, and to
//! which paths.
//!
//! A 429 does not say what is limited. It therefore pauses only its own path, until several paths
//! show that the limit covers their common folder, or the whole host.

use std::collections::VecDeque;
use std::ops::Range;

use http::{HeaderMap, HeaderName, Method, StatusCode};

use crate::site::{OriginUrl, Site};
use crate::uri::target;

/// A folder is paused while this many different paths below it are paused.
const PATHS_PER_FOLDER: usize = 3;
/// Most paused paths that are remembered per budget.
const PATHS_MAX: usize = 32;
/// Most levels of folders that can be paused separately.
const FOLDERS_MAX: usize = 8;

/// Headers that browsers send with every request, and that origins do not use to assign quotas.
const BROWSER_HEADERS: [&str; 5] =
    ["referer", "origin", "dnt", "priority", "upgrade-insecure-requests"];

/// Whether the request is a read in which nothing identifies a client, so that a rate limit on it
/// applies to the whole cluster. Unknown headers count as credentials, since they may be API keys.
pub fn is_anonymous_read(site: &Site, method: &Method, target: &str, headers: &HeaderMap) -> bool {
    let is_from_browser = |name: &HeaderName| {
        name.as_str().starts_with("sec-") || BROWSER_HEADERS.contains(&name.as_str())
    };
    let others = headers.iter().filter(|(name, _)| !is_from_browser(name));
    let others = others.map(|(name, value)| (name.clone(), value.clone())).collect();
    matches!(*method, Method::GET | Method::HEAD) && site.identity.is_anonymous(target, &others)
}

/// The hashes under which a request can be paused: its host, its folders from the top, and its path.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PauseScopes(Vec<u64>);

impl PauseScopes {
    /// The scopes of a request for `target`. The query is ignored.
    pub fn new(origin: &OriginUrl, target: &str) -> Self {
        let path = target::normalize_path(target);
        let folders = path.match_indices('/').skip(1).take(FOLDERS_MAX);
        let names = folders.map(|(at, _)| format!("{origin}{}", &path[..at]));
        let names =
            [origin.to_string()].into_iter().chain(names).chain([format!("{origin}{path}?")]);
        let hash = |name: String| {
            blake3::hash(name.as_bytes())
                .as_bytes()
                .first_chunk()
                .copied()
                .map_or(0, u64::from_le_bytes)
        };
        Self(names.map(hash).collect())
    }

    /// The longest of the pauses that `find_pause_ms` returns for these scopes.
    pub fn longest_pause_ms(&self, find_pause_ms: impl Fn(u64) -> u64) -> u64 {
        self.0.iter().copied().map(find_pause_ms).max().unwrap_or(0)
    }
}

/// The paths whose responses have asked for a pause, and when each pause ends.
#[derive(Default)]
pub struct PausedPaths(VecDeque<(PauseScopes, u64)>);

impl PausedPaths {
    /// Records that a response asks for the `pause`, from now to its end in milliseconds. Returns the
    /// scope to pause. A 503 applies to the whole host.
    pub fn record(
        &mut self,
        scopes: PauseScopes,
        status: StatusCode,
        pause: Range<u64>,
    ) -> Option<u64> {
        if status != StatusCode::TOO_MANY_REQUESTS {
            return scopes.0.first().copied();
        }
        self.0.retain(|(known, until_ms)| *until_ms > pause.start && *known != scopes);
        self.0.truncate(PATHS_MAX - 1);
        let count_others =
            |scope: &u64| self.0.iter().filter(|(known, _)| known.0.contains(scope)).count();
        let folder = scopes.0.iter().rfind(|scope| count_others(scope) + 1 >= PATHS_PER_FOLDER);
        let scope = folder.or(scopes.0.last()).copied();
        // The paths of a paused folder count as one, or a further path would pause the whole host.
        self.0.retain(|(known, _)| folder.is_none_or(|folder| !known.0.contains(folder)));
        self.0.push_front((scopes, pause.end));
        scope
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::uri::address::parse_origin;

    #[test]
    fn a_pause_grows_only_to_what_the_throttled_paths_have_in_common() {
        let scopes =
            |target: &str| PauseScopes::new(&parse_origin("http://a.test").unwrap(), target);
        for (throttled, expected) in [
            ("/api/search?a /api/search?b /api/search?c", [true, false, false]),
            ("/api/search/a /api/search/b /api/search/c /other", [false, false, false]),
            ("/api/a /api/b/c /api/d", [true, true, false]),
            ("/a /b /c/d", [true, true, true]),
        ] {
            let mut paths = PausedPaths::default();
            let record = |it| paths.record(scopes(it), StatusCode::TOO_MANY_REQUESTS, 0..9);
            let paused: Vec<_> = throttled.split(' ').filter_map(record).collect();
            let is_paused =
                |it| scopes(it).longest_pause_ms(|scope| paused.contains(&scope).into()) > 0;
            assert_eq!(["/api/search", "/api/login", "/"].map(is_paused), expected, "{throttled}");
        }
    }
}
