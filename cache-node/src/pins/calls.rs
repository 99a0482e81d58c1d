//! The control calls under `/v1/pins`.
//!
//! Invariants: no response reveals a token in a URL. A new pin is checked completely, and its known
//! size is reserved in the quota, before any content is fetched.

use std::sync::Arc;

use serde::Deserialize;
use serde_json::json;
use shoal_http::names::{CallerLogin, NameSpec, redact_message};
use shoal_proto::limits::PIN_COPIES_MAX;

use shoal_proto::wire::v1::change_pin::Change;
use shoal_proto::wire::v1::{self, PinPhase, PinRow};
use shoal_tier::pins::rows::charged_bytes;

use super::build::PinBuild;
use super::failure::quota_error;
use super::quota::PinQuota;
use super::site_changes::{SITE_CHANGED, choose_sample};
use super::states::{PinGroup, derive_state, group_by_id, is_unserved};
use super::{PinKeeper, decrypt_description, redact_pin_name, sealing_key};
use crate::admin::pins::{
    ID_BYTES_MAX, OutageReaders, PinList, PinProgress, PinState, PinStatus, SELECTOR_PREFIX,
    derive_selector, is_pin_id,
};
use crate::admin::tokens::{Target, Verb};
use crate::admin::{ControlCall, ControlError};
use crate::calls::{self, CallResult};
use crate::content::ContentCalls;

/// Longest name of a pin, in bytes.
const NAME_BYTES_MAX: usize = 2_048;
/// Default number of copies, limited by the number of nodes.
const DEFAULT_COPIES: usize = 2;
/// Longest selection that a pin records, in bytes. With the name, it must fit a sealed description.
const SELECTION_BYTES_MAX: usize = 1_280;
/// Most attempts to remove the rows of an id: a background task may replace a row concurrently.
const REMOVALS_MAX: usize = 3;

/// The body of `POST /v1/pins`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct PinBody {
    name: String,
    site: Option<String>,
    #[serde(default)]
    platforms: Vec<String>,
    #[serde(default)]
    include: Vec<String>,
    #[serde(default)]
    exclude: Vec<String>,
    id: Option<String>,
    copies: Option<u32>,
    #[serde(default)]
    outage_readers: OutageReaders,
    login: Option<CallerLogin>,
}

/// The components of the node that the calls use.
#[derive(Clone)]
pub(crate) struct PinCalls {
    pub(crate) keeper: Arc<PinKeeper>,
    pub(crate) content: ContentCalls,
}

impl PinCalls {
    /// Begins to build a pin, and returns its status.
    pub(crate) async fn create(self, call: ControlCall) -> CallResult {
        let body: PinBody = call.parse_body()?;
        check_body(&body)?;
        let PinBody { name, site, platforms, include, exclude, id, copies, outage_readers, login } =
            body;
        let mut login = login;
        let spec = NameSpec { name, site, platforms, include, exclude };
        let expander = self.content.check_name(&spec, login.as_ref())?;
        let site = expander.site().name();
        let is_open = outage_readers == OutageReaders::Anyone;
        call.authorize(Target::Site(site))?;
        if is_open {
            call.authorize_as(Verb::Sites, Target::Site(site))?;
        }
        let name = expander.name().to_string();
        let id = id.unwrap_or_else(|| self.derive_id(&spec, &name, site));
        let replaced = self.read_rows(&id).await?;
        replaced.iter().try_for_each(|pin_row| call.authorize(Target::Site(&pin_row.site)))?;
        let mut description = v1::PinDescription {
            id: id.clone(),
            name,
            selection: describe_selection(&spec),
            ..Default::default()
        };
        let is_same = |it: &&Arc<PinRow>| {
            (it.site.as_str(), it.is_open) == (site, is_open)
                && self.has_content(it, &spec, &description)
        };
        if let Some(pin_row) = replaced.iter().find(is_same)
            && let Some(copies) = copies.filter(|copies| *copies != pin_row.copies)
        {
            return self.change_copies(pin_row, copies, &call).await;
        }
        let registration = self.keeper.register_build()?;
        let expansion = self.content.expand_name(&spec, login.as_mut(), Some(&call)).await?;
        let quota = self.keeper.query_quota().await;
        let copies = copies.map_or_else(|| self.choose_copies(&quota), |copies| copies as usize);
        let sizes: Vec<_> = expansion.requests.iter().map(|it| it.bytes.unwrap_or(0)).collect();
        quota.check_pin(&sizes, copies)?;
        let serial = registration.serial;
        let quota_bytes = quota.total_bytes();
        description.resolved = expansion.resolved.clone().unwrap_or_default();
        description.sample_target = choose_sample(&description, &expansion);
        let sealer = &self.keeper.setup.sealer;
        let pin_row = PinRow {
            id_hash: self.hash_id(&id).to_vec().into(),
            copies: copies as u32,
            is_open,
            site: site.to_owned(),
            builder_node_id: self.content.directory.node_id().0,
            expected_bytes: expansion.bytes(),
            sealed_description: sealer.seal_message(&sealing_key(serial), &description)?,
            ..PinRow::default()
        };
        if let Some(refusal) =
            self.keeper.change(serial, quota_bytes, Change::Begin(pin_row)).await?
        {
            return Err(quota_error(refusal));
        }
        tracing::info!(caller = call.caller(), serial, site, copies, is_open, "pinning");
        let invalid = Some(expansion.faults.len());
        let requests = expansion.requests;
        let resolved = expansion.resolved;
        let build = PinBuild { copies, quota, requests, resolved, login, registration };
        self.content.tasks.spawn_until_stopped("pin-build", self.keeper.clone().run_build(build));
        calls::json(PinStatus { invalid, ..self.read_status(&id).await? })
    }

