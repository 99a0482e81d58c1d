//! Steps that drain machines, and that reach nodes at a machine's own address.

use serde_json::{Value, json};

use crate::StepOutcome;
use crate::faults::pods;
use crate::kube::{CLUSTER, Kube, NAMESPACE, POOL, name, serves, sleep_s};
use crate::mirror;
use crate::objects;
use crate::private;
use crate::steps;

/// The rate and duration of a load on the node-local service: more than any other node receives in
/// that time.
const LOCAL_RATE: u64 = 300;
const LOCAL_S: u64 = 4;
/// The minimum number of verified responses. Even a busy machine reaches it, and it exceeds what
/// the background load sends.
const LOCAL_ANSWERS_MIN: u64 = 250;
/// Requests from outside the cluster to a machine's address.
const FROM_OUTSIDE: u64 = 300;
/// Timeout for draining machines.
const DRAIN_WITHIN_S: f64 = 300.0;

pub(crate) fn members_on(kube: &Kube, machine: &str) -> usize {
    let members = [pods(kube, "super"), pods(kube, "node")].concat();
    members.iter().filter(|pod| pod["spec"]["nodeName"] == machine).count()
}

/// Machines that run pods.
pub(crate) fn all(kube: &Kube) -> Vec<String> {
    kube.list("nodes", "!node-role.kubernetes.io/control-plane").iter().map(name).collect()
}

/// Machines without the origin and the load.
pub(crate) fn others(kube: &Kube) -> Vec<String> {
    let home = objects::home_machine(kube);
    all(kube).into_iter().filter(|machine| *machine != home).collect()
}

const DRAIN: [&str; 4] =
    ["--ignore-daemonsets", "--delete-emptydir-data", "--force", "--timeout=280s"];

/// Drains a machine as for maintenance, then uncordons it.
pub(crate) fn drain_one(kube: &Kube) -> StepOutcome {
    let Some(machine) = others(kube).into_iter().max_by_key(|it| members_on(kube, it)) else {
        return Ok("skipped: the cluster has one machine only".to_owned());
    };
    let moved = members_on(kube, &machine);
    let drained = kube.kubectl(&[&["drain", &machine], &DRAIN[..]].concat());
    sleep_s(5);
    kube.kubectl(&["uncordon", &machine])?;
    drained?;
    kube.wait_ready(240.0)?;
    Ok(format!("{machine} with {moved} members; namespace {NAMESPACE}"))
}

/// Drains two machines at once. Volumes tie super-nodes to their machines, so the second drain must
/// wait for the first. Each machine is uncordoned as soon as it is empty.
pub(crate) fn drain_two(kube: &Kube) -> StepOutcome {
    let machines = others(kube);
    let [first, second, ..] = &machines[..] else {
        return Ok("skipped: the cluster has too few machines".to_owned());
    };
    let moved = members_on(kube, first) + members_on(kube, second);
    let mut drains = Vec::new();
    for machine in [first, second] {
        drains.push((machine, kube.start(&[&["drain", machine], &DRAIN[..]].concat())?));
    }
    let mut order = Vec::new();
    let done = kube.wait(DRAIN_WITHIN_S, "the drains", || {
        let mut left = Vec::new();
        for (machine, mut drain) in drains.drain(..) {
            match drain.try_wait().map_err(|error| error.to_string())? {
                None => left.push((machine, drain)),
                Some(status) => {
                    kube.kubectl(&["uncordon", machine])?;
                    order.push(format!("{machine} ({status})"));
                }
            }
        }
        drains = left;
        if drains.is_empty() { Ok(()) } else { Err(format!("done: {order:?}")) }
    });
    for (machine, mut drain) in drains {
        let _ = drain.kill();
        let _ = drain.wait();
        kube.kubectl(&["uncordon", machine])?;
    }
    done?;
    if order.iter().any(|text| !text.contains("exit status: 0")) {
        return Err(format!("some drains failed: {order:?}"));
    }
    kube.wait_ready(240.0)?;
    Ok(format!("{} with {moved} members", order.join(", ")))
}

/// Runs one node on every machine. That node must serve local pods through the node-local service,
/// outside requests to the machine's address, and containerd's pulls.
pub(crate) fn node_local(kube: &Kube) -> StepOutcome {
    let machines = kube.list("nodes", "!node-role.kubernetes.io/control-plane");
    // The mirror's container writes host files, which a restricted namespace forbids.
    set_pod_security(kube, "privileged")?;
    let registry_mirror = private::registry_mirror_spec(kube, mirror::HOSTS_DIR);
    let everywhere = json!({ "perMachine": true, "registryMirror": registry_mirror });
    kube.patch("cachepool", POOL, &json!({ "spec": everywhere }))?;
    let found = kube.wait_idle(400.0).and_then(|()| check_every_machine(kube, &machines));
    let back = json!({ "perMachine": false, "registryMirror": null });
    kube.patch("cachepool", POOL, &json!({ "spec": back }))?;
    steps::scale_pool(kube, 2)?;
    kube.wait_idle(400.0)?;
    set_pod_security(kube, "restricted")?;
    private::wait_for_hosts(kube, mirror::HOSTS_DIR, false)?;
    found
}

