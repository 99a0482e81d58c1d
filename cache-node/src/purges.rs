//! The control call for purges. It resolves the targets, checks the caller's scopes, and waits until
//! no node and no region serves the objects any more.
//!
//! Invariants: a call is checked completely before anything is purged. Purged URLs, prefixes and
//! tags are never logged.

use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use serde::Deserialize;
use serde_json::{Value, json};
use shoal_base::clock;
use shoal_http::keys::label::{self, TAG_BYTES_MAX};
use shoal_http::keys::purge_target::{check_url, read_tag};
use shoal_http::keys::resolved_url::{self, ResolvedUrl};
use shoal_http::keys::tags::split_tags;
use shoal_http::names::{
    CallerLogin, Expander, LoginRecipient, NAMES_MAX, NameSpec, is_name, redact_message,
    redact_name,
};
use shoal_objects::{AcceptedPurge, PurgeCoverage, Purges};
use shoal_proto::limits::FENCES_MAX;
use shoal_server::regions::PurgeNotice;
use shoal_swarm::Sealer;
use shoal_tier::directory::Matcher;

use crate::admin::tokens::{Target, Verb};
use crate::admin::{ControlCall, ControlError};
use crate::calls::{self, CallResult, check_count};
use crate::content::names::bind_login;
use crate::content::{ContentCalls, authorize_url, invalid_url_error};
use crate::pins::{decrypt_description, redact_pin_name};

/// Most purges per call.
const PURGES_MAX: usize = 1_000;
/// Most tags in the list of one purge.
const LISTED_TAGS_MAX: usize = 32;
/// Most cache keys that the names of one call may have. Each takes two fences, and a flood of
/// fences would purge the whole cluster.
const NAME_KEYS_MAX: usize = FENCES_MAX / 4;
/// Most purges that run at the same time.
const CONCURRENT_PURGES_MAX: usize = 128;

/// The body of `POST /v1/purge`.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct PurgeCallBody {
    purges: Vec<Value>,
    /// The credentials with which names are expanded.
    login: Option<CallerLogin>,
    /// Whether purged objects become stale, and may be validated, instead of being removed.
    #[serde(default)]
    soft: bool,
}

impl PurgeCallBody {
    fn read(call: &ControlCall) -> Result<Self, ControlError> {
        let body: Self = call.parse_body()?;
        check_count(body.purges.len(), PURGES_MAX, "purges")?;
        if body.soft && body.purges.iter().any(|purge| purge["deployment"] == true) {
            let remedy = "leave soft out: a deployment fetches everything anew";
            return Err(ControlError::invalid("soft and deployment are both true", remedy));
        }
        Ok(body)
    }
}

/// One purge: of a `url`, a `prefix`, a `tag` of a `site`, or a whole `site`.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct RequestedPurge {
    url: Option<String>,
    prefix: Option<String>,
    tag: Option<String>,
    site: Option<String>,
    /// With only a `site`: scripts, styles and fonts that its origin no longer has are served for another day.
    #[serde(default)]
    deployment: bool,
}

/// A purge that has passed all checks that need no upstream.
enum CheckedPurge {
    Planned(PlannedPurge),
    Name(Box<Expander>),
}

impl CheckedPurge {
    /// The upstream from which its documents are read, if it needs any.
    fn find_recipient(&self) -> Option<LoginRecipient> {
        match self {
            Self::Planned(_) => None,
            Self::Name(name) => Some(name.recipient()),
        }
    }
}

/// A resolved purge.
struct PlannedPurge {
    site: String,
    /// Its kind in answers and logs.
    by: &'static str,
    covered: PurgeCoverage,
    /// The entries of a name that were left out.
    invalid: usize,
}

/// How a purge appears in its report, the history and the log.
struct PurgeDescription {
    site: String,
    /// Its kind.
    by: &'static str,
    /// What it names within its site, as the caller wrote it.
    target: String,
    hash: String,
    invalid: usize,
    soft: bool,
    /// Whether the node can tell if any node had the object.
    reports_found: bool,
}

