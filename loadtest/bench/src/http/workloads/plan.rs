//! The workloads, and the requests that each sends (PURE).

use clap::ValueEnum;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use shoal_demo_origin::rng::Xoshiro256;
use shoal_load::workload::zipf::Zipf;
use strum::Display;

use crate::http::results::Protocol;

/// The default of `store.memory`, in bytes.
const MEMORY_BYTES: u64 = 192 << 20;
/// The smallest valid `store.memory`, in bytes.
const MEMORY_BYTES_MIN: u64 = 1 << 20;
/// The memory limit of the workloads `cold-*`, in bytes, and how many times their content exceeds it.
const COLD_LIMIT_BYTES: u64 = 512 << 20;
const COLD_CONTENT_TIMES: u64 = 5;
/// Different bodies per size. With only one, a store that compresses would have less to do.
pub(super) const BODIES_PER_SIZE: usize = 61;
/// Sizes of a web site's objects in bytes, each with its percentage: a median of 4 KiB, and a mean
/// of 24 KiB.
pub(in crate::http) const WEB_SIZES: &[(u64, usize)] =
    &[(1 << 10, 30), (4 << 10, 25), (12 << 10, 22), (40 << 10, 15), (120 << 10, 7), (600 << 10, 1)];
/// The exponent of the mixed workload's popularity.
pub(in crate::http) const ZIPF_EXPONENT: f64 = 0.9;

/// A way in which people use a cache.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Display, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "kebab-case")]
#[strum(serialize_all = "kebab-case")]
pub enum Workload {
    /// 2,000 objects of 1 KiB over HTTP/1.1.
    Small,
    /// The same, without Shoal's access log.
    SmallUnlogged,
    /// 2,000 objects of 1 KiB over TLS and HTTP/2.
    SmallTls,
    /// 2,000 objects of 20 kB over TLS and HTTP/2.
    MediumTls,
    /// 4,000 objects of 256 KiB, five times Shoal's memory cache, on one connection.
    Disk,
    /// Objects of 20 kB that are all new, on one connection.
    Misses,
    /// Three servers, TLS and HTTP/2: 100,000 objects of mixed sizes and Zipf popularity, ten times
    /// a node's memory cache, and 5 % new objects.
    Mixed,
    /// One request for 1 KiB per TLS connection, each with a full handshake.
    Handshakes,
    /// Random objects of 20 kB, five times a memory limit of 512 MiB in all, over HTTP/1.1. Needs root.
    ColdSmall,
    /// The same with TLS.
    ColdSmallTls,
    /// Like cold-small, with objects of 2 MB.
    ColdLarge,
    /// The same with TLS.
    ColdLargeTls,
}

/// The servers, objects and clients of a workload.
#[derive(Clone, Copy, Debug)]
pub(super) struct WorkloadPlan {
    /// Nodes of Shoal, and instances of nginx.
    pub(super) servers: u16,
    pub(super) protocol: Protocol,
    /// Whether Shoal writes an access log. nginx always does.
    pub(super) logged: bool,
    /// Shoal's `store.memory`, per node.
    pub(super) memory_bytes: u64,
    /// The servers' memory limit, which includes the page cache.
    pub(super) memory_limit_bytes: Option<u64>,
    /// The exponent of the popularity in [`Traffic::Lists`].
    pub(super) zipf_exponent: f64,
    /// Objects that are cached before the first round.
    pub(super) objects: usize,
    /// Sizes in bytes, each with its percentage of the objects.
    pub(super) sizes: &'static [(u64, usize)],
    pub(super) traffic: Traffic,
}

/// What the clients request in a round.
#[derive(Clone, Copy, Debug)]
pub(super) enum Traffic {
    /// Each connection repeats all objects in order until the round ends.
    Cycle {
        /// Overrides `--connections`.
        connections: Option<u16>,
    },
    /// Each connection sends a list of its own, once.
    Lists {
        /// Connections per server.
        connections: usize,
        /// Concurrent requests per connection.
        streams: u16,
        /// Requests per connection.
        requests: usize,
        /// The percentage of requests for objects that no server has.
        new_pct: usize,
    },
    /// Each connection requests the first object once.
    Connections {
        /// Connections per round.
        count: usize,
    },
}

