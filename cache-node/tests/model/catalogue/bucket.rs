//! Object stores with the API of S3: signed requests and presigned URLs.

use super::UpstreamBuilder;
use crate::scenario::Quirk::*;
use crate::scenario::User::{Alice, Bob, Site};
use crate::scenario::{CredentialLocation, Denial, Resource, User};

impl UpstreamBuilder<'_> {
    pub(super) fn build_bucket(&mut self) {
        self.set("preset = \"s3\"");
        let by_origin = self.choose_access(80, "s3", "/bucket{run}/data*");
        self.scenario.credential_location =
            self.rng.pick(&[CredentialLocation::Signature, CredentialLocation::Presigned]);
        // Keys may look like the paths of a registry, but rights are per object.
        let like_registry = self.rng.chance(30);
        let targets = if like_registry {
            self.set("digests = true");
            ["/v2/app{run}/blobs/sha256:{digest}"; 2]
        } else {
            ["/bucket{run}/data.parquet", "/bucket{run}/notes.txt"]
        };
        let others: &[User] =
            if like_registry { &[Alice, Bob, User::Mallory, Site] } else { &User::ALL };
        let groups = [self.add_private_group(), self.add_group(others)];
        for ((target, content), group) in targets.into_iter().zip(["data", "notes"]).zip(groups) {
            let mut object = Resource::new(target, content, group);
            object.length = self.pick_length();
            object.denial = Denial::Status(403);
            object.cache_control = self.rng.pick(&["", "", "max-age=600", "max-age=1"]);
            let minio = if by_origin { 40 } else { 0 };
            self.add(
                object,
                &[(100 * usize::from(like_registry), Immutable), (minio, DateBeatsEtag)],
            );
        }
        if self.rng.chance(20) {
            let part = Resource::new("/bucket{run}/data.parquet?partNumber=1", "part", groups[0]);
            self.add(part, &[(100, RefusesRange)]);
        }
        if self.scenario.sets("credentials.secret") {
            let target = self.rng.pick(&[
                "/bucket{run}/data.parquet?acl",
                "/bucket{run}?policy",
                "/bucket{run}?versions",
                "/bucket{run}/?list-type=2",
            ]);
            self.add_privileged(target);
            let refused = Resource::new("/bucket{run}/data.odd", "odd", groups[1]);
            self.add(refused, &[(100, QuotesSignature)]);
        }
    }
}
