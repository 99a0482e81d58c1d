//! Opens a store: locks the directory, opens the catalog, and frees leftover bodies.
//!
//! A killed process leaves bodies without rows, which were being filled or freed. The catalog
//! lists them, and they are removed before the store is used. Therefore a start reads all rows,
//! but no manifests, bodies or directories. Other damage (a file whose note was lost, a row
//! without its file) is possible only after a power failure; [`super::scrub`] repairs it in the
//! background, and until then such files are not part of the budget. Finally the oldest objects are
//! removed if the budget was reduced.

use std::collections::HashSet;
use std::fs::{File, OpenOptions, TryLockError};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex};

use shoal_base::metrics::StoreMetrics;
use shoal_proto::ObjectKey;
use tokio::sync::{broadcast, watch};

use super::FileId;
use super::absent::Absent;
use super::bodies::{Bodies, make_directory};
use super::body::{Disk, free_leftover};
use super::budget::Budget;
use super::catalog::{Catalog, RemovedRow};
use super::catalog_row::{BodyLocation, CatalogRow};
use super::config::{StoreConfig, objects_max};
use super::database::CatalogMemory;
use super::error::{Fault, Result, StoreError};
use super::full_start::Evictions;
use super::memory::MemoryCache;
use super::pack::Pack;
use super::paged_list::PagedList;
use super::room::space;
use super::scrub::Scrub;
use super::shared::{LOSSES_MAX, StoreState};
use super::sizing::{BUDGET_BYTES_MIN, Sizing};
use super::table::ObjectTable;

/// The store's folder in the configured directory.
const STORE_DIR: &str = "store";
const CATALOG_DIR: &str = "catalog";
const BODIES_DIR: &str = "bodies";
const PACK_FILE: &str = "pack";
const LOCK_FILE: &str = "LOCK";
const LOCK_MODE: u32 = 0o600;

type RowList = PagedList<(ObjectKey, CatalogRow)>;
/// All objects in the catalog, and the numbers of bodies and rows that were left over.
type RecoveredRows = (RowList, usize, usize);

/// Opens the store, creating its directory if necessary. Also returns the pending check of its
/// files. Blocks.
pub(super) fn open(
    config: &StoreConfig,
    sizing: Sizing,
    metrics: StoreMetrics,
) -> Result<(StoreState, Scrub)> {
    let dir = config.dir.join(STORE_DIR);
    let lock_file = lock_directory(&dir)?;
    let bodies_dir = dir.join(BODIES_DIR);
    make_directory(&bodies_dir)
        .map_err(|error| StoreError::directory(&bodies_dir, "create it", error))?;
    let bodies = Bodies::new(bodies_dir);
    // A budget that depends on the disk is known only after the catalog has been read.
    let budget_bytes_max = sizing.nodes_on_disk.map_or(config.budget_bytes, |nodes| {
        space(&dir).map_or(0, |space| space.size_bytes / u64::from(nodes.max(1)))
    });
    let catalog_memory = CatalogMemory::new(budget_bytes_max, sizing.machine_memory_bytes);
    let (catalog, recovered) = open_catalog_on_any_disk(&dir, catalog_memory, &bodies)?;
    let (catalog_rows, leftover_bodies, leftover_rows) = recovered;
    let stored_bytes = catalog_rows.iter().map(|(_, catalog_row)| catalog_row.charge_bytes).sum();
    let config = sizing.apply(config, stored_bytes, space(&dir));
    if sizing.nodes_on_disk.is_some() && config.budget_bytes <= BUDGET_BYTES_MIN {
        tracing::warn!(
            dir = %dir.display(), budget_bytes = config.budget_bytes,
            "the store has its minimum budget because less than a tenth of the disk is free; \
             free disk space, or set store.budget"
        );
    }
    metrics.budget_bytes.set(i64::try_from(config.budget_bytes).unwrap_or(i64::MAX));
    let budget = Budget::new(config.budget_bytes, metrics.bytes.clone());
    let memory =
        MemoryCache::new(config.memory_bytes, metrics.memory_bytes.clone(), bodies.buffers.clone());
    let pack = Pack::open(dir.join(PACK_FILE), config.budget_bytes)?;
    let disk = Arc::new(Disk::new(catalog, bodies, pack, memory));
    let scrub = Scrub::new(catalog_rows.iter().map(|(_, catalog_row)| catalog_row));
    let objects_max = objects_max(&config);
    let table = ObjectTable::new(&budget, stored_bytes, metrics.clone());
    restore(catalog_rows, &table, &disk, &budget, objects_max)?;
    tracing::info!(
        dir = %dir.display(), objects = table.len(), objects_max, bytes = budget.used(),
        budget_bytes = config.budget_bytes, leftover_bodies, leftover_rows, "store opened"
    );
    metrics.objects_max.set(i64::try_from(objects_max).unwrap_or(i64::MAX));
    let shared = StoreState {
        dir,
        disk,
        budget,
        metrics,
        losses: broadcast::channel(LOSSES_MAX).0,
        file_ids: Default::default(),
        finish_queue: Default::default(),
        full_at_bytes: u64::MAX.into(),
        bulky: Default::default(),
        damaged: Mutex::default(),
        disk_queue: Default::default(),
        table,
        evict_turn: Arc::default(),
        objects_max,
        trim_from_bytes: config.trim_from_bytes,
        keep_free_percent: sizing.keep_free_percent,
        cannot_trim: AtomicBool::new(false),
        scrub: watch::Sender::new(false),
        turns: Default::default(),
        unlisted: Mutex::default(),
        _lock_file: lock_file,
    };
    Ok((shared, scrub))
}