fn check_every_machine(kube: &Kube, machines: &[Value]) -> StepOutcome {
    let service = kube.get("service", &format!("{CLUSTER}-local"));
    let port = service["spec"]["ports"][0]["nodePort"].as_u64().ok_or("no port on the machines")?;
    let mut served = Vec::new();
    let mut outside = String::new();
    for machine in machines.iter().map(name) {
        // A terminating node may still exist on this machine.
        let own = |pod: &Value| pod["spec"]["nodeName"] == *machine && serves(pod);
        let node = pods(kube, "node").into_iter().find(own);
        let node = node.as_ref().map(name).ok_or(format!("no node on {machine}"))?;
        let before = requests_served(kube, &node)?;
        let sums = run_local_load(kube, &machine)?;
        let verified = sums["verified"].as_u64();
        let failed = sums["failed"].as_u64();
        let more = requests_served(kube, &node)? - before;
        if failed != Some(0) || verified < Some(LOCAL_ANSWERS_MIN) {
            return Err(format!("{machine}: {verified:?} were answered and {failed:?} failed"));
        }
        if Some(more) < verified {
            return Err(format!("{node} on {machine} answered {more} of {verified:?}"));
        }
        served.push(format!("{machine} {}", verified.unwrap_or_default()));
        let url = format!(
            "http://{}:{port}/ready",
            mirror::format_url_host(&address_of(kube, &machine)?)
        );
        let before = requests_served(kube, &node)?;
        if let Err(why) = kube.request_repeatedly(&url, FROM_OUTSIDE) {
            outside = format!("; machines' addresses are not reached from here: {why}");
            continue;
        }
        let more = requests_served(kube, &node)? - before;
        if more < FROM_OUTSIDE {
            return Err(format!(
                "{node} on {machine} answered {more} of {FROM_OUTSIDE} from outside"
            ));
        }
        outside = format!("; {FROM_OUTSIDE} each from outside at the machine's address");
    }
    let pulled = mirror::pull(kube, &service, machines)?;
    let served = served.join(", ");
    Ok(format!("served by the local node: {served}{outside}; {pulled}"))
}

pub(crate) fn set_pod_security(kube: &Kube, level: &str) -> Result<(), String> {
    let label = format!("pod-security.kubernetes.io/enforce={level}");
    kube.kubectl(&["label", "--overwrite", "namespace", NAMESPACE, &label]).map(|_| ())
}

fn address_of(kube: &Kube, machine: &str) -> Result<String, String> {
    let node = kube.get("node", machine);
    let all = node["status"]["addresses"].as_array().cloned().unwrap_or_default();
    let own = all.iter().find(|address| address["type"] == "InternalIP");
    let own = own.and_then(|address| address["address"].as_str());
    own.map(str::to_owned).ok_or_else(|| format!("{machine} has no address"))
}

/// Requests that a node has answered.
pub(crate) fn requests_served(kube: &Kube, node: &str) -> Result<u64, String> {
    sum_metric(kube, node, "shoal_edge_requests_total")
}

/// The sum of a node's series that start with `series`.
pub(crate) fn sum_metric(kube: &Kube, node: &str, series: &str) -> Result<u64, String> {
    let path = format!("/api/v1/namespaces/{NAMESPACE}/pods/{node}:9400/proxy/metrics");
    let text = kube.kubectl(&["get", "--raw", &path])?;
    let matching = text.lines().filter(|line| line.starts_with(series));
    Ok(matching.filter_map(|line| line.rsplit(' ').next()?.parse::<u64>().ok()).sum())
}

/// Runs a load on `machine`, and returns its final totals.
fn run_local_load(kube: &Kube, machine: &str) -> Result<Value, String> {
    let name = format!("local-{machine}");
    let _ = kube.kubectl(&["delete", "pod", &name, "--ignore-not-found", "--wait"]);
    kube.apply(&[objects::local_load(kube, &name, machine, LOCAL_RATE, LOCAL_S)])?;
    kube.wait(60.0, "the local load", || {
        let phase = kube.get("pod", &name)["status"]["phase"].clone();
        if phase == "Succeeded" || phase == "Failed" {
            Ok(())
        } else {
            Err(format!("it is {phase}"))
        }
    })?;
    let log = kube.kubectl(&["logs", &name])?;
    kube.kubectl(&["delete", "pod", &name, "--wait=false"])?;
    let last = log.lines().rev().find(|line| line.starts_with("{\"at_ms\""));
    let last = last.and_then(|line| serde_json::from_str(line).ok());
    last.ok_or_else(|| format!("{name} logged no totals: {log}"))
}
