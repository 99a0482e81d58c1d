//! Web applications, with every way to identify users, refuse them and validate content. Also
//! git-lfs objects.

use super::{PUBLIC_CACHING, UpstreamBuilder};
use crate::credentials::CUSTOM_PARAMETER;
use crate::scenario::Quirk::*;
use crate::scenario::User::Site;
use crate::scenario::{CredentialLocation, Delivery, Denial, MockHost, Resource, User, Validator};

const PRIVATE_CACHING: [&str; 6] = [
    "private, max-age=600",
    "private, max-age=600",
    "private, max-age=1",
    "private",
    "",
    "private, no-store",
];

impl UpstreamBuilder<'_> {
    pub(super) fn build_web(&mut self) {
        let scheme = self.rng.pick(&["basic", "bearer"]);
        let by_origin = self.choose_access(65, scheme, "/open{run}/*");
        let api_key = CredentialLocation::Header("x-api-key");
        let proxy = CredentialLocation::Header("x-forwarded-user");
        let token = CredentialLocation::Parameter("token");
        let ticket = CredentialLocation::Parameter(CUSTOM_PARAMETER);
        let locations = [
            CredentialLocation::Bearer,
            CredentialLocation::Cookie,
            api_key,
            proxy,
            token,
            ticket,
            CredentialLocation::Address,
        ];
        self.scenario.credential_location =
            self.rng.pick(&locations[..locations.len() - usize::from(!by_origin)]);
        if self.scenario.credential_location == CredentialLocation::Address {
            self.set("forwarded = { send = \"x-forwarded\", shared_address = true }");
        } else if self.scenario.credential_location == ticket && by_origin {
            self.maybe_set(60, &format!("rights.credential_parameters = [\"{CUSTOM_PARAMETER}\"]"));
        } else if self.scenario.credential_location == api_key && by_origin {
            self.maybe_set(30, "rights.credential_headers = [\"x-api-key\"]");
        }
        let follow =
            ["\"{store}\"", "\"{store}\", \"{login}\"", "\"{store}\", \"{login}\", \"{origin}\""];
        let follow = self.rng.pick(&follow);
        self.maybe_set(85, &format!("follow = [{follow}]"));
        self.maybe_set(20, "key.ignore = [\"utm_*\"]");
        self.maybe_set(15, "host_header = \"client\"");
        self.maybe_set(8, "path = [{ prefix = \"/open{run}/\", bypass = true }]");
        if !by_origin && self.rng.chance(10) {
            self.set("ttl.forced_s = 1");
        }
        let first = self.add_web_page("/open{run}/report", "report");
        self.add_web_page("/pages{run}/account", "account");
        let group = self.scenario.resources[first].group;
        if self.rng.chance(15) {
            let old = Resource::new("/open{run}/old", "old", group);
            self.add(Resource { delivery: Delivery::Renamed(first), ..old }, &[]);
        }
        if self.scenario.sets("credentials.secret") && self.scenario.sets("{origin}") {
            let only_site = self.add_group(&[Site]);
            let everyone = self.add_group(&User::ALL);
            let chosen = self.add(Resource::new("/open{run}/chosen", "chosen", only_site), &[]);
            let away = Resource::new("/open{run}/away", "away", everyone);
            self.add(Resource { delivery: Delivery::Bounced(chosen), ..away }, &[]);
        }
        if self.rng.chance(35) {
            self.add_objects_by_digest();
        }
    }

    fn add_web_page(&mut self, target: &str, content: &'static str) -> usize {
        use Validator::{Changing, Counter, Date, Missing, Strong, Weak};
        let public = self.rng.chance(35);
        let has_account = self.scenario.sets("credentials.secret");
        let personal = self.rng.chance(if has_account { 60 } else { 30 });
        let group = if public { self.add_group(&User::ALL) } else { self.add_private_group() };
        let mut page = Resource::new(target, content, group);
        page.length = if self.rng.chance(3) { 0 } else { self.pick_length() };
        page.delivery =
            self.rng.pick(&[Delivery::Direct, Delivery::Direct, Delivery::Direct, Delivery::Store]);
        page.validator = self.rng.pick(&[
            Strong, Strong, Strong, Strong, Counter, Counter, Weak, Changing, Date, Missing,
        ]);
        page.denial = self.rng.pick(&[
            Denial::Status(401),
            Denial::Status(403),
            Denial::Status(404),
            Denial::LoginPage,
            Denial::LoginRedirect(MockHost::Origin),
            Denial::LoginRedirect(MockHost::Login),
            Denial::AccentedRedirect,
        ]);
        let published = self.rng.chance(if public && !personal { 90 } else { 25 });
        page.cache_control =
            self.rng.pick(if published { &PUBLIC_CACHING } else { &PRIVATE_CACHING });
        if personal {
            page.quirks.push(Personal);
            if page.validator == Counter && page.delivery == Delivery::Direct {
                page.validator = Strong;
            }
            if matches!(page.validator, Weak | Date) {
                page.cache_control = self.rng.pick(&["private", "private, max-age=600"]);
            }
        }
        let by_header = matches!(
            self.scenario.credential_location,
            CredentialLocation::Bearer | CredentialLocation::Cookie | CredentialLocation::Header(_)
        );
        let direct = usize::from(page.delivery == Delivery::Direct);
        let possible = [
            (25 * usize::from(by_header) * direct, VariesByUser),
            (15, VariesByLanguage),
            (10, ShortVaryIn304),
            (25, HeadWithoutEtag),
            (20, HeadNeedsNoAuth),
            (10, IgnoresRange),
            (10, IgnoresConditions),
            (10, Chunked),
            (8, SetsCookie),
            (25 * (1 - direct), BareRedirect),
            (4, Absent),
        ];
        self.add(page, &possible)
    }

    /// A git-lfs object, and a public page whose URL ends in the same digest.
    fn add_objects_by_digest(&mut self) {
        self.set("digests = true");
        let private = self.add_private_group();
        let public = self.add_group(&User::ALL);
        let mut object =
            Resource::new("/team{run}/app.git/info/lfs/objects/{digest}", "object", private);
        object.length = self.pick_length();
        object.quirks = vec![Immutable];
        object.cache_control = self.rng.pick(&["", "private", "private, max-age=600"]);
        let mut echo = Resource::new("/uploads{run}/lfs/objects/{digest}", "echo", public);
        echo.length = self.rng.pick(&[object.length, object.length, 300]);
        echo.digest_from = Some(self.add(object, &[]));
        self.add(echo, &[]);
    }
}
