//! Finds the pins that no longer answer their clients, because their site was changed or removed. A
//! pin's auditor looks up the name's requests as the read path does, and needs no upstream for that.
//!
//! Invariant: the objects stay protected, so the pin is `ready` again if the change is undone.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use shoal_http::keys::resolved_url::ResolvedUrl;
use shoal_http::names::{ContentName, Expander, Expansion};
use shoal_http::site::Site;
use shoal_proto::limits::PIN_SEALED_BYTES_MAX;
use shoal_proto::wire::v1::{PinDescription, PinPhase, PinRow};

use super::states::is_unserved;
use super::{PinCalls, TICK, decrypt_description};

/// The error that such a pin shows.
pub(super) const SITE_CHANGED: &str = "its site was changed or removed, and no longer serves the pinned \
                                       content; pin the name again, or undo the change, such as a deny rule";
/// Room in a sealed description for the id, the encoding and the seal, in bytes.
const RESERVED_BYTES: usize = 512;
/// Ticks after which all pins are visited although nothing has changed.
const REVISIT_TICKS: u32 = 20;

/// PURE. Chooses one object of a bucket, by which the pin is later checked against its site; empty
/// for other names.
pub(super) fn choose_sample(pin: &PinDescription, expansion: &Expansion) -> String {
    let is_bucket = matches!(ContentName::parse(&pin.name), Ok(ContentName::Prefix(_)));
    let used = pin.name.len() + pin.selection.len() + RESERVED_BYTES;
    let mut targets = expansion.requests.iter().map(|request| &request.url.target);
    let sample = targets.find(|target| is_bucket && used + target.len() <= PIN_SEALED_BYTES_MAX);
    sample.cloned().unwrap_or_default()
}

impl PinCalls {
    /// Checks each pin that this node audits: once at first, then whenever its site changes.
    pub(crate) async fn keep_checking_sites(self) {
        let mut checked = HashMap::new();
        let mut known = self.content.sites.get();
        let mut ticks = 0;
        loop {
            tokio::time::sleep(TICK).await;
            let directory = &self.content.directory;
            let sites = self.content.sites.get();
            ticks = REVISIT_TICKS.min(ticks + 1);
            let is_due = ticks == REVISIT_TICKS || !Arc::ptr_eq(&sites, &known);
            if is_due && directory.has_pins() && directory.has_session_lease() {
                known = sites;
                ticks = 0;
                self.check_audited_pins(&mut checked).await;
            }
        }
    }

    /// `checked` has the site with which each pin was last checked.
    async fn check_audited_pins(&self, checked: &mut HashMap<u64, Option<Arc<Site>>>) {
        let keeper = &self.keeper;
        let mut rows = keeper.list_audited_pins(&keeper.list_candidates());
        rows.retain(|pin_row| pin_row.phase() == PinPhase::Complete && !pin_row.is_purged);
        let serials: HashSet<_> = rows.iter().map(|pin_row| pin_row.serial).collect();
        checked.retain(|serial, _| serials.contains(serial));
        keeper.unserved.lock().retain(|serial, _| serials.contains(serial));
        for pin_row in rows {
            let site = self.content.sites.get().get(&pin_row.site);
            if checked.get(&pin_row.serial) != Some(&site) {
                let Some(is_served) = Box::pin(self.is_served(&pin_row)).await else { continue };
                keeper.unserved.lock().insert(pin_row.serial, !is_served);
                if is_served == is_unserved(&pin_row) {
                    keeper.needs_audit.store(true, Ordering::Relaxed);
                }
            }
            checked.insert(pin_row.serial, site);
        }
    }

    /// Whether the site still serves the pin, judged by one URL per path rule; `None` if a pinned
    /// response cannot be read now.
    async fn is_served(&self, pin_row: &PinRow) -> Option<bool> {
        let pin = decrypt_description(&self.keeper.setup.sealer, pin_row);
        // A pin of an earlier release lacks its options, which may be needed to find its URLs.
        let has_site = self.content.sites.get().get(&pin_row.site).is_some();
        let is_assumed_served = pin.selection.is_empty() && has_site;
        let Some(expander) = self.prepare_expander(pin_row, &pin) else {
            return Some(is_assumed_served);
        };
        let is_assumed_served = is_assumed_served && expander.site().has_client_host_in_keys();
        let client = &self.content.client;
        let urls = self.list_urls(expander, pin).await;
        if urls.iter().any(|url| url.check_allowed().is_err()) {
            return Some(false);
        }
        let pinned_keys: HashMap<_, _> = self.content.directory.read_pins(|pins| {
            pins.objects(pin_row.serial).iter().map(|it| (it.lookup, it.key)).collect()
        });
        let mut by_rule = HashMap::new();
        for url in &urls {
            let listed = pinned_keys.get(&self.content.client.derive_pin_lookup(url));
            let sample = by_rule.entry(Arc::as_ptr(&url.site).addr()).or_insert(None);
            *sample = sample.or(listed.map(|key| (&url.site, *key)));
        }
        for sample in by_rule.into_values() {
            let Some((site, key)) = sample else { return Some(is_assumed_served) };
            if !client.is_pinned_response_served(site, key).await? {
                return Some(false);
            }
        }
        Some(true)
    }

    /// The first URL of a pin, or all of them if path rules may treat them differently.
    async fn list_urls(&self, expander: Expander, pin: PinDescription) -> Vec<ResolvedUrl> {
        let site = Arc::clone(expander.site());
        let first = expander.first_url().cloned();
        if matches!(expander.name(), ContentName::Prefix(_)) {
            let site = site.for_target(&pin.sample_target);
            let target = pin.sample_target;
            let listing = if target.is_empty() { None } else { first };
            return Vec::from_iter(listing.map(|listing| ResolvedUrl { site, target, ..listing }));
        }
        if site.has_rules_for_requests()
            && let Ok(expansion) = self.content.expand_from_pins(expander).await
        {
            return expansion.requests.into_iter().map(|request| request.url).collect();
        }
        Vec::from_iter(first)
    }
}
