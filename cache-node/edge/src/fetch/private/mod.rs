//! The read path for sites whose origin authorises each client.
//!
//! | module | purpose |
//! |---|---|
//! | `authorized_read` | reads under a permission, and releases only what it covers |
//! | `authorization` | obtains a client's permission from the origin |
//! | `permissions` | the permissions that this node remembers |
//! | `outage` | keeps public content available while the origin cannot authorise |
//! | `records` | records for all nodes which content is public |

pub(super) mod authorization;
pub(super) mod authorized_read;
pub(super) mod outage;
pub(super) mod permissions;
pub(super) mod records;
