//! End-to-end test (`make e2e`): the operator grows, shrinks and upgrades a cluster under load
//! without one failed request. It needs a Kubernetes cluster with the images, `kubectl` and `helm`;
//! `operator/tests/e2e/run.sh` sets those up and documents each variable.
//!
//! The load is a pod that sends requests through the cluster's service and verifies every byte. It
//! runs throughout; a step's cost is the difference between the totals before and after it. One
//! case is counted separately and is not a failure: a reused connection is closed and the client
//! resends the request, as every HTTP client does.
//!
//! | file | purpose |
//! |---|---|
//! | `settings` | the environment variables |
//! | `kube` | `kubectl`, `helm` and polling |
//! | `objects` | the objects that the test creates |
//! | `load` | the load and its totals |
//! | `origin` | the origin's access log |
//! | `steps`, `upgrade`, `faults`, `versions` | steps: scaling, upgrades, losses |
//! | `by_hand`, `disks`, `machines`, `monitoring`, `per_machine`, `pools`, `runs` | further steps |
//! | `autoscaling` | the pool follows its load and its working set |
//! | `mirror`, `private` | registries behind Shoal |
//! | `chart_mirror` | the mirror that one value of the chart turns on |
//! | `web_site` | the manual's web site through rollouts; `shop` is its application, `ingress` its proxy, `visitors` its load |
//! | `lost` | the loss of a machine |
//! | `pins` | a pinned image outlasts its registry, its machine and a flood |
//! | `report` | the result table and JSON file |

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod autoscaling;
mod by_hand;
mod chart_mirror;
mod disks;
mod faults;
mod ingress;
mod kube;
mod load;
mod lost;
mod machines;
mod mirror;
mod monitoring;
mod objects;
mod origin;
mod per_machine;
mod pins;
mod pools;
mod private;
mod report;
mod runs;
mod settings;
mod shop;
mod steps;
mod upgrade;
mod versions;
mod visitors;
mod web_site;

use kube::Kube;
use load::BackgroundLoad;
use report::{ProofReport, StepRow};
use settings::ProofSettings;

/// The load continues this long after a step, so that late effects are attributed to that step.
const AFTER_STEP_S: u64 = 5;

/// A note for the step's row in the report, or why the step failed.
type StepOutcome = Result<String, String>;

/// A named step of the test.
struct ProofStep {
    name: &'static str,
    act: fn(&Kube) -> StepOutcome,
}

const STEPS: &[ProofStep] = &[
    ProofStep { name: upgrade::OPERATOR_STEP, act: upgrade::upgrade_operator },
    ProofStep { name: "upgrade: members", act: upgrade::upgrade_members },
    ProofStep { name: "helm test", act: runs::helm_test },
    ProofStep { name: "monitoring", act: monitoring::scrape },
    ProofStep { name: "super-nodes 3 to 5", act: steps::more_super_nodes },
    ProofStep { name: "super-nodes 5 to 3", act: steps::fewer_super_nodes },
    ProofStep { name: "pool 2 to 6", act: steps::more_nodes },
    ProofStep { name: "pool 6 to 2", act: steps::fewer_nodes },
    ProofStep { name: "restart on volumes", act: disks::roll },
    ProofStep { name: "lose a volume", act: faults::lose_volume },
    ProofStep { name: "delete a node", act: faults::delete_node },
    ProofStep { name: "kill the operator", act: faults::kill_operator },
    ProofStep { name: "certificates", act: faults::rotate_certificates },
    ProofStep { name: "site", act: faults::change_site },
    ProofStep { name: "purge and prefetch", act: runs::purge_and_prefetch },
    ProofStep { name: "load test", act: runs::load_test },
    ProofStep { name: "kubectl shoal", act: by_hand::plugin },
    ProofStep { name: "Helm 3 and 4", act: by_hand::helm_upgrades },
    ProofStep { name: "helm test without nodes", act: by_hand::test_without_nodes },
    ProofStep { name: "web rollouts", act: web_site::roll_out },
    ProofStep { name: "mirror by one value", act: chart_mirror::pull_on_two_machines },
    ProofStep { name: "drain a machine", act: machines::drain_one },
    ProofStep { name: "drain two machines", act: machines::drain_two },
    ProofStep { name: "a node on every machine", act: machines::node_local },
    ProofStep { name: "machines come and go", act: per_machine::follow_machines },
    ProofStep { name: "ephemeral storage", act: pools::request_storage },
    ProofStep { name: "versions apart", act: versions::version_skew },
    ProofStep { name: MACHINE_LOSS_STEP, act: lost::kill_machine },
    ProofStep { name: "replace its members", act: lost::replace },
    ProofStep { name: pins::LOSS_STEP, act: pins::lose_sources },
    ProofStep { name: "pins: flood, then pull", act: pins::start_on_new_machine },
    // These mostly wait, so they run last: a failure of any other step shows ten minutes sooner.
    ProofStep { name: "autoscaling: requests", act: autoscaling::follow_requests },
    ProofStep { name: "autoscaling: working set", act: autoscaling::follow_working_set },
];

/// Only a step that destroys a machine may lose requests: those in flight, and those that
/// Kubernetes still sends there. That is at most half of the requests for 30 seconds.
const MACHINE_LOSS_STEP: &str = "a machine dies";
const LOST_MAX: u64 = 1_000;

/// A negative control that runs only when named: the site is not served for a while, and the load
/// must notice.
const CONTROL: ProofStep = ProofStep { name: "control", act: faults::lose_host };
/// The same fault as an ordinary step, which must make the test fail.
const FAULT: ProofStep = ProofStep { name: "fault", act: faults::lose_host };

fn origin_bytes_sent(kube: &Kube) -> u64 {
    origin::OriginAccessLog::read(kube).map_or(0, |log| log.bytes())
}

#[test]
#[ignore = "needs a Kubernetes cluster: make e2e"]
fn no_request_fails() {
    let settings = ProofSettings::from_environment();
    let kube = Kube::new(settings);
    let mut report = ProofReport::open(&kube.settings);
    if kube.settings.wants("install") {
        report.add_install(steps::install(&kube));
    }
    let mut load = BackgroundLoad::start(&kube);
    let is_selected = |step: &&ProofStep| kube.settings.wants(step.name);
    let by_name = [&CONTROL, &FAULT].into_iter().filter(|step| kube.settings.is_named(step.name));
    for step in STEPS.iter().filter(is_selected).chain(by_name) {
        let before = load.totals();
        let origin_before = origin_bytes_sent(&kube);
        let begun = kube::ProofStopwatch::start();
        let found = (step.act)(&kube);
        let took_s = begun.seconds();
        kube::sleep_s(AFTER_STEP_S);
        let after = load.totals();
        let origin_bytes = origin_bytes_sent(&kube).saturating_sub(origin_before);
        let failures = load.failures();
        let row = StepRow::new(step.name, found, took_s, origin_bytes, &before, &after);
        let row = match step.name {
            MACHINE_LOSS_STEP | pins::LOSS_STEP => row.allow_losses(LOST_MAX),
            name if name == CONTROL.name => row.control(),
            _ => row,
        };
        report.add(row, failures);
    }
    load.stop();
    report.finish();
}
