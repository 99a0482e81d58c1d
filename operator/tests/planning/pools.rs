//! Tests pools under random sizes, versions, losses and operator crashes: no last copy is deleted,
//! the operator never makes more nodes unavailable than allowed, and the pool converges.

use proptest::prelude::*;

use crate::nodes::PoolModel;
use shoal_operator::plan::pool::{DesiredPool, plan};
use shoal_operator::plan::{Gate, Op, Plan};

const ROUNDS_MAX: usize = 600;

fn round(
    pool: &mut PoolModel,
    wanted: &DesiredPool,
    steps_before_crash: usize,
) -> Result<Plan, TestCaseError> {
    let plan = plan(&pool.observe(), wanted);
    for step in plan.ready().take(steps_before_crash) {
        let before = pool.serving(wanted.min_ready_s);
        let done = pool.apply(step, wanted.force);
        prop_assert!(done.is_ok(), "{}", done.unwrap_err());
        let after = pool.serving(wanted.min_ready_s);
        // A node that restarts on its volume has no substitute.
        let unavailable = wanted.max_unavailable.max(usize::from(pool.volumes));
        let least = wanted.size.saturating_sub(unavailable);
        prop_assert!(after >= before || after >= least, "{step:?}: {after} of {least} serve");
    }
    Ok(plan)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(600))]

    #[test]
    fn any_history_ends_as_wanted(
        surge in 0usize..3,
        unavailable in 0usize..3,
        force in any::<bool>(),
        volumes in any::<bool>(),
        history in prop::collection::vec((0u8..9, any::<u8>(), 0usize..5), 0..80),
    ) {
        let mut pool = PoolModel::new();
        pool.volumes = volumes;
        let mut wanted = DesiredPool {
            size: 2,
            max_surge: if unavailable == 0 { surge.max(1) } else { surge },
            max_unavailable: unavailable,
            min_ready_s: 20,
            replace_after_s: 60,
            force,
            ..DesiredPool::default()
        };
        for (event, which, lives_for) in history {
            match event {
                2 => wanted.size = usize::from(which) % 9,
                3 => pool.version += 1,
                5 => pool.recreate_cluster(),
                4 => {
                    pool.version += 1;
                    pool.broken_version = Some(pool.version);
                }
                _ => pool.inject_fault(event, which),
            }
            round(&mut pool, &wanted, lives_for)?;
            pool.tick();
        }
        if pool.broken_version == Some(pool.version) {
            pool.version += 1;
        }
        pool.unstick();
        // The last node has no peer to hand off to.
        wanted.size = wanted.size.max(1);
        let mut last = Plan::default();
        for _ in 0..ROUNDS_MAX {
            last = round(&mut pool, &wanted, usize::MAX)?;
            if last.is_done() && pool.is_as_wanted(wanted.size) {
                return Ok(());
            }
            pool.tick();
        }
        prop_assert!(false, "not as wanted: {last:?}\n{pool:?}");
    }
}

fn converged_pool(size: usize) -> (PoolModel, DesiredPool) {
    let mut pool = PoolModel::new();
    let wanted = DesiredPool { size, max_surge: 1, ..DesiredPool::default() };
    for _ in 0..20 {
        round(&mut pool, &wanted, usize::MAX).unwrap();
        pool.tick();
    }
    (pool, wanted)
}

/// Every node keeps its volume during a rollout when there is no spare disk.
#[test]
fn volumes_outlive_a_rolling_change() {
    let mut pool = PoolModel::new();
    pool.volumes = true;
    let wanted = DesiredPool { size: 3, max_surge: 1, ..DesiredPool::default() };
    let roll = |pool: &mut PoolModel| {
        for _ in 0..20 {
            round(pool, &wanted, usize::MAX).unwrap();
            assert!(pool.names().len() <= 3, "there is no disk for one more: {pool:?}");
            pool.tick();
        }
        assert!(pool.is_as_wanted(3), "{pool:?}");
        pool.names()
    };
    let before = roll(&mut pool);
    pool.version += 1;
    assert_eq!(roll(&mut pool), before);
}

#[test]
fn cancelled_scale_in_keeps_the_draining_node() {
    let (mut pool, mut wanted) = converged_pool(3);
    wanted.size = 2;
    let started = round(&mut pool, &wanted, usize::MAX).unwrap();
    assert!(matches!(started.steps[0].op, Op::DrainNode { .. }), "{started:?}");
    let waits = plan(&pool.observe(), &wanted);
    assert_eq!(waits.steps[0].blocked.as_ref().map(|b| b.by), Some(Gate::HandOff), "{waits:?}");
    wanted.size = 3;
    let back = round(&mut pool, &wanted, usize::MAX).unwrap();
    assert_eq!(back.steps.len(), 1, "no replacement is created: {back:?}");
    assert!(matches!(back.steps[0].op, Op::KeepNode { .. }), "{back:?}");
    assert!(plan(&pool.observe(), &wanted).is_done());
}

#[test]
fn a_silent_node_is_not_deleted_while_it_runs() {
    let (pool, mut wanted) = converged_pool(3);
    wanted.size = 2;
    let mut observed = pool.observe();
    observed.nodes[2].leaving = true;
    observed.nodes[2].drain = None;
    let plan = plan(&observed, &wanted);
    assert_eq!(plan.ready().count(), 0, "{plan:?}");
    assert_eq!(plan.steps[0].blocked.as_ref().map(|b| b.by), Some(Gate::HandOff));
}
