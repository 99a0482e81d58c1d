//! Range requests, and large objects that are stored in parts.
//!
//! | module | purpose |
//! |---|---|
//! | `outline` | decides what is stored of the response to a range |
//! | `growing` | ranges of an object that is still arriving |
//! | `range_fill` | fills many parts from one response of the origin |
//! | `parts` | assembles responses from parts |
//! | `changed_tag` | completes a download from parts whose `ETag` has changed |
//! | `sampled` | decides when ranges of a file with a digest fetch all of it |
//! | `signed_range` | ranges that only their clients can request |
//! | `partial_parts` | the ends of such ranges, which fill no whole part |

mod changed_tag;
mod growing;
pub(super) mod outline;
pub(super) mod partial_parts;
pub(super) mod parts;
pub(super) mod range_fill;
pub(super) mod sampled;
pub(super) mod signed_range;