    /// Whether a pin has all the content that a call selects.
    fn has_content(&self, pin_row: &PinRow, spec: &NameSpec, wanted: &v1::PinDescription) -> bool {
        let v1::PinDescription { id, name, selection, .. } = self.decrypt_description(pin_row);
        let has_selection = match selection.as_str() {
            "" => id == self.derive_id(spec, &name, &pin_row.site),
            known => known == wanted.selection,
        };
        let is_whole = matches!(derive_state(pin_row), PinState::Ready | PinState::Degraded);
        is_whole && has_selection && name == wanted.name
    }

    /// Begins to replace a pin by one of the same version, which needs no upstream.
    async fn change_copies(&self, pin_row: &PinRow, copies: u32, call: &ControlCall) -> CallResult {
        let quota = self.keeper.query_quota().await;
        let serial = pin_row.serial;
        let objects = self.content.directory.read_pins(|pins| pins.objects(serial).to_vec());
        quota.check_pin(&objects.iter().map(|it| it.bytes).collect::<Vec<_>>(), copies as usize)?;
        let wanted = PinRow { copies, ..pin_row.clone() };
        let replacement = self.keeper.begin_replacement(wanted, Some(quota.total_bytes())).await?;
        tracing::info!(caller = call.caller(), serial, copies, "changing the copies of a pin");
        self.content.tasks.spawn_until_stopped(
            "pin-copies",
            self.keeper.clone().run_replacement(replacement, objects),
        );
        calls::json(self.read_status(&self.decrypt_description(pin_row).id).await?)
    }

    pub(crate) async fn list(self, _: ControlCall) -> CallResult {
        calls::json(self.read_list().await?)
    }

    pub(super) async fn read_list(&self) -> Result<PinList, ControlError> {
        self.update_mirror().await?;
        let quota_bytes = self.keeper.query_quota().await.total_bytes();
        Ok(self.describe_all(quota_bytes))
    }

    /// Lists the pins in this node's mirror.
    pub(super) fn describe_all(&self, quota_bytes: u64) -> PinList {
        let rows: Vec<_> =
            self.content.directory.read_pins(|pins| pins.rows().iter().cloned().collect());
        let used_bytes = rows.iter().map(|pin_row| charged_bytes(pin_row)).sum();
        let groups = group_by_id(rows.iter().map(|pin_row| &**pin_row));
        let mut pins: Vec<_> = groups.map(|group| self.describe(group)).collect();
        pins.sort_by(|left, right| (&left.name, &left.id).cmp(&(&right.name, &right.id)));
        PinList { pins, quota_bytes, used_bytes }
    }

