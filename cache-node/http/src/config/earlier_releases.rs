//! PURE. The presets as earlier releases defined them.

use std::collections::BTreeMap;

use super::presets::SitePreset;

impl SitePreset {
    /// The keys that earlier releases filled in, one table per version of the preset.
    pub fn earlier_versions(&self) -> Vec<toml::Table> {
        let all = toml::from_str::<BTreeMap<String, _>>(include_str!("presets-earlier.toml"));
        all.unwrap_or_default().remove(self.name).unwrap_or_default()
    }
}
