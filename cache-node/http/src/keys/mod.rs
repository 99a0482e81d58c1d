//! PURE. Maps requests and URLs to the objects that they name.
//!
//! | module | purpose |
//! |---|---|
//! | `key` | cache keys |
//! | `label` | labels for purges by prefix and by tag |
//! | `invalidate` | finds the targets that an unsafe request invalidates |
//! | `resolved_url` | finds the site and the key of a URL that an operator gives |

pub mod invalidate;
pub mod key;
pub mod label;
pub mod resolved_url;
