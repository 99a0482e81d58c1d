//! Reads the refusals of members of release 0.1, which name no rule.

/// Whether the message of a refusal says that another change came first.
pub(super) fn is_stale_refusal(message: &str) -> bool {
    message.starts_with("the membership is ")
}
