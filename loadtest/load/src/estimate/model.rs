//! A cluster as one cache with the nodes' eviction policy (PURE). A full cluster keeps one copy of
//! most content, so its disks add up. Only content that is never fresh has a copy per node.
//!
//! Expired content stays stored and is validated. Lifetimes thus do not affect eviction, and one pass
//! serves all of them. Ranges follow "Large objects and ranges" in `docs/caching.md`.

use std::ops::Range;

use shoal_http::caching::parts::{PART_BYTES, PARTS_FROM_BYTES};
use shoal_node::store::eviction::S3Fifo;

use super::key_sample::{KeySample, RequestRun};
use super::rules::hash_stably;
use super::volume::TrafficVolume;
use crate::scenario::estimate::LIFETIMES_MAX;
use crate::workload::trace::{LoggedKind, LoggedResponse};

/// What a store charges for typical headers and its own records, in bytes.
const ENTRY_BYTES: u64 = 640;
/// Bodies longer than two blocks take whole blocks.
const BLOCK_BYTES: u64 = 4096;
/// The part number of a whole object, or of the outline of one in parts.
const WHOLE: u32 = u32::MAX;
/// Most uses that one run reports to the policy, which counts only a few.
const USES_MAX: u32 = 8;
/// If requests read more parts than this in all, the parts of objects with long ranges are enlarged.
const PART_READS_MAX: u64 = 2_000_000;
/// How long a node remembers that it has forwarded a 304, in milliseconds.
const FORWARDED_MEMORY_MS: u64 = 120_000;

/// Traffic that a run causes at the origin.
#[derive(Clone, Copy, Debug)]
pub(super) enum OriginCost {
    Fill(TrafficVolume),
    /// Validations under the lifetime with this index, and the bytes that changed content would cost.
    Validation(usize, TrafficVolume),
}

#[derive(Clone, Copy, Debug, Default)]
struct ModelObject {
    expires_ms: [u64; LIFETIMES_MAX],
    part_bytes: u64,
    is_in_parts: bool,
    /// The node that last forwarded a 304, and until when it remembers that.
    forwarder: u32,
    forwarded_until_ms: u64,
}

/// The numbers of an object, of its part, and of the node that has the copy (0 if it is shared).
type ModelEntry = (u32, u32, u32);

/// A cluster that starts empty.
pub(super) struct ClusterModel {
    policy: S3Fifo<ModelEntry>,
    capacity_bytes: u64,
    entry_bytes_max: u64,
    nodes: u64,
    objects: Vec<ModelObject>,
}

impl ClusterModel {
    /// Replays `sample`, and reports each cost, scaled to all keys. Returns the bytes stored at the end.
    pub(super) fn replay(
        sample: &KeySample,
        disk_bytes: u64,
        nodes: u64,
        mut on_cost: impl FnMut(&RequestRun, OriginCost),
    ) -> u64 {
        let weight = 1.0 / sample.share();
        let capacity_bytes = (disk_bytes as f64 / weight) as u64;
        let mut model = Self {
            policy: S3Fifo::new(capacity_bytes),
            capacity_bytes,
            entry_bytes_max: capacity_bytes.min(disk_bytes / nodes),
            nodes,
            objects: create_objects(sample),
        };
        for run in sample.runs.iter().flat_map(|run| split_among_nodes(*run, nodes)) {
            let run = &run;
            let entry = identify_entry(run, WHOLE);
            let was_stored = model.policy.contains(&entry);
            let fill = if was_stored { model.read_parts(run) } else { model.fill(run) };
            if !was_stored && !model.policy.contains(&entry) {
                let passed = TrafficVolume::new(1, run.response.bytes);
                on_cost(run, OriginCost::Fill(passed.scale(weight * f64::from(run.count))));
                continue;
            }
            if fill.requests > 0.0 {
                on_cost(run, OriginCost::Fill(fill.scale(weight)));
            }
            model.count_uses(entry, run.count - u32::from(!was_stored));
            let object = &mut model.objects[run.terms.key as usize];
            let LoggedResponse { bytes, size_bytes, kind } = run.response;
            let is_own_length = object.is_in_parts || kind == LoggedKind::Whole;
            let changed = TrafficVolume::new(1, if is_own_length { bytes } else { size_bytes });
            for (index, expires_ms) in object.expires_ms.iter_mut().enumerate() {
                let renewals = renew(run, run.terms.lifetimes_s[index], expires_ms);
                // The fill was the first renewal.
                let validations = renewals - f64::from(!was_stored);
                if validations > 0.0 {
                    on_cost(
                        run,
                        OriginCost::Validation(index, changed.scale(weight * validations)),
                    );
                }
            }
        }
        (model.policy.bytes() as f64 * weight) as u64
    }

