//! Pinned content on the read path. [`shoal_http::rights::pinned`] describes the *answers* that
//! pins consist of; the node's keeper decides which nodes protect them.
//!
//! | module | purpose |
//! |---|---|
//! | `completion` | completes an ordinary copy from its pin |
//! | `answers` | finds and reads the answer to a request |
//! | `notes` | derives answers that no pin can list, such as the 404 of a missing file |
//! | `doubts` | suspends public fallbacks while a slow origin's refusal is checked |
//! | `guests` | what pins know about clients without credentials |
//! | `transfer` | gets pinned objects from other nodes |

pub(super) mod answers;
mod completion;
pub(super) mod doubts;
pub(super) mod guests;
mod notes;
mod transfer;
