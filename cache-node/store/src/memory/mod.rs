//! The memory cache: hot chunks and manifests of hot objects within a common limit, with the same
//! eviction policy as the disk.
//!
//! Each shard has its own lock and policy, since a hit from disk offers its chunk to the policy. The
//! shards share the limit and the policy's clock, so nothing is evicted before the whole cache is full.
//! The victim is then the best one of the entry's own shard and of a few others.
//!
//! Decided: no equal shares of the limit. They missed 4 % more bytes of large objects, because a shard
//! with several popular ones could not grow.
//!
//! Invariants: the charged bytes never exceed the limit. Entries are identified by file number,
//! which is never reused, so versions cannot be confused. All contents were verified. A thread waits
//! for no shard but that of its entry. This module does not know the disk.

mod shard;
mod values;

use std::ops::Range;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, RwLock};

use bytes::Bytes;
use prometheus::IntGauge;
use shoal_eviction::Policy;
use shoal_kernel::{HUGE_PAGE_BYTES, Pages};
use shoal_proto::ObjectKey;
use shoal_proto::limits::CHUNK_BYTES_MIN;

use super::buffers::Buffers;
use super::locks::{try_read, try_write};
use super::pages::Pager;
use super::shards::{Padded, SHARDS};
use super::{FileId, lock, read, write};
use shard::{CacheEntries, CacheSection, CacheSlot, CachedValue};
pub(super) use values::{BorrowedObject, CachedManifest, REPORTED_USES_MAX, copy_header_values};

/// Overhead of an entry besides its data, in bytes: map, queue and allocation.
const ENTRY_BYTES: u64 = 192;
/// The cache has one shard per this many bytes of its limit, so that each policy has enough to choose
/// from.
const SHARD_BYTES_MIN: u64 = 8 * 1024 * 1024;
/// An eviction compares its own shard with one other, or with this many if it has few entries.
const COMPARED_SHARDS_MAX: usize = 3;
const FEW_ENTRIES: usize = 128;
/// Manifests begin with this many uses, while all of them fit into the limit divided by this number.
const MANIFEST_USES: u8 = 3;
const MANIFESTS_DIVISOR: u64 = 8;
/// A body's chunks go to the shards in turn, this many at a time. Those that share [`Pages`] thus share
/// a shard.
const STRIPE_CHUNKS: u32 = HUGE_PAGE_BYTES as u32 / CHUNK_BYTES_MIN;

fn slot_for_key(key: &ObjectKey) -> CacheSlot {
    let prefix = key.as_bytes().first_chunk().map_or(0, |first| u64::from_be_bytes(*first));
    (FileId(prefix), CacheSection::Borrowed)
}

#[derive(Debug, Default)]
struct CacheShard {
    /// A read-write lock, so that lookups do not block each other.
    entries: RwLock<CacheEntries>,
    /// The evictions that this shard's insertions have caused.
    evictions: AtomicUsize,
    /// Locked while chunks move to [`Pages`], so that each moves once.
    moving: Mutex<()>,
}

#[derive(Debug, Default)]
struct CacheTotals {
    charged_bytes: AtomicU64,
    /// The clock of all shards' policies.
    inserted_bytes: AtomicU64,
}

/// The memory cache.
#[derive(Debug)]
pub(super) struct MemoryCache {
    limit_bytes: u64,
    gauge: IntGauge,
    buffers: Buffers,
    pager: Pager,
    shards: Box<[Padded<CacheShard>]>,
    totals: Padded<CacheTotals>,
}

impl MemoryCache {
    /// Creates the cache. Its chunks are counted in `buffers`.
    pub(super) fn new(limit_bytes: u64, gauge: IntGauge, buffers: Buffers) -> Self {
        let count = (limit_bytes / SHARD_BYTES_MIN).clamp(1, SHARDS as u64);
        let shards = (0..count).map(|_| Padded::default()).collect();
        let pager = Pager::new(buffers.clone());
        Self { limit_bytes, gauge, buffers, pager, shards, totals: Padded::default() }
    }

