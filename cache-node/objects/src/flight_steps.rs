//! Moves a flight, which many requests may wait for, from source to source.
//!
//! A flight queries the key's owner first. If that yields no object, the flight finds out which
//! node holds or is filling the object, and then copies, pulls, follows or fills. If a source is
//! lost, the next source continues from the received data if it has the same version; otherwise the
//! object fails. Versions are never mixed.
//!
//! Each source returns the next [`FlightStep`]. Parts of large objects, cached errors and lost
//! chunks have flights of their own.

use std::sync::Arc;

use shoal_base::backoff::Backoff;
use shoal_base::heap::on_heap;
use shoal_proto::wire::v1::follow_failed::Reason;
use shoal_tier::directory::{AcquireOutcome, GrantedLease, Grantor, StaleHint};

use crate::flights::end::FlightEnd;
use crate::flights::flight::FlightOutcome;
use crate::flights::holders::{ObjectHolders, RemoteFill};
use crate::flights::job::{FlightJob, FlightPurpose, FlightStep};
use crate::flights::start::start_flight;
use crate::request::error::FetchError;
use crate::source::ClientStanding;
use crate::sources::follow_fill::{FillFollower, UnsharedFills};
use crate::sources::from_origin::OriginFill;
use crate::sources::from_peers::{PeerPull, PullState};
use crate::sources::parts::chosen_range::ChosenRange;

/// Maximum sources that a flight tries before this node fetches from the origin without a lease.
const SOURCES_MAX: u32 = 12;
/// The pauses between a flight's sources.
const SOURCE_BACKOFF: Backoff = Backoff::from_millis(20, 1_000);

impl FlightJob {
    /// Stores the origin's response that the job already has, and ends the flight.
    pub(crate) async fn run_fill(mut self) {
        let last = match FlightDriver::new(&mut self).fill(None).await {
            FlightStep::Store(live, body_end) => {
                on_heap(|| self.finish_fill(&live, body_end)).await
            }
            last => last,
        };
        self.finish(last).await;
    }

    /// Runs the flight to its end.
    pub(crate) async fn run(mut self) {
        if !self.request.may_fill() && self.pending_response().is_none() {
            self.flight.mark_lookup_only();
        }
        self.reads_response = true;
        let last = FlightDriver::new(&mut self).try_sources().await;
        self.finish(last).await;
        if let Some(head) = &self.served_stale {
            start_flight(&self.engine, "refresh", self.request.for_refresh(head));
        }
    }
}

/// Runs a flight's steps, and keeps each source's state between them.
struct FlightDriver<'a> {
    job: &'a mut FlightJob,
    pulls: PullState,
    unshared: UnsharedFills,
    chosen_range: ChosenRange,
}

impl<'a> FlightDriver<'a> {
    fn new(job: &'a mut FlightJob) -> Self {
        Self {
            job,
            pulls: PullState::default(),
            unshared: UnsharedFills::default(),
            chosen_range: ChosenRange::default(),
        }
    }

    /// Tries one source after the other, and returns the step that ends the flight.
    async fn try_sources(&mut self) -> FlightStep {
        if let Some(found) = self.job.find_arrived_object().await {
            return FlightEnd::found(found).into_step();
        }
        if let Some(end) = self.job.read_from_owner(&mut self.pulls).await {
            return end;
        }
        for attempt in 0..SOURCES_MAX {
            if attempt > 0 {
                tokio::time::sleep(SOURCE_BACKOFF.pause_after(attempt - 1)).await;
            }
            if self.job.engine.tasks.is_stopped() {
                return FlightEnd::failed(FetchError::Closed).into_step();
            }
            if attempt > 0 && self.job.pending_response().is_none() && self.job.is_abandoned() {
                return FlightJob::end_abandoned();
            }
            let first = match &self.job.purpose {
                FlightPurpose::Copy(copy) if attempt == 0 => FlightStep::Copy(copy.clone()),
                _ => FlightStep::Locate,
            };
            if let Some(end) = self.run_steps(first).await {
                return end;
            }
        }
        // No source in the cluster could provide the object: fill it without a lease as a last
        // resort.
        self.run_steps(FlightStep::Fill(None)).await.unwrap_or_else(|| {
            FlightEnd::failed(self.job.unreachable("no source could be found".to_owned()))
                .into_step()
        })
    }

    /// Runs steps starting at `first`. Returns the step that ends the flight, or `None` if another
    /// source is needed.
    async fn run_steps(&mut self, first: FlightStep) -> Option<FlightStep> {
        let mut step = first;
        loop {
            step = match step {
                FlightStep::Locate => on_heap(|| self.locate()).await,
                FlightStep::Copy(copy) => {
                    on_heap(|| self.job.take_copy(*copy, &mut self.pulls, &mut self.unshared)).await
                }
                FlightStep::Pull(holders) => self.pull(*holders).await,
                FlightStep::Follow(filler) => self.follow(*filler).await,
                FlightStep::Fill(lease) => self.fill(lease).await,
                FlightStep::FetchRest(live) => on_heap(|| self.job.fetch_rest(&live)).await,
                FlightStep::Store(live, body_end) => {
                    on_heap(|| self.job.finish_fill(&live, body_end)).await
                }
                FlightStep::NextSource => return None,
                FlightStep::End(_) => return Some(step),
            };
        }
    }

