//! The sentences about what a log cannot tell (PURE).

use super::document::EstimateReport;
use super::offsets::OffsetMargin;
use super::survey::LogSurvey;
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
) -> Vec<String> {
    let mut caveats = vec![
        "Which responses are private or vary by a header. Successful responses count as shared, \
         unless a logged Cache-Control or a rule in --site says otherwise."
            .to_owned(),
    ];
    let cluster = &report.recommended;
    if cluster.lifetime_s.is_some() {
        caveats.push(
            "How long responses stay fresh. The lifetimes above are assumed where neither the log \
             nor --site has one."
                .to_owned(),
        );
    }
    if cluster.offload_if_changed_pct < cluster.offload.bytes_pct {
        caveats.push(format!(
            "Whether content changes. An expired response is assumed to cost only a 304. If each \
             is sent again, the offload of bytes is {:.1} %.",
            cluster.offload_if_changed_pct
        ));
    }
    if survey.rules.has_authorized_site {
        caveats.push(
            "Who the clients are. Where the origin authorises each client, every request counts as \
             one to the origin, although nodes remember permissions.".to_owned(),
        );
    }
    if survey.rules.has_unstripped_query {
        caveats.push(
            "Whether the origin needs the parameters that the key drops or sorts. If a key's first \
             request has another query than the key, a node passes it on, and only the next miss is \
             stored. The estimate omits this extra fetch per key; key.strip = true avoids it."
                .to_owned(),
        );
    }
    caveats.extend(describe_margin(margin));
    caveats.extend(describe_period(report, survey));
    let error = report.sampling_error;
    if report.log.sampled_pct < 100.0 {
        let is_large = error.requests_pct.max(error.bytes_pct) > ERROR_NOTABLE_POINTS;
        caveats.push(format!(
            "Only {:.2} % of the objects were simulated. That may shift the offload by {:.1} points \
             for requests and {:.1} for bytes, and it overstates the peak with Shoal.{}",
            report.log.sampled_pct,
            error.requests_pct,
            error.bytes_pct,
            if is_large { " A shorter log gives a more precise result." } else { "" }
        ));
    }
    caveats
}

fn describe_margin(margin: OffsetMargin) -> Option<String> {
    let OffsetMargin { lower_points, higher_points } = margin;
    (lower_points.max(higher_points) >= MARGIN_NOTABLE_POINTS).then(|| {
        format!(
            "Where ranges start. The offload of bytes is about {lower_points:.1} points lower if no \
             ranges overlap, and {higher_points:.1} points higher if all do. Log Content-Range (in \
             nginx, $sent_http_content_range in a JSON log)."
        )
    })
}

fn describe_period(report: &EstimateReport, survey: &LogSurvey) -> Option<String> {
    match report.log.period_s {
        None => Some(
            "When requests came. Without different times nothing expires, and peaks and savings are \
             unknown; --field time=NAME names the time.".to_owned(),
        ),
        Some(_) if survey.untimed > 0 => Some(format!(
            "The time of {}. Expiry, peaks and savings are less exact.",
            show_counted(survey.untimed, "request")
        )),
        Some(period_s) if period_s < PERIOD_ENOUGH_S => Some(format!(
            "What happens after {}. In so short a log, first requests weigh too much, and the disk \
             looks too small. Use a week or more.",
            show_period(period_s)
        )),
        Some(_) => None,
    }
}
