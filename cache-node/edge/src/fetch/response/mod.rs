//! The result of a read, and its body.
//!
//! | module | purpose |
//! |---|---|
//! | `fetched` | the result that callers receive |
//! | `found` | a stored or growing object that answers a request |
//! | `lent_body` | the body of an object that another node has lent |
//! | `ahead` | ranges that another node's fill has received out of order |
//! | `body` | body streams of such objects |
//! | `missing_chunks` | fetches absent or damaged chunks while a response is sent |

mod ahead;
pub(super) mod body;
pub(super) mod fetched;
pub(super) mod found;
mod lent_body;
pub(super) mod missing_chunks;
