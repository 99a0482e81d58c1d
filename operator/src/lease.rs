//! Leader election: one operator acts at a time. The leader holds a Kubernetes Lease, and exits if
//! it cannot renew the lease in time. A lease cannot stop an operator that was suspended and
//! resumes. For that case, every change to the tier must name the membership ID that it is based
//! on.
//!
//! [`next_action`] is PURE; [`Election`] carries out its result.

use std::time::{Duration, Instant};

use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime;
use k8s_openapi::jiff::Timestamp;
use kube::api::{ObjectMeta, PostParams};
use kube::{Api, Client};
use shoal_base::clock;
use tokio::time::timeout;

use crate::clock::unix_s;

/// How long a lease holds after its renewal, in seconds. Long enough for an API server that is slow
/// during an upgrade.
const LEASE_DURATION_S: i32 = 30;
/// Interval between two renewals.
pub const RENEW_INTERVAL: Duration = Duration::from_secs(5);
/// An operator exits if it cannot renew its lease for this long, which is well before another
/// operator may take over.
const GIVE_UP_AFTER: Duration = Duration::from_secs(20);
/// Timeout for a call.
const CALL_DEADLINE: Duration = Duration::from_secs(8);

/// The observed state of the lease.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ObservedLease {
    /// The holder; empty after it released the lease.
    pub holder: Option<String>,
    /// For how long the lease has not changed.
    pub unchanged_for: Duration,
}

/// What to do with the lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeaseAction {
    /// Create it.
    Create,
    /// Take it: it has no holder, or its holder does not renew it.
    Take,
    /// Renew it.
    Renew,
    /// Wait for another holder.
    Wait,
}

/// Decides what `me` does next: PURE.
pub fn next_action(known: Option<&ObservedLease>, me: &str) -> LeaseAction {
    let Some(known) = known else { return LeaseAction::Create };
    let expired = Duration::from_secs(LEASE_DURATION_S.unsigned_abs().into());
    match known.holder.as_deref() {
        Some(holder) if holder == me => LeaseAction::Renew,
        Some(holder) if !holder.is_empty() && known.unchanged_for < expired => LeaseAction::Wait,
        _ => LeaseAction::Take,
    }
}

/// This operator's side of the leader election.
pub struct Election {
    api: Api<Lease>,
    name: String,
    me: String,
    seen: Option<(LeaseSpec, Instant)>,
    renewed: Option<Instant>,
}

impl Election {
    /// Creates a candidate called `me` for the lease `name` in `namespace`.
    pub fn new(client: Client, namespace: &str, name: &str, me: &str) -> Self {
        let api = Api::namespaced(client, namespace);
        let name = name.to_owned();
        let me = me.to_owned();
        Self { api, name, me, seen: None, renewed: None }
    }

    /// Renews the lease or tries to take it; returns whether this process may act now.
    pub async fn acquire_or_renew(&mut self) -> bool {
        // Other operators measure the lease's age from the write, which happens after this instant.
        let requested_at = clock::monotonic();
        match timeout(CALL_DEADLINE, self.renew()).await {
            Ok(Ok(leads)) => self.renewed = leads.then_some(requested_at),
            Ok(Err(error)) => {
                tracing::warn!(%error, lease = self.name, "the lease was not renewed");
            }
            Err(_) => tracing::warn!(lease = self.name, "the lease was not renewed in time"),
        }
        self.renewed.is_some_and(|at| clock::since(at) < GIVE_UP_AFTER)
    }

    /// Whether a holder whose name starts with `prefix` renews the lease. A lease that cannot be
    /// read has no holder.
    pub async fn is_held_by(&mut self, prefix: &str) -> bool {
        let read = timeout(CALL_DEADLINE, self.api.get_opt(&self.name)).await;
        let Ok(Ok(Some(lease))) = read else { return false };
        let known = self.observe(&lease);
        let held = known.holder.as_ref().is_some_and(|holder| holder.starts_with(prefix));
        held && next_action(Some(&known), &self.me) == LeaseAction::Wait
    }

