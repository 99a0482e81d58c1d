//! The special cases of the request pipeline.
//!
//! | module | purpose |
//! |---|---|
//! | `hit` | hits in memory |
//! | `health` | health checks of load balancers |
//! | `pass` | requests that do not use the cache |
//! | `write` | unsafe requests, and what they invalidate |
//! | `purge` | the methods `PURGE` and `BAN` |
//! | `regions` | the requests of child clusters, for purges and labels |
//! | `recorded` | responses of sites that record names |
//! | `uncached` | counts and explains why responses are not cached |
//! | `tunnel` | connections that switch to another protocol |
//! | `stalled_bodies` | aborts a stalled body for a client that can fall back to the origin |
//! | `aborted_downloads` | refuses to resume an aborted download with another version |
//! | `earlier_releases` | finds objects that release 0.1 stored |

pub(super) mod aborted_downloads;
pub(super) mod earlier_releases;
pub(super) mod health;
pub(super) mod hit;
pub(super) mod pass;
pub(super) mod purge;
pub(super) mod recorded;
pub(super) mod regions;
pub(super) mod stalled_bodies;
pub(super) mod tunnel;
pub(super) mod uncached;
pub(super) mod write;
