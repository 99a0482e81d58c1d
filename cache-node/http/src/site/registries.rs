//! PURE. The variants of a site for the registries that its clients select.
//!
//! Invariants: settings for the site's own origin never apply to another registry. Metric labels
//! are configured patterns, never names from requests.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use super::{OriginUrl, Site};
use crate::config::key_rules::KeyRules;
use crate::config::registry_routes::{self, ListedRegistry};

/// If a registry sends nothing for this long, the rest of the body is requested again: clients of a
/// mirror time out sooner than others.
const READ_TIMEOUT_MAX: Duration = Duration::from_secs(5);

/// An entry of `registries`, prepared for requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct MirroredRegistry {
    listed: ListedRegistry,
    label: String,
    /// `None` for a wildcard, whose variants are made for each request.
    site: Option<Arc<Site>>,
}

/// The registry that a request has selected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SelectedRegistry {
    label: String,
    pub(crate) name: String,
    /// The client named it in the path, not by `ns`.
    pub(crate) is_prefix: bool,
}

impl Site {
    /// The variant for the registry that a target selects by `ns`, if the site lists it.
    pub(crate) fn registry_for(&self, target: &str) -> Option<Arc<Self>> {
        let name = (!self.by_registry.is_empty()).then(|| registry_routes::selected(target))??;
        self.by_registry.iter().find_map(|mirrored| match &mirrored.site {
            Some(site) => (mirrored.listed.pattern == name).then(|| Arc::clone(site)),
            None => self.build_registry(mirrored, &name),
        })
    }

    /// Whether a request selects a registry that the site does not have.
    pub(crate) fn lacks_registry(&self, target: &str) -> bool {
        let is_listed =
            |name: &str| self.by_registry.iter().any(|it| it.listed.locate(name).is_some());
        !self.by_registry.is_empty()
            && registry_routes::selected(target).is_some_and(|name| !is_listed(&name))
    }

    /// The path and query that the origin gets for `target`.
    pub fn sent_target<'a>(&self, target: &'a str) -> Cow<'a, str> {
        if self.registry.is_some() && !self.is_other_host {
            registry_routes::without_selection(target)
        } else {
            self.routing.map_to_origin(target)
        }
    }

    /// The registry that the client has selected.
    pub(crate) fn selected_registry(&self) -> Option<&SelectedRegistry> {
        self.registry.as_ref()
    }

    /// The name of the selected registry.
    pub fn registry_name(&self) -> Option<&str> {
        self.registry.as_ref().map(|registry| registry.name.as_str())
    }

    /// The site's name in metrics; each entry of `registries` has its own.
    pub fn label(&self) -> &str {
        self.registry.as_ref().map_or(self.name(), |registry| &registry.label)
    }

    /// All names of the site in metrics.
    pub fn labels(&self) -> impl Iterator<Item = &str> {
        std::iter::once(self.label()).chain(self.by_registry.iter().map(|it| it.label.as_str()))
    }

    /// The same variant for a client that named the registry in the path. Such a client has no
    /// token for that registry, so the node requests one.
    pub(crate) fn for_prefix(&self) -> Self {
        let registry = self.registry.clone().map(|it| SelectedRegistry { is_prefix: true, ..it });
        let credentials = self.credentials.for_anonymous_clients();
        Self { registry, credentials, immutable: None, ..self.clone() }
    }

    pub(super) fn with_registries(self, registries: Vec<ListedRegistry>) -> Self {
        let registries = registries.into_iter().map(|listed| {
            let label = format!("{}/{}", self.name, listed.pattern);
            let mirrored = MirroredRegistry { listed, label, site: None };
            let site = self.build_registry(&mirrored, &mirrored.listed.pattern);
            MirroredRegistry { site, ..mirrored }
        });
        Self { by_registry: registries.collect(), ..self }
    }

    /// Builds the variant for the registry `name`, if the entry lists it.
    fn build_registry(&self, mirrored: &MirroredRegistry, name: &str) -> Option<Arc<Self>> {
        let MirroredRegistry { listed, label, .. } = mirrored;
        let origin = listed.locate(name)?;
        let registry = Some(SelectedRegistry {
            label: label.clone(),
            name: name.to_owned(),
            is_prefix: false,
        });
        // The parameter `ns` has to stay in keys.
        let key = KeyRules { bare: self.key.bare.clone(), ..KeyRules::default() };
        let between_bytes_timeout = self.between_bytes_timeout.min(READ_TIMEOUT_MAX);
        let is_own = self.is_own_origin(&origin);
        let credentials = self.credentials.for_registry(name, &listed.pattern, is_own);
        let mut variant = self.for_other_host(origin);
        if is_own {
            variant.tls.clone_from(&self.tls);
        }
        let site = Self {
            is_other_host: false,
            registry,
            key,
            between_bytes_timeout,
            credentials,
            // The registry's address is in its keys.
            earlier_changes: super::StampChanges { source: false, ..self.earlier_changes },
            ..variant
        };
        Some(Arc::new(site.with_stamp().with_digests()))
    }

    /// The targets by which clients request `path` from the registry at `origin`: without `ns` if it
    /// is the site's own, and with each of its listed names.
    pub fn spell_for_registry(&self, origin: &str, path: &str) -> Vec<String> {
        let is_there = |site: &Self| site.origin() == origin;
        let listed = self.by_registry.iter().filter(|it| it.site.as_deref().is_some_and(is_there));
        let named = listed.map(|it| format!("{path}?ns={}", it.listed.pattern.replace(':', "%3A")));
        is_there(self).then(|| path.to_owned()).into_iter().chain(named).collect()
    }

    /// Whether this is one of the site's origins.
    pub fn is_own_origin(&self, origin: &OriginUrl) -> bool {
        self.origins().any(|own| own == origin)
    }
}
