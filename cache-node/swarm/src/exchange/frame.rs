//! The messages on a lane for objects. Each has a four-byte big-endian length prefix.
//!
//! Chunks are not copied into the message. Each follows it as another value of the field `object`, which
//! a Protocol Buffers decoder merges with the first.

use std::io::{self, IoSlice};

use bytes::{BufMut, Bytes, BytesMut};
use prost::Message;
use prost::encoding::{WireType, encode_key, encode_varint, encoded_len_varint, key_len};
use shoal_base::rpc::ReceiveWatermark;
use shoal_proto::wire::v1::{ExchangeReply, ExchangeRequest, SmallObject};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use super::MESSAGE_BYTES_MAX;

/// The number of the field `chunks` in a [`SmallObject`].
const CHUNKS_FIELD: u32 = 2;

/// A message that can contain an object.
pub(super) trait ExchangeMessage: Message {
    /// The number of the field `object`.
    const OBJECT_FIELD: u32;

    fn object_mut(&mut self) -> Option<&mut SmallObject>;
}

impl ExchangeMessage for ExchangeRequest {
    const OBJECT_FIELD: u32 = 3;

    fn object_mut(&mut self) -> Option<&mut SmallObject> {
        self.object.as_mut()
    }
}

impl ExchangeMessage for ExchangeReply {
    const OBJECT_FIELD: u32 = 1;

    fn object_mut(&mut self) -> Option<&mut SmallObject> {
        self.object.as_mut()
    }
}

/// The bytes before a chunk, which make it an object with only that chunk.
fn encode_chunk_prefix(object_field: u32, chunk: &[u8]) -> Bytes {
    let length = chunk.len() as u64;
    let prefix_bytes = key_len(CHUNKS_FIELD) + encoded_len_varint(length);
    let mut prefix = Vec::new();
    encode_key(object_field, WireType::LengthDelimited, &mut prefix);
    encode_varint(prefix_bytes as u64 + length, &mut prefix);
    encode_key(CHUNKS_FIELD, WireType::LengthDelimited, &mut prefix);
    encode_varint(length, &mut prefix);
    prefix.into()
}

/// Returns the pieces of a message's frame after its length, and leaves the message unchanged.
fn encode_pieces<M: ExchangeMessage>(message: &mut M) -> Vec<Bytes> {
    let chunks = message.object_mut().map(|it| std::mem::take(&mut it.chunks)).unwrap_or_default();
    let mut pieces = vec![message.encode_to_vec().into()];
    for chunk in &chunks {
        pieces.extend([encode_chunk_prefix(M::OBJECT_FIELD, chunk), chunk.clone()]);
    }
    if let Some(object) = message.object_mut() {
        object.chunks = chunks;
    }
    pieces
}

pub(super) async fn write_message(
    lane: &mut (impl AsyncWrite + Unpin),
    message: &mut impl ExchangeMessage,
) -> io::Result<()> {
    let pieces = encode_pieces(message);
    let length = (pieces.iter().map(Bytes::len).sum::<usize>() as u32).to_be_bytes();
    let mut slices = vec![IoSlice::new(&length)];
    slices.extend(pieces.iter().map(|piece| IoSlice::new(piece)));
    let mut rest = &mut slices[..];
    while !rest.is_empty() {
        match lane.write_vectored(rest).await? {
            0 => return Err(io::ErrorKind::WriteZero.into()),
            written => IoSlice::advance_slices(&mut rest, written),
        }
    }
    lane.flush().await
}

/// With a `watermark`, the reader is not woken for every packet of a long message.
pub(super) async fn read_message<M: Message + Default>(
    lane: &mut (impl AsyncRead + Unpin),
    watermark: Option<&ReceiveWatermark>,
) -> io::Result<M> {
    let length = lane.read_u32().await? as usize;
    if length > MESSAGE_BYTES_MAX {
        return Err(io::Error::new(
            io::ErrorKind::InvalidData,
            format!("a message of {length} bytes"),
        ));
    }
    let mut frame = BytesMut::with_capacity(length).limit(length);
    loop {
        if let Some(watermark) = watermark {
            watermark.set_expected_bytes(frame.remaining_mut());
        }
        if !frame.has_remaining_mut() {
            return Ok(M::decode(frame.into_inner().freeze())?);
        }
        if lane.read_buf(&mut frame).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn build_object(lengths: &[usize]) -> SmallObject {
        let chunks = (0..).zip(lengths).map(|(byte, length)| vec![byte; *length].into()).collect();
        SmallObject { chunks, checked_position: 7, ..SmallObject::default() }
    }

    /// Sends a message through a narrow pipe, so that writes end within its pieces.
    async fn assert_arrives<M>(message: M)
    where
        M: ExchangeMessage + Clone + Default + PartialEq + std::fmt::Debug,
    {
        let (mut near, mut far) = tokio::io::duplex(1_000);
        let mut sent = message.clone();
        let writing = write_message(&mut near, &mut sent);
        let ((), read) = tokio::try_join!(writing, read_message::<M>(&mut far, None)).unwrap();
        assert!(read == message && sent == message);
    }

    #[tokio::test]
    async fn a_decoder_gets_the_chunks_in_order() {
        let objects = [&[][..], &[1], &[127, 128, 126], &[262_144, 262_144, 16_383]];
        for object in objects.map(build_object).map(Some).into_iter().chain([None]) {
            let request = ExchangeRequest { object: object.clone(), ..Default::default() };
            assert_arrives(ExchangeRequest { node_id: 9, ..request }).await;
            assert_arrives(ExchangeReply { object, ..Default::default() }).await;
        }
    }

    #[tokio::test]
    async fn a_truncated_or_oversized_message_is_an_error() {
        let mut reply = ExchangeReply { object: Some(build_object(&[4])), ..Default::default() };
        let mut frame = Vec::new();
        write_message(&mut frame, &mut reply).await.unwrap();
        let read = async |mut bytes: &[u8]| {
            read_message::<ExchangeReply>(&mut bytes, None).await.map_err(|it| it.kind())
        };
        assert_eq!(read(&frame).await, Ok(reply));
        assert_eq!(read(&frame[..frame.len() - 1]).await, Err(io::ErrorKind::UnexpectedEof));
        assert_eq!(read(&[0xff; 4]).await, Err(io::ErrorKind::InvalidData));
    }
}
