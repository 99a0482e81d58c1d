//! Verifies origin bodies against the SHA-256 digests in their URLs and headers.
//!
//! Invariants: the last bytes of a body are forwarded only after the whole body has been verified,
//! so a wrong body is never stored, published or delivered completely. Parts cannot be verified, so
//! content with a digest is never stored in parts.
//!
//! A body that arrives in several ranges is hashed in order from its growing object, while
//! `split_fill.rs` withholds one chunk.

use std::sync::Arc;

use aws_lc_rs::digest::{Context, SHA256};
use bytes::Bytes;
use futures::{StreamExt, stream};
use http::StatusCode;
use shoal_base::tasks;
use shoal_http::caching::parts;
use shoal_http::message::digest::Sha256;
use shoal_http::site::Site;
use shoal_http::upstream::RequestPolicy;
use shoal_message::{BodyError, BodyStream, OriginResponse};
use shoal_proto::ObjectHead;
use shoal_swarm::Live;
use tokio::sync::watch;

use crate::request::attempt::Attempt;
use crate::request::digests::{check_digests, expected_digests};
use crate::request::error::Result;
use crate::response::body::stream_growing;

/// The bytes of a growing object that one blocking task hashes.
const HASH_BATCH_BYTES: u32 = 1024 * 1024;

/// The chunk that nobody gets before its object is verified.
pub(super) struct WithheldChunk {
    pub(super) index: u32,
    /// `None` until it has arrived.
    pub(super) data: Option<Bytes>,
}

struct VerifyingBody {
    body: BodyStream,
    digests: Vec<Sha256>,
    site: String,
    /// `None` once the body has been verified.
    hash: Option<Context>,
    /// Bytes that have yet to come, if that is known.
    left: Option<u64>,
    /// The most recent piece, held back because it may be the last.
    held: Option<Bytes>,
}

/// Wraps a whole body so that it fails before its end if it does not match `digests`.
fn verified(site: &Site, digests: Vec<Sha256>, body: BodyStream, left: Option<u64>) -> BodyStream {
    verified_after(Context::new(&SHA256), site, digests, body, left)
}

/// The same for the rest of a body, whose beginning is in `hash`.
fn verified_after(
    hash: Context,
    site: &Site,
    digests: Vec<Sha256>,
    body: BodyStream,
    left: Option<u64>,
) -> BodyStream {
    if digests.is_empty() {
        return body;
    }
    let site = site.name().to_owned();
    let hash = Some(hash);
    let verified = VerifyingBody { body, digests, site, hash, left, held: None };
    Box::pin(stream::try_unfold(verified, |mut verified| async move {
        Ok(verified.next().await?.map(|piece| (piece, verified)))
    }))
}

/// Verifies the response to a `GET` that passes through, also if it is a range of all bytes.
pub fn verify_passed(
    site: &Site,
    policy: &RequestPolicy,
    response: OriginResponse,
) -> OriginResponse {
    let is_all = response.status == StatusCode::PARTIAL_CONTENT
        && parts::received_range(&response.headers, response.length)
            .is_some_and(|(range, total)| range == (0..total));
    let status = if is_all { StatusCode::OK } else { response.status };
    let digests = expected_digests(policy, status.as_u16(), &response.headers);
    OriginResponse { body: verified(site, digests, response.body, response.length), ..response }
}

impl Attempt {
    /// The digests that a whole body with this head must have.
    pub(super) fn list_digests(&self, head: &ObjectHead) -> Vec<Sha256> {
        if self.part().is_some() {
            Vec::new()
        } else {
            expected_digests(&self.policy, head.status, head)
        }
    }

    /// Wraps a whole body so that it fails before its end if it does not match the digests in the
    /// URL and the head.
    pub(crate) fn verified(&self, body: BodyStream, head: &ObjectHead) -> BodyStream {
        verified(&self.site, self.list_digests(head), body, head.length)
    }

    /// Wraps the bytes of a growing object from `start` on, so that they fail before their end if the
    /// whole object does not match its digests. Waits for missing bytes before `start`.
    pub(super) async fn verify_rest(
        &self,
        live: &Arc<Live>,
        start: u64,
        rest: BodyStream,
    ) -> Result<BodyStream, String> {
        let digests = self.list_digests(live.head());
        if digests.is_empty() {
            return Ok(rest);
        }
        let mut hash = Context::new(&SHA256);
        let mut beginning = stream_growing(Arc::clone(live), Some(0..start));
        while let Some(piece) = beginning.next().await {
            hash.update(&piece.map_err(|error| error.to_string())?);
        }
        let left = live.head().length.map(|length| length.saturating_sub(start));
        Ok(verified_after(hash, &self.site, digests, rest, left))
    }

