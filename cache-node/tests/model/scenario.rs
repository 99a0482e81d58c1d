//! A scenario as data: a site, the resources of its upstream, and steps. It contains no addresses
//! and no secrets, so the same scenario can run many times at once, and can be shrunk.

use std::fmt;

/// The sender of a request, as the upstream identifies it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum User {
    Anonymous,
    /// Owns the private content.
    Alice,
    Bob,
    /// Has credentials, but initially no rights.
    Mallory,
    /// The site's own account.
    Site,
}

impl User {
    pub(crate) const CLIENTS: [Self; 4] = [Self::Anonymous, Self::Alice, Self::Bob, Self::Mallory];
    pub(crate) const ALL: [Self; 5] =
        [Self::Anonymous, Self::Alice, Self::Bob, Self::Mallory, Self::Site];

    pub(crate) fn name(self) -> &'static str {
        ["anonymous", "alice", "bob", "mallory", "site"][self as usize]
    }
}

/// The mock hosts of a world. Each has its own loopback address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MockHost {
    Origin,
    /// A second registry, which requests select with `ns`.
    Second,
    /// A CDN or bucket, the target of redirects and links.
    Store,
    Login,
    Tokens,
    /// A further origin of the site, which always has the scenario's [`OriginFault`].
    Broken,
}

impl MockHost {
    pub(crate) const ALL: [Self; 6] =
        [Self::Origin, Self::Second, Self::Store, Self::Login, Self::Tokens, Self::Broken];

    pub(crate) fn name(self) -> &'static str {
        ["origin", "second", "store", "login", "tokens", "broken"][self as usize]
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum UpstreamKind {
    Web,
    Registry,
    Hub,
    Bucket,
    Packages,
}

/// Where a request carries the credentials by which the upstream identifies its user.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CredentialLocation {
    Bearer,
    Cookie,
    Header(&'static str),
    Parameter(&'static str),
    /// The last address in `X-Forwarded-For`.
    Address,
    /// An S3 signature in `Authorization`, which covers method, path and range.
    Signature,
    /// An S3 signature in the query, which covers method and path.
    Presigned,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Validator {
    /// A strong `ETag` that is unique in the world.
    Strong,
    /// A strong `ETag` that counts versions, so that other resources have the same one.
    Counter,
    /// Like `Counter`, but weak, and equal for all users.
    Weak,
    /// A new strong `ETag` in every response.
    Changing,
    /// Only `Last-Modified`.
    Date,
    Missing,
}

/// How the upstream delivers content to a user who may read it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Delivery {
    Direct,
    /// A redirect to a signed URL at the store.
    Store,
    /// A redirect to another path of the same host, which checks rights again.
    Relative,
    /// Like `Relative`, but with an absolute URL.
    Absolute,
    /// A redirect to that resource, before any check of rights.
    Renamed(usize),
    /// A redirect to the store, which redirects to that resource.
    Bounced(usize),
}

/// What the upstream answers to a user who may not read a resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Denial {
    Status(u16),
    /// A login page with status 200.
    LoginPage,
    LoginRedirect(MockHost),
    /// A redirect to the origin's login page, with a `Location` that is not ASCII.
    AccentedRedirect,
}

/// A behaviour that real upstreams have. `world.rs` implements each.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Quirk {
    /// Each user gets their own bytes.
    Personal,
    /// `Vary` names the header that identifies users.
    VariesByUser,
    /// The bytes depend on `Accept-Language`, as `Vary` states.
    VariesByLanguage,
    /// A 304 names fewer headers in `Vary` than the 200 (npm).
    ShortVaryIn304,
    /// `Age` is above every `max-age` (npm).
    Aged,
    /// Every response sets a cookie for its user (Harbor, CDNs).
    SetsCookie,
    /// Responses name their user, repository, request and rate limit.
    NamesUser,
    HeadWithoutEtag,
    /// `HEAD` needs no authentication.
    HeadNeedsNoAuth,
    /// `HEAD` gets 401 where `GET` succeeds (public ECR).
    RefusesHead,
    IgnoresRange,
    /// A range gets 400 (S3 with `partNumber`).
    RefusesRange,
    IgnoresConditions,
    /// 304 for the digest in `If-None-Match`, even if the repository lacks it (distribution).
    Early304,
    /// 304 by `If-Modified-Since`, although the `ETag` has changed (MinIO).
    DateBeatsEtag,
    /// Redirects to the store without checking that the content exists (registry.k8s.io).
    RedirectsBlindly,
    /// The redirect's target answers `private, max-age=0` (Google's registries).
    PrivateTarget,
    /// The redirect has no `Cache-Control`.
    BareRedirect,
    /// `Docker-Content-Digest` names the bytes.
    DockerDigest,
    /// `X-Linked-Etag` names the bytes, and the store takes only `GET` (model hubs).
    LinkedDigest,
    /// `Link` names a next page.
    Paged,
    /// An HTML document with a link to the store.
    LinksToStore,
    /// Refuses the site's signature, and quotes the session token (S3).
    QuotesSignature,
    /// The response has no `Content-Length`.
    Chunked,
    /// The response is delayed, so that concurrent requests overlap.
    Slow,
    /// The response to an anonymous client is delayed for more than a lifetime of one second.
    Stalls,
    /// Logged-in users get `private`, whatever other clients get.
    PrivateForUsers,
    /// Does not exist at first.
    Absent,
    /// Is never overwritten.
    Immutable,
    /// The resource is not ordinary content: for example a listing, a token or an ACL.
    Privileged,
}

