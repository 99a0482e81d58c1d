//! The control calls that read and verify the history, and the history events for changes of sites.

use data_encoding::{HEXLOWER, HEXLOWER_PERMISSIVE};
use futures::future::join_all;
use prost::Message;
use shoal_proto::limits::HISTORY_PAGE_MAX;
use shoal_proto::wire::v1;
use shoal_server::history::{HistoryWriter, PendingEvent};

use super::relay::Relay;
use super::tier::TierCalls;
use super::{CallResult, json, parse_number};
use crate::admin::changes::{HistoryList, HistoryVerdict, ListedChange, VoterVerdict};
use crate::admin::tokens::Target;
use crate::admin::{ControlCall, ControlError};

impl TierCalls {
    /// Sends this member's events to the tier; never returns.
    pub(crate) async fn deliver_history(self) {
        let encode = |event: v1::HistoryEvent| event.encode_to_vec().into();
        self.history
            .deliver(|events| self.record_history(events.into_iter().map(encode).collect()))
            .await;
    }

    pub(crate) async fn list_history(self, call: ControlCall) -> CallResult {
        call.authorize(Target::Everything)?;
        let [limit, before, site] = call.parameters(["limit", "before", "site"])?;
        let most = HISTORY_PAGE_MAX as u64;
        let query = v1::ReadHistoryRequest {
            limit: parse_number("limit", limit, most)?.unwrap_or(most) as u32,
            before: parse_number("before", before, u64::MAX)?.unwrap_or_default(),
            subject: site.unwrap_or_default().to_owned(),
            ..Default::default()
        };
        let v1::ReadHistoryReply { entries, has_more } = self.read_history(query).await?;
        let entries =
            entries.into_iter().map(|entry| describe_entry(&self.history, entry)).collect();
        json(HistoryList { entries, has_more })
    }

    pub(crate) async fn check_history(self, call: ControlCall) -> CallResult {
        call.authorize(Target::Everything)?;
        let parse = |text: &str| {
            let hash = HEXLOWER_PERMISSIVE.decode(text.as_bytes()).ok();
            let remedy = "write the 64 hexadecimal digits of an entry's hash";
            hash.filter(|hash| hash.len() == blake3::OUT_LEN)
                .ok_or_else(|| ControlError::invalid(format!("expect is {text:?}"), remedy))
        };
        let expected = call.parameter("expect")?.map(parse).transpose()?;
        let reply = self.verify_history(expected.clone().unwrap_or_default().into()).await?;
        json(compare_voter_histories(&reply, expected.is_some()))
    }

    /// Returns a site as it was at `revision`.
    pub(crate) async fn find_revision(
        &self,
        name: &str,
        revision: u64,
    ) -> Result<v1::SiteDefinition, ControlError> {
        let query = v1::ReadHistoryRequest {
            limit: 1,
            subject: name.to_owned(),
            revision,
            ..Default::default()
        };
        let entry = self.read_history(query).await?.entries.pop().unwrap_or_default();
        let event = v1::HistoryEvent::decode(entry.event).unwrap_or_default();
        let mut sites = event.site_before.into_iter().chain(event.site_after);
        sites.find(|site| site.position == revision).ok_or_else(|| {
            ControlError::not_found(
                format!("the history has no revision {revision} of site {name:?}"),
                format!("`shoal history --site {name}` lists its revisions"),
            )
        })
    }
}

/// A super-node's listing of the history.
#[derive(Clone)]
pub(crate) struct RelayedHistory {
    pub(crate) tier: TierCalls,
    pub(crate) relay: Relay,
}

impl RelayedHistory {
    /// Forwards the call to a node, since only nodes can decrypt targets. If that fails, the entries are
    /// listed without their targets.
    pub(crate) async fn list(self, call: ControlCall) -> CallResult {
        let own = self.tier.list_history(call.clone()).await?;
        Ok(self.relay.forward(call).await.unwrap_or(own))
    }
}

fn describe_entry(history: &HistoryWriter, entry: v1::HistoryEntry) -> ListedChange {
    let event = v1::HistoryEvent::decode(entry.event).unwrap_or_default();
    ListedChange {
        target: history.open_target(&event),
        number: entry.number,
        time_ms: event.time_ms,
        caller: event.caller,
        member: event.member,
        action: event.action,
        subject: event.subject,
        result: event.result,
        regions_confirmed: event.regions_confirmed,
        regions_missing: event.regions_missing,
        webhook_failed: event.webhook_failed,
        previous_revision: event.site_before.map(|site| site.position.to_string()),
        revision: event.site_after.map(|site| site.position.to_string()),
        previous_hash: HEXLOWER.encode(&entry.previous_hash),
        hash: HEXLOWER.encode(&entry.hash),
    }
}

