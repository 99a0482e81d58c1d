//! A peer that sends wrong data.

use bytes::Bytes;
use futures::StreamExt;
use shoal_proto::limits::CHUNK_BYTES_MIN;
use shoal_proto::wire::v1;
use shoal_proto::wire::v1::peer_server::Peer;
use shoal_proto::{ChunkHash, Manifest, ObjectHead, ObjectKey};
use tonic::{Request, Response, Status};

use super::head;

/// What is wrong with a peer's data.
#[derive(Clone, Copy, Debug)]
pub(crate) enum PeerLie {
    /// One bit of every chunk is flipped.
    Flipped,
    /// Every chunk lacks its last byte.
    Truncated,
    /// Only half of the requested chunks are sent.
    Short,
    /// Nothing is sent, and the stream does not end.
    Late,
    /// The last requested chunk is sent first.
    Reordered,
    /// The first requested chunk is sent repeatedly.
    Endless,
    /// Chunks are sent that were not requested.
    Unasked,
    /// The peer claims to have all chunks, but has none.
    Gone,
}

/// A peer that sends wrong chunks of a body.
pub(super) struct Liar(pub(super) Bytes, pub(super) PeerLie);

impl Liar {
    pub(super) fn pieces(&self, wanted: &[u32]) -> Pieces {
        let size = CHUNK_BYTES_MIN as usize;
        let body = self.0.clone();
        let piece = move |index: u32| {
            let start = (index as usize * size).min(body.len());
            (index, body.slice(start..(start + size).min(body.len())))
        };
        let changed = |pieces: Vec<(u32, Bytes)>, change: fn(&mut Vec<u8>)| {
            let pieces = pieces.into_iter().map(move |(index, data)| {
                let mut data = data.to_vec();
                change(&mut data);
                (index, Bytes::from(data))
            });
            futures::stream::iter(pieces.collect::<Vec<_>>()).boxed()
        };
        let half = wanted.len() / 2;
        let right: Vec<_> = wanted.iter().map(|index| piece(*index)).collect();
        let pieces = match self.1 {
            PeerLie::Flipped => changed(right, |data| data[7] ^= 1),
            PeerLie::Truncated => changed(right, |data| data.truncate(data.len() - 1)),
            PeerLie::Short => changed(right.into_iter().take(half).collect(), |_| {}),
            PeerLie::Late => futures::stream::pending().boxed(),
            PeerLie::Reordered => changed(right.into_iter().rev().collect(), |_| {}),
            PeerLie::Endless => futures::stream::repeat(right[0].clone()).boxed(),
            PeerLie::Unasked => {
                let all = futures::stream::iter(0..u32::MAX).map(move |i| piece(i % 3));
                all.boxed()
            }
            PeerLie::Gone => changed(Vec::new(), |_| {}),
        };
        pieces.map(|(index, data)| Ok(v1::ChunkPiece { index, data })).boxed()
    }
}

type Pieces = futures::stream::BoxStream<'static, Result<v1::ChunkPiece, Status>>;
type Availability = futures::stream::BoxStream<'static, Result<v1::AvailabilityEvent, Status>>;
type Events = futures::stream::BoxStream<'static, Result<v1::FollowEvent, Status>>;

#[tonic::async_trait]
impl Peer for Liar {
    type GetChunksStream = Pieces;
    type AvailabilityStream = Availability;
    type FollowStream = Events;
    type LendStream = futures::stream::Pending<Result<v1::LendEvent, Status>>;

    async fn lend(
        &self,
        _: Request<v1::LendRequest>,
    ) -> Result<Response<Self::LendStream>, Status> {
        Ok(Response::new(futures::stream::pending()))
    }

    async fn ping(&self, _: Request<v1::PingRequest>) -> Result<Response<v1::PingReply>, Status> {
        Err(Status::unimplemented("ping"))
    }

    async fn get_manifest(
        &self,
        _: Request<v1::GetManifestRequest>,
    ) -> Result<Response<v1::GetManifestReply>, Status> {
        let other = ObjectHead { key: ObjectKey::new([6; 32]), ..head(Some(0)) };
        let manifest = Manifest::new(other, 0, Vec::new()).unwrap();
        let manifest = Some(v1::Manifest::from(&manifest));
        Ok(Response::new(v1::GetManifestReply { manifest, has_body: true, ..Default::default() }))
    }

    async fn get_chunks(
        &self,
        request: Request<v1::GetChunksRequest>,
    ) -> Result<Response<Pieces>, Status> {
        let ranges = request.into_inner().ranges;
        let wanted = ranges.into_iter().flat_map(|r| r.first..r.first + r.count);
        Ok(Response::new(self.pieces(&wanted.collect::<Vec<_>>())))
    }

    async fn await_chunk(
        &self,
        _: Request<v1::AwaitChunkRequest>,
    ) -> Result<Response<v1::AwaitChunkReply>, Status> {
        let hash = ChunkHash::from_chunk(b"truth").to_wire();
        Ok(Response::new(v1::AwaitChunkReply { hash, is_declined: false }))
    }

    async fn availability(
        &self,
        _: Request<v1::AvailabilityRequest>,
    ) -> Result<Response<Availability>, Status> {
        let all = v1::AvailabilityEvent { has: Vec::new(), all: true };
        Ok(Response::new(futures::stream::iter([Ok(all)]).boxed()))
    }

    async fn follow(&self, _: Request<v1::FollowRequest>) -> Result<Response<Events>, Status> {
        let lie = v1::FollowChunk {
            index: 0,
            hash: ChunkHash::from_chunk(b"truth").to_wire(),
            data: Bytes::from_static(b"lie"),
        };
        let event = match self.1 {
            PeerLie::Truncated => {
                let piece =
                    v1::FollowPiece { index: 0, offset: 0, hash: lie.hash, data: "trut".into() };
                v1::follow_event::Event::Piece(piece)
            }
            _ => v1::follow_event::Event::Chunk(lie),
        };
        let event = v1::FollowEvent { event: Some(event) };
        Ok(Response::new(futures::stream::iter([Ok(event)]).boxed()))
    }

    async fn take_copy(
        &self,
        _: Request<v1::TakeCopyRequest>,
    ) -> Result<Response<v1::TakeCopyReply>, Status> {
        Ok(Response::new(v1::TakeCopyReply { taken: false }))
    }

    async fn survey(
        &self,
        _: Request<v1::SurveyRequest>,
    ) -> Result<Response<v1::SurveyReply>, Status> {
        Err(Status::unimplemented("survey"))
    }

    async fn prefetch(
        &self,
        _: Request<v1::PrefetchRequest>,
    ) -> Result<Response<v1::PrefetchReply>, Status> {
        Ok(Response::new(v1::PrefetchReply::default()))
    }
}
