//! Repairs a pin that has lost objects, because nodes were lost or another name was purged. The pin's
//! auditor expands the name at the pinned digest or commit, and fetches only what is missing. If a
//! change of its site, such as a new token, has made a pin unserved, all of the pin is fetched again.
//!
//! Invariants: the pin keeps its version. A purge of the pin's own name is never undone: it removes the
//! pinned response of the name's first URL, and a purged pin is repaired only while that response
//! exists. The replacement pin includes it, so a concurrent purge makes the repair fail.
//!
//! Images share layers, and a purge cannot spare the pins of other names. A purge by the pin's digest
//! or commit cannot be told from the purge of another tag, so the content is fetched again unless it
//! is unpinned. Logins are not stored, so private content needs the site's credentials.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use shoal_base::backoff::Backoff;
use shoal_base::clock;
use shoal_http::names::{ContentName, Expander, NameSpec, NamedRequest};
use shoal_proto::wire::v1::{PinDescription, PinRow};
use shoal_proto::{Manifest, ObjectHead, ObjectKey};
use shoal_tier::pins::PinnedObject;

use super::build::CaptureContext;
use super::replace::PinReplacement;
use super::site_changes::SITE_CHANGED;
use super::states::{derive_state, is_unserved};
use super::{PinCalls, decrypt_description};
use crate::admin::pins::PinState;

/// Interval between two searches for damaged pins.
const SEARCH_INTERVAL: Duration = Duration::from_secs(1);
/// Pauses before the attempts. The first pause lets the remaining purges of a command arrive.
const PAUSES: Backoff = Backoff::new(Duration::from_secs(2), Duration::from_secs(300));
/// Longest wait for nodes that have been down for less than `cluster.repair_after`.
const ABSENCE_WAIT_MAX: Duration = Duration::from_secs(600);
const OTHER_CONTENT: &str = "the upstream has other content by now; pin the name again";

/// When a damaged pin is tried next.
struct RefetchRetry {
    since: Instant,
    attempts: u32,
}

/// Which objects of a damaged pin are reused, and which are fetched again.
#[derive(Debug, Default, PartialEq, Eq)]
struct RefetchPlan {
    /// The objects of the requests that have lost nothing.
    intact: Vec<PinnedObject>,
    /// The indexes of the requests that are fetched again.
    requests: Vec<usize>,
    /// The other surviving objects. The repeated requests return most of them again.
    survivors: Vec<PinnedObject>,
    missing: Vec<PinnedObject>,
}

impl PinCalls {
    /// Repairs the damaged pins that this node audits, one at a time.
    pub(crate) async fn keep_refetching(self) {
        let mut retries: HashMap<u64, RefetchRetry> = HashMap::new();
        let is_damaged = |it: &Arc<PinRow>| match derive_state(it) {
            PinState::Purged => !is_unserved(it),
            state => matches!(state, PinState::Lost),
        };
        loop {
            tokio::time::sleep(SEARCH_INTERVAL).await;
            let directory = &self.content.directory;
            if !directory.has_session_lease()
                || !directory.read_pins(|pins| pins.rows().iter().any(is_damaged))
            {
                retries.clear();
                continue;
            }
            let candidates = self.keeper.list_candidates();
            let mut rows = self.keeper.list_audited_pins(&candidates);
            rows.retain(is_damaged);
            let serials: HashSet<_> = rows.iter().map(|pin_row| pin_row.serial).collect();
            retries.retain(|serial, _| serials.contains(serial));
            let has_absent_nodes = candidates.iter().any(|node| !node.is_up);
            for pin_row in rows {
                let first = || RefetchRetry { since: clock::monotonic(), attempts: 0 };
                let retry = retries.entry(pin_row.serial).or_insert_with(first);
                let waits_for_nodes =
                    has_absent_nodes && !pin_row.is_purged && !is_unserved(&pin_row);
                let pause = if waits_for_nodes {
                    ABSENCE_WAIT_MAX
                } else {
                    PAUSES.pause_after(retry.attempts)
                };
                if clock::since(retry.since) >= pause {
                    Box::pin(self.refetch(&pin_row)).await;
                    retry.since = clock::monotonic();
                    retry.attempts += 1;
                }
            }
        }
    }

