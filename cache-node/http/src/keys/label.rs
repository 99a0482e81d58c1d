//! PURE. Labels: keyed hashes by which purges by prefix and by tag match objects. They hide paths
//! and tags from the index and from logs, and are bound to the site, so that a purge never affects
//! other sites.
//!
//! Objects also carry labels for the keys that release 0.1 used for their URL, at 8 bytes per key.
//! Its purges then match them, whichever version the super-nodes run.
//!
//! Invariants: the same path and tags have the same labels on every node. Objects that exceed a
//! bound are matched by more purges, never by fewer. Two texts share a label with a probability of
//! 2⁻⁶⁴, and then are purged together, which costs one fill.

use std::borrow::Cow;

use http::{HeaderMap, HeaderName};
use shoal_proto::limits::{LABELS_MAX, PATH_LEVELS_MAX, PORTABLE_LABELS_MAX};
use shoal_proto::{Labels, ObjectKey};

use super::parent_labels;
use super::tags::{compound_tags, split_tags};
use crate::hash::add_field;
use crate::site::Site;
use crate::upstream::spellings;
use crate::uri::target;

/// Longest tag with a label, in bytes; an object with a longer tag matches purges by any tag.
pub const TAG_BYTES_MAX: usize = 1024;

const PATH: u8 = b'p';
const TAG: u8 = b't';
const VARIANT: u8 = b'v';

/// A response's headers, and the names of those that contain tags.
pub type Tagged<'a> = (&'a HeaderMap, &'a [HeaderName]);

/// The labels of a response for `target` (path and query).
pub fn labels(secret: &[u8; 32], site: &str, target: &str, headers: Tagged<'_>) -> Labels {
    let path = plain_path(target);
    let mut hashes: Vec<u64> =
        prefixes(&path).map(|prefix| label(secret, PATH, site, prefix)).collect();
    if !path.ends_with('/') || hashes.len() == PATH_LEVELS_MAX {
        hashes.push(label(secret, PATH, site, &path));
    }
    let mut labels = Labels { hashes, every_tag: false };
    add_tags(&mut labels, secret, site, headers);
    labels
}

/// The labels of a response's tags alone, to [`merge`] into those of an object.
pub fn hash_tags(secret: &[u8; 32], site: &str, headers: Tagged<'_>) -> Labels {
    let mut labels = Labels::default();
    add_tags(&mut labels, secret, site, headers);
    labels
}

/// Adds the labels of the tags in a `304` response. Existing labels are kept.
pub fn validated(labels: &Labels, secret: &[u8; 32], site: &str, headers: Tagged<'_>) -> Labels {
    let mut labels = labels.clone();
    // An object with unknown labels matches every purge, and must continue to do so.
    if !labels.hashes.is_empty() {
        add_tags(&mut labels, secret, site, headers);
    }
    labels
}

/// Adds the labels of another object, so that its purges also match the object with `labels`.
pub fn merge(mut labels: Labels, other: &Labels) -> Labels {
    let new: Vec<_> = other.hashes.iter().filter(|it| !labels.hashes.contains(it)).collect();
    labels.hashes.extend(new);
    labels.every_tag |= other.every_tag;
    truncate(labels)
}

/// Drops the labels beyond the limit. The object then matches purges by any tag.
fn truncate(mut labels: Labels) -> Labels {
    labels.every_tag |= labels.hashes.len() > LABELS_MAX;
    labels.hashes.truncate(LABELS_MAX);
    labels
}

/// Adds the labels by which purges match an object under its other names: `urls`, the keys of its
/// URL that differ from the object's key, and the path as release 0.1 spelled it. Every version
/// purges a URL by its key and by the [`variants_label`] of that key.
pub fn add_aliases(
    labels: Labels,
    secret: &[u8; 32],
    site: &str,
    target: &str,
    urls: &[ObjectKey],
) -> Labels {
    add_spelled_aliases(labels, secret, site, &[target.to_owned()], urls)
}

/// Like [`add_aliases`], also for the paths by which other clients of the site name the same resource.
pub fn add_site_aliases(
    labels: Labels,
    secret: &[u8; 32],
    site: &Site,
    target: &str,
    urls: &[ObjectKey],
) -> Labels {
    add_spelled_aliases(labels, secret, site.name(), &spellings::list_all(site, target), urls)
}

