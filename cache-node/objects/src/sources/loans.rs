//! Reads a large object from a holder without storing it: a *loan*. The store decides which objects stay
//! off its disk, and `reader/lent.rs` reads the chunks.
//!
//! A stale object can be lent too. This node validates it, and the holder stores the new manifest. Any
//! other response of the origin is left to the flight's fill.
//!
//! Invariant: a validated manifest is published only for a holder that has stored it.

use std::sync::Arc;

use http::{Method, StatusCode};
use shoal_base::clock;
use shoal_base::heap::on_heap;
use shoal_http::caching::parts;
use shoal_http::caching::serve::OriginFailure;
use shoal_proto::Manifest;
use shoal_swarm::Loan;
use shoal_tier::directory::GrantedLease;

use super::to_owner::ObjectPublisher;
use crate::engine::Engine;
use crate::flights::end::FlightEnd;
use crate::flights::holders::ObjectHolders;
use crate::flights::job::{FlightJob, FlightStep};
use crate::gate::verdict::CopyVerdict;
use crate::request::attempt::Attempt;
use crate::request::classified::ClassifiedResponse;
use crate::response::found::FoundObject;
use crate::search::OPTIONAL_MANIFEST_WAIT;

/// The lender must be in this zone, so that the object enters the zone once.
pub(super) async fn request_loan(
    engine: &Arc<Engine>,
    manifest: &Arc<Manifest>,
    holders: &ObjectHolders,
) -> Option<Loan> {
    // All readers choose the same holder, so that the holder can detect high demand.
    let zone = engine.gatherer.zone();
    let holder = holders.nodes.iter().filter(|it| it.zone == zone).min_by_key(|it| it.id)?;
    Loan::request(&engine.peers, holder, Arc::clone(manifest)).await.ok()
}

/// Finds the fresh object that this node would have stored if it were not bulky, for a request that
/// starts no download.
pub(crate) async fn find_lent(engine: &Arc<Engine>, request: &Attempt) -> Option<FoundObject> {
    if request.avoid.is_some() || !engine.store.has_read_bulky(&request.key) {
        return None;
    }
    let search = engine.search.find_peer_manifest(&request.site, request.key);
    let (manifest, indexed, holders, checked_position) =
        tokio::time::timeout(OPTIONAL_MANIFEST_WAIT, search).await.ok()??;
    let loan = request_loan(engine, &Arc::new(manifest), &holders).await?;
    let head = loan.manifest.head();
    let may_serve = engine.gate.collect_facts_for(request, head).judge_now() == CopyVerdict::Serve
        && clock::unix_ms() < indexed.fresh_until_ms
        && parts::total(head).is_none()
        && engine.directory.admits(head, checked_position);
    may_serve.then(|| FoundObject::lent(loan))
}

impl Attempt {
    /// Whether the request is for a whole body, and needs only one request to the origin in any case.
    fn is_plain_download(&self) -> bool {
        self.method == Method::GET
            && self.range.is_none()
            && self.conditions.is_empty()
            && self.own_url.is_none()
            && self.credentials().is_empty()
            && !self.site.origin_authorizes()
    }
}

impl FlightJob {
    /// Counts a read of another node's object, and returns whether it should stay off this disk.
    pub(super) fn should_read_unstored(&self, manifest: &Manifest) -> bool {
        let store = &self.engine.store;
        self.reads_through()
            && self.serves_client()
            && self.request.may_fill()
            && self.live.is_none()
            // An older version on this disk must be replaced.
            && store.locate(&self.key()).is_none()
            && store.should_read_unstored(self.key(), manifest.length())
    }

    /// Validates the stale object of `holders`, if it should stay off this disk. Returns the flight's end,
    /// or `None` if the flight must adopt the object. The origin's response may then be pending.
    pub(super) async fn validate_unstored(
        &mut self,
        stale: &Manifest,
        holders: &ObjectHolders,
        lease: GrantedLease,
    ) -> Option<FlightStep> {
        // The fallbacks for an outage look only in this node's store.
        if self.request.may_serve_on_error(stale.head(), OriginFailure::Unreachable)
            || !self.request.is_plain_download()
            || !self.should_read_unstored(stale)
        {
            return None;
        }
        self.lease = Some(lease);
        self.entry.begin(Some(lease.id));
        let answer = match self.fetch_under_lease(self.request.list_validators(stale.head())).await
        {
            Ok(answer) => answer,
            Err(error) => {
                self.engine.metrics.fills.inc();
                return Some(self.end_with_origin_error(error));
            }
        };
        if answer.response.status == StatusCode::NOT_MODIFIED
            && let Ok(renewed) = self.renew_manifest(stale, &answer)
            && let Some(loan) = self.renew_at_lender(Arc::new(renewed), holders).await
        {
            self.engine.metrics.fills.inc();
            return Some(self.serve_renewed_loan(loan, answer).await);
        }
        *self.pending_response() = Some(answer);
        None
    }

    /// Gets a loan of a validated object, and gives the lender its new manifest.
    async fn renew_at_lender(
        &self,
        manifest: Arc<Manifest>,
        holders: &ObjectHolders,
    ) -> Option<Loan> {
        let checked_position = self.vouch_for_renewed(manifest.head())?;
        let loan = request_loan(&self.engine, &manifest, holders).await?;
        self.engine.exchange.renew(&loan.holder, manifest, checked_position).await.then_some(loan)
    }

    async fn serve_renewed_loan(&mut self, loan: Loan, answer: ClassifiedResponse) -> FlightStep {
        let (manifest, lender) = (Arc::clone(&loan.manifest), loan.holder.id);
        self.land(self.share_renewed(FoundObject::lent(loan).confirmed(None), &answer));
        let publisher = ObjectPublisher::new(self);
        tokio::join!(
            on_heap(|| self.renew_holders(&manifest, Some(lender))),
            on_heap(|| publisher.publish_for(Some(lender), &manifest))
        );
        FlightEnd::default().into_step()
    }
}