    pub(super) fn limit(&self) -> u64 {
        self.limit_bytes
    }

    pub(super) fn bytes(&self) -> u64 {
        self.totals.charged_bytes.load(Ordering::Relaxed)
    }

    /// Returns a chunk and counts a use.
    pub(super) fn chunk(&self, file: FileId, index: u32) -> Option<Bytes> {
        self.use_value((file, CacheSection::Chunk(index)), |value| match value {
            CachedValue::Chunk(chunk) => Some(chunk.clone()),
            CachedValue::Pages(pages, _) => Some(pages.bytes().clone()),
            CachedValue::Manifest(_) | CachedValue::Borrowed(_) => None,
        })
    }

    /// Returns a chunk if it is stored in [`Pages`], from which the kernel can send it, and counts
    /// a use.
    pub(super) fn pages(&self, file: FileId, index: u32) -> Option<Pages> {
        self.use_value((file, CacheSection::Chunk(index)), |value| match value {
            CachedValue::Pages(pages, _) => Some(pages.clone()),
            _ => None,
        })
    }

    /// Moves a cached chunk into [`Pages`], together with the rest of its `group` if all of it is
    /// cached in the same shard. This copies the chunks.
    pub(super) fn move_to_pages(
        &self,
        file: FileId,
        index: u32,
        group: Range<u32>,
    ) -> Option<Pages> {
        let shard = self.shard_for(&(file, CacheSection::Chunk(index)));
        let _moving = lock(&shard.moving);
        if let Some(pages) = self.pages(file, index) {
            return Some(pages);
        }
        let (group, chunks) = [group, index..index + 1].into_iter().find_map(|group| {
            let entries = read(&shard.entries);
            let chunks = group.clone().map(|index| {
                match entries.get(&(file, CacheSection::Chunk(index)))? {
                    CachedValue::Chunk(chunk) => Some(chunk.clone()),
                    _ => None,
                }
            });
            Some((group, chunks.collect::<Option<Vec<_>>>()?))
        })?;
        let pages = self.pager.copy(&chunks)?;
        let moved = pages.get((index - group.start) as usize).cloned();
        shard.exchange(file, group, pages);
        moved
    }

    /// Whether the chunk is cached; does not count as a use.
    pub(super) fn has_chunk(&self, file: FileId, index: u32) -> bool {
        let slot = (file, CacheSection::Chunk(index));
        read(&self.shard_for(&slot).entries).get(&slot).is_some()
    }

    /// Returns a manifest and counts a use.
    pub(super) fn manifest(&self, file: FileId) -> Option<Arc<CachedManifest>> {
        self.use_value((file, CacheSection::Manifest), |value| match value {
            CachedValue::Manifest(described) => Some(Arc::clone(described)),
            _ => None,
        })
    }

    /// Returns the manifest and the chunk of an object with one chunk, and counts a use.
    pub(super) fn whole(&self, file: FileId) -> Option<(Arc<CachedManifest>, Bytes)> {
        let [head, body] = [CacheSection::Manifest, CacheSection::Chunk(0)].map(|it| (file, it));
        let entries = read(&self.shard_for(&head).entries);
        let CachedValue::Chunk(chunk) = entries.get(&body)? else { return None };
        let CachedValue::Manifest(described) = entries.get(&head)? else { return None };
        if described.manifest.length() != chunk.len() as u64 {
            return None;
        }
        entries.eviction.on_use_at(&head, self.now_bytes());
        entries.eviction.on_use_at(&body, self.now_bytes());
        Some((Arc::clone(described), chunk.clone()))
    }

    /// Caches a chunk. Its bytes must not be a slice of a larger allocation, which would need more
    /// memory than is charged.
    pub(super) fn put_chunk(&self, file: FileId, index: u32, chunk: Bytes) {
        let bytes = chunk.len() as u64;
        self.put((file, CacheSection::Chunk(index)), CachedValue::Chunk(chunk), bytes);
    }

