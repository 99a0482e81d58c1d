//! Ranges that clients have signed, as they do for S3. The origin accepts a signature only for the very
//! range that it covers, so that no other request can be made with it.
//!
//! Each of these requests goes to the origin, with the entity-tag of what the cluster has in an
//! `If-None-Match` that no signature covers. A `304` says that this client may read that version, and the
//! cluster sends the range. Any other response is the client's own; the parts that it contains are stored
//! while it passes.
//!
//! Invariants: without an answer of the origin to this very request nothing is sent; a signature is sent
//! with its own range only.

use std::future::ready;
use std::ops::Range;
use std::sync::Arc;

use futures::{StreamExt, stream};
use http::header::{ETAG, IF_NONE_MATCH};
use http::{Method, StatusCode};

use super::Fetcher;
use super::flight::{Outcome, landed};
use super::found::Found;
use super::job::Job;
use super::judgement::OriginAnswer;
use super::outline::store_parts;
use super::parts::{Assembly, PARTS_AHEAD};
use super::rest::Rest;
use super::types::{FetchRequest, Fetched, Lookup, Result};
use crate::clock;
use crate::policy::parts::{self, InParts, PARTS_FROM_BYTES};
use crate::policy::resume::strong_tag;
use crate::policy::rights::validator;
use crate::policy::upstream::Conditions;

/// Most parts of a range that the cluster sends. All of them must be there before the origin is asked to
/// confirm them: with the range's signature, no other request could bring a missing one.
const PARTS_CHECKED_MAX: usize = 64;
/// How often the outline that another request stores is waited for.
const OUTLINES_MAX: u32 = 3;

impl FetchRequest {
    /// Whether the request is for a range that its signature covers, and may have another condition.
    pub(super) fn is_signed_range(&self) -> bool {
        self.method == Method::GET
            && self.range.is_some()
            && self.has_signed_conditions()
            && self.policy.conditions == Conditions::Signed
            && !self.conditions.contains_key(IF_NONE_MATCH)
    }
}

impl Fetcher {
    /// The response to a request for a range that its signature covers.
    ///
    /// # Errors
    /// When the origin gives no usable answer.
    pub(super) async fn get_signed_range(&self, request: FetchRequest) -> Result<Fetched> {
        let request = FetchRequest { only_cluster: true, ..request };
        let known = self.find_in_cluster(&request).await;
        if let Some(known) = &known
            && let Some(tag) = validator(&request.policy, &request.target, known.head())
            && self.has_range(known, &request).await
        {
            let mut conditions = request.conditions.clone();
            conditions.insert(IF_NONE_MATCH, tag);
            let sent = clock::monotonic();
            let answer =
                self.inner.fetch_own_answer(Method::GET, &request, conditions.clone()).await?;
            if answer.response.status != StatusCode::NOT_MODIFIED {
                return self.store_signed_range(&request, None, answer).await;
            }
            self.inner.record_permission(&request, (&conditions, sent), &answer.response);
            let confirmed = known.clone().confirmed(None);
            if !confirmed.is_outline() {
                return Ok(Fetched::Object(confirmed.with_body(&self.inner, request, false)));
            }
            if let Ok(fetched) = self.combine(&confirmed, &request).await {
                return Ok(fetched);
            }
        }
        let own = request.conditions.clone();
        let answer = self.inner.fetch_own_answer(Method::GET, &request, own).await?;
        self.store_signed_range(&request, known, answer).await
    }

    /// What the cluster has under the request's key, whether the client may read it or not.
    async fn find_in_cluster(&self, request: &FetchRequest) -> Option<Found> {
        let usable = |found: &Found| self.inner.is_usable(found.head(), request);
        let stored = self.inner.store.get(&request.key).await;
        let stored = stored.map(|stored| Found::stored(stored, Lookup::Hit)).filter(usable);
        if stored.is_some() || self.inner.directory.is_tierless().await {
            return stored;
        }
        let session = self.inner.directory.session_holds();
        let (mut outcome, flight) = self.inner.flights.join(request.key, session);
        if let Some(flight) = flight {
            Job::new(&self.inner, request.clone().for_nobody(), flight).spawn("signed-range");
        }
        match landed(&mut outcome).await {
            Outcome::Found(found) => Some(found).filter(usable),
            _ => None,
        }
    }

    /// Whether the cluster has the range that the client wants.
    async fn has_range(&self, known: &Found, request: &FetchRequest) -> bool {
        if !known.is_outline() {
            let wanted = request.ranges(known.head().length.unwrap_or(0));
            return known.has_chunks(&wanted) && request.is_within_reach(known.growing()).await;
        }
        let whole = Assembly::new(self, request, Arc::new(parts::whole(known.head())));
        let wanted = request.ranges(whole.head.length.unwrap_or(0));
        let numbers: Vec<_> =
            wanted.iter().flat_map(parts::covering).take(PARTS_CHECKED_MAX + 1).collect();
        if numbers.len() > PARTS_CHECKED_MAX {
            return false;
        }
        let found = stream::iter(numbers.clone()).map(|number| whole.find_part(number, None));
        let found = found.buffered(PARTS_AHEAD).take_while(|found| ready(found.is_ok()));
        !numbers.is_empty() && found.count().await == numbers.len()
    }

    /// Sends the origin's response to its client, and stores the parts that it contains.
    async fn store_signed_range(
        &self,
        request: &FetchRequest,
        mut known: Option<Found>,
        answer: OriginAnswer,
    ) -> Result<Fetched> {
        let Some((range, total)) = storable_range(request, &answer) else {
            return Ok(Fetched::Pass(answer.response));
        };
        let tag = answer.response.headers.get(ETAG).cloned();
        let same = |known: &Found| {
            parts::total(known.head()) == Some(total) && strong_tag(known.head()) == tag
        };
        for _ in 0..OUTLINES_MAX {
            if let Some(outline) = known.take().filter(same) {
                let rest = Rest::new(&self.inner, request, parts::whole(outline.head()), range);
                return Ok(Fetched::Pass(store_parts(rest, answer).await));
            }
            let (mut outcome, flight) = self.inner.flights.join(request.key, true);
            if let Some(flight) = flight {
                let job = Job::new(&self.inner, request.clone(), flight);
                return match job.store(answer, &mut outcome).await {
                    (_, Some(response)) => Ok(Fetched::Pass(response)),
                    _ => self.pass_request(request).await.map(Fetched::Pass),
                };
            }
            if let Outcome::Found(found) = landed(&mut outcome).await {
                known = Some(found);
            }
        }
        Ok(Fetched::Pass(answer.response))
    }
}

/// The range that a response contains, and the length of the whole, if parts of it can be stored.
fn storable_range(request: &FetchRequest, answer: &OriginAnswer) -> Option<(Range<u64>, u64)> {
    let (status, headers, length) = answer.response.head();
    let (range, total) = parts::received(headers, length)?;
    let is_stored = request.ranges(total) == [range.clone()]
        && status == StatusCode::PARTIAL_CONTENT
        && total >= PARTS_FROM_BYTES
        && request.site.parts != InParts::Off
        && parts::has_strong_tag(headers)
        && !request.has_digest(headers)
        && answer.headers_of_whole(request, Some(total)).is_some();
    is_stored.then_some((range, total))
}
