//! How clients reach the nodes of a pool: by a service, an Ingress, or routes of Gateway API.

use std::collections::BTreeMap;

use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A service for clients, called `POOL-edge`, with only this pool's nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = (
        "self.type == 'LoadBalancer' || !has(self.loadBalancerClass)",
        "service.loadBalancerClass needs service.type LoadBalancer"
    ),
    validation = (
        "self.type != 'ClusterIP' || (!has(self.externalTrafficPolicy) && !has(self.nodePort))",
        "service.externalTrafficPolicy and nodePort need service.type NodePort or LoadBalancer"
    ),
)]
pub struct PoolService {
    /// Its type.
    #[serde(default)]
    pub r#type: ServiceType,
    /// Annotations, such as those for a cloud's load balancer.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub annotations: BTreeMap<String, String>,
    /// The class of the load balancer; defaults to the Kubernetes cluster's default class.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub load_balancer_class: Option<String>,
    /// Address ranges from which the load balancer accepts clients; all by default.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64), inner(length(min = 3, max = 64)))]
    pub load_balancer_source_ranges: Vec<String>,
    /// `Local` preserves clients' addresses, and sends requests only to nodes on the same
    /// Kubernetes node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub external_traffic_policy: Option<TrafficPolicy>,
    /// The port on every Kubernetes node; chosen by Kubernetes by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 65_535))]
    pub node_port: Option<i32>,
    /// One IP family or both.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ip_family_policy: Option<FamilyPolicy>,
    /// The IP families, the preferred one first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 2))]
    pub ip_families: Vec<Family>,
    /// Which nodes receive requests from inside the Kubernetes cluster: `PreferClose` for those
    /// nearby.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 63))]
    pub traffic_distribution: Option<String>,
}

/// A type of service.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum ServiceType {
    /// Available inside the Kubernetes cluster.
    #[default]
    ClusterIP,
    /// Also available at a port of every Kubernetes node.
    NodePort,
    /// Also available at a load balancer.
    LoadBalancer,
}

/// Which nodes receive requests from outside the Kubernetes cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum TrafficPolicy {
    /// All nodes.
    Cluster,
    /// Nodes on the Kubernetes node at which a request arrives.
    Local,
}

/// One IP family or both.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum FamilyPolicy {
    /// One family.
    SingleStack,
    /// Both families, if the Kubernetes cluster has them.
    PreferDualStack,
    /// Both families, or no service.
    RequireDualStack,
}

/// An IP family.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Family {
    /// IPv4.
    IPv4,
    /// IPv6.
    IPv6,
}

/// An Ingress, called `POOL-edge`, with the published hosts of the cluster's CacheSites.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PoolIngress {
    /// The Ingress class; defaults to the Kubernetes cluster's default class.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub class_name: Option<String>,
    /// Annotations, such as those for cert-manager.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub annotations: BTreeMap<String, String>,
    /// The Secret with the certificate for the sites that name none. Without one, those only have plain
    /// HTTP.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub tls_secret_name: Option<String>,
}

/// A Gateway to which the HTTPRoute `POOL-edge` is attached.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct GatewayRef {
    /// The Gateway's name.
    #[schemars(length(min = 1, max = 253))]
    pub name: String,
    /// Its namespace; the pool's by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 63))]
    pub namespace: Option<String>,
    /// One of its listeners; all by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub section_name: Option<String>,
}
