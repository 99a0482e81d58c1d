//! Checks the certificates that nodes show to clients, and copies those of `moreSecretNames` into Secrets
//! with fixed names. A pod cannot mount another Secret without a restart.

use std::collections::BTreeSet;

use k8s_openapi::ByteString;
use kube::ResourceExt;
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use serde_json::{Map, json};
use shoal_base::tls::{ChainFault, certify_key};

use crate::context::{ConditionReason, Context, KubeResultExt, Result};
use crate::crd::CacheCluster;
use crate::resources::{names, shared};

const REASON: &str = "ClientCertificate";
const MISSING: &str = "does not exist";

/// Returns a Secret's chain and key, or the reason why they are unusable.
async fn read_pair(
    context: &Context,
    cluster: &CacheCluster,
    name: &str,
) -> Result<Result<[ByteString; 2], &'static str>> {
    let data = context.secret(cluster, name).await.during("read a certificate for clients")?;
    let Some(mut data) = data else { return Ok(Err(MISSING)) };
    let pair = data.remove("tls.crt").zip(data.remove("tls.key"));
    Ok(pair.map(Into::into).ok_or("lacks tls.crt or tls.key").and_then(check_pair))
}

/// PURE. Checks a chain and its key as nodes do.
fn check_pair(pair: [ByteString; 2]) -> Result<[ByteString; 2], &'static str> {
    let chain: Vec<_> = CertificateDer::pem_slice_iter(&pair[0].0).flatten().collect();
    let key = PrivateKeyDer::from_pem_slice(&pair[1].0).map_err(|_| "has no PEM key in tls.key")?;
    match certify_key(chain, key) {
        Ok(_) => Ok(pair),
        Err(ChainFault::Mismatch) => Err("has a key that is not its certificate's"),
        Err(_) => Err("has no usable certificate and key"),
    }
}

/// Returns the problem of the default certificate, which pods mount directly.
pub(super) async fn check_default(
    context: &Context,
    cluster: &CacheCluster,
) -> Result<Option<ConditionReason>> {
    let Some(tls) = &cluster.spec.client_tls else { return Ok(None) };
    let name = &tls.secret_name;
    let cluster_name = cluster.name_any();
    let Err(fault) = read_pair(context, cluster, name).await? else { return Ok(None) };
    let message = format!(
        "spec.clientTls of the CacheCluster {cluster_name} names the secret {name}, which {fault}: \
         create it with the type kubernetes.io/tls; nodes that start wait for it, the others keep \
         serving"
    );
    Ok(Some((REASON, message)))
}

/// Updates the copied Secrets, and returns any problems. If a Secret becomes invalid, its last valid
/// copy is kept.
pub(super) async fn copy_extra_certificates(
    context: &Context,
    cluster: &CacheCluster,
) -> Result<Option<ConditionReason>> {
    const OPERATION: &str = "copy the certificates for clients";
    let Some(tls) = &cluster.spec.client_tls else { return Ok(None) };
    let copies = names::client_certificates(&cluster.name_any());
    let mut faults = Vec::new();
    for (index, copy) in copies.iter().enumerate() {
        let secret = shared::secret(cluster, &cluster.name_any(), copy.clone(), &[]);
        let existing = context.get_owned(&secret).await.during(OPERATION)?;
        let mut obsolete = existing.and_then(|it| it.data).unwrap_or_default();
        let mut changes = Map::new();
        let is_here =
            |name: &&String| name.bytes().map(usize::from).sum::<usize>() % copies.len() == index;
        let own: BTreeSet<_> = tls.more_secret_names.iter().filter(is_here).collect();
        for name in own {
            let pair = read_pair(context, cluster, name).await?;
            faults.extend(pair.as_ref().err().map(|fault| format!("{name} {fault}")));
            for (half, file) in
                [format!("{name}.crt"), format!("{name}.key")].into_iter().enumerate()
            {
                let before = if pair == Err(MISSING) { None } else { obsolete.remove(&file) };
                if let Some(pair) =
                    pair.as_ref().ok().filter(|it| before.as_ref() != Some(&it[half]))
                {
                    changes.insert(file, json!(pair[half]));
                }
            }
        }
        changes.extend(obsolete.into_keys().map(|file| (file, json!(null))));
        if !changes.is_empty() {
            context.create(&secret).await.during(OPERATION)?;
            context.merge(&secret, json!({ "data": changes })).await.during(OPERATION)?;
        }
    }
    let message = format!(
        "create or correct these Secrets of spec.clientTls.moreSecretNames: {}",
        faults.join("; ")
    );
    Ok((!faults.is_empty()).then_some((REASON, message)))
}