/// Adds the label of an npm package's scope to a validated object. Releases up to 0.3 gave none to
/// `/@scope%2Fname`, and a document that never changes would escape purges of `/@scope/` for ever.
pub fn add_missing_scope(labels: Labels, secret: &[u8; 32], site: &Site, target: &str) -> Labels {
    // An object with unknown labels matches every purge already.
    if labels.hashes.is_empty() || !spellings::has_scope(site, target) {
        return labels;
    }
    add_site_aliases(labels, secret, site, target, &[])
}

/// `labels` are those of the first target.
fn add_spelled_aliases(
    mut labels: Labels,
    secret: &[u8; 32],
    site: &str,
    targets: &[String],
    urls: &[ObjectKey],
) -> Labels {
    let mut aliases: Vec<u64> = urls.iter().map(|url| variants_label(secret, site, url)).collect();
    let own = targets.first().map(|target| plain_path(target)).unwrap_or_default();
    let others = targets.iter().map(|target| target::unencoded(&plain_path(target)));
    for other in others.filter(|other| *other != own) {
        let paths = prefixes(&other).chain([other.as_str()]);
        let found = paths.map(|path| label(secret, PATH, site, path));
        aliases.extend(found.filter(|label| !labels.hashes.contains(label)));
    }
    // Tags come last, because only tags can be dropped: `every_tag` replaces them.
    aliases.truncate(PORTABLE_LABELS_MAX - PATH_LEVELS_MAX - 1);
    aliases.append(&mut labels.hashes);
    truncate(Labels { hashes: aliases, ..labels })
}

/// The label shared by all variants of a URL that have their own keys.
pub fn variants_label(secret: &[u8; 32], site: &str, url: &ObjectKey) -> u64 {
    label(secret, VARIANT, site, &url.to_string())
}

/// The labels by which a purge matches a path with any query, and all paths below it.
pub fn prefix_labels(secret: &[u8; 32], site: &Site, path: &str) -> Vec<u64> {
    let mut labels = Vec::new();
    let path = plain_path(path);
    let mut paths = spellings::list_all(site, &path);
    // Purges must encode a real asterisk, but clients need not.
    paths.extend(path.contains("%2A").then(|| path.replace("%2A", "*")));
    // A prefix covers every query, so only the spellings of its path matter.
    for path in paths.iter().filter(|it| !it.contains('?')) {
        labels.extend(path_labels(secret, site.name(), path));
        if !path.ends_with('/') {
            labels.extend(path_labels(secret, site.name(), &format!("{path}/")));
        }
    }
    labels
}

/// The labels by which a purge matches a path, or all paths below it if it ends in `/`. There may
/// be two, since release 0.1 used another label if the path has characters that clients should
/// encode.
pub fn path_labels(secret: &[u8; 32], site: &str, path: &str) -> Vec<u64> {
    let path = plain_path(path);
    let label = |path: &str| spelled_path_label(secret, site, path);
    let mut labels = vec![label(&path), label(&target::unencoded(&path))];
    labels.dedup();
    labels
}

fn spelled_path_label(secret: &[u8; 32], site: &str, path: &str) -> u64 {
    let deepest = prefixes(path).last().unwrap_or("/");
    // Below the deepest level that has its own label, that label matches everything.
    let deep = path.ends_with('/') && path.len() > deepest.len();
    label(secret, PATH, site, if deep { deepest } else { path })
}

/// The label of the prefix `/`, which all objects of a site have.
pub fn root_label(secret: &[u8; 32], site: &str) -> u64 {
    label(secret, PATH, site, "/")
}

/// The label of a tag.
pub fn tag_label(secret: &[u8; 32], site: &str, tag: &str) -> u64 {
    label(secret, TAG, site, tag)
}

/// Yields `/`, `/a/`, `/a/b/`, up to the deepest labelled level.
fn prefixes(path: &str) -> impl Iterator<Item = &str> {
    path.match_indices('/').map(|(at, _)| &path[..=at]).take(PATH_LEVELS_MAX)
}

fn add_tags(labels: &mut Labels, secret: &[u8; 32], site: &str, (headers, tags): Tagged<'_>) {
    parent_labels::add_received(labels, secret, site, headers);
    for name in tags {
        for line in headers.get_all(name) {
            let Ok(line) = str::from_utf8(line.as_bytes()) else {
                labels.every_tag = true;
                continue;
            };
            // A long list with the other separator is not one tag.
            let compound = compound_tags(name, line).filter(|tag| tag.len() <= TAG_BYTES_MAX);
            for tag in split_tags(line).chain(compound) {
                add_tag(labels, tag, tag_label(secret, site, tag));
            }
        }
    }
}

