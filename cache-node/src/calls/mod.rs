//! What all handlers of control calls share, and the calls about the tier and its members.
//!
//! | file | purpose |
//! |---|---|
//! | `mod` | results of calls, and checks of their arguments |
//! | `tier` | access to the tier, from a node or a super-node |
//! | `history`, `may_stop`, `members`, `verify` | one subject of control calls each |
//! | `relay` | forwards calls about content from a super-node to a node |

pub(crate) mod history;
pub(crate) mod may_stop;
pub(crate) mod members;
pub(crate) mod relay;
pub(crate) mod tier;
mod verify;

use serde::Serialize;
use serde_json::Value;

use crate::admin::ControlError;

/// The result of a call.
pub(crate) type CallResult = Result<Value, ControlError>;

/// Reads a positive number from the query.
pub(crate) fn parse_number(
    key: &str,
    text: Option<&str>,
    most: u64,
) -> Result<Option<u64>, ControlError> {
    let parse = |text: &str| {
        text.parse().ok().filter(|number| (1..=most).contains(number)).ok_or_else(|| {
            let range =
                if most == u64::MAX { "above 0".to_owned() } else { format!("from 1 to {most}") };
            ControlError::invalid(format!("{key} is {text:?}"), format!("write a number {range}"))
        })
    };
    text.map(parse).transpose()
}

/// Checks that a call has between 1 and `most` items; `what` names them.
pub(crate) fn check_count(count: usize, most: usize, what: &str) -> Result<(), ControlError> {
    if (1..=most).contains(&count) {
        return Ok(());
    }
    let message = format!("{count} {what} in one call");
    Err(ControlError::invalid(message, format!("send 1 to {most}")))
}

/// The result of a call that only checks: the error of each invalid item.
pub(crate) fn check_response<T>(
    checked: impl Iterator<Item = Result<T, ControlError>>,
) -> CallResult {
    let faults = checked.enumerate().filter_map(|(index, checked)| {
        let error = checked.err()?;
        Some(serde_json::json!({ "index": index, "error": error }))
    });
    Ok(serde_json::json!({ "faults": faults.collect::<Vec<_>>() }))
}

/// A document as the result of a call.
pub(crate) fn json(document: impl Serialize) -> CallResult {
    let serialize_error = |error: serde_json::Error| {
        ControlError::unavailable(error.to_string(), "check the member's log")
    };
    serde_json::to_value(document).map_err(serialize_error)
}