    /// Asks the key's home which node holds or is filling the object. The home is a super-node or,
    /// while none answers, the key's home node. A node that is cut off first validates its own copy.
    async fn locate(&mut self) -> FlightStep {
        self.job.flight.wait_for_release().await;
        // Followers may learn of a lease before this node does. They must wait for its fill, even
        // if this flight has tried another source before.
        self.job.entry.begin(None);
        // A flight that has the origin's response compares every later copy with it.
        self.job.must_confirm = self.job.must_confirm && self.job.pending_response().is_some();
        if let Some(acquired) = self.acquire_at_tier().await {
            return self.act_on(acquired).await;
        }
        self.job.must_confirm |= !self.job.engine.gate.trusts_copies_for(&self.job.request);
        if !self.job.must_confirm {
            self.job.flight.mark_decided();
        } else if let Some(step) = on_heap(|| self.job.validate_local()).await {
            return step;
        }
        match on_heap(|| self.job.acquire_at_home_nodes()).await {
            Ok(acquired) => self.act_on(acquired).await,
            Err(error) => {
                tracing::debug!(%error, "no home node responds; filling without a lease");
                FlightStep::Fill(None)
            }
        }
    }

    async fn acquire_at_tier(&self) -> Option<AcquireOutcome> {
        let FlightJob { engine, request, known, flight, live, .. } = &*self.job;
        if engine.directory.is_tierless().await {
            return None;
        }
        let acquired = engine.directory.acquire(request.key, request.site.name(), known).await;
        flight.mark_decided();
        let acquired =
            acquired.inspect_err(|error| tracing::debug!(%error, "no super-node answers")).ok()?;
        // The super-node may be cut off together with this node.
        let is_trusted = engine.gate.trusts_copies_for(request) || live.is_some();
        (is_trusted || matches!(acquired, AcquireOutcome::Fill(_))).then_some(acquired)
    }

    /// Follows the home's reply. Before a fill, looks for a copy that makes it needless or cheaper.
    async fn act_on(&mut self, acquired: AcquireOutcome) -> FlightStep {
        if let AcquireOutcome::Follow { stale: Some(hint), .. } = acquired
            && let Some(step) = self.take_stale_copy(Some(hint), None).await
        {
            return step;
        }
        let AcquireOutcome::Fill(lease) = acquired else { return self.next_step(acquired) };
        let directory = Arc::clone(&self.job.engine.directory);
        if lease.grantor == Grantor::Tier
            && PeerPull::new(self.job, &mut self.pulls).was_pulled_object_replaced().await
        {
            self.job.entry.ended(Reason::Gone, "other nodes hold a newer object");
            directory.release(self.job.key(), Some(lease), 0).await;
            self.job.known.failed.clear();
            return FlightStep::NextSource;
        }
        // As the key's owner, this node may have received the object meanwhile. A home never refers a
        // node to itself.
        if !self.job.must_confirm
            && self.job.live.is_none()
            && self.job.engine.store.locate(&self.job.key()).is_some()
            && let Some(found) = on_heap(|| self.job.find_arrived_object()).await
        {
            directory.release(self.job.key(), Some(lease), 0).await;
            return FlightEnd::found(found).into_step();
        }
        if (lease.stale.is_some() || self.pulls.may_have_excluded_stale_copy())
            && let Some(step) = self.take_stale_copy(lease.stale, Some(lease)).await
        {
            return step;
        }
        self.next_step(acquired)
    }

    fn next_step(&mut self, acquired: AcquireOutcome) -> FlightStep {
        match acquired {
            AcquireOutcome::Have { head, holders, fence_position } => {
                self.job.checked_position = fence_position;
                self.job.entry.ended(Reason::Gone, "this node pulls the object from its holders");
                let holders = ObjectHolders::new(&head, holders).map(Box::new);
                holders.map_or(FlightStep::NextSource, FlightStep::Pull)
            }
            // A client that the origin may refuse must not become the next filler.
            AcquireOutcome::Follow { .. }
                if self.job.request.standing() == ClientStanding::Expected
                    && self.job.live.is_none() =>
            {
                let end = FlightEnd::new(FlightOutcome::Retry);
                end.notify_followers(Reason::Gone, "its client needs a probe").into_step()
            }
            AcquireOutcome::Follow { lease, filler, .. } => {
                self.job.entry.ended(Reason::Gone, "this node follows another's fill");
                FlightStep::Follow(Box::new(RemoteFill { node: filler, lease }))
            }
            AcquireOutcome::Fill(lease) => FlightStep::Fill(Some(lease)),
            AcquireOutcome::Pass => {
                self.job.entry.ended(Reason::NotStorable, "responses for this key are not stored");
                self.job.pass_or_fill()
            }
        }
    }

    async fn take_stale_copy(
        &mut self,
        hint: Option<StaleHint>,
        lease: Option<GrantedLease>,
    ) -> Option<FlightStep> {
        let mut source = PeerPull::new(self.job, &mut self.pulls);
        on_heap(|| source.take_stale_copy(hint, lease)).await
    }

    async fn pull(&mut self, holders: ObjectHolders) -> FlightStep {
        let mut source = PeerPull::new(self.job, &mut self.pulls);
        on_heap(|| source.pull(holders)).await
    }

    async fn follow(&mut self, filler: RemoteFill) -> FlightStep {
        let mut source = FillFollower::new(self.job, &mut self.pulls, &mut self.unshared);
        on_heap(|| source.follow(filler)).await
    }

    async fn fill(&mut self, lease: Option<GrantedLease>) -> FlightStep {
        let mut source = OriginFill { job: self.job, chosen_range: &mut self.chosen_range };
        on_heap(|| source.fill(lease, &mut self.pulls)).await
    }
}
