//! PURE. Selects the variant of a site for a request target: by path rule, by registry, by query, and
//! by whether the target names a digest or a file.
//!
//! Invariant: a path rule applies only if every reading (possible interpretation) of the path selects
//! it. Otherwise no lifetime of the site applies, and the request bypasses the cache if one of the
//! selected rules protects its paths. It is refused if no request to the origin is safe for all of
//! these rules.

use std::sync::Arc;

use super::named_digest;
use super::package_names::list_aliases;
use crate::site::{PathRule, RuleProtection, Site};
use crate::uri::readings::{PathReadings, find_script};

impl Site {
    /// The site with the settings for this path and query: the first matching path rule applies, and the
    /// selected registry is the origin.
    pub fn for_target(self: Arc<Self>, target: &str) -> Arc<Self> {
        self.for_path(target).for_query(target)
    }

    fn for_path(self: Arc<Self>, target: &str) -> Arc<Self> {
        let select = |site: Arc<Self>| {
            site.registry_for(target).unwrap_or(site).for_digest(target).for_file(target)
        };
        if self.paths.is_empty() {
            return select(self);
        }
        let readings = PathReadings::new(target);
        let literal = self.paths.iter().position(|rule| rule.paths.matches(readings.literal()));
        let variant = |rule: Option<usize>| rule.map_or(&self, |at| &self.paths[at].site);
        let rivals = self.find_competing_rules(&readings, literal);
        if rivals.is_empty() {
            return select(Arc::clone(variant(literal)));
        }
        // A route keeps a path that leads upwards, which `OriginRouting::may_escape` then refuses.
        let route = literal.filter(|at| {
            let routing = &self.paths[*at].site.routing;
            routing.is_route() && (readings.may_go_up() || routing.covers(&readings))
        });
        let pattern = literal.map(|at| &self.paths[at].paths);
        let is_truncated_name = pattern.is_some_and(|it| readings.is_truncated_name(it));
        // A name that may lose its suffix still belongs to the rule of its folder.
        let has_script = pattern.is_some_and(|it| readings.find_script_outside(it).is_some());
        let folder = rivals[0].filter(|at| {
            is_truncated_name && !has_script && readings.stays_in_folder(&self.paths[*at].paths)
        });
        let has_one_rival = is_truncated_name && rivals.iter().all(|it| *it == folder);
        let chosen = variant(route.or(if has_one_rival { folder } else { None }));
        let is_ordinary = has_one_rival || (!has_script && self.is_near_match(&readings, literal));
        let rules: Vec<_> = rivals.into_iter().chain([literal]).collect();
        let candidates: Vec<&Self> = rules.iter().map(|it| &**variant(*it)).collect();
        let bypass = chosen.bypass || candidates.iter().any(|it| it.protects_more_than(chosen));
        let mut site = select(Arc::clone(chosen)).for_uncertain_path(bypass, &candidates);
        // An origin may rely on a header that it always gets. An ordinary name is served without a
        // rival's header, but never without one of its own rule or site.
        // A name under its folder's rule keeps that rule's headers, unless the suffix's rule changes them.
        let is_in_folder = has_one_rival
            && route.is_none()
            && folder.is_some()
            && pattern.is_some_and(|it| !readings.may_disguise(it));
        let keeps_own =
            is_in_folder && !chosen.request_headers.sets_more_than(&site.request_headers);
        let loses_header = |rule: Option<usize>| {
            let own = &chosen.request_headers;
            let other = &variant(rule).request_headers;
            (own.sets_more_than(other) && !keeps_own) || (other.sets_more_than(own) && !is_ordinary)
        };
        site.is_ambiguous |=
            rules.into_iter().any(|it| variant(it).origin == chosen.origin && loses_header(it));
        Arc::new(site)
    }

    /// Whether a request for the target, for which this is the variant, must be refused.
    pub fn refuses_path(&self, target: &str) -> bool {
        self.is_ambiguous || self.routing.may_escape(target)
    }

    /// Whether only letter case or a final slash can make the path select another rule than `literal`.
    fn is_near_match(&self, readings: &PathReadings<'_>, literal: Option<usize>) -> bool {
        let select = |path: &[u8]| self.paths.iter().position(|it| it.paths.matches_reading(path));
        let mut script_rules = readings.list_all().filter_map(find_script).filter_map(select);
        script_rules.all(|at| literal.is_some_and(|own| own <= at))
            && readings.others().is_some_and(|all| all.iter().all(|it| select(it) == literal))
    }

    /// The rules other than `literal` that a reading selects; `None` is the site itself.
    fn find_competing_rules(
        &self,
        readings: &PathReadings<'_>,
        literal: Option<usize>,
    ) -> Vec<Option<usize>> {
        let Some(others) = readings.others() else {
            return (0..self.paths.len()).map(Some).chain([None]).collect();
        };
        let stays = literal.filter(|at| readings.stays_in_folder(&self.paths[*at].paths));
        let select_by = |applies: &dyn Fn(&PathRule) -> bool| {
            self.paths[..stays.unwrap_or(self.paths.len())].iter().position(applies).or(stays)
        };
        let select = |path: &[u8]| select_by(&|it| it.paths.matches_reading(path));
        let mut rivals: Vec<_> = others.iter().map(|path| select(path)).collect();
        let script = literal.and_then(|at| readings.find_script_outside(&self.paths[at].paths));
        rivals.extend(script.map(select));
        if self.paths.iter().any(PathRule::protects) {
            let paths = readings.list_all().flat_map(|it| find_script(it).into_iter().chain([it]));
            let select_loosely = |path| select_by(&|it| it.applies_loosely(path));
            let protects = |at: &usize| self.paths[*at].protects();
            rivals.extend(paths.filter_map(select_loosely).filter(protects).map(Some));
            let aliases = list_aliases(self, readings.literal());
            let by_alias = |it: &String| select_by(&|rule| rule.applies_loosely(it.as_bytes()));
            rivals.extend(aliases.iter().filter_map(by_alias).filter(protects).map(Some));
        }
        rivals.retain(|rule| *rule != literal);
        rivals
    }

    fn for_file(self: Arc<Self>, target: &str) -> Arc<Self> {
        match &self.for_files {
            Some(files) if PathReadings::new(target).all(&self.file_paths) => Arc::clone(files),
            _ => self,
        }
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
        let mut all = self.normalized.iter().chain([&self.paths]);
        match self.protection {
            RuleProtection::None => self.paths.matches_reading(path),
            RuleProtection::Responses => all.any(|it| it.matches_loosely(path)),
            RuleProtection::Limits | RuleProtection::Requests => {
                all.any(|it| it.matches_loosely(path) || it.matches_without_slash(path))
            }
        }
    }

    fn protects(&self) -> bool {
        self.protection != RuleProtection::None
    }
}
