//! PURE. Derives responses from the metadata of a pin.
//!
//! Clients also request things that no pin can list: optional files that do not exist, any folder of a
//! model, or an image's referrers of one type. A pin therefore keeps metadata that describes some of
//! its URLs, such as all files of a commit. A client that may read the described URL may also read the
//! responses that are derived from its metadata.
//!
//! Invariant: metadata contains only what the upstream has stated. It has no text that could name the
//! caller who made the pin.

pub use super::protocol::{BranchTarget, DerivedResponse};

use super::hub::HubPins;
use super::protocol::PinProtocol;
use super::registry::RegistryPins;
use crate::message::hop::HeaderLookup;
use crate::site::Site;
use crate::upstream::{UpstreamKind, find_kind};
use crate::uri::target;

fn select_protocol(site: &Site) -> Option<&'static dyn PinProtocol> {
    match find_kind(site) {
        UpstreamKind::Hub => Some(&HubPins),
        UpstreamKind::Registry => Some(&RegistryPins),
        UpstreamKind::ObjectStore | UpstreamKind::Web => None,
    }
}

/// Splits a target that names a branch, a tag or a commit of a repository.
pub fn split_branch(site: &Site, target: &str) -> Option<BranchTarget> {
    select_protocol(site)?.split_branch(target)
}

/// Whether a `404` says that only a file or folder is missing, in a revision that the client may read.
pub fn is_missing_entry(site: &Site, response: &impl HeaderLookup) -> bool {
    select_protocol(site).is_some_and(|protocol| protocol.is_missing_entry(response))
}

/// The pinned target whose metadata may answer `target`.
pub fn find_described_target(site: &Site, target: &str) -> Option<String> {
    select_protocol(site)?.find_described_target(&target::normalize(target))
}

/// The response to `target` according to the metadata; `None` if the metadata does not cover it.
pub fn derive_response(site: &Site, target: &str, metadata: &[u8]) -> Option<DerivedResponse> {
    select_protocol(site)?.derive_response(&target::normalize(target), metadata)
}
