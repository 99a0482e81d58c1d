//! Adapts pods to the Kubernetes cluster in which they run.

use k8s_openapi::api::core::v1::{EnvVar, Pod};

use super::mirror;

/// The variables with members' listen addresses, and the ports. They are set only if pods have
/// IPv6, since a kernel without it would refuse them.
const LISTENERS: [(&str, u16); 3] =
    [("SHOAL_CLUSTER_LISTEN", 7400), ("SHOAL_ADMIN_LISTEN", 9400), ("SHOAL_EDGE_LISTEN", 8080)];
/// The same for nodes that serve clients by TLS, which have the variable [`TLS_CERT`].
const TLS_LISTENER: (&str, u16) = ("SHOAL_EDGE_TLS_LISTEN", 8443);
const TLS_CERT: &str = "SHOAL_EDGE_TLS_CERT";

/// Properties of a Kubernetes cluster that affect members' pods.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Platform {
    /// It assigns users to pods and refuses pods that name one, as OpenShift does.
    pub assigns_users: bool,
    /// Pods have IPv6 as their primary or only address family.
    pub ipv6: bool,
    /// Pods have an address of each family.
    pub dual_stack: bool,
}

impl Platform {
    /// Adapts a member's pod.
    pub fn adapt(self, pod: &mut Pod) {
        if self.ipv6 {
            mirror::use_host_address(pod);
        }
        let Some(spec) = &mut pod.spec else { return };
        if let Some(security) = spec.security_context.as_mut()
            && self.assigns_users
        {
            security.run_as_user = None;
            security.run_as_group = None;
            security.fs_group = None;
        }
        if self.ipv6 || self.dual_stack {
            for container in spec.containers.iter_mut() {
                let env = container.env.get_or_insert_default();
                let tls = env.iter().any(|variable| variable.name == TLS_CERT);
                let all = LISTENERS.into_iter().chain(tls.then_some(TLS_LISTENER));
                env.extend(all.map(|(name, port)| EnvVar {
                    name: name.to_owned(),
                    value: Some(format!("[::]:{port}")),
                    value_from: None,
                }));
            }
        }
    }
}
