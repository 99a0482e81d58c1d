//! Tests super-nodes under random specs and losses: the operator keeps a majority alive, deletes no
//! data that is in use, and converges.

use proptest::prelude::*;

use crate::world::ClusterModel;
use shoal_operator::plan::facts::DesiredTier;
use shoal_operator::plan::supers::plan;
use shoal_operator::plan::{Op, Plan};

const CLUSTER: &str = "default.demo";
/// Rounds of 15 seconds within which an undisturbed cluster must converge.
const ROUNDS_MAX: usize = 400;
const SIZES: [usize; 4] = [1, 3, 5, 7];

fn count_membership_changes(plan: &Plan) -> usize {
    let change = |op: &Op| {
        matches!(
            op,
            Op::Add { .. }
                | Op::Promote { .. }
                | Op::Replace { .. }
                | Op::Remove { .. }
                | Op::Transfer { .. }
        )
    };
    plan.ready().filter(|step| change(&step.op)).count()
}

/// One reconciliation, of which at most `steps_before_crash` steps are carried out.
fn round(
    world: &mut ClusterModel,
    wanted: &DesiredTier,
    steps_before_crash: usize,
) -> Result<Plan, TestCaseError> {
    let plan = plan(&world.observe(CLUSTER), wanted);
    prop_assert!(count_membership_changes(&plan) <= 1, "several changes at once: {plan:?}");
    // Members that are up were asked for consent in the observation that this plan is based on.
    let against = plan.ready().find(|step| world.lacks_consent(step));
    prop_assert!(against.is_none(), "{against:?} lacks the member's consent: {world:?}");
    for step in plan.ready().take(steps_before_crash) {
        let quorum = world.has_quorum();
        let voters = world.voters();
        let done = world.apply(step);
        prop_assert!(done.is_ok(), "{}: {}", step.op.name(), done.unwrap_err());
        let kept = !quorum || voters == 1 || world.has_quorum();
        prop_assert!(kept, "{step:?} cost the majority: {world:?}");
    }
    Ok(plan)
}

fn settles(world: &mut ClusterModel, wanted: &DesiredTier) -> Result<(), TestCaseError> {
    let mut last = Plan::default();
    for _ in 0..ROUNDS_MAX {
        last = round(world, wanted, usize::MAX)?;
        if last.is_done() && world.is_as_wanted(wanted.size) {
            return Ok(());
        }
        world.tick();
    }
    prop_assert!(false, "not as wanted after {ROUNDS_MAX} rounds: {last:?}\n{world:?}");
    Ok(())
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(600))]

    #[test]
    fn any_history_ends_as_wanted(
        eager in any::<bool>(),
        grace in 0u8..4,
        history in prop::collection::vec((0u8..12, any::<u8>(), 0usize..4), 0..80),
    ) {
        let mut world = ClusterModel::new(eager);
        world.grace = grace;
        let mut wanted = DesiredTier { cluster_id: CLUSTER.to_owned(), ..DesiredTier::default() };
        for (event, which, lives_for) in history {
            match event {
                4 => wanted.size = SIZES[usize::from(which) % SIZES.len()],
                5 => world.wanted_version += 1,
                6 => {
                    // A version that never starts.
                    world.wanted_version += 1;
                    world.broken_version = Some(world.wanted_version);
                }
                _ => world.inject_fault(event, which),
            }
            round(&mut world, &wanted, lives_for)?;
            world.tick();
        }
        if world.broken_version == Some(world.wanted_version) {
            world.wanted_version += 1;
        }
        settles(&mut world, &wanted)?;
    }

    #[test]
    fn stale_plans_never_cost_the_quorum(
        history in prop::collection::vec((0u8..12, any::<u8>()), 0..30),
    ) {
        let mut world = ClusterModel::new(false);
        let mut wanted = DesiredTier { cluster_id: CLUSTER.to_owned(), ..DesiredTier::default() };
        settles(&mut world, &wanted)?;
        wanted.size = 5;
        let mut old: Vec<Plan> = Vec::new();
        for (event, which) in history {
            if let Some(stale) = old.get(usize::from(which) % old.len().max(1)) {
                // A suspended operator resumes and carries out its old plan.
                for step in stale.ready().filter(|step| !step.op.target().is_empty()) {
                    let voters = world.voters();
                    let quorum = world.has_quorum();
                    let change = matches!(step.op,
                        Op::Promote { .. } | Op::Replace { .. } | Op::Remove { .. });
                    if change {
                        let done = world.apply(step);
                        prop_assert!(done.is_ok(), "{done:?}");
                        prop_assert!(world.has_quorum() || !quorum || voters == 1);
                    }
                }
            }
            if event == 4 {
                wanted.size = SIZES[usize::from(which) % SIZES.len()];
            }
            old.push(round(&mut world, &wanted, 2)?);
            world.tick();
        }
        settles(&mut world, &wanted)?;
    }
}

#[test]
fn a_paused_cluster_is_left_alone() {
    let mut world = ClusterModel::new(false);
    let mut wanted = DesiredTier { cluster_id: CLUSTER.to_owned(), ..DesiredTier::default() };
    settles(&mut world, &wanted).unwrap();
    wanted.size = 5;
    let free = plan(&world.observe(CLUSTER), &wanted);
    assert_eq!(free.ready().count(), 1, "{free:?}");
    for held in [
        DesiredTier { paused: true, ..wanted.clone() },
        DesiredTier { plan_only: true, ..wanted.clone() },
        DesiredTier { cluster_id: "default.other".to_owned(), ..wanted.clone() },
    ] {
        let plan = plan(&world.observe(CLUSTER), &held);
        assert_eq!(plan.ready().count(), 0, "{plan:?}");
        assert!(!plan.steps.is_empty(), "what would be done is still reported: {plan:?}");
    }
}
