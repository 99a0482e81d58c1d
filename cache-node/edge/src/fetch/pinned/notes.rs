//! Answers requests from the [notes](shoal_http::upstream::pinned) of a pinned URL, their *subject*.

use std::sync::Arc;

use bytes::Bytes;
use http::{HeaderMap, Method};
use shoal_http::names::NOTES_BYTES_MAX;
use shoal_http::rights::pinned::notes_lookup_key;
use shoal_http::upstream::pinned::{NotedResponse, answer_from_notes, find_subject};
use shoal_proto::manifest::chunk_size_for;
use shoal_proto::{Header, ObjectHead};

use crate::directory::PinnedObject;
use crate::fetch::FetcherState;
use crate::fetch::request::guest::collect_body;
use crate::fetch::request::types::FetchRequest;
use crate::fetch::response::fetched::{BodySource, FetchedObject};
use crate::tasks;

/// The notes that may answer a request.
pub(super) struct FoundNotes {
    /// The same client's request for their subject.
    pub(super) subject: FetchRequest,
    pinned: PinnedObject,
}

impl FetcherState {
    /// Finds the notes for a request that has no pinned answer of its own.
    pub(super) fn find_notes(&self, request: &FetchRequest) -> Option<FoundNotes> {
        let target = find_subject(&request.site, &request.target)?;
        if self.find_answer(request).is_some() {
            return None;
        }
        let subject = FetchRequest {
            range: None,
            conditions: HeaderMap::new(),
            ..self.retarget(request, target).with_method(Method::GET)
        };
        let lookup = notes_lookup_key(&self.secret, &self.lookup_key(&subject));
        Some(FoundNotes { subject, pinned: self.directory.find_pinned(&lookup)?.pinned })
    }

    /// Derives the response to `request`. The client must have been allowed to read the subject's
    /// answer, whose head is `subject_head`.
    pub(super) async fn answer_from_notes(
        self: &Arc<Self>,
        request: &FetchRequest,
        notes: FoundNotes,
        subject_head: &ObjectHead,
    ) -> Option<FetchedObject> {
        let read = FetchRequest { key: notes.pinned.key, ..notes.subject };
        let found = self.find_pinned_object(&read, notes.pinned.object).await?;
        let stored = found.with_body(self, read, false);
        let text = collect_body(&mut stored.body(None), NOTES_BYTES_MAX).await.ok()?;
        let (site, target) = (Arc::clone(&request.site), request.target.clone());
        let derived =
            tasks::blocking("pin-notes", move || answer_from_notes(&site, &target, &text));
        let NotedResponse { status, headers, body } = derived.await.ok()??;
        let to_header =
            |(name, value): (&str, String)| Header { name: name.to_owned(), value: value.into() };
        let length = Some(body.len() as u64);
        let head = ObjectHead {
            key: request.key,
            status: status.as_u16(),
            headers: headers.into_iter().map(to_header).collect(),
            length,
            chunk_size: chunk_size_for(length),
            ..subject_head.clone()
        };
        let body = BodySource::Whole(Bytes::from(body));
        Some(FetchedObject { head: Arc::new(head), body, ..stored })
    }
}
