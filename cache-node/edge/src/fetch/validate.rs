//! Validation: asks the origin whether an object is still current that is here or that a peer offers.
//!
//! While no super-node answers, no object counts as fresh, since this node may have missed a purge.
//! Then a request is answered only after the origin has confirmed the object, in response to a
//! question that was sent after the request arrived: no request joins the flight once it asks. The
//! bytes come from this node's store, from an object that grows here, from peers or from running fills,
//! in this order. Requests for one key take turns, so that those that wait share the next answer.

use std::sync::Arc;

use http::{HeaderMap, StatusCode};
use shoal_proto::{Header, Manifest, ObjectHead, Refresh};

use super::flight::Outcome;
use super::found::Found;
use super::job::{Job, Step};
use super::judgement::OriginAnswer;
use super::types::{FetchError, Lookup, Result, StaleReason};
use crate::clock;
use crate::policy::freshness::freshness;
use crate::policy::serve::{OriginTrouble, may_serve_stale_on_error};
use crate::policy::storable::NotStorable;
use crate::policy::{conditional, hop, label, parts, resume};
use crate::store::StoredObject;

/// Whether an object is current.
enum Validity {
    /// The origin confirms the object.
    Current(OriginAnswer),
    /// The origin does not confirm it; the answer may hold another version.
    Changed(OriginAnswer),
    /// The origin cannot be asked.
    Unknown(FetchError),
}

/// Whether an object may be served although the origin cannot be asked.
fn may_serve_unconfirmed(head: &ObjectHead) -> bool {
    may_serve_stale_on_error(&head.freshness, OriginTrouble::Unreachable, clock::unix_ms())
}

impl Job {
    /// Answers with the object that grows or is stored here, if the origin confirms it; `None` when
    /// another node has to be asked.
    pub(super) async fn validate_local(&mut self) -> Option<Step> {
        if self.live.is_some() || self.answer().is_some() {
            return None;
        }
        if self.turn.is_none() {
            let turn = self.inner.flights.turns.lock_for(self.key());
            self.turn = Some(turn.lock_owned().await);
        }
        if self.inner.is_unshared(&self.request) {
            return Some(self.pass_on());
        }
        let Some((live, tier)) = self.inner.flights.growing(&self.key()) else {
            return self.validate_stored().await;
        };
        if self.inner.directory.fenced(live.head()) {
            return Some(self.pass_on());
        }
        Some(match self.confirm(live.head()).await {
            Ok(confirmed) => {
                let lookup = if confirmed {
                    Lookup::Collapsed
                } else {
                    Lookup::Stale(StaleReason::OriginError)
                };
                self.flight.set(Outcome::Found(Found::growing_from(tier, live, lookup)));
                Step::Landed
            }
            Err(step) => step,
        })
    }

    async fn validate_stored(&mut self) -> Option<Step> {
        let stored = self.inner.store.get(&self.key()).await?;
        if self.request.avoid == Some(stored.manifest_id()) {
            return None;
        }
        let head = stored.manifest().head();
        if !self.inner.is_usable(head, &self.request) {
            self.stale = None;
            return None;
        }
        let head = parts::whole(head);
        self.known.stale = Some(stored.manifest_id());
        self.stale = Some(stored);
        match self.check_validity(&head).await {
            Validity::Current(answer) => Some(self.refresh_stale(answer).await),
            Validity::Changed(answer) if self.serves_stale_for(answer.response.status) => {
                Some(Step::Landed)
            }
            Validity::Changed(answer) => {
                *self.answer() = Some(answer);
                None
            }
            Validity::Unknown(error) => Some(self.end_unanswered(error)),
        }
    }

    /// Requests the object from the origin. Without the tier no request joins the flight from here on.
    pub(super) async fn fetch_answer(&mut self, extra: HeaderMap) -> Result<OriginAnswer> {
        if self.tierless {
            self.flight.land();
        }
        let request = self.prioritised_request();
        self.inner.fetch_answer(&request, extra).await
    }

    /// Whether an object is current, by the answer at hand or by a new one.
    async fn check_validity(&mut self, head: &ObjectHead) -> Validity {
        let answer = match self.answer().take() {
            Some(answer) => Ok(answer),
            None => self.fetch_answer(conditional::validators(head)).await,
        };
        let is_about_other = |answer: &OriginAnswer| {
            answer.response.status == StatusCode::NOT_MODIFIED
                && conditional::refreshed(&head.headers, &answer.response.headers).is_none()
        };
        let answer = match answer {
            Ok(answer) if is_about_other(&answer) => self.fetch_answer(HeaderMap::new()).await,
            answer => answer,
        };
        match answer {
            Err(error) => Validity::Unknown(error),
            Ok(answer)
                if answer.response.status == StatusCode::NOT_MODIFIED
                    || resume::same_version(head, answer.response.head()) =>
            {
                Validity::Current(answer)
            }
            Ok(answer) => Validity::Changed(answer),
        }
    }

    /// Whether an object that grows, here or on another node, may be served: true with the origin's
    /// confirmation; false where the origin cannot confirm it and the policy allows to serve it stale.
    /// Otherwise the step that ends this attempt.
    pub(super) async fn confirm(&mut self, head: &ObjectHead) -> Result<bool, Step> {
        match self.check_validity(head).await {
            Validity::Current(_) => Ok(true),
            Validity::Changed(answer) => {
                let trouble = OriginTrouble::Status(answer.response.status.as_u16());
                if may_serve_stale_on_error(&head.freshness, trouble, clock::unix_ms()) {
                    return Ok(false);
                }
                *self.answer() = Some(answer);
                Err(self.pass_on())
            }
            Validity::Unknown(_) if may_serve_unconfirmed(head) => Ok(false),
            Validity::Unknown(error) => Err(self.fail(error)),
        }
    }