impl PlannedPurge {
    fn new(site: String, by: &'static str, covered: PurgeCoverage) -> Self {
        Self { site, by, covered, invalid: 0 }
    }

    fn accept(
        self,
        purges: &Arc<Purges>,
        target: String,
        soft: bool,
    ) -> (AcceptedPurge, PurgeDescription) {
        let Self { site, by, covered, invalid } = self;
        let reports_found = by == "url"
            && matches!(&covered, PurgeCoverage::Keys(site, _) if site.key.depends_only_on_url() && site.regions.is_empty());
        let hash = log_hash(&covered);
        let description = PurgeDescription { site, by, target, hash, invalid, soft, reports_found };
        (AcceptedPurge::new(purges, covered, soft), description)
    }
}

impl ContentCalls {
    /// The error of each invalid purge; nothing is purged.
    pub(crate) async fn check_purges(self, call: ControlCall) -> CallResult {
        let PurgeCallBody { purges, login, .. } = PurgeCallBody::read(&call)?;
        calls::check_response(purges.into_iter().map(|it| self.check(it, login.as_ref(), &call)))
    }

    pub(crate) async fn purge(self, call: ControlCall) -> CallResult {
        let PurgeCallBody { purges, mut login, soft } = PurgeCallBody::read(&call)?;
        let targets: Vec<_> = purges.iter().map(read_target).collect();
        let checked = purges.into_iter().map(|item| self.check(item, login.as_ref(), &call));
        let checked: Vec<CheckedPurge> = checked.collect::<Result<_, _>>()?;
        let planned = self.plan_names(checked, login.as_mut(), &call).await?;
        let begun = clock::monotonic();
        // All are accepted before the first runs, since the call's deadline may end the loop.
        let accept = |(one, target): (PlannedPurge, _)| one.accept(&self.purges, target, soft);
        let accepted: Vec<_> = planned.into_iter().zip(targets).map(accept).collect();
        let done: Vec<Value> = futures::stream::iter(accepted)
            .map(|(purge, description)| self.purge_one(purge, description, &call))
            .buffered(CONCURRENT_PURGES_MAX)
            .collect()
            .await;
        report_purges(&done, clock::since(begun))
    }

    fn check(
        &self,
        purge: Value,
        login: Option<&CallerLogin>,
        call: &ControlCall,
    ) -> Result<CheckedPurge, ControlError> {
        if purge.get("name").is_none() {
            return self.plan(ControlCall::parse_value(purge)?, call).map(CheckedPurge::Planned);
        }
        let spec: NameSpec = ControlCall::parse_value(purge)?;
        let expander = self.check_name(&spec, login)?;
        if !is_name(&spec.name) {
            check_url(&spec.name).map_err(invalid_url_error)?;
        }
        let prefixes = expander.list_prefixes().map_err(invalid_url_error)?;
        if prefixes.is_empty() {
            return Ok(CheckedPurge::Name(Box::new(expander)));
        }
        let mut matchers = Vec::new();
        for url in prefixes {
            authorize_url(&url, call)?;
            matchers.extend(self.match_prefix(&url));
        }
        let site = expander.site().name().to_owned();
        let covered = PurgeCoverage::Matching(matchers);
        Ok(CheckedPurge::Planned(PlannedPurge::new(site, "name", covered)))
    }

