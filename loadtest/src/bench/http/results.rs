//! What servers came to (PURE). Names carry units; the report shows them as they are.

use clap::ValueEnum;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use strum::Display;

use crate::bench::medians;

/// Who answers.
#[derive(
    Clone,
    Copy,
    Debug,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    ValueEnum,
    Display,
    Serialize,
    Deserialize,
    JsonSchema,
)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum Server {
    /// One node of Shoal.
    #[value(skip)]
    Shoal,
    /// nginx with `proxy_cache`.
    Nginx,
    /// Varnish with its store in memory.
    Varnish,
}

/// How clients speak.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Display, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Protocol {
    /// HTTP/1.1, connections kept.
    #[strum(to_string = "HTTP/1.1")]
    Http1,
    /// HTTP/2 in clear, by prior knowledge.
    #[strum(to_string = "HTTP/2")]
    Http2,
    /// HTTP/1.1 over TLS.
    #[strum(to_string = "HTTP/1.1, TLS")]
    Http1Tls,
    /// HTTP/2 over TLS.
    #[strum(to_string = "HTTP/2, TLS")]
    Http2Tls,
}

/// One server, asked for one object for a while.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct HttpRun {
    /// The server.
    pub server: Server,
    /// The protocol.
    pub protocol: Protocol,
    /// The object's length.
    pub object_bytes: u64,
    /// Requests answered whole in a second.
    pub requests_per_s: f64,
    /// 10^9 bytes received in a second, heads included.
    pub gb_per_s: f64,
    /// Half of the requests took no longer, in microseconds; null when hardly any ended.
    pub p50_us: Option<u64>,
    /// Of a hundred requests, all but one took no longer.
    pub p99_us: Option<u64>,
    /// Processors that the server kept busy.
    pub busy_cores: f64,
    /// Its processor time for each request, in microseconds.
    pub cpu_us_per_request: f64,
    /// Requests for each second of its processor time: what a core can do.
    pub requests_per_core_s: f64,
    /// 10^9 bytes for each second of its processor time.
    pub gb_per_core_s: f64,
    /// Its resident memory right after.
    pub rss_bytes: u64,
}

/// A server, asked at half of the highest rate that nginx came to.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Paced {
    /// Who.
    pub server: Server,
    /// Requests that were answered in a second.
    pub requests_per_s: f64,
    /// Half of them took no longer, in microseconds.
    pub p50_us: u64,
    /// All but one of a hundred took no longer.
    pub p99_us: u64,
}

/// How long the first byte of what nobody has takes.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, JsonSchema)]
pub struct HttpMisses {
    /// The server in front of the origin; null for the origin alone.
    pub server: Option<Server>,
    /// Half of the first bytes took no longer, in microseconds.
    pub p50_us: u64,
    /// All but one of a hundred took no longer.
    pub p99_us: u64,
}

/// One client downloads a large object that the server does not have yet.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct FirstDownload {
    /// The server.
    pub server: Server,
    /// Copies that are stored: 2 if a second node takes one.
    pub copies: u16,
    /// The object's length.
    pub object_bytes: u64,
    /// Bytes that the client received per second.
    pub bytes_per_s: f64,
    /// Time from the request until the second node had its copy, in milliseconds; null without one.
    pub copied_ms: Option<u64>,
}

/// Memory with connections that have nothing to do.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, JsonSchema)]
pub struct Idle {
    /// Who.
    pub server: Server,
    /// Connections that have asked once and stay.
    pub connections: u32,
    /// Resident memory of a server that has just started, in bytes.
    pub rss_before_bytes: u64,
    /// The same with those connections.
    pub rss_bytes: u64,
}

/// Everything.
#[derive(Clone, Debug, Default, PartialEq, Serialize, JsonSchema)]
pub struct HttpResults {
    /// Medians of all rounds, each figure by itself.
    pub medians: Vec<HttpRun>,
    /// Every run, in order.
    pub runs: Vec<HttpRun>,
    /// The smallest object over HTTP/1.1, at half of the highest rate that nginx has come to
    /// (Shoal, where nginx is not there); medians.
    pub paced: Vec<Paced>,
    /// First bytes of objects that nobody has.
    pub misses: Vec<HttpMisses>,
    /// With `--first-download`: medians of all rounds.
    pub first_downloads: Vec<FirstDownload>,
    /// Memory with connections that are idle.
    pub idle: Vec<Idle>,
    /// True when a signal ended it early.
    pub interrupted: bool,
}

impl HttpResults {
    /// Fills in what follows from the runs.
    pub fn sum_up(&mut self) {
        let of = |run: &HttpRun| (run.protocol, run.object_bytes, run.server);
        let is_first =
            |(at, run): &(usize, &HttpRun)| !self.runs[..*at].iter().any(|it| of(it) == of(run));
        let firsts = self.runs.iter().enumerate().filter(is_first);
        let all = firsts.map(|(_, first)| self.runs.iter().filter(move |it| of(it) == of(first)));
        self.medians = all.filter_map(medians).collect();
    }

    /// The median run of a server.
    pub fn of(&self, server: Server, protocol: Protocol, object_bytes: u64) -> Option<&HttpRun> {
        let of = (protocol, object_bytes, server);
        self.medians.iter().find(|run| (run.protocol, run.object_bytes, run.server) == of)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn medians_are_of_one_server_and_object_each() {
        let run = |server, requests_per_s| HttpRun {
            server,
            protocol: Protocol::Http1,
            object_bytes: 1024,
            requests_per_s,
            gb_per_s: 0.0,
            p50_us: None,
            p99_us: Some(requests_per_s as u64),
            busy_cores: 1.0,
            cpu_us_per_request: 0.0,
            requests_per_core_s: 0.0,
            gb_per_core_s: 0.0,
            rss_bytes: 1,
        };
        let (shoal, nginx) = (Server::Shoal, Server::Nginx);
        let runs = [(shoal, 3.0), (nginx, 50.0), (shoal, 1.0), (shoal, 2.0), (nginx, 70.0)];
        let runs = runs.into_iter().map(|(server, rate)| run(server, rate)).collect();
        let mut results = HttpResults { runs, ..HttpResults::default() };
        results.sum_up();
        let rate = |server| results.of(server, Protocol::Http1, 1024).unwrap().requests_per_s;
        assert_eq!((rate(shoal), rate(nginx)), (2.0, 60.0));
        assert_eq!(results.of(shoal, Protocol::Http1, 1024).unwrap().p99_us, Some(2));
        assert!(results.of(Server::Varnish, Protocol::Http1, 1024).is_none());
    }
}