    /// A holder's manifest, renewed by the origin's answer; unchanged if the origin cannot be asked and
    /// the policy allows to serve the object stale. `None` when the origin has another version.
    pub(super) async fn confirm_manifest(
        &mut self,
        manifest: Manifest,
    ) -> Result<Option<Manifest>, Step> {
        let head = parts::whole(manifest.head());
        if !self.selects(&head) {
            return Ok(None);
        }
        let answer = match self.check_validity(&head).await {
            Validity::Current(answer) => answer,
            Validity::Changed(answer) => {
                *self.answer() = Some(answer);
                return Ok(None);
            }
            Validity::Unknown(_) if may_serve_unconfirmed(&head) => return Ok(Some(manifest)),
            Validity::Unknown(error) => return Err(self.fail(error)),
        };
        let headers = match answer.response.status {
            StatusCode::NOT_MODIFIED => {
                conditional::refreshed(&head.headers, &answer.response.headers)
            }
            _ => Some(hop::to_stored(&answer.response.headers)),
        };
        Ok(headers
            .map(|headers| manifest.refreshed(self.refresh(manifest.head(), headers, &answer))))
    }

    /// Goes on when responses for this key are not stored now. This node asks the origin itself if that
    /// can complete what its clients read, or confirm what it has.
    pub(super) fn pass_or_fill(&mut self) -> Step {
        match self.live.is_some() || self.stale.is_some() {
            true => Step::Fill(None),
            false => self.pass_on(),
        }
    }

    /// Lets every request go to the origin itself; the answer at hand goes to the first client.
    pub(super) fn pass_on(&mut self) -> Step {
        self.flight.land();
        // A `304` answers this node's conditions and not the client's.
        let answer = self.answer().take().map(|answer| answer.response);
        if let Some(response) = answer.filter(|it| it.status != StatusCode::NOT_MODIFIED) {
            self.send_to_client(response);
        }
        self.flight.set(Outcome::Pass);
        self.turn = None;
        Step::Landed
    }

    /// The changes to an object that the origin has confirmed; `headers` are the object's, as updated
    /// by the answer.
    fn refresh(&self, head: &ObjectHead, headers: Vec<Header>, answer: &OriginAnswer) -> Refresh {
        let rules = self.request.rules_of(head);
        let tagged = (&answer.response.headers, &self.request.site.rules.tags[..]);
        Refresh {
            freshness: freshness(&hop::from_stored(&headers), answer.times, &rules),
            headers: parts::marked(self.stored(headers), parts::total(head)),
            fence_position: answer.position,
            labels: label::validated(&head.labels, &self.inner.secret, &head.site, tagged),
        }
    }

    /// Gives the stored object, which the origin has confirmed, the headers and the freshness of the
    /// `304`.
    pub(super) async fn refresh_stale(&mut self, answer: OriginAnswer) -> Step {
        let Some(stale) = self.stale.take() else { return Step::Again };
        let manifest = stale.manifest();
        let head = manifest.head();
        let headers = conditional::refreshed(&head.headers, &answer.response.headers);
        let Some(headers) = headers else {
            return self.go_on_without_stale("the origin validated another version");
        };
        let renewed = hop::from_stored(&headers);
        let status = StatusCode::from_u16(head.status).unwrap_or(StatusCode::OK);
        let storable = self.request.may_store(answer.facts(status, &renewed, head.length));
        if let Err(reason) = storable {
            return self.confirm_once(stale, reason).await;
        }
        let manifest = manifest.refreshed(self.refresh(head, headers, &answer));
        let refreshed = match self.inner.admit(manifest.head(), 0).await {
            Some(_admission) => self.inner.store.refresh(manifest).await,
            None => return self.go_on_without_stale("purges came meanwhile"),
        };
        match refreshed {
            Ok(stored) => {
                if let Some(lease) = self.lease {
                    self.inner.fills.grown(self.key(), lease.id.0, stored.object_id());
                }
                self.land_with(Found::stored(stored.clone(), Lookup::Revalidated));
                self.publish(stored.manifest()).await;
                if !stored.is_whole() {
                    // The tier takes a publisher to have all chunks.
                    self.inner.announce(self.key(), stored.object_id()).await;
                }
                Step::Landed
            }
            Err(error) => self.go_on_without_stale(&error.to_string()),
        }
    }

    /// Answers this request with the confirmed object, which may no longer be stored, or not for
    /// requests like this one.
    async fn confirm_once(&mut self, stale: Arc<StoredObject>, reason: NotStorable) -> Step {
        tracing::debug!(%reason, "a response was confirmed for one request");
        let found = Found::stored(stale.clone(), Lookup::Revalidated);
        if self.request.user().is_none() {
            self.stale = Some(stale);
            self.remove_stale().await;
        }
        self.flight.land_unfilled();
        self.land_with(found);
        self.inner.directory.release(self.key(), self.lease, 0).await;
        Step::Landed
    }

    fn go_on_without_stale(&mut self, reason: &str) -> Step {
        tracing::info!(reason, "a stale object is of no use, fetching it anew");
        self.stale = None;
        self.known.stale = None;
        Step::Again
    }

    /// Removes the stale object: the origin's newer response replaces it, although that is not stored.
    pub(super) async fn remove_stale(&mut self) {
        let Some(stale) = self.stale.take() else { return };
        let freshness = stale.manifest().head().freshness;
        self.inner.remove(self.key(), move |head| head.freshness == freshness).await;
    }
}
