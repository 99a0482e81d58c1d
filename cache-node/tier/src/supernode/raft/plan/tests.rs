//! Tests each planning rule, then random histories of requests and crashes.

use proptest::prelude::*;

use super::*;

fn ids<const N: usize>(ids: [u64; N]) -> BTreeSet<NodeId> {
    ids.map(NodeId).into()
}

/// Three voters led by 1, learner 4, and 5 which is held back; all are up and caught up.
fn tier() -> (Configuration, LeaderFacts) {
    let now = Configuration::uniform(ids([1, 2, 3]), [(NodeId(4), false), (NodeId(5), true)]);
    let facts = LeaderFacts {
        leader: NodeId(1),
        up: ids([1, 2, 3, 4, 5]),
        lag: (1..=5).map(|id| (NodeId(id), id)).collect(),
        lack_membership: ids([]),
        retired: ids([9]),
        position: 40,
        in_flight: false,
    };
    (now, facts)
}

fn plan_change(change: RequestedChange) -> Result<MembershipStep, RefusalReason> {
    let (now, facts) = tier();
    plan(&now, &facts, change, None)
}

fn planned_target(change: RequestedChange) -> Configuration {
    match plan_change(change) {
        Ok(MembershipStep::Reconfigure(target)) => target,
        other => panic!("{change:?}: {other:?}"),
    }
}

#[test]
fn a_goal_is_reached_by_one_change_after_another() {
    let (now, _) = tier();
    let next = |now: &Configuration, goal: &MembershipGoal| next_change(now, goal);
    let two = NodeId(2);
    let three = NodeId(3);
    let four = NodeId(4);
    let six = NodeId(6);
    for (goal, change) in [
        (MembershipGoal::Voter(six, vec![three]), Some(RequestedChange::Add(six))),
        (MembershipGoal::Voter(four, vec![]), Some(RequestedChange::Promote(four))),
        (
            MembershipGoal::Voter(four, vec![six, three]),
            Some(RequestedChange::Replace { old: three, new: four }),
        ),
        (MembershipGoal::Voter(two, vec![]), None),
        (MembershipGoal::Voter(two, vec![six, four]), Some(RequestedChange::Remove(four))),
        (MembershipGoal::Voter(NodeId(5), vec![three]), None),
        (MembershipGoal::Removed(four), Some(RequestedChange::Remove(four))),
        (MembershipGoal::Removed(six), None),
    ] {
        assert_eq!(next(&now, &goal), change, "{goal:?}");
    }
    // A running joint change counts as done, but the voter that it removes is still a member.
    let joint = now.joint(&Configuration::uniform(ids([1, 2, 4]), [(NodeId(5), true)]));
    assert_eq!(next(&joint, &MembershipGoal::Voter(four, vec![])), None);
    assert_eq!(
        next(&joint, &MembershipGoal::Voter(four, vec![three])),
        Some(RequestedChange::Remove(three))
    );
}

#[test]
fn each_change_yields_the_expected_configuration() {
    let four = NodeId(4);
    let target = planned_target(RequestedChange::Add(NodeId(6)));
    assert_eq!(target.learners.get(&NodeId(6)), Some(&false));
    assert_eq!(planned_target(RequestedChange::Promote(four)).voters, [ids([1, 2, 3, 4])]);
    // A promotion clears the held-back flag.
    let target = planned_target(RequestedChange::Promote(NodeId(5)));
    assert_eq!((target.voters, target.learners), (vec![ids([1, 2, 3, 5])], [(four, false)].into()));
    let target = planned_target(RequestedChange::Demote(NodeId(2)));
    assert_eq!(target.voters, [ids([1, 3])]);
    assert_eq!(target.learners.get(&NodeId(2)), Some(&true));
    assert_eq!(planned_target(RequestedChange::Demote(four)).learners.get(&four), Some(&true));
    let target = planned_target(RequestedChange::Remove(NodeId(2)));
    assert_eq!(target.voters, [ids([1, 3])]);
    assert!(!target.learners.contains_key(&NodeId(2)));
    assert!(!planned_target(RequestedChange::Remove(four)).learners.contains_key(&four));
    let target = planned_target(RequestedChange::Replace { old: NodeId(3), new: four });
    assert_eq!(
        (target.voters, target.learners),
        (vec![ids([1, 2, 4])], [(NodeId(5), true)].into())
    );
    assert_eq!(
        plan_change(RequestedChange::Transfer(NodeId(2))),
        Ok(MembershipStep::Transfer(NodeId(2)))
    );
}