/// PURE. Compares the voters' histories.
fn compare_voter_histories(
    reply: &v1::VerifyHistoryReply,
    has_expected_hash: bool,
) -> HistoryVerdict {
    let checks: Vec<_> = reply.voters.iter().filter_map(|voter| voter.check.as_ref()).collect();
    let agrees_with_majority = |check: &v1::HistoryCheck| {
        // The history is bounded, so a voter with more new entries may have deleted more old ones.
        let equal = checks.iter().filter(|other| {
            other.hash == check.hash
                && (other.last_number != check.last_number
                    || other.first_number == check.first_number)
        });
        2 * equal.count() > checks.len()
    };
    let judge = |voter: &v1::VoterHistory| {
        let (verdict, failure) = match &voter.check {
            None => ("no-answer", voter.failure.clone()),
            Some(v1::HistoryCheck { broken_number: Some(number), .. }) => {
                ("broken", format!("entry {number} does not match the chain"))
            }
            Some(check) => {
                (if agrees_with_majority(check) { "same" } else { "different" }, String::new())
            }
        };
        let hash = voter.check.as_ref().map(|it| HEXLOWER.encode(&it.hash)).unwrap_or_default();
        VoterVerdict { name: voter.name.clone(), verdict: verdict.to_owned(), hash, failure }
    };
    let mut voters: Vec<_> = reply.voters.iter().map(judge).collect();
    voters.sort_by(|left, right| left.name.cmp(&right.name));
    let has_expected = has_expected_hash.then_some(reply.has_expected);
    let intact = voters.iter().all(|voter| voter.verdict == "same") && has_expected != Some(false);
    HistoryVerdict { intact, number: reply.number, has_expected, voters }
}

/// The events of a running change of sites.
pub(crate) struct PendingSiteEvents<'a> {
    change: &'a v1::ChangeSites,
    /// One per changed site, followed by one per deleted site.
    events: Vec<PendingEvent<'a>>,
}

impl<'a> PendingSiteEvents<'a> {
    /// Saves one event per site before the change is made. `before` has the current sites.
    pub(crate) async fn begin(
        history: &'a HistoryWriter,
        caller: &str,
        before: &[v1::SiteDefinition],
        change: &'a v1::ChangeSites,
    ) -> Self {
        let puts = change.put.iter().map(|site| ("site set", &site.name));
        let drops = change.drop.iter().map(|name| ("site delete", name));
        let mut begun = Vec::new();
        for (action, name) in puts.chain(drops) {
            begun.push(history.begin(v1::HistoryEvent {
                site_before: before.iter().find(|site| site.name == *name).cloned(),
                ..history.describe(caller, action, name, "")
            }));
        }
        Self { change, events: join_all(begun).await }
    }

    /// Records the change. `revision` is its result; `None` if it failed.
    pub(crate) async fn finish(mut self, revision: Option<u64>) {
        for (pending, site) in self.events.iter_mut().zip(&self.change.put) {
            let after = revision.map(|position| v1::SiteDefinition { position, ..site.clone() });
            pending.amend(|event| event.site_after = after);
        }
        let finished: Vec<_> =
            self.events.into_iter().map(|it| it.finish(revision.is_some())).collect();
        join_all(finished).await;
    }

    /// Forgets a change that was refused.
    pub(crate) async fn cancel(self) {
        let cancelled: Vec<_> = self.events.into_iter().map(PendingEvent::cancel).collect();
        join_all(cancelled).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_voter_whose_history_is_rewritten_truncated_broken_or_unknown_fails_the_check() {
        let good = v1::HistoryCheck {
            first_number: 1,
            last_number: 9,
            hash: "a".into(),
            ..Default::default()
        };
        for (third, expected) in [
            (Some(v1::HistoryCheck { first_number: 2, last_number: 10, ..good.clone() }), "same"),
            (Some(v1::HistoryCheck { hash: "b".into(), ..good.clone() }), "different"),
            (Some(v1::HistoryCheck { first_number: 2, ..good.clone() }), "different"),
            (Some(v1::HistoryCheck { broken_number: Some(4), ..good.clone() }), "broken"),
            (None, "no-answer"),
        ] {
            let checks = [Some(good.clone()), Some(good.clone()), third];
            let voters =
                checks.map(|check| v1::VoterHistory { check, ..Default::default() }).into();
            let judged = compare_voter_histories(
                &v1::VerifyHistoryReply { voters, ..Default::default() },
                false,
            );
            let verdicts: Vec<_> = judged.voters.iter().map(|voter| &voter.verdict).collect();
            assert_eq!(verdicts, ["same", "same", expected]);
            assert_eq!(judged.intact, expected == "same");
        }
    }
}
