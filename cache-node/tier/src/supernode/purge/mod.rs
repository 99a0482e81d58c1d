//! The purge path. A purge returns once no node can serve the objects that it covers.
//!
//! | step | file | what happens |
//! |---|---|---|
//! | request | `directory/purge` | a node sends the matcher to any super-node |
//! | commit | `commit` | the tier commits a fence: the matcher at a log position |
//! | deliver | `deliver` | each super-node sends the fence to its members and waits for them |
//! | apply | `directory/purge` | a node adds the fence to its table, and acknowledges it |
//!
//! After the commit, a member may serve covered objects only while it has not received the fence
//! and its session lease holds. Each super-node confirms when all of its members have acknowledged
//! the fence or lost their leases. A super-node that does not answer lets its members' leases
//! expire by itself: either it is out of touch, or it knows the fence and stops renewing the leases
//! of members that do not acknowledge it. The purge waits for that time instead of for its answer.

mod absences;
mod commit;
mod deliver;

pub(super) use absences::Absences;
pub(super) use commit::purge;
pub(super) use deliver::{confirm, take_new_fences};