    /// Shows one pin to a caller that may change it.
    pub(crate) async fn show(self, call: ControlCall) -> CallResult {
        let pin = if call.name().starts_with(SELECTOR_PREFIX) {
            self.find_by_selector(&call).await?
        } else {
            self.read_status(call.name()).await?
        };
        call.authorize(Target::Site(&pin.site))?;
        calls::json(pin)
    }

    /// Removes a pin, and ends its build.
    pub(crate) async fn remove(self, call: ControlCall) -> CallResult {
        let mut rows = self.read_rows(call.name()).await?;
        if rows.is_empty() {
            return Err(unknown_pin_error(call.name()));
        }
        for _ in 0..REMOVALS_MAX {
            rows.iter().try_for_each(|pin_row| call.authorize(Target::Site(&pin_row.site)))?;
            for pin_row in &rows {
                self.keeper.change(pin_row.serial, 0, Change::Remove(v1::PinMark {})).await?;
                tracing::info!(caller = call.caller(), serial = pin_row.serial, "unpinned");
            }
            rows = self.read_rows(call.name()).await?;
            if rows.is_empty() {
                break;
            }
        }
        Ok(json!({ "removed": true }))
    }

    /// The default number of copies. Nodes that are down count too, so that a pin created during their
    /// restart does not end up with a single copy.
    fn choose_copies(&self, quota: &PinQuota) -> usize {
        let down = self.keeper.list_candidates().iter().filter(|node| !node.is_up).count();
        (quota.count_nodes() + down).clamp(1, DEFAULT_COPIES)
    }

    async fn update_mirror(&self) -> Result<(), ControlError> {
        Ok(self.content.directory.update_pins().await?)
    }

    fn hash_id(&self, id: &str) -> [u8; 32] {
        let key = blake3::derive_key("shoal.dev 2026-12 pin id v1", self.content.secret.as_bytes());
        *blake3::keyed_hash(&key, id.as_bytes()).as_bytes()
    }

    /// The same selection of content always gets the same id.
    fn derive_id(&self, spec: &NameSpec, name: &str, site: &str) -> String {
        let NameSpec { platforms, include, exclude, .. } = spec;
        let selection = json!([name, site, platforms, include, exclude]);
        blake3::Hash::from_bytes(self.hash_id(&selection.to_string())).to_hex()[..16].to_owned()
    }

    /// Returns the current rows of an id.
    async fn read_rows(&self, id: &str) -> Result<Vec<Arc<PinRow>>, ControlError> {
        self.update_mirror().await?;
        let id_hash = self.hash_id(id);
        Ok(self.content.directory.read_pins(|pins| {
            pins.rows().iter().filter(|pin_row| pin_row.id_hash[..] == id_hash).cloned().collect()
        }))
    }

    async fn read_status(&self, id: &str) -> Result<PinStatus, ControlError> {
        let rows = self.read_rows(id).await?;
        let group = group_by_id(rows.iter().map(|pin_row| &**pin_row)).next();
        group.map(|group| self.describe(group)).ok_or_else(|| unknown_pin_error(id))
    }

