//! CachePin: creates the pin in its cluster, and reports its state. `pin_list` removes it.
//!
//! Invariant: only a change of the spec restores a purged pin.

use std::sync::Arc;
use std::time::Duration;

use http::Method;
use kube::ResourceExt;
use kube::runtime::controller::Action;
use serde_json::{Value, json};
use shoal_base::backoff::Backoff;

use super::pin_list::{pin_id, record_first_uid};
use super::tasks::ReconcileTasks;
use super::{NODES_TRIED_MAX, call_first_nodes, get_cluster, login};
use crate::clock::unix_s;
use crate::context::{Context, Error, KubeResultExt, Result};
use crate::control::documents::PinResponse;
use crate::crd::CachePin;
use crate::crd::pin::{OutageReaders, PinAttempt, PinStatus};
use crate::resources::names;
use crate::status::{self, ConditionUpdate, condition_update};

/// Bounds of the interval between two reconciliations, in seconds: after a change, while nothing
/// changes, and while the cluster cannot be called.
const WAIT_S_MIN: i64 = 5;
const IDLE_WAIT_S_MAX: i64 = 30;
const FAILED_WAIT_S_MAX: i64 = 120;
/// The pauses before a failed request is repeated.
const RETRY_BACKOFF: Backoff = Backoff::new(Duration::from_secs(10), Duration::from_secs(600));

/// Reconciles a pin.
///
/// # Errors
/// When the reconciliation failed and must be retried.
pub async fn reconcile(pin: Arc<CachePin>, context: Arc<Context>) -> Result<Action> {
    if pin.metadata.deletion_timestamp.is_some() {
        return Ok(Action::await_change());
    }
    let context = &*context;
    let generation = pin.metadata.generation;
    let pin = &*pin;
    // Before the first status, this write would make the write of that status conflict.
    if pin.status.is_some() {
        ReconcileTasks::new(context, pin).run("id", record_first_uid(context, pin)).await;
    }
    let mut status = pin.status.clone().unwrap_or_default();
    if context.pins.is_listed_as(pin, |listed| is_status_current(pin, listed, unix_s())) {
        return Ok(Action::requeue(choose_wait(&status, IDLE_WAIT_S_MAX, unix_s())));
    }
    let not_ready = |reason, message| condition_update("Ready", false, reason, message);
    let (ready, wait_s_max) = match apply_pin(context, pin, &mut status).await {
        Ok(stored) => (record_pin(&mut status, stored.as_ref()), IDLE_WAIT_S_MAX),
        Err(Error::Report((reason, message))) => (not_ready(reason, message), FAILED_WAIT_S_MAX),
        Err(Error::Call(error)) => (not_ready("Unreachable", error.to_string()), FAILED_WAIT_S_MAX),
        Err(error) => return Err(error),
    };
    status.observed_generation = generation;
    status.conditions = status::conditions(&status.conditions, unix_s(), generation, vec![ready]);
    context.write_status(pin, &status).await.during("write a pin's status")?;
    Ok(Action::requeue(choose_wait(&status, wait_s_max, unix_s())))
}

/// Whether a reconciliation that found `stored` would neither request nor write anything. A pin
/// that is being built is always polled, so that it is `Ready` soon: PURE.
fn is_status_current(pin: &CachePin, stored: Option<&PinResponse>, now_s: i64) -> bool {
    let Some(before) = &pin.status else { return false };
    let mut status = before.clone();
    let generation = pin.metadata.generation;
    let ready = record_pin(&mut status, stored);
    status.conditions = status::conditions(&before.conditions, now_s, generation, vec![ready]);
    let due = next_attempt(stored, before.last_request.as_ref(), PinSpecFacts::from(pin), now_s);
    status == *before && due.is_none() && !stored.is_some_and(PinResponse::is_building)
}

