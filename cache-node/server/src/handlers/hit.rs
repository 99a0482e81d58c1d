//! The fast path for memory hits, which are most requests, and for small objects on disk.
//!
//! The response is identical to that of the general path through [`crate::pipeline`] and
//! [`crate::response::respond`]. `Age` and the `ttl` of `Cache-Status` count seconds, so headers are built
//! once per second and object and then copied; [`crate::fast_path`] gets them already serialised.
//!
//! Invariants: only [`finish_read`] waits, after which its caller asks again. Locks are held only to copy
//! a pointer or headers. [`find`] alone decides which hits take a fast path; anything unusual takes the
//! general one. So does a body for which the budget for memory has no room, since that path can read it
//! in slices.

use std::borrow::Cow;
use std::cell::Cell;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use http::header::{
    HeaderName, IF_MATCH, IF_MODIFIED_SINCE, IF_NONE_MATCH, IF_UNMODIFIED_SINCE, RANGE,
};
use http::{HeaderMap, HeaderValue, Method};
use parking_lot::RwLock;
use shoal_base::clock;
use shoal_base::memory::{MemoryUse, PIECE_BYTES_MIN, sizes};
use shoal_base::metrics::ResponseSource;
use shoal_base::trace::REQUEST_ID;
use shoal_http::caching::{compression, web_files};
use shoal_http::site::Site;
use shoal_http::upstream::{denials, ollama};
use shoal_objects::{FetchedObject, HitQuery};
use shoal_proto::ObjectHead;
use shoal_store::{FileRead, Hit};

use super::{aborted_downloads, regions};
use crate::Edge;
use crate::request::request_trace::RequestTrace;
use crate::request::settled::{CacheRequest, RequestView};
use crate::response::filters;
use crate::response::respond::{self, Reply, SerializedHead};

/// With one of these headers, the response may differ from the whole object.
pub(crate) const CONDITIONS: [HeaderName; 5] =
    [IF_MATCH, IF_NONE_MATCH, IF_MODIFIED_SINCE, IF_UNMODIFIED_SINCE, RANGE];

/// Returns the response if it needs no waiting; otherwise the cache request, if that was computed.
/// `read` is as for [`shoal_objects::Objects::hit`].
pub(crate) fn reply<'a>(
    edge: &Edge,
    request: &'a RequestView<'_>,
    paced_bytes: u64,
    read: &mut Option<FileRead>,
) -> Result<Reply, Option<CacheRequest<'a>>> {
    let now_ms = clock::unix_ms();
    let hit = find(edge, request, now_ms, &|| true, read)?;
    let length = hit.body().len();
    let budget = &edge.read_path.engine.memory;
    let decline = || Some(request.build_cache_request(&edge.secret, None));
    if !budget.allows_extra(length as u64, paced_bytes) {
        return Err(decline());
    }
    let mut reply = build_reply(edge, request, hit, now_ms).ok_or_else(decline)?;
    if length > PIECE_BYTES_MIN {
        reply.response.body_mut().count_in(budget.charge(MemoryUse::Requests, 0));
    }
    Ok(reply)
}

fn build_reply(edge: &Edge, request: &RequestView<'_>, hit: Hit, now_ms: u64) -> Option<Reply> {
    let RequestView { site, method, headers, .. } = request;
    let head = hit.manifest().head();
    if wants_all(headers)
        && let Some(cached) = hit.note(|_| CachedHeaders::default())
    {
        let headers = cached.headers.get(site, describe_hit(head, hit.source(), now_ms), || {
            let mut headers =
                respond::hit_headers(site, request.front(), head, hit.source(), now_ms);
            if RequestTrace::is_id_always_sent(edge) {
                // A copy has no spare room, so adding the id would move all its headers.
                headers.insert(REQUEST_ID, HeaderValue::from_static(""));
            }
            headers
        });
        return Some(respond::whole(Arc::clone(site), method, &hit, headers));
    }
    if aborted_downloads::find_requested_rest(headers, head.length.unwrap_or(0)).is_some() {
        return None;
    }
    let reply = respond::object(site, method, headers, FetchedObject::from(hit), now_ms);
    Some(reply.filtered(Arc::clone(site), request.front()))
}

fn wants_all(headers: &HeaderMap) -> bool {
    !CONDITIONS.iter().any(|name| headers.contains_key(name))
}