    /// Resolves the names among the purges of a call.
    async fn plan_names(
        &self,
        checked: Vec<CheckedPurge>,
        mut login: Option<&mut CallerLogin>,
        call: &ControlCall,
    ) -> Result<Vec<PlannedPurge>, ControlError> {
        let recipients: Vec<_> = checked.iter().filter_map(CheckedPurge::find_recipient).collect();
        if !recipients.is_empty() {
            check_count(recipients.len(), NAMES_MAX, "names")?;
            bind_login(login.as_deref_mut(), recipients.into_iter())?;
            // Another node may just have completed a pin.
            if let Err(error) = self.directory.update_pins().await {
                tracing::debug!(%error, "the pins were not updated");
            }
        }
        let login = login.as_deref();
        let mut planned = Vec::new();
        let mut room = NAME_KEYS_MAX;
        for purge in checked {
            planned.push(match purge {
                CheckedPurge::Planned(purge) => purge,
                CheckedPurge::Name(name) => self.plan_name(*name, login, call, &mut room).await?,
            });
        }
        Ok(planned)
    }

    /// Lists the keys of a name, and subtracts their number from `room`.
    async fn plan_name(
        &self,
        expander: Expander,
        login: Option<&CallerLogin>,
        call: &ControlCall,
        room: &mut usize,
    ) -> Result<PlannedPurge, ControlError> {
        let name = redact_message(&expander.name().to_string());
        let site = Arc::clone(expander.site());
        let secret = self.secret.as_bytes();
        let mut keys = HashSet::new();
        let (requests, invalid) = self.expand_for_purge(expander, login, call).await?;
        for request in requests {
            keys.extend(request.url.purged_keys(secret));
            keys.insert(request.expected_key(secret));
            if keys.len() > *room {
                return Err(ControlError::invalid(
                    format!("with {name}, the call has more than {NAME_KEYS_MAX} cache keys"),
                    "purge fewer names at a time, or a whole model or directory",
                ));
            }
        }
        *room -= keys.len();
        let name = site.name().to_owned();
        let covered = PurgeCoverage::Keys(site, keys.into_iter().collect());
        Ok(PlannedPurge { site: name, by: "name", covered, invalid })
    }

    fn match_prefix(&self, url: &ResolvedUrl) -> Vec<Matcher> {
        let site = url.site.name();
        let labels = label::prefix_labels(self.secret.as_bytes(), &url.site, url.path());
        labels.into_iter().map(|label| Matcher::Prefix(site.to_owned(), label)).collect()
    }

    fn plan(
        &self,
        purge: RequestedPurge,
        call: &ControlCall,
    ) -> Result<PlannedPurge, ControlError> {
        match purge {
            RequestedPurge { url: None, prefix: None, tag: None, site: Some(site), deployment } => {
                self.allow_site(&site, call)?;
                let (by, matcher) = if deployment {
                    ("deployment", Matcher::Deployment(site.clone(), clock::unix_ms() / 1_000))
                } else {
                    ("site", Matcher::Site(site.clone()))
                };
                Ok(PlannedPurge::new(site, by, PurgeCoverage::Matching(vec![matcher])))
            }
            RequestedPurge { deployment: true, .. } => Err(ControlError::invalid(
                "deployment is true in a purge that is not of a whole site",
                "give that purge only site and deployment",
            )),
            RequestedPurge { url: Some(url), prefix: None, tag: None, site: None, .. } => {
                let named = self.read_purged_url(&url, call)?;
                let keys = named.purged_keys(self.secret.as_bytes());
                let site = named.site.name().to_owned();
                Ok(PlannedPurge::new(site, "url", PurgeCoverage::Keys(named.site, keys)))
            }
            RequestedPurge { url: None, prefix: Some(url), tag: None, site: None, .. } => {
                self.plan_prefix(&self.read_purged_url(&url, call)?)
            }
            RequestedPurge {
                url: None, prefix: None, tag: Some(tag), site: Some(site), ..
            } => {
                self.allow_site(&site, call)?;
                let tag = read_tag(&tag).map_err(invalid_url_error)?;
                let to_matcher = |tag| {
                    Matcher::Tag(site.clone(), label::tag_label(self.secret.as_bytes(), &site, tag))
                };
                let matchers = list_tags(&tag)?.into_iter().map(to_matcher).collect();
                let covered = PurgeCoverage::Matching(matchers);
                Ok(PlannedPurge::new(site, "tag", covered))
            }
            RequestedPurge { .. } => {
                let remedy = "give each purge one of url, name, prefix, tag with site, or site";
                Err(ControlError::invalid("a purge has no target, or several", remedy))
            }
        }
    }

