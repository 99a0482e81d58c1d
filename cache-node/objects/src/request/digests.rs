//! PURE. The digests that a response must have. `sources/verify.rs` hashes the bodies.

use aws_lc_rs::digest::{Context, SHA256};
use data_encoding::HEXLOWER;
use shoal_http::message::digest::{self, Sha256};
use shoal_http::message::hop::HeaderLookup;
use shoal_http::upstream::RequestPolicy;
use shoal_message::{BodyError, OriginError, OriginResponse};

use super::want::Want;

/// The digests that the whole body of such a response must have.
pub(crate) fn expected_digests(
    policy: &RequestPolicy,
    status: u16,
    head: &impl HeaderLookup,
) -> Vec<Sha256> {
    if status != 200 || !policy.verifies_headers {
        return Vec::new();
    }
    let named = if digest::is_encoded(head) { None } else { policy.digest };
    named.into_iter().chain(digest::stated(head)).collect()
}

/// Compares the hash of a whole body with its digests.
pub(crate) fn check_digests(
    digests: &[Sha256],
    site: &str,
    hash: Context,
) -> Result<(), BodyError> {
    let found = hash.finish();
    let Some(expected) = digests.iter().find(|digest| found.as_ref() != *digest) else {
        return Ok(());
    };
    let found = HEXLOWER.encode(found.as_ref());
    tracing::warn!(
        site,
        expected = HEXLOWER.encode(expected),
        found,
        "the origin's body does not match the SHA-256 digest in its URL or headers; nothing is stored"
    );
    Err(BodyError::WrongDigest(*expected))
}

impl Want {
    /// Whether content with these headers must be verified, and so be stored whole.
    pub fn has_digest(&self, head: &impl HeaderLookup) -> bool {
        !expected_digests(&self.policy, 200, head).is_empty()
    }

    /// Verifies an empty body at once: its head alone would be a complete response.
    pub fn verify_if_empty(&self, response: &OriginResponse) -> Result<(), OriginError> {
        if response.length != Some(0) {
            return Ok(());
        }
        let digests = expected_digests(&self.policy, response.status.as_u16(), &response.headers);
        check_digests(&digests, self.site.name(), Context::new(&SHA256)).map_err(|error| {
            OriginError::Malformed { origin: self.site.origin(), reason: error.to_string() }
        })
    }
}
