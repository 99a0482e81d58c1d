//! Keeps the members known without the tier: on disk across a restart, and up to date when nodes
//! fail, return or change their addresses. Nodes then still agree on each key's home and owner.

use std::sync::Arc;

use shoal_base::membership::{ClusterView, Member};
use shoal_base::{files, tasks};
use shoal_proto::NodeId;
use shoal_proto::limits::MEMBERS_MAX;
use shoal_proto::wire::v1;

use super::super::Directory;
use super::journal::{decode_entries, encode_entry};
use crate::ms;

/// The file in the data directory.
const FILE: &str = "members";
/// Pause after a write, in milliseconds per member. A large cluster changes all the time.
const PAUSE_MS_PER_MEMBER: u64 = 20;
/// Most returned nodes in a reply.
const RETURNED_MAX: usize = 256;

impl Directory {
    /// Writes the members whenever they change.
    pub(in crate::directory) async fn save_views(self: Arc<Self>) {
        let mut views = self.watch_view();
        let mut saved = ClusterView::default();
        while let Some(path) = self.config.followed.sibling(FILE) {
            let members = views.borrow_and_update().members.clone();
            if members != saved.members {
                saved.members = members;
                let entry = encode_entry(&v1::View::from(&saved));
                let write = move || files::write_atomically(&path, &entry, files::PLAIN_MODE);
                // The store reports a disk that refuses writes.
                drop(tasks::blocking(FILE, write).await);
                tokio::time::sleep(ms(PAUSE_MS_PER_MEMBER * saved.members.len() as u64)).await;
            }
            if views.changed().await.is_err() {
                return;
            }
        }
    }

    /// Continues with the members that an earlier process has saved, unless a session has sent a view.
    pub(in crate::directory) async fn restore_view(&self) {
        let Some(path) = self.config.followed.sibling(FILE) else { return };
        let read = move || decode_entries::<v1::View>(&std::fs::read(path).ok()?)?.pop();
        if self.view().members.is_empty()
            && let Ok(Some(saved)) = tasks::blocking(FILE, read).await
            && let Ok(view) = ClusterView::try_from(saved)
            && self.view().members.is_empty()
        {
            self.witness.returned.lock().insert(self.config.me.node_id, None);
            self.publish_view(view);
            self.record_returned(vec![self.describe_self()], true);
        }
    }

    /// Adds running nodes to the view, while there is no session. A peer's report does not replace what
    /// this node has heard already, unless it `is_first_hand` or has a new address of a silent node.
    pub(super) fn record_returned(&self, nodes: Vec<v1::NodeInfo>, is_first_hand: bool) {
        let mut returned = self.witness.returned.lock();
        let mut view = self.view();
        if self.has_session_lease() || view.members.is_empty() {
            return;
        }
        for info in nodes.into_iter().take(RETURNED_MAX) {
            let has_moved = view
                .member(NodeId(info.node_id))
                .is_some_and(|known| !known.up && known.cluster_address != info.cluster_address);
            // Only the tier acknowledges a drain.
            let is_new = !info.draining
                && (is_first_hand || has_moved || !returned.contains_key(&info.node_id));
            if is_new && let Some(members) = add_running_node(&view, info.clone()) {
                view.members = members;
                returned.insert(info.node_id, Some(info));
                self.publish_view(view.clone());
            }
        }
    }

    /// Takes a peer for down while there is no session, so that it is no key's home or owner.
    pub(super) fn record_silent(&self, id: NodeId) {
        let mut returned = self.witness.returned.lock();
        let view = self.view();
        if !self.has_session_lease() && view.member(id).is_some_and(|member| member.up) {
            let mark = |it: &Member| Member { up: it.up && it.id != id, ..it.clone() };
            returned.insert(id.0, None);
            self.publish_view(ClusterView {
                members: view.members.iter().map(mark).collect(),
                ..view
            });
        }
    }

    pub(super) fn list_returned(&self) -> Vec<v1::NodeInfo> {
        self.witness.returned.lock().values().flatten().take(RETURNED_MAX).cloned().collect()
    }

    /// Whether the view may differ from the one that the tier has sent.
    pub(in crate::directory) fn is_view_edited(&self) -> bool {
        !self.witness.returned.lock().is_empty()
    }

    /// Call this before a complete view of the tier is applied.
    pub(in crate::directory) fn forget_returned(&self) {
        self.witness.returned.lock().clear();
    }
}

/// PURE. The members with this node as a running one; `None` if that changes nothing.
fn add_running_node(view: &ClusterView, info: v1::NodeInfo) -> Option<Arc<[Member]>> {
    let state = v1::MemberState::Up.into();
    let mut node = Member::try_from(v1::Member { info: Some(info), state, voter: false }).ok()?;
    if let Some(known) = view.member(node.id) {
        node.role = known.role;
        node.voter = known.voter;
        if *known == node {
            return None;
        }
    }
    let mut members = view.members.to_vec();
    members.retain(|member| member.id != node.id && member.name != node.name);
    members.insert(members.partition_point(|member| member.id < node.id), node);
    (members.len() <= MEMBERS_MAX).then(|| members.into())
}