#[test]
fn a_change_that_is_already_done_plans_nothing() {
    let changes = [
        RequestedChange::Add(NodeId(2)),
        RequestedChange::Add(NodeId(4)),
        RequestedChange::Promote(NodeId(2)),
        RequestedChange::Demote(NodeId(5)),
        RequestedChange::Transfer(NodeId(1)),
        RequestedChange::Remove(NodeId(9)),
        RequestedChange::Replace { old: NodeId(9), new: NodeId(3) },
    ];
    let (now, facts) = tier();
    let earlier = MembershipVersion::default();
    for change in changes {
        assert_eq!(
            plan(&now, &facts, change, Some(earlier)),
            Ok(MembershipStep::Nothing),
            "{change:?}"
        );
    }
}

#[test]
fn a_leaving_leader_transfers_leadership_first() {
    let one = NodeId(1);
    let leaving = [
        RequestedChange::Remove(one),
        RequestedChange::Demote(one),
        RequestedChange::Replace { old: one, new: NodeId(4) },
    ];
    for change in leaving {
        // Voter 2 lags less than voter 3.
        assert_eq!(plan_change(change), Ok(MembershipStep::Transfer(NodeId(2))), "{change:?}");
    }
}

#[test]
fn a_replacement_that_votes_already_keeps_its_vote() {
    let replaced = plan_change(RequestedChange::Replace { old: NodeId(3), new: NodeId(2) });
    assert!(matches!(replaced, Ok(MembershipStep::Reconfigure(_))), "{replaced:?}");
    assert_eq!(replaced, plan_change(RequestedChange::Remove(NodeId(3))));
}

#[test]
fn each_rule_refuses_the_changes_that_break_it() {
    let refused = [
        (RequestedChange::Add(NodeId(9)), RefusalReason::Retired(NodeId(9))),
        (RequestedChange::Promote(NodeId(9)), RefusalReason::Retired(NodeId(9))),
        (RequestedChange::Demote(NodeId(9)), RefusalReason::Retired(NodeId(9))),
        (RequestedChange::Promote(NodeId(7)), RefusalReason::Unknown(NodeId(7))),
        (RequestedChange::Remove(NodeId(7)), RefusalReason::Unknown(NodeId(7))),
        (RequestedChange::Demote(NodeId(7)), RefusalReason::Unknown(NodeId(7))),
        (RequestedChange::Transfer(NodeId(4)), RefusalReason::NoVoter(NodeId(4))),
        (RequestedChange::Transfer(NodeId(7)), RefusalReason::Unknown(NodeId(7))),
        (
            RequestedChange::Replace { old: NodeId(4), new: NodeId(5) },
            RefusalReason::NoVoter(NodeId(4)),
        ),
        (
            RequestedChange::Replace { old: NodeId(2), new: NodeId(2) },
            RefusalReason::Voter(NodeId(2)),
        ),
        (
            RequestedChange::Replace { old: NodeId(2), new: NodeId(7) },
            RefusalReason::Unknown(NodeId(7)),
        ),
    ];
    for (change, refusal) in refused {
        assert_eq!(plan_change(change), Err(refusal), "{change:?}");
    }
    let (now, mut facts) = tier();
    facts.lag.insert(NodeId(4), CAUGHT_UP_ENTRIES + 1);
    facts.lag.remove(&NodeId(5));
    for (id, entries) in [(NodeId(4), CAUGHT_UP_ENTRIES + 1), (NodeId(5), u64::MAX)] {
        let behind = RefusalReason::Behind { id, entries };
        assert_eq!(plan(&now, &facts, RequestedChange::Promote(id), None), Err(behind.clone()));
        assert!(behind.to_string().contains(&CAUGHT_UP_ENTRIES.to_string()), "{behind}");
        let replace = RequestedChange::Replace { old: NodeId(2), new: id };
        assert_eq!(plan(&now, &facts, replace, None), Err(behind));
    }
    facts.up.remove(&NodeId(4));
    let promote = plan(&now, &facts, RequestedChange::Promote(NodeId(4)), None);
    assert_eq!(promote, Err(RefusalReason::Down(NodeId(4))));
}

