//! Tests draining a node while no super-node answers.

use std::path::Path;
use std::sync::Arc;

use shoal_base::membership::Role;
use shoal_base::metrics::{
    DirectoryMetrics, Metrics, OriginMetrics, StoreMetrics, TransferMetrics,
};
use shoal_base::rpc::Channels;
use shoal_base::tls::Security;
use shoal_objects::{EngineSetup, start_engine};
use shoal_proto::limits::CHUNK_BYTES_MIN;
use shoal_proto::wire::v1;
use shoal_proto::{Freshness, Labels, ObjectHead, ObjectKey};
use shoal_store::{Sizing, StoreConfig, StoreWriter};
use shoal_swarm::{Peers, Sealer};
use shoal_tier::directory::{
    Directory, DirectoryConfig, FollowedTier, NodeHooks, SecretFingerprint, SitesHook,
};

use super::*;

/// Deadline for events that must happen.
const DEADLINE: Duration = Duration::from_secs(20);
const STALLED_SOON: Duration = Duration::from_millis(50);

async fn setup(dir: &Path, tasks: &Tasks) -> (DrainSetup, StoreWriter) {
    let m = Metrics::new().unwrap();
    let config = StoreConfig {
        dir: dir.to_owned(),
        budget_bytes: 64 << 20,
        memory_bytes: 1 << 20,
        objects_max: 100,
        trim_from_bytes: 1 << 30,
    };
    let writer =
        StoreWriter::open(config, Sizing::default(), StoreMetrics::new(&m).unwrap()).await.unwrap();
    let store = Arc::clone(writer.store());
    let channels = Channels::new(Security::Insecure);
    let me = v1::NodeInfo { node_id: 1, name: "node-1".into(), ..Default::default() };
    let alone = DirectoryConfig {
        cluster: "test".parse().unwrap(),
        me,
        instance: 1,
        seeds: Vec::new(),
        fence_position: 0,
        role: watch::channel(Role::Node).1,
        followed: FollowedTier::default(),
        secret: SecretFingerprint::default(),
    };
    let local = NodeHooks {
        stats: Arc::new(v1::NodeStats::default),
        held: Arc::new(|_| None),
        sites: SitesHook { revision: 0, apply: Arc::new(|_| true) },
    };
    let metrics = DirectoryMetrics::new(&m).unwrap();
    let directory = Directory::start(alone, &channels, tasks, metrics, local);
    let metrics = OriginMetrics::new(&m).unwrap();
    let sealer = Sealer::new(&[7; 32]);
    let engine = EngineSetup {
        writer: writer.clone(),
        directory: directory.clone(),

        peers: Peers::new(channels, sealer, TransferMetrics::new(&m).unwrap()),
        fills: Arc::default(),
        metrics,
        copies: 2,
        secret: [7; 32],
        tasks: tasks.clone(),
    };
    let (_, upkeep) = start_engine(engine);
    let metrics = DrainMetrics::new(&m).unwrap();
    let setup = DrainSetup {
        handoff: HandoffRunner::new(store, directory, upkeep.copies().clone()),
        leaving: Arc::default(),
        are_pins_placed: Box::new(|| true),
        metrics,
    };
    (setup, writer)
}

async fn store_one(writer: &StoreWriter) {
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
    writer.finish(&writer.store().begin(head).await.unwrap(), 0).await.unwrap();
}

/// Waits until the drain's status satisfies `predicate`, and returns it.
async fn until(
    status: &mut watch::Receiver<DrainStatus>,
    predicate: impl FnMut(&DrainStatus) -> bool,
) -> DrainStatus {
    tokio::time::timeout(DEADLINE, status.wait_for(predicate)).await.unwrap().unwrap().clone()
}

#[tokio::test]
async fn unacknowledged_drain_is_stalled_until_cancelled() {
    let dir = tempfile::tempdir().unwrap();
    let tasks = Tasks::new();
    let (setup, _) = setup(dir.path(), &tasks).await;
    let drain = DrainHandle::stalled_after(STALLED_SOON, setup, &tasks);
    let mut shown = drain.status();
    drain.begin();
    let stalled = until(&mut shown, |status| status.stalled).await;
    assert_eq!(stalled.state, "draining");
    assert!(stalled.why.contains("no super-node"), "{}", stalled.why);
    drain.wanted.send_replace(false);
    assert!(!until(&mut shown, |status| status.state == "serving").await.stalled);
    assert!(tasks.shutdown(DEADLINE).await);
}

#[tokio::test]
async fn drain_without_progress_is_stalled() {
    let dir = tempfile::tempdir().unwrap();
    let tasks = Tasks::new();
    let (setup, writer) = setup(dir.path(), &tasks).await;
    store_one(&writer).await;
    let (status_sender, mut shown) = watch::channel(DrainStatus::new("draining", ""));
    let stalled_after = STALLED_SOON;
    let is_stopping = Arc::default();
    let mut worker = DrainWorker { setup, status_sender, stalled_after, is_stopping };
    let stalled = tokio::select! {
        () = worker.hand_off_all() => panic!("the handoff cannot finish"),
        stalled = until(&mut shown, |status| status.stalled) => stalled,
    };
    assert_eq!((stalled.state.as_str(), stalled.objects_left), ("draining", 1));
    assert!(stalled.why.contains("other holders"), "{}", stalled.why);
    assert!(tasks.shutdown(DEADLINE).await);
}