/// A quarter of the time since the last request or change of a condition: PURE.
fn choose_wait(status: &PinStatus, wait_s_max: i64, now_s: i64) -> Duration {
    let changes = status.conditions.iter().map(|it| it.last_transition_time.0.as_second());
    let changed_s = changes.chain(status.last_request.as_ref().map(|last| last.at)).max();
    let wait_s = now_s.saturating_sub(changed_s.unwrap_or(now_s)) / 4;
    Duration::from_secs(wait_s.clamp(WAIT_S_MIN, wait_s_max).unsigned_abs())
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
    let find_due = |status: &PinStatus| {
        next_attempt(stored.as_ref(), status.last_request.as_ref(), pin.into(), unix_s())
    };
    if find_due(status).is_none() {
        return Ok(stored);
    }
    // The watch may not show the last request yet. A second one could undo a purge, or move a tag.
    let current = context.api::<CachePin>(pin).get_opt(&pin.name_any()).await;
    let Some(current) = current.during("read a CachePin")? else { return Ok(stored) };
    *status = current.status.unwrap_or_default();
    let Some(mut attempt) = find_due(status) else { return Ok(stored) };
    let mut body = request_body(pin);
    let secret = pin.spec.options.login_secret_name.as_deref();
    login::add_login(context, pin, secret, &[pin.spec.content.name.as_str()], &mut body).await?;
    context.pins.record_request(pin);
    let stored = match call(Method::POST, "/v1/pins", body).await {
        Ok((_, accepted)) => Some(accepted),
        Err(Error::Call(error)) => {
            attempt.error = Some(error.to_string());
            attempt.lacks_room = error.lacks_room();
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
    let pause = RETRY_BACKOFF.pause_after(u32::try_from(last.retries).unwrap_or(0));
    last.at.saturating_add_unsigned(pause.as_secs())
}

/// The parts of a pin's spec that determine whether a request is due.
#[derive(Clone, Copy)]
struct PinSpecFacts {
    generation: i64,
    has_login: bool,
}

impl From<&CachePin> for PinSpecFacts {
    fn from(pin: &CachePin) -> Self {
        let has_login = pin.spec.options.login_secret_name.is_some();
        Self { generation: pin.metadata.generation.unwrap_or(0), has_login }
    }
}

/// The request that is due now, if any: PURE.
fn next_attempt(
    stored: Option<&PinResponse>,
    last: Option<&PinAttempt>,
    PinSpecFacts { generation, has_login }: PinSpecFacts,
    now_s: i64,
) -> Option<PinAttempt> {
    let attempt = |retries| PinAttempt { generation, at: now_s, retries, ..PinAttempt::default() };
    let Some(last) = last.filter(|last| last.generation == generation) else {
        return Some(attempt(0));
    };
    let has_failed = stored.is_none_or(|pin| {
        // The cluster refetches a lost version by its digests; the name may now resolve to another
        // version.
        let is_refetched = pin.resolved.is_some() && !has_login;
        let is_broken = pin.state == "failed" || (pin.state == "lost" && !is_refetched);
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
    status.objects = whole(counted.objects);
    status.bytes = whole(counted.bytes);
    status.copies = whole(pin.copies_present);
    if let Some(accepted) = status.last_request.as_mut().filter(|last| last.error.is_none()) {
        accepted.lacks_room = pin.lacks_room;
    }
    let refusal = status.last_request.as_ref().and_then(|last| last.error.as_ref());
    let is_kept = matches!(pin.state.as_str(), "ready" | "degraded");
    let kept = if is_kept { "; the former content stays pinned" } else { "" };
    let warning = pin.warning.as_ref().map(|it| format!("; warning: {it}")).unwrap_or_default();
    let copies = format!("{} of {} copies{warning}", pin.copies_present, pin.copies);
    let (reason, message) = match (pin.state.as_str(), refusal, &pin.error) {
        _ if pin.is_building() => ("Fetching", format!("the content is being fetched{kept}")),
        (_, Some(why), _) => ("Refused", format!("{why}{kept}")),
        (_, _, Some(why)) => ("Failed", format!("{why}{kept}")),
        ("ready" | "degraded", ..) if pin.is_closed_to_guests => {
            let why = "the upstream now refuses clients without credentials, so the pin no longer \
                       serves them; set outageReaders to Anyone, or change spec.refresh";
            ("Private", why.to_owned())
        }
        ("ready", ..) => ("Pinned", copies),
        ("degraded", ..) => ("Repairing", copies),
        ("purged", ..) => {
            ("Purged", "a purge removed content; change spec.refresh to pin it again".to_owned())
        }
        _ => ("Lost", "content has no copy, and will be fetched again".to_owned()),
    };
    if let Some(last) = status.last_request.as_mut()
        && reason == "Pinned"
    {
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
        let last = PinAttempt { generation: 1, at: 0, retries: 2, ..PinAttempt::default() };
        next_attempt(
            stored.as_ref(),
            Some(&last),
            PinSpecFacts { generation: 1, has_login: false },
            after_s,
        )
        .is_some()
    }

    #[test]
    fn pin_is_read_only_if_the_list_differs_from_its_status() {
        let stored = |state: &str, copies_present| PinResponse {
            state: state.to_owned(),
            copies_present,
            ..PinResponse::default()
        };
        let object = |stored: &PinResponse, generation: i64| -> CachePin {
            let last_request = Some(PinAttempt { generation: 1, ..PinAttempt::default() });
            let mut status = PinStatus { last_request, ..PinStatus::default() };
            let ready = record_pin(&mut status, Some(stored));
            status.conditions = status::conditions(&[], 0, Some(1), vec![ready]);
            let spec = json!({ "clusterRef": { "name": "demo" }, "name": "image:a" });
            let metadata = json!({ "generation": generation });
            serde_json::from_value(json!({ "metadata": metadata, "spec": spec, "status": status }))
                .unwrap()
        };
        let ready = stored("ready", 2);
        let lost = stored("lost", 0);
        let building = stored("building", 0);
        assert!(is_status_current(&object(&ready, 1), Some(&ready), 999));
        assert!(!is_status_current(&object(&ready, 2), Some(&ready), 999), "the spec has changed");
        let closed = PinResponse { is_closed_to_guests: true, ..stored("ready", 2) };
        let warned = PinResponse { warning: Some("why".to_owned()), ..stored("ready", 2) };
        for other in [None, Some(&stored("degraded", 1)), Some(&closed), Some(&warned)] {
            assert!(!is_status_current(&object(&ready, 1), other, 1), "{other:?}");
        }
        assert!(is_status_current(&object(&lost, 1), Some(&lost), 1));
        assert!(!is_status_current(&object(&lost, 1), Some(&lost), 999), "a request is due");
        assert!(!is_status_current(&object(&building, 1), Some(&building), 1));
    }

    #[test]
    fn lack_of_room_is_recorded_whatever_the_message() {
        let mut status =
            PinStatus { last_request: Some(PinAttempt::default()), ..PinStatus::default() };
        for lacks_room in [true, false] {
            let stored =
                PinResponse { error: Some("any".to_owned()), lacks_room, ..PinResponse::default() };
            record_pin(&mut status, Some(&stored));
            assert_eq!(status.last_request.as_ref().unwrap().lacks_room, lacks_room);
        }
    }

    #[test]
    fn only_missing_and_failed_pins_are_requested_again() {
        for state in ["ready", "degraded", "building", "purged"] {
            assert!(!is_repeated(json!({ "state": state }), 9_999), "{state}");
        }
        assert!(!is_repeated(json!({ "state": "lost", "building": {} }), 9_999));
        assert!(!is_repeated(json!({ "state": "lost", "resolved": "sha256:1" }), 9_999));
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
