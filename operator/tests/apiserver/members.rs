//! Fake members: each of the operator's pods "runs" on its own loopback address, and answers
//! control calls as `docs/api.md` describes. The members share one state table instead of
//! communicating with each other.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, PoisonError};

use http::{Method, Request, Response, StatusCode};
use http_body_util::{BodyExt, Full};
use hyper::body::{Bytes, Incoming};
use serde_json::{Value, json};

use crate::pins;

/// The state that the fake members share.
#[derive(Debug, Default)]
pub(crate) struct FakeTier {
    position: u64,
    pub(crate) voters: BTreeSet<String>,
    learners: BTreeSet<String>,
    removed: Vec<String>,
    pub(crate) up: BTreeMap<String, IpAddr>,
    leader: Option<String>,
    pub(crate) nodes: BTreeSet<String>,
    pub(crate) draining: BTreeMap<String, u64>,
    pub(crate) sites: BTreeMap<String, Value>,
    /// The start of validity of the certificate that each member reports, in Unix seconds.
    pub(crate) certificates: BTreeMap<String, i64>,
    /// The cluster id that members report.
    pub(crate) cluster_id: String,
    /// Pods whose names have this prefix never run.
    pub(crate) never_run_prefix: Option<String>,
    pub(crate) purged: Vec<Value>,
    /// Too few nodes confirm purges.
    pub(crate) purges_fail: bool,
    /// The next founder may start a new tier: the previous members and their data are gone.
    pub(crate) may_refound: bool,
    /// Nodes that may stop without a hand-off.
    pub(crate) handoff_exempt: BTreeSet<String>,
    /// Drains never finish.
    pub(crate) drains_hang: bool,
    /// Members report heavy origin traffic that a larger store would have avoided.
    pub(crate) thrashes: bool,
    /// Further lines of every member's metrics.
    pub(crate) more_metrics: String,
    /// The number of the prefetch that never finishes.
    pub(crate) endless_run: Option<u64>,
    /// The number of prefetches that were requested.
    pub(crate) runs: u64,
    /// The objection that every member raises against being stopped.
    pub(crate) refuses: Option<String>,
    /// What happened, in order.
    pub(crate) history: Vec<String>,
    /// Rules that were broken.
    pub(crate) faults: Vec<String>,
    pub(crate) unauthorised: u64,
    pub(crate) cordoned: BTreeSet<String>,
    /// Nodes that are down, and were not declared lost.
    pub(crate) down: BTreeSet<String>,
    pub(crate) lost_pins: u64,
    /// Purges fail because of the nodes that are down.
    pub(crate) reports_blockers: bool,
    /// The findings about each site.
    pub(crate) site_findings: BTreeMap<String, Value>,
    pub(crate) content: pins::FakeContent,
    generation: u64,
    requests: u64,
}

pub(crate) type SharedFakeTier = Arc<Mutex<FakeTier>>;

pub(crate) fn locked(tier: &SharedFakeTier) -> std::sync::MutexGuard<'_, FakeTier> {
    tier.lock().unwrap_or_else(PoisonError::into_inner)
}

fn id(name: &str) -> String {
    let sum = name.bytes().fold(0xcbf2_9ce4_8422_2325_u64, |sum, byte| {
        (sum ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3)
    });
    format!("{sum:016x}")
}

impl FakeTier {
    fn mark(&self) -> String {
        format!("{}/{:08x}", self.position, self.voters.len())
    }

    fn alive(&self) -> usize {
        self.voters.iter().filter(|name| self.up.contains_key(*name)).count()
    }

    pub(crate) fn has_quorum(&self) -> bool {
        self.alive() > self.voters.len() / 2
    }

