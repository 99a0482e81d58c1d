//! Refused calls: all are counted, and the first per peer and kind is logged. Covers errors
//! returned by services, and calls that gRPC refuses before a service sees them.
//!
//! Invariants: kinds are a closed set; the memory of logged refusals is bounded
//! (`crate::refusals`); logs contain the error message but no other content of a request.

use std::fmt::Display;
use std::sync::Arc;

use shoal_proto::wire::v1;
use tonic::{Code, Status};

use crate::metrics::RefusalMetrics;
use crate::refusals::LoggedRefusals as Logged;
use crate::tls::{CertificateRefusal, TlsFiles};

/// Longest message that is logged, in characters.
const MESSAGE_CHARS_MAX: usize = 200;
/// tonic's message when the caller disconnected before sending its request, which is not an error.
const CALLER_DISCONNECTED: &str = "Missing request message.";

/// Why a call was refused, as in labels and logs; `None` for successes and for errors that are not the
/// caller's fault.
fn classify_refusal(status: &Status) -> Option<&'static str> {
    let ours = prost::Message::decode(status.details());
    let detail: v1::ErrorDetail = ours.unwrap_or_default();
    match (status.code(), detail.kind.is_empty()) {
        // The request breaks a rule or exceeds a limit.
        (Code::InvalidArgument, _) => Some("invalid"),
        // The caller is not who it claims to be, or lacks permission.
        (Code::PermissionDenied | Code::Unauthenticated, _) => Some("denied"),
        // Bytes in the request do not match their hash.
        (Code::DataLoss, _) => Some("corrupt"),
        // The request exceeds the largest message size.
        (Code::OutOfRange, _) => Some("oversized"),
        // The method does not exist.
        (Code::Unimplemented, _) => Some("unknown"),
        // Shoal's own errors have a kind; this one comes from gRPC, which could not decode the
        // message.
        (Code::Internal, true) if status.message() != CALLER_DISCONNECTED => Some("malformed"),
        _ => None,
    }
}

/// Counts and logs refused calls. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct RefusalRecorder {
    logged: Arc<Logged<Box<str>, &'static str>>,
    unsecured: Arc<Logged<Box<str>, CertificateRefusal>>,
    metrics: Option<RefusalMetrics>,
}

impl RefusalRecorder {
    /// Creates a recorder that counts in `metrics`.
    pub fn new(metrics: RefusalMetrics) -> Self {
        Self { metrics: Some(metrics), ..Self::default() }
    }

    /// Logs that a connection with `peer` failed because of a certificate.
    pub fn record_tls_failure(&self, peer: &str, refused: CertificateRefusal, files: &TlsFiles) {
        if self.unsecured.is_first(peer.into(), refused) {
            let why = refused.describe(files);
            tracing::warn!(peer, why, "cannot secure a connection with another member");
        }
    }

    /// Records the status of a call by `peer`, if it is a refusal.
    pub(super) fn record(&self, peer: &impl Display, method: &str, status: &Status) {
        let Some(kind) = classify_refusal(status) else { return };
        let peer = &*peer.to_string();
        if let Some(metrics) = &self.metrics {
            metrics.refused(kind).inc();
        }
        if self.logged.is_first(peer.into(), kind) {
            let why: String = status.message().chars().take(MESSAGE_CHARS_MAX).collect();
            tracing::warn!(
                peer,
                method,
                kind,
                why,
                "a call was refused; further ones are only counted"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use shoal_proto::{ErrorKind, RpcError};

    use super::*;

    #[test]
    fn only_errors_of_the_caller_count_as_refusals() {
        let refusal_kind = |kind| classify_refusal(&RpcError::new(kind, "why").into());
        assert_eq!(refusal_kind(ErrorKind::Invalid), Some("invalid"));
        assert_eq!(refusal_kind(ErrorKind::Denied), Some("denied"));
        assert_eq!(refusal_kind(ErrorKind::Corrupt), Some("corrupt"));
        for kind in [
            ErrorKind::Retry,
            ErrorKind::Redirect,
            ErrorKind::NotFound,
            ErrorKind::Closed,
            ErrorKind::Bug,
        ] {
            assert_eq!(refusal_kind(kind), None, "{kind:?}");
        }
        assert_eq!(classify_refusal(&Status::internal("cannot decode")), Some("malformed"));
        assert_eq!(classify_refusal(&Status::internal(CALLER_DISCONNECTED)), None);
        assert_eq!(classify_refusal(&Status::out_of_range("too large")), Some("oversized"));
        assert_eq!(classify_refusal(&Status::unimplemented("")), Some("unknown"));
        assert_eq!(classify_refusal(&Status::ok("")), None);
    }
}
