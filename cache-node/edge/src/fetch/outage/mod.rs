//! Handles an origin that fails, hangs, or has deleted content that is pinned or still needed.
//!
//! | module | purpose |
//! |---|---|
//! | `deadline` | ends the wait for the origin |
//! | `fallbacks` | the ordered list of what may replace the origin's response |
//! | `kept_files` | the scripts, styles and fonts that a deployment has removed |
//! | `challenges` | asks for a password while the origin cannot |
//! | `lapse` | classifies the origin's result |

pub(super) mod challenges;
pub(super) mod deadline;
mod fallbacks;
mod kept_files;
pub(super) mod lapse;
