//! A cluster with the nodes' eviction policy (PURE). A full cluster keeps one copy of most whole
//! objects, so its disks act as one.
//!
//! A part is also stored by each node that reads it. That duplicate displaces other content there, and
//! its hits do not protect the owner's copy. So a log that is mostly ranges gets one disk per node.
//!
//! Expired content stays stored and is validated. Lifetimes thus do not affect eviction, and one pass
//! serves all of them. Ranges follow "Large objects and ranges" in `docs/caching.md`.

use std::ops::Range;

use shoal_http::caching::parts::{PART_BYTES, PARTS_FROM_BYTES};
use shoal_http::message::resume::is_nearly_complete;

use super::disk::{CopyReason, ModelDisk, ModelEntry};
use super::key_sample::{KeySample, RequestRun};
use super::rules::hash_stably;
use super::volume::TrafficVolume;
use crate::scenario::estimate::LIFETIMES_MAX;
use crate::workload::trace::{LoggedKind, LoggedResponse};

/// The part number of a whole object, or of the outline of one in parts.
const WHOLE: u32 = u32::MAX;
/// How many earlier parts a response keeps open while it fetches the next one.
const OPEN_PARTS: usize = 2;
/// The disks of a larger cluster are simulated as one.
const DISKS_MAX: u64 = 1024;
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
    was_fetched: bool,
    /// The node that last forwarded a 304, and until when it remembers that.
    forwarder: u32,
    forwarded_until_ms: u64,
}

