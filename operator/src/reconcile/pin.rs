//! CachePin: creates the pin in its cluster, and reports its state. `pin_removal` removes it.
//!
//! Invariant: only a change of the spec restores a purged pin.

use std::sync::Arc;
use std::time::Duration;

use http::Method;
use kube::runtime::controller::Action;
use serde_json::{Value, json};

use super::pin_removal::pin_id;
use super::{NODES_TRIED_MAX, call_first_nodes, get_cluster, login};
use crate::clock::unix_s;
use crate::context::{Context, Error, KubeResultExt, Result};
use crate::control::documents::PinResponse;
use crate::crd::CachePin;
use crate::crd::pin::{OutageReaders, PinAttempt, PinStatus};
use crate::resources::names;
use crate::status::{self, ConditionUpdate, condition_update};

/// Interval between two reconciliations: while the pin changes, and otherwise.
const BUSY_WAIT: Duration = Duration::from_secs(5);
const IDLE_WAIT: Duration = Duration::from_secs(120);
/// The delay before a failed request is repeated doubles between these bounds, in seconds.
const RETRY_S_MIN: i64 = 10;
const RETRY_S_MAX: i64 = 600;

/// Reconciles a pin.
///
/// # Errors
/// When the reconciliation failed and must be retried.
pub async fn reconcile(pin: Arc<CachePin>, context: Arc<Context>) -> Result<Action> {
    if pin.metadata.deletion_timestamp.is_some() {
        return Ok(Action::await_change());
    }
    let (context, pin, generation) = (&*context, &*pin, pin.metadata.generation);
    let mut status = pin.status.clone().unwrap_or_default();
    let not_ready = |reason, message| condition_update("Ready", false, reason, message);
    let ready = match apply_pin(context, pin, &mut status).await {
        Ok(stored) => record_pin(&mut status, stored.as_ref()),
        Err(Error::Report((reason, message))) => not_ready(reason, message),
        Err(Error::Call(error)) => not_ready("Unreachable", error.to_string()),
        Err(error) => return Err(error),
    };
    let wait = match (ready.reason, &status.last_request) {
        ("Pinned" | "Purged", _) => IDLE_WAIT,
        ("Refused" | "Failed" | "Lost", Some(last)) => {
            let left_s = retry_at_s(last).saturating_sub(unix_s());
            Duration::from_secs(left_s.try_into().unwrap_or(0)).clamp(BUSY_WAIT, IDLE_WAIT)
        }
        _ => BUSY_WAIT,
    };
    status.observed_generation = generation;
    status.conditions = status::conditions(&status.conditions, unix_s(), generation, vec![ready]);
    context.write_status(pin, &status).await.during("write a pin's status")?;
    Ok(Action::requeue(wait))
}

/// Reads the pin from the cluster, and requests it if that is due.
async fn apply_pin(
    context: &Context,
    pin: &CachePin,
    status: &mut PinStatus,
) -> Result<Option<PinResponse>> {
    let name = &pin.spec.cluster_ref.name;
    let remedy = || format!("create the CacheCluster {name}, or name another in a new CachePin");
    let cluster = get_cluster(context, &names::namespace(pin), name).await?;
    let cluster = cluster.ok_or_else(|| Error::Report(("ClusterMissing", remedy())))?;
    let call = |method, path, body| {
        call_first_nodes::<PinResponse>(context, &cluster, NODES_TRIED_MAX, method, path, body)
    };
    let path = format!("/v1/pins/{}", pin_id(pin));
    let stored = match call(Method::GET, path.as_str(), Value::Null).await {
        Err(Error::Call(error)) if error.is_not_found() => None,
        found => Some(found?.1),
    };
    let (last, generation) = (status.last_request.as_ref(), pin.metadata.generation.unwrap_or(0));
    let Some(mut attempt) = next_attempt(stored.as_ref(), last, generation, unix_s()) else {
        return Ok(stored);
    };
    let (mut body, secret) = (request_body(pin), pin.spec.options.login_secret_name.as_deref());
    login::add_login(context, pin, secret, &[pin.spec.content.name.as_str()], &mut body).await?;
    context.pin_sweeps.record_request(&cluster, pin_id(pin));
    let stored = match call(Method::POST, "/v1/pins", body).await {
        Ok((_, accepted)) => Some(accepted),
        Err(Error::Call(error)) => {
            attempt.error = Some(error.to_string());
            stored
        }
        Err(error) => return Err(error),
    };
    status.last_request = Some(attempt);
    Ok(stored)
}

