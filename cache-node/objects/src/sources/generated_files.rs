//! Shares a [generated file](is_generated_file) only once the origin has sent it twice. A ticket that works
//! once, or a picture that differs per request, then reaches only the client that requested it.
//!
//! The first response leaves a [`FillNote`] with the key's home. A request that bypasses the home cannot see
//! that note, so it stores nothing.

use http::StatusCode;
use shoal_http::caching::fill_note::FillNote;
use shoal_http::caching::parts;
use shoal_http::caching::shared_files::is_generated_file;

use super::from_origin::{OriginFill, pass_response};
use crate::flights::job::FlightStep;
use crate::request::classified::ClassifiedResponse;
use crate::request::sharing_history::Sharing;

impl OriginFill<'_> {
    /// Whether this is a generated file that its client alone may get. `note` is the key's note from before the
    /// request.
    pub(super) fn is_first_of_its_kind(
        &self,
        classified: &ClassifiedResponse,
        note: Option<FillNote>,
    ) -> bool {
        let request = &self.job.request;
        let response = &classified.response;
        // A request goes as a guest only if its response is compared with a user's.
        let is_unproven = self.job.serves_client()
            && !request.is_from_node
            && !request.is_as_guest
            && self.job.stale.is_none();
        // After a range, the node would fetch and store the whole file.
        let is_storable = || match response.status {
            StatusCode::OK => classified.storable.is_ok(),
            StatusCode::PARTIAL_CONTENT => {
                let range = parts::received_range(&response.headers, response.length);
                classified.headers_of_whole(request, range.map(|(_, total)| total)).is_some()
            }
            _ => false,
        };
        is_unproven
            && is_generated_file(&request.site, &response.headers)
            && is_storable()
            && !note.is_some_and(|it| it.is_repeated_by(&self.job.engine.secret, response.head()))
    }

    /// Sends the file to its client, and lets the next request compare its own response.
    pub(super) fn pass_generated_file(
        &mut self,
        classified: ClassifiedResponse,
        earlier: Option<FillNote>,
    ) -> FlightStep {
        let note = FillNote::describe_file(&self.job.engine.secret, classified.response.head());
        self.replace_note(note);
        // After two different files, waiting for a third would not help anybody.
        let sharing = earlier.is_some_and(FillNote::is_about_file).then_some(Sharing::Unshared);
        self.job.engine.recent.record_sharing(&self.job.request, StatusCode::OK, sharing);
        pass_response(classified.response, sharing, "the origin has sent this file only once")
    }
}
