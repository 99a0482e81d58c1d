//! PURE. What can go wrong for a site's clients, why, and what helps. `shoal get -v` uses it for one
//! response, and the status for a site's traffic.
//!
//! | module | purpose |
//! |---|---|
//! | `redirects` | recognises redirects that lead back to their own URL |
//! | `causes` | the problems of a site, and their causes with remedies |

pub mod causes;
pub mod redirects;
