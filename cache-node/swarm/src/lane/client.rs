//! The calling side of lanes: a member's first lane is opened on first use, and further ones while all
//! are busy, since one lane uses one core per side. A slow peer gets few requests, and thus one lane.
//!
//! Members without lanes are
//! called by gRPC. After some time a lane is tried again, since the member may have been upgraded.
//!
//! Invariants: a lane reads only what was requested, with bounded frames, and is closed after the
//! first unexpected byte or a long silence. Received data is not verified here.

use std::collections::{BTreeMap, HashMap};
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use bytes::{BufMut, Bytes};
use futures::stream::{self, BoxStream, StreamExt};
use parking_lot::Mutex;
use prost::Message;
use shoal_base::clock;
use shoal_base::membership::Member;
use shoal_base::memory::MemoryBudget;
use shoal_base::rpc::{LaneConnector, LaneEnd, ReceiveWatermark};
use shoal_base::tasks::Tasks;
use shoal_base::tls::Security;
use shoal_base::trace::{self, Span, SpanKind};
use shoal_proto::wire::v1;
use shoal_proto::{ErrorKind, RpcError};
use shoal_store::ChunkBuffer;
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::sync::mpsc;

use super::frame::{BadFrame, FrameKind, HEADER_BYTES, Header, LaneRefusal};
use super::{IDLE, lane_span, send};
use crate::limits::{CHUNK_LANES_PER_MEMBER, has_fixed_limits};

/// How long a member without lanes is called by gRPC only, in seconds.
const GRPC_ONLY_S: u64 = 60;
/// A lane is busy while it expects this many chunks.
const BUSY_CHUNKS: u32 = 4;
/// Most open requests per lane.
const OPEN_MAX: usize = 64;
/// Most received chunks of one request that wait for the caller.
const CHUNKS_WAITING_MAX: usize = 8;
/// Most members whose lanes are kept; the map is cleared when it is full.
const LANES_MAX: usize = 8_192;

/// A chunk, or `None` at the end of the request.
type LanePiece = Result<Option<(u32, Bytes)>, RpcError>;
/// A frame to be sent.
type Frame = (Header, Bytes);

/// Lanes to other members. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Lanes {
    calling: LaneConnector,
    tasks: Tasks,
    budget: MemoryBudget,
    by_member: Arc<Mutex<HashMap<(String, String), LaneSlot>>>,
}

/// A member's lanes. Locked while one is opened.
type LaneSlot = Arc<tokio::sync::Mutex<LaneState>>;

#[derive(Debug, Default)]
struct LaneState {
    open: Vec<OpenLane>,
    grpc_only_since: Option<Instant>,
}

/// A lane that was opened.
#[derive(Clone, Debug)]
struct OpenLane {
    frames: mpsc::Sender<Frame>,
    next: Arc<AtomicU32>,
    requests: Requests,
}

impl OpenLane {
    fn count_expected_chunks(&self) -> u32 {
        self.requests.lock().values().map(|request| request.left).sum()
    }
}

/// Requests that have not ended.
type Requests = Arc<Mutex<BTreeMap<u32, PendingRequest>>>;

#[derive(Debug)]
struct PendingRequest {
    /// Number of chunks that may still arrive.
    left: u32,
    to: mpsc::Sender<LanePiece>,
}

impl Lanes {
    /// Creates an empty set of lanes, whose tasks belong to `tasks`; `None` for plain text, which
    /// has no lanes.
    pub fn new(security: &Security, tasks: Tasks, budget: MemoryBudget) -> Option<Self> {
        Some(Self {
            calling: LaneConnector::new(security)?,
            tasks,
            budget,
            by_member: Arc::default(),
        })
    }

