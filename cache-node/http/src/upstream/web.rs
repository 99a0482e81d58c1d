//! PURE. Generic upstreams, and the digests in their URLs: git-lfs objects, and blobs in a
//! registry's own storage.
//!
//! Invariant: nothing guarantees that such a URL has the content that it names, since users may be
//! able to write there. The content is therefore verified, and stored only under that URL.

use super::kind::Upstream;
use super::policy::{ProbeMethod, RequestPolicy};
use crate::site::Site;

/// Any web server.
pub(super) struct Web;

impl Upstream for Web {
    fn serves(&self, _: &Site) -> bool {
        true
    }

    fn refine(&self, _: &Site, target: &str, policy: &mut RequestPolicy) {
        let path = target.split('?').next().unwrap_or(target);
        let is_lfs = [".git/info/lfs/objects/", ".git/gitlab-lfs/objects/"];
        if policy.digest.is_some() && is_lfs.iter().any(|folder| path.contains(folder)) {
            // Servers of git-lfs grant rights to a repository, and many ignore ranges.
            policy.probe = ProbeMethod::HeadThenRange;
        }
    }

    fn describes_content(&self, _: &str) -> bool {
        false
    }
}
