//! Settings for the usual kinds of upstreams: the keys of a `[[site]]` table that a preset fills in
//! where the user has left them out, and what to set on clients.
//!
//! Invariant: a preset contains nothing that a user could not write, and replaces nothing that the user
//! has written. The tables in [`MERGED_TABLES`] are filled in key by key; any other table counts as one
//! key. Deny rules do not replace the preset's path rules.
//!
//! Decided: a preset's path rules that set lifetimes would hide the site's `ttl.forced_s`. A site with
//! that key therefore gets none of these. A stored site keeps its rules, or an upgrade would begin to share files
//! that are marked as private.

use std::sync::LazyLock;

/// The tables that are merged key by key: the preset fills in the keys that the user has not set.
pub const MERGED_TABLES: [&str; 11] = [
    "browser_ttl",
    "bypass_if",
    "compress",
    "cookies",
    "files",
    "forwarded",
    "key",
    "pages",
    "rights",
    "ttl",
    "upgrade",
];

/// A kind of upstream.
#[derive(Debug)]
pub struct SitePreset {
    /// Its name, as in `preset = "pypi"`.
    pub name: &'static str,
    /// Its keys, as TOML.
    pub keys: &'static str,
    /// Instructions for configuring clients; `{url}` stands for the cache.
    pub client: &'static str,
}

/// All presets, sorted by name.
static PRESETS: LazyLock<Vec<SitePreset>> = LazyLock::new(|| {
    let read = |table: &'static str| {
        let (name, table) = table.strip_prefix('[')?.split_once("]\n# ")?;
        let (client, keys) = table.split_once('\n')?;
        Some(SitePreset { name, keys, client })
    };
    include_str!("presets.toml").split("\n\n").filter_map(read).collect()
});

impl SitePreset {
    /// Finds a preset by name.
    ///
    /// # Errors
    /// If the preset does not exist. The error lists the valid names.
    pub fn find(name: &str) -> Result<&'static Self, String> {
        PRESETS.iter().find(|preset| preset.name == name).ok_or_else(|| {
            let names: Vec<_> = PRESETS.iter().map(|preset| preset.name).collect();
            format!("write one of {}", names.join(", "))
        })
    }

    /// The public upstream that users of the preset usually mean, if there is one.
    pub fn origin(&self) -> Option<String> {
        let keys: toml::Table = toml::from_str(self.keys).unwrap_or_default();
        keys.get("origin").and_then(toml::Value::as_str).map(str::to_owned)
    }

    /// Instructions for configuring clients that reach `origin` through the cache at `url`.
    pub fn client(&self, url: &str, origin: &str) -> String {
        self.client
            .replace("{url}", url.trim_end_matches('/'))
            .replace("{host}", origin_host(origin))
    }
}

/// The hosts of a site that configures none: the site's own name, and the host of its origin, which
/// clients send if they use the cache as a proxy.
pub fn default_hosts(name: &str, origin: &str) -> Vec<String> {
    let mut hosts = vec![name.to_ascii_lowercase(), origin_host(origin).to_ascii_lowercase()];
    hosts.dedup();
    hosts
}