    /// Caches a chunk that is cheap to read again, if there is free room, or if a cache full of such
    /// chunks would still have it since its last offer or eviction. A chunk that is read rarely thus
    /// evicts nothing, and the next read reuses its buffer while that is still in the CPU's cache.
    /// Returns whether it was accepted.
    pub(super) fn offer_chunk(&self, file: FileId, index: u32, chunk: &Bytes) -> bool {
        let value = || CachedValue::Chunk(chunk.clone());
        self.offer((file, CacheSection::Chunk(index)), chunk.len() as u64, value)
    }

    /// Offers a manifest that was read from the catalog. It is cached together with its chunk, or by the
    /// rule of [`Self::offer_chunk`]. But if such manifests of all stored `objects` would take only a small
    /// share of the limit, it is cached as a popular entry: each saves far more time per byte than a chunk.
    pub(super) fn offer_manifest(
        &self,
        file: FileId,
        described: &Arc<CachedManifest>,
        has_chunk: bool,
        objects: usize,
    ) {
        let slot = (file, CacheSection::Manifest);
        let value = || CachedValue::Manifest(Arc::clone(described));
        let charge = described.bytes() + ENTRY_BYTES;
        if charge.saturating_mul(objects as u64) <= self.limit_bytes / MANIFESTS_DIVISOR {
            self.change_shard(&slot, |entries, freed| {
                self.insert(entries, slot, value(), charge, freed);
                (0..MANIFEST_USES).for_each(|_| entries.eviction.on_use(&slot));
            });
        } else if has_chunk {
            self.put(slot, value(), described.bytes());
        } else {
            self.offer(slot, described.bytes(), value);
        }
    }

    fn offer(&self, slot: CacheSlot, bytes: u64, value: impl FnOnce() -> CachedValue) -> bool {
        let charge = bytes + ENTRY_BYTES;
        let fitting = (self.limit_bytes / charge) as usize / self.shards.len();
        let mut is_accepted = false;
        self.change_shard(&slot, |entries, freed| {
            is_accepted = self.bytes() + charge <= self.limit_bytes
                || entries.eviction.on_offer(&slot, fitting);
            if is_accepted {
                self.insert(entries, slot, value(), charge, freed);
            }
        });
        is_accepted
    }

    /// Caches a copy of a chunk if it fits into the cache at all.
    pub(super) fn copy_chunk(&self, file: FileId, index: u32, chunk: &[u8]) {
        if (chunk.len() as u64).saturating_add(ENTRY_BYTES) <= self.limit_bytes {
            self.put_chunk(file, index, self.buffers.count(chunk.to_vec()));
        }
    }

    /// Caches a manifest, replacing the object's previous one.
    pub(super) fn put_manifest(&self, file: FileId, described: Arc<CachedManifest>) {
        let bytes = described.bytes();
        self.put((file, CacheSection::Manifest), CachedValue::Manifest(described), bytes);
    }

    /// Returns a borrowed object and counts a use.
    pub(super) fn borrowed(&self, key: &ObjectKey) -> Option<BorrowedObject> {
        self.use_value(slot_for_key(key), |value| match value {
            CachedValue::Borrowed(object) if object.head().key == *key => Some(object.clone()),
            _ => None,
        })
    }

    pub(super) fn has_borrowed(&self, key: &ObjectKey) -> bool {
        let slot = slot_for_key(key);
        let entries = read(&self.shard_for(&slot).entries);
        matches!(entries.get(&slot), Some(CachedValue::Borrowed(it)) if it.head().key == *key)
    }

    pub(super) fn put_borrowed(&self, object: BorrowedObject) {
        let bytes = object.described.bytes() + object.described.manifest.length();
        self.put(slot_for_key(&object.head().key), CachedValue::Borrowed(object), bytes);
    }

    pub(super) fn forget_borrowed(&self, key: &ObjectKey) {
        self.remove(slot_for_key(key));
    }

    /// Whether the key's borrowed object was evicted recently.
    pub(super) fn was_borrowed(&self, key: &ObjectKey) -> bool {
        let slot = slot_for_key(key);
        read(&self.shard_for(&slot).entries).eviction.was_evicted(&slot)
    }

