//! Handles a client request, with one function per step: settle, admit, take a turn, look up, pass to the origin,
//! respond.
//!
//! Invariant: no step changes the request. [`SettledRequest`] gives it its final form.

use std::sync::Arc;

use futures::future::{BoxFuture, Either};
use http::header::{CACHE_CONTROL, LOCATION, RANGE, SET_COOKIE, UPGRADE};
use http::{Method, Request, StatusCode};
use http_body::Body;
use hyper::upgrade::OnUpgrade;
use shoal_base::clock;
use shoal_base::metrics::{OverloadCause, ResponseSource};
use shoal_base::trace::{self, Trace};
use shoal_http::caching::{downstream, serve, web_files};
use shoal_http::message::{feed, hop};
use shoal_http::rewrite::campaigns;
use shoal_http::upstream::{denials, ollama};
use shoal_objects::{Fetched, Want};
use shoal_store::FileRead;
use shoal_upstream::append_member;

use super::Edge;
use super::finisher::{ResponseFinisher, ResponseFuture, ServiceResult};
use super::handlers::{
    aborted_downloads, earlier_releases, health, hit, pass, purge, recorded, regions,
    stalled_bodies, tunnel, uncached,
};
use super::request::admission::{self, Refusal};
use super::request::client_request::ClientRequest;
use super::request::settled::{
    ArrivedRequest, CacheRequest, RequestView, SettledRequest, SignedForm,
};
use super::request::{request_memory, route};
use super::response::respond::{self, Reply};
use super::response::{causes, filters};
use super::transport::connection::{ClientConnection, InFlightRequest};
use super::transport::upload::ClientUpload;
use crate::overload::{PacedWork, TurnOutcome, WorkKind};

/// Handles a request and never fails. Memory hits complete immediately.
pub(crate) fn handle(
    edge: &Arc<Edge>,
    request: Request<ClientUpload>,
    connection: &Arc<ClientConnection>,
) -> ResponseFuture {
    let finisher = ResponseFinisher::new(edge, &request, connection);
    route_and_answer(edge, request, connection, finisher, FinishedWaits::default())
}

/// What a request has waited for before it started again.
#[derive(Clone, Copy, Default)]
struct FinishedWaits {
    signing_keys: bool,
    turn: bool,
}

/// Routes and answers a request. It starts again after it has reloaded its site's outdated signing
/// keys, and after a hit has waited for its turn.
fn route_and_answer(
    edge: &Arc<Edge>,
    request: Request<ClientUpload>,
    connection: &Arc<ClientConnection>,
    mut finisher: ResponseFinisher,
    waits: FinishedWaits,
) -> ResponseFuture {
    if let Some(reply) = health::reply(edge, &request) {
        return finisher.finish_now(edge, &request, reply);
    }
    if feed::is_feed(request.uri().path()) {
        let (edge, asked) = (Arc::clone(edge), regions::FeedRequest::new(edge, &request));
        return Either::Right(Box::pin(async move {
            let reply = asked.answer(&edge).await;
            // The wait for a purge is no latency.
            finisher.start = clock::monotonic();
            finisher.finish(&edge, reply)
        }));
    }
    let arrived = ArrivedRequest::from_hyper(edge, &request, connection);
    let (settled, signed) = match arrived.and_then(|arrived| SettledRequest::new(edge, arrived)) {
        Ok(settled) => settled,
        Err((status, detail)) => {
            finisher.request_trace.ensure_span(edge, &request, connection.secure);
            let mut reply = Reply::refused(status, detail);
            if let Some(site) = route::find_site(edge, &request) {
                reply.describe_error(&site);
            }
            return finisher.finish_now(edge, &request, reply);
        }
    };
    let is_purge = admission::is_edge_purge(&settled.site, &settled.method);
    if edge.signing_keys.is_outdated(&settled.site) && !waits.signing_keys && !is_purge {
        let site = Arc::clone(&settled.site);
        drop((settled, signed));
        let edge = Arc::clone(edge);
        let connection = Arc::clone(connection);
        return Either::Right(Box::pin(async move {
            edge.signing_keys.reload(&site, edge.read_path.origin.secrets_folder()).await;
            let waits = FinishedWaits { signing_keys: true, ..waits };
            route_and_answer(&edge, request, &connection, finisher, waits).await
        }));
    }
    let paced = edge.gate.note_arrival();
    if !waits.turn && paced.contains(WorkKind::Hit) && hit::is_ready(edge, &settled) {
        let turn = edge.gate.join_queue(settled.site.label(), WorkKind::Hit);
        drop((settled, signed));
        let (edge, connection) = (Arc::clone(edge), Arc::clone(connection));
        return Either::Right(Box::pin(async move {
            turn.await;
            let waits = FinishedWaits { turn: true, ..waits };
            route_and_answer(&edge, request, &connection, finisher, waits).await
        }));
    }
    if let Some(mut refusal) = admit_request(edge, &settled, &signed) {
        causes::mark_loop(edge, &settled, (request.uri(), request.headers()), &mut refusal);
        finisher.request_trace.ensure_span(edge, &request, connection.secure);
        return finisher.finish_now(edge, &request, refusal);
    }
    let mut read = None;
    let cached = match hit::reply(edge, &settled, connection.paced_bytes(), &mut read) {
        Ok(reply) => return finisher.finish_now(edge, &request, reply),
        Err(cached) => cached.map(CacheRequest::into_owned),
    };
    let client_request = ClientRequest::new(settled, &request, connection);
    drop(signed);
    let edge = Arc::clone(edge);
    if is_purge {
        let trace = finisher.request_trace.ensure_span(&edge, &request, connection.secure);
        let reply = start_purge(&edge, request, client_request, trace);
        return Either::Right(Box::pin(async move { finisher.finish(&edge, reply.await) }));
    }
    let lookup = BegunLookup { cached, read, paced };
    Either::Right(answer_in_turn(edge, request, client_request, lookup, finisher))
}

