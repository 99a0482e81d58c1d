//! Queries the status of every member, and combines them into that of the cluster.

use std::time::Duration;

use futures::StreamExt;
use http::StatusCode;
use serde::de::DeserializeOwned;

use super::Trust;
use super::client::{self, Whom};
use super::history::Sample;
use super::status::{MemberStatus, StatusDocument};

/// Most members that are queried at the same time.
const ASKED_AT_ONCE_MAX: usize = 32;
/// Most members that are queried; others have no figures.
const ASKED_MAX: usize = 1_024;

/// Gets the status of the member with this admin listener.
///
/// # Errors
/// Why there is no status.
pub async fn ask(listener: Whom<'_>, deadline: Duration) -> Result<StatusDocument, String> {
    fetch(listener, "/status", deadline).await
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
    let is_of = |member: &MemberStatus, answer: &StatusDocument| {
        answer.node_id == member.node_id && answer.cluster_id == first.cluster_id
    };
    let mut answers = fetch_all(first, "/status", (trust, deadline), is_of).await;
    answers.push(first.clone());
    answers
}

/// The recent figures of the other members in `first`'s view.
pub(super) async fn ask_histories(
    first: &StatusDocument,
    trust: &Trust,
    deadline: Duration,
) -> Vec<Sample> {
    let is_of = |member: &MemberStatus, samples: &Vec<Sample>| {
        samples.iter().all(|sample| sample.node_id == member.node_id)
    };
    fetch_all(first, "/history", (trust, deadline), is_of).await.concat()
}

/// Gets `path` from the other members in `first`'s view. Another member, or one of another cluster, may
/// have taken over an address: its answer is dropped unless it `is_of` the member.
async fn fetch_all<T: DeserializeOwned>(
    first: &StatusDocument,
    path: &str,
    (trust, deadline): (&Trust, Duration),
    is_of: impl Fn(&MemberStatus, &T) -> bool,
) -> Vec<T> {
    let others = first
        .members
        .iter()
        .filter(|member| member.node_id != first.node_id && !member.admin_address.is_empty());
    let asked = others.take(ASKED_MAX).map(|member| async {
        let answer = fetch((&member.admin_address, trust), path, deadline).await.ok()?;
        is_of(member, &answer).then_some(answer)
    });
    let asked: Vec<_> = asked.collect();
    let answers = futures::stream::iter(asked).buffer_unordered(ASKED_AT_ONCE_MAX);
    answers.filter_map(std::future::ready).collect().await
}
