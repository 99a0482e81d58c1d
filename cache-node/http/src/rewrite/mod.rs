//! PURE. Keeps clients on the cache when an origin refers them to another URL.
//!
//! | module | purpose |
//! |---|---|
//! | `follow` | follows redirects inside the cache |
//! | `redirect` | rewrites redirects to a site's own origin |
//! | `links` | rewrites links in documents |
//! | `json_filter` | removes members of JSON documents while they stream |

pub mod follow;
pub mod json_filter;
pub mod links;
pub mod redirect;
