//! Records in the history who has created or removed a pin.

use serde_json::{Value, json};
use shoal_http::names::redact_message;

use super::PinCalls;
use crate::admin::ControlCall;
use crate::calls::CallResult;

impl PinCalls {
    pub(crate) async fn create_and_record(self, call: ControlCall) -> CallResult {
        let result = Box::pin(self.clone().create(call.clone())).await;
        let requested = json!({ "name": call.body["name"].as_str().map(redact_message) });
        self.record_pin(&call, "pin", result.as_ref().unwrap_or(&requested), &result).await;
        result
    }

    pub(crate) async fn remove_and_record(self, call: ControlCall) -> CallResult {
        let pin = self.clone().show(call.clone()).await?;
        let result = self.clone().remove(call.clone()).await;
        self.record_pin(&call, "unpin", &pin, &result).await;
        result
    }

    /// A call that was refused as invalid or forbidden has changed nothing, and is not recorded.
    async fn record_pin(&self, call: &ControlCall, action: &str, pin: &Value, result: &CallResult) {
        if !result.as_ref().is_err_and(|error| error.status().is_client_error()) {
            let [site, name] = ["site", "name"].map(|key| pin[key].as_str().unwrap_or_default());
            let history = &self.content.history;
            history
                .record(history.describe(call.caller(), action, site, name), result.is_ok())
                .await;
        }
    }
}