#[test]
fn a_learner_without_the_membership_gets_no_vote() {
    let (now, mut facts) = tier();
    let new = NodeId(4);
    facts.lack_membership.insert(new);
    for change in [RequestedChange::Promote(new), RequestedChange::Replace { old: NodeId(2), new }]
    {
        let behind = RefusalReason::Behind { id: new, entries: 4 };
        assert_eq!(plan(&now, &facts, change, None), Err(behind));
    }
}

#[test]
fn changes_must_keep_a_quorum_of_live_voters() {
    let (now, mut facts) = tier();
    facts.up.remove(&NodeId(3));
    // Two live voters of three: without one of them there would be one of two.
    let refused = plan(&now, &facts, RequestedChange::Remove(NodeId(2)), None);
    assert_eq!(refused, Err(RefusalReason::NoQuorum { alive: 1, voters: 2 }));
    let refused = plan(&now, &facts, RequestedChange::Demote(NodeId(1)), None);
    assert_eq!(
        refused,
        Err(RefusalReason::NoQuorum { alive: 1, voters: 2 }),
        "not even after a transfer"
    );
    // The dead one can be taken out, and replaced by one joint change.
    for change in [
        RequestedChange::Remove(NodeId(3)),
        RequestedChange::Replace { old: NodeId(3), new: NodeId(4) },
    ] {
        assert!(
            matches!(plan(&now, &facts, change, None), Ok(MembershipStep::Reconfigure(_))),
            "{change:?}"
        );
    }
    facts.up.remove(&NodeId(2));
    let refused =
        plan(&now, &facts, RequestedChange::Replace { old: NodeId(3), new: NodeId(4) }, None);
    assert_eq!(refused, Err(RefusalReason::NoQuorum { alive: 1, voters: 3 }));
    let alone = Configuration::uniform(ids([1]), []);
    let last = plan(&alone, &facts, RequestedChange::Remove(NodeId(1)), None);
    assert_eq!(last, Err(RefusalReason::LastVoter(NodeId(1))));
}

#[test]
fn concurrent_and_stale_changes_are_refused() {
    let (now, mut facts) = tier();
    let version = membership_version(&now, &facts);
    let change = RequestedChange::Remove(NodeId(2));
    assert!(plan(&now, &facts, change, Some(version)).is_ok());
    let older = MembershipVersion { position: 39, ..version };
    let stale = RefusalReason::Stale { expected: older, now: version };
    assert_eq!(plan(&now, &facts, change, Some(older)), Err(stale.clone()));
    assert!(stale.to_string().contains(&version.to_string()), "{stale}");
    facts.in_flight = true;
    assert_eq!(plan(&now, &facts, change, Some(version)), Err(RefusalReason::InFlight));
    facts.in_flight = false;
    let joint = now.joint(&planned_target(change));
    assert_eq!(plan(&joint, &facts, change, None), Err(RefusalReason::InFlight));
}

