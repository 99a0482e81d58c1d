//! What the edge knows about a client's request.
//!
//! | module | purpose |
//! |---|---|
//! | `client_request` | the request, as the handlers receive it |
//! | `route` | finds its site, target and cache key |
//! | `request_trace` | its id and its span |

pub(super) mod client_request;
pub(super) mod request_trace;
pub(super) mod route;