    /// Hashes a growing object of known length as its chunks arrive, and releases the withheld chunk
    /// if the object matches its digests.
    pub(super) async fn verify_growing(
        &self,
        live: &Live,
        withheld: &watch::Sender<Option<WithheldChunk>>,
    ) -> Result<(), BodyError> {
        let digests = self.list_digests(live.head());
        if digests.is_empty() {
            return Ok(());
        }
        let count = live.chunk_count().unwrap_or(0);
        let batch_chunks = HASH_BATCH_BYTES.div_ceil(live.head().chunk_size);
        let position = live.begin_waiting(0);
        let mut hash = Context::new(&SHA256);
        let mut batch: Vec<Bytes> = Vec::new();
        let mut next = 0;
        while next < count || !batch.is_empty() {
            // A batch waits in memory for its last chunk.
            let may_batch = live.memory_budget().level().allows_batches();
            let chunks = next..count.min(next + if may_batch { batch_chunks } else { 1 });
            next = chunks.end;
            let hashing = tasks::blocking("digest", move || {
                batch.iter().for_each(|chunk| hash.update(chunk));
                hash
            });
            let reading = async {
                let mut read = Vec::new();
                for index in chunks {
                    position.advance(index);
                    read.push(read_when_arrived(live, withheld, index).await?);
                }
                Ok::<_, BodyError>(read)
            };
            let (hashed, read) = tokio::join!(hashing, reading);
            hash = hashed.map_err(BodyError::new)?;
            batch = read?;
            live.note_work();
        }
        check_digests(&digests, self.site.name(), hash)?;
        withheld.send_replace(None);
        Ok(())
    }
}

async fn read_when_arrived(
    live: &Live,
    withheld: &watch::Sender<Option<WithheldChunk>>,
    index: u32,
) -> Result<Bytes, BodyError> {
    let mut progress = live.watch();
    let mut offers = withheld.subscribe();
    while !live.has_chunk(index) {
        let offered =
            offers.borrow().as_ref().filter(|it| it.index == index).and_then(|it| it.data.clone());
        if let Some(data) = offered {
            return Ok(data);
        }
        if live.end().is_some() {
            return Err(BodyError::new("the object ended before it was verified"));
        }
        tokio::select! {
            _ = progress.changed() => {}
            _ = offers.changed() => {}
        }
    }
    live.read_chunk(index).await.map_err(BodyError::new)
}

impl VerifyingBody {
    async fn next(&mut self) -> Result<Option<Bytes>, BodyError> {
        loop {
            // If the length is known, verify at the last piece without waiting for the end of the
            // stream.
            let piece = match self.left {
                Some(0) if self.held.is_some() => None,
                _ => self.body.next().await.transpose()?,
            };
            let Some(piece) = piece else {
                let Some(hash) = self.hash.take() else { return Ok(None) };
                check_digests(&self.digests, &self.site, hash)?;
                return Ok(Some(self.held.take().unwrap_or_default()));
            };
            if piece.is_empty() {
                continue;
            }
            if let Some(hash) = &mut self.hash {
                hash.update(&piece);
            }
            self.left = self.left.map(|left| left.saturating_sub(piece.len() as u64));
            let before = self.held.replace(piece);
            if before.is_some() {
                return Ok(before);
            }
            if self.left.is_some_and(|left| left > 0) {
                return Ok(self.held.take());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use shoal_http::site::Sites;
    use shoal_http::upstream::classify;
    use shoal_proto::{Freshness, Header, Labels, ObjectKey};

    use super::*;
    use crate::Want;

    /// The SHA-256 of `hello`.
    const HELLO: &str = "2cf24dba5fb0a30e26e83b2ac5b9e29e1b161e5c1fa7425e73043362938b9824";

    #[tokio::test]
    async fn body_with_a_wrong_digest_fails_before_its_end() {
        let text = "name = \"a\"\nhosts = [\"*\"]\norigin = \"http://o.test\"\ndigests = true";
        let site = Sites::new(vec![toml::from_str(text).unwrap()]).unwrap().get("a").unwrap();
        let key = ObjectKey::new([1; 32]);
        let request = |target: &str| {
            let policy = classify(&site, target, &http::HeaderMap::new()).into();
            Attempt::without_origin(Want::new(
                Arc::clone(&site),
                policy,
                key,
                target.to_owned(),
                "a.test".to_owned(),
            ))
        };
        let head = |length, digest: &str| ObjectHead {
            key,
            site: "a".to_owned(),
            status: 200,
            headers: vec![Header {
                name: "docker-content-digest".to_owned(),
                value: digest.to_owned().into(),
            }],
            length,
            chunk_size: shoal_proto::limits::CHUNK_BYTES_MIN,
            freshness: Freshness::default(),
            fence_position: 0,
            labels: Labels::default(),
        };
        let digest = format!("sha256:{HELLO}");
        let by_url = (request(&format!("/v2/a/blobs/{digest}")), "");
        let by_header = (request("/v2/a/manifests/latest"), digest.as_str());
        for (pieces, length, is_valid) in [
            (&["hello"][..], Some(5), true),
            (&["hello"], None, true),
            (&["he", "", "l", "lo"], Some(5), true),
            (&["he", "l", "lo", ""], None, true),
            (&["hullo"], Some(5), false),
            (&["hullo"], None, false),
            (&["he", "llo", "!"], None, false),
            (&["he", "ll"], Some(4), false),
            (&[""], Some(0), false),
        ] {
            for (request, digest) in [&by_url, &by_header] {
                let piece = |text: &&'static str| Ok(Bytes::from_static(text.as_bytes()));
                let owned: Vec<_> = pieces.iter().map(piece).collect();
                let body: BodyStream = Box::pin(stream::iter(owned));
                let mut sent = 0;
                let mut failed = false;
                let mut verified = request.verified(body, &head(length, digest));
                while let Some(piece) = verified.next().await {
                    match piece {
                        Ok(piece) => sent += piece.len(),
                        Err(_) => failed = true,
                    }
                }
                let whole: usize = pieces.iter().map(|piece| piece.len()).sum();
                assert_eq!(failed, !is_valid, "{pieces:?} {length:?} {digest}");
                assert_eq!(sent == whole, is_valid || whole == 0, "{pieces:?} {length:?} {digest}");
            }
        }
    }
}
