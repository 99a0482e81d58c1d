//! The certificates of members, and the one for clients.

use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The members' certificates.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase", default = "Tls::default")]
#[x_kube(
    validation = (
        "self.issuer != 'CertManager' || has(self.issuerRef)",
        "tls.issuer CertManager needs tls.issuerRef: name the Issuer or ClusterIssuer"
    ),
    validation = (
        "self.renewBeforeHours < self.validHours",
        "tls.renewBeforeHours must be below tls.validHours, or certificates are renewed \
         constantly"
    ),
    validation = (
        "self.issuer == oldSelf.issuer",
        "tls.issuer cannot change: members trust one CA, and would reject each other during the \
         change; make a new cluster"
    ),
    validation = (
        "self.issuer == 'Operator' || (!has(self.caSecretName) && !has(self.caRevision))",
        "tls.caSecretName and caRevision need tls.issuer Operator: cert-manager's issuer has its own CA"
    ),
)]
pub struct Tls {
    /// Who issues the certificates. It cannot change.
    pub issuer: Issuer,
    /// cert-manager's issuer.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub issuer_ref: Option<IssuerRef>,
    /// A Secret of the type `kubernetes.io/tls` with your own CA, which signs the cluster's CA. If
    /// it changes, the cluster's CA is replaced.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub ca_secret_name: Option<String>,
    /// Raise it to replace the CA that the operator created. The cluster keeps working meanwhile.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0))]
    pub ca_revision: Option<i32>,
    /// How long a certificate is valid.
    #[schemars(range(min = 1, max = 87_600))]
    pub valid_hours: i32,
    /// How long before its expiry a certificate is renewed.
    #[schemars(range(min = 1, max = 43_800))]
    pub renew_before_hours: i32,
    /// Whether the members' admin listeners use these certificates and speak HTTPS instead of plain
    /// HTTP. If it changes, all pods are restarted one by one.
    pub admin_https: bool,
}

impl Default for Tls {
    fn default() -> Self {
        Self {
            issuer: Issuer::default(),
            issuer_ref: None,
            ca_secret_name: None,
            ca_revision: None,
            valid_hours: 2_160,
            renew_before_hours: 720,
            admin_https: false,
        }
    }
}

/// Who issues certificates.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Issuer {
    /// The operator, with a CA for this cluster.
    #[default]
    Operator,
    /// cert-manager.
    CertManager,
}

/// An issuer of cert-manager.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct IssuerRef {
    /// Its name.
    #[schemars(length(min = 1, max = 253))]
    pub name: String,
    /// Its kind: `Issuer`, `ClusterIssuer`, or one of another group.
    #[serde(default = "issuer_kind")]
    #[schemars(length(min = 1, max = 63))]
    pub kind: String,
    /// Its API group, for issuers that are not part of cert-manager.
    #[serde(default = "issuer_group")]
    #[schemars(length(min = 1, max = 253))]
    pub group: String,
}

fn issuer_group() -> String {
    "cert-manager.io".to_owned()
}

fn issuer_kind() -> String {
    "Issuer".to_owned()
}

/// The certificates for clients.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ClientTls {
    /// A Secret of the type `kubernetes.io/tls` in the cluster's namespace, with the default
    /// certificate. Nodes use a new certificate without a restart.
    #[schemars(length(min = 1, max = 253))]
    pub secret_name: String,
    /// Further such Secrets, whose certificates clients select by host name. They may be created
    /// later. A change of this list restarts no node.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 256))]
    #[schemars(inner(length(max = 253), regex(pattern = r"^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$")))]
    pub more_secret_names: Vec<String>,
}