/// The response to a plain `GET` for the whole object, if it needs no waiting. Returns the head for
/// HTTP/1.1, and the body.
pub(crate) fn serialized_response(
    edge: &Edge,
    request: &RequestView<'_>,
    paced_bytes: u64,
    read: &mut Option<FileRead>,
) -> Option<(SerializedHead, Bytes)> {
    // `SettledRequest::new` may have turned another header into a range.
    if matches!(&request.headers, Cow::Owned(changed) if !wants_all(changed)) {
        return None;
    }
    let now_ms = clock::unix_ms();
    let hit = find(edge, request, now_ms, &|| true, read).ok()?;
    if !edge.read_path.engine.memory.allows_extra(hit.body().len() as u64, paced_bytes) {
        return None;
    }
    let site = &request.site;
    let head = hit.manifest().head();
    let cached = hit.note(|_| CachedHeaders::default())?;
    let text = cached.text.get(site, describe_hit(head, hit.source(), now_ms), || {
        let headers = respond::hit_headers(site, request.front(), head, hit.source(), now_ms);
        respond::serialize_hit_head(&hit, headers, edge.chain_id)
    })?;
    Some((text, hit.body().clone()))
}

/// Waits for the disk on behalf of a lookup that has left `read`; `None` if the general path must answer.
pub(crate) async fn finish_read(edge: &Edge, read: FileRead) -> Option<FileRead> {
    let engine = &edge.read_path.engine;
    let _share = engine.memory.try_extra(sizes::REQUEST_BYTES + read.length(), 0)?;
    engine.objects.finish_read(read).await
}

/// Whether the request would probably take a fast path now. Reads no file.
pub(crate) fn is_ready(edge: &Edge, request: &RequestView<'_>) -> bool {
    let has_file = Cell::new(false);
    let may_read_file = || {
        has_file.set(true);
        false
    };
    find(edge, request, clock::unix_ms(), &may_read_file, &mut None).is_ok() || has_file.get()
}

/// Finds the response if it qualifies for a fast path: it needs no authorisation, the read path
/// would serve it immediately, and it is identical for all clients. Otherwise returns the computed
/// cache request, if any.
fn find<'a>(
    edge: &Edge,
    request: &'a RequestView<'_>,
    now_ms: u64,
    may_read_file: &dyn Fn() -> bool,
    read: &mut Option<FileRead>,
) -> Result<Hit, Option<CacheRequest<'a>>> {
    let site = &request.site;
    let method = &request.method;
    let headers = &*request.headers;
    if !request.uses_cache || site.origin_authorizes() || !site.allows(method) {
        return Err(None);
    }
    // Only the general path records names, denies digests, and adds labels or the `Location` for Ollama.
    if site.record_names
        || request.sender != regions::RequestSender::Client
        || denials::depends_on_response(site, &request.target)
        || ollama::locate_blob(&request.target, headers).is_some()
    {
        return Err(None);
    }
    // Only private content is stored by its digest.
    let cached = request.build_cache_request(&edge.secret, None);
    // Only the general path recognises redirects that loop, and keeps the site's lifetimes off stand-ins.
    let is_plain = |head: &ObjectHead| {
        !(300..400).contains(&head.status)
            && filters::is_same_for_all(site, head)
            && !web_files::is_stand_in(site, &request.target, head.status, head)
    };
    let is_sent_as_stored =
        |head: &ObjectHead| compression::choose_coding(site, headers, headers, head).is_none();
    let sends_body = &|head: Option<&ObjectHead>| {
        *method == Method::GET
            && wants_all(headers)
            && head.map_or(!site.compress.is_enabled(), |it| is_plain(it) && is_sent_as_stored(it))
            && may_read_file()
    };
    let query = HitQuery {
        site,
        key: cached.key,
        headers,
        build_fill_headers: &|| request.build_fill_headers(),
        client: &cached.client,
        now_ms,
        sends_body,
    };
    let hit = edge.read_path.engine.objects.hit(&query, read);
    let hit = match hit.filter(|hit| is_plain(hit.manifest().head())) {
        Some(hit) if site.compress.is_enabled() => {
            edge.read_path.engine.objects.select_coding(site, headers, hit)
        }
        hit => hit,
    };
    hit.ok_or(Some(cached))
}