    pub(crate) fn joins(&mut self, name: &str, founds: bool) {
        if founds && std::mem::take(&mut self.may_refound) {
            self.voters.clear();
            self.learners.clear();
            self.sites.clear();
        }
        if self.removed.contains(&id(name)) || self.voters.contains(name) {
            return;
        }
        if founds && self.voters.is_empty() {
            self.voters.insert(name.to_owned());
        } else if founds {
            self.faults.push(format!("{name} was told to found a second tier"));
        } else {
            self.learners.insert(name.to_owned());
        }
        self.position += 1;
    }

    pub(crate) fn elect(&mut self) {
        let stands = self
            .leader
            .as_ref()
            .is_some_and(|name| self.voters.contains(name) && self.up.contains_key(name));
        if !stands {
            self.leader = self.voters.iter().find(|name| self.up.contains_key(*name)).cloned();
        }
    }

    fn document(&self) -> Value {
        let entry = |name: &String, role: &str| {
            json!({
                "name": name, "node_id": id(name), "role": role, "held_back": false,
                "state": if self.up.contains_key(name) { "up" } else { "down" },
                "leader": self.leader.as_ref() == Some(name), "lag": 0, "silent_ms": 0,
                "cluster_address": format!("{name}:7400"),
            })
        };
        let voters = self.voters.iter().map(|name| entry(name, "voter"));
        let learners = self.learners.iter().map(|name| entry(name, "learner"));
        let nodes = self.nodes.iter().map(|name| entry(name, "node"));
        json!({
            "cluster_id": self.cluster_id, "membership": self.mark(), "joint": false,
            "leader": self.leader, "term": 1, "last_position": self.position, "generation": 0,
            "members": voters.chain(learners).chain(nodes).collect::<Vec<_>>(),
            "removed": self.removed,
        })
    }

    fn change(&mut self, request: &Value) -> (u16, Value) {
        if request["expect"] != self.mark() {
            return refusal(409, "the membership has changed");
        }
        let change = &request["change"];
        let named = |key: &str, tier: &Self| {
            let wanted = change[key].as_str()?.to_owned();
            let mut all = tier.voters.iter().chain(&tier.learners);
            all.find(|name| id(name) == wanted).cloned()
        };
        self.history.push(change.to_string());
        if let Some(name) = named("promote", self) {
            self.learners.remove(&name);
            self.voters.insert(name);
        } else if let Some(name) = named("remove", self) {
            self.voters.remove(&name);
            self.learners.remove(&name);
            self.removed.push(id(&name));
        } else if let Some(name) = named("transfer", self) {
            self.leader = Some(name);
            return (200, json!({ "position": self.position }));
        } else if let Some(pair) = change["replace"].as_object() {
            let old = pair["old"].clone();
            let new = pair["new"].clone();
            self.voters.retain(|name| id(name) != old);
            self.removed.insert(0, old.as_str().unwrap_or_default().to_owned());
            let found = self.learners.iter().find(|name| id(name) == new).cloned();
            self.learners.retain(|name| Some(name) != found.as_ref());
            self.voters.extend(found);
        } else {
            return refusal(404, "no member has that id");
        }
        self.position += 1;
        self.elect();
        if !self.has_quorum() {
            self.faults.push(format!("{change} left no majority"));
        }
        (200, json!({ "position": self.position, "node_id": "" }))
    }

    fn site(&mut self, method: &Method, name: &str, body: Value) -> (u16, Value) {
        match *method {
            Method::PUT => {
                let mut body = body;
                if body["hosts"].is_null() {
                    body["hosts"] = json!([name, "upstream.test"]);
                }
                let hosts = body["hosts"].as_array().unwrap().clone();
                let taken = |site: &Value| {
                    hosts.iter().any(|host| site["hosts"].as_array().unwrap().contains(host))
                };
                if self.sites.iter().any(|(other, site)| other != name && taken(site)) {
                    return refusal(400, "another site has that host");
                }
                let before = self.sites.insert(name.to_owned(), body.clone());
                self.generation += u64::from(before != Some(body));
            }
            Method::DELETE => {
                self.sites.remove(name);
                return (200, json!({ "revision": self.generation }));
            }
            _ => {
                let site = self.sites.get(name).cloned();
                return site.map_or(refusal(404, "no such site"), |site| (200, site));
            }
        }
        let on = self.up.len();
        let revision = self.generation.to_string();
        (200, json!({ "revision": revision, "applied_on": on, "waiting_for": [] }))
    }

