//! PURE. Why a pin was not built. A lack of room has its own flag, since the operator then releases
//! other pins.

use shoal_proto::limits::{PIN_QUOTA_REMEDY, PIN_QUOTA_RULE};

use crate::admin::ControlError;

/// The reason why a build has ended without a pin.
#[derive(Clone)]
pub(super) struct PinBuildFailure {
    pub(super) message: String,
    pub(super) lacks_room: bool,
}

impl PinBuildFailure {
    pub(super) fn no_room(problem: &str) -> Self {
        Self { message: format!("{problem}; {PIN_QUOTA_REMEDY}"), lacks_room: true }
    }

    pub(super) fn too_few_copies(present: usize, copies: usize) -> Self {
        Self::no_room(&format!(
            "only {present} of {copies} copies could be placed, because nodes are full, down or \
             draining"
        ))
    }
}

impl From<String> for PinBuildFailure {
    fn from(message: String) -> Self {
        Self { message, lacks_room: false }
    }
}

impl From<&str> for PinBuildFailure {
    fn from(message: &str) -> Self {
        message.to_owned().into()
    }
}

/// The error for a pin that the index refuses to begin.
pub(super) fn quota_error(refusal: String) -> ControlError {
    let mut error = ControlError::conflict(refusal, PIN_QUOTA_REMEDY);
    error.rule = Some(PIN_QUOTA_RULE.to_owned());
    error
}
