//! Custom resources of other projects that the operator writes.

use kube::CustomResource;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

/// A route of Gateway API.
#[derive(Clone, Debug, Default, CustomResource, Serialize, Deserialize)]
#[kube(
    group = "gateway.networking.k8s.io",
    version = "v1",
    kind = "HTTPRoute",
    plural = "httproutes",
    namespaced,
    schema = "disabled",
    derive = "Default"
)]
#[serde(transparent)]
pub struct RouteSpec(Map<String, Value>);

/// Tells Prometheus' operator what to scrape.
#[derive(Clone, Debug, Default, CustomResource, Serialize, Deserialize)]
#[kube(
    group = "monitoring.coreos.com",
    version = "v1",
    kind = "PodMonitor",
    plural = "podmonitors",
    namespaced,
    schema = "disabled",
    derive = "Default"
)]
#[serde(transparent)]
pub struct MonitorSpec(Map<String, Value>);