    fn drain(&mut self, method: &Method, name: &str) -> (u16, Value) {
        if *method == Method::POST {
            self.draining.insert(name.to_owned(), 3);
            self.history.push(format!("drain {name}"));
        } else if *method == Method::DELETE {
            self.draining.remove(name);
        }
        let step = u64::from(!self.drains_hang);
        let left = self.draining.get_mut(name).map(|left| {
            *left = left.saturating_sub(step);
            *left
        });
        let state = match left {
            None => "serving",
            Some(0) => "drained",
            Some(_) => "draining",
        };
        (200, json!({ "state": state, "objects_left": left.unwrap_or(3), "stalled": false }))
    }

    fn purge(&mut self, body: Value) -> (u16, Value) {
        if self.purges_fail {
            let (status, one) = refusal(503, "too few nodes");
            return (status, json!({ "error": one["error"], "purges": [one], "failed": 1 }));
        }
        self.purged.push(body);
        let one = json!({ "position": 7, "nodes_acknowledged": 2, "error": null });
        (200, json!({ "purges": [one], "failed": 0 }))
    }

    fn has_site(&self, name: &Value) -> bool {
        name.as_str().is_some_and(|name| self.sites.contains_key(name))
    }

    fn may_stop(&self, name: &str) -> Value {
        let gate =
            |name: &str, open: bool, why: &str| json!({ "name": name, "open": open, "why": why });
        let why = self.refuses.clone().unwrap_or_default();
        let leads = self.leader.as_deref() == Some(name);
        let gates = [gate("last-copies", why.is_empty(), &why), gate("lead", !leads, "it leads")];
        json!({ "safe": why.is_empty() && !leads, "gates": gates })
    }

    fn answer(&mut self, name: &str, method: &Method, path: &str, body: Value) -> (u16, Value) {
        let site = path.strip_prefix("/v1/sites/");
        match (path, site) {
            _ if pins::is_by_name(path, &body) => self.content.answer(method, path, body),
            (_, Some(site)) => self.site(method, site, body),
            ("/v1/sites", _) => (200, json!({ "sites": self.sites.values().collect::<Vec<_>>() })),
            ("/v1/members", _) if !self.voters.contains(name) && !self.learners.contains(name) => {
                refusal(503, "this node is not a super-node")
            }
            ("/v1/members", _) if !self.has_quorum() => refusal(503, "no leader"),
            ("/v1/members", _) if *method == Method::GET => (200, self.document()),
            ("/v1/members", _) => self.change(&body),
            ("/v1/drain", _) => self.drain(method, name),
            ("/v1/may-stop", _) => (200, self.may_stop(name)),
            ("/metrics", _) => {
                self.requests += 1_000;
                let requests = self.requests;
                let origin = if self.thrashes { requests << 20 } else { 0 };
                let curve = format_miss_curve(origin);
                let begins_s = self.certificates.get(name).copied().unwrap_or_default();
                (
                    200,
                    json!(format!(
                        "\n\
                         shoal_edge_requests_total{{}} {requests}\n\
                         shoal_edge_response_bytes_total{{}} {requests}\n\
                         process_cpu_seconds_total 0\n\
                         shoal_origin_bytes_total {origin}\n\
                         shoal_store_budget_bytes 1000000\n{curve}\
                         shoal_certificate_not_before_timestamp_seconds{{certificate=\"member\"}} \
                         {begins_s}\n{}",
                        self.more_metrics
                    )),
                )
            }
            ("/v1/purge", _)
                if body["purges"][0]["url"].is_null()
                    && !self.has_site(&body["purges"][0]["site"]) =>
            {
                refusal(400, &format!("there is no site {}", body["purges"][0]["site"]))
            }
            ("/v1/purge", _) => self.purge(body),
            ("/v1/prefetch", _) => {
                self.runs += 1;
                let id = if self.endless_run == Some(self.runs) { "endless" } else { "p1" };
                (200, json!({ "id": id, "total": 2, "finished": false }))
            }
            ("/v1/prefetch/endless", _) => {
                (200, json!({ "total": 2, "done": 1, "finished": false }))
            }
            ("/v1/prefetch/p1", _) => {
                (200, json!({ "total": 2, "done": 2, "failed": 0, "bytes": 9, "finished": true }))
            }
            _ => self.answer_about_losses(name, method, path),
        }
    }

