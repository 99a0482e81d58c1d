//! Container registries: a private repository, and a second one with the same digests.

use super::UpstreamBuilder;
use crate::scenario::Quirk::*;
use crate::scenario::User::{Bob, Site};
use crate::scenario::{CredentialLocation, Delivery, Denial, MockHost, Resource, User, Validator};
use crate::world::{DEFAULT_NAMESPACE, SECOND_NAMESPACE};

impl UpstreamBuilder<'_> {
    pub(super) fn build_registry(&mut self) {
        self.set("preset = \"registry\"");
        self.set("follow = [\"{store}\"]");
        self.set(&format!(
            "registries = [\"{DEFAULT_NAMESPACE}=http://{{origin:port}}\", \
             \"{SECOND_NAMESPACE}=http://{{second:port}}\"]"
        ));
        let by_origin = self.choose_access(78, "registry", "/v2/team{run}/*");
        if self.scenario.sets("credentials.secret") {
            self.set("credentials.token_hosts = [\"{tokens}\"]");
            let limits = [&[][..], &[MockHost::Origin, MockHost::Tokens], &[MockHost::Origin]];
            self.scenario.secret_hosts = self.rng.pick(&limits).to_vec();
        } else if self.rng.chance(15) {
            self.set("credentials = { scheme = \"registry\", token_hosts = [\"{tokens}\"] }");
        } else if !by_origin {
            self.scenario.credential_location =
                self.rng.pick(&[CredentialLocation::Bearer, CredentialLocation::Cookie]);
        }
        let length = self.pick_length();
        let team = self.add_private_group();
        self.add_repository(MockHost::Origin, "team{run}/app", team, length, 0);
        // A second repository, or the same name in another registry. It usually lacks the first
        // repository's content.
        let readers = self.rng.pick(&[&User::ALL[..], &[Bob, User::Mallory, Site]]);
        let group = self.add_group(readers);
        let (host, name) = self.rng.pick(&[
            (MockHost::Origin, "other{run}/app"),
            (MockHost::Origin, "team{run}/app/sub"),
            (MockHost::Second, "team{run}/app"),
            (MockHost::Second, "team{run}/app"),
        ]);
        self.add_repository(host, name, group, length, 65);
        if self.scenario.sets("credentials.secret") {
            let target = self.rng.pick(&[
                "/v2/_catalog?n={run}",
                "/service/token?scope=repository:team{run}/app:pull,push",
            ]);
            self.add_privileged(target);
        }
    }

    fn add_repository(
        &mut self,
        host: MockHost,
        name: &str,
        group: usize,
        length: usize,
        absent_percent: usize,
    ) {
        let new = |path: &str, content| Resource {
            host,
            ..Resource::new(&format!("/v2/{name}/{path}"), content, group)
        };
        let cookies = if self.rng.chance(10) { 100 } else { 0 };
        let mut layer = Resource { length, ..new("blobs/sha256:{digest}", "layer") };
        let deliveries = [
            Delivery::Direct,
            Delivery::Direct,
            Delivery::Store,
            Delivery::Store,
            Delivery::Relative,
            Delivery::Absolute,
        ];
        layer.delivery = self.rng.pick(&deliveries);
        layer.cache_control = self.rng.pick(&["", "max-age=31536000"]);
        layer.validator =
            self.rng.pick(&[Validator::Strong, Validator::Strong, Validator::Missing]);
        layer.denial = self.rng.pick(&[
            Denial::Status(401),
            Denial::Status(401),
            Denial::Status(404),
            Denial::LoginPage,
        ]);
        // Make these redirects more likely: the site's token must follow them, and few generated
        // sites have a token.
        if self.scenario.sets("credentials.secret") && self.rng.chance(60) {
            layer.delivery = self.rng.pick(&[Delivery::Relative, Delivery::Absolute]);
            layer.validator = Validator::Strong;
            layer.denial = Denial::Status(401);
        }
        let redirects = usize::from(layer.delivery != Delivery::Direct);
        let possible = [
            (100, Immutable),
            (absent_percent, Absent),
            (cookies, SetsCookie),
            (50, DockerDigest),
            (15, RefusesHead),
            (10, IgnoresRange),
            (60 * redirects, RedirectsBlindly),
            (25 * redirects, PrivateTarget),
            (60 * redirects, BareRedirect),
        ];
        self.add(layer, &possible);
        let possible = [
            (100, Immutable),
            (100, DockerDigest),
            (60, Early304),
            (absent_percent, Absent),
            (cookies, SetsCookie),
        ];
        self.add(new("manifests/sha256:{digest}", "manifest"), &possible);
        let content = if absent_percent == 0 { "manifest" } else { "other-manifest" };
        self.add(new("manifests/latest", content), &[(100, DockerDigest), (cookies, SetsCookie)]);
        if self.rng.chance(40) {
            let content = if absent_percent == 0 { "tags" } else { "other-tags" };
            self.add(new("tags/list", content), &[(100, Paged)]);
        }
    }
}