    /// Fetches an object that no node has.
    fn fill(&mut self, run: &RequestRun) -> TrafficVolume {
        let LoggedResponse { kind, bytes, size_bytes } = run.response;
        let is_range = matches!(kind, LoggedKind::Range { .. });
        let object = &mut self.objects[run.terms.key as usize];
        // A node forwards a client's conditions once, and fetches the object for the next such client.
        // Requests are taken to reach the nodes in turn.
        let node = (u64::from(run.position) % self.nodes) as u32;
        let is_remembered = object.forwarder == node && run.first_ms < object.forwarded_until_ms;
        if kind == LoggedKind::NotModified && run.count == 1 && !is_remembered {
            object.forwarder = node;
            object.forwarded_until_ms = run.first_ms + FORWARDED_MEMORY_MS;
            return TrafficVolume::new(1, bytes);
        }
        object.expires_ms = [0; LIFETIMES_MAX];
        object.is_in_parts = is_range && run.terms.allows_parts && size_bytes >= PARTS_FROM_BYTES;
        let ModelObject { part_bytes, is_in_parts, .. } = *object;
        if is_in_parts {
            // The first range goes to the origin unchanged, so only parts within it are stored.
            let range = find_read_bytes(run.response);
            for (part, extent) in list_parts(run.response, part_bytes) {
                if range.start <= extent.start && extent.end <= range.end {
                    self.store(identify_entry(run, part), extent.end - extent.start);
                }
            }
            self.store(identify_entry(run, WHOLE), 0);
            return TrafficVolume::new(1, bytes);
        }
        if kind != LoggedKind::Head {
            self.store(identify_entry(run, WHOLE), size_bytes);
        }
        match kind {
            LoggedKind::Range { .. } if bytes < size_bytes && run.terms.allows_parts => {
                TrafficVolume::new(2, bytes + size_bytes)
            }
            LoggedKind::Whole => TrafficVolume::new(1, bytes),
            _ => TrafficVolume::new(1, size_bytes.max(bytes)),
        }
    }

    /// Reads a stored object. The request for a missing part extends to the end of the range, since
    /// a node does not check whether its peers have the later parts.
    fn read_parts(&mut self, run: &RequestRun) -> TrafficVolume {
        let ModelObject { part_bytes, is_in_parts, .. } = self.objects[run.terms.key as usize];
        let mut fill = TrafficVolume::default();
        if !is_in_parts {
            return fill;
        }
        let mut follows_miss = false;
        for (part, extent) in list_parts(run.response, part_bytes) {
            let entry = identify_entry(run, part);
            let is_miss = (follows_miss && self.nodes > 1) || !self.policy.contains(&entry);
            if is_miss {
                fill += TrafficVolume::new(u64::from(!follows_miss), extent.end - extent.start);
                self.store(entry, extent.end - extent.start);
            }
            self.count_uses(entry, run.count - u32::from(is_miss));
            follows_miss = is_miss;
        }
        fill
    }

    fn count_uses(&mut self, entry: ModelEntry, uses: u32) {
        (0..uses.min(USES_MAX)).for_each(|_| self.policy.on_use(&entry));
    }

