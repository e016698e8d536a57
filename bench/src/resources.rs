//! The resources that only simulated nodes use. `clean` deletes the objects that a fleet creates in them.

use weir_core::ObjectKey;

/// Name prefix of the pods that start and end.
pub(crate) const PASSING_POD: &str = "passing-";
/// The namespace of the nodes' leases. The Node authorizer allows no other.
pub(crate) const NODE_LEASE_NAMESPACE: &str = "kube-node-lease";

/// A resource outside the core group.
#[derive(Clone, Copy)]
pub(crate) struct Resource {
    group: &'static str,
    plural: &'static str,
}

const RBAC: &str = "rbac.authorization.k8s.io";
const CERTIFICATES: &str = "certificates.k8s.io";
pub(crate) const CLUSTER_ROLES: Resource = Resource { group: RBAC, plural: "clusterroles" };
pub(crate) const CLUSTER_BINDINGS: Resource = Resource { group: RBAC, plural: "clusterrolebindings" };
pub(crate) const BINDINGS: Resource = Resource { group: RBAC, plural: "rolebindings" };
pub(crate) const SLICES: Resource = Resource { group: "discovery.k8s.io", plural: "endpointslices" };
pub(crate) const LEASES: Resource = Resource { group: "coordination.k8s.io", plural: "leases" };
pub(crate) const SERVICE_CIDRS: Resource = Resource { group: "networking.k8s.io", plural: "servicecidrs" };
pub(crate) const SIGNING_REQUESTS: Resource =
    Resource { group: CERTIFICATES, plural: "certificatesigningrequests" };
pub(crate) const POD_CERTIFICATE_REQUESTS: Resource =
    Resource { group: CERTIFICATES, plural: "podcertificaterequests" };

impl Resource {
    /// The path of the collection, in one namespace or in all.
    pub(crate) fn collection(self, namespace: &str) -> String {
        let Self { group, plural } = self;
        match namespace {
            "" => format!("/apis/{group}/v1/{plural}"),
            namespace => format!("/apis/{group}/v1/namespaces/{namespace}/{plural}"),
        }
    }

    pub(crate) fn object(self, key: &ObjectKey) -> String {
        format!("{}/{}", self.collection(key.namespace()), key.name())
    }
}