impl Workload {
    /// The workloads that run unless some are selected: all that need no root.
    pub(in crate::http) fn list_defaults() -> Vec<Self> {
        let all = Self::value_variants().iter().copied();
        all.filter(|workload| workload.plan(1).memory_limit_bytes.is_none()).collect()
    }

    /// The plan, with all numbers of objects and requests divided by `shrink`.
    pub(super) fn plan(self, shrink: usize) -> WorkloadPlan {
        let count = |full: usize| full.div_ceil(shrink);
        let small = WorkloadPlan {
            servers: 1,
            protocol: Protocol::Http1,
            logged: true,
            memory_bytes: (MEMORY_BYTES / shrink as u64).max(MEMORY_BYTES_MIN),
            memory_limit_bytes: None,
            zipf_exponent: ZIPF_EXPONENT,
            objects: count(2_000),
            sizes: &[(1 << 10, 100)],
            traffic: Traffic::Cycle { connections: None },
        };
        let tls = WorkloadPlan { protocol: Protocol::Http2Tls, ..small };
        let lists = |connections, streams, requests, new_pct| Traffic::Lists {
            connections,
            streams,
            requests: count(requests),
            new_pct,
        };
        match self {
            Self::Small => small,
            Self::SmallUnlogged => WorkloadPlan { logged: false, ..small },
            Self::SmallTls => tls,
            Self::MediumTls => WorkloadPlan { sizes: &[(20_000, 100)], ..tls },
            Self::Disk => WorkloadPlan {
                objects: count(4_000),
                sizes: &[(256 << 10, 100)],
                traffic: Traffic::Cycle { connections: Some(1) },
                ..small
            },
            Self::Misses => {
                let traffic = lists(1, 1, 8_000, 100);
                WorkloadPlan { objects: 0, sizes: &[(20_000, 100)], traffic, ..small }
            }
            Self::Mixed => {
                let objects = count(100_000);
                let traffic = lists(4, 6, 2_500, 5);
                let plan = WorkloadPlan { servers: 3, objects, sizes: WEB_SIZES, traffic, ..tls };
                let memory_bytes = (plan.cached_bytes() / 10).max(MEMORY_BYTES_MIN);
                WorkloadPlan { memory_bytes, ..plan }
            }
            Self::Handshakes => {
                let traffic = Traffic::Connections { count: count(3_000) };
                WorkloadPlan { protocol: Protocol::Http1Tls, objects: 1, traffic, ..small }
            }
            Self::ColdSmall | Self::ColdSmallTls => {
                self.plan_cold(&[(20_000, 100)], lists(8, 1, 4_000, 0), small, shrink)
            }
            Self::ColdLarge | Self::ColdLargeTls => {
                self.plan_cold(&[(2_000_000, 100)], lists(8, 1, 160, 0), small, shrink)
            }
        }
    }

    /// The limit does not shrink, since a node needs most of it.
    fn plan_cold(
        self,
        sizes: &'static [(u64, usize); 1],
        traffic: Traffic,
        small: WorkloadPlan,
        shrink: usize,
    ) -> WorkloadPlan {
        let has_tls = matches!(self, Self::ColdSmallTls | Self::ColdLargeTls);
        let objects = (COLD_CONTENT_TIMES * COLD_LIMIT_BYTES / sizes[0].0) as usize;
        WorkloadPlan {
            protocol: if has_tls { Protocol::Http1Tls } else { Protocol::Http1 },
            memory_bytes: (COLD_LIMIT_BYTES / 8 / shrink as u64).max(MEMORY_BYTES_MIN),
            memory_limit_bytes: Some(COLD_LIMIT_BYTES),
            zipf_exponent: 0.0,
            objects: objects.div_ceil(shrink),
            sizes,
            traffic,
            ..small
        }
    }
}

