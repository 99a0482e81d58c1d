//! The errors of calls to admin listeners, shared by `client` and `tls`.

use std::time::Duration;

/// Why a call failed.
#[derive(Clone, Debug, thiserror::Error, PartialEq, Eq)]
pub enum AdminClientError {
    /// Nothing listens there, or the connection failed.
    #[error("{0}")]
    Unreachable(String),
    /// The deadline has passed.
    #[error("no answer within {0:?}")]
    Deadline(Duration),
    /// The listener uses HTTPS, but the request used plain HTTP.
    #[error("it speaks HTTPS only; write https:// in its address")]
    NeedsTls,
    /// The listener uses plain HTTP, but the request used HTTPS.
    #[error("it speaks plain HTTP; write http:// in its address")]
    NoTls,
    /// Its certificate is not accepted.
    #[error("its certificate {0}; give the file of its CA with --admin-ca or SHOAL_ADMIN_CA")]
    Untrusted(&'static str),
    /// The CA for checking certificates cannot be used.
    #[error("the CA for admin listeners: {0}")]
    Authority(String),
    /// The response is not HTTP, or too long.
    #[error("invalid response from the admin listener: {0}")]
    InvalidResponse(String),
}
