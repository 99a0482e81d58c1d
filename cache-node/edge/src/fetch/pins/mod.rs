//! Captures the responses that a pin keeps, and serves them in place of the origin's. The header of
//! `cache-node/src/pins/mod.rs` describes the whole life of a pin, and defines the terms.
//!
//! | module | purpose |
//! |---|---|
//! | `capture` | turns the response to a URL into the objects of a pin. It is a client of the read path |
//! | `completion` | supplies the missing bytes of an ordinary copy from its pin |
//! | `responses` | finds and reads the pinned response to a request |
//! | `metadata` | derives responses that no pin can list, such as the 404 of a missing file |
//! | `guests` | whether clients without credentials may read a pin |
//! | `transfer` | gets pinned objects from other nodes |

pub(super) mod capture;
mod completion;
mod guests;
mod metadata;
pub(super) mod responses;
mod transfer;
