//! The purge path. A purge returns once no node can serve the objects that it covers.
//!
//! | step | file | what happens |
//! |---|---|---|
//! | check | `writes` | after a client's write, the voters decide whether a fence is needed |
//! | request | `directory/purge` | a node sends the matcher to any super-node |
//! | commit | `commit` | the tier commits a fence: the matcher at a log position. It marks the pins that it covers |
//! | deliver | `deliver` | each super-node sends the fence to its members and waits for them |
//! | apply | `directory/purge` | a node adds the fence to its table, and acknowledges it |
//! | witness | `witnessed` | half of the witnesses confirm the fence, so that no node serves on a peer lease without it |
//!
//! After the commit, a member may serve covered objects only while it has not received the fence
//! and its session lease is valid. Each super-node confirms the fence once all of its members have
//! acknowledged it or lost their leases. If a super-node does not answer, the purge waits until the
//! leases of its members must have expired. They do expire: either that super-node is behind the
//! log and renews no leases, or it knows the fence and stops renewing the leases of members that do
//! not acknowledge it.
//!
//! `blockers` tells the status whether a purge would succeed.

mod absences;
mod blockers;
mod commit;
mod deliver;
mod witnessed;
mod writes;

pub(super) use absences::Absences;
pub(super) use blockers::watch_confirmations;
pub(super) use commit::{purge, wait_for_members};
pub(super) use deliver::{confirm, take_new_fences};
pub(super) use witnessed::wait_for_half;
pub(super) use writes::{UnfencedWrites, find_cached, record_fill};
