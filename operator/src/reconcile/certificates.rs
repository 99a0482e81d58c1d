//! Manages members' certificates: the operator issues them from the cluster's CA or requests them
//! from cert-manager, and renews them before they expire. Members load new files without a restart.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::Secret;
use kube::api::{ApiResource, DynamicObject, GroupVersionKind, Patch, PatchParams};
use kube::{Api, ResourceExt};
use serde_json::json;
use shoal_base::tls::issuing::member_names;

use super::authority;
use crate::apply::Writable;
use crate::certs::{self, CertLifetime};
use crate::clock::unix_s;
use crate::context::{Context, Error, KubeResultExt, Result};
use crate::crd::tls::Issuer;
use crate::crd::{CacheCluster, CacheMember};
use crate::observe;
use crate::resources::config::CA_KEY;
use crate::resources::manifest::covers;
use crate::resources::{names, shared};

const HOUR_S: i64 = 3_600;

/// Ensures that the member `name` has a certificate, which is deleted with `owner`. A certificate
/// from before `since_s` is replaced, because the CA has changed.
///
/// Returns when to call this again at the latest, in Unix seconds.
pub(super) async fn ensure<K: Writable>(
    context: &Context,
    cluster: &CacheCluster,
    owner: &K,
    name: &str,
    since_s: i64,
) -> Result<i64> {
    let tls = &cluster.spec.tls;
    if tls.issuer == Issuer::CertManager {
        // cert-manager renews certificates by itself.
        let is_pending =
            observe::may_act(cluster) && !request(context, cluster, owner, name).await?;
        return Ok(if is_pending { 0 } else { i64::MAX });
    }
    let secret_name = names::certificate(name);
    let now_s = unix_s();
    let existing =
        context.api::<Secret>(cluster).get_opt(&secret_name).await.during("read a certificate")?;
    let seconds = |key: &str| existing.as_ref()?.annotations().get(key)?.parse::<i64>().ok();
    let issued_at_s = seconds(names::ISSUED_AT).unwrap_or_default();
    let due = seconds(names::RENEW_AT).map(|renew_at_s| due_at_s(renew_at_s, issued_at_s, since_s));
    if let Some(due_at_s) = due.filter(|due_at_s| now_s < *due_at_s) {
        // The certificate of an earlier pod with this name is about to be deleted.
        return Ok(if adopt(context, owner, existing).await? { due_at_s } else { 0 });
    }
    // Read the CA after the clock, so that a certificate from the previous CA always predates the
    // change.
    let Some(ca) = authority::read(context, cluster).await? else { return Ok(0) };
    let terms = CertLifetime {
        valid_s: i64::from(tls.valid_hours) * HOUR_S,
        renew_before_s: i64::from(tls.renew_before_hours) * HOUR_S,
    };
    let id = names::cluster_id(cluster);
    let trusted = ca.trusted();
    let issued = certs::issue(now_s, &ca.signer, &id, name, terms)?;
    let data = [(CA_KEY, &*trusted), ("tls.crt", &*issued.cert), ("tls.key", &*issued.key)];
    let mut secret = shared::secret(owner, &cluster.name_any(), secret_name, &data);
    let renew_at = issued.renew_at_s.to_string();
    let issued_at = now_s.to_string();
    let annotations = [(names::RENEW_AT, &*renew_at), (names::ISSUED_AT, &*issued_at)];
    secret.metadata.annotations = Some(names::map(annotations));
    context.metrics.certificates.inc();
    context.ensure(&secret).await.during("write a certificate")?;
    Ok(due_at_s(issued.renew_at_s, now_s, since_s))
}

/// When a certificate is due for renewal: PURE.
fn due_at_s(renew_at_s: i64, issued_at_s: i64, since_s: i64) -> i64 {
    if since_s > 0 && issued_at_s <= since_s { renew_at_s.min(since_s + 1) } else { renew_at_s }
}

/// Copies the CA of cert-manager's certificates to the secret where the operator's own CA would be,
/// if admin listeners speak HTTPS: the operator, Prometheus and users verify members by it. While
/// the issuer replaces its CA, members' secrets may contain two.
pub(super) async fn copy_ca(
    context: &Context,
    cluster: &CacheCluster,
    members: &[CacheMember],
) -> Result {
    let tls = &cluster.spec.tls;
    if tls.issuer != Issuer::CertManager || !tls.admin_https {
        return Ok(());
    }
    let mut found = BTreeSet::new();
    for member in members {
        let data = context.secret(cluster, &names::certificate(&member.name_any())).await;
        let ca = data.during("read a certificate")?.and_then(|mut data| data.remove(CA_KEY));
        let ca = ca.and_then(|ca| String::from_utf8(ca.0).ok());
        found.extend(ca.map(|ca| ca.trim().to_owned() + "\n"));
    }
    if found.is_empty() {
        return Ok(());
    }
    let name = cluster.name_any();
    let pem = String::from_iter(found);
    let own = names::authority_secret(&name);
    let secret = shared::secret(cluster, &name, own, &[(CA_KEY, &pem)]);
    context.ensure(&secret).await.during("write the CA of cert-manager's certificates")
}

