//! Path routing for the resource API, discovery, OpenAPI and health checks. Other paths are not found.
//!
//! Paths are percent-decoded before they are split, and `namespaces//pods` means all namespaces.

use percent_encoding::percent_decode_str;
use weir_core::GroupVersionResource;

/// The endpoint that a path addresses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Route {
    /// A collection or an object of it.
    Resource(Target),
    /// `/version`.
    Version,
    /// `/flagz`.
    Flags,
    /// `/healthz` or `/livez`.
    Health,
    /// `/api`.
    CoreVersions,
    /// `/apis`.
    Groups,
    /// `/apis/GROUP`.
    Group(String),
    /// `/api/v1` or `/apis/GROUP/VERSION`: group and version.
    Resources(String, String),
    /// `/openapi/v3`.
    OpenApi,
    /// `/openapi/v3/ROOT`: the document of a group and version.
    OpenApiOf(String),
    /// An unknown path.
    Unknown,
}

/// A parsed resource API path.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Target {
    /// Group, version and plural.
    pub(crate) gvr: GroupVersionResource,
    /// The namespace; `None` for all namespaces and for cluster-scoped resources.
    pub(crate) namespace: Option<String>,
    /// The object's name.
    pub(crate) name: Option<String>,
    /// The subresource.
    pub(crate) subresource: Option<String>,
    /// Whether the path uses the deprecated `/watch/` prefix.
    pub(crate) form: PathForm,
}

/// Whether a path has the `/watch/` prefix.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PathForm {
    /// Without the prefix.
    Plain,
    /// With `/watch/` before the collection.
    Watch,
}

impl Route {
    /// Parses a path.
    pub(crate) fn parse(path: &str) -> Self {
        let trimmed = path.trim_end_matches('/');
        let decode = |segment: &str| percent_decode_str(segment).decode_utf8_lossy().into_owned();
        let decoded: String = decode(trimmed);
        let segments: Vec<&str> = decoded.split('/').skip(1).collect();
        match segments[..] {
            ["version"] => Self::Version,
            ["flagz"] => Self::Flags,
            ["healthz" | "livez"] => Self::Health,
            ["api"] => Self::CoreVersions,
            ["apis"] => Self::Groups,
            ["openapi", "v3"] => Self::OpenApi,
            ["openapi", "v3", ref root @ ..] => Self::OpenApiOf(root.join("/")),
            ["apis", group] => Self::Group(group.to_owned()),
            ["api", version] => Self::Resources(String::new(), version.to_owned()),
            ["apis", group, version] => Self::Resources(group.to_owned(), version.to_owned()),
            ["api", version, ref rest @ ..] => Self::resource("", version, rest),
            ["apis", group, version, ref rest @ ..] => Self::resource(group, version, rest),
            _ => Self::Unknown,
        }
    }

    fn resource(group: &str, version: &str, rest: &[&str]) -> Self {
        let (form, rest) = match rest {
            ["watch", rest @ ..] => (PathForm::Watch, rest),
            rest => (PathForm::Plain, rest),
        };
        let (namespace, rest) = match rest {
            ["namespaces", "", rest @ ..] if !rest.is_empty() => (None, rest),
            // A namespace's own subresources, and the namespace itself.
            ["namespaces", _] | ["namespaces", _, "status" | "finalize"] => (None, rest),
            ["namespaces", namespace, rest @ ..] => (Some((*namespace).to_owned()), rest),
            rest => (None, rest),
        };
        if rest.iter().any(|segment| ["", ".", ".."].contains(segment)) {
            return Self::Unknown;
        }
        let (resource, name, subresource) = match rest {
            [resource] => (*resource, None, None),
            [resource, name] => (*resource, Some((*name).to_owned()), None),
            [resource, name, rest @ ..] => (*resource, Some((*name).to_owned()), Some(rest.join("/"))),
            [] => return Self::Unknown,
        };
        let gvr = GroupVersionResource::new(group, version, resource);
        Self::Resource(Target { gvr, namespace, name, subresource, form })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn target(path: &str) -> (String, Option<String>, Option<String>, Option<String>) {
        match Route::parse(path) {
            Route::Resource(target) => {
                (target.gvr.to_string(), target.namespace, target.name, target.subresource)
            }
            other => panic!("{path} is {other:?}"),
        }
    }

    fn some(text: &str) -> Option<String> {
        Some(text.to_owned())
    }

    #[test]
    fn resource_paths_parse_like_kube_apiserver() {
        assert_eq!(target("/api/v1/pods"), ("pods@v1".into(), None, None, None));
        assert_eq!(target("/api/v1/namespaces/a/pods/"), ("pods@v1".into(), some("a"), None, None));
        assert_eq!(target("/api/v1/namespaces//pods"), ("pods@v1".into(), None, None, None));
        assert_eq!(target("/api/v1/namespaces/a%2Fpods"), ("pods@v1".into(), some("a"), None, None));
        assert_eq!(target("/api/v1/namespaces/a"), ("namespaces@v1".into(), None, some("a"), None));
        let deployment = target("/apis/apps/v1/namespaces/a/deployments/b/status");
        assert_eq!(deployment, ("deployments.apps@v1".into(), some("a"), some("b"), some("status")));
        assert_eq!(
            target("/api/v1/watch/namespaces/a/pods/b"),
            ("pods@v1".into(), some("a"), some("b"), None)
        );
    }

    #[test]
    fn other_paths_are_discovery_or_unknown() {
        assert_eq!(Route::parse("/apis/"), Route::Groups);
        assert_eq!(Route::parse("/api/v1"), Route::Resources(String::new(), "v1".into()));
        assert_eq!(Route::parse("/api/v1//pods"), Route::Unknown);
        assert_eq!(Route::parse("/api/v1/namespaces/a/../pods"), Route::Unknown);
        assert_eq!(Route::parse("/nope"), Route::Unknown);
    }
}