/// An object's size. Every 100 consecutive objects have the exact mix, in a scattered order, so
/// that size does not depend on popularity.
pub(in crate::http) fn pick_size(sizes: &[(u64, usize)], object: usize) -> u64 {
    let repeated = sizes.iter().flat_map(|(bytes, pct)| std::iter::repeat_n(*bytes, *pct));
    repeated.cycle().nth(object * 37 % 100).unwrap_or_default()
}

impl WorkloadPlan {
    /// The size of all objects that are cached before the first round.
    pub(super) fn cached_bytes(&self) -> u64 {
        (0..self.objects).map(|object| self.size_bytes(object)).sum()
    }

    fn size_bytes(&self, object: usize) -> u64 {
        pick_size(self.sizes, object)
    }

    /// An object's path, which determines the file that the origin sends.
    pub(super) fn path(&self, object: usize) -> String {
        format!("/objects/{}/{}/{object}.bin", self.size_bytes(object), object % BODIES_PER_SIZE)
    }

    /// The paths that cache each object once, as one list per server.
    pub(super) fn warm_up_lists(&self) -> Vec<Vec<String>> {
        let servers = usize::from(self.servers);
        let list = |first| (first..self.objects).step_by(servers).map(|it| self.path(it)).collect();
        (0..servers).map(list).collect()
    }

    /// The paths of a round, as one list per client. All servers get the same lists, and no new
    /// object is in two lists or rounds.
    pub(super) fn round_lists(&self, round: u16) -> Vec<Vec<String>> {
        let Traffic::Lists { connections, requests, new_pct, .. } = self.traffic else {
            return self.warm_up_lists();
        };
        let clients = connections * usize::from(self.servers);
        let zipf = Zipf::new(self.objects, self.zipf_exponent);
        let mut rng = Xoshiro256::new(1, round.into());
        let first_new = self.objects + usize::from(round) * clients * requests;
        let mut new_objects = first_new..;
        let mut next_path = || {
            let new = (rng.below(100) < new_pct).then(|| new_objects.next()).flatten();
            self.path(new.unwrap_or_else(|| zipf.pick(rng.unit())))
        };
        (0..clients).map(|_| (0..requests).map(|_| next_path()).collect()).collect()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn mixed_objects_are_ten_times_the_memory() {
        let plan = Workload::Mixed.plan(100);
        assert_eq!(plan.cached_bytes(), 10 * 2_434 * 1024);
        assert_eq!(plan.memory_bytes, plan.cached_bytes() / 10);
    }

    #[test]
    fn five_percent_of_mixed_requests_are_new_and_never_repeated() {
        let plan = Workload::Mixed.plan(10);
        let cached: BTreeSet<_> = plan.warm_up_lists().concat().into_iter().collect();
        assert_eq!(cached.len(), 10_000);
        let requests: Vec<_> = (0..3).flat_map(|round| plan.round_lists(round).concat()).collect();
        let new: Vec<_> = requests.iter().filter(|path| !cached.contains(*path)).collect();
        assert_eq!(new.len(), new.iter().collect::<BTreeSet<_>>().len());
        let new_pct = 100.0 * new.len() as f64 / requests.len() as f64;
        assert!((4.3..5.7).contains(&new_pct), "{new_pct}");
    }

    #[test]
    fn cold_objects_are_five_times_the_limit_and_equally_popular() {
        let plan = Workload::ColdLarge.plan(1);
        assert_eq!((plan.cached_bytes() + 2_000_000) / plan.memory_limit_bytes.unwrap(), 5);
        // Of 1,280 uniform requests for 1,342 objects, about 825 differ.
        let distinct = plan.round_lists(1).concat().into_iter().collect::<BTreeSet<_>>().len();
        assert!((780..870).contains(&distinct), "{distinct}");
    }

    #[test]
    fn all_misses_differ() {
        let plan = Workload::Misses.plan(100);
        let paths: BTreeSet<_> =
            (0..3).flat_map(|round| plan.round_lists(round).concat()).collect();
        assert_eq!(paths.len(), 3 * 80);
    }
}