    /// Locks one shard at a time, and visits no other entries.
    pub(super) fn list_borrowed(&self) -> Vec<BorrowedObject> {
        let mut listed = Vec::new();
        for shard in &self.shards {
            listed.extend(read(&shard.entries).list_borrowed().cloned());
        }
        listed
    }

    /// Removes everything that belongs to a file with this many chunks.
    pub(super) fn forget(&self, file: FileId, chunks: u32) {
        self.remove((file, CacheSection::Manifest));
        self.forget_chunks(file, 0..chunks);
    }

    /// Removes these chunks.
    pub(super) fn forget_chunks(&self, file: FileId, chunks: impl Iterator<Item = u32>) {
        chunks.for_each(|index| self.remove((file, CacheSection::Chunk(index))));
    }

    /// Consecutive files begin in consecutive shards.
    fn find_shard_number(&self, (file, section): &CacheSlot) -> usize {
        let stripe = match section {
            CacheSection::Chunk(index) => index / STRIPE_CHUNKS,
            CacheSection::Manifest | CacheSection::Borrowed => 0,
        };
        (file.0.wrapping_add(stripe.into()) % self.shards.len() as u64) as usize
    }

    fn shard_for(&self, slot: &CacheSlot) -> &CacheShard {
        &self.shards[self.find_shard_number(slot)]
    }

    /// Counts a use if `copy` returns something for the slot's value.
    fn use_value<T>(
        &self,
        slot: CacheSlot,
        copy: impl FnOnce(&CachedValue) -> Option<T>,
    ) -> Option<T> {
        let entries = read(&self.shard_for(&slot).entries);
        let copied = copy(entries.get(&slot)?)?;
        entries.eviction.on_use_at(&slot, self.now_bytes());
        Some(copied)
    }

    /// `change` gets a list for removed values. Freeing megabytes takes time, so they are dropped after
    /// the lock is released.
    fn change_shard(
        &self,
        slot: &CacheSlot,
        change: impl FnOnce(&mut CacheEntries, &mut Vec<CachedValue>),
    ) {
        let mut freed = Vec::new();
        let mut entries = write(&self.shard_for(slot).entries);
        change(&mut entries, &mut freed);
        drop(entries);
        drop(freed);
    }

    fn put(&self, slot: CacheSlot, value: CachedValue, bytes: u64) {
        let charge = bytes.saturating_add(ENTRY_BYTES);
        self.change_shard(&slot, |entries, freed| self.insert(entries, slot, value, charge, freed));
    }

    fn insert(
        &self,
        entries: &mut CacheEntries,
        slot: CacheSlot,
        value: CachedValue,
        charge: u64,
        freed: &mut Vec<CachedValue>,
    ) {
        // The replaced entry no longer counts, even if the new one does not fit.
        if entries.get(&slot).is_some() {
            let before_bytes = entries.eviction.bytes();
            entries.take(slot, freed);
            entries.eviction.on_insert(slot, 0);
            self.release_charges(before_bytes - entries.eviction.bytes());
        }
        if charge <= self.limit_bytes && self.reserve_charge(entries, slot, charge, freed) {
            let now_bytes = self.totals.inserted_bytes.fetch_add(charge, Ordering::Relaxed);
            entries.eviction.advance_to(now_bytes);
            entries.eviction.on_insert(slot, charge);
            entries.set(slot, value);
            self.report_change(charge.cast_signed());
        } else {
            entries.eviction.on_remove(&slot);
            freed.push(value);
        }
    }

    /// Evicts until `charge` fits, and adds it to the total. `entries` is the shard of `slot`. False if
    /// only busy shards could make the room.
    fn reserve_charge(
        &self,
        entries: &mut CacheEntries,
        slot: CacheSlot,
        charge: u64,
        freed: &mut Vec<CachedValue>,
    ) -> bool {
        let add = |bytes: u64| bytes.checked_add(charge).filter(|sum| *sum <= self.limit_bytes);
        let total = &self.totals.charged_bytes;
        while total.try_update(Ordering::Relaxed, Ordering::Relaxed, add).is_err() {
            entries.eviction.advance_to(self.now_bytes());
            let policy = &entries.eviction;
            let own = policy.propose_victim(policy, self.bytes(), |held| *held == slot);
            let other = self.propose_from_others(policy, &slot);
            let better = other.filter(|(rank, _)| own.is_none_or(|(own, _)| *rank > own));
            let has_evicted = better.is_some_and(|(_, victim)| {
                try_write(&self.shard_for(&victim).entries)
                    .is_some_and(|mut entries| self.evict(&mut entries, victim, freed))
            });
            if !has_evicted && !own.is_some_and(|(_, victim)| self.evict(entries, victim, freed)) {
                return false;
            }
        }
        true
    }