    /// Finds the only pin that the caller may change, and whose whole name has the call's selector.
    async fn find_by_selector(&self, call: &ControlCall) -> Result<PinStatus, ControlError> {
        self.update_mirror().await?;
        let rows: Vec<_> =
            self.content.directory.read_pins(|pins| pins.rows().iter().cloned().collect());
        let is_wanted = |PinGroup { shown, .. }: &PinGroup<'_>| {
            derive_selector(&self.decrypt_description(shown).name) == call.name()
                && call.authorize(Target::Site(&shown.site)).is_ok()
        };
        let groups = group_by_id(rows.iter().map(|pin_row| &**pin_row)).filter(is_wanted);
        let mut pins: Vec<_> = groups.map(|group| self.describe(group)).collect();
        if pins.len() > 1 {
            let ids: Vec<_> = pins.iter().map(|pin| pin.id.as_str()).collect();
            let remedy = format!("give one of the ids {}", ids.join(", "));
            return Err(ControlError::conflict("the name has several pins", remedy));
        }
        pins.pop().ok_or_else(|| unknown_pin_error(call.name()))
    }

    fn decrypt_description(&self, pin_row: &PinRow) -> v1::PinDescription {
        decrypt_description(&self.keeper.setup.sealer, pin_row)
    }

    fn describe(&self, PinGroup { shown, attempt }: PinGroup<'_>) -> PinStatus {
        let sealer = &self.keeper.setup.sealer;
        let v1::PinDescription { id, name, resolved, .. } = self.decrypt_description(shown);
        let name = redact_pin_name(&self.content.sites.get(), shown, &name);
        let attempt_in = |phase| attempt.filter(|pin_row| pin_row.phase() == phase);
        let building = attempt_in(PinPhase::Building).map(|pin_row| PinProgress {
            objects: pin_row.objects,
            bytes: pin_row.bytes,
            total_bytes: pin_row.expected_bytes.max(pin_row.bytes),
        });
        let failure = attempt_in(PinPhase::Failed).map(|pin_row| {
            let key = sealing_key(pin_row.serial);
            sealer.open_message::<v1::PinFailure>(&key, &pin_row.sealed_failure).unwrap_or_default()
        });
        let is_automatic = attempt.is_some_and(|it| self.decrypt_description(it).is_automatic);
        let lacks_room = !is_automatic && failure.as_ref().is_some_and(|it| it.lacks_room);
        let error = failure.map(|it| redact_message(&it.message));
        let (error, refetch_error) = if is_automatic { (None, error) } else { (error, None) };
        let error = error.or_else(|| is_unserved(shown).then(|| SITE_CHANGED.to_owned()));
        let site = self.content.sites.get().get(&shown.site);
        let warning = site.as_ref().and_then(|site| self.keeper.refusals.find_warning(site, shown));
        let is_shared = site.is_some_and(|site| !site.origin_authorizes());
        let health = shown.health.unwrap_or_default();
        PinStatus {
            id,
            name,
            site: shown.site.clone(),
            resolved: Some(resolved).filter(|resolved| !resolved.is_empty()),
            state: derive_state(shown),
            objects: shown.objects,
            bytes: shown.bytes,
            copies: shown.copies,
            copies_present: health.copies_present,
            missing_objects: health.missing_objects,
            outage_readers: if shown.is_open { OutageReaders::Anyone } else { OutageReaders::Site },
            is_private: shown.phase() == PinPhase::Complete
                && !(shown.is_public || is_shared || shown.is_open),
            is_closed_to_guests: (shown.is_public || is_shared)
                && shown.is_refused
                && !shown.is_open,
            warning: warning.map(str::to_owned),
            upstream: None,
            building,
            error,
            lacks_room,
            refetch_error,
            invalid: None,
        }
    }
}

/// PURE. The options of a name as a pin records them; empty if they are too long.
fn describe_selection(spec: &NameSpec) -> String {
    let text = json!(NameSpec { name: String::new(), ..spec.clone() }).to_string();
    if text.len() <= SELECTION_BYTES_MAX { text } else { String::new() }
}

fn unknown_pin_error(id: &str) -> ControlError {
    ControlError::not_found(format!("there is no pin {id:?}"), "`shoal pins` lists the ids")
}

/// PURE. Checks the fields that need no lookup.
fn check_body(body: &PinBody) -> Result<(), ControlError> {
    if body.name.len() > NAME_BYTES_MAX {
        let message = format!("name has {} bytes", body.name.len());
        return Err(ControlError::invalid(message, format!("use at most {NAME_BYTES_MAX}")));
    }
    if let Some(copies) = body.copies.filter(|copies| !(1..=PIN_COPIES_MAX).contains(copies)) {
        let remedy = format!("use 1 to {PIN_COPIES_MAX}");
        return Err(ControlError::invalid(format!("copies is {copies}"), remedy));
    }
    body.id.as_ref().filter(|id| !is_pin_id(id)).map_or(Ok(()), |id| {
        let remedy = format!(
            "use at most {ID_BYTES_MAX} letters, digits, '.', '_' or '-', and begin with a letter \
             or digit"
        );
        Err(ControlError::invalid(format!("id is {id:?}"), remedy))
    })
}
