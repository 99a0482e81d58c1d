//! PURE. Maps requests and URLs to the objects that they name.
//!
//! | module | purpose |
//! |---|---|
//! | `key` | cache keys |
//! | `label` | labels for purges by prefix and by tag |
//! | `parent_labels` | the labels by which the purges of a parent cluster match objects |
//! | `tags` | reads tags in headers, and keeps them for child caches |
//! | `purge_request`, `purge_pattern` | find what a `PURGE` or `BAN` request names |
//! | `purge_target` | refuses URLs and tags whose purge would match nothing |
//! | `invalidate` | finds the targets that an unsafe request invalidates |
//! | `resolved_url` | finds the site and the key of a URL that an operator gives |

pub mod invalidate;
pub mod key;
pub mod label;
pub mod parent_labels;
mod purge_pattern;
pub mod purge_request;
pub mod purge_target;
pub mod resolved_url;
pub mod tags;
