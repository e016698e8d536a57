//! The attributes of a read that the local authorizer evaluates.

use weir_core::request_info::{RequestInfo, Verb};
use weir_core::selector::{FieldSelector, LabelSelector};

/// The most text in one read's attributes. Each valid name has at most 253 bytes.
const MAX_BYTES: u16 = 2_048;

/// A get, list or watch of a resource, as the RBAC and Node authorizers see it. Absent attributes are empty.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Attributes {
    pub(super) verb: &'static str,
    /// The other attributes in one allocation, since every round reads those of all open watches.
    text: Box<str>,
    /// The start of each attribute in `text`, and the end of the last.
    bounds: [u16; 6],
}

impl Attributes {
    /// `None` for any other request, a subresource, an invalid selector and overlong names. Those are reviewed.
    pub(super) fn of(info: &RequestInfo) -> Option<Self> {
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
        let mut bounds = [0; 6];
        for (index, text) in texts.iter().enumerate() {
            let end = u16::try_from(usize::from(bounds[index]) + text.len());
            bounds[index + 1] = end.ok().filter(|end| *end <= MAX_BYTES)?;
        }
        Some(Self { verb, text: texts.concat().into(), bounds })
    }

    pub(super) fn group(&self) -> &str {
        self.get(0)
    }

    pub(super) fn resource(&self) -> &str {
        self.get(1)
    }

    pub(super) fn namespace(&self) -> &str {
        self.get(2)
    }

    /// The name in the path, or in a `metadata.name=` selector.
    pub(super) fn name(&self) -> &str {
        self.get(3)
    }

    /// The value of a `spec.nodeName=` selector. A get and a `/watch/` path have none.
    pub(super) fn selected_node(&self) -> &str {
        self.get(4)
    }

    fn get(&self, index: usize) -> &str {
        &self.text[self.bounds[index].into()..self.bounds[index + 1].into()]
    }

    /// The attributes of a GET of `target`, a path with an optional query.
    #[cfg(test)]
    pub(super) fn parse(target: &str) -> Option<Self> {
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
