//! Queries the status of every member, and combines them into that of the cluster.

use std::time::Duration;

use futures::StreamExt;
use http::StatusCode;
use serde::de::DeserializeOwned;

use super::Trust;
use super::client::{self, Whom};
use super::history::Sample;
use super::status::{MemberStatus, StatusDocument};
use crate::clock;

/// Most members that are queried at the same time.
const ASKED_AT_ONCE_MAX: usize = 32;
/// Most members that are queried; others have no figures.
const ASKED_MAX: usize = 1_024;

/// Gets the status of the member with this admin listener.
///
/// # Errors
/// Why there is no status.
pub async fn ask(listener: Whom<'_>, deadline: Duration) -> Result<StatusDocument, String> {
    let asked = clock::monotonic();
    let mut status: StatusDocument = fetch(listener, "/status", deadline).await?;
    let behind_ms = status.time_ms.map_or(0, |time_ms| clock::measure_skew_ms(asked, time_ms));
    status.ahead_ms = behind_ms.saturating_neg();
    Ok(status)
}

async fn fetch<T: DeserializeOwned>(
    listener: Whom<'_>,
    path: &str,
    deadline: Duration,
) -> Result<T, String> {
    let answer = client::get(listener, path, deadline).await;
    let (code, body) = answer.map_err(|error| error.to_string())?;
    if code != StatusCode::OK {
        return Err(format!("it answers {code}; is that a Shoal admin listener?"));
    }
    serde_json::from_slice(&body).map_err(|error| format!("its status is invalid: {error}"))
}

/// The statuses of all members in `first`'s view that answer, `first` included.
pub async fn ask_members(
    first: &StatusDocument,
    trust: &Trust,
    deadline: Duration,
) -> Vec<StatusDocument> {
    let asked = others(first).map(|member| async move {
        let answer = ask((&member.admin_address, trust), deadline).await.ok()?;
        let is_member = answer.node_id == member.node_id && answer.cluster_id == first.cluster_id;
        is_member.then_some(answer)
    });
    let mut answers = collect_answers(asked.collect()).await;
    answers.push(first.clone());
    answers
}

/// The recent figures of the other members in `first`'s view.
pub(super) async fn ask_histories(
    first: &StatusDocument,
    trust: &Trust,
    deadline: Duration,
) -> Vec<Sample> {
    let asked = others(first).map(|member| async move {
        let samples: Vec<Sample> =
            fetch((&member.admin_address, trust), "/history", deadline).await.ok()?;
        samples.iter().all(|sample| sample.node_id == member.node_id).then_some(samples)
    });
    collect_answers(asked.collect()).await.concat()
}

/// The other members in `first`'s view. Another member, or one of another cluster, may have taken over
/// an address, so callers must check whose answer they get.
fn others(first: &StatusDocument) -> impl Iterator<Item = &MemberStatus> {
    let members = first.members.iter();
    members.filter(|it| it.node_id != first.node_id && !it.admin_address.is_empty()).take(ASKED_MAX)
}

async fn collect_answers<T>(asked: Vec<impl Future<Output = Option<T>>>) -> Vec<T> {
    let answers = futures::stream::iter(asked).buffer_unordered(ASKED_AT_ONCE_MAX);
    answers.filter_map(std::future::ready).collect().await
}
