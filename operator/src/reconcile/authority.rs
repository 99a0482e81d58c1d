//! The cluster's CA, in the secret `CLUSTER-ca`: created once, and replaced when the spec asks for
//! another. `plan::authority` decides the next step. This file writes the result of each step, and
//! finds out whether all members use it.
//!
//! Invariant: `ca.crt` begins with the certificate of the signing CA. Certificates that predate the
//! last step are reissued with the current trust bundle (see `certificates`).

use std::sync::Arc;

use futures::future::join_all;
use k8s_openapi::api::core::v1::{Pod, Secret};
use kube::ResourceExt;
use shoal_base::text::scraped::find_series;
use shoal_base::tls::issuing::CLOCK_SKEW_S;

use crate::certs::{self, Authority};
use crate::clock::unix_s;
use crate::context::{Context, Error, KubeResultExt, Result};
use crate::control::ControlClient;
use crate::crd::CacheCluster;
use crate::crd::tls::Issuer;
use crate::observe::{self, pods};
use crate::own_ca::OwnCa;
use crate::plan::authority::{CaRotationStage, plan};
use crate::plan::{Op, Plan};
use crate::resources::config::CA_KEY;
use crate::resources::{names, shared};

/// Keys of the secret, besides [`CA_KEY`].
const SIGNING_KEY: &str = "ca.key";
const NEXT_KEY: &str = "next.key";
/// Annotations of the secret: the stage of a change, when it was reached, and the source of the
/// newest CA.
const STAGE: &str = "shoal.dev/ca-stage";
const SINCE: &str = "shoal.dev/ca-since";
const SOURCE: &str = "shoal.dev/ca-source";
/// The time allowed for writing a step, in seconds. Certificates that are issued during this time
/// are replaced.
const STEP_WRITE_S: i64 = 10;
/// The maximum number of members that are scraped for their certificates at a time.
const CONCURRENT_SCRAPES_MAX: usize = 32;
/// The metric that shows which certificate a member uses.
const NOT_BEFORE: &str = "shoal_certificate_not_before_timestamp_seconds";
const PEM_END: &str = "-----END CERTIFICATE-----";

/// The signing CA, and any other CAs that are trusted during a rotation.
#[derive(Clone, Default, PartialEq, Eq)]
pub(super) struct Ca {
    /// The CA that signs.
    pub(super) signer: Authority,
    /// The next CA with its key, or the certificates of previous CAs.
    other: Authority,
    stage: CaRotationStage,
    source: String,
    /// Certificates from before this time are replaced, in Unix seconds; 0 if the CA was never
    /// replaced.
    pub(super) since_s: i64,
}

impl Ca {
    /// Parses the secret: PURE.
    fn parse(secret: &Secret) -> Self {
        let text = |key: &str| {
            let value = secret.data.as_ref().and_then(|data| data.get(key));
            value.map(|value| String::from_utf8_lossy(&value.0).into_owned()).unwrap_or_default()
        };
        let all = text(CA_KEY);
        let end = all.find(PEM_END).map_or(all.len(), |at| at + PEM_END.len());
        let (first, others) = all.split_at(end);
        let annotation = |key: &str| secret.annotations().get(key).map(String::as_str);
        Self {
            signer: Authority { cert: format!("{}\n", first.trim()), key: text(SIGNING_KEY) },
            other: Authority { cert: others.trim_start().to_owned(), key: text(NEXT_KEY) },
            stage: match annotation(STAGE) {
                Some("Trusting") => CaRotationStage::Trusting,
                Some("Signing") => CaRotationStage::Signing,
                _ => CaRotationStage::Settled,
            },
            source: annotation(SOURCE).map_or_else(|| revision(0), str::to_owned),
            since_s: annotation(SINCE).and_then(|text| text.parse().ok()).unwrap_or_default(),
        }
    }

    /// All certificates that members trust, PEM.
    pub(super) fn trusted(&self) -> String {
        format!("{}{}", self.signer.cert, self.other.cert)
    }

    /// The result of a step: PURE. `None` if the step was done already.
    fn after(&self, op: &Op, new: Option<(Authority, String)>, now_s: i64) -> Option<Self> {
        let mut next = Self { since_s: now_s + STEP_WRITE_S, ..self.clone() };
        match (self.stage, op, new) {
            (CaRotationStage::Settled, Op::TrustNewCa, Some(new)) => {
                (next.other, next.source) = new;
                next.stage = CaRotationStage::Trusting;
            }
            (CaRotationStage::Trusting, Op::UseNewCa, _) => {
                std::mem::swap(&mut next.signer, &mut next.other);
                next.other.key.clear();
                next.stage = CaRotationStage::Signing;
            }
            (CaRotationStage::Signing, Op::RemoveOldCa, _) => {
                next.other = Authority::default();
                next.stage = CaRotationStage::Settled;
            }
            _ => return None,
        }
        Some(next)
    }