    /// Makes one attempt. `shoal pins` lists its error.
    async fn refetch(&self, pin_row: &PinRow) {
        let keeper = &self.keeper;
        let serial = pin_row.serial;
        let description = decrypt_description(&keeper.setup.sealer, pin_row);
        // The first URL represents the whole content only if the pin has a digest or commit.
        if pin_row.is_purged && description.resolved.is_empty() {
            return;
        }
        let Some(expander) = self.prepare_expander(pin_row, &description) else { return };
        let objects = self.content.directory.read_pins(|pins| pins.objects(serial).to_vec());
        let lookup = expander.first_url().map(|url| self.content.client.derive_pin_lookup(url));
        let first = objects.iter().find(|object| Some(object.lookup) == lookup).copied();
        // The site's keys have changed. A bucket's first URL is its listing, which is never pinned.
        if is_unserved(pin_row) && first.is_none() && description.sample_target.is_empty() {
            return;
        }
        if pin_row.is_purged && !self.is_kept(first, pin_row).await {
            return;
        }
        let Ok(mut replacement) = keeper.begin_automatic_replacement(pin_row).await else { return };
        let required = if pin_row.is_purged { first } else { None };
        let resolved = Some(description.resolved.as_str()).filter(|it| !it.is_empty());
        let context =
            CaptureContext { serial: replacement.registration.serial, resolved, login: None };
        let listed = async {
            let (mut plan, requests) = self.plan_refetch(pin_row, &objects, expander).await?;
            if let Some(required) = required.filter(|required| !plan.intact.contains(required)) {
                plan.intact.insert(0, required);
            }
            keeper.add_objects(&mut replacement, &plan.intact).await?;
            // Check again: a purge before this point has not marked the replacement, and a
            // request below could refetch the first URL.
            if required.is_some() && !self.is_kept(required, pin_row).await {
                return Err("the name was purged meanwhile".to_owned());
            }
            self.fetch_missing(&mut replacement, context, &plan, &requests).await
        };
        let listed = listed.await;
        if keeper.finish_replacement(&replacement, listed, 1).await {
            tracing::info!(serial, "fetched the missing content of a pin");
            keeper.replace_newer_pins(&replacement).await;
        }
    }

    async fn is_kept(&self, object: Option<PinnedObject>, pin_row: &PinRow) -> bool {
        let counts = self.keeper.count_copies(object.as_slice(), pin_row.copies as usize).await;
        counts.is_ok_and(|counts| counts.iter().any(|(_, kept)| *kept > 0))
    }

    /// Returns an expander that lists at least the pin's requests; `None` if no site serves the name
    /// any more.
    pub(super) fn prepare_expander(
        &self,
        pin_row: &PinRow,
        pin: &PinDescription,
    ) -> Option<Expander> {
        let selection: NameSpec = serde_json::from_str(&pin.selection).unwrap_or_default();
        let site = selection.site.or_else(|| Some(pin_row.site.clone()));
        let mut spec = NameSpec { name: pin.name.clone(), site, ..selection };
        // The default platform was that of the node that built the pin.
        if spec.platforms.is_empty()
            && matches!(ContentName::parse(&pin.name), Ok(ContentName::Image(_)))
        {
            spec.platforms.push("all".to_owned());
        }
        let expander = Expander::for_pin(&self.content.sites.get(), &spec).ok()?;
        expander.keep_version(&pin.resolved).ok().filter(|it| it.site().name() == pin_row.site)
    }

    /// Returns the plan, and the requests that it fetches.
    async fn plan_refetch(
        &self,
        pin_row: &PinRow,
        objects: &[PinnedObject],
        expander: Expander,
    ) -> Result<(RefetchPlan, Vec<NamedRequest>), String> {
        let counts = self.keeper.count_copies(objects, pin_row.copies as usize).await;
        let mut counts = counts.map_err(|error| error.message)?;
        if is_unserved(pin_row) {
            counts.iter_mut().for_each(|(_, kept)| *kept = 0);
        }
        let mut requests = Vec::new();
        if counts.iter().any(|(_, kept)| *kept == 0) {
            let expansion = self.content.expand_for_node(expander).await;
            requests = expansion.map_err(|error| error.message)?.requests;
        }
        let lookups = requests.iter().map(|it| self.content.client.derive_pin_lookup(&it.url));
        let plan = partition_objects(&counts, &lookups.zip(0..).collect());
        let fetched: Vec<NamedRequest> =
            plan.requests.iter().map(|index| requests[*index].clone()).collect();
        if fetched.iter().any(|request| request.url.site.bypass) {
            return Err(SITE_CHANGED.to_owned());
        }
        Ok((plan, fetched))
    }