    fn store(&mut self, entry: ModelEntry, body_bytes: u64) {
        let unit = if body_bytes > 2 * BLOCK_BYTES { BLOCK_BYTES } else { 1 };
        let bytes = body_bytes.next_multiple_of(unit) + ENTRY_BYTES;
        if bytes > self.entry_bytes_max || self.policy.contains(&entry) {
            return;
        }
        while self.policy.bytes() > self.capacity_bytes - bytes
            && self.policy.victim(|_| false).is_some()
        {}
        self.policy.on_insert(entry, bytes);
    }
}

/// Divides a run for content with a copy per node among the nodes, starting at a random one. Each
/// share has its node's number as its position. Other runs stay as they are.
fn split_among_nodes(run: RequestRun, nodes: u64) -> impl Iterator<Item = RequestRun> {
    let shares = if run.terms.is_per_node { nodes.min(u64::from(run.count)) as u32 } else { 1 };
    (0..shares).map(move |share| {
        if !run.terms.is_per_node {
            return run;
        }
        let node = (hash_stably(run.position) % nodes + u64::from(share)) % nodes;
        RequestRun { count: (run.count - share).div_ceil(shares), position: node as u32, ..run }
    })
}

/// The entry that a result of [`split_among_nodes`] reads.
fn identify_entry(run: &RequestRun, part: u32) -> ModelEntry {
    (run.terms.key as u32, part, if run.terms.is_per_node { run.position } else { 0 })
}

/// Creates the objects, with parts large enough to bound the time and memory of a replay.
fn create_objects(sample: &KeySample) -> Vec<ModelObject> {
    let mut reads = vec![TrafficVolume::default(); sample.objects];
    let mut large = 0;
    for run in sample.runs.iter().filter(|run| run.response.size_bytes >= PARTS_FROM_BYTES) {
        reads[run.terms.key as usize] += TrafficVolume::new(1, run.response.bytes);
        large += 1;
    }
    let parts_per_read = (PART_READS_MAX / large.max(1)).max(1) as f64;
    let create = |reads: &TrafficVolume| {
        let parts = (reads.bytes / reads.requests.max(1.0) / parts_per_read) as u64 / PART_BYTES;
        ModelObject { part_bytes: parts.max(1) * PART_BYTES, ..ModelObject::default() }
    };
    reads.iter().map(create).collect()
}

fn find_read_bytes(response: LoggedResponse) -> Range<u64> {
    match response.kind {
        LoggedKind::Range { first } if response.bytes > 0 => first..first + response.bytes,
        LoggedKind::Whole => 0..response.bytes,
        _ => 0..0,
    }
}

/// The number and the bytes of each part that a response touches.
fn list_parts(
    response: LoggedResponse,
    part_bytes: u64,
) -> impl Iterator<Item = (u32, Range<u64>)> {
    let range = find_read_bytes(response);
    (range.start / part_bytes..range.end.div_ceil(part_bytes)).map(move |part| {
        (part as u32, part * part_bytes..((part + 1) * part_bytes).min(response.size_bytes))
    })
}

/// How many requests of `run` find the object expired. Each of them extends `expires_ms`.
fn renew(run: &RequestRun, lifetime_s: u32, expires_ms: &mut u64) -> f64 {
    let lifetime_ms = u64::from(lifetime_s) * 1000;
    if lifetime_ms == 0 {
        return run.count.into();
    }
    if run.last_ms < *expires_ms {
        return 0.0;
    }
    if run.last_ms == run.first_ms {
        *expires_ms = run.first_ms + lifetime_ms;
        return 1.0;
    }
    let gaps = f64::from(run.count - 1);
    let gap_ms = (run.last_ms - run.first_ms) as f64 / gaps;
    let first = (expires_ms.saturating_sub(run.first_ms) as f64 / gap_ms).ceil().min(gaps);
    let step = (lifetime_ms as f64 / gap_ms).ceil();
    let further = ((gaps - first) / step).floor();
    *expires_ms = run.first_ms + ((first + further * step) * gap_ms) as u64 + lifetime_ms;
    1.0 + further
}
