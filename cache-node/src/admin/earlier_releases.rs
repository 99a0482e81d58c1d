//! PURE. Reads the errors of members of releases 0.1 and 0.2, which have no field for a remedy.

/// The problem and the remedy in the message with which such a member rejects a call.
pub(super) fn split_remedy(message: &str) -> Option<(&str, &str)> {
    // gRPC gives no message for an unknown method.
    if message.is_empty() {
        return Some(("another member does not know this call", "upgrade all members"));
    }
    message.rsplit_once("; ")
}
