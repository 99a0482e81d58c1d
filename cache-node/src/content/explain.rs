//! The control call that explains a URL: its site and key, what this node has stored and until
//! when, and which nodes the index names as holders. It also decrypts a node's explanation of a
//! response. It changes nothing and sends no request to the origin.

use std::borrow::Cow;

use http::{HeaderMap, Method, StatusCode};
use serde_json::{Value, json};
use shoal_base::clock;
use shoal_http::caching::changed_site::judge_stored;
use shoal_http::caching::costly_names::SplittingNames;
use shoal_http::caching::{advice, explain};
use shoal_http::keys::resolved_url::ResolvedUrl;
use shoal_http::message::hop;
use shoal_http::request_headers::RoutedRequest;
use shoal_http::upstream::denials::find_denial;
use shoal_proto::{ObjectHead, ObjectKey};
use shoal_server::{EXPLANATION, open_explanation};
use shoal_store::StoredObject;
use shoal_tier::directory::FenceVerdict;

use super::{ContentCalls, DescribedRequest, StoreLookup};
use crate::admin::ControlCall;
use crate::admin::tokens::Target;
use crate::calls::CallResult;

impl ContentCalls {
    pub(crate) async fn explain(self, call: ControlCall) -> CallResult {
        let described: DescribedRequest = call.parse_body()?;
        call.authorize(Target::Everything)?;
        let mut headers = described.headers()?;
        // The explanation is passed as a header, because earlier releases refuse unknown JSON keys.
        let sealed = headers.remove(EXPLANATION);
        let decision =
            sealed.and_then(|it| open_explanation(self.secret.as_bytes(), it.as_bytes()));
        let named = self.read_url(&described.url)?;
        let headers = settle_headers(&named, headers);
        let StoreLookup { base_key, key, stored } = self.find(&named, &headers).await;
        let here = stored.as_ref().map(|stored| self.describe_stored(stored, &named));
        let decision = decision.or_else(|| advise_on_hit(stored.as_ref()?, &named, &headers));
        let holders = match &stored {
            Some(stored) => self.holders(&key, stored).await,
            None => Value::Null,
        };
        Ok(json!({
            "site": named.site.name(),
            "origin": named.site.origin(),
            "target": named.site.key.target(&named.target),
            "bypass": named.site.bypass,
            "key": key.to_string(),
            "key_parts": explain::list_key_components(&named),
            "rule": match find_denial(&named.site, &named.target) {
                Some(message) => format!("A deny rule applies: {message}"),
                None => explain::describe_rule(&named.site),
            },
            "decision": decision,
            "variant": key != base_key,
            "node": self.directory.view().member(self.directory.node_id()).map(|m| m.name.clone()),
            "here": here,
            "holders": holders,
            "quorum": self.directory.has_session_lease(),
            "knows_all_purges": self.directory.knows_all_purges(),
        }))
    }

    fn describe_stored(&self, stored: &StoredObject, named: &ResolvedUrl) -> Value {
        let head = stored.manifest().head();
        let verdict = judge_stored(&named.site, head);
        let now_ms = clock::unix_ms();
        let fresh = &verdict.freshness().unwrap_or(head.freshness);
        let status = StatusCode::from_u16(head.status).unwrap_or(StatusCode::OK);
        let headers = hop::from_stored(&head.headers);
        let (made_by, value) = explain::find_lifetime_source(&named.site, status, &headers, fresh);
        let purged = match self.directory.verdict(head) {
            FenceVerdict::Clear if self.directory.is_overwritten(head) => "softly",
            FenceVerdict::Clear => "no",
            FenceVerdict::Stale => "softly",
            FenceVerdict::Gone => "yes",
        };
        let chunks: u32 = stored.held().iter().map(|run| run.end - run.start).sum();
        let sharing = advice::describe_sharing(&named.site, status, &headers, fresh);
        json!({
            "summary": format!("Stored {sharing}."),
            "tier": stored.tier().name(),
            "status": head.status,
            "length": head.length,
            "chunks_here": chunks,
            "chunks": stored.manifest().chunk_count(),
            "manifest": stored.manifest_id().to_string(),
            "age_ms": fresh.age_ms(now_ms),
            "lifetime_ms": fresh.lifetime_ms,
            "lifetime_from": made_by,
            "lifetime_value": value,
            "fresh": verdict.is_fresh(now_ms) && purged == "no",
            "never_stale": fresh.never_stale,
            "stale_while_revalidate_ms": fresh.stale_while_revalidate_ms,
            "stale_if_error_ms": fresh.stale_if_error_ms,
            "vary": header_text(head, "vary"),
            "etag": header_text(head, "etag"),
            "purged": purged,
        })
    }

    /// The other nodes that hold the object, with the number of chunks that each has.
    async fn holders(&self, key: &ObjectKey, stored: &StoredObject) -> Value {
        // Home nodes also name holders that are down.
        if !self.directory.has_session_lease() {
            return json!([]);
        }
        let count = stored.manifest().chunk_count();
        let others = self.directory.find_chunk_holders(key, &stored.object_id()).await;
        let others = others.into_iter().map(|holder| {
            let chunks = (0..count).filter(|chunk| holder.has(*chunk)).count();
            json!({ "node": holder.member.name, "zone": holder.member.zone, "chunks": chunks })
        });
        others.collect()
    }
}

/// The cause and remedy if few other visitors would get this copy. A hit carries no explanation.
fn advise_on_hit(stored: &StoredObject, url: &ResolvedUrl, request: &HeaderMap) -> Option<Value> {
    let response = hop::from_stored(&stored.manifest().head().headers);
    let names = SplittingNames::find(&url.site, &url.target, request, &response);
    let decision = advice::CacheDecision::for_cacheable(String::new(), &names);
    let (cause, remedy) = decision.cause.zip(decision.remedy)?;
    Some(json!({ "cause": cause, "remedy": remedy }))
}

/// The headers of a `GET` as the edge passes them to the cache.
fn settle_headers(url: &ResolvedUrl, headers: HeaderMap) -> HeaderMap {
    let request = RoutedRequest {
        site: &url.site,
        method: &Method::GET,
        target: &url.target,
        has_body: false,
        must_bypass: false,
        is_own_host: &|_: &str| false,
    };
    let mut headers = Cow::Owned(headers);
    request.settle_headers(&mut headers);
    headers.into_owned()
}

fn header_text(head: &ObjectHead, name: &str) -> Option<String> {
    head.header(name).map(|value| String::from_utf8_lossy(value).into_owned())
}
