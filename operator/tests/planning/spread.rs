//! Tests that rollouts and scale-in keep a pool spread over zones. The plan and the pods are the
//! operator's. A model of the scheduler follows each pod's constraint, and breaks ties at random.

use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use proptest::prelude::*;
use serde_json::json;
use shoal_operator::crd::{CacheCluster, CachePool};
use shoal_operator::plan::Op;
use shoal_operator::plan::pool::{DesiredPool, ObservedPool, PoolNodeFacts, plan};
use shoal_operator::resources::pods;

const ZONES: [&str; 3] = ["a", "b", "c"];
const STEPS_MAX: usize = 40;

fn ready_node(name: &str) -> PoolNodeFacts {
    PoolNodeFacts {
        name: name.to_owned(),
        pod: true,
        running: true,
        current: true,
        ready_since_s: Some(0),
        ..PoolNodeFacts::default()
    }
}

struct ZonedPool {
    nodes: Vec<(PoolNodeFacts, Pod)>,
    /// One random number per new node, for its name and for the scheduler's ties.
    dice: Vec<usize>,
}

impl ZonedPool {
    fn list_pods(&self, zone: &str) -> Vec<&Pod> {
        let in_zone = self.nodes.iter().filter(|(node, _)| node.zone.as_deref() == Some(zone));
        in_zone.map(|(_, pod)| pod).collect()
    }

    fn create_node(&mut self, tag: &str) {
        let spec = json!({ "image": { "repository": "shoal", "tag": tag } });
        let cluster = CacheCluster::new("demo", serde_json::from_value(spec).unwrap());
        let spec = json!({ "clusterRef": { "name": "demo" } });
        let pool = CachePool::new("edge", serde_json::from_value(spec).unwrap());
        let die = self.dice.pop().unwrap();
        let name = format!("edge-{die}-{}", self.dice.len());
        let mut pod = pods::node(&cluster, &pool, &name);
        pods::spread_by_template(&mut pod, &pool, self.nodes.iter().map(|(_, pod)| pod));

        let constraints = pod.spec.clone().unwrap().topology_spread_constraints.unwrap();
        let by_zone = constraints.into_iter().find(|it| it.topology_key.ends_with("/zone"));
        let labels = by_zone.unwrap().label_selector.unwrap().match_labels.unwrap();
        let counts =
            |other: &&Pod| labels.iter().all(|(key, it)| other.labels().get(key) == Some(it));
        let mut zones = ZONES;
        zones.rotate_left(die % ZONES.len());
        let zone = zones
            .into_iter()
            .min_by_key(|it| self.list_pods(it).into_iter().filter(counts).count());
        self.nodes
            .push((PoolNodeFacts { zone: zone.map(str::to_owned), ..ready_node(&name) }, pod));
    }

    /// Carries out plans until none has a step. Returns the zones' largest difference in nodes.
    fn converge(&mut self, wanted: &DesiredPool, tag: &str) -> usize {
        for _ in 0..STEPS_MAX {
            let nodes = self.nodes.iter().map(|(node, _)| node.clone()).collect();
            let planned = plan(&ObservedPool { nodes, ..ObservedPool::default() }, wanted);
            let Some(step) = planned.ready().next() else { break };
            match &step.op {
                Op::CreateNode => self.create_node(tag),
                drain => self.nodes.retain(|(node, _)| node.name != drain.target()),
            }
        }
        assert_eq!(self.nodes.len(), wanted.size);
        assert!(self.nodes.iter().all(|(node, _)| node.current));
        let counts = ZONES.map(|zone| self.list_pods(zone).len());
        counts.iter().max().unwrap() - counts.iter().min().unwrap()
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(40))]

    #[test]
    fn rollouts_and_scale_in_keep_the_zones_even(
        size in 3usize..8,
        max_surge in 0usize..3,
        dice in prop::collection::vec(0usize..999, STEPS_MAX),
    ) {
        let mut pool = ZonedPool { nodes: Vec::new(), dice };
        let max_unavailable = usize::from(max_surge == 0);
        let mut wanted = DesiredPool { size, max_surge, max_unavailable, ..DesiredPool::default() };
        prop_assert!(pool.converge(&wanted, "1") <= 1);
        for (node, _) in &mut pool.nodes {
            node.current = false;
        }
        prop_assert!(pool.converge(&wanted, "2") <= 1, "after the rollout");
        wanted.size = 3;
        prop_assert_eq!(pool.converge(&wanted, "2"), 0, "after the scale-in");
    }
}

#[test]
fn without_zones_a_node_that_shares_its_machine_leaves_first() {
    let nodes = [("n1", "a"), ("n2", "a"), ("n3", "b")].map(|(name, machine)| PoolNodeFacts {
        scheduled_on: Some(machine.to_owned()),
        ..ready_node(name)
    });
    let observed = ObservedPool { nodes: nodes.into(), ..ObservedPool::default() };
    let planned = plan(&observed, &DesiredPool { size: 2, ..DesiredPool::default() });
    assert_eq!(planned.steps[0].op.target(), "n2", "{planned:?}");
}