    /// Requests chunks; `None` if the member must be called by gRPC.
    ///
    /// # Errors
    /// When the member does not answer. Later failures are reported on the stream.
    pub(crate) async fn request_chunks(
        &self,
        peer: &Member,
        request: &v1::GetChunksRequest,
        chunks: &[u32],
    ) -> Result<Option<BoxStream<'static, Result<(u32, Bytes), RpcError>>>, RpcError> {
        let Some(lane) = self.lane(peer).await? else { return Ok(None) };
        let refuse = |why: String| RpcError::new(ErrorKind::Retry, format!("{}: {why}", peer.name));
        let (to, received) = mpsc::channel(chunks.len().clamp(1, CHUNKS_WAITING_MAX));
        let left = u32::try_from(chunks.len()).unwrap_or(u32::MAX);
        let number = lane.next.fetch_add(1, Ordering::Relaxed);
        {
            let mut requests = lane.requests.lock();
            if requests.len() >= OPEN_MAX || requests.contains_key(&number) {
                return Err(refuse(format!("{OPEN_MAX} requests are open")));
            }
            requests.insert(number, PendingRequest { left, to });
        }
        let span = trace::current().map(|trace| lane_span(&trace, SpanKind::Client, &peer.name));
        let trace = span.as_ref().map(|span| {
            let (request_id, traceparent, tracestate) = span.trace().to_strings();
            v1::TraceContext { request_id, traceparent, tracestate }
        });
        let request = v1::GetChunksRequest { trace, ..request.clone() }.encode_to_vec();
        let header = Header::new(FrameKind::Ask, number, request.len());
        if lane.frames.send((header, request.into())).await.is_err() {
            lane.requests.lock().remove(&number);
            return Err(refuse("the lane has just ended".to_owned()));
        }
        let request = LaneRequest { received, number, frames: lane.frames, ended: false, span };
        Ok(Some(stream::unfold(Some(request), next_piece).boxed()))
    }

    async fn lane(&self, peer: &Member) -> Result<Option<OpenLane>, RpcError> {
        let place = self.lane_slot(peer);
        let mut state = place.lock().await;
        if state.grpc_only_since.is_some_and(|since| clock::since(since).as_secs() < GRPC_ONLY_S) {
            return Ok(None);
        }
        state.open.retain(|lane| !lane.frames.is_closed());
        let free = state.open.iter().find(|lane| lane.count_expected_chunks() < BUSY_CHUNKS);
        let best = free
            .or_else(|| state.open.iter().min_by_key(|lane| lane.count_expected_chunks()))
            .cloned();
        let lanes_max = if has_fixed_limits(peer) {
            CHUNK_LANES_PER_MEMBER.least
        } else {
            CHUNK_LANES_PER_MEMBER.current(&self.budget)
        };
        if free.is_some() || state.open.len() >= lanes_max {
            return Ok(best);
        }
        let end = match self.calling.connect(&peer.cluster_address, &peer.name).await {
            Ok(Some(end)) => end,
            Ok(None) => {
                state.grpc_only_since = Some(clock::monotonic());
                return Ok(None);
            }
            Err(error) => return best.map(Some).ok_or(error),
        };
        let (frames, to_send) = mpsc::channel(OPEN_MAX);
        let requests = Requests::default();
        let open =
            OpenLane { frames, next: Arc::new(AtomicU32::new(1)), requests: requests.clone() };
        self.tasks.spawn_until_stopped("lane", drive(end, to_send, requests));
        state.open.push(open.clone());
        Ok(Some(open))
    }

    fn lane_slot(&self, peer: &Member) -> LaneSlot {
        let at = (peer.cluster_address.clone(), peer.name.clone());
        let mut places = self.by_member.lock();
        if places.len() >= LANES_MAX && !places.contains_key(&at) {
            places.clear();
        }
        places.entry(at).or_default().clone()
    }
}

/// The receiving end of a request, which is cancelled if this is dropped early.
struct LaneRequest {
    received: mpsc::Receiver<LanePiece>,
    number: u32,
    frames: mpsc::Sender<Frame>,
    ended: bool,
    /// The span ends together with the request.
    span: Option<Span>,
}

impl Drop for LaneRequest {
    fn drop(&mut self) {
        if !self.ended {
            // If the queue is full, the peer sends a few unnecessary chunks.
            let _ = self
                .frames
                .try_send((Header::new(FrameKind::Cancel, self.number, 0), Bytes::new()));
        }
    }
}

/// The next chunk of a request, and what remains of the request.
async fn next_piece(
    request: Option<LaneRequest>,
) -> Option<(Result<(u32, Bytes), RpcError>, Option<LaneRequest>)> {
    let mut request = request?;
    let lost = || Err(RpcError::new(ErrorKind::Retry, "the lane was lost"));
    let piece = request.received.recv().await;
    request.ended = matches!(piece, Some(Ok(None) | Err(_)));
    match piece.unwrap_or_else(lost) {
        Ok(chunk) => Some((Ok(chunk?), Some(request))),
        Err(error) => {
            if let Some(span) = request.span.as_mut()
                && request.ended
            {
                span.fail(error.message.clone());
            }
            Some((Err(error), None))
        }
    }
}

/// Serves a lane until it ends, and reports the reason to all open requests.
async fn drive(end: LaneEnd, mut to_send: mpsc::Receiver<Frame>, requests: Requests) {
    let watermark = ReceiveWatermark::new(&end);
    let (mut reader, mut writer) = tokio::io::split(end);
    let reading = async {
        loop {
            if let Err(error) = read_frame(&mut reader, &watermark, &requests).await {
                return error;
            }
        }
    };
    let writing = async {
        while let Some((header, data)) = to_send.recv().await {
            if let Err(error) = send(&mut writer, header, data).await {
                return lost(error);
            }
        }
        RpcError::new(ErrorKind::Retry, "the lane is no longer used")
    };
    let error = tokio::select! { error = reading => error, error = writing => error };
    // Closed first: a request that is added after the loop below would never get an answer.
    to_send.close();
    for waiting in std::mem::take(&mut *requests.lock()).into_values() {
        // If the channel is full, the caller notices the end after it has taken the chunks.
        let _ = waiting.to.try_send(Err(error.clone()));
    }
}

