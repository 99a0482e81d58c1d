//! The one way to end a flight. A source describes the end as a [`FlightEnd`], and
//! [`FlightJob::finish`] performs its steps.
//!
//! Invariant: the steps have one order. Followers are notified, the flight is unregistered, the
//! waiting requests get their outcome, the validation lock is freed, and the lease is released. A
//! request that starts the next flight therefore neither joins this one nor shares its lease.

use shoal_base::heap::on_heap;

use super::end::FlightEnd;
use super::job::{FlightJob, FlightStep};

impl FlightJob {
    /// Ends the flight after its last step.
    pub(crate) async fn finish(&mut self, last: FlightStep) {
        let mut end = if let FlightStep::End(end) = last { *end } else { FlightEnd::default() };
        let body_error = end.body_error.take();
        let pass_ms = end.pass_ms;
        self.land(end);
        if let Some(live) = &self.live {
            // Does nothing if the object is complete. Otherwise its readers would wait forever.
            live.fail(body_error.as_deref().unwrap_or("the object was not completed"));
        }
        self.release_lease(pass_ms).await;
    }

    /// Performs the steps that precede the release of the lease. A source calls it early if it has
    /// stored an object, so that no request waits while the object is published.
    pub(crate) fn land(&mut self, end: FlightEnd) {
        if let Some((reason, message)) = end.followers {
            self.entry.ended(reason, message);
        }
        if self.lease.is_some() {
            self.flight.delay_next_lease();
        }
        self.flight.unregister();
        if let Some(response) = end.response {
            self.send_to_client(response);
        }
        if let Some(outcome) = end.outcome
            && self.flight.is_pending()
        {
            self.flight.set(outcome);
        }
        self.validation_lock = None;
    }

    /// Releases the lease, unless publishing an object has ended it.
    pub(crate) async fn release_lease(&mut self, pass_ms: u32) {
        let directory = &self.engine.directory;
        let key = self.key();
        let lease = self.lease.take().filter(|lease| directory.holds_lease(key, *lease));
        if lease.is_some() {
            on_heap(|| directory.release(key, lease, pass_ms)).await;
        }
    }
}
