//! The result of a read, and its body.
//!
//! | module | purpose |
//! |---|---|
//! | `fetched` | the result that callers receive |
//! | `found` | a stored or growing object that answers a request |
//! | `body` | body streams of such objects |
//! | `missing_chunks` | fetches absent or damaged chunks while a response is sent |

pub(super) mod body;
pub(super) mod fetched;
pub(super) mod found;
pub(super) mod missing_chunks;
