//! A node that is to leave while no super-node answers.

use std::path::Path;

use shoal_proto::limits::CHUNK_BYTES_MIN;
use shoal_proto::wire::v1;
use shoal_proto::{Freshness, Labels, ObjectHead, ObjectKey};

use super::*;
use crate::directory::{Directory, DirectoryConfig, Followed, Local, Secret, SitesHere};
use crate::fetch::{FetchParts, Fetcher};
use crate::membership::Role;
use crate::metrics::{DirectoryMetrics, Metrics, OriginMetrics, StoreMetrics, TransferMetrics};
use crate::origin::OriginClient;
use crate::rpc::Channels;
use crate::store::{Store, StoreConfig};
use crate::tls::Security;
use crate::transfer::{Peers, Sealer};

/// For whatever must happen.
const PATIENCE: Duration = Duration::from_secs(20);
const STALLED_SOON: Duration = Duration::from_millis(50);

async fn parts(dir: &Path, tasks: &Tasks) -> Parts {
    let m = Metrics::new().unwrap();
    let config = StoreConfig {
        dir: dir.to_owned(),
        budget_bytes: 64 << 20,
        memory_bytes: 1 << 20,
        objects_max: 100,
        cut_from_bytes: 1 << 30,
    };
    let store = Store::open(config, StoreMetrics::new(&m).unwrap()).await.unwrap();
    let channels = Channels::new(Security::Insecure);
    let me = v1::NodeInfo { node_id: 1, name: "node-1".into(), ..Default::default() };
    let alone = DirectoryConfig {
        cluster: "test".parse().unwrap(),
        me,
        instance: 1,
        seeds: Vec::new(),
        fence_position: 0,
        role: watch::channel(Role::Node).1,
        followed: Followed::default(),
        secret: Secret::default(),
    };
    let local = Local {
        stats: Arc::new(v1::NodeStats::default),
        held: Arc::new(|_| None),
        sites: SitesHere { revision: 0, take: Arc::new(|_| true) },
    };
    let metrics = DirectoryMetrics::new(&m).unwrap();
    let directory = Directory::start(alone, &channels, tasks, metrics, local);
    let metrics = OriginMetrics::new(&m).unwrap();
    let sealer = Sealer::new(&[7; 32]);
    let parts = FetchParts {
        store: store.clone(),
        directory: directory.clone(),
        origin: OriginClient::new(metrics.clone(), tasks.clone()).unwrap(),
        peers: Peers::new(channels, sealer, TransferMetrics::new(&m).unwrap()),
        fills: Arc::default(),
        sites: Arc::default(),
        metrics,
        copies: 2,
        secret: [7; 32],
    };
    let fetcher = Fetcher::new(parts, tasks.clone());
    let metrics = DrainMetrics::new(&m).unwrap();
    Parts { giver: Giver::new(store, directory, fetcher), leaving: Arc::default(), metrics }
}

async fn store_one(store: &Arc<Store>) {
    let head = ObjectHead {
        key: ObjectKey::new([5; 32]),
        site: "docs".into(),
        status: 200,
        headers: Vec::new(),
        length: Some(0),
        chunk_size: CHUNK_BYTES_MIN,
        freshness: Freshness::default(),
        fence_position: 0,
        labels: Labels::default(),
    };
    store.begin(head).await.unwrap().finish(0).await.unwrap();
}

/// The drain's state, once it is so.
async fn until(
    shown: &mut watch::Receiver<DrainStatus>,
    is_so: impl FnMut(&DrainStatus) -> bool,
) -> DrainStatus {
    tokio::time::timeout(PATIENCE, shown.wait_for(is_so)).await.unwrap().unwrap().clone()
}

#[tokio::test]
async fn one_that_nobody_hears_of_is_stalled_until_it_is_cancelled() {
    let (dir, tasks) = (tempfile::tempdir().unwrap(), Tasks::new());
    let parts = parts(dir.path(), &tasks).await;
    let drain = Drain::stalled_after(STALLED_SOON, parts, &tasks);
    let mut shown = drain.shown();
    drain.begin();
    let stalled = until(&mut shown, |status| status.stalled).await;
    assert_eq!(stalled.state, "draining");
    assert!(stalled.why.contains("no super-node"), "{}", stalled.why);
    drain.wanted.send_replace(false);
    assert!(!until(&mut shown, |status| status.state == "serving").await.stalled);
    assert!(tasks.shutdown(PATIENCE).await);
}

#[tokio::test]
async fn one_that_gets_no_further_is_stalled() {
    let (dir, tasks) = (tempfile::tempdir().unwrap(), Tasks::new());
    let parts = parts(dir.path(), &tasks).await;
    store_one(&parts.giver.store).await;
    let (show, mut shown) = watch::channel(DrainStatus::new("draining", ""));
    let mut worker = Worker { parts, show, stalled_after: STALLED_SOON };
    let stalled = tokio::select! {
        () = worker.give() => panic!("nobody took it"),
        stalled = until(&mut shown, |status| status.stalled) => stalled,
    };
    assert_eq!((stalled.state.as_str(), stalled.objects_left), ("draining", 1));
    assert!(stalled.why.contains("who else holds"), "{}", stalled.why);
    assert!(tasks.shutdown(PATIENCE).await);
}
