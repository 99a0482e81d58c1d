//! Model hubs: a gated model with a public README.

use super::UpstreamBuilder;
use crate::scenario::Quirk::*;
use crate::scenario::{CredentialLocation, Delivery, Resource, User, Validator};
use crate::world::COMMIT;

impl UpstreamBuilder<'_> {
    pub(super) fn build_hub(&mut self) {
        self.set("preset = \"huggingface\"");
        self.set("follow = [\"{store}\"]");
        let by_origin = self.choose_access(60, "bearer", "/org{run}/*");
        if !by_origin {
            let locations = [
                CredentialLocation::Bearer,
                CredentialLocation::Cookie,
                CredentialLocation::Header("x-api-key"),
            ];
            self.scenario.credential_location = self.rng.pick(&locations);
        }
        let revision = self.rng.pick(&[COMMIT, COMMIT, "main"]);
        let immutable = (if revision == COMMIT { 100 } else { 0 }, Immutable);
        let public = self.add_group(&User::ALL);
        let gated = self.add_private_group();
        let file =
            |model: &str, name: &str| format!("/org{{run}}/{model}/resolve/{revision}/{name}");
        let mut weights = Resource::new(&file("gated", "model.bin"), "weights", gated);
        weights.length = self.pick_length();
        weights.cache_control = self.rng.pick(&["", "", "private", "private, no-store"]);
        weights.delivery = self.rng.pick(&[Delivery::Store, Delivery::Store, Delivery::Direct]);
        let weights = self.add(weights, &[immutable, (80, LinkedDigest)]);
        let mut readme = Resource::new(&file("gated", "README.md"), "readme", public);
        readme.delivery = self.rng.pick(&[Delivery::Direct, Delivery::Relative]);
        self.add(readme, &[immutable]);
        self.add(
            Resource::new(&file("gated", "config.json"), "config", gated),
            &[immutable, (20, HeadNeedsNoAuth)],
        );
        if self.rng.chance(50) {
            let optional = Resource::new(&file("gated", "optional.json"), "optional", public);
            self.add(optional, &[immutable, (100, Absent)]);
        }
        if self.rng.chance(50) {
            let name = self.rng.pick(&["old", "GATED"]);
            let old = Resource::new(&file(name, "model.bin"), "old", gated);
            self.add(Resource { delivery: Delivery::Renamed(weights), ..old }, &[]);
        }
        if self.rng.chance(20) {
            let tree = Resource::new("/api/models/org{run}/gated/tree/main", "tree", public);
            self.add(
                Resource { validator: Validator::Weak, cache_control: "private", ..tree },
                &[(100, Personal), (100, Paged)],
            );
        }
        if self.scenario.sets("credentials.secret") {
            let target = self.rng.pick(&[
                "/api/models?author=org{run}",
                "/api/models/org{run}/gated/xet-write-token/main",
            ]);
            self.add_privileged(target);
        }
    }
}
