//! Records whether the disk refuses writes. [`super::write_recovery`] ends that state.

use tokio::sync::watch;

use super::error::StoreError;

/// Why the store refuses new objects; `None` while it works.
#[derive(Debug, Default)]
pub(super) struct Health(watch::Sender<Option<String>>);

impl Health {
    /// Records that the disk refused a write.
    pub(super) fn fail(&self, error: &StoreError) {
        self.0.send_if_modified(|reason| {
            let is_new = reason.is_none();
            if is_new {
                tracing::error!(%error, "storing nothing until the disk accepts writes again");
                *reason = Some(error.to_string());
            }
            is_new
        });
    }

    pub(super) fn clear(&self) {
        self.0.send_replace(None);
    }

    pub(super) fn reason(&self) -> Option<String> {
        self.0.borrow().clone()
    }

    pub(super) fn watch(&self) -> watch::Receiver<Option<String>> {
        self.0.subscribe()
    }
}
