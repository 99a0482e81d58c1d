//! Serves pinned content in place of the origin. The header of `cache-node/src/pins/mod.rs` describes
//! the whole life of a pin.
//!
//! | module | purpose |
//! |---|---|
//! | `completion` | completes an ordinary copy from its pin |
//! | `responses` | finds and reads the pinned response to a request |
//! | `metadata` | derives responses that no pin can list, such as the 404 of a missing file |
//! | `doubts` | suspends public fallbacks while a slow origin's refusal is checked |
//! | `guests` | what pins know about clients without credentials |
//! | `transfer` | gets pinned objects from other nodes |

mod completion;
pub(super) mod doubts;
pub(super) mod guests;
mod metadata;
pub(super) mod responses;
mod transfer;
