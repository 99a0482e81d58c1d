//! The members' configuration file. All members of a cluster share one; settings of a single member
//! are environment variables of its pod. Sites are not part of the file: the tier keeps them.

use kube::ResourceExt;
use sha2::{Digest, Sha256};
use toml::Value;

use super::names;
use crate::crd::CacheCluster;

/// The folder with a member's data.
pub const DATA_DIR: &str = "/var/lib/shoal";
/// The folder with the configuration.
pub const CONFIG_DIR: &str = "/etc/shoal/config";
/// The folder with the member's certificate.
pub const TLS_DIR: &str = "/etc/shoal/tls";
/// The folder with the certificate that nodes show to clients.
pub const CLIENT_TLS_DIR: &str = "/etc/shoal/client-tls";
/// The folder with further certificates for clients.
pub const MORE_CLIENT_TLS_DIR: &str = "/etc/shoal/more-client-tls";
/// The folder with the secrets that all members share.
pub const SHARED_DIR: &str = "/etc/shoal/shared";
/// The configuration file.
pub const CONFIG_FILE: &str = "shoal.toml";
/// Key of the cluster's secret.
pub const SECRET_KEY: &str = "cluster-secret";
/// Key of the operator's token.
pub const TOKEN_KEY: &str = "operator-token";
/// Key of the previous token, which members accept until they are restarted.
pub const FORMER_TOKEN_KEY: &str = "former-operator-token";
/// Key of the CA's certificate, PEM.
pub const CA_KEY: &str = "ca.crt";
/// The maximum number of addresses in `cluster.super_nodes`.
const SEEDS_MAX: usize = 64;

/// The file for a cluster whose super-nodes are `members`. It has only the hash of the operator's
/// `token`.
///
/// # Errors
/// When a setting cannot be written as TOML.
pub fn render(
    cluster: &CacheCluster,
    members: &[String],
    token: &[u8],
) -> Result<String, toml::ser::Error> {
    let name = cluster.name_any();
    let namespace = names::namespace(cluster);
    let mut seeds = vec![format!("{}.{namespace}.svc:7400", names::tier_service(&name))];
    let known = members.iter().map(|member| names::address(&name, &namespace, member));
    seeds.extend(known.take(SEEDS_MAX - 1));
    let mut text = format!(
        r#"[node]
data_dir = "{DATA_DIR}"

[cluster]
id = {id}
super_nodes = {seeds}
secret_file = "{SHARED_DIR}/{SECRET_KEY}"
copies = {copies}

[cluster.tls]
ca = "{TLS_DIR}/ca.crt"
cert = "{TLS_DIR}/tls.crt"
key = "{TLS_DIR}/tls.key"

[[admin.tokens]]
name = "operator"
sha256 = "{hash}"
scopes = ["*"]

[log]
format = "json"
level = {level}
"#,
        id = Value::from(names::cluster_id(cluster)),
        seeds = Value::from(seeds),
        hash = names::hex(&Sha256::digest(token.trim_ascii())),
        copies = cluster.spec.copies,
        level = Value::from(cluster.spec.log_level.clone()),
    );
    for token in &cluster.spec.tokens {
        text += &format!("\n[[admin.tokens]]\n{}", toml::to_string(token)?);
    }
    if let Some(otlp) = &cluster.spec.telemetry.otlp {
        text += &format!("\n[telemetry.otlp]\n{}", toml::to_string(otlp)?);
    }
    Ok(text)
}
