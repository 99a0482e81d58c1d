//! The generated messages and the only conversions between them and Shoal's own types. Conversions
//! enforce the limits, so callers need not check them again.

use crate::id::ObjectKey;
use crate::limits;
use crate::manifest::{Labels, Manifest, ObjectHead, hashes_from_wire};
use crate::{ErrorKind, RpcError};

/// The generated messages and services.
pub mod v1 {
    #![expect(missing_docs, reason = "generated; the .proto files hold the documentation")]
    #![expect(unused_qualifications, reason = "generated")]
    #![expect(clippy::excessive_nesting, reason = "generated")]
    #![expect(clippy::too_many_lines, reason = "generated")]
    #![expect(clippy::large_enum_variant, reason = "generated")]
    #![expect(clippy::allow_attributes, reason = "generated")]
    #![expect(clippy::allow_attributes_without_reason, reason = "generated")]
    tonic::include_proto!("shoal.v1");
}

/// A message field that breaks a rule.
#[derive(Clone, Debug, thiserror::Error, PartialEq, Eq)]
#[error("field {field} is {value}, expected {expected}")]
pub struct WireError {
    /// The field's name in the .proto file.
    pub field: &'static str,
    /// Its value, or the size of a large value.
    pub value: String,
    /// The rule.
    pub expected: String,
}

impl WireError {
    /// Creates an error about one field.
    pub fn field(field: &'static str, value: impl ToString, expected: impl Into<String>) -> Self {
        Self { field, value: value.to_string(), expected: expected.into() }
    }
}

impl From<WireError> for RpcError {
    fn from(error: WireError) -> Self {
        Self::new(ErrorKind::Invalid, error.to_string())
    }
}

impl From<WireError> for tonic::Status {
    fn from(error: WireError) -> Self {
        RpcError::from(error).into()
    }
}

/// Reads a 32-byte identifier from a message field.
///
/// # Errors
/// When it is not 32 bytes long.
pub fn id_from<'a, T>(field: &'static str, bytes: &'a [u8]) -> Result<T, WireError>
where
    T: TryFrom<&'a [u8]>,
{
    T::try_from(bytes).map_err(|_| WireError::field(field, bytes.len(), "32 bytes"))
}

impl ObjectHead {
    pub(crate) fn check(&self) -> Result<(), WireError> {
        let block: usize = self.headers.iter().map(|h| h.name.len() + h.value.len()).sum();
        if self.headers.len() > limits::HEADERS_MAX || block > limits::HEADER_BLOCK_BYTES_MAX {
            return Err(WireError::field("headers", block, "at most 256 headers in 64 KiB"));
        }
        if self.site.len() > limits::NAME_BYTES_MAX {
            return Err(WireError::field("site", self.site.len(), "at most 128 bytes"));
        }
        if !(limits::CHUNK_BYTES_MIN..=limits::CHUNK_BYTES_MAX).contains(&self.chunk_size) {
            return Err(WireError::field("chunk_size", self.chunk_size, "256 KiB to 1 MiB"));
        }
        if !(100..1000).contains(&self.status) {
            return Err(WireError::field("status", self.status, "100 to 999"));
        }
        let bytes_max = u64::from(limits::CHUNKS_MAX) * u64::from(self.chunk_size);
        if self.length.is_some_and(|length| length > bytes_max) {
            let length = self.length.unwrap_or_default();
            return Err(WireError::field("length", length, "at most 65,536 chunks"));
        }
        Ok(())
    }
}

impl From<&ObjectHead> for v1::ObjectHead {
    fn from(head: &ObjectHead) -> Self {
        let ObjectHead {
            key,
            site,
            status,
            headers,
            length,
            chunk_size,
            freshness,
            fence_position,
            labels,
        } = head;
        Self {
            key: key.to_wire(),
            site: site.clone(),
            status: u32::from(*status),
            headers: headers.clone(),
            length: *length,
            chunk_size: *chunk_size,
            freshness: Some(*freshness),
            fence_position: *fence_position,
            labels: labels_to_wire(labels),
        }
    }
}

impl TryFrom<v1::ObjectHead> for ObjectHead {
    type Error = WireError;

