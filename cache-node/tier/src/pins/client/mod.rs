//! A node's side of the calls about pins: changes pins, and keeps this node's mirror of them up to
//! date.
//!
//! An update reads the rows that have changed since the last one. The index keeps no trace of a
//! removed pin: if the fingerprints differ afterwards, the update also reads the list of all
//! serials, and as a last resort all rows.
//!
//! `file` keeps the mirror on disk, and `purges` notifies peers of purged pins.

mod file;
mod purges;

use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::{Mutex, RwLock};
use shoal_proto::limits::{
    PIN_PAGES_PER_READ_MAX, PIN_ROWS_PER_READ_MAX, PINS_MAX, RPC_DEADLINE_MS, WRITE_DEADLINE_MS,
};
use shoal_proto::wire::v1;
use shoal_proto::{ObjectHead, ObjectId, ObjectKey, RpcError};

pub(crate) use self::file::FILE;
use shoal_base::membership::Member;

use self::file::PinsFile;
use crate::directory::{Deadline, Directory, FenceTable, SuperNodeClient};
use crate::ms;
use crate::pins::copies::{describe_candidates, select_targets};
use crate::pins::decode_page;
use crate::pins::mirror::{PinMirror, PinnedMatch};

/// Most reads of rows in one update: enough to read two rows per pin twice.
const UPDATE_READS_MAX: usize = 4 * PINS_MAX / PIN_ROWS_PER_READ_MAX + 8;
/// Most nodes that are asked for an object whose holders the index does not name.
const GUESSED_KEEPERS_MAX: usize = 16;

/// This node's knowledge of pins.
#[derive(Debug, Default)]
pub(crate) struct KnownPins {
    mirror: RwLock<PinMirror>,
    /// The mirror has a row. Requests read only this flag in a cluster without pins.
    has_rows: AtomicBool,
    /// The fingerprint in the last reply to a heartbeat.
    index_fingerprint: AtomicU64,
    /// The position and serial of the last row that was read. Locked during an update.
    cursor: tokio::sync::Mutex<(u64, u64)>,
    /// Per protected object that a purge has removed, the position of that purge. An entry stays
    /// until the index has marked the pins of the object as purged.
    unreported_purges: Mutex<HashMap<ObjectKey, u64>>,
    /// The mirror reflects all purges up to this position.
    checked_position: AtomicU64,
    /// Fences that other nodes have reported since the session lease expired. The list may have gaps,
    /// so it does not advance this node's position.
    missed_fences: RwLock<FenceTable>,
    /// The mirror's digest when peers were last notified of purged pins. Locked while they are
    /// notified.
    announced_digest: tokio::sync::Mutex<u64>,
    file: PinsFile,
}

impl KnownPins {
    /// Loads the mirror that an earlier process has saved. It reflected all purges up to `position`.
    pub(crate) fn open(path: Option<PathBuf>, position: u64) -> Self {
        let (mirror, file) = PinsFile::open(path);
        let has_rows = mirror.rows().iter().next().is_some();
        Self {
            has_rows: has_rows.into(),
            checked_position: if has_rows { position } else { 0 }.into(),
            mirror: mirror.into(),
            file,
            ..Self::default()
        }
    }

    /// Records the fingerprint that a super-node has reported for the index's pins.
    pub(crate) fn set_index_fingerprint(&self, fingerprint: u64) {
        self.index_fingerprint.store(fingerprint, Ordering::Relaxed);
    }
}

impl Directory {
    /// Whether the cluster has any pin, as far as this node knows.
    pub fn has_pins(&self) -> bool {
        self.pins.has_rows.load(Ordering::Relaxed)
    }

    /// Reads this node's mirror of the pins.
    pub fn read_pins<T>(&self, read: impl FnOnce(&PinMirror) -> T) -> T {
        read(&self.pins.mirror.read())
    }

    /// Returns the response that complete pins have for a lookup key.
    pub fn find_pinned(&self, lookup: &ObjectKey) -> Option<PinnedMatch> {
        self.has_pins().then(|| self.read_pins(|pins| pins.find_pinned(lookup))).flatten()
    }

    /// Whether a pin has this object, including pins that are still being built.
    pub fn is_pinned(&self, key: &ObjectKey, object: ObjectId) -> bool {
        self.has_pins() && self.read_pins(|pins| pins.is_pinned(key, object))
    }

    /// The position up to which the mirror reflects all purges.
    pub fn pins_checked_position(&self) -> u64 {
        self.pins.checked_position.load(Ordering::Relaxed)
    }

    /// The log position up to which the pinned object under `key` is known not to be purged; `None`
    /// if no unpurged pin has such an object.
    pub fn find_unpurged_position(&self, key: &ObjectKey) -> Option<u64> {
        // An update changes the mirror before the position, so read them in the opposite order.
        let checked = self.pins_checked_position();
        (self.has_pins() && self.read_pins(|pins| pins.are_all_purged(key)) == Some(false))
            .then_some(checked)
    }

