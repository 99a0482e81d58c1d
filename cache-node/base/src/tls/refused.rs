//! PURE. Explains why a TLS handshake failed: which side refused the other's certificate, and why.
//! The other side's reason is known from its alert (RFC 8446, section 6.2).

use std::error::Error;
use std::io;

use rustls::{AlertDescription, CertificateError, InvalidMessage};

use super::TlsFiles;

/// The remedy when only one side uses TLS.
const PLAIN_REMEDY: &str = "cluster.insecure has to be the same everywhere";

/// Why a certificate was refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum CertificateFault {
    /// The refusing side does not trust its CA.
    Authority,
    /// It has expired or is not valid yet.
    Dates,
    /// It does not have the expected name.
    Name,
    /// It was not issued for this side of a connection.
    Purpose,
    /// No certificate was sent.
    Missing,
    /// The other side does not use TLS.
    PlainText,
    /// Any other reason.
    Other,
}

/// A refused certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct CertificateRefusal {
    /// True if the other side refused our certificate, false if we refused theirs.
    pub is_ours: bool,
    /// Why it was refused.
    pub reason: CertificateFault,
}

impl CertificateFault {
    /// Describes the reason, following the words "the certificate".
    pub fn description(self) -> &'static str {
        self.explain().0
    }

    /// The description and the remedy.
    fn explain(self) -> (&'static str, &'static str) {
        match self {
            Self::Authority => (
                "was issued by an unknown authority",
                "all members need certificates of one authority, and its file as cluster.tls.ca",
            ),
            Self::Dates => {
                ("has expired or is not valid yet", "issue it again, or correct the clocks")
            }
            Self::Name => (
                "does not have the expected name, or is damaged",
                "issue it with the names member.shoal.internal and NAME.node.shoal.internal, where \
                 NAME is node.name",
            ),
            Self::Purpose => (
                "was not issued for this side of a connection",
                "issue it for servers and clients both",
            ),
            Self::Missing => ("is missing", PLAIN_REMEDY),
            Self::PlainText => ("is not used: the other side speaks plain text", PLAIN_REMEDY),
            Self::Other => ("is not accepted", "issue it again"),
        }
    }

    pub(super) fn from_error(error: &CertificateError) -> Self {
        use CertificateError as Of;
        match error {
            Of::UnknownIssuer | Of::BadSignature => Self::Authority,
            Of::Expired | Of::ExpiredContext { .. } => Self::Dates,
            Of::NotValidYet | Of::NotValidYetContext { .. } => Self::Dates,
            Of::NotValidForName | Of::NotValidForNameContext { .. } => Self::Name,
            Of::InvalidPurpose | Of::InvalidPurposeContext { .. } => Self::Purpose,
            _ => Self::Other,
        }
    }

    /// `None` for alerts that are not about certificates.
    fn from_alert(alert: AlertDescription) -> Option<Self> {
        match alert {
            AlertDescription::UnknownCA | AlertDescription::DecryptError => Some(Self::Authority),
            AlertDescription::CertificateExpired => Some(Self::Dates),
            AlertDescription::BadCertificate => Some(Self::Name),
            AlertDescription::UnsupportedCertificate => Some(Self::Purpose),
            AlertDescription::CertificateRequired => Some(Self::Missing),
            AlertDescription::CertificateRevoked
            | AlertDescription::CertificateUnknown
            | AlertDescription::AccessDenied => Some(Self::Other),
            _ => None,
        }
    }
}

impl CertificateRefusal {
    /// Describes the failure with the files to check and the remedy.
    pub fn describe(self, files: &TlsFiles) -> String {
        let cert = files.cert.display();
        let ca = files.ca.display();
        let (words, remedy) = self.reason.explain();
        if self.is_ours {
            format!("cluster.tls.cert {cert} is refused there: the certificate {words}; {remedy}")
        } else {
            format!(
                "refused here, by cluster.tls.ca {ca}: the other side's certificate {words}; {remedy}"
            )
        }
    }

    /// Finds the refusal behind a failed connection, if there is one.
    pub fn find(error: &(dyn Error + 'static)) -> Option<Self> {
        let mut next = Some(error);
        while let Some(error) = next {
            if let Some(error) = error.downcast_ref::<rustls::Error>() {
                return Self::from_error(error);
            }
            // The error inside an `io::Error` is not returned by `source`.
            let wrapped = error.downcast_ref::<io::Error>().and_then(io::Error::get_ref);
            next =
                wrapped.map(|wrapped| wrapped as &(dyn Error + 'static)).or_else(|| error.source());
        }
        None
    }

    fn from_error(error: &rustls::Error) -> Option<Self> {
        let theirs = |reason| Some(Self { is_ours: false, reason });
        match error {
            rustls::Error::InvalidCertificate(error) => theirs(CertificateFault::from_error(error)),
            rustls::Error::NoCertificatesPresented => theirs(CertificateFault::Missing),
            rustls::Error::InvalidMessage(InvalidMessage::InvalidContentType) => {
                theirs(CertificateFault::PlainText)
            }
            rustls::Error::AlertReceived(alert) => {
                CertificateFault::from_alert(*alert).map(|reason| Self { is_ours: true, reason })
            }
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_is_found_behind_other_errors() {
        let alert = rustls::Error::AlertReceived(AlertDescription::UnknownCA);
        let wrapped = io::Error::other(io::Error::new(io::ErrorKind::InvalidData, alert));
        let refused = CertificateRefusal { is_ours: true, reason: CertificateFault::Authority };
        assert_eq!(CertificateRefusal::find(&wrapped), Some(refused));
        let expired = rustls::Error::InvalidCertificate(CertificateError::Expired);
        let refused = CertificateRefusal { is_ours: false, reason: CertificateFault::Dates };
        assert_eq!(CertificateRefusal::find(&expired), Some(refused));
        assert_eq!(CertificateRefusal::find(&io::Error::other("gone")), None);
        let closed = rustls::Error::AlertReceived(AlertDescription::CloseNotify);
        assert_eq!(CertificateRefusal::find(&closed), None);
    }
}
