//! A tier without nodes and clients. Only heartbeats confirm its leader and its super-nodes' checks.

use std::sync::Arc;

use super::super::environment::SuperNodeEnv;
use super::super::raft::simulated::{self, sleep_ms};
use super::faults::SimFaultInjector;
use super::plan::SimPlan;
use super::world::SimWorld;

/// How long a new tier may take to become idle, in milliseconds.
const SETTLE_MS: u64 = 10_000;
/// How long it is then watched, in seconds.
const IDLE_S: u64 = 20;
/// Interval between checks, in milliseconds.
const CHECK_INTERVAL_MS: u64 = 20;
/// Most messages per second and follower: five heartbeats and four checks with their replies, and a margin.
const MESSAGES_MAX: u64 = 22;

async fn watch_idle_tier(world: &Arc<SimWorld>) {
    let faults = SimFaultInjector::new(world);
    let voters: Vec<u64> = (1..=world.plan.supers).collect();
    for id in &voters {
        faults.add(*id).await;
    }
    world.super_node(1).unwrap().raft.initialize(&voters).await.unwrap();
    sleep_ms(SETTLE_MS).await;
    let (elections, messages) = (world.check.elections(), world.net.counts().0);
    for _ in 0..IDLE_S * 1_000 / CHECK_INTERVAL_MS {
        sleep_ms(CHECK_INTERVAL_MS).await;
        for id in &voters {
            assert!(world.super_node(*id).unwrap().in_touch(), "{id} is out of touch");
        }
    }
    assert_eq!(world.check.elections(), elections);
    let rate = (world.net.counts().0 - messages) / IDLE_S / (world.plan.supers - 1);
    assert!(rate <= MESSAGES_MAX, "{rate} messages per second and follower");
}

#[test]
fn an_idle_tier_stays_in_touch_with_few_messages() {
    for (seed, supers) in (1..=8).zip([3, 5].into_iter().cycle()) {
        let world = SimWorld::new(SimPlan { supers, ..SimPlan::from_seed(seed) }, None, false);
        let ((), panics) = simulated::run(seed, async move {
            watch_idle_tier(&world).await;
            world.end();
        });
        assert!(panics.is_empty(), "seed {seed}: {panics:?}");
    }
}