/// The body of `POST /v1/pins`, without the login: PURE.
fn request_body(pin: &CachePin) -> Value {
    let mut body = json!(pin.spec.content);
    body["id"] = json!(pin_id(pin));
    if let Some(copies) = pin.spec.options.copies {
        body["copies"] = json!(copies);
    }
    if pin.spec.options.outage_readers == Some(OutageReaders::Anyone) {
        body["outage_readers"] = json!("anyone");
    }
    body
}

fn retry_at_s(last: &PinAttempt) -> i64 {
    last.at.saturating_add((RETRY_S_MIN << last.retries.clamp(0, 16)).min(RETRY_S_MAX))
}

/// The request that is due now, if any: PURE.
fn next_attempt(
    stored: Option<&PinResponse>,
    last: Option<&PinAttempt>,
    generation: i64,
    now_s: i64,
) -> Option<PinAttempt> {
    let attempt = |retries| PinAttempt { generation, at: now_s, retries, error: None };
    let Some(last) = last.filter(|last| last.generation == generation) else {
        return Some(attempt(0));
    };
    let has_failed = stored.is_none_or(|pin| {
        let is_broken = matches!(pin.state.as_str(), "failed" | "lost");
        !pin.is_building() && (is_broken || pin.error.is_some() || last.error.is_some())
    });
    (has_failed && now_s >= retry_at_s(last)).then(|| attempt(last.retries.saturating_add(1)))
}

/// Copies the pin's figures into the status, and returns the condition Ready: PURE.
fn record_pin(status: &mut PinStatus, stored: Option<&PinResponse>) -> ConditionUpdate {
    let absent = PinResponse::default();
    let pin = stored.unwrap_or(&absent);
    // The figures of a first attempt keep changing, and every change of the status is a write.
    let counted = if pin.state == "building" { &absent } else { pin };
    let whole = |number: u64| i64::try_from(number).unwrap_or(i64::MAX);
    status.resolved.clone_from(&pin.resolved);
    (status.objects, status.bytes) = (whole(counted.objects), whole(counted.bytes));
    status.copies = whole(pin.copies_present);
    let refusal = status.last_request.as_ref().and_then(|last| last.error.as_ref());
    let is_kept = matches!(pin.state.as_str(), "ready" | "degraded");
    let kept = if is_kept { "; the former content stays pinned" } else { "" };
    let copies = format!("{} of {} copies", pin.copies_present, pin.copies);
    let (reason, message) = match (pin.state.as_str(), refusal, &pin.error) {
        _ if pin.is_building() => ("Fetching", format!("the content is being fetched{kept}")),
        (_, Some(why), _) => ("Refused", format!("{why}{kept}")),
        (_, _, Some(why)) => ("Failed", format!("{why}{kept}")),
        ("ready", ..) => ("Pinned", copies),
        ("degraded", ..) => ("Repairing", copies),
        ("purged", ..) => {
            ("Purged", "a purge removed content; change spec.refresh to pin it again".to_owned())
        }
        _ => ("Lost", "content has no copy; the operator will pin it again".to_owned()),
    };
    if let Some(last) = status.last_request.as_mut().filter(|_| reason == "Pinned") {
        last.retries = 0;
    }
    condition_update("Ready", reason == "Pinned", reason, message)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether the operator requests generation 1 again, `after_s` after its third request.
    fn is_repeated(stored: Value, after_s: i64) -> bool {
        let stored: Option<PinResponse> = serde_json::from_value(stored).unwrap();
        let last = PinAttempt { generation: 1, at: 0, retries: 2, error: None };
        next_attempt(stored.as_ref(), Some(&last), 1, after_s).is_some()
    }

    #[test]
    fn only_missing_and_failed_pins_are_requested_again() {
        for state in ["ready", "degraded", "building", "purged"] {
            assert!(!is_repeated(json!({ "state": state }), 9_999), "{state}");
        }
        assert!(!is_repeated(json!({ "state": "lost", "building": {} }), 9_999));
        for stored in [
            Value::Null,
            json!({ "state": "failed" }),
            json!({ "state": "lost" }),
            json!({ "state": "ready", "error": "the replacement failed" }),
        ] {
            assert!(!is_repeated(stored.clone(), 39), "{stored}");
            assert!(is_repeated(stored.clone(), 40), "{stored}");
        }
    }
}