    fn read_purged_url(&self, url: &str, call: &ControlCall) -> Result<ResolvedUrl, ControlError> {
        let named = self.read_allowed(url, call)?;
        check_url(url).map_err(invalid_url_error)?;
        Ok(named)
    }

    /// A path without a slash at its end covers all its queries and everything below it.
    fn plan_prefix(&self, named: &ResolvedUrl) -> Result<PlannedPurge, ControlError> {
        let path = named.path();
        if path.len() < named.target.len() {
            let remedy = "leave the query out: a prefix covers every query";
            return Err(ControlError::invalid("a prefix with a query", remedy));
        }
        let site = named.site.name().to_owned();
        let covered = PurgeCoverage::Matching(self.match_prefix(named));
        Ok(PlannedPurge::new(site, "prefix", covered))
    }

    fn allow_site(&self, site: &str, call: &ControlCall) -> Result<(), ControlError> {
        resolved_url::site(&self.sites.get(), site).map_err(invalid_url_error)?;
        call.authorize(Target::Site(site))
    }

    async fn purge_one(
        &self,
        purge: AcceptedPurge,
        description: PurgeDescription,
        call: &ControlCall,
    ) -> Value {
        let PurgeDescription { site, by, target, hash, invalid, soft, reports_found } = description;
        let caller = call.caller();
        let secret_names =
            self.sites.get().get(&site).map(|it| it.rights.credential_parameters.clone());
        let target = redact_name(&target, &secret_names.unwrap_or_else(|| vec!["*".to_owned()]));
        let event = self.history.begin_purge(caller, by, soft, &site, &target).await;
        let begun = clock::monotonic();
        let done = purge.run().await;
        let notice = PurgeNotice { site: &site, matcher: by, target: &target, soft };
        let reach = match &done {
            Ok(purged) => Some(self.regions.complete_purge(notice, purged.position).await),
            Err(_) => None,
        };
        let took_ms = millis(clock::since(begun));
        event.finish_purge(reach.as_ref()).await;
        let reach = reach.unwrap_or_default();
        let mut report = json!(reach);
        (report["matcher"], report["site"], report["took_ms"]) =
            (json!(by), json!(site), json!(took_ms));
        let purged = match reach.failure.map_or(done, Err) {
            Ok(done) => done,
            Err(error) => {
                tracing::warn!(caller, site, by, hash, soft, took_ms, %error, "a purge failed");
                report["error"] = json!(ControlError::from(error));
                return report;
            }
        };
        let position = purged.position;
        let nodes = purged.nodes_acknowledged;
        let expired = purged.nodes_expired;
        tracing::info!(caller, site, by, hash, soft, position, nodes, expired, took_ms, "purged");
        report["found"] = json!(reports_found.then_some(purged.found));
        report["invalid"] = json!(invalid);
        report["position"] = json!(position);
        report["nodes_acknowledged"] = json!(nodes);
        report["nodes_expired"] = json!(expired);
        report["pins"] = json!(self.describe_pins(&purged.pins, call).await);
        report
    }

    /// The ids of pins, with their names if the caller may list pins.
    async fn describe_pins(&self, serials: &BTreeSet<u64>, call: &ControlCall) -> Vec<Value> {
        let find =
            |serial: &u64| self.directory.read_pins(|pins| pins.rows().get(*serial).cloned());
        if serials.iter().any(|serial| find(serial).is_none())
            && let Err(error) = self.directory.update_pins().await
        {
            tracing::debug!(%error, "the pins were not updated");
        }
        let may_read = call.authorize_as(Verb::Read, Target::Everything).is_ok();
        let sealer = Sealer::new(self.secret.as_bytes());
        let sites = self.sites.get();
        let pins = serials.iter().filter_map(find).map(|pin_row| {
            let description = decrypt_description(&sealer, &pin_row);
            let name = may_read.then(|| redact_pin_name(&sites, &pin_row, &description.name));
            json!({ "id": description.id, "name": name })
        });
        pins.collect()
    }
}

