//! `shoal verify`: makes every super-node hash its whole index at the same log position, and
//! reports those that differ.

use clap::Args;
use http::Method;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::control::ControlArgs;
use super::exit::CliError;
use super::output::{Column, format_table, or_dash, print_as};

/// Number of characters of a digest that the table shows.
const DIGEST_CHARS: usize = 16;

/// `shoal verify`'s flags.
#[derive(Debug, Args)]
pub(super) struct VerifyArgs {
    #[command(flatten)]
    control: ControlArgs,
}

/// What `shoal verify --json` prints, and `POST /v1/verify` returns.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "VerifyReport")]
pub(super) struct VerifyReport {
    /// The log position at which all indexes are compared.
    position: u64,
    /// Every super-node answered, and all have the same index; otherwise the exit code is 1.
    same: bool,
    /// All super-nodes of the tier, voters and learners.
    super_nodes: Vec<VerifiedSuperNode>,
    /// Milliseconds in total.
    took_ms: f64,
}

/// One super-node.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Verified")]
struct VerifiedSuperNode {
    /// Its id, hexadecimal.
    id: String,
    /// Its name.
    name: String,
    /// `same` if it agrees with more than half of those that answered, `different`, or `no-answer`;
    /// without such a majority all are `different`.
    verdict: String,
    /// Hash of every command that it ever applied, in order; null without an answer.
    running_digest: Option<String>,
    /// Hash of all records that it has; null without an answer.
    state_digest: Option<String>,
    /// How many rows there are.
    records: Option<u64>,
    /// Milliseconds that hashing them took.
    took_ms: Option<u64>,
    /// Why there is no answer, else null.
    failure: Option<String>,
}

/// Verifies and reports.
pub(super) fn run(args: &VerifyArgs) -> Result<(), CliError> {
    let called = args.control.call(Method::POST, "/v1/verify", Value::Null);
    let report: VerifyReport = args.control.run(called)?;
    print_as(args.control.json, &report, || format_report(&report))?;
    if report.same { Ok(()) } else { Err(CliError::run(format_remedy(&report))) }
}

fn format_report(report: &VerifyReport) -> String {
    let short = |digest: &Option<String>| {
        or_dash(digest.as_deref().map(|it| it.get(..DIGEST_CHARS).unwrap_or(it)))
    };
    let columns: &[Column<'_, VerifiedSuperNode>] = &[
        ("super-node", &|one| if one.name.is_empty() { &one.id } else { &one.name }.clone()),
        ("applied", &|one| short(&one.running_digest)),
        ("state", &|one| short(&one.state_digest)),
        (">records", &|one| or_dash(one.records)),
        ("", &|one| match one.verdict.as_str() {
            "different" => "DIFFERENT".to_owned(),
            other => other.replace('-', " "),
        }),
        (">took", &|one| or_dash(one.took_ms.map(|took| format!("{took} ms")))),
    ];
    let VerifyReport { position, took_ms, super_nodes, .. } = report;
    let table = format_table(super_nodes, columns);
    format!("{table}\nas of position {position}, {took_ms:.0} ms in total\n")
}

fn format_remedy(report: &VerifyReport) -> String {
    let names = |verdict: &str| {
        let matching = report.super_nodes.iter().filter(|one| one.verdict == verdict);
        matching.map(|one| format!("{} ({})", one.name, one.id)).collect::<Vec<_>>().join(", ")
    };
    let mut lines = Vec::new();
    let different = names("different");
    let silent = names("no-answer");
    if !different.is_empty() {
        lines.push(format!(
            "the index differs at {different}; replace it: empty its data directory and have it \
             join again, one at a time"
        ));
    }
    if !silent.is_empty() {
        lines.push(format!("no answer from {silent}; check its log and try again"));
    }
    if report.super_nodes.is_empty() {
        lines.push("no super-node was available to query; check `shoal status`".into());
    }
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn report() -> VerifyReport {
        let one = |name: &str, verdict, state: &str| {
            json!({
                "id": format!("{name}-id"), "name": name, "verdict": verdict,
                "running_digest": "ab".repeat(32), "state_digest": state.repeat(32),
                "records": 1200, "took_ms": 15, "failure": null,
            })
        };
        let silent = json!({
            "id": "s3-id", "name": "s3", "verdict": "no-answer", "running_digest": null,
            "state_digest": null, "records": null, "took_ms": null, "failure": "gone",
        });
        let all = [one("s1", "same", "cd"), one("s2", "different", "ce"), silent];
        let report = json!({
            "position": 812, "same": false, "super_nodes": all, "took_ms": 31.5,
        });
        serde_json::from_value(report).unwrap()
    }

    #[test]
    fn report_is_formatted_as_a_table() {
        let expected = "\
super-node  applied           state             records              took
s1          abababababababab  cdcdcdcdcdcdcdcd     1200  same       15 ms
s2          abababababababab  cececececececece     1200  DIFFERENT  15 ms
s3          -                 -                       -  no answer      -

as of position 812, 32 ms in total
";
        assert_eq!(format_report(&report()), expected);
    }

    #[test]
    fn remedy_names_the_affected_super_nodes() {
        let message = format_remedy(&report());
        assert!(message.contains("differs at s2 (s2-id); replace it"), "{message}");
        assert!(message.contains("no answer from s3 (s3-id)"), "{message}");
    }
}