    fn secret(&self, cluster: &CacheCluster) -> Secret {
        let name = cluster.name_any();
        let trusted = self.trusted();
        let mut data = vec![(CA_KEY, trusted.as_str()), (SIGNING_KEY, self.signer.key.as_str())];
        if !self.other.key.is_empty() {
            data.push((NEXT_KEY, &self.other.key));
        }
        let mut secret = shared::secret(cluster, &name, names::authority_secret(&name), &data);
        let mut annotations = names::map([(SOURCE, &self.source)]);
        if self.since_s > 0 {
            annotations.insert(SINCE.to_owned(), self.since_s.to_string());
        }
        if self.stage != CaRotationStage::Settled {
            annotations.insert(STAGE.to_owned(), format!("{:?}", self.stage));
        }
        secret.metadata.annotations = Some(annotations);
        secret
    }
}

fn revision(number: i32) -> String {
    format!("revision {number}")
}

/// Reads the cluster's CA; `None` if cert-manager issues its certificates.
pub(super) async fn read(context: &Context, cluster: &CacheCluster) -> Result<Option<Ca>> {
    let name = names::authority_secret(&cluster.name_any());
    let secret = context.api::<Secret>(cluster).get_opt(&name).await.during("read the CA")?;
    let own = cluster.spec.tls.issuer == Issuer::Operator;
    let secret = if own { secret } else { None };
    Ok(secret.map(|secret| Ca::parse(&secret)))
}

/// Creates the cluster's first CA.
pub(super) async fn ensure_first_ca(context: &Context, cluster: &CacheCluster) -> Result {
    if cluster.spec.tls.issuer != Issuer::Operator {
        return Ok(());
    }
    let empty = Ca::default().secret(cluster);
    if context.get_owned(&empty).await.during("read the CA")?.is_some() {
        return Ok(());
    }
    let (signer, source) = create(context, cluster).await?;
    let secret = Ca { signer, source, ..Ca::default() }.secret(cluster);
    context.create(&secret).await.during("create the CA").map(drop)
}

/// The source of the CA that the spec asks for, and the user's own CA that signs it.
async fn wanted(context: &Context, cluster: &CacheCluster) -> Result<(String, Option<OwnCa>)> {
    let tls = &cluster.spec.tls;
    let Some(name) = &tls.ca_secret_name else {
        return Ok((revision(tls.ca_revision.unwrap_or_default()), None));
    };
    let wrong = |fault| Error::OwnCa { secret: name.clone(), fault };
    let data = context.secret(cluster, name).await.during("read your CA")?;
    let mut data = data.ok_or_else(|| wrong("does not exist: create it"))?;
    let mut take = |key: &str| data.remove(key).unwrap_or_default().0;
    let own = OwnCa::read(unix_s(), &take("tls.crt"), &take("tls.key")).map_err(wrong)?;
    Ok((format!("secret {}", own.id), Some(own)))
}

/// Creates the CA that the spec asks for; returns it with its source.
async fn create(context: &Context, cluster: &CacheCluster) -> Result<(Authority, String)> {
    let (source, own) = wanted(context, cluster).await?;
    let now_s = unix_s();
    let id = names::cluster_id(cluster);
    let authority = match own {
        Some(own) => certs::create_signed_authority(now_s, &id, &own)?,
        None => certs::create_authority(now_s, &id)?,
    };
    Ok((authority, source))
}

/// Plans the next step for the CA.
pub(super) async fn next_step(
    context: &Context,
    cluster: &CacheCluster,
    caller: &ControlClient,
    ca: &Ca,
) -> Result<Plan> {
    // A rotation in progress is completed even if the secret that started it has changed or is
    // gone.
    let (current, behind) = match ca.stage {
        CaRotationStage::Settled => (wanted(context, cluster).await?.0 == ca.source, None),
        _ => (false, find_outdated_member(context, cluster, caller, ca.since_s).await?),
    };
    Ok(plan(ca.stage, current, behind, &observe::wanted(cluster)))
}

