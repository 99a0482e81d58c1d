//! Sizes: quantities in bytes, and the storage and memory that members need.

use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use serde_json::{Value, json};
use shoal_base::memory::sizes as shares;

use super::{names, volumes};
use crate::crd::options;
use crate::crd::pool::StorageType;
use crate::crd::{CacheCluster, CachePool};

/// The variable with the size of a node's store.
pub(super) const STORE_BUDGET: &str = "SHOAL_STORE_BUDGET";
/// The variable with the percentage of the disk that a node leaves free.
const KEEP_FREE: &str = "SHOAL_STORE_KEEP_FREE_PERCENT";
/// Its value on a Kubernetes node's own disk. By default, a kubelet evicts pods below 15 %.
const KEEP_FREE_PERCENT: &str = "20";
/// The resource for a Kubernetes node's own disk.
const EPHEMERAL_STORAGE: &str = "ephemeral-storage";

/// Bases of quantities, and the units for their powers.
const UNITS: [(u64, [&str; 6]); 2] =
    [(1_000, ["", "k", "M", "G", "T", "P"]), (1_024, ["", "Ki", "Mi", "Gi", "Ti", "Pi"])];
const MIB: u64 = 1 << 20;
/// What RocksDB may need on disk beyond the store's budget, and the least budget that nodes accept.
const CATALOG_BYTES: u64 = 100 * MIB;
const STORE_BYTES_MIN: u64 = 16 * MIB;
/// A member's memory use at startup, without bodies.
const START_BYTES: u64 = 256 * MIB;
/// By default, a node has room for one object per this many bytes of its store, and for at least
/// [`OBJECTS_MIN`].
const MEAN_OBJECT_BYTES: u64 = 8 << 10;
const OBJECTS_MIN: u64 = 1 << 20;
/// If the default exceeds [`OBJECTS_MIN`], objects may use at most a third of a node's memory.
const OBJECTS_MEMORY_DIVISOR: u64 = 3;
/// The budget for transfers has this much for each connection's slow response. The count is the
/// default limit.
const CONNECTION_BYTES: u64 = 64 << 10;
const CONNECTIONS: u64 = 8_192;
/// It also has room for a fetch on one in this many connections.
const CONNECTIONS_PER_FETCH: u64 = 4;
const FETCH_BYTES: u64 = shares::FLIGHT_BYTES + shares::FETCH_BYTES + shares::FETCH_BODY_BYTES;
/// The least budget, which lets fast transfers read ahead.
const TRANSFER_BYTES_MIN: u64 = 256 * MIB;
/// Limits are multiples of this.
const LIMIT_STEP_BYTES: u64 = 32 * MIB;
/// The default of `edge.buffer_memory`.
const BUFFER_BYTES: u64 = 64 * MIB;

/// The memory that a member needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemoryNeed {
    /// At startup.
    pub start_bytes: u64,
    /// Its limit. A node derives its budget for transfers from it.
    pub peak_bytes: u64,
}

impl MemoryNeed {
    /// A super-node, whose index is on disk.
    pub const SUPER_NODE: Self = Self { start_bytes: START_BYTES, peak_bytes: 2_048 * MIB };

    /// A node.
    pub fn for_node(cluster: &CacheCluster, pool: &CachePool) -> Self {
        let bodies = memory(pool);
        let option = |variable: &str| {
            let mut all = options::variables(&cluster.spec.config, &pool.spec.config);
            Some(all.find(|(name, _)| *name == variable)?.1)
        };
        let configured = |variable: &str| option(variable)?.parse::<u64>().ok();
        let by_size = store_budget(&pool.spec.storage.size) / MEAN_OBJECT_BYTES;
        let stated_objects = configured("SHOAL_STORE_OBJECTS");
        let objects = stated_objects.unwrap_or(by_size.max(OBJECTS_MIN));
        let connections = configured("SHOAL_CONNECTIONS_MAX").unwrap_or(CONNECTIONS);
        let transfers = connections * (CONNECTION_BYTES + FETCH_BYTES / CONNECTIONS_PER_FETCH);
        // Members' configuration uses `64MiB` where Kubernetes uses `64Mi`.
        let buffers = option("SHOAL_BUFFER_MEMORY")
            .map_or(BUFFER_BYTES, |size| parse_bytes(size.trim_end_matches('B')));
        let budget_bytes = transfers.max(TRANSFER_BYTES_MIN).saturating_add(buffers);
        let limit_bytes =
            shares::limit_for_budget(budget_bytes, shares::fixed_bytes(bodies, objects));
        let mut peak_bytes =
            limit_bytes.div_ceil(LIMIT_STEP_BYTES).saturating_mul(LIMIT_STEP_BYTES);
        if stated_objects.is_none() {
            // With less memory, the node would store fewer objects.
            peak_bytes = peak_bytes.max(objects * shares::OBJECT_BYTES * OBJECTS_MEMORY_DIVISOR);
        }
        Self { start_bytes: bodies + START_BYTES, peak_bytes }
    }
}

