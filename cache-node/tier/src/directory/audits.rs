//! The calls by which users check the cluster: the history, and the comparison of the indexes.

use bytes::Bytes;
use shoal_proto::RpcError;
use shoal_proto::limits::{RPC_DEADLINE_MS, VERIFY_DEADLINE_MS, WRITE_DEADLINE_MS};
use shoal_proto::wire::v1;

use super::Directory;
use super::homes::{Deadline, SuperNodeClient};
use crate::ms;

/// Leaves time for a second super-node.
fn history_deadline() -> Deadline {
    Deadline::new(ms(WRITE_DEADLINE_MS), ms(3 * RPC_DEADLINE_MS))
}

impl Directory {
    /// Makes all super-nodes hash their whole index at the same log position, and compares the
    /// hashes.
    ///
    /// # Errors
    /// When no super-node completes the check in time.
    pub async fn verify(&self) -> Result<v1::VerifyReply, RpcError> {
        let request = v1::VerifyRequest { node_id: self.config.me.node_id };
        let deadline = VERIFY_DEADLINE_MS + WRITE_DEADLINE_MS;
        self.call(&self.any_key(), deadline, &request, SuperNodeClient::verify).await
    }

    /// Adds encoded events to the history.
    ///
    /// # Errors
    /// When the tier keeps no history, or does not answer in time.
    pub async fn record_history(&self, events: Vec<Bytes>) -> Result<(), RpcError> {
        self.check_not_refused()?;
        let request = v1::RecordHistoryRequest { node_id: self.config.me.node_id, events };
        self.call(&self.any_key(), history_deadline(), &request, SuperNodeClient::record_history)
            .await
            .map(drop)
    }

    /// Returns entries of the history, linearizably.
    ///
    /// # Errors
    /// As [`Directory::record_history`].
    pub async fn read_history(
        &self,
        query: v1::ReadHistoryRequest,
    ) -> Result<v1::ReadHistoryReply, RpcError> {
        self.check_not_refused()?;
        let request = v1::ReadHistoryRequest { node_id: self.config.me.node_id, ..query };
        self.call(&self.any_key(), history_deadline(), &request, SuperNodeClient::read_history)
            .await
    }

    /// Makes every voter check its history.
    ///
    /// # Errors
    /// As [`Directory::record_history`].
    pub async fn verify_history(
        &self,
        expected_hash: Bytes,
    ) -> Result<v1::VerifyHistoryReply, RpcError> {
        self.check_not_refused()?;
        let request = v1::VerifyHistoryRequest { node_id: self.config.me.node_id, expected_hash };
        self.call(&self.any_key(), history_deadline(), &request, SuperNodeClient::verify_history)
            .await
    }
}
