//! The one way to end a flight. A source describes the end as a [`FlightEnd`], and
//! [`FlightJob::finish`] performs its steps.
//!
//! Invariant: the steps have one order. Followers are notified, the flight is unregistered, the
//! waiting requests get their outcome, the validation lock is freed, and the lease is released. A
//! request that starts the next flight therefore neither joins this one nor shares its lease.

use shoal_proto::wire::v1::follow_failed::Reason;

use super::flight::FlightOutcome;
use super::job::{FlightJob, FlightStep};
use crate::fetch::request::types::{FetchError, OriginResponse};
use crate::fetch::response::found::FoundObject;

/// How a flight ends. By default, requests that still wait start another flight.
#[derive(Default)]
#[must_use]
pub(crate) struct FlightEnd {
    /// Why other nodes have nothing to follow.
    followers: Option<(Reason, String)>,
    /// The response for the client that started the flight.
    response: Option<OriginResponse>,
    /// The outcome for requests that have none yet.
    outcome: Option<FlightOutcome>,
    /// The error for the readers of an incomplete object.
    body_error: Option<String>,
    /// How long the key's home lets requests go to the origin themselves, in milliseconds.
    pass_ms: u32,
}

impl FlightEnd {
    /// The waiting requests get `outcome`.
    pub(crate) fn new(outcome: FlightOutcome) -> Self {
        Self { outcome: Some(outcome), ..Self::default() }
    }

    /// The waiting requests get an object.
    pub(crate) fn found(object: FoundObject) -> Self {
        Self::new(FlightOutcome::Found(object))
    }

    /// The waiting requests and the readers of the growing object get an error.
    pub(crate) fn failed(error: FetchError) -> Self {
        Self { body_error: Some(error.to_string()), ..Self::new(FlightOutcome::Failed(error)) }
    }

    /// The received data cannot be continued, so its readers get an error.
    pub(crate) fn aborted(reason: &str) -> Self {
        Self { body_error: Some(reason.to_owned()), ..Self::default() }
    }

    /// Also tells followers on other nodes why there is no object.
    pub(crate) fn notify_followers(self, reason: Reason, message: impl Into<String>) -> Self {
        Self { followers: Some((reason, message.into())), ..self }
    }

    /// Also sends a response that is not stored to the client that started the flight.
    pub(crate) fn respond(self, response: Option<OriginResponse>) -> Self {
        Self { response, ..self }
    }

    /// Also turns off request collapsing for the key.
    pub(crate) fn pass_for(self, pass_ms: u32) -> Self {
        Self { pass_ms, ..self }
    }

    pub(crate) fn into_step(self) -> FlightStep {
        FlightStep::End(Box::new(self))
    }
}

impl FlightJob {
    /// Ends the flight after its last step.
    pub(crate) async fn finish(&mut self, last: FlightStep) {
        let mut end = if let FlightStep::End(end) = last { *end } else { FlightEnd::default() };
        let (body_error, pass_ms) = (end.body_error.take(), end.pass_ms);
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
        if self.origin.lease.is_some() {
            self.flight.delay_next_lease();
        }
        self.flight.unregister();
        if let Some(response) = end.response {
            self.send_to_client(response);
        }
        if let Some(outcome) = end.outcome.filter(|_| self.flight.is_pending()) {
            self.flight.set(outcome);
        }
        self.origin.validation_lock = None;
    }

    /// Releases the lease, unless publishing an object has ended it.
    pub(crate) async fn release_lease(&mut self, pass_ms: u32) {
        let (directory, key) = (&self.inner.directory, self.key());
        let lease = self.origin.lease.take().filter(|lease| directory.holds_lease(key, *lease));
        directory.release(key, lease, pass_ms).await;
    }
}