    /// Fetches the missing objects, and adds them to the replacement. The objects of one request stay
    /// together.
    async fn fetch_missing(
        &self,
        replacement: &mut PinReplacement,
        context: CaptureContext<'_>,
        plan: &RefetchPlan,
        mut requests: &[NamedRequest],
    ) -> Result<(), String> {
        let keeper = &self.keeper;
        let has_site_changed = is_unserved(&replacement.wanted);
        // New settings give the pinned responses new keys, so each needs a successor with its lookup key.
        let mut outdated: HashMap<ObjectKey, PinnedObject> = HashMap::new();
        if has_site_changed {
            outdated.extend(plan.missing.iter().map(|it| (it.lookup, *it)));
        }
        let mut listed: HashSet<_> = plan.intact.iter().copied().collect();
        while !requests.is_empty() {
            let captured = keeper.capture_batch(context, requests).await?;
            requests = &requests[captured.len()..];
            let mut objects = Vec::new();
            let mut new = Vec::new();
            for request in captured {
                replacement.wanted.is_public &= request.is_public;
                let numbered = request.objects.iter().enumerate();
                new.extend(
                    numbered.filter(|(at, it)| listed.insert(**it) || *at == 0).map(|it| *it.1),
                );
                objects.extend(request.objects);
            }
            for object in &objects {
                if let Some(old) = outdated.remove(&object.lookup)
                    && context.resolved.is_none()
                    && !self.has_same_bytes(object, &old).await
                {
                    return Err(OTHER_CONTENT.to_owned());
                }
            }
            keeper.add_objects(replacement, &new).await?;
            keeper.place_batch(context.serial, &objects).await?;
        }
        // Without a digest or commit, only the objects' own hashes identify the version.
        let is_same_version = if has_site_changed {
            outdated.is_empty()
        } else {
            context.resolved.is_some() || plan.missing.iter().all(|it| listed.contains(it))
        };
        if !is_same_version {
            return Err(OTHER_CONTENT.to_owned());
        }
        let survivors: Vec<_> =
            plan.survivors.iter().copied().filter(|it| listed.insert(*it)).collect();
        keeper.add_objects(replacement, &survivors).await
    }

    /// Whether a captured object has the same bytes as `old`. An object's id depends on its key, so
    /// this computes the id that it would have under the key of `old`.
    async fn has_same_bytes(&self, captured: &PinnedObject, old: &PinnedObject) -> bool {
        let Some(stored) = self.keeper.setup.store.get(&captured.key).await else { return false };
        let manifest = stored.manifest();
        let head = ObjectHead { key: old.key, ..manifest.head().clone() };
        Manifest::new(head, manifest.length(), manifest.hashes().to_vec())
            .is_ok_and(|rekeyed| rekeyed.object_id() == old.object)
    }
}

/// PURE. Divides a pin's objects, given their copies and the index of each request by its lookup key.
/// A pin lists the pinned response to each request first, and then its body and metadata.
fn partition_objects(
    counts: &[(PinnedObject, usize)],
    requests: &HashMap<ObjectKey, usize>,
) -> RefetchPlan {
    let mut plan = RefetchPlan::default();
    for group in counts.chunk_by(|_, (next, _)| !requests.contains_key(&next.lookup)) {
        if group.iter().all(|(_, kept)| *kept > 0) {
            plan.intact.extend(group.iter().map(|(object, _)| *object));
            continue;
        }
        let request = requests.get(&group[0].0.lookup);
        plan.requests.extend(request);
        plan.missing.extend(group.iter().filter(|(_, kept)| *kept == 0).map(|(object, _)| *object));
        let rest = group.iter().skip(usize::from(request.is_some()));
        plan.survivors.extend(rest.filter(|(_, kept)| *kept > 0).map(|(object, _)| *object));
    }
    plan
}

#[cfg(test)]
mod tests {
    use shoal_proto::ObjectId;

    use super::*;

    fn pinned(number: u8) -> PinnedObject {
        let key = ObjectKey::new([number; 32]);
        PinnedObject { lookup: key, key, object: ObjectId::new([number; 32]), bytes: 1 }
    }

    #[test]
    fn only_the_requests_that_have_lost_an_object_are_fetched() {
        // Multiples of ten are pinned responses. The upstream no longer lists 40.
        let counts = [(10, 1), (11, 2), (20, 1), (21, 0), (22, 1), (30, 0), (40, 1), (50, 1)];
        let counts = counts.map(|(number, kept)| (pinned(number), kept));
        let requests = [10, 20, 30, 50].map(|number| pinned(number).lookup);
        let expected = RefetchPlan {
            intact: [10, 11, 50].map(pinned).into(),
            requests: vec![1, 2],
            survivors: [22, 40].map(pinned).into(),
            missing: [21, 30].map(pinned).into(),
        };
        assert_eq!(partition_objects(&counts, &requests.into_iter().zip(0..).collect()), expected);
    }
}
