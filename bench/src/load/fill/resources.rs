//! The resources and names of the objects that only a fleet creates. `clean` deletes them too.

/// Name prefix of the pods that start and end.
pub(crate) const PASSING_POD: &str = "passing-";

/// A resource outside the core group.
#[derive(Clone, Copy)]
pub(crate) struct Resource {
    group: &'static str,
    plural: &'static str,
}

const RBAC: &str = "rbac.authorization.k8s.io";
pub(crate) const CLUSTER_ROLES: Resource = Resource { group: RBAC, plural: "clusterroles" };
pub(crate) const CLUSTER_BINDINGS: Resource = Resource { group: RBAC, plural: "clusterrolebindings" };
pub(crate) const BINDINGS: Resource = Resource { group: RBAC, plural: "rolebindings" };
pub(crate) const SLICES: Resource = Resource { group: "discovery.k8s.io", plural: "endpointslices" };
pub(crate) const SIGNING_REQUESTS: Resource =
    Resource { group: "certificates.k8s.io", plural: "certificatesigningrequests" };
/// The resources that a fleet creates besides those of a fill.
pub(crate) const FLEET_RESOURCES: [Resource; 5] =
    [CLUSTER_BINDINGS, BINDINGS, CLUSTER_ROLES, SLICES, SIGNING_REQUESTS];

impl Resource {
    /// The path of the collection, in one namespace or in all.
    pub(crate) fn collection(self, namespace: &str) -> String {
        let Self { group, plural } = self;
        match namespace {
            "" => format!("/apis/{group}/v1/{plural}"),
            namespace => format!("/apis/{group}/v1/namespaces/{namespace}/{plural}"),
        }
    }
}