    /// The other nodes that most likely keep a pinned object, for when the index names none that
    /// has it. Without a session lease, it is unknown which nodes are up.
    pub fn guess_keepers(&self, key: &ObjectKey) -> Vec<Member> {
        let mut nodes = self.list_known_nodes();
        let has_lease = self.has_session_lease();
        nodes.retain(|node| node.up || !has_lease);
        let candidates = describe_candidates(nodes.iter(), &self.view());
        let targets = select_targets(key, GUESSED_KEEPERS_MAX, candidates.iter());
        let others = targets.iter().filter(|target| target.id != self.node_id());
        others.filter_map(|it| nodes.iter().find(|node| node.id == it.id).cloned()).collect()
    }

    /// Adds fences that another node has reported.
    fn add_missed_fences(&self, fences: &[v1::Fence]) {
        let mut missed = self.pins.missed_fences.write();
        fences.iter().for_each(|fence| missed.add(fence));
    }

    /// Forgets the reported fences, once a session has delivered all fences.
    pub fn clear_missed_fences(&self) {
        *self.pins.missed_fences.write() = FenceTable::default();
    }

    /// Like [`Directory::is_purged`], including the fences that other nodes have reported.
    pub fn is_purged_anywhere(&self, head: &ObjectHead) -> bool {
        self.is_purged(head)
            || self.pins.missed_fences.read().find_hard_fence(&head.into()).is_some()
    }

    /// Records that a purge removes a protected object. The caller must not have locked the fences.
    pub fn note_purged(&self, head: &ObjectHead) {
        if let Some(position) = self.fences(|fences| fences.find_hard_fence(&head.into())) {
            self.pins.unreported_purges.lock().insert(head.key, position);
        }
    }

    /// Marks in the index the pins whose objects a purge has removed from this node. Call it only
    /// with a current mirror, because a starting node applies missed purges before it knows the pins.
    ///
    /// # Errors
    /// When the tier could not commit it in time; the remaining pins are marked by the next call.
    pub async fn report_purged_pins(&self) -> Result<(), RpcError> {
        if self.is_restoring_pins() {
            return Ok(());
        }
        let purged = self.pins.unreported_purges.lock().clone();
        for serial in self.read_pins(|pins| pins.find_purged_pins(&purged)) {
            let change = Some(v1::change_pin::Change::Purged(v1::PinMark {}));
            self.change_pin(v1::ChangePin { quota_bytes: 0, serial, change }).await?;
        }
        let mut unreported = self.pins.unreported_purges.lock();
        unreported.retain(|key, position| purged.get(key) != Some(&*position));
        unreported.shrink_to_fit();
        Ok(())
    }

    /// Identifies the state of the mirror; 0 without pins.
    pub fn pins_fingerprint(&self) -> u64 {
        self.read_pins(|pins| pins.rows().fingerprint())
    }

    /// Whether a site has a complete pin.
    pub fn has_site_pins(&self, site: &str) -> bool {
        let complete = v1::PinPhase::Complete;
        self.read_pins(|pins| {
            pins.rows().iter().any(|pin| pin.phase() == complete && pin.site == site)
        })
    }

    /// Records whether the origin refuses guests, for the pins that have one of the lookup
    /// keys. It applies on this node at once, and on others after [`Directory::report_guest_refusals`].
    pub fn note_guests(&self, lookups: &[ObjectKey], is_refused: bool) {
        self.pins.mirror.write().note_guests(lookups, is_refused);
    }

    /// Writes what [`Directory::note_guests`] has changed to the index.
    ///
    /// # Errors
    /// When the tier could not commit it in time; the next call tries again.
    pub async fn report_guest_refusals(&self) -> Result<(), RpcError> {
        let noted = self.read_pins(|pins| pins.unreported_refusals.clone());
        if noted.is_empty() {
            return Ok(());
        }
        for (serial, is_refused) in noted.clone() {
            let change = Some(v1::change_pin::Change::GuestsRefused(is_refused));
            self.change_pin(v1::ChangePin { quota_bytes: 0, serial, change }).await?;
        }
        self.update_pins().await?;
        let mut mirror = self.pins.mirror.write();
        mirror.unreported_refusals.retain(|serial, value| noted.get(serial) != Some(&*value));
        Ok(())
    }

    /// Whether a super-node has reported pins that differ from the mirror's, or this node may have
    /// missed the purge of a pin.
    pub fn are_pins_outdated(&self) -> bool {
        self.pins.index_fingerprint.load(Ordering::Relaxed) != self.pins_fingerprint()
            || self.may_have_missed_pin_purges()
    }

