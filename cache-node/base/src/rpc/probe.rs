//! Finds out whether certificates are the reason why a member cannot be called. gRPC errors do not
//! show this, since the refusal arrives after the client's side of the handshake (RFC 8446,
//! 4.4.2.4).

use std::time::Duration;

use rustls_pki_types::ServerName;
use shoal_proto::limits::CONNECT_DEADLINE_MS;
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;

use crate::tls::{CertificateRefusal, HTTP2, MEMBER_NAME, MemberIdentity};

/// Why this member and the one at `address` refuse each other's certificates; `None` if they do
/// not, or if there is no answer.
pub async fn probe_certificate_refusal(
    member: &MemberIdentity,
    address: &str,
) -> Option<CertificateRefusal> {
    let expected = ServerName::try_from(MEMBER_NAME).ok()?;
    let handshake = async {
        let socket = TcpStream::connect(address).await?;
        let mut stream = member.connector(&[HTTP2]).connect(expected, socket).await?;
        // A server that refuses the certificate sends an alert; any other result means success.
        stream.read(&mut [0]).await.map(|_| ())
    };
    let done = tokio::time::timeout(Duration::from_millis(CONNECT_DEADLINE_MS), handshake).await;
    done.ok()?.err().and_then(|error| CertificateRefusal::find(&error))
}
