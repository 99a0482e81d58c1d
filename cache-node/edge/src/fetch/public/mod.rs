//! Finds out and records what *guests*, meaning clients without credentials, may read at a site whose
//! origin authorises each client.
//!
//! Records and pins both keep that fact, because pins must outlast eviction. One check changes both.
//!
//! | module | purpose |
//! |---|---|
//! | `findings` | what a client's response reveals |
//! | `check` | applies a finding, and probes as a guest if it raises a doubt |
//! | `check_reasons` | the responses after which a pin is checked |
//! | `doubts` | suspends public fallbacks while a slow origin's refusal is checked |
//! | `recording` | decides when a record is written |
//! | `records` | finds and stores records |
//! | `token_readers` | records public content that clients read with a token |

pub(super) mod check;
mod check_reasons;
pub(super) mod doubts;
mod findings;
mod recording;
pub(super) mod records;
mod token_readers;
