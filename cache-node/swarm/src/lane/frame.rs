//! PURE. The format of frames and their limits.

use bytes::{Buf, BufMut};
use prost::Message;
use shoal_proto::RpcError;
use shoal_proto::limits::{CHUNK_BYTES_MAX, CHUNK_RANGES_MAX};
use tonic::{Code, Status};

/// Length of a header in bytes.
pub(crate) const HEADER_BYTES: usize = 16;
/// Longest request in bytes: ranges, a key, an id and a growth number.
const ASK_BYTES_MAX: u32 = 16 * CHUNK_RANGES_MAX as u32 + 1_024;
/// Longest refusal in bytes.
const REFUSED_BYTES_MAX: u32 = 8 * 1024;
/// Longest message of a refusal, in characters.
const MESSAGE_CHARS_MAX: usize = 1_024;

/// The kind of a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FrameKind {
    Ask,
    Cancel,
    Chunk,
    End,
    Refused,
}

impl FrameKind {
    const ALL: [(Self, u8, u32); 5] = [
        (Self::Ask, 1, ASK_BYTES_MAX),
        (Self::Cancel, 2, 0),
        (Self::Chunk, 3, CHUNK_BYTES_MAX),
        (Self::End, 4, 0),
        (Self::Refused, 5, REFUSED_BYTES_MAX),
    ];
}

/// A frame's header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Header {
    pub(crate) kind: FrameKind,
    pub(crate) number: u32,
    pub(crate) index: u32,
    pub(crate) length: u32,
}

/// An invalid header, or a frame at the wrong time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum BadFrame {
    #[error("a frame of kind {0}; expected 1 to 5")]
    Kind(u8),
    #[error("a frame of {length} bytes; expected at most {most}")]
    Length { length: u32, most: u32 },
    #[error("{0}")]
    Order(&'static str),
}

impl BadFrame {
    /// The status that is returned to the sender and counted.
    pub(crate) fn status(self) -> Status {
        match self {
            Self::Length { .. } => Status::out_of_range(self.to_string()),
            Self::Kind(_) | Self::Order(_) => Status::internal(self.to_string()),
        }
    }
}

impl Header {
    /// Creates the header of a frame without an index.
    pub(crate) fn new(kind: FrameKind, number: u32, length: usize) -> Self {
        Self { kind, number, index: 0, length: u32::try_from(length).unwrap_or(u32::MAX) }
    }

    pub(crate) fn encode(self) -> [u8; HEADER_BYTES] {
        let kind = FrameKind::ALL.iter().find(|(kind, ..)| *kind == self.kind);
        let mut bytes = [0; HEADER_BYTES];
        bytes[0] = kind.map_or(0, |(_, code, _)| *code);
        let mut numbers = &mut bytes[4..];
        [self.number, self.index, self.length].into_iter().for_each(|n| numbers.put_u32(n));
        bytes
    }

    /// Decodes a header, unless its kind or length is invalid.
    pub(crate) fn decode(bytes: [u8; HEADER_BYTES]) -> Result<Self, BadFrame> {
        let code = bytes[0];
        let mut numbers = &bytes[4..];
        let kind = FrameKind::ALL.iter().find(|(_, known, _)| *known == code);
        let (kind, _, most) = *kind.ok_or(BadFrame::Kind(code))?;
        let number = numbers.get_u32();
        let index = numbers.get_u32();
        let length = numbers.get_u32();
        if length > most {
            Err(BadFrame::Length { length, most })
        } else {
            Ok(Self { kind, number, index, length })
        }
    }
}

/// A refusal, with the fields of a gRPC status.
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct LaneRefusal {
    #[prost(int32, tag = "1")]
    code: i32,
    #[prost(string, tag = "2")]
    message: String,
    #[prost(bytes = "bytes", tag = "3")]
    details: bytes::Bytes,
}

impl From<&Status> for LaneRefusal {
    fn from(status: &Status) -> Self {
        let message = status.message().chars().take(MESSAGE_CHARS_MAX).collect();
        let details = bytes::Bytes::copy_from_slice(status.details());
        Self { code: status.code() as i32, message, details }
    }
}

impl From<LaneRefusal> for RpcError {
    fn from(refused: LaneRefusal) -> Self {
        let LaneRefusal { code, message, details } = refused;
        Status::with_details(Code::from_i32(code), message, details).into()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use shoal_proto::ErrorKind;

    use super::*;

    #[test]
    fn refusal_round_trips_as_the_same_error() {
        let sent = RpcError::new(ErrorKind::NotFound, "no such object here");
        let refused = LaneRefusal::from(&Status::from(sent.clone())).encode_to_vec();
        assert_eq!(RpcError::from(LaneRefusal::decode(&*refused).unwrap()), sent);
    }

    #[test]
    fn oversized_or_unknown_frame_is_rejected() {
        for (kind, _, most) in FrameKind::ALL {
            let header = Header { kind, number: 7, index: 9, length: most };
            assert_eq!(Header::decode(header.encode()), Ok(header));
            let longer = Header { length: most + 1, ..header }.encode();
            let refused = Header::decode(longer).unwrap_err();
            assert_eq!(refused.status().code(), Code::OutOfRange);
        }
        let unknown = Header::decode([9; HEADER_BYTES]).unwrap_err();
        assert_eq!((unknown, unknown.status().code()), (BadFrame::Kind(9), Code::Internal));
    }

    proptest! {
        #[test]
        fn arbitrary_bytes_are_a_bounded_frame_or_none(bytes in any::<[u8; HEADER_BYTES]>()) {
            if let Ok(header) = Header::decode(bytes) {
                prop_assert!(header.length <= CHUNK_BYTES_MAX);
            }
        }
    }
}
