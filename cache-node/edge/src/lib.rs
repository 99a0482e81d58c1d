//! Serves clients: a request's way from the listener to the bytes of its response.
//!
//! | module | purpose |
//! |---|---|
//! | [`edge`] | HTTP towards clients |
//! | [`fetch`] | the read path: store, peers, origin; `fetch/read.rs` shows it from top to bottom |
//! | [`origin`] | HTTP towards origins |
//! | `splice` | bodies that the kernel sends without a copy |
//! | `generations`, `locks` | a bounded map; locks by key |
//! | `silence`, `socket` | a limit for silence; TCP connections with or without TLS |

pub mod edge;
pub mod fetch;
pub mod origin;

mod generations;
mod locks;
mod silence;
mod socket;
mod splice;

use shoal_base::{clock, current, membership, metrics, refusals, secrets, tasks, text, tls, trace};
use shoal_http as policy;
use shoal_store as store;
use shoal_swarm as transfer;
use shoal_tier::directory;
