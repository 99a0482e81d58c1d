//! The documents of `/v1/pins`, and the summary of pins in `/status`. Fields are added, never
//! renamed.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Longest id of a pin, in bytes.
pub const ID_BYTES_MAX: usize = 128;

/// Whether a text can be the id of a pin. No name of content can, since names contain a colon.
pub fn is_pin_id(text: &str) -> bool {
    text.len() <= ID_BYTES_MAX
        && text.starts_with(|first: char| first.is_ascii_alphanumeric())
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte))
}

/// The prefix of a selector, which identifies a pin by its name in calls that take an id.
pub const SELECTOR_PREFIX: &str = "name:";

/// The selector for a canonical name. Lists hide the tokens in names, so only the member can find the
/// pin of such a name; the hash keeps the tokens out of the call's path.
pub fn derive_selector(name: &str) -> String {
    format!("{SELECTOR_PREFIX}{}", blake3::hash(name.as_bytes()).to_hex())
}

/// The state of a pin.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum PinState {
    /// The content is being fetched and copied for the first time.
    Building,
    /// Every object has its copies.
    Ready,
    /// Some object has too few copies.
    Degraded,
    /// No live node has some object, or a changed site no longer serves the pin.
    Lost,
    /// A purge has removed some of the content. The rest is kept.
    Purged,
    /// The pin could not be built, and keeps nothing.
    Failed,
}

impl PinState {
    /// The name in JSON and tables.
    pub fn name(self) -> &'static str {
        match self {
            Self::Building => "building",
            Self::Ready => "ready",
            Self::Degraded => "degraded",
            Self::Lost => "lost",
            Self::Purged => "purged",
            Self::Failed => "failed",
        }
    }
}

/// Who may read a pin's private content while the origin is down.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema, clap::ValueEnum,
)]
#[serde(rename_all = "lowercase")]
pub enum OutageReaders {
    /// Those whom the site's rules allow
    #[default]
    Site,
    /// Every client that reaches the site, even one that a working origin refuses
    Anyone,
}

/// One pin. While a replacement is built, all fields except `building` and `error` describe the
/// pin that is still in force.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PinStatus {
    /// Pinning again with this id replaces the pin.
    pub id: String,
    /// The pinned name, in its canonical form.
    pub name: String,
    /// The site that serves the content.
    pub site: String,
    /// The digest or commit to which the name was resolved.
    pub resolved: Option<String>,
    /// The state as of the last count of copies.
    pub state: PinState,
    /// Stored objects, including those that have only headers.
    pub objects: u64,
    /// Body bytes of one copy.
    pub bytes: u64,
    /// Wanted number of copies.
    pub copies: u32,
    /// The fewest copies that any object has.
    pub copies_present: u32,
    /// Objects that no live node has.
    pub missing_objects: u64,
    /// Who may read private content while the origin is down.
    pub outage_readers: OutageReaders,
    /// Clients without credentials could not read this content when it was pinned, so the pin does not
    /// serve them. Always false with the outage readers `anyone`.
    #[serde(default)]
    pub is_private: bool,
    /// The content was public, but the origin has since refused a client without credentials. The
    /// pin no longer serves such clients.
    pub is_closed_to_guests: bool,
    /// Why clients cannot pull the pin, now or in an outage, although it has its copies.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
    /// What the pin's tag or branch is at the upstream now; null unless it was compared, which only
    /// `shoal pins` and `POST /v1/pins/compare` do.
    #[serde(default)]
    pub upstream: Option<UpstreamVersion>,
    /// The progress of the pin or of its replacement; null unless one is being built.
    pub building: Option<PinProgress>,
    /// Why the last attempt to build the pin failed; kept for an hour. Otherwise why its site no
    /// longer serves it.
    pub error: Option<String>,
    /// The cause of `error` is a lack of room.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub lacks_room: bool,
    /// Why the last attempt to fetch the pin's missing content failed. The cluster repeats it.
    #[serde(default)]
    pub refetch_error: Option<String>,
    /// Invalid entries of a sitemap, which the pin leaves out. Only the call that creates the pin
    /// has this key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub invalid: Option<usize>,
}

/// The result of comparing a pin with its upstream.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct UpstreamVersion {
    /// The tag or branch has another version than the pin; null if that is unknown.
    pub has_moved: Option<bool>,
    /// Its digest or commit; null if that is unknown.
    pub resolved: Option<String>,
    /// Why it is unknown.
    pub error: Option<String>,
}

/// The progress of a pin that is being built.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PinProgress {
    /// Objects fetched so far.
    pub objects: u64,
    /// Their body bytes.
    pub bytes: u64,
    /// Body bytes of all objects whose size is known.
    pub total_bytes: u64,
}

/// All pins of a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PinList {
    /// The pins, by name.
    pub pins: Vec<PinStatus>,
    /// The bytes that pins may take on all nodes that answered.
    pub quota_bytes: u64,
    /// The sizes of all pins, times their copies.
    pub used_bytes: u64,
}

/// The number of pins in each state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PinCounts {
    /// Being built for the first time.
    pub building: u64,
    /// With all their copies.
    pub ready: u64,
    /// With too few copies.
    pub degraded: u64,
    /// With an object that no live node has.
    pub lost: u64,
    /// Purged in whole or in part.
    pub purged: u64,
    /// Not built because of an error.
    pub failed: u64,
}

impl PinCounts {
    /// Counts one more pin.
    pub fn add(&mut self, state: PinState) {
        *match state {
            PinState::Building => &mut self.building,
            PinState::Ready => &mut self.ready,
            PinState::Degraded => &mut self.degraded,
            PinState::Lost => &mut self.lost,
            PinState::Purged => &mut self.purged,
            PinState::Failed => &mut self.failed,
        } += 1;
    }

    /// Describes the counts in one line; `None` if there are no pins.
    pub fn describe(&self) -> Option<String> {
        let counts = [
            (self.ready, "ready"),
            (self.building, "being built"),
            (self.degraded, "with too few copies"),
            (self.lost, "with lost objects"),
            (self.purged, "purged"),
            (self.failed, "failed"),
        ];
        let counts = counts.iter().filter(|(count, _)| *count > 0);
        let phrases: Vec<_> = counts.map(|(count, state)| format!("{count} {state}")).collect();
        (!phrases.is_empty()).then(|| format!("pins: {}", phrases.join(", ")))
    }
}
