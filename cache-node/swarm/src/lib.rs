//! The exchange of chunks between nodes: fetching from holders, following fills, and serving other
//! nodes. This crate does not know origins, home nodes or HTTP.
//!
//! | file | purpose |
//! |---|---|
//! | `scheduler` | PURE: selects which chunk to request from which peer |
//! | `gather` | executes the session of a swarm |
//! | `client` | calls peers and verifies their data |
//! | `pace` | PURE: decides when peers are too slow |
//! | `skew` | converts a peer's times to this node's clock |
//! | `server` | serves peers |
//! | `lane` | chunks in our own frames, if both sides support them |
//! | `slots`, `upload_limit` | limit the number and the rate of uploads |
//! | `limits` | how many lanes and uploads the machine allows |
//! | `follow`, `availability` | the event streams between the members of a swarm |
//! | `message_memory` | the memory for bodies inside messages |
//! | `produce` | streams that are written as ordinary code |
//! | `source` | the object from which chunks are served |
//! | `held` | the objects that running transfers read, also after a purge |
//! | `members` | the nodes that fetch the same object |
//! | `loans` | objects that a node reads without storing them |
//! | `live` | a growing object with one writer and many readers |
//! | `registry` | this node's running fills and transfers |
//! | `copy_request` | a request to take a copy, and its priority |
//! | `promised` | the room for copies that were accepted but have not begun |
//! | `sealed` | encrypts the origin request for copies |

mod availability;
mod client;
mod copy_request;
mod exchange;
mod follow;
mod gather;
mod held;
mod lane;
mod limits;
mod live;
mod loans;
mod members;
mod message_memory;
mod pace;
mod produce;
mod promised;
mod registry;
mod scheduler;
mod sealed;
mod server;
mod skew;
mod slots;
mod source;
mod survey;
mod upload_limit;

pub use client::{ChunkTarget, InlineBody, Peers};
pub use copy_request::{CopyRequest, decode_priority, encode_priority};
pub use exchange::{ExchangeClient, ExchangeService, ObjectOwner, SmallObject};
pub use follow::{FOLLOWED_WHOLE_CHUNKS, FillEvent, FollowOptions};
pub use gather::{FillEventStream, GatherError, Gatherer};
pub use lane::{LaneService, Lanes};
pub use live::{BodyWriter, FillPiece, Live, LiveEnd, LiveProgress, ReaderGuard};
pub use loans::{LentObjects, Loan};
pub use members::{Follower, OtherFollowers};
pub use message_memory::MessageMemory;
pub use pace::Pace;
pub use promised::{CopyRoom, PromisedRoom};
pub use registry::{FillEntry, FillState, Fills};
pub use sealed::{CopySource, Sealer, SourcePart};
pub use server::{CopyQueues, PeerService, PrefetchJob};

/// Whether `bytes` begin with a valid frame header; for fuzzing.
pub fn is_frame(bytes: &[u8]) -> bool {
    let header = bytes.first_chunk().and_then(|head| lane::frame::Header::decode(*head).ok());
    header.is_some_and(|header| lane::frame::Header::decode(header.encode()) == Ok(header))
}

#[cfg(test)]
mod tests;
