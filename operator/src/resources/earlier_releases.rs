//! PURE. Reads the errors of members of release 0.2, which do not mark a lack of room.

use shoal_proto::limits::PIN_QUOTA_REMEDY;

/// Whether the error of such a member means that a pin does not fit.
pub(super) fn reports_lack_of_room(message: &str) -> bool {
    message.contains(PIN_QUOTA_REMEDY)
}