fn add_tag(labels: &mut Labels, tag: &str, label: u64) {
    if labels.hashes.contains(&label) {
        return;
    }
    // Path labels come first and never exceed their own limit.
    let full = labels.hashes.len() >= LABELS_MAX;
    if full || tag.len() > TAG_BYTES_MAX {
        labels.every_tag = true;
    } else {
        labels.hashes.push(label);
    }
}

/// The normalised path without the query.
fn plain_path(target: &str) -> Cow<'_, str> {
    target::with_slash(target::normalize_path(target))
}

fn label(secret: &[u8; 32], kind: u8, site: &str, text: &str) -> u64 {
    let mut hasher = blake3::Hasher::new_keyed(secret);
    hasher.update(b"shoal label v1").update(&[kind]);
    add_field(&mut hasher, site.as_bytes());
    add_field(&mut hasher, text.as_bytes());
    let mut first = [0; 8];
    hasher.finalize_xof().fill(&mut first);
    u64::from_le_bytes(first)
}

#[cfg(test)]
mod tests {
    use http::HeaderValue;
    use proptest::prelude::*;
    use shoal_proto::limits::TAGS_MAX;

    use super::*;
    use crate::site::Sites;

    const SECRET: [u8; 32] = [7; 32];

    fn tags() -> Vec<HeaderName> {
        crate::config::rules::CachingRules::default().tags
    }

