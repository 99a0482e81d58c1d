//! Tests that a site change applies to one revision, reaches every member with a session, and is
//! waited for.

use std::sync::atomic::Ordering;
use std::time::Duration;

use shoal_proto::wire::v1::{self, SiteSource};

use super::TIMEOUT;
use super::rig::{TestMember, TierRig};

fn put(name: &str) -> v1::SiteDefinition {
    let definition = b"{}".to_vec().into();
    let source = SiteSource::Call.into();
    v1::SiteDefinition { name: name.into(), definition, source, position: 0 }
}

async fn change(member: &TestMember, change: v1::ChangeSites) -> v1::ChangeSitesReply {
    let request = v1::ChangeSitesRequest { node_id: member.info.node_id, change: Some(change) };
    let mut client = member.client.clone();
    let reply = client.change_sites(request);
    tokio::time::timeout(TIMEOUT, reply).await.unwrap().unwrap().into_inner()
}

async fn wait_for_sites(member: &TestMember, revision: u64) -> v1::SiteTable {
    let mut sites = member.probe.sites.subscribe();
    let received =
        tokio::time::timeout(TIMEOUT, sites.wait_for(|table| table.revision == revision));
    received.await.unwrap().unwrap().clone()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn change_reaches_all_members_and_reply_names_the_unresponsive() {
    let rig = TierRig::new();
    let one = rig.single().await;
    let two = rig.start("s2", 2, tempfile::TempDir::new().unwrap(), &[&one]).await;
    super::rig::eventually("a second super-node", || two.node.status().in_touch).await;
    let a = rig.member("a", 11, &one).await;
    let b = rig.member("b", 12, &two).await;
    assert_eq!(a.welcome.sites_revision, 0);

    let changed =
        change(&a, v1::ChangeSites { base: 0, put: vec![put("docs")], ..Default::default() }).await;
    assert!(!changed.refused);
    let applied = changed.applied.unwrap();
    assert_eq!((applied.applied_on, applied.waiting_for), (2, vec![]));
    assert_eq!(
        wait_for_sites(&a, changed.revision).await,
        wait_for_sites(&b, changed.revision).await
    );

    let late =
        change(&b, v1::ChangeSites { base: 0, put: vec![put("apt")], ..Default::default() }).await;
    assert_eq!((late.refused, late.revision), (true, changed.revision));

    // A member that does not acknowledge is named in the reply. An empty change repeats the wait.
    b.probe.withholds_acks.store(true, Ordering::Relaxed);
    let drop = vec!["docs".to_owned()];
    let gone =
        change(&a, v1::ChangeSites { base: changed.revision, drop, ..Default::default() }).await;
    let applied = gone.applied.unwrap();
    assert_eq!((applied.applied_on, applied.waiting_for), (1, vec!["b".to_owned()]));
    b.leave().await;
    let nothing = v1::ChangeSites { base: gone.revision, ..Default::default() };
    let again = change(&a, nothing).await;
    assert_eq!(again.revision, gone.revision);
    let applied = again.applied.unwrap();
    assert_eq!((applied.applied_on, applied.waiting_for), (1, vec![]));

    // A new session receives the sites at once. Removing a site also created a fence.
    let c = rig.member("c", 13, &two).await;
    assert_eq!(c.welcome.sites_revision, gone.revision);
    let received = wait_for_sites(&c, gone.revision).await;
    assert_eq!((received.sites.len(), received.removed.len()), (0, 1));
    assert_eq!(c.welcome.fences.unwrap().position, gone.revision);
    let read = v1::SitesRequest { node_id: 13 };
    let mut client = c.client.clone();
    let read = tokio::time::timeout(Duration::from_secs(5), client.sites(read)).await;
    assert_eq!(read.unwrap().unwrap().into_inner(), received);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn repeated_change_succeeds_only_for_the_member_that_committed_it() {
    let rig = TierRig::new();
    let one = rig.single().await;
    let a = rig.member("a", 11, &one).await;
    let docs = |id| v1::ChangeSites { id, put: vec![put("docs")], ..Default::default() };
    let base = change(&a, docs(7)).await.revision;
    let later = v1::ChangeSites { base, ..docs(8) };
    assert!(!change(&a, later).await.refused);
    let repeated = change(&a, docs(7)).await;
    assert_eq!((repeated.refused, repeated.revision), (false, base));
    assert!(change(&a, docs(9)).await.refused && change(&a, docs(0)).await.refused);
}
