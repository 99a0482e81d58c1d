//! Lanes: separate connections that carry chunks in Shoal's own frame format. In a transfer by
//! gRPC, most of the cost is caused by an additional copy on both sides and by HTTP/2's framing.
//! All other calls between peers use gRPC. So do chunks for older members and in clusters without
//! TLS, which takes 1.2 to 1.5 times the CPU time.
//!
//! A frame consists of a header of [`HEADER_BYTES`] and the data that it announces. Numbers are
//! big-endian.
//!
//! | kind | sender | number | index | length | data |
//! |---|---|---|---|---|---|
//! | 1 ask | caller | of the request, never reused | 0 | of the data | `GetChunksRequest` |
//! | 2 cancel | caller | of a request | 0 | 0 | |
//! | 3 chunk | holder | of a request | of the chunk | of the data | the chunk |
//! | 4 end | holder | of a request | 0 | 0 | |
//! | 5 refused | holder | of a request | 0 | of the data | `LaneRefusal` |
//!
//! The requests of a lane are answered in order, each with chunks and one end, or with one refusal.
//! Unavailable chunks are left out.
//!
//! | file | purpose |
//! |---|---|
//! | `frame` | PURE: format and limits of frames |
//! | `server` | the called side |
//! | `client` | the calling side, with several lanes per member |

mod client;
pub(super) mod frame;
mod server;
#[cfg(test)]
mod tests;

pub use client::Lanes;
pub use server::LaneService;

use std::io;
use std::time::Duration;

use bytes::{Buf, Bytes};
use shoal_base::trace::{KeyValue, Span, SpanKind, Trace, request_id};
use shoal_proto::limits::STREAM_IDLE_MS;
use tokio::io::{AsyncWrite, AsyncWriteExt};

use self::frame::Header;

/// Longest silence of the other side in the middle of a transfer.
const IDLE: Duration = Duration::from_millis(STREAM_IDLE_MS);

/// Begins the span of a request for chunks, on either side.
fn lane_span(trace: &Trace, kind: SpanKind, peer: &str) -> Span {
    trace.span("shoal.v1.Peer/GetChunks", kind, || {
        vec![
            KeyValue::new("rpc.system", "shoal-lane"),
            KeyValue::new("rpc.service", "shoal.v1.Peer"),
            KeyValue::new("rpc.method", "GetChunks"),
            KeyValue::new("shoal.peer", peer.to_owned()),
            request_id(trace),
        ]
    })
}

/// Writes a frame; fails if the other side accepts no data for too long.
pub(crate) async fn send(
    writer: &mut (impl AsyncWrite + Unpin),
    header: Header,
    rest: Bytes,
) -> io::Result<()> {
    let header = header.encode();
    let mut frame = Buf::chain(&header[..], rest);
    while frame.has_remaining() {
        if tokio::time::timeout(IDLE, writer.write_buf(&mut frame)).await?? == 0 {
            return Err(io::ErrorKind::WriteZero.into());
        }
    }
    tokio::time::timeout(IDLE, writer.flush()).await?
}