/// Requests a certificate from cert-manager. Returns whether nothing remains to be done.
async fn request<K: Writable>(
    context: &Context,
    cluster: &CacheCluster,
    owner: &K,
    name: &str,
) -> Result<bool> {
    let tls = &cluster.spec.tls;
    let Some(issuer) = &tls.issuer_ref else { return Ok(true) };
    let kind = GroupVersionKind::gvk("cert-manager.io", "v1", "Certificate");
    let kind = ApiResource::from_gvk(&kind);
    let namespace = names::namespace(cluster);
    let api: Api<DynamicObject> = Api::namespaced_with(context.client.clone(), &namespace, &kind);
    let certificate_name = names::certificate(name);
    let spec = json!({
        "secretName": certificate_name,
        "dnsNames": member_names(name),
        "duration": format!("{}h0m0s", tls.valid_hours),
        "renewBefore": format!("{}h0m0s", tls.renew_before_hours),
        "usages": ["digital signature", "server auth", "client auth"],
        "privateKey": { "algorithm": "ECDSA", "size": 256, "rotationPolicy": "Always" },
        "issuerRef": issuer,
    });
    let existing = match api.get(&certificate_name).await {
        Err(kube::Error::Api(status)) if status.reason == "NotFound" => None,
        // A 404 without that reason means that the kind is not installed.
        Err(kube::Error::Api(status)) if status.code == 404 => return Err(Error::NoCertManager),
        read => Some(read.during("read a cert-manager Certificate")?),
    };
    if let Some(existing) = existing.filter(|existing| covers(&spec, &existing.data["spec"])) {
        // By default, cert-manager leaves secrets behind, and with them the members' keys.
        let secret = context.api::<Secret>(owner).get_opt(&certificate_name).await;
        let secret = secret.during("read a certificate")?;
        let is_issued = secret.is_some();
        let is_own = |it: &Secret| {
            it.annotations().get("cert-manager.io/certificate-name") == Some(&certificate_name)
        };
        adopt(context, owner, secret.filter(is_own)).await?;
        let is_restored = existing.owner_references().is_empty();
        return Ok(is_issued && (is_restored || observe::is_owned(owner, &existing)));
    }
    // cert-manager fills an existing secret. An owner cannot be added later on every API server.
    if context.secret(cluster, &certificate_name).await.during("read a certificate")?.is_none() {
        let keys = [("tls.crt", ""), ("tls.key", "")];
        let mut empty = shared::secret(owner, &cluster.name_any(), certificate_name.clone(), &keys);
        empty.type_ = Some("kubernetes.io/tls".to_owned());
        context.create(&empty).await.during("create the secret for a certificate")?;
    }
    let manifest = json!({
        "apiVersion": "cert-manager.io/v1", "kind": "Certificate",
        "metadata": names::meta(owner, &cluster.name_any(), None, certificate_name.clone()), "spec": spec,
    });
    context.metrics.writes.inc();
    let by = PatchParams::apply(names::MANAGER).force();
    api.patch(&certificate_name, &by, &Patch::Apply(&manifest))
        .await
        .during("request a certificate")
        .map(|_| false)
}

/// Adopts a secret without an owner. Returns false if it is missing, or has another owner.
async fn adopt<K: Writable>(context: &Context, owner: &K, secret: Option<Secret>) -> Result<bool> {
    let Some(secret) = secret else { return Ok(false) };
    let adopted = context.adopt(secret, &names::owned_by(owner).unwrap_or_default()).await;
    let secret = adopted.during("set the owner of a certificate")?;
    Ok(secret.owner_references().is_empty() || observe::is_owned(owner, &secret))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn certificate_is_due_near_expiry_or_after_a_ca_change() {
        for (renew_at_s, issued_at_s, since_s, due) in [
            (200, 50, 0, false),
            (100, 50, 0, true),
            (200, 0, 0, false),
            (200, 50, 60, true),
            (200, 60, 60, true),
            (200, 61, 60, false),
            // The step is still being written.
            (200, 50, 100, false),
        ] {
            let case = (renew_at_s, issued_at_s, since_s);
            assert_eq!(due_at_s(renew_at_s, issued_at_s, since_s) <= 100, due, "{case:?}");
        }
    }
}