#[test]
fn an_interrupted_joint_change_is_completed_as_planned() {
    let (now, _) = tier();
    for change in [RequestedChange::Remove(NodeId(2)), RequestedChange::Demote(NodeId(2))] {
        let target = planned_target(change);
        // In the log, a voter that is to be held back is already marked in the joint entry.
        let held = |id| target.learners.get(&id).copied().unwrap_or_default();
        let mut joint = now.joint(&target);
        joint.learners.retain(|id, _| !joint.voters.iter().any(|set| set.contains(id)));
        assert_eq!(finish_joint(&joint, held), Some(target.clone()), "{change:?}");
    }
    assert_eq!(finish_joint(&now, |_| true), None);
}

#[test]
fn versions_round_trip_and_differ_between_memberships() {
    let mark = MembershipVersion { position: 412, hash: 0x9f3a_01bc };
    assert_eq!(mark.to_string(), "412/9f3a01bc");
    assert_eq!("412/9f3a01bc".parse(), Ok(mark));
    for wrong in ["", "412", "412/", "412/9f3a01bcd", "x/9f3a01bc", "412/9f3a01bg"] {
        assert!(
            wrong.parse::<MembershipVersion>().unwrap_err().contains("POSITION/HASH"),
            "{wrong}"
        );
    }
    let changes = [
        RequestedChange::Promote(NodeId(4)),
        RequestedChange::Demote(NodeId(4)),
        RequestedChange::Remove(NodeId(4)),
        RequestedChange::Demote(NodeId(2)),
        RequestedChange::Remove(NodeId(2)),
    ];
    let hashes =
        changes.map(|change| planned_target(change).hash()).into_iter().chain([tier().0.hash()]);
    assert_eq!(hashes.collect::<BTreeSet<_>>().len(), 6);
}

/// One event of a random history.
#[derive(Clone, Copy, Debug)]
enum HistoryEvent {
    Request(RequestedChange),
    Crash(NodeId),
    Start(NodeId),
    CatchUp(NodeId),
    Elect(NodeId),
}

fn any_event() -> impl Strategy<Value = HistoryEvent> {
    let id = || (1..=8u64).prop_map(NodeId);
    prop_oneof![
        id().prop_map(|id| HistoryEvent::Request(RequestedChange::Add(id))),
        id().prop_map(|id| HistoryEvent::Request(RequestedChange::Promote(id))),
        id().prop_map(|id| HistoryEvent::Request(RequestedChange::Demote(id))),
        id().prop_map(|id| HistoryEvent::Request(RequestedChange::Remove(id))),
        (id(), id())
            .prop_map(|(old, new)| HistoryEvent::Request(RequestedChange::Replace { old, new })),
        id().prop_map(|id| HistoryEvent::Request(RequestedChange::Transfer(id))),
        id().prop_map(HistoryEvent::Crash),
        id().prop_map(HistoryEvent::Start),
        id().prop_map(HistoryEvent::CatchUp),
        id().prop_map(HistoryEvent::Elect),
    ]
}

fn all_voters(config: &Configuration) -> BTreeSet<NodeId> {
    config.voters.iter().flatten().copied().collect()
}

/// Asserts the invariants of a planned step.
fn check_step(
    now: &Configuration,
    facts: &LeaderFacts,
    change: RequestedChange,
    step: &MembershipStep,
) {
    let old = now.settled().unwrap();
    match step {
        MembershipStep::Nothing => {}
        MembershipStep::Transfer(to) => {
            assert!(old.contains(to) && facts.up.contains(to) && *to != facts.leader);
        }
        MembershipStep::Reconfigure(target) => {
            let new = target.settled().unwrap();
            let joint = now.joint(target);
            assert!(now.has_quorum(&facts.up), "{change:?} could not be committed");
            assert!(joint.has_quorum(&facts.up), "{change:?} loses the quorum on the way");
            assert!(target.has_quorum(&facts.up), "{change:?} loses the quorum");
            assert!(joint.voters.len() <= 2 && new.contains(&facts.leader));
            assert!(new.difference(old).count() <= 1 && old.difference(new).count() <= 1);
            for new_voter in new.difference(old) {
                assert!(now.learners.contains_key(new_voter), "{new_voter} votes without the log");
                assert!(facts.lag[new_voter] <= CAUGHT_UP_ENTRIES && facts.up.contains(new_voter));
            }
            let members = all_voters(target).into_iter().chain(target.learners.keys().copied());
            for id in members {
                assert!(!facts.retired.contains(&id), "{id} rejoined after its removal");
            }
            assert!(new.iter().all(|id| !target.learners.contains_key(id)));
            assert!(new.len() <= VOTERS_MAX && target.learners.len() <= LEARNERS_MAX);
        }
    }
}