/// What differs between the headers of two hits for an object: the age and the remaining lifetime
/// in seconds, and the source.
type HitFacts = (u64, u64, ResponseSource);

fn describe_hit(head: &ObjectHead, source: ResponseSource, now_ms: u64) -> HitFacts {
    let age_ms = head.freshness.age_ms(now_ms);
    (age_ms / 1_000, head.freshness.lifetime_ms.saturating_sub(age_ms) / 1_000, source)
}

/// The most recently built headers of an object.
#[derive(Default)]
struct CachedHeaders {
    headers: LastBuilt<HeaderMap>,
    /// The serialised HTTP/1.1 head.
    text: LastBuilt<Option<SerializedHead>>,
}

/// A form of a hit's headers, with the facts and the site for which it was built.
#[derive(Default)]
struct LastBuilt<T>(RwLock<Option<(HitFacts, Weak<Site>, T)>>);

impl<T: Clone> LastBuilt<T> {
    /// Returns a copy of the value, which is built again if the facts or the site differ.
    fn get(&self, site: &Arc<Site>, facts: HitFacts, build: impl FnOnce() -> T) -> T {
        if let Some((built_facts, built_site, value)) = &*self.0.read()
            && *built_facts == facts
            && built_site.as_ptr() == Arc::as_ptr(site)
        {
            return value.clone();
        }
        let value = build();
        *self.0.write() = Some((facts, Arc::downgrade(site), value.clone()));
        value
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use shoal_http::config::forwarded::ClientEndpoint;
    use shoal_http::site::Sites;
    use shoal_proto::{Freshness, Header, Labels, ObjectKey};

    use super::*;

    fn head() -> ObjectHead {
        let header =
            |name: &str, value: &'static str| Header { name: name.into(), value: value.into() };
        ObjectHead {
            key: ObjectKey::new([1; 32]),
            site: "a".into(),
            status: 200,
            headers: vec![
                header("etag", "\"1\""),
                header("cache-status", "above; hit"),
                header("te", "trailers"),
            ],
            length: Some(5),
            chunk_size: shoal_proto::limits::CHUNK_BYTES_MIN,
            freshness: Freshness {
                response_time_ms: 10_000,
                lifetime_ms: 60_000,
                ..Freshness::default()
            },
            fence_position: 0,
            labels: Labels::default(),
        }
    }

    fn build_site(keys: &str) -> Arc<Site> {
        let config = format!("name = 'a'\nhosts = ['a.test']\norigin = 'http://o.test'\n{keys}");
        Sites::new(vec![toml::from_str(&config).unwrap()]).unwrap().get("a").unwrap()
    }

    /// Copied headers always equal newly composed ones, also after the site has changed.
    #[test]
    fn cached_headers_match_freshly_built_ones() {
        let sites = ["", "response_headers.set = { x-release = '2' }"].map(build_site);
        let front = ClientEndpoint { address: None, secure: false, authority: "a.test" };
        let head = head();
        let cached = CachedHeaders::default();
        let copy = |site: &Arc<Site>, source, now_ms| {
            let build = || respond::hit_headers(site, front, &head, source, now_ms);
            cached.headers.get(site, describe_hit(&head, source, now_ms), build)
        };
        let sources = [ResponseSource::Disk, ResponseSource::Memory, ResponseSource::Memory];
        for (now_ms, source) in (10_000..70_000).step_by(250).zip(sources.into_iter().cycle()) {
            let site = &sites[usize::from(now_ms % 5_000 >= 2_750)];
            let object =
                FetchedObject::new(head.clone().into(), source, shoal_objects::Lookup::Hit, |_| {
                    Box::pin(futures::stream::iter([Ok(Bytes::from_static(b"hello"))]))
                });
            let long = respond::object(site, &Method::GET, &HeaderMap::new(), object, now_ms);
            let long = long.filtered(Arc::clone(site), front);
            assert_eq!(copy(site, source, now_ms), *long.response.headers(), "at {now_ms}");
        }
        let last = copy(&sites[1], ResponseSource::Memory, 69_999);
        assert_eq!((&last["age"], &last["content-length"]), (&"59".parse().unwrap(), &5.into()));
        assert_eq!(last["cache-status"], "above; hit, shoal; hit; ttl=0; detail=memory");
        assert_eq!(last["x-release"], "2");
    }
}