/// What a request has found out before its first wait.
struct BegunLookup {
    cached: Option<CacheRequest<'static>>,
    read: Option<FileRead>,
    paced: PacedWork,
}

/// Waits for the request's turn, and answers it from disk or on the general path.
fn answer_in_turn(
    edge: Arc<Edge>,
    incoming: Request<ClientUpload>,
    request: ClientRequest,
    BegunLookup { cached, read, paced }: BegunLookup,
    mut finisher: ResponseFinisher,
) -> BoxFuture<'static, ServiceResult> {
    let secure = request.connection.secure;
    if trace::is_exported() {
        // The span includes the waits for a turn and for the disk.
        finisher.request_trace.ensure_span(&edge, &incoming, secure);
    }
    Box::pin(async move {
        let turn = wait_for_turn(&edge, &request, cached.as_ref(), paced).await;
        if turn.is_ok()
            && let Some(read) = read
            && let Some(reply) = answer_from_disk(&edge, &request, read).await
        {
            return finisher.finish(&edge, reply);
        }
        let trace = finisher.request_trace.ensure_span(&edge, &incoming, secure);
        let reply = match turn {
            Ok(()) => trace.carry(answer(&edge, incoming, &request, cached)).await,
            Err(refusal) => *refusal,
        };
        finisher.finish(&edge, reply)
    })
}

/// Takes the fast path once the disk has been read; `None` if the general one must answer.
async fn answer_from_disk(edge: &Edge, request: &ClientRequest, read: FileRead) -> Option<Reply> {
    let read = hit::finish_read(edge, read).await?;
    hit::reply(edge, request, request.connection.paced_bytes(), &mut Some(read)).ok()
}

/// Waits if the request's kind of work is `paced`. The error is the response that refuses it.
async fn wait_for_turn(
    edge: &Edge,
    request: &ClientRequest,
    cached: Option<&CacheRequest<'_>>,
    paced: PacedWork,
) -> Result<(), Box<Reply>> {
    if paced.is_empty() {
        return Ok(());
    }
    let site = &request.site;
    let is_stored =
        cached.is_some_and(|it| edge.read_path.engine.inventory.has_whole_object(&it.key));
    let kind = if is_stored { WorkKind::Stored } else { WorkKind::Fetch };
    if paced.contains(kind)
        && edge.gate.join_queue(site.label(), kind).await == TurnOutcome::Refused
    {
        let refusal = Reply::overloaded(edge, site, OverloadCause::Cpu);
        return Err(Box::new(refusal.filtered(Arc::clone(site), request.front())));
    }
    Ok(())
}

