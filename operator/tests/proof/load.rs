//! Runs the load generator and reads its totals from the JSON line that it logs each second.

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use serde_json::Value;

use crate::kube::{Kube, NAMESPACE};
use crate::objects;

const NAME: &str = "load";
/// Timeout for the next line. The load reports a failure up to its own timeout after the cause,
/// because it waits for requests in flight.
const LINE_WITHIN_S: f64 = 60.0;

/// The load's totals at one time.
#[derive(Clone, Debug, Default)]
pub(crate) struct LoadTotals {
    pub(crate) verified: u64,
    pub(crate) failed: u64,
    pub(crate) wrong: u64,
    pub(crate) resent: u64,
    pub(crate) received_bytes: u64,
}

/// A running load generator.
pub(crate) struct BackgroundLoad<'a> {
    kube: &'a Kube,
    file: PathBuf,
    follower: Child,
    failures_returned: usize,
}

impl<'a> BackgroundLoad<'a> {
    pub(crate) fn start(kube: &'a Kube) -> Self {
        let _ = kube.kubectl(&["delete", "pod", NAME, "--ignore-not-found", "--wait"]);
        kube.apply(&[objects::load(kube, NAME)]).unwrap();
        let running = || {
            if kube.get("pod", NAME)["status"]["phase"] == "Running" {
                Ok(())
            } else {
                Err("it does not run".to_owned())
            }
        };
        kube.wait(60.0, "the load", running).unwrap();
        let file = kube.settings.out.join("load.log");
        let log = File::create(&file).unwrap();
        let follower = Command::new("kubectl")
            .args(["--namespace", NAMESPACE, "logs", "--follow", NAME])
            .stdin(Stdio::null())
            .stdout(log.try_clone().unwrap())
            .stderr(log)
            .spawn()
            .unwrap();
        let load = Self { kube, file, follower, failures_returned: 0 };
        let begun = || match load.last() {
            Some(sums) if sums.verified > 0 => Ok(()),
            _ => Err("no request was answered".to_owned()),
        };
        kube.wait(60.0, "the load", begun).unwrap();
        load
    }

    fn lines(&self) -> Vec<Value> {
        let text = fs::read_to_string(&self.file).unwrap_or_default();
        let lines = text.lines().filter(|line| line.starts_with("{\"at_ms\""));
        lines.filter_map(|line| serde_json::from_str(line).ok()).collect()
    }

    fn last(&self) -> Option<LoadTotals> {
        let line = self.lines().pop()?;
        let count = |key: &str| line[key].as_u64().unwrap_or_default();
        Some(LoadTotals {
            verified: count("verified"),
            failed: count("failed"),
            wrong: count("wrong"),
            resent: count("resent"),
            received_bytes: count("received_bytes"),
        })
    }

    /// Waits for the next line, and returns its totals.
    pub(crate) fn totals(&self) -> LoadTotals {
        let seen = self.lines().len();
        let more = || {
            if self.lines().len() > seen {
                Ok(())
            } else {
                Err("it has stopped logging".to_owned())
            }
        };
        self.kube.wait(LINE_WITHIN_S, "the load", more).unwrap();
        self.last().unwrap_or_default()
    }

    /// The failures since the last call.
    pub(crate) fn failures(&mut self) -> Vec<Value> {
        let lines = self.lines();
        let new = lines.iter().flat_map(|line| line["failures"].as_array().cloned());
        let all: Vec<Value> = new.flatten().collect();
        let fresh = all.get(self.failures_returned..).unwrap_or_default().to_vec();
        self.failures_returned = all.len();
        fresh
    }

    /// Stops the load. Its log ends with its own report.
    pub(crate) fn stop(mut self) {
        let _ = self.kube.kubectl(&["delete", "pod", NAME, "--wait"]);
        let _ = self.follower.wait();
    }
}