/// Whether the pool's nodes request their storage. Pools that ran under an operator without such
/// requests do so only if their spec says so: their next pods might fit on no Kubernetes node.
pub fn requests_storage(pool: &CachePool) -> bool {
    // The selector is written with the first nodes.
    let earlier = pool.status.as_ref().filter(|status| !status.selector.is_empty());
    let storage = &pool.spec.storage;
    storage.r#type == StorageType::Ephemeral
        && storage.request.unwrap_or(earlier.is_none_or(|status| status.storage_requested))
}

/// Makes a node's container with ephemeral storage request it, and leave part of the disk free: the
/// scheduler does not count images, or pods without requests. The spec's own values have
/// precedence.
pub(super) fn share_machine_disk(pool: &CachePool, container: &mut Value) {
    if pool.spec.storage.r#type != StorageType::Ephemeral {
        return;
    }
    let given = &pool.spec.resources;
    let is_given =
        given.requests.keys().chain(given.limits.keys()).any(|it| it == EPHEMERAL_STORAGE);
    if requests_storage(pool) && !is_given {
        let size = canonical(&pool.spec.storage.size);
        container["resources"]["requests"][EPHEMERAL_STORAGE] = json!(size);
    }
    if let Some(env) = container["env"].as_array_mut()
        && !env.iter().any(|variable| variable["name"] == KEEP_FREE)
    {
        env.push(json!({ "name": KEEP_FREE, "value": KEEP_FREE_PERCENT }));
    }
}

/// Limits a node's store to its volume, which is smaller than the pool's spec says.
pub fn fit_store_to_volume(pod: &mut Pod, volume: &PersistentVolumeClaim) {
    let Some(size) = volumes::requested_size(volume) else { return };
    let annotations = pod.metadata.annotations.get_or_insert_default();
    annotations.insert(names::VOLUME_SIZE.to_owned(), size.0.clone());
    let containers = pod.spec.iter_mut().flat_map(|spec| &mut spec.containers);
    let variables = containers.flat_map(|container| container.env.iter_mut().flatten());
    for variable in variables.filter(|variable| variable.name == STORE_BUDGET) {
        variable.value = Some(store_budget(size).to_string());
    }
}

/// The memory for bodies, in bytes. It is capped at the store's budget, because members refuse a
/// larger value.
pub(super) fn memory(pool: &CachePool) -> u64 {
    parse_bytes(&pool.spec.memory.0).min(store_budget(&pool.spec.storage.size))
}

/// The budget of a store on a volume of this size, in bytes. RocksDB's log and compactions need the
/// rest: a tenth, and at least [`CATALOG_BYTES`] or half of a small volume. A kubelet evicts a pod
/// that exceeds its ephemeral volume.
pub(super) fn store_budget(size: &Quantity) -> u64 {
    let bytes = parse_bytes(&size.0);
    let beside_catalog = bytes.saturating_sub(CATALOG_BYTES).max(bytes / 2).max(STORE_BYTES_MIN);
    beside_catalog.min(bytes / 10 * 9)
}

/// A quantity in bytes; 0 for one that the CRDs do not allow.
pub fn parse_bytes(quantity: &str) -> u64 {
    let split = quantity.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(quantity.len());
    let (number, unit) = quantity.split_at(split);
    let factor = UNITS.iter().find_map(|(base, units)| {
        let (power, _) = (0..).zip(units).find(|(_, name)| **name == unit)?;
        Some(base.pow(power))
    });
    let factor = factor.unwrap_or_default();
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let whole: u64 = whole.parse().unwrap_or_default();
    let thousandths: u64 =
        format!("{fraction:0<3}").get(..3).and_then(|p| p.parse().ok()).unwrap_or(0);
    whole.saturating_mul(factor).saturating_add(factor.saturating_mul(thousandths) / 1_000)
}

/// A size as the API server writes it, in the largest unit that gives a whole number. Any other
/// form would always differ from the stored object.
pub(super) fn canonical(size: &Quantity) -> Quantity {
    let (base, units) = UNITS[usize::from(size.0.ends_with('i'))];
    let mut number = parse_bytes(&size.0);
    let mut power = 0;
    while number > 0 && number.is_multiple_of(base) && power + 1 < units.len() {
        number /= base;
        power += 1;
    }
    Quantity(format!("{number}{}", units[power]))
}