/// Carries out a purge in a task of its own, since plug-ins hang up without waiting for the response.
fn start_purge(
    edge: &Arc<Edge>,
    incoming: Request<ClientUpload>,
    request: ClientRequest,
    trace: Trace,
) -> impl Future<Output = Reply> + use<> {
    let started = edge.purges.reserve().map(|slot| {
        let own_edge = Arc::clone(edge);
        slot.start(&edge.read_path.tasks, async move {
            trace.carry(answer(&own_edge, incoming, &request, None)).await
        })
    });
    async move {
        let refuse = |detail| Reply::refused(StatusCode::SERVICE_UNAVAILABLE, detail);
        match started {
            Some(reply) => reply.await.unwrap_or_else(|_| refuse("not purged everywhere")),
            None => refuse("too many purges"),
        }
    }
}

/// Counts a request against its client's limit and admits it, or returns the response that refuses it.
fn admit_request(edge: &Edge, request: &RequestView<'_>, signed: &SignedForm<'_>) -> Option<Reply> {
    let charged = edge.limiter.charge_request(request);
    let refusal = charged.and_then(|()| admission::admit(edge, request, signed)).err()?;
    let mut reply = refusal.into_reply(&request.site, &edge.metrics);
    // The filters would treat this `Location` as the origin's, and could rewrite it to HTTP.
    let location = reply.response.headers_mut().remove(LOCATION);
    let mut reply = reply.filtered(Arc::clone(&request.site), request.front());
    reply.response.headers_mut().extend(location.map(|location| (LOCATION, location)));
    Some(reply)
}

/// Answers a request that has to wait. Only the body and the upgrade of `incoming` reach the origin.
async fn answer(
    edge: &Edge,
    mut incoming: Request<ClientUpload>,
    request: &ClientRequest,
    cached: Option<CacheRequest<'static>>,
) -> Reply {
    let has_body = !incoming.body().is_end_stream();
    let Some(share) = request_memory::take_share(edge, request, has_body).await else {
        return Reply::without_memory(edge, request);
    };
    let upgrade = request.headers.contains_key(UPGRADE);
    // A tunnel counts as a request in flight for as long as it is open.
    let upgrade =
        upgrade.then(|| (hyper::upgrade::on(&mut incoming), request.connection.begin_request()));
    let sent = std::mem::take(incoming.headers_mut());
    let uri = std::mem::take(incoming.uri_mut());
    let mut reply = dispatch(edge, request, cached, incoming.into_body(), upgrade).await;
    let status = reply.response.status();
    let headers = reply.response.headers_mut();
    if request.site.cookies.protect_removed(&sent, request.uses_cache, status, headers)
        && reply.tier == ResponseSource::Pass
        && !headers.contains_key(SET_COOKIE)
    {
        // The cookie would have kept the response out of other caches.
        append_member(headers, CACHE_CONTROL, "private");
    }
    if reply.tier == ResponseSource::Pass && request.method.is_safe() {
        downstream::add_browser_lifetime(&request.site, status, false, headers);
    }
    if request.method.is_safe()
        && let Some(message) =
            denials::find_denied_digest(&request.site, &request.target, reply.response.headers())
    {
        reply = Refusal::Denied(message.to_owned()).into_reply(&request.site, &edge.metrics);
    }
    let reply =
        edge.buffers.buffer_response(request.site.buffer, &edge.read_path.origin.tasks, reply);
    let reply = aborted_downloads::guard(edge, request, reply).await;
    let mut reply = reply.filtered(Arc::clone(&request.site), request.front());
    causes::mark_loop(edge, request, (&uri, &sent), &mut reply);
    // After the filters, since the site's `response_headers` may state a lifetime.
    let status = reply.response.status();
    if request.uses_cache {
        let url = (&*request.authority, &*request.target);
        campaigns::restore_parameters(&request.site, url, status, reply.response.headers_mut());
    }
    let headers = reply.response.headers();
    // The filters give errors no lifetime.
    let has_false_lifetime = status < StatusCode::BAD_REQUEST
        && web_files::is_stand_in(&request.site, &request.target, status.as_u16(), headers)
        && web_files::has_browser_lifetime(&request.site);
    let is_stale = reply.stale.is_some() && request.policy.digest.is_none();
    if has_false_lifetime || is_stale {
        downstream::mark_stale(&request.site, reply.response.headers_mut());
    }
    regions::describe_for_child(edge, request, is_stale, &mut reply);
    if status == StatusCode::OK
        && let Some(location) = ollama::locate_blob(&request.target, &request.headers)
    {
        reply.response.headers_mut().insert(LOCATION, location);
    }
    reply.response.body_mut().count_in(share);
    reply
}

