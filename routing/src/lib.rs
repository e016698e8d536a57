//! Routes pods to weir: the change to a pod, the webhook that applies it, and the fallback to the apiserver.
//!
//! A routed pod calls [`API_NAME`], trusts the CAs of the cluster and of weir, and resolves the name to one of weir's
//! Services.
//!
//! A pod's in-cluster configuration trusts only the cluster's CA. Managed clusters do not give out that CA's
//! key, so weir has a CA of its own, which the webhook adds to the pod. The bundle comes from an annotation
//! on the pod and not from a ConfigMap, so that weir needs no permission in the pod's namespace.
//!
//! The configuration also has only one server address, so the client cannot choose between weir and the
//! apiserver. For a `preferred` pod a Service chooses instead: it leads to weir, or to the apiserver while no
//! pod of weir is ready.
//!
//! If it is unsure, the webhook leaves a pod unchanged, since a pod that calls the apiserver directly works, and a
//! wrongly routed pod does not.
//!
//! # Using this crate
//!
//! `weir serve` and `weir proxy` run a [`refresh::Refresher`] and a [`webhook::Webhook`]. `weir route` and `weir doctor`
//! call [`mutation::route`] themselves.
//!
//! ```
//! use weir_routing::mutation::{Context, Outcome, route};
//!
//! let install = Err("weir is not installed");
//! let context = Context { install, has_fallback: false, namespace: "web", namespace_mode: None, is_manifest: true };
//! let mut pod = serde_json::json!({"metadata": {}, "spec": {"containers": []}});
//! assert!(!matches!(route(&mut pod, &context), Outcome::Routed(_)));
//! ```

mod admission;
pub mod client;
mod fallback;
pub mod install;
pub mod manifests;
pub mod mutation;
pub mod refresh;
#[cfg(test)]
#[path = "../../daemon/src/text/testing.rs"]
mod saved_text;
pub mod webhook;

/// The name in the serving certificates of both weir and the apiserver.
pub const API_NAME: &str = "kubernetes.default.svc";
/// The config map in which every namespace has the cluster's CA bundle.
const ROOT_CA: &str = "kube-root-ca.crt";

/// The label of a namespace or pod. Its value is a [`Mode`] or [`OFF`].
pub const LABEL: &str = "weir.dev/route";
/// The value of [`LABEL`] that keeps a pod direct.
pub const OFF: &str = "off";

/// The annotation that a routed pod reads as its `ca.crt`.
pub const CA_BUNDLE: &str = "weir.dev/ca-bundle";
/// The annotation with the [`Mode`] of a routed pod.
pub const ROUTED: &str = "weir.dev/routed";
/// The annotation with the reason why a labelled pod was left alone.
pub const NOT_ROUTED: &str = "weir.dev/not-routed";

/// The behavior of a routed pod while no pod of weir is ready.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Mode {
    /// The apiserver answers while weir is down.
    Preferred,
    /// Connections are refused while weir is down.
    Required,
}

impl Mode {
    /// Parses a value of [`LABEL`].
    pub fn parse(value: &str) -> Option<Self> {
        [Self::Preferred, Self::Required].into_iter().find(|mode| mode.as_str() == value)
    }

    /// The value of [`LABEL`].
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Preferred => "preferred",
            Self::Required => "required",
        }
    }
}

/// The elements of a JSON array; none for any other value.
pub fn items(value: &serde_json::Value) -> &[serde_json::Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}
