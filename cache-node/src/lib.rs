//! The Shoal node. A request passes through these layers:
//!
//! client → [`shoal_server`] → [`shoal_read`] → [`shoal_access`] → [`shoal_objects`], which tries the
//! store, other nodes, and then the origin through [`shoal_upstream`]. A super-node is
//! [`shoal_tier::supernode`] behind the same listener. ARCHITECTURE.md describes the layers.
//!
//! In this crate, a module never imports from a row above its own:
//!
//! | module | purpose |
//! |---|---|
//! | [`cli`] | the commands |
//! | [`node`] | builds, starts and stops a member |
//! | `purges`, `regions`, `prefetch` | remove content; follow the purges of parents; fetch content in advance |
//! | `pins`, `listing`, `drain` | keep content; list it; hand it off before the node stops |
//! | `content`, `sites` | resolve URLs and names; maintain the served sites |
//! | `calls`, `copies`, `site_monitor` | calls about the tier; copies on other nodes; each site's traffic |
//! | [`admin`], [`config`], [`identity`], [`ca`] | the admin listener, configuration, data directory and CA |

pub mod admin;
pub mod ca;
pub mod cli;
pub mod config;
pub mod identity;
pub mod node;

mod calls;
mod content;
mod copies;
mod drain;
mod listing;
mod pins;
mod prefetch;
mod purges;
mod regions;
mod site_monitor;
mod sites;