/// Dispatches the request to a purge, a tunnel, the cache or the origin.
async fn dispatch(
    edge: &Edge,
    request: &ClientRequest,
    cached: Option<CacheRequest<'static>>,
    body: ClientUpload,
    upgrade: Option<(OnUpgrade, InFlightRequest)>,
) -> Reply {
    if request.site.is_purge(&request.method) {
        return purge::handle(edge, request).await;
    }
    if !request.site.allows(&request.method) {
        return Reply::not_allowed(request.site.methods());
    }
    if request.uses_cache {
        return look_up(edge, request, cached).await;
    }
    if let Err(refusal) = edge.limiter.charge_pass(request) {
        return refusal.into_reply(&request.site, &edge.metrics);
    }
    if let Some((client, in_flight)) = upgrade
        && let Some(protocol) = tunnel::requested_protocol(request, &body)
    {
        return tunnel::open(edge, request, protocol, client, in_flight).await;
    }
    pass::forward(edge, request, body).await
}

/// Serves `GET` and `HEAD` through the cache.
async fn look_up(
    edge: &Edge,
    request: &ClientRequest,
    cached: Option<CacheRequest<'static>>,
) -> Reply {
    let RequestView { site, method, headers: client_headers, .. } = &**request;
    let policy = &request.policy;
    let cached = cached.unwrap_or_else(|| {
        request.build_cache_request(&edge.secret, policy.shared_digest).into_owned()
    });
    let target = cached.target.into_owned();
    let is_signed = site.origin_authorizes() && policy.is_signed;
    let mut ranges = client_headers.get_all(RANGE).iter();
    let range = match (ranges.next(), ranges.next()) {
        (only, None) if *method == Method::GET => only,
        _ => None,
    };
    let authority = request.authority.to_string();
    let mut fetch = Want::new(Arc::clone(site), Arc::clone(policy), cached.key, target, authority);
    fetch.conditions = hop::conditions(client_headers);
    fetch.client = cached.client;
    fetch.range = range.cloned();
    fetch.interims = request.interims.clone();
    fetch.sender = request.connection.client.id;
    let base = fetch.edit_base();
    base.method = method.clone();
    base.headers = request.build_fill_headers();
    base.client_target = is_signed.then(|| request.target.to_string());
    fetch.set_own_url(&request.target);
    let forwarded = if serve::wants_origin(&fetch.client) { "request" } else { "uri-miss" };
    if let Some(key) = earlier_releases::find_legacy_key(edge, request, &fetch).await {
        fetch.key = key;
    }
    let miss_gate = edge.limiter.create_gate(request);
    fetch.miss_gate.clone_from(&miss_gate);
    let key = fetch.key;
    let labels = regions::RegionLabels::from_request(edge, request, &fetch);
    let fetched = request.relay_interims(read(edge, fetch)).await;
    let settled = edge.limiter.settle_gate(request, miss_gate.as_deref(), fetched.as_ref().ok());
    if let Err(refusal) = settled {
        return refusal.into_reply(site, &edge.metrics);
    }
    let notes = uncached::record_lookup(edge, request, key, &fetched);
    let labels = labels.and_then(|it| it.add_response(edge, request, fetched.as_ref().ok()?));
    let mut reply = match fetched {
        Ok(fetched) if site.record_names => recorded::respond(edge, request, fetched, forwarded),
        Ok(fetched) => respond::fetched(request, fetched, forwarded),
        Err(error) => Reply::failed(site, &error, forwarded),
    };
    if let Some(labels) = labels {
        reply.response.extensions_mut().insert(labels);
    }
    let reply = notes.add_to(reply);
    if policy.client_has_fallback {
        return stalled_bodies::watch(reply, &edge.read_path.origin.slow, site, key);
    }
    reply
}

/// Reads a response. If the origin sends only the client's range of a body that a filter transforms,
/// or that the client may have begun to read compressed, the whole body is read instead.
async fn read(edge: &Edge, request: Want) -> shoal_objects::Result<Fetched> {
    let ranged = request.range.is_some().then(|| request.clone());
    let fetched = edge.read_path.reader.get(request).await?;
    let (Some(whole), Fetched::Pass(partial)) = (ranged, &fetched) else { return Ok(fetched) };
    let needs_whole = filters::transforms(&whole.site, 200, &partial.headers)
        || pass::is_ambiguous_range(&whole.site, &whole.conditions, partial);
    if partial.status != StatusCode::PARTIAL_CONTENT || !needs_whole {
        return Ok(fetched);
    }
    // The partial response holds a permit of the budget.
    drop(fetched);
    Box::pin(edge.read_path.reader.get(whole.without_range())).await
}
