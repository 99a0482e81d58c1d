//! Applies the events of a follow stream to a transfer: hashes, other followers, and the bytes that
//! the filling node sends itself.

use bytes::Bytes;
use shoal_proto::ChunkHash;

use super::{GatherError, GatherRun};
use crate::follow::FillEvent;

impl GatherRun<'_> {
    pub(super) async fn on_control(&mut self, event: FillEvent) -> Result<(), GatherError> {
        match event {
            FillEvent::Head(_) => {}
            FillEvent::Piece(piece) => {
                if !self.live.add_piece(&piece) {
                    return Err(GatherError::OtherVersion);
                }
                // The fill makes progress, however long its chunk takes.
                self.set_known_chunks(self.known, false);
            }
            FillEvent::Chunk { index, hash, data } => self.on_announced(index, hash, data).await?,
            FillEvent::Members { others, .. } => self.update_others(others),
            FillEvent::Done(manifest) => {
                if !(0..self.known).all(|index| manifest.hash(index) == self.hash(index)) {
                    return Err(GatherError::OtherVersion);
                }
                let count = manifest.chunk_count();
                // A fill that ended before this node followed it has announced no hashes.
                for index in 0..count {
                    if !manifest.hash(index).is_some_and(|hash| self.live.announce(index, hash)) {
                        return Err(GatherError::OtherVersion);
                    }
                }
                self.manifest = Some(*manifest);
                self.set_known_chunks(count, true);
            }
            FillEvent::Failed(reason, message) => {
                return Err(GatherError::FillFailed(reason, message));
            }
        }
        Ok(())
    }

    /// Records a chunk's hash. The chunk is stored if it came with the hash or in pieces before it,
    /// and is requested otherwise.
    async fn on_announced(
        &mut self,
        index: u32,
        hash: ChunkHash,
        data: Bytes,
    ) -> Result<(), GatherError> {
        let is_same = self.live.hash(index).is_none_or(|stored| stored == hash);
        if !is_same || !self.live.announce(index, hash) {
            return Err(GatherError::OtherVersion);
        }
        let data = if data.is_empty() { self.live.join_pieces(index, hash) } else { Some(data) };
        if let Some(data) = data
            && !self.live.has_chunk(index)
        {
            self.live.put_chunk(index, data, hash).await?;
            if let Some(filler) = self.filler {
                self.live.sources().count_from_peer(filler);
            }
            self.swarm.mark_present(index);
        }
        // The filling node's own reports of its chunks are batched, and would delay the request. If
        // it took over the fill and lacks this chunk, it leaves the chunk out of its response.
        if let Some(filler) = self.filler {
            self.swarm.peer_has(filler, index, 1);
        }
        self.set_known_chunks(index + 1, false);
        Ok(())
    }
}