fn lock_directory(dir: &Path) -> Result<File> {
    make_directory(dir).map_err(|error| StoreError::directory(dir, "create it", error))?;
    let path = dir.join(LOCK_FILE);
    let mut options = OpenOptions::new();
    options.write(true).create(true).truncate(false).mode(LOCK_MODE);
    let file =
        options.open(&path).map_err(|error| StoreError::directory(&path, "open it", error))?;
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(TryLockError::WouldBlock) => Err(StoreError::InUse { path: dir.to_owned() }),
        Err(TryLockError::Error(error)) => Err(StoreError::directory(&path, "lock it", error)),
    }
}

/// Opens the catalog, and evicts files while the disk is too full for that. If that does not help,
/// the catalog is opened read-only, and [`super::write_recovery`] repairs it once there is room.
fn open_catalog_on_any_disk(
    dir: &Path,
    memory: CatalogMemory,
    bodies: &Bodies,
) -> Result<(Catalog, RecoveredRows)> {
    let path = dir.join(CATALOG_DIR);
    let mut evictions = Evictions::default();
    let full = loop {
        match open_catalog(&path, memory, bodies, &evictions.evicted) {
            Err(error) if error.is_disk_full() => {
                if !evictions.evict(dir, bodies, || read_protected_files(&path, memory, &error))? {
                    break error;
                }
                let evicted = evictions.evicted.len();
                tracing::warn!(%error, evicted, "the disk is full; evicted the oldest objects");
            }
            opened => return opened,
        }
    };
    let Ok(catalog) = Catalog::open_read_only(&path, memory, &full) else { return Err(full) };
    let mut catalog_rows = RowList::new();
    let visited = catalog.visit_rows(|key, catalog_row| {
        let has_body =
            catalog_row.filter(|it| it.is_protected || it.body().place != BodyLocation::File);
        if let Some(catalog_row) = has_body {
            catalog_rows.push((key, catalog_row));
        }
    });
    visited.map_err(|fault| fault.into_error(|_| full))?;
    Ok((catalog, (catalog_rows, evictions.evicted.len(), 0)))
}

/// The files of protected objects, read without writing to the `full` disk; none if the catalog
/// is unreadable.
fn read_protected_files(path: &Path, memory: CatalogMemory, full: &StoreError) -> HashSet<FileId> {
    let mut files = HashSet::new();
    let visited = Catalog::open_read_only(path, memory, full).and_then(|catalog| {
        catalog.visit_rows(|_, catalog_row| {
            files.extend(
                catalog_row
                    .filter(|catalog_row| catalog_row.is_protected)
                    .map(|catalog_row| catalog_row.file),
            );
        })
    });
    if let Err(fault) = visited {
        tracing::warn!(?fault, "cannot read which objects are pinned; they may be evicted");
    }
    files
}

/// Opens the catalog and frees leftover bodies. A damaged catalog is replaced by an empty one,
/// since a cache can fetch its contents again.
fn open_catalog(
    path: &Path,
    memory: CatalogMemory,
    bodies: &Bodies,
    evicted: &HashSet<FileId>,
) -> Result<(Catalog, RecoveredRows)> {
    let attempt = || {
        let catalog = Catalog::open(path, memory)?;
        let recovered = recover(&catalog, bodies, evicted)?;
        Ok((catalog, recovered))
    };
    let reason = match attempt() {
        Ok(opened) => return Ok(opened),
        Err(Fault::Failed(error)) => return Err(error),
        Err(Fault::Damaged(reason)) => reason,
    };
    let catalog = path.display();
    tracing::error!(%catalog, reason, "the catalog is damaged; starting with an empty cache");
    Catalog::destroy(path)?;
    let damaged = |reason| StoreError::Catalog { path: path.to_owned(), reason };
    attempt().map_err(|fault: Fault| fault.into_error(damaged))
}

