//! PURE. Parses and normalises the parts of URLs.
//!
//! | module | purpose |
//! |---|---|
//! | `address` | host names, base URLs of origins, and the addresses that an origin may have |
//! | `target` | normalises paths and queries |
//! | `readings` | the ways in which origins may interpret a client's path |
//! | `pattern` | prefixes and globs that select paths |
//! | `raw_target` | accepts request targets that the URI parser refuses |
//! | `reference` | splits and resolves references, such as `Location` |
//! | `resource` | the kinds of resources that a URL can name |
//! | `glob` | patterns with `*` |
//! | `redact` | removes secrets from URLs for logs and traces |
//! | `earlier_releases` | the spellings that release 0.1 cached separately |

pub mod address;
pub(crate) mod earlier_releases;
pub(crate) mod glob;
pub(crate) mod pattern;
pub mod raw_target;
pub mod readings;
pub mod redact;
pub mod reference;
pub mod resource;
pub mod target;