    fn headers(lines: &[(&'static str, &str)]) -> HeaderMap {
        let mut headers = HeaderMap::new();
        for (name, value) in lines {
            headers.append(*name, HeaderValue::from_bytes(value.as_bytes()).unwrap());
        }
        headers
    }

    #[test]
    fn a_package_of_an_earlier_release_gets_the_label_of_its_scope() {
        let text = "name = 'a'\nhosts = ['*']\norigin = 'http://o.test'\npreset = 'npm'";
        let site = Sites::new(vec![toml::from_str(text).unwrap()]).unwrap().get("a").unwrap();
        let target = "/@team%2ftool";
        let scope = prefix_labels(&SECRET, &site, "/@team/")[0];
        let complete = |labels| add_missing_scope(labels, &SECRET, &site, target);
        let stored = labels(&SECRET, site.name(), target, (&HeaderMap::new(), &[]));
        assert!(!stored.hashes.contains(&scope));
        let completed = complete(stored);
        assert!(completed.hashes.contains(&scope));
        assert_eq!(complete(completed.clone()).hashes, completed.hashes);
        assert!(complete(Labels { hashes: Vec::new(), every_tag: false }).hashes.is_empty());
    }

    fn label_hashes(target: &str) -> Vec<u64> {
        labels(&SECRET, "docs", target, (&HeaderMap::new(), &tags())).hashes
    }

    fn path(path: &str) -> u64 {
        path_labels(&SECRET, "docs", path)[0]
    }

    #[test]
    fn a_path_has_its_prefixes_and_itself() {
        let found = label_hashes("/a/b/c.html?q=/x/");
        assert_eq!(found, [path("/"), path("/a/"), path("/a/b/"), path("/a/b/c.html")]);
        for other in ["/a", "/a/b", "/b/", "/a/b/c.html/", "/x/", "/a/b/c"] {
            assert!(!found.contains(&path(other)), "{other}");
        }
        assert!(label_hashes("/a/b/").contains(&path("/a/b/")));
        assert_eq!(label_hashes("/"), [path("/")]);
    }

    #[test]
    fn all_spellings_of_a_path_have_the_same_labels() {
        assert_eq!(label_hashes("/%61/%2fb%7e"), label_hashes("/a/%2Fb~"));
        assert_ne!(label_hashes("/a/%2fb"), label_hashes("/a//b"));
        assert_eq!(label_hashes("/100%/%zz/%"), label_hashes("/100%/%zz/%"));
        assert_eq!(label_hashes("/d/café/x"), label_hashes("/d/caf%c3%a9/x"));
    }

    /// The label that release 0.1 used for a path with unencoded characters.
    #[test]
    fn labels_of_release_0_1_are_purged_too() {
        let earlier = |path| label(&SECRET, PATH, "docs", path);
        let purged = |path| path_labels(&SECRET, "docs", path);
        assert_eq!(purged("/d/caf%C3%A9/"), [earlier("/d/caf%C3%A9/"), earlier("/d/café/")]);
        assert_eq!(purged("/d/café"), [earlier("/d/caf%C3%A9"), earlier("/d/café")]);
        assert_eq!(purged("/%61/%2f"), [earlier("/a/%2F")]);
    }

    #[test]
    fn sites_kinds_and_secrets_keep_labels_apart() {
        assert_ne!(path("/a/"), path_labels(&SECRET, "apt", "/a/")[0]);
        assert_ne!(path("/a/"), path_labels(&[8; 32], "docs", "/a/")[0]);
        assert_ne!(path("/a/"), tag_label(&SECRET, "docs", "/a/"));
    }

    #[test]
    fn tags_come_from_both_headers() {
        let lines = [("surrogate-key", "one two"), ("cache-tag", "three, four five,,three")];
        let found = labels(&SECRET, "docs", "/", (&headers(&lines), &tags()));
        for tag in ["one", "two", "three", "four five", "four", "five"] {
            assert!(found.hashes.contains(&tag_label(&SECRET, "docs", tag)), "{tag}");
        }
        assert_eq!((found.hashes.len(), found.every_tag), (7, false));
        let before = labels(&SECRET, "docs", "/", (&headers(&lines[..1]), &tags()));
        let after = validated(&before, &SECRET, "docs", (&headers(&lines[1..]), &tags()));
        assert_eq!(after, found);
        let unknown = Labels::default();
        assert_eq!(validated(&unknown, &SECRET, "docs", (&headers(&lines), &tags())), unknown);
    }

    #[test]
    fn hundreds_of_tags_are_found_with_any_separator() {
        let all: Vec<_> = (0..500).map(|number| format!("caf\u{e9}:{number}")).collect();
        for name in ["surrogate-key", "cache-tag"] {
            for separator in [" ", ",", ", ", " ,\t"] {
                let response = headers(&[(name, &all.join(separator))]);
                let found = labels(&SECRET, "docs", "/", (&response, &tags()));
                let expected: Vec<_> =
                    all.iter().map(|it| tag_label(&SECRET, "docs", it)).collect();
                assert!(found.hashes[1..] == expected && !found.every_tag, "{name}: {separator:?}");
            }
        }
    }

    #[test]
    fn labels_of_path_and_url_precede_all_tags() {
        let line: String = (0..500).map(|number| format!("t{number} ")).collect();
        let target = "/caf%C3%A9".repeat(20);
        let urls = [ObjectKey::new([1; 32])];
        let all_labels = |response: &HeaderMap| {
            let found = labels(&SECRET, "docs", &target, (response, &tags()));
            add_aliases(found, &SECRET, "docs", &target, &urls).hashes
        };
        let untagged = all_labels(&HeaderMap::new());
        assert!(untagged.len() <= PORTABLE_LABELS_MAX);
        assert!(all_labels(&headers(&[("cache-tag", &line)])).starts_with(&untagged));
    }

    #[test]
    fn object_with_too_many_tags_matches_every_tag() {
        let many = |count: usize| (0..count).map(|n| format!("t{n} ")).collect::<String>();
        let labels_for_tags = |text: &str| {
            let found = headers(&[("surrogate-key", text)]);
            labels(&SECRET, "docs", "/a", (&found, &tags()))
        };
        assert!(!labels_for_tags(&many(TAGS_MAX)).every_tag);
        assert!(labels_for_tags(&many(3 * TAGS_MAX)).every_tag);
        assert!(labels_for_tags(&"x".repeat(TAG_BYTES_MAX + 1)).every_tag);
    }

    #[test]
    fn variants_are_found_by_their_url() {
        let url = ObjectKey::new([1; 32]);
        let other = ObjectKey::new([2; 32]);
        let with_aliases = |labels| add_aliases(labels, &SECRET, "docs", "/a", &[url]);
        let found = with_aliases(labels(&SECRET, "docs", "/a", (&HeaderMap::new(), &tags())));
        assert!(found.hashes.contains(&variants_label(&SECRET, "docs", &url)));
        assert!(!found.hashes.contains(&variants_label(&SECRET, "docs", &other)));
        assert!(!found.every_tag);
        let full = with_aliases(Labels { hashes: vec![1; LABELS_MAX], every_tag: false });
        assert_eq!((full.hashes.len(), full.every_tag), (LABELS_MAX, true));
    }

    proptest! {
        #[test]
        fn every_path_under_a_prefix_has_its_label(
            above in prop::collection::vec("[a-z%]{0,3}", 0..25),
            below in "[a-z/]{0,20}",
        ) {
            let prefix: String = above.iter().map(|segment| format!("/{segment}")).collect::<String>() + "/";
            let found = label_hashes(&format!("{prefix}{below}"));
            prop_assert!(found.contains(&path(&prefix)), "{}", prefix);
            prop_assert!(found.len() <= LABELS_MAX);
        }
    }
}
