//! Package indexes, one for each of their presets.

use super::{PUBLIC_CACHING, UpstreamBuilder};
use crate::scenario::Quirk::*;
use crate::scenario::{Delivery, MockHost, Resource, User};

/// The presets of package indexes, each with the path of a file that it keeps for a year.
const PACKAGE_PRESETS: [(&str, &str); 6] = [
    ("apt", "/debian{run}/pool/main/a.deb"),
    ("cargo", "/crates{run}/a/1.0.0/download"),
    ("go", "/module{run}/@v/v1.0.0.zip"),
    ("maven", "/maven{run}/a/1.0/a-1.0.jar"),
    ("npm", "/package{run}/-/a-1.0.0.tgz"),
    ("pypi", "/packages{run}/a-1.0.whl"),
];

impl UpstreamBuilder<'_> {
    pub(super) fn build_packages(&mut self) {
        let (preset, file) = self.rng.pick(&PACKAGE_PRESETS);
        self.set(&format!("preset = \"{preset}\""));
        self.choose_access(25, "basic", "/index{run}/*");
        self.maybe_set(70, "follow = [\"{store}\"]");
        let public = self.add_group(&User::ALL);
        let group = if self.rng.chance(30) { self.add_private_group() } else { public };
        let mut index = Resource::new("/index{run}/a/", "index", group);
        index.cache_control = self.rng.pick(&PUBLIC_CACHING);
        if ["cargo", "npm", "pypi"].contains(&preset) {
            self.set("links = [\"{store:port}\"]");
            index.quirks.push(LinksToStore);
            let mut linked = Resource::new("/files/{run}/a.whl", "linked", public);
            linked.host = MockHost::Store;
            linked.length = self.pick_length();
            self.add(linked, &[(100, Immutable)]);
        }
        self.add(
            index,
            &[(20, Aged), (20, SetsCookie), (25, VariesByLanguage), (30, ShortVaryIn304)],
        );
        let mut file = Resource::new(file, "package", group);
        file.length = self.pick_length();
        file.delivery = self.rng.pick(&[Delivery::Direct, Delivery::Direct, Delivery::Store]);
        self.add(file, &[(100, Immutable), (20, SetsCookie)]);
    }
}
