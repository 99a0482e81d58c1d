//! Requests that need a response of their own: each goes to the origin at once, with its own headers.
//!
//! A response that has to be validated for every use is one case: the stored copy, or the one that
//! grows here, is confirmed for this request and for no other. What cannot be stored is the other case.
//!
//! Invariants: no request waits for another; a `304` about the client's own copy goes to the client; a
//! response that turns out to be shareable is stored while it is sent.

use bytes::Bytes;
use http::header::{IF_MATCH, IF_UNMODIFIED_SINCE, SET_COOKIE};
use http::{Method, StatusCode};
use shoal_proto::{Header, ObjectHead};

use super::Fetcher;
use super::flight::Outcome;
use super::found::{Answer, Found};
use super::job::Job;
use super::judgement::OriginAnswer;
use super::types::{FetchError, FetchRequest, OriginResponse, Result};
use crate::policy::freshness::freshness;
use crate::policy::validation::{Confirmed, Validation};
use crate::policy::{conditional, hop, parts};

impl Fetcher {
    /// Fetches the response to one request alone. `known` is what is here under its key.
    ///
    /// # Errors
    /// When the origin gives no usable answer.
    pub(super) async fn fetch_individually(
        &self,
        request: &FetchRequest,
        known: Option<Found>,
    ) -> Result<Answer> {
        if request.part().is_some() {
            // A part is of use only as long as everybody can have it.
            return Err(FetchError::OtherVersion { origin: request.site.origin() });
        }
        let known = known.filter(|known| self.inner.is_usable(known.head(), request));
        let head = known.as_ref().map(|known| parts::whole(known.head()));
        let validation = Validation::new(&request.conditions, head.as_ref());
        let headers = validation.headers.clone();
        let answer = match request.take_answer() {
            Some(answer) => answer,
            None => self.inner.fetch_own_answer(request.method.clone(), request, headers).await?,
        };
        let (Some(head), StatusCode::NOT_MODIFIED) = (head, answer.response.status) else {
            return self.store_or_pass(request, known, answer).await;
        };
        match (validation.confirms(&head, &answer.response.headers), known) {
            (Confirmed::Stored, Some(known)) => {
                let head = confirmed_head(&known, head, &answer, request);
                Ok(Answer::Object(known.confirmed(head)))
            }
            (Confirmed::Unclear, _) => {
                let own = self.inner.fetch_own_answer(
                    request.method.clone(),
                    request,
                    request.conditions.clone(),
                );
                self.store_or_pass(request, None, own.await?).await
            }
            _ => self.store_or_pass(request, None, answer).await,
        }
    }

    /// Stores a response that others can use, while its client gets it; any other passes through.
    async fn store_or_pass(
        &self,
        request: &FetchRequest,
        known: Option<Found>,
        answer: OriginAnswer,
    ) -> Result<Answer> {
        self.inner.note_use(request, answer.response.status, answer.used);
        // The origin has judged these conditions. The edge must not judge them again.
        let is_judged = [IF_MATCH, IF_UNMODIFIED_SINCE]
            .iter()
            .any(|name| request.conditions.contains_key(name));
        if request.method != Method::GET || answer.storable.is_err() || is_judged {
            return Ok(Answer::Origin(answer.response));
        }
        let (mut outcome, flight) = self.inner.flights.join(request.key, true);
        let Some(flight) = flight else { return Ok(Answer::Origin(answer.response)) };
        let mut job = Job::new(&self.inner, request.clone(), flight);
        job.stale = known.and_then(Found::into_stored);
        match job.store(answer, &mut outcome).await {
            (_, Some(response)) => Ok(Answer::Origin(response)),
            (Outcome::Found(found), None) => Ok(Answer::Object(found)),
            (Outcome::Failed(error), None) => Err(error),
            _ => self.pass_request(request).await.map(Answer::Origin),
        }
    }

    /// The origin's answer to the client's own request.
    pub(super) async fn pass_request(&self, request: &FetchRequest) -> Result<OriginResponse> {
        if let Some(answer) = request.take_answer() {
            return Ok(answer.response);
        }
        self.inner.send_own(request.method.clone(), request, request.conditions.clone()).await
    }
}

/// The head, with the headers of the `304` that confirmed `known` to this request; `None` where it
/// stays as it is.
fn confirmed_head(
    known: &Found,
    head: ObjectHead,
    answer: &OriginAnswer,
    request: &FetchRequest,
) -> Option<ObjectHead> {
    if known.is_outline() {
        return None;
    }
    let mut headers = conditional::refreshed(&head.headers, &answer.response.headers)?;
    let cookies = answer.response.headers.get_all(SET_COOKIE).iter();
    headers.extend(cookies.map(|cookie| Header {
        name: SET_COOKIE.as_str().to_owned(),
        value: Bytes::copy_from_slice(cookie.as_bytes()),
    }));
    let rules = request.rules_of(&head);
    let freshness = freshness(&hop::from_stored(&headers), answer.times, &rules);
    Some(ObjectHead { headers, freshness, ..head })
}