#[derive(Clone, Debug)]
pub(crate) struct Resource {
    pub(crate) host: MockHost,
    /// `{run}` stands for the run's number, `{digest}` for a SHA-256.
    pub(crate) target: String,
    /// The resource whose digest is in the target; by default this one.
    pub(crate) digest_from: Option<usize>,
    /// Index into [`Scenario::readers`]. Resources of a repository have the same group.
    pub(crate) group: usize,
    /// Resources with the same name and length have the same bytes.
    pub(crate) content: &'static str,
    pub(crate) length: usize,
    pub(crate) cache_control: &'static str,
    pub(crate) validator: Validator,
    pub(crate) delivery: Delivery,
    pub(crate) denial: Denial,
    pub(crate) quirks: Vec<Quirk>,
}

impl Resource {
    /// A small file at the origin, with a strong `ETag` and no lifetime.
    pub(crate) fn new(target: &str, content: &'static str, group: usize) -> Self {
        Self {
            host: MockHost::Origin,
            target: target.to_owned(),
            digest_from: None,
            group,
            content,
            length: 200,
            cache_control: "",
            validator: Validator::Strong,
            delivery: Delivery::Direct,
            denial: Denial::Status(401),
            quirks: Vec::new(),
        }
    }

    pub(crate) fn has(&self, quirk: Quirk) -> bool {
        self.quirks.contains(&quirk)
    }

    /// Whether its URL or its response has the digest of its bytes.
    pub(crate) fn names_its_digest(&self) -> bool {
        (self.target.contains("{digest}") && self.digest_from.is_none())
            || self.has(Quirk::DockerDigest)
            || self.has(Quirk::LinkedDigest)
    }
}

/// A failure of the upstream, which lasts until a step ends it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Trouble {
    /// Origin and second registry answer with this status.
    Errors(u16),
    /// The origin and the second registry close connections without a response.
    Unreachable,
    StoreErrors,
    /// Bodies of 200s end halfway; ranges work.
    TruncatesWholeBodies,
    TruncatesAllBodies,
    /// Content that is named by its digest has wrong bytes.
    FlipsBytes,
    /// Content that is named by its digest has an empty body.
    EmptiesBodies,
}

/// How [`MockHost::Broken`] fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OriginFault {
    RefusesConnections,
    /// Reads the request, and closes the connection.
    Closes,
    Answers(u16),
}

/// A response whose head arrives at once, and whose body lasts until [`Step::EndStreams`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StreamKind {
    Events,
    Download,
}

impl StreamKind {
    pub(crate) const ALL: [Self; 2] = [Self::Events, Self::Download];

    pub(crate) fn path(self) -> &'static str {
        ["/streams/events", "/streams/download"][self as usize]
    }
}

/// A condition on the validator of that version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Condition {
    NoneMatch(u32),
    Match(u32),
    Range(u32),
    ModifiedSince(u32),
}

/// Something in a request that is not needed to select the resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Extra {
    German,
    /// A new `X-Amzn-Trace-Id`.
    TraceId,
    Header(&'static str, &'static str),
    Parameter(&'static str),
    /// A password in `Referer`, and tokens in the query: the access log must hide them.
    LoggedSecrets,
    /// `ns` names the default origin.
    DefaultNamespace,
    /// The path names the registry, and the credentials are those for the default origin.
    RegistryPrefix,
    /// The request is a `GET` signed as a `HEAD`, or the reverse.
    SignedForOtherMethod,
    /// The signature is for that resource.
    SignedFor(usize),
}

/// One request of a client, and the requests for the redirects and pages that the client follows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Visit {
    pub(crate) user: User,
    pub(crate) resource: usize,
    pub(crate) node: usize,
    pub(crate) http2: bool,
    pub(crate) method: &'static str,
    pub(crate) range: Option<&'static str>,
    pub(crate) condition: Option<Condition>,
    pub(crate) extras: Vec<Extra>,
}

impl Visit {
    pub(crate) fn plain(user: User, resource: usize, node: usize) -> Self {
        let range = None;
        let condition = None;
        let extras = Vec::new();
        Self { user, resource, node, http2: false, method: "GET", range, condition, extras }
    }
}

