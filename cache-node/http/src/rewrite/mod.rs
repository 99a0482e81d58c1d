//! PURE. Keeps clients on the cache when an origin refers them to another URL.
//!
//! | module | purpose |
//! |---|---|
//! | `follow` | follows redirects inside the cache |
//! | `redirect` | rewrites redirects to a site's own origin |
//! | `campaigns` | carries tracking parameters over redirects |
//! | `pages` | finds the page that stands for a folder or an unknown path |
//! | `links` | rewrites links in documents |
//! | `json_filter` | removes members of JSON documents while they stream |

pub mod campaigns;
pub mod follow;
pub mod json_filter;
pub mod links;
pub mod pages;
pub mod redirect;