    async fn renew(&mut self) -> Result<bool, kube::Error> {
        let existing = self.api.get_opt(&self.name).await?;
        let known = existing.as_ref().map(|lease| self.observe(lease));
        let turn = next_action(known.as_ref(), &self.me);
        if turn == LeaseAction::Wait {
            return Ok(false);
        }
        let metadata = ObjectMeta { name: Some(self.name.clone()), ..ObjectMeta::default() };
        let mut lease = existing.unwrap_or(Lease { metadata, spec: None });
        lease.spec = Some(self.spec(lease.spec.unwrap_or_default(), turn == LeaseAction::Renew));
        let written = match turn {
            LeaseAction::Create => self.api.create(&PostParams::default(), &lease).await,
            // The request contains the resource version that was read, so it cannot overwrite a
            // concurrent change.
            _ => self.api.replace(&self.name, &PostParams::default(), &lease).await,
        };
        match written {
            // Another operator wrote the lease first.
            Err(kube::Error::Api(status)) if status.code == 409 => Ok(false),
            other => other.map(|_| true),
        }
    }

    fn observe(&mut self, lease: &Lease) -> ObservedLease {
        let spec = lease.spec.clone().unwrap_or_default();
        let since = match &self.seen {
            Some((seen, since)) if *seen == spec => *since,
            _ => clock::monotonic(),
        };
        self.seen = Some((spec.clone(), since));
        ObservedLease { holder: spec.holder_identity, unchanged_for: clock::since(since) }
    }

    fn spec(&self, before: LeaseSpec, renews: bool) -> LeaseSpec {
        let now = Some(MicroTime(Timestamp::from_second(unix_s()).unwrap_or_default()));
        let transitions = before.lease_transitions.unwrap_or_default();
        LeaseSpec {
            holder_identity: Some(self.me.clone()),
            lease_duration_seconds: Some(LEASE_DURATION_S),
            acquire_time: if renews { before.acquire_time } else { now.clone() },
            renew_time: now,
            lease_transitions: Some(transitions + i32::from(!renews)),
            ..LeaseSpec::default()
        }
    }

    /// Releases the lease, so that the next holder need not wait.
    pub async fn release(&mut self) {
        let read = timeout(CALL_DEADLINE, self.api.get_opt(&self.name)).await;
        let Ok(Ok(Some(mut lease))) = read else { return };
        let holder = lease.spec.as_mut().and_then(|spec| spec.holder_identity.as_mut());
        let Some(holder) = holder.filter(|holder| **holder == self.me) else { return };
        holder.clear();
        let post = PostParams::default();
        let released = timeout(CALL_DEADLINE, self.api.replace(&self.name, &post, &lease)).await;
        if let Ok(Err(error)) = released {
            tracing::debug!(%error, "the lease was not released");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lease_is_taken_only_if_released_or_expired() {
        let known = |holder: &str, seconds| ObservedLease {
            holder: Some(holder.to_owned()),
            unchanged_for: Duration::from_secs(seconds),
        };
        assert_eq!(next_action(None, "a"), LeaseAction::Create);
        assert_eq!(next_action(Some(&known("a", 99)), "a"), LeaseAction::Renew);
        assert_eq!(next_action(Some(&known("b", 29)), "a"), LeaseAction::Wait);
        assert_eq!(next_action(Some(&known("b", 30)), "a"), LeaseAction::Take);
        assert_eq!(next_action(Some(&known("", 0)), "a"), LeaseAction::Take);
    }

    #[test]
    fn leader_gives_up_before_its_lease_expires() {
        let holds = Duration::from_secs(LEASE_DURATION_S.unsigned_abs().into());
        assert!(GIVE_UP_AFTER + RENEW_INTERVAL < holds);
    }
}
