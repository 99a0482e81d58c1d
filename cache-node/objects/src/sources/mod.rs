//! The sources of an object. Each takes a flight one step further.
//!
//! `PeerPull`, `FillFollower` and `OriginFill` borrow the job for one step. What they remember between
//! steps is in `PullState`, `UnsharedFills` and `ChosenRange`, whose fields are private.
//!
//! | module | purpose |
//! |---|---|
//! | `from_store` | objects on this node, including variants and stale ones |
//! | `from_owner` | small objects on the node that their key names |
//! | `from_peers` | whole objects on other nodes |
//! | `loans` | large objects on other nodes that stay off this disk |
//! | `home_nodes` | finds copies on other nodes while no super-node answers |
//! | `follow_fill` | fills that run on other nodes |
//! | `followed_bytes` | the chunks and pieces of a small object that another node fills |
//! | `receive` | the growing object of a pull or a followed fill |
//! | `stale_copies` | stale objects on other nodes, for validations and outages |
//! | `slow_peers` | leaves holders that are silent or slow |
//! | `copies` | when a fill is copied, and how a flight takes a copy |
//! | `to_owner` | publishes objects, and stores small ones on other nodes |
//! | `from_origin` | the origin |
//! | `parts` | the origin's responses to ranges, which are stored as parts |
//! | `guesses` | first requests for files and landing pages, in the form that can be stored |
//! | `generated_files` | files that may be for one use |
//! | `guest_fill` | requests without the client's credentials, for the site's lifetimes |
//! | `validate` | asks the origin whether an object is still current |
//! | `individual` | requests that cannot share a response |
//! | `own_url` | fetches unshared responses with the parameters that the key ignores |
//! | `failure` | ends a flight whose origin fails |
//! | `fill_body` | moves a body from the origin into a growing object |
//! | `split_fill` | fills an object over several connections |
//! | `split_plan` | PURE: when a fill opens another connection, and for which chunks |
//! | `purge_duties` | lets purges and writes reach the objects of flights |
//! | `resume_fill` | completes an object whose filler was lost |
//! | `wrong_digests` | keeps clients from resuming a download that had a wrong digest |
//! | `recent_findings` | a short list of outdated objects |
//! | `replacement` | replaces an incomplete object that the origin has changed |
//! | `verify` | compares bodies with their digests |

pub(super) mod copies;
pub(super) mod failure;
pub(super) mod fill_body;
pub(super) mod follow_fill;
pub(super) mod followed_bytes;
pub(super) mod from_origin;
mod from_owner;
pub(super) mod from_peers;
pub(super) mod from_store;
mod generated_files;
pub(super) mod guesses;
mod guest_fill;
mod home_nodes;
pub(super) mod individual;
pub(super) mod loans;
pub(super) mod own_url;
pub(super) mod parts;
pub(super) mod purge_duties;
mod receive;
pub(super) mod recent_findings;
pub(super) mod replacement;
pub(super) mod resume_fill;
pub(super) mod slow_peers;
pub(super) mod split_fill;
mod split_plan;
pub(super) mod stale_copies;
pub(super) mod to_owner;
pub(super) mod validate;
pub(super) mod verify;
pub(super) mod wrong_digests;