    fn answer_about_losses(&mut self, name: &str, method: &Method, path: &str) -> (u16, Value) {
        let answer = match (path, path.strip_prefix("/v1/nodes/")) {
            (_, Some(node)) => json!(self.down.remove(node)),
            ("/v1/cordon", _) if method == Method::POST => {
                json!(self.cordoned.insert(name.to_owned()))
            }
            ("/v1/cordon", _) => json!(self.cordoned.remove(name)),
            ("/cluster", _) => {
                let sites = self.site_findings.iter();
                let sites = sites.map(|(name, it)| json!({ "name": name, "findings": [it] }));
                json!({ "health": { "findings": [] }, "sites": sites.collect::<Vec<_>>() })
            }
            ("/status", _) => {
                let (forgotten, down): (Vec<_>, Vec<_>) =
                    self.down.iter().partition(|name| name.ends_with("forgotten"));
                let down =
                    down.iter().map(|it| json!({ "name": it, "role": "node", "state": "down" }));
                json!({
                    "members": down.collect::<Vec<_>>(), "pins": { "lost": self.lost_pins },
                    "forgotten_nodes": forgotten,
                    "purge_blockers": self.reports_blockers.then_some(&self.down),
                })
            }
            _ => return refusal(404, "no such call"),
        };
        (200, answer)
    }
}

fn refusal(status: u16, message: &str) -> (u16, Value) {
    (status, json!({ "error": { "code": "test", "message": message, "remedy": "look" } }))
}

pub(crate) async fn serve(
    tier: SharedFakeTier,
    name: String,
    request: Request<Incoming>,
) -> Result<Response<Full<Bytes>>, Infallible> {
    let method = request.method().clone();
    let path = request.uri().path().to_owned();
    let known = request.headers().contains_key(http::header::AUTHORIZATION);
    let body = request.into_body().collect().await.map(http_body_util::Collected::to_bytes);
    let body = serde_json::from_slice(&body.unwrap_or_default()).unwrap_or_default();
    if path.starts_with("/v1/pins/") {
        let read_gate = locked(&tier).content.read_gate.clone();
        drop(read_gate.lock().await);
    }
    let mut tier = locked(&tier);
    let (status, answer) = if !known && path.starts_with("/v1/") {
        tier.unauthorised += 1;
        refusal(401, "no token")
    } else {
        tier.answer(&name, &method, &path, body)
    };
    let text = answer.as_str().map_or_else(|| answer.to_string(), str::to_owned);
    let mut response = Response::new(Full::new(Bytes::from(text)));
    *response.status_mut() = StatusCode::from_u16(status).unwrap();
    Ok(response)
}

/// The curve of a node whose misses are inversely proportional to its size.
fn format_miss_curve(origin_bytes: u64) -> String {
    let line = |size: u32| {
        let bytes = origin_bytes * 100 / u64::from(size);
        format!("shoal_store_estimated_miss_bytes_total{{size_percent=\"{size}\"}} {bytes}\n")
    };
    shoal_base::metrics::CURVE_PERCENTS.map(line).concat()
}
