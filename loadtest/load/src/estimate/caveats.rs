//! The warnings about what a log cannot tell, even if it is read correctly (PURE).

use super::document::EstimateReport;
use super::offsets::OffsetMargin;
use super::rules::OriginCause;
use super::survey::LogSurvey;
use super::warnings::{EstimateWarning, WarningKind};
use crate::units::{show_counted, show_period};

/// A shorter log misses the weekly pattern of its traffic. A week's log has a little less than 7 days.
const PERIOD_ENOUGH_S: f64 = 6.5 * 86_400.0;
/// With a larger sampling error, in points, the report suggests a remedy.
const ERROR_NOTABLE_POINTS: f64 = 3.0;
/// A smaller effect of guessed offsets, in points, is not reported.
const MARGIN_NOTABLE_POINTS: f64 = 0.1;

pub(super) fn list_caveats(
    report: &EstimateReport,
    survey: &LogSurvey,
    margin: OffsetMargin,
) -> Vec<EstimateWarning> {
    let mut caveats = vec![EstimateWarning::new(
        WarningKind::Privacy,
        None,
        "A log does not show which responses are private or vary by a header. Successful responses \
         count as shared, unless a logged Cache-Control or a rule in --site says otherwise.",
    )];
    caveats.extend(describe_lifetimes(report, survey));
    let cluster = &report.recommended;
    if cluster.offload_if_changed_pct < cluster.offload.bytes_pct {
        let text = format!(
            "Content is assumed not to change, so an expired response costs only a 304. If each is \
             sent again, the offload of bytes is {:.1} %.",
            cluster.offload_if_changed_pct
        );
        let effect_pct = cluster.offload.bytes_pct - cluster.offload_if_changed_pct;
        caveats.push(EstimateWarning::new(WarningKind::Freshness, Some(effect_pct), text));
    }
    if survey.rules.has_authorized_site {
        let text = "A log does not show who the clients are. Where the origin authorises each client, \
             every request counts as one to the origin, although nodes remember permissions.";
        caveats.push(EstimateWarning::new(WarningKind::Privacy, None, text));
    }
    if survey.rules.has_unstripped_query {
        let text = "The origin may need the parameters that the key drops or sorts. If a key's first \
             request has another query than the key, a node passes it on, and only the next miss is \
             stored. The estimate omits this extra fetch per key; key.strip = true avoids it.";
        caveats.push(EstimateWarning::new(WarningKind::Query, find_first_pct(report), text));
    }
    caveats.extend(describe_margin(margin));
    caveats.extend(describe_period(report, survey));
    let error = report.sampling_error;
    if report.log.sampled_pct < 100.0 {
        let is_large = error.max_pct() > ERROR_NOTABLE_POINTS;
        let text = format!(
            "Only {:.2} % of the objects were simulated. That may shift the offload by {:.1} points \
             for requests and {:.1} for bytes, and it overstates the peak with Shoal.{}",
            report.log.sampled_pct,
            error.requests_pct,
            error.bytes_pct,
            if is_large { " A shorter log gives a more precise result." } else { "" }
        );
        caveats.push(EstimateWarning::new(WarningKind::Sampling, Some(error.max_pct()), text));
    }
    caveats
}

/// The share of first requests.
fn find_first_pct(report: &EstimateReport) -> Option<f64> {
    let first = report.limits.iter().find(|it| it.cause == OriginCause::FirstRequest)?;
    Some(first.share.max_pct())
}

fn describe_lifetimes(report: &EstimateReport, survey: &LogSurvey) -> Option<EstimateWarning> {
    let cluster = &report.recommended;
    let lifetime_s = cluster.lifetime_s?;
    let others = report.clusters.iter().filter(|it| it.disk_bytes == cluster.disk_bytes);
    let shifts = others
        .filter(|it| it.lifetime_s != Some(lifetime_s))
        .map(|it| (it.offload.requests_pct - cluster.offload.requests_pct).abs());
    let text = if survey.rules.has_default_lifetimes {
        "Lifetimes are assumed where neither the log nor --site has one. Give yours with --lifetime."
    } else {
        "Your --lifetime applies to all content for which neither the log nor --site has one."
    };
    Some(EstimateWarning::new(WarningKind::Freshness, shifts.reduce(f64::max), text))
}

fn describe_margin(margin: OffsetMargin) -> Option<EstimateWarning> {
    let OffsetMargin { lower_points, higher_points } = margin;
    let effect_pct = lower_points.max(higher_points);
    let text = format!(
        "The offsets of ranges are guessed. The offload of bytes is about {lower_points:.1} points \
         lower if no ranges overlap, and {higher_points:.1} points higher if all do. Log \
         Content-Range (in nginx, $sent_http_content_range)."
    );
    (effect_pct >= MARGIN_NOTABLE_POINTS)
        .then(|| EstimateWarning::new(WarningKind::Ranges, Some(effect_pct), text))
}

fn describe_period(report: &EstimateReport, survey: &LogSurvey) -> Option<EstimateWarning> {
    let (effect_pct, text) = match report.log.period_s {
        None => (
            Some(report.recommended.offload.max_pct()),
            "Without different times nothing expires, and peaks and savings are unknown; \
             --field time=NAME names the time."
                .to_owned(),
        ),
        Some(_) if survey.untimed > 0 => (
            Some(100.0 * survey.untimed as f64 / survey.total.requests),
            format!(
                "The log lacks the time of {}. Expiry, peaks and savings are less exact.",
                show_counted(survey.untimed, "request")
            ),
        ),
        // A longer log may turn first requests into hits, and change all of a bill, but less so the
        // nearer this one is to a week.
        Some(period_s) if period_s < PERIOD_ENOUGH_S => (
            report
                .recommended
                .saving_per_month
                .map(|_| 100.0)
                .or_else(|| find_first_pct(report))
                .map(|pct| pct * (1.0 - period_s / PERIOD_ENOUGH_S)),
            format!(
                "The log covers {}. In so short a log, first requests weigh too much, and the disk \
                 looks too small. The bill takes this time for the whole month, with its nights and \
                 weekends. Use a week or more.",
                show_period(period_s)
            ),
        ),
        Some(_) => return None,
    };
    Some(EstimateWarning::new(WarningKind::Time, effect_pct, text))
}