/// Reads all rows, deletes those of `evicted` files, and frees bodies that have no row.
fn recover(
    catalog: &Catalog,
    bodies: &Bodies,
    evicted: &HashSet<FileId>,
) -> Result<RecoveredRows, Fault> {
    let mut catalog_rows = RowList::new();
    let mut unusable = Vec::new();
    catalog.visit_rows(|key, catalog_row| match catalog_row {
        Some(catalog_row) if !evicted.contains(&catalog_row.file) => {
            catalog_rows.push((key, catalog_row))
        }
        _ => unusable.push(RemovedRow { key, body: None, unused: true }),
    })?;
    catalog.delete(&unusable)?;
    let leftover_bodies = if catalog.is_new {
        remove_all(bodies)?
    } else {
        free_leftovers(&catalog_rows, catalog, bodies)?
    };
    Ok((catalog_rows, leftover_bodies, unusable.len()))
}

/// Removes all body files, since a new catalog refers to none of them.
fn remove_all(bodies: &Bodies) -> Result<usize> {
    let mut count = 0;
    for prefix in 0..=u8::MAX {
        let files = bodies.list_with_prefix(prefix)?;
        files.iter().try_for_each(|file| bodies.remove(*file))?;
        count += files.len();
    }
    Ok(count)
}

/// Frees bodies without a row, and missing chunks of files that were being changed.
fn free_leftovers(
    catalog_rows: &RowList,
    catalog: &Catalog,
    bodies: &Bodies,
) -> Result<usize, Fault> {
    let leftovers = catalog.leftovers()?;
    let changes: HashSet<FileId> = catalog.changes()?.into_iter().collect();
    if leftovers.is_empty() && changes.is_empty() {
        return Ok(0);
    }
    // Keep files that have a row even if they are noted as leftovers.
    let noted: HashSet<FileId> = leftovers.iter().map(|body| body.file).collect();
    let kept: HashSet<FileId> = catalog_rows
        .iter()
        .map(|(_, catalog_row)| catalog_row.file)
        .filter(|file| noted.contains(file))
        .collect();
    let mut unused = leftovers.iter().filter(|body| !kept.contains(&body.file));
    unused.try_for_each(|body| free_leftover(*body, catalog, bodies))?;
    for (_, catalog_row) in
        catalog_rows.iter().filter(|(_, catalog_row)| changes.contains(&catalog_row.file))
    {
        if let Some(absent) = Absent::read(catalog_row.chunks, &catalog_row.absent) {
            bodies.punch(
                catalog_row.file,
                &absent.gaps(catalog_row.length, catalog_row.chunk_size),
            )?;
        }
    }
    catalog.forget_changes()?;
    Ok(leftovers.len())
}

/// PURE. Finds the rows whose slots were reused, because the catalog had refused to delete them.
fn find_overwritten(catalog_rows: &RowList) -> HashSet<FileId> {
    let mut packed: Vec<_> =
        catalog_rows.iter().filter_map(|(_, it)| Some((it.slot?, it))).collect();
    packed.sort_unstable_by_key(|(slot, _)| *slot);
    let mut overwritten = HashSet::new();
    packed.into_iter().reduce(|kept, next| {
        if kept.0.blocks().end <= next.0.blocks().start {
            return next;
        }
        let (older, newer) =
            if kept.1.stored_ms < next.1.stored_ms { (kept, next) } else { (next, kept) };
        overwritten.insert(older.1.file);
        newer
    });
    overwritten
}

/// Restores the protected objects, and then the newest objects that fit into the budget. Removes the
/// others.
fn restore(
    mut catalog_rows: RowList,
    table: &ObjectTable,
    disk: &Disk,
    budget: &Arc<Budget>,
    objects_max: usize,
) -> Result<()> {
    catalog_rows.sort_by_key(|(_, catalog_row)| {
        (catalog_row.is_protected, catalog_row.stored_ms, catalog_row.file)
    });
    let overwritten = find_overwritten(&catalog_rows);
    let mut slots = Vec::new();
    while let Some((key, catalog_row)) = catalog_rows.pop() {
        let fits = table.len() < objects_max;
        let reservation = if overwritten.contains(&catalog_row.file) {
            None
        } else if catalog_row.is_protected {
            Some(budget.reserve_protected(catalog_row.charge_bytes))
        } else {
            fits.then(|| budget.reserve(catalog_row.charge_bytes)).flatten()
        };
        if let Some(reservation) = reservation {
            table.restore(key, &catalog_row, reservation);
            slots.extend(catalog_row.slot);
        } else if disk.catalog.health.reason().is_none() {
            let body = catalog_row.body();
            let deleted =
                disk.catalog.delete(&[RemovedRow { key, body: Some(body), unused: true }]);
            match deleted.and_then(|()| free_leftover(body, &disk.catalog, &disk.bodies)) {
                // Recovery deletes the rows that the table lacks, once there is room.
                Err(error) if error.is_disk_full() => {}
                freed => freed?,
            }
        }
    }
    disk.pack.free_all_except(slots);
    Ok(())
}
