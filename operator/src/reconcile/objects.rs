//! The objects that all members of a cluster share, and the super-nodes' volumes.

use std::collections::BTreeMap;

use k8s_openapi::ByteString;
use kube::ResourceExt;
use serde_json::json;

use super::authority;
use super::tasks::ReconcileTasks;
use crate::apply::Writable;
use crate::clock::random_secret;
use crate::context::{Context, Error, KubeResultExt, Result};
use crate::crd::CacheCluster;
use crate::observe::ClusterSnapshot;
use crate::plan::facts::{ObservedTier, TierReport};
use crate::resources::config::{self, FORMER_TOKEN_KEY, SECRET_KEY, TOKEN_KEY};
use crate::resources::{names, shared, volumes};

/// The maximum number of previous tokens that are kept for members that have not restarted yet.
const FORMER_TOKENS_MAX: usize = 8;

/// Creates and updates the objects. A new cluster is founded only after all of them exist. After
/// the founding, a refused object does not block the others. The order matters, because pods depend
/// on the objects that come first.
pub(super) async fn ensure(
    tasks: &mut ReconcileTasks<'_, CacheCluster>,
    seen: &ClusterSnapshot,
    facts: &ObservedTier,
) -> Result {
    let context = tasks.context;
    let cluster = tasks.object;
    let founded = facts.founded;
    let tier = facts.tier.as_ref();
    tasks.require("Secrets", founded, secrets(context, cluster)).await?;
    let account = apply(context, shared::account(cluster), "apply the account");
    tasks.require("Account", founded, account).await?;
    let service = apply(context, shared::tier_service(cluster), "apply the tier's service");
    tasks.require("TierService", founded, service).await?;
    let service = apply(context, shared::client_service(cluster), "apply the service");
    tasks.require("ClientService", founded, service).await?;
    let members: Vec<String> = facts.members.iter().map(|member| member.name.clone()).collect();
    let configuration = async {
        let secret = context.secret(cluster, &names::shared_secret(&cluster.name_any())).await;
        let token =
            secret.during("read the shared secret")?.and_then(|mut it| it.remove(TOKEN_KEY));
        let missing = || {
            Error::Report((
                "Failed",
                format!("the shared secret has no {TOKEN_KEY}; raise spec.tokenRevision"),
            ))
        };
        let map = shared::config_map(
            cluster,
            config::render(cluster, &members, &token.ok_or_else(missing)?.0)?,
        );
        apply(context, map, "apply the configuration").await
    };
    tasks.require("Configuration", founded, configuration).await?;
    let budget = async {
        let wanted = shared::tier_budget(cluster, tier.map_or(0, |tier| tier.voters().count()));
        let name = names::tier_service(&cluster.name_any());
        context.ensure_or_delete(cluster, &name, wanted).await.during("apply the tier's budget")
    };
    tasks.require("Budget", founded, budget).await?;
    tasks.require("Labels", founded, label_voters(context, seen, tier)).await?;
    for (member, fact) in seen.members.iter().zip(&facts.members) {
        if member.uid().is_some() && !fact.leaving && fact.volume_missing_since_s.is_none() {
            let mut volume = shared::super_volume(cluster, member);
            if let Some(existing) = seen.volumes.get(&volume.name_any()) {
                volumes::fit_to_existing(&mut volume, existing);
            }
            let grown = async {
                let grown = context.ensure(&volume).await;
                grown.map_err(|error| Error::volume(fact.name.clone(), &error))
            };
            tasks.run(&volume.name_any(), grown).await;
        }
    }
    Ok(())
}

async fn apply<K: Writable>(context: &Context, wanted: K, doing: &'static str) -> Result {
    context.ensure(&wanted).await.during(doing)
}

/// Creates the cluster's secret, which never changes, and the operator's token, which is replaced
/// when `tokenRevision` changes. Members know only a previous token until they restart.
async fn secrets(context: &Context, cluster: &CacheCluster) -> Result {
    let name = &cluster.name_any();
    let revision = cluster.spec.token_revision.unwrap_or_default().to_string();
    let new = |data: &[_]| shared::secret(cluster, name, names::shared_secret(name), data);
    if let Some(existing) = context.get_owned(&new(&[])).await.during("read the shared secret")? {
        let known = existing.annotations().get(names::TOKEN_REVISION).map_or("0", String::as_str);
        if known != revision {
            let patch = json!({
                "metadata": { "annotations": { names::TOKEN_REVISION: revision } },
                "data": { FORMER_TOKEN_KEY: existing.data.as_ref().map(former_tokens) },
                "stringData": { TOKEN_KEY: random_secret()? },
            });
            context.merge(&existing, patch).await.during("replace the operator's token")?;
        }
    } else {
        let secret = format!("{}\n", random_secret()?);
        let token = random_secret()?;
        let mut secret = new(&[(SECRET_KEY, &secret), (TOKEN_KEY, &token)]);
        secret.metadata.annotations = Some(names::map([(names::TOKEN_REVISION, &revision)]));
        context.create(&secret).await.during("create the shared secret")?;
    }
    authority::ensure_first_ca(context, cluster).await
}

/// The current and earlier tokens, one per line, newest first: PURE.
fn former_tokens(data: &BTreeMap<String, ByteString>) -> ByteString {
    let known = [TOKEN_KEY, FORMER_TOKEN_KEY].into_iter().filter_map(|key| data.get(key));
    let tokens = known.flat_map(|known| known.0.split(|byte| *byte == b'\n'));
    let tokens = tokens.filter(|token| !token.is_empty()).take(FORMER_TOKENS_MAX);
    ByteString(tokens.collect::<Vec<_>>().join(&b'\n'))
}

/// Labels the pods of voters, which the disruption budget counts.
async fn label_voters(
    context: &Context,
    seen: &ClusterSnapshot,
    tier: Option<&TierReport>,
) -> Result {
    let Some(tier) = tier else { return Ok(()) };
    for (name, pod) in &seen.pods {
        let votes = tier.member(name).is_some_and(|it| it.voter);
        let outdated = votes != pod.labels().contains_key(names::VOTER);
        if outdated && pod.metadata.deletion_timestamp.is_none() {
            let patch =
                json!({ "metadata": { "labels": { names::VOTER: votes.then_some("true") } } });
            context.merge(&**pod, patch).await.during("label a voter")?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_newest_former_tokens_are_kept() {
        let mut data = BTreeMap::new();
        for number in 0..12 {
            let former = former_tokens(&data);
            data.insert(TOKEN_KEY.to_owned(), ByteString(format!("t{number}").into()));
            data.insert(FORMER_TOKEN_KEY.to_owned(), former);
        }
        assert_eq!(former_tokens(&data).0, b"t11\nt10\nt9\nt8\nt7\nt6\nt5\nt4");
    }
}