/// Runs a history, starting from a tier of one voter. Returns the number of changes made.
fn run(history: &[HistoryEvent]) -> usize {
    let mut now = Configuration::uniform(ids([1]), []);
    let mut facts = LeaderFacts {
        leader: NodeId(1),
        up: ids([1]),
        lag: [(NodeId(1), 0)].into(),
        ..LeaderFacts::default()
    };
    let mut made = 0;
    for each in history {
        match *each {
            HistoryEvent::Crash(id) if id != facts.leader => drop(facts.up.remove(&id)),
            HistoryEvent::Start(id) => drop(facts.up.insert(id)),
            HistoryEvent::CatchUp(id) if facts.up.contains(&id) => drop(facts.lag.insert(id, 0)),
            HistoryEvent::Elect(id) if facts.up.contains(&id) && all_voters(&now).contains(&id) => {
                facts.leader = id;
            }
            HistoryEvent::Crash(_) | HistoryEvent::CatchUp(_) | HistoryEvent::Elect(_) => {}
            HistoryEvent::Request(change) => {
                let Ok(step) = plan(&now, &facts, change, Some(membership_version(&now, &facts)))
                else {
                    continue;
                };
                check_step(&now, &facts, change, &step);
                match step {
                    MembershipStep::Nothing => {}
                    MembershipStep::Transfer(to) => facts.leader = to,
                    MembershipStep::Reconfigure(target) => {
                        // No other change is planned while the configuration is joint.
                        let joint = now.joint(&target);
                        if joint.voters.len() > 1 {
                            let other =
                                plan(&joint, &facts, RequestedChange::Add(NodeId(99)), None);
                            assert_eq!(other, Err(RefusalReason::InFlight));
                        }
                        let before = all_voters(&now).into_iter().chain(now.learners.into_keys());
                        let stays = |id: &NodeId| {
                            target.learners.contains_key(id) || all_voters(&target).contains(id)
                        };
                        facts.retired.extend(before.filter(|id| !stays(id)));
                        now = target;
                        facts.position += 1;
                        made += 1;
                    }
                }
            }
        }
    }
    made
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2_000))]

    #[test]
    fn no_step_of_any_history_breaks_a_rule(history in prop::collection::vec(any_event(), 1..200)) {
        run(&history);
    }
}

#[test]
fn a_scripted_history_makes_the_expected_number_of_changes() {
    let grow = |id| {
        let id = NodeId(id);
        let requests =
            [RequestedChange::Add(id), RequestedChange::Promote(id)].map(HistoryEvent::Request);
        [HistoryEvent::Start(id), requests[0], HistoryEvent::CatchUp(id), requests[1]]
    };
    let mut history: Vec<HistoryEvent> = [2, 3, 4].into_iter().flat_map(grow).collect();
    history.push(HistoryEvent::Crash(NodeId(3)));
    history.extend(grow(5).into_iter().take(3));
    history
        .push(HistoryEvent::Request(RequestedChange::Replace { old: NodeId(3), new: NodeId(5) }));
    history.extend([
        HistoryEvent::Start(NodeId(3)),
        HistoryEvent::Request(RequestedChange::Add(NodeId(3))),
    ]);
    history.extend([
        HistoryEvent::Request(RequestedChange::Remove(NodeId(1))),
        HistoryEvent::Request(RequestedChange::Remove(NodeId(1))),
    ]);
    assert_eq!(run(&history), 9);
}