    /// The best victim of a few shards other than that of `slot`. They take turns, and busy ones are
    /// skipped.
    fn propose_from_others(
        &self,
        policy: &Policy<CacheSlot>,
        slot: &CacheSlot,
    ) -> Option<(i64, CacheSlot)> {
        let own = self.find_shard_number(slot);
        let count = self.shards.len();
        let compared = if policy.len() < FEW_ENTRIES { COMPARED_SHARDS_MAX } else { 1 };
        let first = self.shards[own].evictions.fetch_add(1, Ordering::Relaxed);
        let others = (0..count - 1).map(|step| own + 1 + first.wrapping_add(step) % (count - 1));
        let proposals = others.filter_map(|number| {
            let entries = try_read(&self.shards[number % count].entries)?;
            policy.propose_victim(&entries.eviction, self.bytes(), |_| false)
        });
        proposals.take(compared).max_by_key(|(rank, _)| *rank)
    }

    /// False if the victim has left its shard meanwhile.
    fn evict(
        &self,
        entries: &mut CacheEntries,
        victim: CacheSlot,
        freed: &mut Vec<CachedValue>,
    ) -> bool {
        let before_bytes = entries.eviction.bytes();
        let is_evicted = entries.eviction.evict(&victim);
        entries.take(victim, freed);
        self.release_charges(before_bytes - entries.eviction.bytes());
        is_evicted
    }

    fn now_bytes(&self) -> u64 {
        self.totals.inserted_bytes.load(Ordering::Relaxed)
    }

    fn remove(&self, slot: CacheSlot) {
        let shard = self.shard_for(&slot);
        // Evicted objects are rarely in memory, and the exclusive lock would stall the shard's hits.
        if read(&shard.entries).get(&slot).is_none() {
            return;
        }
        self.change_shard(&slot, |entries, freed| {
            let before_bytes = entries.eviction.bytes();
            entries.eviction.on_remove(&slot);
            entries.take(slot, freed);
            self.release_charges(before_bytes - entries.eviction.bytes());
        });
    }

    fn release_charges(&self, bytes: u64) {
        self.report_change(-bytes.cast_signed());
        self.totals.charged_bytes.fetch_sub(bytes, Ordering::Relaxed);
    }

    fn report_change(&self, bytes: i64) {
        self.buffers.memory_budget.change_cached_bytes(bytes);
        self.gauge.add(bytes);
    }

    /// Holds what an eviction from the shard of this file's manifest holds.
    #[cfg(test)]
    pub(super) fn stall_eviction(&self, file: FileId) -> impl Sized + use<'_> {
        write(&self.shard_for(&(file, CacheSection::Manifest)).entries)
    }
}

impl CacheShard {
    /// Replaces chunks by their copies in [`Pages`], if all of them are still cached.
    fn exchange(&self, file: FileId, group: Range<u32>, pages: Vec<Pages>) {
        let slots = group.clone().map(|index| (file, CacheSection::Chunk(index)));
        let mut entries = write(&self.entries);
        if !slots.clone().all(|slot| entries.get(&slot).is_some()) {
            return;
        }
        let moved = pages.into_iter().map(|pages| CachedValue::Pages(pages, group.clone()));
        let old: Vec<_> = slots.zip(moved).map(|(slot, value)| entries.set(slot, value)).collect();
        drop(entries);
        drop(old);
    }
}

#[cfg(test)]
#[path = "../tests/memory.rs"]
mod tests;
