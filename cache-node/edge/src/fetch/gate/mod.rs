//! The gates out of the store and into it. Sources do not combine freshness, purges and leases
//! themselves.
//!
//! | module | purpose |
//! |---|---|
//! | `commit` | makes an object visible in the store |
//! | `facts` | collects what the verdict needs |
//! | `verdict` | PURE: decides how a copy may be used now |
//! | `audience` | PURE: decides whether a client may get a copy |
//! | `pauses` | PURE: when a node that is cut off spares a failing origin |

pub(super) mod audience;
pub(super) mod commit;
mod facts;
pub(super) mod pauses;
pub(super) mod verdict;
