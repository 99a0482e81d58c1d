//! Lists the smaller plans that shrinking tries, the smallest first.

use super::plan::{Approach, PageVisit, SitePlan, SiteStep};
use super::spelling::{HostSpelling, PLAIN_PATH};

pub(super) fn list_smaller_plans(plan: &SitePlan) -> Vec<SitePlan> {
    let mut plans = list_single_pages(plan);
    plans.extend(list_smaller_sites(plan));
    for (round, own) in plan.rounds.iter().enumerate() {
        for (at, step) in own.steps.iter().enumerate() {
            for replacement in [None].into_iter().chain(simplify_step(step).into_iter().map(Some)) {
                let mut smaller = plan.clone();
                smaller.rounds[round].steps.splice(at..=at, replacement);
                plans.push(smaller);
            }
        }
    }
    plans
}

fn find_page(step: &SiteStep) -> Option<usize> {
    match step {
        SiteStep::Visit(visit) | SiteStep::SeekHit(visit) | SiteStep::Purge(visit) => {
            Some(visit.page)
        }
        SiteStep::Together(visits) => Some(visits.first()?.page),
        SiteStep::Update(page)
        | SiteStep::PurgeTag(page)
        | SiteStep::Prefetch { page, .. }
        | SiteStep::Pin { page, .. } => Some(*page),
        SiteStep::Protect(_) => None,
    }
}

/// The plan with only the steps for one page.
fn list_single_pages(plan: &SitePlan) -> Vec<SitePlan> {
    let count_steps = |it: &SitePlan| it.rounds.iter().map(|it| it.steps.len()).sum::<usize>();
    let keep_page = |page: Option<usize>| {
        let mut smaller = plan.clone();
        smaller.rounds.iter_mut().for_each(|it| it.steps.retain(|step| find_page(step) == page));
        smaller
    };
    let plans = (0..plan.pages.len()).map(Some).chain([None]).map(keep_page);
    plans.filter(|it| (1..count_steps(plan)).contains(&count_steps(it))).collect()
}

/// The plan without some consecutive settings, in both rounds.
fn list_smaller_sites(plan: &SitePlan) -> Vec<SitePlan> {
    let mut settings = plan.rounds[0].site.0.clone();
    let later = plan.rounds[1].site.0.iter();
    settings.extend(later.filter(|it| !plan.rounds[0].site.0.contains(it)).cloned());
    let mut lengths = [1, 2, 4, 8, 16].map(|parts| settings.len().div_ceil(parts).max(1)).to_vec();
    lengths.push(1);
    lengths.dedup();
    let remove = |removed: &[_]| {
        let mut smaller = plan.clone();
        smaller.rounds.iter_mut().for_each(|round| round.site.0.retain(|it| !removed.contains(it)));
        smaller.rounds.iter().all(|round| round.site.is_accepted()).then_some(smaller)
    };
    lengths.into_iter().flat_map(|length| settings.rchunks(length)).filter_map(remove).collect()
}

fn simplify_step(step: &SiteStep) -> Vec<SiteStep> {
    let SiteStep::Visit(visit) = step else { return Vec::new() };
    let mut simpler = vec![
        PageVisit::plain(visit.person, visit.page, visit.node),
        PageVisit { approach: Approach::Direct, http2: false, ..visit.clone() },
        PageVisit { headers: Vec::new(), ..visit.clone() },
        PageVisit { host: HostSpelling::Usual, ..visit.clone() },
        PageVisit { path: PLAIN_PATH, ..visit.clone() },
    ];
    for at in 0..visit.oddities.len() {
        let oddities = [&visit.oddities[..at], &visit.oddities[at + 1..]].concat();
        simpler.push(PageVisit { oddities, ..visit.clone() });
    }
    simpler.retain(|it| it != visit);
    simpler.into_iter().map(SiteStep::Visit).collect()
}
