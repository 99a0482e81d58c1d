//! PURE. Selects the variant of a site for a request target: by path rule, by registry, and by
//! whether the target names a digest.
//!
//! Invariant: a path rule applies only if every reading of the path selects it. Otherwise no
//! lifetime of the site applies, and the request bypasses the cache if one of the selected rules
//! protects its paths.

use std::sync::Arc;

use super::named_digest;
use crate::site::{PathRule, Site};
use crate::uri::readings::PathReadings;

impl Site {
    /// The site with the settings for this path and query: the first matching path rule applies, and the
    /// selected registry is the origin.
    pub fn for_target(self: Arc<Self>, target: &str) -> Arc<Self> {
        let select = |site: Arc<Self>| site.registry_for(target).unwrap_or(site).for_digest(target);
        if self.paths.is_empty() {
            return select(self);
        }
        let readings = PathReadings::new(target);
        let literal = self.paths.iter().position(|rule| rule.paths.matches(readings.literal()));
        let variant = |rule: Option<usize>| rule.map_or(&self, |at| &self.paths[at].site);
        let rivals = self.find_rivals(&readings, literal);
        if rivals.is_empty() {
            return select(Arc::clone(variant(literal)));
        }
        // A route keeps a path that leads upwards, which `OriginRouting::may_escape` then refuses.
        let route = literal.filter(|at| {
            let routing = &self.paths[*at].site.routing;
            routing.is_route() && (readings.may_go_up() || routing.covers(&readings))
        });
        let chosen = variant(route);
        let mut candidates: Vec<&Self> = rivals.into_iter().map(|it| &**variant(it)).collect();
        candidates.push(variant(literal));
        let bypass = chosen.bypass || candidates.iter().any(|it| it.protects_more_than(chosen));
        Arc::new(select(Arc::clone(chosen)).for_uncertain_path(bypass, &candidates))
    }

    /// The rules other than `literal` that a reading selects; `None` is the site itself.
    fn find_rivals(
        &self,
        readings: &PathReadings<'_>,
        literal: Option<usize>,
    ) -> Vec<Option<usize>> {
        let Some(others) = readings.others() else {
            return (0..self.paths.len()).map(Some).chain([None]).collect();
        };
        let select = |path: &[u8]| self.paths.iter().position(|it| it.paths.matches_reading(path));
        let mut rivals: Vec<_> = others.iter().map(|path| select(path)).collect();
        if self.paths.iter().any(|rule| rule.protects) {
            let paths = others.iter().map(Vec::as_slice).chain([readings.literal().as_bytes()]);
            let select_loosely = |path| self.paths.iter().position(|it| it.applies_loosely(path));
            let protects = |at: &usize| self.paths[*at].protects;
            rivals.extend(paths.filter_map(select_loosely).filter(protects).map(Some));
        }
        rivals.retain(|rule| *rule != literal);
        rivals
    }

    fn for_digest(self: Arc<Self>, target: &str) -> Arc<Self> {
        match &self.immutable {
            Some(immutable) if named_digest(&self, target).is_some() => Arc::clone(immutable),
            _ => self,
        }
    }
}

impl PathRule {
    /// Whether the rule applies, if rules that protect their paths are matched loosely.
    fn applies_loosely(&self, path: &[u8]) -> bool {
        if self.protects {
            self.paths.matches_loosely(path)
        } else {
            self.paths.matches_reading(path)
        }
    }
}