impl From<BadFrame> for RpcError {
    fn from(bad: BadFrame) -> Self {
        Self::new(ErrorKind::Corrupt, bad.to_string())
    }
}

async fn read_frame(
    reader: &mut (impl AsyncRead + Unpin),
    watermark: &ReceiveWatermark,
    requests: &Requests,
) -> Result<(), RpcError> {
    let header = read_header(reader, requests, IDLE).await.map_err(lost)?;
    let Header { kind, number, index, length } = Header::decode(header)?;
    // Sending fails if the caller has cancelled the request.
    match kind {
        FrameKind::Chunk => {
            let to = requests.lock().get_mut(&number).and_then(|waiting| {
                waiting.left = waiting.left.checked_sub(1)?;
                Some(waiting.to.clone())
            });
            let to = to.ok_or(BadFrame::Order("a chunk that was not requested"))?;
            let data = read_bytes(reader, watermark, length).await.map_err(lost)?;
            let _ = to.send(Ok(Some((index, data)))).await;
        }
        FrameKind::End | FrameKind::Refused => {
            let refused = read_bytes(reader, watermark, length).await.map_err(lost)?;
            let ended = match kind {
                FrameKind::End => Ok(None),
                _ => match LaneRefusal::decode(refused) {
                    Ok(refused) => Err(refused.into()),
                    Err(_) => return Err(BadFrame::Order("an unreadable refusal").into()),
                },
            };
            let request = requests.lock().remove(&number);
            let request = request.ok_or(BadFrame::Order("the end of an unknown request"))?;
            let _ = request.to.send(ended).await;
        }
        FrameKind::Ask | FrameKind::Cancel => {
            return Err(BadFrame::Order("a frame that only callers send").into());
        }
    }
    Ok(())
}

/// Reads the next header, or fails after a silence of `idle`. If a request is open by then, it may
/// have just been sent, and gets the same time again.
async fn read_header(
    reader: &mut (impl AsyncRead + Unpin),
    requests: &Requests,
    idle: Duration,
) -> io::Result<[u8; HEADER_BYTES]> {
    let mut header = [0; HEADER_BYTES];
    {
        let mut reading = std::pin::pin!(reader.read_exact(&mut header));
        let mut read = tokio::time::timeout(idle, &mut reading).await;
        if read.is_err() && !requests.lock().is_empty() {
            read = tokio::time::timeout(idle, &mut reading).await;
        }
        read??;
    }
    Ok(header)
}

/// Reads exactly `length` bytes into their final buffer.
async fn read_bytes(
    reader: &mut (impl AsyncRead + Unpin),
    watermark: &ReceiveWatermark,
    length: u32,
) -> io::Result<Bytes> {
    let length = length as usize;
    let mut bytes = ChunkBuffer::with_capacity(length);
    while bytes.len() < length {
        let missing = length - bytes.len();
        let mut rest = (&mut *bytes).limit(missing);
        watermark.set_expected_bytes(missing);
        if tokio::time::timeout(IDLE, reader.read_buf(&mut rest)).await?? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    watermark.set_expected_bytes(0);
    Ok(bytes.freeze())
}

fn lost(error: io::Error) -> RpcError {
    RpcError::new(ErrorKind::Retry, format!("the lane was lost: {error}"))
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use tokio::io::AsyncWriteExt;

    use super::*;

    #[tokio::test]
    async fn silence_before_a_request_does_not_end_the_lane() {
        let idle = Duration::from_millis(10);
        for has_request in [false, true] {
            let (mut reader, mut writer) = tokio::io::duplex(HEADER_BYTES);
            let requests = Requests::default();
            let mut reading = Box::pin(read_header(&mut reader, &requests, idle));
            assert!((&mut reading).now_or_never().is_none());
            tokio::time::sleep(2 * idle).await;
            if has_request {
                requests.lock().insert(1, PendingRequest { left: 1, to: mpsc::channel(1).0 });
            }
            assert_eq!((&mut reading).now_or_never().is_none(), has_request);
            if has_request {
                writer.write_all(&[7; HEADER_BYTES]).await.unwrap();
                assert_eq!(reading.await.unwrap(), [7; HEADER_BYTES]);
            }
        }
    }
}
