//! The builder for the path and query of the requests that weir composes.
//!
//! Object names are not limited to DNS labels: RBAC objects and PodDisruptionBudgets may be called `dev+ci`
//! or `cn=dev,ou=groups`. Every segment and value is escaped here, so no caller formats one into a URL.

use std::fmt::{self, Display};

use crate::query::escape;
use crate::resource::GroupVersionResource;
use crate::resource_version::ResourceVersion;
use crate::selector::FieldSelector;

/// A name and namespace that no object should have. One that did would only make a request for it more expensive.
pub const UNUSED_NAME: &str = "weir-asks-for-nobody";

/// The path and query of a request to the apiserver. Parameters keep the order in which they were added.
///
/// ```
/// use weir_core::{GroupVersionResource, RequestTarget};
///
/// let roles = GroupVersionResource::new("rbac.authorization.k8s.io", "v1", "roles");
/// let target = RequestTarget::collection(&roles, None).with_name_selector("dev+ci");
/// assert_eq!(
///     target.to_string(),
///     "/apis/rbac.authorization.k8s.io/v1/roles?fieldSelector=metadata.name%3Ddev%2Bci"
/// );
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use]
pub struct RequestTarget {
    path: String,
    /// Empty, or begins with `?`.
    query: String,
}

impl RequestTarget {
    /// Starts from a path that is already escaped: a literal, or the path of a client's request.
    pub fn from_escaped_path(path: &str) -> Self {
        Self { path: path.to_owned(), query: String::new() }
    }

    /// The discovery document of a named API group.
    pub fn group(group: &str) -> Self {
        Self::from_escaped_path("/apis").with_segment(group)
    }

    /// The discovery document of the group and version of a resource.
    pub fn group_version(resource: &GroupVersionResource) -> Self {
        let group = match &*resource.group {
            "" => Self::from_escaped_path("/api"),
            group => Self::group(group),
        };
        group.with_segment(&resource.version)
    }

    /// A collection in one namespace, or in all of them.
    pub fn collection(resource: &GroupVersionResource, namespace: Option<&str>) -> Self {
        let mut target = Self::group_version(resource);
        if let Some(namespace) = namespace {
            target = target.with_segment("namespaces").with_segment(namespace);
        }
        target.with_segment(&resource.resource)
    }

    /// Appends one path segment, such as an object's name.
    pub fn with_segment(mut self, segment: &str) -> Self {
        self.path.push('/');
        self.path.push_str(&escape(segment));
        self
    }

    /// Appends a query parameter.
    pub fn with_param(mut self, name: &str, value: impl Display) -> Self {
        self.query.push(if self.query.is_empty() { '?' } else { '&' });
        self.query.push_str(&escape(name));
        self.query.push('=');
        self.query.push_str(&escape(&value.to_string()));
        self
    }

    /// Appends a query parameter if it has a value.
    pub fn with_optional_param(self, name: &str, value: Option<impl Display>) -> Self {
        match value {
            Some(value) => self.with_param(name, value),
            None => self,
        }
    }

    /// Selects by `metadata.name`. The name is escaped for the field selector, and the selector for the URL.
    pub fn with_name_selector(self, name: &str) -> Self {
        self.with_param("fieldSelector", FieldSelector::equals("metadata.name", name))
    }

    /// Lists at exactly this revision.
    pub fn with_exact_revision(self, revision: ResourceVersion) -> Self {
        self.with_param("resourceVersion", revision).with_param("resourceVersionMatch", "Exact")
    }
}

impl Display for RequestTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.path, self.query)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::query::Query;

    fn config_maps() -> GroupVersionResource {
        GroupVersionResource::new("", "v1", "configmaps")
    }

    #[test]
    fn segments_and_parameters_are_escaped() {
        let target = RequestTarget::collection(&config_maps(), Some("a/secrets?x"))
            .with_param("continue", "a+b=&c")
            .with_optional_param("limit", None::<usize>)
            .with_segment("hello world#")
            .with_exact_revision(ResourceVersion::new(7));
        assert_eq!(
            target.to_string(),
            "/api/v1/namespaces/a%2Fsecrets%3Fx/configmaps/hello%20world%23\
             ?continue=a%2Bb%3D%26c&resourceVersion=7&resourceVersionMatch=Exact"
        );
    }

    proptest! {
        #[test]
        fn the_apiserver_decodes_the_name_that_was_selected(name in "[a-z ,=!+&#?;%\\\\é]{1,12}|\\PC{1,12}") {
            let target = RequestTarget::collection(&config_maps(), None).with_name_selector(&name).to_string();
            prop_assert!(target.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'#'), "{}", target);
            let query = Query::parse(target.split_once('?').unwrap().1);
            prop_assert_eq!(query.pairs().count(), 1);
            let selector = FieldSelector::parse(query.get("fieldSelector").unwrap()).unwrap();
            prop_assert_eq!(selector, FieldSelector::equals("metadata.name", &name));
        }
    }
}
