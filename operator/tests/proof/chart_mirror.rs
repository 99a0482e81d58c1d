//! Turns the image mirror on with the chart's value `mirror.distribution`, and pulls an image with
//! containerd on two machines. The registry's own log must agree with `kubectl shoal mirror`.
//!
//! The image's registry has no address, so a pull can only succeed through the mirror.

use std::fs;
use std::path::Path;

use serde_json::json;

use crate::kube::Kube;
use crate::mirror::{self, HOSTS_DIR, IMAGE_BYTES};
use crate::{StepOutcome, lost, machines, objects, steps};

/// The release and its namespace, as in the manual.
const RELEASE: &str = "images";
/// The name of the pool and the site that the chart creates.
const MIRROR: &str = "mirror";
/// The registry's name in images, and where `cluster.sh registry` serves it.
const REGISTRY: &str = "mirrored.example.com";
const ORIGIN: &str = "http://registry.e2e:5010";
/// How far a figure of the plug-in may be from the registry's: it prints one decimal.
const ROUNDING_MIB: f64 = 0.11;

pub(crate) fn pull_on_two_machines(kube: &Kube) -> StepOutcome {
    let all = machines::all(kube);
    let (Some(folder), [first, second, ..]) = (&kube.settings.machines, &all[..]) else {
        return Ok("skipped: this test does not control two machines".to_owned());
    };
    let own = &kube.within(RELEASE);
    let mut namespace = objects::namespace(RELEASE);
    namespace["metadata"]["labels"]["pod-security.kubernetes.io/enforce"] = json!("privileged");
    kube.apply(&[namespace])?;
    lost::cluster(&["registry", "start"])?;
    let found = install(own)
        .and_then(|()| wait_for_hosts(kube, folder, true))
        .and_then(|()| pull_and_compare(kube, folder, [first, second]));
    lost::cluster(&["registry", "stop"])?;
    let uninstalled = kube.plain_helm("helm", &["uninstall", RELEASE, "--namespace", RELEASE]);
    let removed = uninstalled.and_then(|_| wait_for_hosts(kube, folder, false));
    kube.kubectl(&["delete", "namespace", RELEASE, "--timeout=180s"])?;
    found.and_then(|note| removed.map(|()| note))
}

/// The further values only replace the public registries by the test's own.
fn install(kube: &Kube) -> Result<(), String> {
    let values = json!({
        "registry": kube.settings.registry,
        "image": { "tag": kube.settings.versions[1], "pullPolicy": kube.settings.pull_policy },
        "operator": { "enabled": false },
        "mirror": { "registries": [format!("{REGISTRY}={ORIGIN}")] },
        "sites": { MIRROR: { "origin": ORIGIN, "follow": ["registry.e2e"] } },
    });
    let args = ["install", RELEASE, &steps::chart(), "--namespace", RELEASE];
    kube.helm(&[&args[..], &["--set", "mirror.distribution=containerd"]].concat(), &values)?;
    kube.wait(240.0, "the mirror", || {
        kube.is_ready("cachepool", MIRROR)?;
        kube.is_ready("cachesite", MIRROR)
    })
}

/// Waits until containerd has the mirror's file on every machine, or on none.
fn wait_for_hosts(kube: &Kube, folder: &Path, exists: bool) -> Result<(), String> {
    let file = |machine| folder.join(machine).join(HOSTS_DIR).join(REGISTRY).join("hosts.toml");
    let files: Vec<_> = machines::all(kube).into_iter().map(file).collect();
    kube.wait(90.0, "the mirror's files", || match files.iter().find(|it| it.exists() != exists) {
        Some(file) => Err(format!("{} exists: {}", file.display(), !exists)),
        None => Ok(()),
    })
}

fn pull_and_compare(kube: &Kube, folder: &Path, pullers: [&String; 2]) -> StepOutcome {
    let log = folder.join("log/own-registry.log");
    let read_sent = || fs::read_to_string(&log).map(|text| sum_sent_bytes(&text));
    let mut sent = [0; 2];
    for (machine, sent) in pullers.iter().zip(&mut sent) {
        mirror::run(kube, machine, &format!("{REGISTRY}/mirrored:1"), None)?;
        *sent = read_sent().map_err(|error| format!("{}: {error}", log.display()))?;
    }
    let (image_bytes, again_bytes) = (sent[0], sent[1] - sent[0]);
    let costs = format!(
        "the registry sent {image_bytes} bytes for {}, and {again_bytes} for {}",
        pullers[0], pullers[1]
    );
    if !(IMAGE_BYTES..2 * IMAGE_BYTES).contains(&image_bytes) || again_bytes * 100 > image_bytes {
        return Err(costs);
    }
    let report = kube.within(RELEASE).plugin(&["mirror"])?;
    let image_mib = image_bytes as f64 / f64::from(1 << 20);
    let expect = |row: &str, column: usize, wanted_mib: f64| match read_cell(&report, row, column) {
        Some(mib) if (mib - wanted_mib).abs() < ROUNDING_MIB => Ok(()),
        _ => Err(format!("{costs}, but `kubectl shoal mirror` printed for {row}: {report}")),
    };
    for machine in machines::all(kube) {
        expect(&machine, 2, if pullers.contains(&&machine) { image_mib } else { 0.0 })?;
    }
    expect(REGISTRY, 2, 2.0 * image_mib)?;
    expect(REGISTRY, 3, image_mib)?;
    let saved = read_cell(&report, REGISTRY, 4).filter(|percent| (49.0..=50.0).contains(percent));
    let saved = saved.ok_or_else(|| format!("half of the bytes were saved: {report}"))?;
    Ok(format!("{costs}; `kubectl shoal mirror` agrees, with {saved} % saved"))
}

/// The body bytes of all successful `GET`s in the registry's access log.
fn sum_sent_bytes(log: &str) -> u64 {
    let read_bytes = |line: &str| {
        let (_, response) = line.split_once("] \"GET /v2/mirrored/")?.1.split_once("\" ")?;
        let mut words = response.split(' ');
        words.next().filter(|status| status.starts_with('2'))?;
        words.next()?.parse::<u64>().ok()
    };
    log.lines().filter_map(read_bytes).sum()
}

/// A number in the row of the plug-in's tables that starts with `row`.
fn read_cell(report: &str, row: &str, column: usize) -> Option<f64> {
    let line = report.lines().find(|line| line.split(' ').next() == Some(row))?;
    line.split_whitespace().nth(column)?.trim_end_matches('%').parse().ok()
}
