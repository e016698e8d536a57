//! The attributes of a read in one allocation, since every round reads those of all open watches.

use weir_core::request_info::{RequestInfo, Verb};
use weir_core::selector::{FieldSelector, LabelSelector};

use crate::auth::review::{ResourceAttributes, texts};

/// The most text that the local authorizer evaluates. Each valid name has at most 253 bytes.
const MAX_BYTES: usize = 2_048;

/// The texts of [`ResourceAttributes`], and then the selected node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::auth) struct StoredAttributes {
    text: Box<str>,
    /// The start of each attribute in `text`, and the end of the last. A URL has at most 64 KiB.
    bounds: [u32; 11],
}

/// A get, list or watch of a resource, as the RBAC and Node authorizers see it. Absent attributes are empty.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::auth) struct Attributes {
    pub(in crate::auth) verb: &'static str,
    stored: StoredAttributes,
}

/// The attributes of an open watch.
#[derive(Debug)]
pub(in crate::auth) enum WatchAttributes {
    Reviewed(StoredAttributes),
    /// The local authorizer may decide.
    Local(Attributes),
}

impl StoredAttributes {
    fn new(info: &RequestInfo, selected_node: &str) -> Self {
        let mut all = [selected_node; 10];
        all[..9].copy_from_slice(&texts(info));
        let mut bounds = [0; 11];
        for (index, text) in all.iter().enumerate() {
            bounds[index + 1] = bounds[index] + text.len() as u32;
        }
        Self { text: all.concat().into(), bounds }
    }

    fn get(&self, index: usize) -> &str {
        &self.text[self.bounds[index] as usize..self.bounds[index + 1] as usize]
    }
}

impl WatchAttributes {
    pub(in crate::auth) fn of(info: &RequestInfo) -> Self {
        Self::Reviewed(StoredAttributes::new(info, ""))
    }

    pub(in crate::auth) fn local(&self) -> Option<&Attributes> {
        if let Self::Local(read) = self { Some(read) } else { None }
    }

    pub(in crate::auth) fn get(&self) -> ResourceAttributes<'_> {
        let (Self::Reviewed(stored) | Self::Local(Attributes { stored, .. })) = self;
        ResourceAttributes::from_texts(std::array::from_fn(|index| stored.get(index)))
    }

    pub(in crate::auth) fn namespace(&self) -> &str {
        self.get().namespace
    }
}

impl Attributes {
    /// `None` for any other request, a subresource, an invalid selector and overlong names. Those are reviewed.
    pub(in crate::auth) fn of(info: &RequestInfo) -> Option<Self> {
        let verb = match info.verb {
            Verb::Get => "get",
            Verb::List => "list",
            Verb::Watch => "watch",
            _ => return None,
        };
        if !info.is_resource_request || !info.subresource.is_empty() {
            return None;
        }
        LabelSelector::parse(info.label_selector.as_deref().unwrap_or_default()).ok()?;
        let fields = FieldSelector::parse(info.field_selector.as_deref().unwrap_or_default()).ok()?;
        let selected_node = fields.exact("spec.nodeName").unwrap_or_default();
        let texts = [&*info.group, &*info.resource, &*info.namespace, &*info.name, selected_node];
        let bytes: usize = texts.map(str::len).iter().sum();
        (bytes <= MAX_BYTES).then(|| Self { verb, stored: StoredAttributes::new(info, selected_node) })
    }

    pub(in crate::auth) fn group(&self) -> &str {
        self.stored.get(2)
    }

    pub(in crate::auth) fn resource(&self) -> &str {
        self.stored.get(4)
    }

    pub(in crate::auth) fn namespace(&self) -> &str {
        self.stored.get(0)
    }

    /// The name in the path, or in a `metadata.name=` selector.
    pub(in crate::auth) fn name(&self) -> &str {
        self.stored.get(6)
    }

    /// The value of a `spec.nodeName=` selector. A get and a `/watch/` path have none.
    pub(in crate::auth) fn selected_node(&self) -> &str {
        self.stored.get(9)
    }

    /// The attributes of a GET of `target`, a path with an optional query.
    #[cfg(test)]
    pub(in crate::auth) fn parse(target: &str) -> Option<Self> {
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        Self::of(&RequestInfo::parse("GET", path, &weir_core::query::Query::parse(query)).unwrap())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn subresources_other_paths_invalid_selectors_and_overlong_names_have_no_attributes() {
        assert!(Attributes::parse("/api/v1/pods?labelSelector=a&fieldSelector=b%3Dc").is_some());
        for target in [
            "/api/v1/namespaces/harbor/pods/crane/log",
            "/api/v1/proxy/nodes/n1",
            "/healthz",
            "/api/v1/pods?labelSelector=a+in",
            "/api/v1/pods?fieldSelector=a",
            &format!("/api/v1/{}", "x".repeat(2_049)),
        ] {
            assert_eq!(Attributes::parse(target), None, "{target}");
        }
    }
}
