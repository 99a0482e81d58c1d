//! Handles an origin that fails, hangs, or has deleted pinned content.
//!
//! | module | purpose |
//! |---|---|
//! | `deadline` | ends the wait for the origin |
//! | `fallbacks` | the ordered list of what may replace the origin's response |
//! | `challenges` | asks for a password while the origin cannot |
//! | `lapse` | classifies the origin's result |

pub(super) mod challenges;
pub(super) mod deadline;
mod fallbacks;
pub(super) mod lapse;