/// Describes a member that does not use a certificate issued after `since_s`; `None` if all members
/// do.
async fn find_outdated_member(
    context: &Context,
    cluster: &CacheCluster,
    caller: &ControlClient,
    since_s: i64,
) -> Result<Option<String>> {
    let labels = [(names::CLUSTER, &*cluster.name_any()), (names::ROLE, names::SUPER)];
    let supers = context.list::<Pod>(cluster, &labels).await.during("list super-nodes")?;
    let nodes = context.pods.list(cluster, &labels[..1]).await?.into_values();
    let mut pods: Vec<_> = supers.into_iter().map(Arc::new).chain(nodes).collect();
    pods.retain(|pod| {
        let phase = pod.status.as_ref().and_then(|status| status.phase.as_deref());
        let member = !pods::is_from_earlier_cluster(cluster, pod);
        // Pods that are not running read their certificates when they start.
        member && pod.metadata.deletion_timestamp.is_none() && phase == Some("Running")
    });
    for some in pods.chunks(CONCURRENT_SCRAPES_MAX) {
        let requests = some.iter().map(|pod| async move {
            not_before_s(&caller.text(pods::address(pod)?, "/metrics").await.ok()?)
        });
        for (pod, answer) in some.iter().zip(join_all(requests).await) {
            let fault = match answer {
                None => "does not report which certificate it uses",
                Some(not_before_s) if is_current(not_before_s, since_s) => continue,
                Some(_) => "has not read its new certificate yet",
            };
            return Ok(Some(format!("{} {fault}", pod.name_any())));
        }
    }
    Ok(None)
}

/// The start of validity of the certificate that a member uses, in Unix seconds: PURE.
fn not_before_s(metrics: &str) -> Option<i64> {
    find_series(metrics, NOT_BEFORE)
        .find(|series| series.label("certificate") == Some("member"))
        .map(|series| series.value as i64)
}

/// Whether a certificate with this start of validity was issued after `since_s`: PURE.
fn is_current(not_before_s: i64, since_s: i64) -> bool {
    not_before_s + CLOCK_SKEW_S > since_s
}

/// Carries out a step, unless it was done already.
pub(super) async fn execute(context: &Context, cluster: &CacheCluster, op: &Op) -> Result {
    let Some(ca) = read(context, cluster).await? else { return Ok(()) };
    let new = match op {
        Op::TrustNewCa => Some(create(context, cluster).await?),
        _ => None,
    };
    match ca.after(op, new, unix_s()) {
        Some(next) => context.ensure(&next.secret(cluster)).await.during("write the CA"),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const NOW_S: i64 = 1_790_000_000;

    fn pem(name: &str) -> String {
        format!("-----BEGIN CERTIFICATE-----\n{name}\n{PEM_END}\n")
    }

    fn authority(name: &str) -> Authority {
        Authority { cert: pem(name), key: format!("{name}-key") }
    }

    /// The secret is written and read back after each step, as if another operator took over.
    #[test]
    fn secret_records_the_rotation_stage() {
        let cluster: CacheCluster = serde_json::from_value(json!({
            "apiVersion": "shoal.dev/v1alpha1", "kind": "CacheCluster",
            "metadata": { "name": "demo", "namespace": "web" },
            "spec": { "image": { "repository": "shoal", "tag": "1" } },
        }))
        .unwrap();
        // As version 0.1.0 wrote it.
        let old = pem("old");
        let data = [(CA_KEY, old.as_str()), (SIGNING_KEY, "old-key")];
        let mut ca = Ca::parse(&shared::secret(&cluster, "demo", "demo-ca".to_owned(), &data));
        assert!(ca.source == "revision 0" && ca.since_s == 0 && ca.signer == authority("old"));
        for (op, trusted, signer, keys) in [
            (Op::TrustNewCa, "oldnew", "old", vec![CA_KEY, SIGNING_KEY, NEXT_KEY]),
            (Op::UseNewCa, "newold", "new", vec![CA_KEY, SIGNING_KEY]),
            (Op::RemoveOldCa, "new", "new", vec![CA_KEY, SIGNING_KEY]),
        ] {
            let new = Some((authority("new"), "revision 1".to_owned()));
            let next = ca.after(&op, new, NOW_S).unwrap();
            assert!(next.after(&op, None, NOW_S).is_none(), "a step is idempotent");
            let secret = next.secret(&cluster);
            let written: Vec<_> =
                secret.data.as_ref().unwrap().keys().map(String::as_str).collect();
            assert_eq!(written, keys, "{op:?}");
            ca = Ca::parse(&secret);
            assert!(ca == next, "{op:?} is read as it was written");
            let names: String =
                ca.trusted().lines().filter(|line| !line.starts_with('-')).collect();
            assert_eq!((&*names, ca.source.as_str()), (trusted, "revision 1"), "{op:?}");
            assert!(ca.signer == authority(signer) && ca.since_s > NOW_S);
        }
    }

    #[test]
    fn a_certificate_from_before_the_step_does_not_count() {
        let issued = |at_s: i64| {
            let text =
                format!("x 1\n{NOT_BEFORE}{{certificate=\"member\"}} {}\n", at_s - CLOCK_SKEW_S);
            is_current(not_before_s(&text).unwrap(), NOW_S)
        };
        assert!(!issued(NOW_S - 1) && !issued(NOW_S) && issued(NOW_S + 1));
    }
}