    fn try_from(wire: v1::ObjectHead) -> Result<Self, WireError> {
        let status = u16::try_from(wire.status)
            .map_err(|_| WireError::field("status", wire.status, "100 to 999"))?;
        check_labels(wire.labels.as_ref())?;
        let head = Self {
            key: id_from::<ObjectKey>("key", &wire.key)?,
            site: wire.site,
            status,
            headers: wire.headers,
            length: wire.length,
            chunk_size: wire.chunk_size,
            freshness: wire.freshness.unwrap_or_default(),
            fence_position: wire.fence_position,
            labels: wire.labels.unwrap_or_default(),
        };
        head.check()?;
        Ok(head)
    }
}

/// Converts labels to a message field; `None` if they are unknown.
pub fn labels_to_wire(labels: &Labels) -> Option<Labels> {
    (*labels != Labels::default()).then(|| labels.clone())
}

/// Checks the number of labels.
///
/// # Errors
/// When there are more than [`limits::LABELS_MAX`].
pub fn check_labels(labels: Option<&Labels>) -> Result<(), WireError> {
    match labels.map_or(0, |labels| labels.hashes.len()) {
        count if count > limits::LABELS_MAX => {
            Err(WireError::field("labels", count, "at most 1,073 hashes"))
        }
        _ => Ok(()),
    }
}

impl From<&Manifest> for v1::Manifest {
    fn from(manifest: &Manifest) -> Self {
        let hashes: Vec<_> = manifest.hashes().iter().map(|hash| *hash.as_bytes()).collect();
        let joined = hashes.into_flattened();
        Self { head: Some(manifest.head().into()), chunk_hashes: joined.into() }
    }
}

impl TryFrom<v1::Manifest> for Manifest {
    type Error = WireError;

    fn try_from(wire: v1::Manifest) -> Result<Self, WireError> {
        let head = wire.head.ok_or_else(|| WireError::field("head", "missing", "a head"))?;
        let head = ObjectHead::try_from(head)?;
        let length =
            head.length.ok_or_else(|| WireError::field("length", "missing", "a length"))?;
        Self::new(head, length, hashes_from_wire(&wire.chunk_hashes)?)
    }
}

/// Checks a member's node information against the limits.
///
/// # Errors
/// When the id is 0, a name is empty or too long, or the role is missing.
pub fn check_node_info(info: &v1::NodeInfo) -> Result<(), WireError> {
    if info.node_id == 0 {
        return Err(WireError::field("node_id", 0, "a number above 0"));
    }
    if info.role() == v1::Role::Unspecified {
        return Err(WireError::field("role", info.role, "node or super"));
    }
    let names = [("name", &info.name), ("zone", &info.zone), ("version", &info.version)];
    for (field, value) in names {
        if value.len() > limits::NAME_BYTES_MAX || (field == "name" && value.is_empty()) {
            return Err(WireError::field(field, format!("{value:?}"), "1 to 128 bytes"));
        }
    }
    let addresses = [
        ("cluster_address", &info.cluster_address),
        ("edge_address", &info.edge_address),
        ("admin_address", &info.admin_address),
    ];
    for (field, value) in addresses {
        if value.len() > limits::ADDRESS_BYTES_MAX {
            return Err(WireError::field(field, value.len(), "at most 256 bytes"));
        }
    }
    Ok(())
}

/// Separates the build's version from the node's capacity in `NodeInfo.version`.
const CAPACITY_MARK: &str = "+mib.";

/// A node's capacity travels as a suffix of its version, as in `0.4.0+mib.4096`. Super-nodes of release
/// 0.3 would drop a new field from the replicated record, and their replicas would then differ.
impl v1::NodeInfo {
    /// The version of the member's build.
    pub fn build_version(&self) -> &str {
        self.split_capacity().map_or(&self.version, |(version, _)| version)
    }

    /// The size of the member's store in MiB; 0 if it reports none.
    pub fn capacity_mib(&self) -> u32 {
        self.split_capacity().map_or(0, |(_, capacity_mib)| capacity_mib)
    }

    /// Adds a capacity to a record that has none. 0 adds nothing.
    #[must_use]
    pub fn with_capacity(self, capacity_mib: u32) -> Self {
        if capacity_mib == 0 {
            return self;
        }
        Self { version: format!("{}{CAPACITY_MARK}{capacity_mib}", self.version), ..self }
    }

    /// Accepts only what `with_capacity` writes, so that every record is stored unchanged.
    fn split_capacity(&self) -> Option<(&str, u32)> {
        let (version, digits) = self.version.rsplit_once(CAPACITY_MARK)?;
        if digits.starts_with(['0', '+']) {
            return None;
        }
        Some((version, digits.parse().ok()?))
    }
}

#[cfg(test)]
mod tests;