fn origin_host(origin: &str) -> &str {
    let host = origin.split_once("://").map_or(origin, |(_, rest)| rest);
    crate::uri::address::host_of(host.split('/').next().unwrap_or(host))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::lint::lint_site;
    use crate::config::site_config::SiteConfig;
    use crate::config::void_patterns::find_void_patterns;
    use crate::site::Sites;

    fn read(preset: &SitePreset) -> SiteConfig {
        let own = format!("name = \"a\"\nhosts = [\"a\"]\npreset = {:?}\n", preset.name);
        let origin = if preset.origin().is_none() { "origin = \"http://o.test\"\n" } else { "" };
        toml::from_str(&format!("{own}{origin}{}", preset.keys)).unwrap()
    }

    #[test]
    fn every_preset_is_a_valid_site() {
        assert!(PRESETS.len() == 18 && PRESETS.is_sorted_by_key(|preset| preset.name));
        for preset in &*PRESETS {
            let site = read(preset);
            assert!(site.origin.starts_with("http"), "{}", preset.name);
            assert_eq!(lint_site(&site), [], "{}", preset.name);
            assert_eq!(find_void_patterns(&site), [], "{}", preset.name);
            Sites::new(vec![site]).unwrap();
            let client = preset.client("http://cache:8080/", "http://o.test:81");
            assert!(client.contains("http://cache:8080"), "{client}");
            assert!(!client.contains("{url}") && !client.contains("8080//"), "{client}");
        }
    }

    /// Immutable files get a long lifetime, and indexes are revalidated.
    #[test]
    fn files_are_kept_and_indexes_validated() {
        for (preset, file, index) in [
            (
                "apt",
                "/debian/pool/main/h/hello/hello_2.10-3_amd64.deb",
                "/debian/dists/sid/InRelease",
            ),
            (
                "apt",
                "/debian/dists/sid/main/by-hash/SHA256/ab",
                "/debian/dists/sid/main/Packages.xz",
            ),
            ("cargo", "/.shoal/https/static.crates.io/crates/a/1.0.0/download", "/se/rd/serde"),
            ("go", "/golang.org/x/text/@v/v0.3.0.zip", "/golang.org/x/text/@v/list"),
            ("go", "/golang.org/x/text/@v/v0.3.0.mod", "/golang.org/x/text/@v/master.info"),
            ("maven", "/maven2/a/b/1.0/b-1.0.jar", "/maven2/a/b/maven-metadata.xml"),
            ("maven", "/maven2/a/b/1.0/b-1.0.pom", "/maven2/a/b/1.0-SNAPSHOT/b-1.0-SNAPSHOT.jar"),
            ("maven", "/maven2/a/b/1.0/b-1.0.aar.sha1", "/maven2/a/b/maven-metadata.xml.sha1"),
            ("conda", "/main/noarch/a-1.0-0.conda", "/main/noarch/repodata.json.zst"),
            ("dnf", "/os/Packages/a-1.0-1.noarch.rpm", "/os/repodata/repomd.xml"),
            ("helm", "/charts/a-1.0.0.tgz", "/index.yaml"),
            ("npm", "/@types/node/-/node-20.0.0.tgz", "/@types%2fnode"),
            ("ollama", "/v2/library/a/blobs/sha256:ab", "/v2/library/a/manifests/8b"),
            ("registry", "/v2/library/a/blobs/sha256:ab", "/v2/library/a/manifests/latest"),
            ("registry", "/v2/library/a/manifests/sha256:ab", "/v2/library/a/tags/list"),
            ("pypi", "/.shoal/https/files.pythonhosted.org/packages/a.whl", "/simple/a/"),
        ] {
            let sites = Sites::new(vec![read(SitePreset::find(preset).unwrap())]).unwrap();
            let lifetime = |path| sites.get("a").unwrap().for_target(path).rules.default_ttl_s;
            assert_eq!((lifetime(file), lifetime(index)), (Some(31_536_000), None), "{preset}");
            let ttl = |path| sites.get("a").unwrap().for_target(path).ttl.clone();
            assert_eq!((ttl(file).max_s, ttl(index).max_s), (None, Some(9)), "{preset}");
            for ttl in [ttl(file), ttl(index)] {
                assert_eq!(
                    (ttl.stale_if_error_s, ttl.stale_after_ms),
                    (Some(604_800), Some(2_000))
                );
            }
        }
    }

    #[test]
    fn apt_sends_only_the_sites_repository_to_the_cache() {
        let line = SitePreset::find("apt").unwrap().client("http://cache", "http://o.test:81");
        assert!(line.contains("Proxy::o.test \"http://cache/\""), "{line}");
    }

    #[test]
    fn unknown_preset_error_lists_all_presets() {
        let refused = SitePreset::find("dockerhub").unwrap_err();
        assert!(refused.contains("pypi, registry, s3"), "{refused}");
    }

    #[test]
    fn default_hosts_are_site_name_and_origin_host() {
        assert_eq!(default_hosts("hub", "https://huggingface.co"), ["hub", "huggingface.co"]);
        assert_eq!(default_hosts("Hub", "http://127.0.0.1:80/"), ["hub", "127.0.0.1"]);
        assert_eq!(default_hosts("pypi.org", "https://PyPI.org"), ["pypi.org"]);
    }
}
