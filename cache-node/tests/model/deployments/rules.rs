//! What a visitor must get during and after a deployment, and what that may cost the origin.

use super::plan::{DeploymentPurge, DeploymentStep, SiteFile};
use super::runner::{DeploymentHistory, ServerFetch, write_script};
use crate::oracle::RuleViolation;
use crate::wire::WireResponse;

/// The second tries that the manual promises for a file.
const SECOND_TRIES_MIN: usize = 8;

pub(super) struct DeploymentRule {
    pub(super) cases: &'static str,
    fault: &'static str,
    /// An overloaded machine can break the rule, by storing a response late or by losing a peer.
    needs_repeat: bool,
    /// Whether the rule holds; `None` if it does not apply.
    judge: fn(&FileVisit<'_>) -> Option<bool>,
}

const fn rule(
    cases: &'static str,
    fault: &'static str,
    needs_repeat: bool,
    judge: fn(&FileVisit<'_>) -> Option<bool>,
) -> DeploymentRule {
    DeploymentRule { cases, fault, needs_repeat, judge }
}

pub(super) const RULES: [DeploymentRule; 10] = [
    rule("responses", "a response is not one of the origin's", false, judge_content),
    rule("fills after a site's purge", "a fill uses an older connection", false, judge_connection),
    rule("purged files", "a purged response is served", false, judge_purged),
    rule("removed scripts", "an open page loses its script", true, judge_kept),
    rule("stand-ins", "a stand-in gets a lifetime from the site", false, judge_stand_in),
    rule("missing scripts", "a script is not tried on a new connection", false, judge_second_try),
    rule("scripts found by a second try", "a client gets the stand-in", false, judge_found),
    rule("links to missing scripts", "a visitor's click is sent twice", false, judge_navigation),
    rule("requests at the origin", "a request costs too many fetches", true, judge_cost),
    rule("stored files", "a stored file is fetched again", true, judge_hit),
];

/// One request, with the fetches that it has caused.
pub(super) struct FileVisit<'a> {
    history: &'a DeploymentHistory,
    step: usize,
    file: SiteFile,
    is_navigation: bool,
    response: &'a WireResponse,
    fetches: Vec<ServerFetch>,
}

impl<'a> FileVisit<'a> {
    fn find(history: &'a DeploymentHistory, step: usize) -> Option<Self> {
        let DeploymentStep::Get { file, is_navigation, .. } = history.plan.steps[step] else {
            return None;
        };
        let fetches = history.fetches.iter().filter(|it| it.step == step).copied().collect();
        Some(Self {
            history,
            step,
            file,
            is_navigation,
            response: history.responses[step].as_ref()?,
            fetches,
        })
    }

    /// The fetch whose response the client got.
    fn find_source(&self) -> Option<ServerFetch> {
        let serial: usize = self.response.headers.get("x-fetch")?.parse().ok()?;
        self.history.fetches.get(serial).copied()
    }

    /// The purges of this file after a step, with their steps.
    fn list_purges(&self, after: usize) -> Vec<(usize, DeploymentPurge)> {
        let steps = self.history.plan.steps.iter().enumerate().take(self.step).skip(after);
        let covers = |(at, step): (usize, &DeploymentStep)| match *step {
            DeploymentStep::Purge(DeploymentPurge::Url(other)) if other != self.file => None,
            DeploymentStep::Purge(purge) => Some((at, purge)),
            _ => None,
        };
        steps.filter_map(covers).collect()
    }

    fn list_earlier(&self) -> impl DoubleEndedIterator<Item = Self> {
        let visits = (0..self.step).filter_map(|step| Self::find(self.history, step));
        visits.filter(|it| it.file == self.file)
    }

    /// The purges since the file's last successful fetch; `None` if it had none.
    fn list_purges_since_fill(&self) -> Option<Vec<(usize, DeploymentPurge)>> {
        let is_fill = |it: &Self| it.fetches.iter().any(|fetch| !fetch.is_stand_in);
        Some(self.list_purges(self.list_earlier().rfind(is_fill)?.step))
    }

    fn is_missing(&self) -> bool {
        self.fetches.last().is_some_and(|it| it.is_stand_in)
    }

