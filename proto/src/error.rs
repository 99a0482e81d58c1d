//! Error kinds, which tell the caller how to react, and their encoding in a gRPC status.

use prost::Message;
use tonic::{Code, Status};

use crate::wire::v1;

/// How a caller should react to an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ErrorKind {
    /// Repeat the call later or at another member.
    Retry,
    /// The called member works, but has no capacity for the call now. Release 0.1 reads this as
    /// [`ErrorKind::Retry`].
    Busy,
    /// Call the member named in the error instead.
    Redirect,
    /// The request is invalid; repeating it does not help.
    Invalid,
    /// The requested item does not exist.
    NotFound,
    /// The caller is not who it claims to be, or lacks permission.
    Denied,
    /// Stored or received bytes do not match their hash.
    Corrupt,
    /// The called member is shutting down.
    Closed,
    /// An internal error in Shoal.
    Bug,
}

impl ErrorKind {
    const ALL: [(Self, &'static str, Code); 9] = [
        (Self::Retry, "retry", Code::Unavailable),
        (Self::Busy, "busy", Code::Unavailable),
        (Self::Redirect, "redirect", Code::FailedPrecondition),
        (Self::Invalid, "invalid", Code::InvalidArgument),
        (Self::NotFound, "not-found", Code::NotFound),
        (Self::Denied, "denied", Code::PermissionDenied),
        (Self::Corrupt, "corrupt", Code::DataLoss),
        (Self::Closed, "closed", Code::Aborted),
        (Self::Bug, "bug", Code::Internal),
    ];

    /// The stable name used on the wire and in metrics.
    pub fn name(self) -> &'static str {
        Self::ALL.iter().find(|(kind, ..)| *kind == self).map_or("bug", |(_, name, _)| name)
    }

    fn code(self) -> Code {
        Self::ALL.iter().find(|(kind, ..)| *kind == self).map_or(Code::Internal, |(.., c)| *c)
    }
}

/// An error returned by another member, or by the connection to it.
#[derive(Clone, Debug, thiserror::Error, PartialEq, Eq)]
#[error("{}: {message}", kind.name())]
pub struct RpcError {
    /// How to react.
    pub kind: ErrorKind,
    /// A human-readable description.
    pub message: String,
    /// The member to call instead, for [`ErrorKind::Redirect`]; empty if unknown.
    pub address: String,
    /// What the caller can do; empty if unknown. `message` ends with it too.
    pub remedy: Box<str>,
}

impl RpcError {
    /// Creates an error without an address.
    pub fn new(kind: ErrorKind, message: impl Into<String>) -> Self {
        Self { kind, message: message.into(), address: String::new(), remedy: Box::default() }
    }

    /// Adds a remedy. Logs and earlier releases read only the message, so it is appended there too.
    #[must_use]
    pub fn with_remedy(self, remedy: &str) -> Self {
        Self { message: format!("{}; {remedy}", self.message), remedy: remedy.into(), ..self }
    }

    /// The message without the remedy; `None` if the error has no remedy.
    pub fn problem(&self) -> Option<&str> {
        self.message.strip_suffix(&format!("; {}", self.remedy))
    }

    /// The call may succeed later or at another member.
    pub fn retry(message: impl ToString) -> Self {
        Self::new(ErrorKind::Retry, message.to_string())
    }

    /// Repeating the call does not help.
    pub fn invalid(message: impl ToString) -> Self {
        Self::new(ErrorKind::Invalid, message.to_string())
    }

    /// The caller has no permission, or does not belong here.
    pub fn denied(message: impl ToString) -> Self {
        Self::new(ErrorKind::Denied, message.to_string())
    }

    /// An internal error in Shoal.
    pub fn bug(message: impl ToString) -> Self {
        Self::new(ErrorKind::Bug, message.to_string())
    }

    /// Creates an error that sends the caller to `address`; empty if no member is known.
    pub fn redirect(message: impl Into<String>, address: impl Into<String>) -> Self {
        Self { address: address.into(), ..Self::new(ErrorKind::Redirect, message) }
    }
}

impl From<RpcError> for Status {
    fn from(error: RpcError) -> Self {
        let detail = v1::ErrorDetail {
            kind: error.kind.name().to_owned(),
            address: error.address,
            remedy: error.remedy.into(),
        };
        Status::with_details(error.kind.code(), error.message, detail.encode_to_vec().into())
    }
}

impl From<Status> for RpcError {
    fn from(status: Status) -> Self {
        let detail = v1::ErrorDetail::decode(status.details()).unwrap_or_default();
        let named = ErrorKind::ALL.iter().find(|(_, name, _)| *name == detail.kind);
        // A status without our detail comes from the transport: lost connection or missed deadline.
        let kind = named.map_or_else(|| kind_from_code(status.code()), |(kind, ..)| *kind);
        Self {
            kind,
            message: status.message().to_owned(),
            address: detail.address,
            remedy: detail.remedy.into(),
        }
    }
}

fn kind_from_code(code: Code) -> ErrorKind {
    match code {
        Code::InvalidArgument | Code::OutOfRange | Code::Unimplemented => ErrorKind::Invalid,
        Code::NotFound => ErrorKind::NotFound,
        Code::PermissionDenied | Code::Unauthenticated => ErrorKind::Denied,
        Code::DataLoss => ErrorKind::Corrupt,
        _ => ErrorKind::Retry,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_kind_survives_the_wire() {
        for (kind, ..) in ErrorKind::ALL {
            let sent = RpcError { kind, ..RpcError::redirect("why", "10.0.0.1:7400") };
            let sent = sent.with_remedy("wait; retry");
            assert_eq!(sent.problem(), Some("why"));
            assert_eq!(RpcError::from(Status::from(sent.clone())), sent);
        }
    }

    /// A member that does not know a kind's name uses the status code.
    #[test]
    fn earlier_releases_retry_a_busy_member() {
        let status = Status::from(RpcError::new(ErrorKind::Busy, "why"));
        assert_eq!(kind_from_code(status.code()), ErrorKind::Retry);
    }

    #[test]
    fn transport_error_is_retryable() {
        let lost = RpcError::from(Status::unknown("connection reset"));
        assert_eq!(lost.kind, ErrorKind::Retry);
    }
}
