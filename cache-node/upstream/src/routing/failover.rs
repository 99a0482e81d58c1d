//! Sends a request to a site's origins, one after another, until one of them gives a usable response.
//!
//! Invariants: a request goes to a further origin only if no byte of it was sent, or if its method is
//! idempotent (RFC 9110 section 9.2.2). Each origin is tried at most once, and receives the body from
//! its start.

use http::StatusCode;
use shoal_base::clock;
use shoal_http::site::Site;
use shoal_message::OriginError;

use super::replay::ReplayableBody;
use crate::message::body::{BodyResources, SendBody, UploadProgress};
use crate::message::{failure, head, interim};
use crate::{
    Destination, OriginClient, OriginRequest, OriginResult, is_repeatable, regions, spans, timeout,
};

/// With these statuses an origin reports that it cannot serve now, so another one may.
const UNAVAILABLE: [StatusCode; 3] =
    [StatusCode::BAD_GATEWAY, StatusCode::SERVICE_UNAVAILABLE, StatusCode::GATEWAY_TIMEOUT];

impl OriginClient {
    /// Tries the origins in the order of [`super::health::OriginHealth::order`]. If all fail, the
    /// result is the last response, or the last error if there was no response.
    pub(crate) async fn try_origins(
        &self,
        site: &Site,
        mut request: OriginRequest,
    ) -> OriginResult {
        let login = self.login(site, &mut request).await?;
        let permit = self.admit(site, &mut request).await?;
        let slot = self.acquire_slot(site, &request.priority).await?;
        let share = self.take_memory(site).await?;
        let origins = permit.skip_paused(self.health.order(clock::monotonic(), site));
        let is_idempotent = is_repeatable(&request.method, true);
        let keeps_copy = is_idempotent && origins.len() > 1;
        let body =
            request.body.take().map(|body| ReplayableBody::new(body, keeps_copy, &self.memory));
        let mut outcome = Err(timeout(site));
        for origin in &origins {
            let next_body = body.as_ref().map(ReplayableBody::rewind);
            if matches!(next_body, Some(None)) {
                break;
            }
            let to = Destination { site, origin };
            let next_body = next_body.flatten();
            // Created before anything is awaited: a request with a body is not `Sync`.
            let mut head = head::build_head(&self.mark, to, &request, next_body.as_ref())?;
            if let Some(target) = request.policy.redirected_from.clone() {
                head.extensions_mut().insert(super::follow::RedirectedFrom(target));
            }
            if site.parent() == Some(origin) {
                let OriginRequest { client_authority, has_changed_path, .. } = &request;
                Box::pin(self.ask_for_labels(to, client_authority, *has_changed_path, &mut head))
                    .await;
            }
            let mut span = spans::start_span(to, &request);
            if let Some(span) = &span {
                span.trace().write(head.headers_mut());
            }
            if let Some(interims) = request.interims.clone() {
                interim::listen(&mut head, interims);
            }
            let next_body = SendBody::new(next_body);
            let upload = next_body.progress.clone();
            let sent = self.send_as(login.as_ref(), to, head, next_body).await;
            let sent = sent.map_err(|error| failure::attribute_error(error, &upload));
            spans::record_result(span.as_mut(), &sent);
            let fails_over = match sent {
                Ok(mut checked) => {
                    regions::check_labels(to, &mut checked.parts.headers);
                    permit.apply_retry_after(to, &checked.parts);
                    let is_unavailable = UNAVAILABLE.contains(&checked.parts.status);
                    if is_unavailable {
                        self.health.record_failures(clock::monotonic(), to, 1)
                    } else {
                        self.health.record_success(clock::monotonic(), to)
                    };
                    outcome = Ok((checked, upload, span));
                    is_unavailable && is_idempotent
                }
                Err(error @ OriginError::Upload { .. }) => return Err(error),
                Err(error) => {
                    self.record_failure(to, &error, &upload);
                    // An earlier response is more useful than this error, unless rewinding the
                    // request body has aborted it.
                    if outcome.is_err() || body.is_some() {
                        outcome = Err(error);
                    }
                    is_idempotent || upload.lock().is_unsent
                }
            };
            if !fails_over {
                break;
            }
        }
        let (checked, upload, span) = outcome?;
        let metrics = self.metrics.for_site(site.label());
        let held = BodyResources { metrics, slot, upload, _span: span };
        Ok(permit.attach(checked.into_response(site, held, share)))
    }

    fn record_failure(&self, to: Destination<'_>, error: &OriginError, upload: &UploadProgress) {
        tracing::debug!(site = to.site.name(), %error, "an origin gave no response");
        // A healthy origin may close the connection of a client that is too slow.
        if !matches!(error, OriginError::Malformed { .. }) && !upload.lock().awaits_client {
            self.health.record_failures(clock::monotonic(), to, 1);
        }
    }
}
