//! Forwards the requests that do not use the cache, with their bodies.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::{StreamExt, stream};
use http::header::{EXPECT, IF_RANGE, RANGE};
use http::{HeaderMap, Method, StatusCode};
use http_body::Body;
use shoal_base::memory::{MemoryUse, PIECE_BYTES_MIN};
use shoal_http::caching::compression::is_range_ambiguous;
use shoal_http::keys::invalidate;
use shoal_http::message::hop::HeaderLookup;
use shoal_http::message::preflight;
use shoal_http::site::Site;
use shoal_http::upstream::AllowedConditions;
use shoal_message::{BodyError, OriginError, OriginResponse, RequestBody};
use shoal_objects::Fetched;
use shoal_upstream::{OriginRequest, OriginResult};
use tokio::time::timeout;

use super::{uncached, write};
use crate::Edge;
use crate::request::admission::is_unsigned_preflight;
use crate::request::client_request::ClientRequest;
use crate::request::settled::RequestView;
use crate::response::body;
use crate::response::respond::{self, Reply};
use crate::transport::upload::ClientUpload;

/// Idle timeout of a gRPC request body. The site's timeouts end a call whose server is idle too.
const GRPC_SILENCE_MAX: Duration = Duration::from_secs(7 * 24 * 3_600);
/// How long a refused upload is still read. Many clients see no response until they have sent all.
const DISCARD_TIME_MAX: Duration = Duration::from_secs(3);

/// Forwards a request to the origin, bypassing the cache.
pub(crate) async fn forward(edge: &Edge, request: &ClientRequest, upload: ClientUpload) -> Reply {
    let RequestView { site, method, headers, .. } = &**request;
    let forwarded = match *method {
        _ if site.bypasses(headers) => "bypass",
        Method::GET | Method::HEAD => "request",
        _ => "method",
    };
    let is_preflight = is_unsigned_preflight(request);
    let is_too_large = Arc::<AtomicBool>::default();
    let upload = (!upload.is_end_stream() && !is_preflight).then(|| {
        let usual = Duration::from_millis(edge.config.upload_silence_ms);
        let silence_max = if headers.is_grpc() { GRPC_SILENCE_MAX } else { usual };
        limit_upload(
            body::upload(upload, headers, silence_max),
            site.max_upload_bytes,
            &is_too_large,
        )
    });
    let refuse = || Reply::refused(StatusCode::PAYLOAD_TOO_LARGE, "upload too large");
    if is_too_large.load(Ordering::Relaxed) {
        if let Some(mut upload) = upload
            && !headers.contains_key(EXPECT)
        {
            drop(timeout(DISCARD_TIME_MAX, upload.stream.next()).await);
        }
        return refuse();
    }
    match request.relay_interims(Box::pin(send(edge, request, upload))).await {
        Ok(mut response) => {
            if is_preflight {
                preflight::keep_answer(&mut response.headers);
                response.length = Some(0);
                response.body = Box::pin(stream::empty());
            }
            let notes = uncached::record_bypass(edge, request, &response);
            notes.add_to(respond::fetched(request, Fetched::Pass(response), forwarded))
        }
        Err(_) if is_too_large.load(Ordering::Relaxed) => refuse(),
        Err(error) => {
            let notes = uncached::explain_error(edge, request, &error);
            notes.add_to(Reply::failed(site, &error.into(), forwarded))
        }
    }
}

async fn send(edge: &Edge, request: &ClientRequest, mut body: Option<RequestBody>) -> OriginResult {
    if let Some(upload) = body {
        let buffered =
            edge.buffers.buffer_upload(request.site.buffer, &request.headers, upload).await;
        let buffered =
            buffered.map_err(|error| OriginError::Upload { reason: error.to_string() })?;
        let budget = &edge.read_path.engine.memory;
        let share = budget.charge(MemoryUse::Requests, PIECE_BYTES_MIN as u64);
        body = Some(body::count_upload(buffered, share));
    }
    let interims = if is_unsigned_preflight(request) { None } else { request.interims.clone() };
    let sent = OriginRequest { interims, ..request.for_origin(body) };
    if invalidate::is_unsafe(&request.method) {
        return write::send(edge, request, sent).await;
    }
    let may_repeat = sent.body.is_none() && request.policy.conditions == AllowedConditions::Free;
    let response = edge.read_path.origin.fetch(&request.site, sent, false).await?;
    if !may_repeat || !is_ambiguous_range(&request.site, &request.headers, &response) {
        return Ok(response);
    }
    // The partial response holds a permit of the budget.
    drop(response);
    let mut whole = request.for_origin(None);
    for name in [RANGE, IF_RANGE] {
        whole.headers.remove(name);
    }
    Box::pin(edge.read_path.origin.fetch(&request.site, whole, false)).await
}

/// Whether the origin has sent a range of a body that the client may have begun to read compressed.
pub(crate) fn is_ambiguous_range(
    site: &Site,
    conditions: &HeaderMap,
    response: &OriginResponse,
) -> bool {
    response.status == StatusCode::PARTIAL_CONTENT
        && is_range_ambiguous(site, conditions, &response.headers, None)
}

/// Sets `is_too_large` once the declared or received length exceeds `bytes_max`, unless that is 0.
/// The body then fails, so the origin never sees it end.
fn limit_upload(body: RequestBody, bytes_max: u64, is_too_large: &Arc<AtomicBool>) -> RequestBody {
    if bytes_max == 0 {
        return body;
    }
    is_too_large.store(body.length > Some(bytes_max), Ordering::Relaxed);
    let state = (body.stream, Arc::clone(is_too_large), 0);
    let stream = stream::try_unfold(state, move |(mut rest, is_too_large, before)| async move {
        let Some(bytes) = rest.next().await.transpose()? else { return Ok(None) };
        let received = before + bytes.len() as u64;
        if received <= bytes_max && !is_too_large.load(Ordering::Relaxed) {
            return Ok(Some((bytes, (rest, is_too_large, received))));
        }
        is_too_large.store(true, Ordering::Relaxed);
        let discard = async { while let Some(Ok(_)) = rest.next().await {} };
        let _ = timeout(DISCARD_TIME_MAX, discard).await;
        Err(BodyError::new("longer than max_upload_bytes"))
    });
    RequestBody { stream: Box::pin(stream), ..body }
}