    fn has_got_file(&self) -> bool {
        self.find_source().is_some_and(|it| !it.is_stand_in)
    }
}

fn are_deployments(purges: &[(usize, DeploymentPurge)]) -> bool {
    !purges.is_empty() && purges.iter().all(|it| it.1 == DeploymentPurge::Deployment)
}

fn judge_content(visit: &FileVisit<'_>) -> Option<bool> {
    let plan = &visit.history.plan;
    let WireResponse { status, body, truncated, .. } = visit.response;
    let is_right = |source: ServerFetch| match visit.file {
        _ if source.is_stand_in => *status == plan.stand_in_status,
        SiteFile::Page => *status == 200,
        SiteFile::Script(version) => *status == 200 && *body == write_script(plan, version),
    };
    Some(!truncated && visit.find_source().is_some_and(is_right))
}

fn judge_connection(visit: &FileVisit<'_>) -> Option<bool> {
    let mut purges = visit.list_purges(0).into_iter();
    let (purged, _) = purges.rfind(|it| !matches!(it.1, DeploymentPurge::Url(_)))?;
    visit.fetches.iter().map(|it| it.opened).min().map(|opened| opened > purged)
}

/// Only a script outlasts a purge, only that of a deployment, and only if the origin has just lacked it.
/// Nothing is validated, since the page's entity-tag never changes.
fn judge_purged(visit: &FileVisit<'_>) -> Option<bool> {
    visit.list_purges(0).first()?;
    let purges = visit.list_purges(visit.find_source()?.step);
    let is_kept = are_deployments(&purges) && visit.is_missing() && visit.has_got_file();
    Some(is_kept || (purges.is_empty() && !visit.response.reports("fwd-status=304")))
}

fn judge_kept(visit: &FileVisit<'_>) -> Option<bool> {
    let is_removed = are_deployments(&visit.list_purges_since_fill()?) && visit.is_missing();
    is_removed.then(|| visit.has_got_file())
}

fn judge_stand_in(visit: &FileVisit<'_>) -> Option<bool> {
    let source = visit.find_source().filter(|it| it.is_stand_in)?;
    let plan = &visit.history.plan;
    let was_deployed = visit.list_purges(0).iter().any(|it| it.1 == DeploymentPurge::Deployment);
    let is_forced = plan.lifetime_key == "forced_s" && plan.stand_in_status < 400;
    let may_be_stored = plan.is_stand_in_cacheable && !is_forced && !was_deployed;
    let control = visit.response.headers.get("cache-control").unwrap_or_default();
    let may_browser_keep = plan.is_stand_in_cacheable || !control.contains("3600");
    Some((source.step == visit.step || may_be_stored) && may_browser_keep)
}

/// A node that has served a kept script need not try twice.
fn judge_second_try(visit: &FileVisit<'_>) -> Option<bool> {
    visit.fetches.first().filter(|it| it.is_stand_in && !visit.is_navigation)?;
    let is_exempt = visit.list_earlier().any(|it| it.is_missing() && it.has_got_file())
        || visit.list_earlier().filter(|it| it.fetches.len() > 1).count() >= SECOND_TRIES_MIN;
    (!is_exempt).then(|| visit.fetches.get(1).is_some_and(|it| it.opened == visit.step))
}

fn judge_found(visit: &FileVisit<'_>) -> Option<bool> {
    visit.fetches.get(1).filter(|it| !it.is_stand_in).map(|_| visit.has_got_file())
}

/// `/repo/star/vue.js` may be an action, which answers with a redirect.
fn judge_navigation(visit: &FileVisit<'_>) -> Option<bool> {
    (visit.is_navigation && visit.fetches.first()?.is_stand_in).then_some(visit.fetches.len() == 1)
}

fn judge_cost(visit: &FileVisit<'_>) -> Option<bool> {
    Some(visit.fetches.len() <= 1 + usize::from(visit.fetches.first()?.is_stand_in))
}

/// That includes a script that varies by a header which the site sets.
fn judge_hit(visit: &FileVisit<'_>) -> Option<bool> {
    visit.list_purges_since_fill()?.is_empty().then_some(visit.fetches.is_empty())
}

/// For each rule that applies to a step: its cases, and its violation.
pub(super) fn judge_steps(
    history: &DeploymentHistory,
) -> Vec<(&'static str, Option<RuleViolation>)> {
    let mut verdicts = Vec::new();
    for visit in (0..history.plan.steps.len()).filter_map(|step| FileVisit::find(history, step)) {
        for DeploymentRule { cases, fault, needs_repeat, judge } in RULES {
            let Some(holds) = judge(&visit) else { continue };
            let detail = format!("step {}", visit.step);
            verdicts.push((
                cases,
                (!holds).then_some(RuleViolation { rule: fault, detail, needs_repeat }),
            ));
        }
    }
    verdicts
}