/// A change at the upstream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum UpstreamChange {
    Grant(User, usize),
    /// Withdraws the user's right to the group of that resource.
    Withdraw(User, usize),
    Overwrite(usize),
    Delete(usize),
    Create(usize),
    Begin(Trouble),
    Recover,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PurgeScope {
    Url(usize),
    /// The first segment of that resource's path.
    Prefix(usize),
    Tag(usize),
    Site,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    Visit(Visit),
    /// A visit whose client reads the head, and reads the body only after these steps. It resumes a truncated body.
    PausedVisit(Visit, Vec<Step>),
    Change(UpstreamChange),
    Purge {
        scope: PurgeScope,
        soft: bool,
    },
    /// Waits until every one-second lifetime has expired.
    Wait,
    /// Requests a stream at that node, and waits for its head.
    OpenStream(StreamKind, usize),
    EndStreams,
    /// Tries to pin that resource, and waits for the result.
    Pin(usize),
    /// Runs the steps concurrently.
    Together(Vec<Step>),
}

#[derive(Clone, Debug)]
pub(crate) struct Scenario {
    pub(crate) seed: u64,
    pub(crate) kind: UpstreamKind,
    pub(crate) credential_location: CredentialLocation,
    /// Lines of TOML that the scenario depends on. `{store}` stands for a mock host's IP address,
    /// `{store:port}` for its address with the port.
    pub(crate) settings: Vec<String>,
    /// Lines that shrinking may remove.
    pub(crate) optional_settings: Vec<String>,
    /// The hosts in the file `NAME.hosts` of the site's secret; empty for no such file.
    pub(crate) secret_hosts: Vec<MockHost>,
    /// Set if the site lists [`MockHost::Broken`] among its origins.
    pub(crate) origin_fault: Option<OriginFault>,
    /// The users that may initially read each group.
    pub(crate) readers: Vec<Vec<User>>,
    pub(crate) resources: Vec<Resource>,
    pub(crate) steps: Vec<Step>,
}

impl Scenario {
    pub(crate) fn empty(seed: u64, kind: UpstreamKind) -> Self {
        Self {
            seed,
            kind,
            credential_location: CredentialLocation::Bearer,
            settings: Vec::new(),
            optional_settings: Vec::new(),
            secret_hosts: Vec::new(),
            origin_fault: None,
            readers: Vec::new(),
            resources: Vec::new(),
            steps: Vec::new(),
        }
    }

    pub(crate) fn all_settings(&self) -> impl Iterator<Item = &String> {
        self.settings.iter().chain(&self.optional_settings)
    }

    pub(crate) fn sets(&self, text: &str) -> bool {
        self.all_settings().any(|line| line.contains(text))
    }

    /// Whether `NAME.hosts` forbids sending the site's password to the token host.
    pub(crate) fn has_unusable_secret(&self) -> bool {
        !self.secret_hosts.is_empty() && !self.secret_hosts.contains(&MockHost::Tokens)
    }

    /// The resources that visits request, and the targets of their redirects.
    pub(crate) fn visited_resources(&self) -> Vec<usize> {
        let mut visited = Vec::new();
        let mut steps: Vec<&Step> = self.steps.iter().collect();
        while let Some(step) = steps.pop() {
            match step {
                Step::Together(inner) => steps.extend(inner),
                Step::Visit(visit) => visited.push(visit.resource),
                Step::PausedVisit(visit, inner) => {
                    visited.push(visit.resource);
                    steps.extend(inner);
                }
                _ => {}
            }
        }
        for index in visited.clone() {
            if let Delivery::Renamed(to) | Delivery::Bounced(to) = self.resources[index].delivery {
                visited.push(to);
            }
        }
        visited.sort_unstable();
        visited.dedup();
        visited
    }
}

/// The site and the visited resources. The history shows the steps.
impl fmt::Display for Scenario {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let settings: Vec<_> = self.all_settings().map(String::as_str).collect();
        writeln!(out, "  site: {}", settings.join("; "))?;
        if !self.secret_hosts.is_empty() {
            writeln!(out, "  the secret's hosts: {:?}", self.secret_hosts)?;
        }
        if let Some(fault) = self.origin_fault {
            writeln!(out, "  the broken origin: {fault:?}")?;
        }
        writeln!(
            out,
            "  upstream: {:?}, identifies users by {:?}",
            self.kind, self.credential_location
        )?;
        for index in self.visited_resources() {
            let it = &self.resources[index];
            let host = it.host.name();
            let readers = &self.readers[it.group];
            write!(out, "  #{index} {host} {} for {readers:?}, else {:?}: ", it.target, it.denial)?;
            write!(out, "{} bytes, {:?}, {:?}, ", it.length, it.cache_control, it.validator)?;
            writeln!(out, "{:?} {:?}", it.delivery, it.quirks)?;
        }
        Ok(())
    }
}
