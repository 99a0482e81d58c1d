//! PURE. What a pin stores for a URL, and who may read it. The header of `cache-node/src/pins/mod.rs`
//! describes the whole life of a pin.
//!
//! | module | purpose |
//! |---|---|
//! | [`responses`] | the keys, the stored form and the readers of a pinned response |
//! | [`metadata`] | derives the responses that no pin can list, such as the 404 of a missing file |
//! | `hub`, `registry` | the metadata of models and of images |
//! | `protocol` | the trait that both implement |

mod hub;
pub mod metadata;
mod protocol;
pub(crate) mod registry;
pub mod responses;