/// The result of a call. If any purge has failed, it is a 503 with the same report, so that a caller
/// that reads only the status repeats the call.
fn report_purges(done: &[Value], took: Duration) -> CallResult {
    let errors: Vec<_> = done.iter().filter_map(|one| one.get("error")).collect();
    let report = json!({ "purges": done, "failed": errors.len(), "took_ms": millis(took) });
    let Some(first) = errors.first() else { return Ok(report) };
    let text = |key: &str| first[key].as_str().unwrap_or_default();
    let message = format!("{} of {} purges failed: {}", errors.len(), done.len(), text("message"));
    let mut error = ControlError::unavailable(message, text("remedy"));
    error.report = Some(Box::new(report));
    Err(error)
}

/// What a purge names within its site, as the caller wrote it.
fn read_target(purge: &Value) -> String {
    ["url", "prefix", "tag", "name"]
        .iter()
        .find_map(|key| purge[key].as_str())
        .unwrap_or_default()
        .to_owned()
}

/// The tags that a purge names. A text with spaces or commas may be one tag or a list, so both
/// readings are purged, as for `PURGE`.
fn list_tags(text: &str) -> Result<BTreeSet<&str>, ControlError> {
    let text = text.trim();
    if !(1..=TAG_BYTES_MAX).contains(&text.len()) {
        let message = format!("a tag of {} bytes", text.len());
        return Err(ControlError::invalid(message, "give a tag of 1 to 1024 bytes"));
    }
    let mut tags: BTreeSet<_> = split_tags(text).collect();
    if tags.len() > LISTED_TAGS_MAX {
        let message = format!("a list of {} tags", tags.len());
        return Err(ControlError::invalid(message, "list at most 32 tags in one purge or --tag"));
    }
    tags.insert(text);
    Ok(tags)
}

fn millis(took: Duration) -> f64 {
    (took.as_secs_f64() * 1e6).round() / 1e3
}

/// A short hash that identifies a purge in logs without revealing its target.
fn log_hash(covered: &PurgeCoverage) -> String {
    match covered {
        PurgeCoverage::Keys(_, keys) => {
            keys.first().map_or_else(String::new, |key| key.to_string().chars().take(8).collect())
        }
        PurgeCoverage::Matching(matchers) => match matchers.first() {
            Some(Matcher::Prefix(_, label) | Matcher::Tag(_, label)) => {
                format!("{:08x}", label >> 32)
            }
            _ => String::new(),
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_failed_purge_fails_the_call_and_keeps_the_report() {
        let failed = json!({ "error": ControlError::unavailable("no leader", "wait") });
        let done = [json!({ "position": 7 }), failed];
        assert_eq!(report_purges(&done[..1], Duration::ZERO).unwrap()["failed"], 0);
        let error = report_purges(&done, Duration::ZERO).unwrap_err();
        assert_eq!(error.status(), 503);
        assert_eq!(error.to_string(), "1 of 2 purges failed: no leader; wait");
        assert_eq!(error.report.unwrap()["purges"], json!(done));
    }

    #[test]
    fn a_list_of_tags_is_purged_whole_and_tag_by_tag() {
        assert_eq!(list_tags(" a ").ok(), Some(["a"].into()));
        assert_eq!(list_tags("a b,c").ok(), Some(["a", "b", "c", "a b,c"].into()));
        let many: String = (0..=LISTED_TAGS_MAX).map(|number| format!("t{number} ")).collect();
        assert!(list_tags(&many).is_err() && list_tags(" ").is_err());
    }
}