    /// Whether the fences that this node knows have a gap since it last updated its mirror.
    pub fn may_have_missed_pin_purges(&self) -> bool {
        let checked = self.pins_checked_position();
        self.fences(|fences| fences.has_gap_after(checked))
    }

    /// Changes a pin; returns the reason if the index refuses. The mirror is not updated.
    ///
    /// # Errors
    /// When the tier could not commit it in time. The change may have been made nevertheless.
    pub async fn change_pin(&self, change: v1::ChangePin) -> Result<Option<String>, RpcError> {
        let request = v1::ChangePinRequest { node_id: self.node_id().0, change: Some(change) };
        let deadline = Deadline::new(ms(2 * WRITE_DEADLINE_MS), ms(WRITE_DEADLINE_MS));
        let reply =
            self.call(&self.any_key(), deadline, &request, SuperNodeClient::change_pin).await?;
        Ok(Some(reply.refusal).filter(|refusal| !refusal.is_empty()))
    }

    /// Updates the mirror, so that it has every change that was committed before this call.
    ///
    /// # Errors
    /// When no super-node answers in time, or the mirror has pins that are not restored to the index yet.
    pub async fn update_pins(&self) -> Result<(), RpcError> {
        let mut cursor = self.pins.cursor.lock().await;
        let mut wants_serials = false;
        let position = self.fence_position();
        for _ in 0..UPDATE_READS_MAX {
            let node_id = self.node_id().0;
            let (after_position, after_serial) = *cursor;
            let request =
                v1::ListPinsRequest { node_id, after_position, after_serial, wants_serials };
            let v1::ListPinsReply { rows, has_more, fingerprint, serials, history } =
                self.list_pins(&request).await?;
            self.follow_index(history)?;
            self.fetch_pin_pages(&rows).await?;
            *cursor = rows.last().map_or(*cursor, |last| (last.position, last.serial));
            let mut mirror = self.pins.mirror.write();
            rows.into_iter().for_each(|pin_row| mirror.put_row(pin_row));
            if wants_serials && !has_more {
                mirror.retain(&serials.into_iter().collect());
            }
            let has_rows = mirror.rows().iter().next().is_some();
            self.pins.has_rows.store(has_rows, Ordering::Relaxed);
            if has_more {
                continue;
            }
            if mirror.finish_update(fingerprint) {
                self.pins.set_index_fingerprint(fingerprint);
                self.pins.checked_position.store(position, Ordering::Relaxed);
                return Ok(());
            }
            if std::mem::replace(&mut wants_serials, true) {
                *cursor = (0, 0);
            }
        }
        Err(RpcError::retry("the pins change faster than this node can read them"))
    }

    /// Reads the index's rows without changing the mirror.
    ///
    /// # Errors
    /// When no super-node answers in time.
    pub async fn read_indexed_pins(&self) -> Result<Vec<v1::PinRow>, RpcError> {
        let mut request = v1::ListPinsRequest { node_id: self.node_id().0, ..Default::default() };
        let mut rows = HashMap::new();
        for _ in 0..UPDATE_READS_MAX {
            let reply = self.list_pins(&request).await?;
            if let Some(last) = reply.rows.last() {
                request.after_position = last.position;
                request.after_serial = last.serial;
            }
            rows.extend(reply.rows.into_iter().map(|pin_row| (pin_row.serial, pin_row)));
            if !reply.has_more {
                return Ok(rows.into_values().collect());
            }
        }
        Err(RpcError::retry("the pins change faster than this node can read them"))
    }

    async fn list_pins(
        &self,
        request: &v1::ListPinsRequest,
    ) -> Result<v1::ListPinsReply, RpcError> {
        self.call(&self.any_key(), read_deadline(), request, SuperNodeClient::list_pins).await
    }

    /// Adds the pages of `rows` that the mirror lacks.
    async fn fetch_pin_pages(&self, rows: &[v1::PinRow]) -> Result<(), RpcError> {
        let mut missing = Vec::new();
        for v1::PinRow { serial, pages, .. } in rows {
            let known = self.read_pins(|pins| pins.count_pages(*serial));
            let page = |number| v1::PinPage { serial: *serial, number, ..Default::default() };
            missing.extend((known..*pages).map(page));
        }
        for pages in missing.chunks(PIN_PAGES_PER_READ_MAX) {
            let request =
                v1::ReadPinPagesRequest { node_id: self.node_id().0, pages: pages.to_vec() };
            let reply = self
                .call(&self.any_key(), read_deadline(), &request, SuperNodeClient::read_pin_pages)
                .await?;
            for page in reply.pages {
                let objects = decode_page(&page.objects)?;
                self.pins.mirror.write().add_page(page.serial, page.number, objects);
            }
        }
        Ok(())
    }
}

fn read_deadline() -> Deadline {
    Deadline::new(ms(WRITE_DEADLINE_MS), ms(2 * RPC_DEADLINE_MS))
}