/// A cluster that starts empty.
pub(super) struct ClusterModel {
    /// One per node, or one for all nodes.
    disks: Vec<ModelDisk>,
    /// The parts that the current response has read last.
    open_parts: Vec<ModelEntry>,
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
        let disks = count_disks(sample, nodes);
        let mut model = Self {
            disks: ModelDisk::create_all(disks, capacity_bytes, disk_bytes / nodes),
            open_parts: Vec::new(),
            nodes,
            objects: create_objects(sample),
        };
        for run in &sample.runs {
            model.open_parts.clear();
            let entry = model.find_owned(run, WHOLE);
            let was_stored = model.contains(entry);
            let fill = if was_stored { model.read_parts(run) } else { model.fill(run) };
            if !was_stored && !model.contains(entry) {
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
        (model.disks.iter().map(ModelDisk::sum_owned_bytes).sum::<u64>() as f64 * weight) as u64
    }

    /// Fetches an object that no node has.
    fn fill(&mut self, run: &RequestRun) -> TrafficVolume {
        let LoggedResponse { kind, bytes, size_bytes } = run.response;
        let object = &mut self.objects[run.terms.key as usize];
        // A node forwards a client's conditions once, and fetches the object for the next such client.
        let node = find_reader(run, self.nodes);
        let is_remembered = object.forwarder == node && run.first_ms < object.forwarded_until_ms;
        if kind == LoggedKind::NotModified && run.count == 1 && !is_remembered {
            object.forwarder = node;
            object.forwarded_until_ms = run.first_ms + FORWARDED_MEMORY_MS;
            return TrafficVolume::new(1, bytes);
        }
        // When its client cancels, a node completes a download only if little is missing.
        if kind == LoggedKind::Whole && !is_nearly_complete(bytes, Some(size_bytes)) {
            return TrafficVolume::new(1, bytes);
        }
        // A shorter length that recurs is a compressed copy. The longest is charged once for all.
        let is_variant =
            std::mem::replace(&mut object.was_fetched, true) && run.terms.has_recurring_length;
        object.expires_ms = [0; LIFETIMES_MAX];
        object.is_in_parts = fills_parts(run);
        let ModelObject { part_bytes, is_in_parts, .. } = *object;
        if is_in_parts {
            // The first range goes to the origin unchanged, so only parts within it are stored.
            let range = find_read_bytes(run.response);
            for (part, extent) in list_parts(run.response, part_bytes) {
                if range.start <= extent.start && extent.end <= range.end {
                    self.read_part(run, part, extent.end - extent.start, 1);
                }
            }
            self.store(run, self.find_owned(run, WHOLE), 0, CopyReason::Owned);
            return TrafficVolume::new(1, bytes);
        }
        if kind != LoggedKind::Head {
            self.store(run, self.find_owned(run, WHOLE), size_bytes, CopyReason::Owned);
        }
        match kind {
            LoggedKind::Range { .. } if bytes < size_bytes && run.terms.allows_parts => {
                TrafficVolume::new(2, bytes + size_bytes)
            }
            LoggedKind::Whole if is_variant => TrafficVolume::new(1, bytes),
            _ => TrafficVolume::new(1, size_bytes.max(bytes)),
        }
    }

    /// Reads a stored object. Consecutive parts that no node has share one request to the origin.
    fn read_parts(&mut self, run: &RequestRun) -> TrafficVolume {
        let ModelObject { part_bytes, is_in_parts, .. } = self.objects[run.terms.key as usize];
        let mut fill = TrafficVolume::default();
        if !is_in_parts {
            return fill;
        }
        let mut follows_miss = false;
        for (index, (part, extent)) in list_parts(run.response, part_bytes).enumerate() {
            let bytes = extent.end - extent.start;
            // A node looks the first part up for the response's head, and again for its body.
            let lookups = if index == 0 { 2 } else { 1 };
            let is_miss = self.read_part(run, part, bytes, lookups);
            if is_miss {
                fill += TrafficVolume::new(u64::from(!follows_miss), bytes);
            }
            follows_miss = is_miss;
        }
        fill
    }

    /// Gives the reading node a part. Each of the `lookups` is a use if that node has it already.
    /// Returns whether the part came from the origin.
    fn read_part(&mut self, run: &RequestRun, part: u32, bytes: u64, lookups: u32) -> bool {
        let owned = self.find_owned(run, part);
        let local = ModelEntry { node: find_reader(run, self.nodes), ..owned };
        let is_miss = if self.contains(local) {
            self.count_uses(local, lookups);
            false
        } else if self.contains(owned) {
            self.count_uses(owned, 1);
            self.store(run, local, bytes, CopyReason::Pulled);
            false
        } else {
            if local != owned {
                self.store(run, local, bytes, CopyReason::Filled);
            }
            self.store(run, owned, bytes, CopyReason::Owned);
            true
        };
        // The other requests of a merged run come through all nodes.
        self.count_uses(owned, run.count - 1);
        if self.open_parts.len() == OPEN_PARTS {
            self.open_parts.remove(0);
        }
        self.open_parts.push(local);
        is_miss
    }

    /// The copy that a full cluster keeps.
    fn find_owned(&self, run: &RequestRun, part: u32) -> ModelEntry {
        let object = run.terms.key as u32;
        let node = if part == WHOLE && self.disks.len() == 1 {
            0
        } else {
            (hash_stably((object, part)) % self.nodes) as u32
        };
        ModelEntry { object, part, node }
    }

    fn find_disk(&self, entry: ModelEntry) -> usize {
        if self.disks.len() == 1 { 0 } else { entry.node as usize }
    }

    fn contains(&self, entry: ModelEntry) -> bool {
        self.disks[self.find_disk(entry)].contains(entry)
    }

    fn count_uses(&self, entry: ModelEntry, uses: u32) {
        self.disks[self.find_disk(entry)].count_uses(entry, uses);
    }

    fn store(&mut self, run: &RequestRun, entry: ModelEntry, body_bytes: u64, reason: CopyReason) {
        let disk = self.find_disk(entry);
        self.disks[disk].store(entry, body_bytes, reason, &self.open_parts, run.first_ms);
    }
}

/// One disk per node if most bytes are ranges of objects in parts. A sample of the keys gets one disk,
/// since its share of a node's disk may be too small for objects that the node stores.
fn count_disks(sample: &KeySample, nodes: u64) -> u64 {
    if sample.share() < 1.0 || nodes > DISKS_MAX {
        return 1;
    }
    let count_bytes = |run: &RequestRun| run.response.bytes as f64 * f64::from(run.count);
    let all: f64 = sample.runs.iter().map(count_bytes).sum();
    let in_parts: f64 = sample.runs.iter().filter(|run| fills_parts(run)).map(count_bytes).sum();
    if in_parts > all / 2.0 { nodes } else { 1 }
}

/// Whether a miss of this run stores its object in parts.
fn fills_parts(run: &RequestRun) -> bool {
    matches!(run.response.kind, LoggedKind::Range { .. })
        && run.terms.allows_parts
        && run.response.size_bytes >= PARTS_FROM_BYTES
}

/// The node that gets a run's first request. Requests are taken to reach the nodes in turn.
fn find_reader(run: &RequestRun, nodes: u64) -> u32 {
    (u64::from(run.position) % nodes) as u32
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
