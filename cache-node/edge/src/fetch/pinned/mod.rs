//! Pinned content on the read path. [`shoal_http::rights::pinned`] describes the *answers* that
//! pins consist of; the node's keeper decides which nodes protect them.
//!
//! | module | purpose |
//! |---|---|
//! | `capture` | turns the response to a URL into an answer |
//! | `fallback` | serves answers when the origin fails or has deleted the content |
//! | `answers` | finds and reads the answer to a request |
//! | `notes` | derives answers that no pin can list, such as the 404 of a missing file |
//! | `readers` | decides who may read an answer |
//! | `guests` | finds out whether the origin shows pinned content to clients without credentials |
//! | `transfer` | gets pinned objects from other nodes |

mod answers;
mod capture;
mod fallback;
mod guests;
mod notes;
mod readers;
mod transfer;

pub use capture::CapturedRequest;
