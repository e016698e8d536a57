//! Tables of pods, with kube-apiserver's columns and simplified cells.
//!
//! Every watch event repeats the columns.

use crate::clock::wall_time;
use crate::json::{Node, object};
use crate::object::Object;

/// The columns, of which `kubectl get` shows the first [`NARROW_COLUMNS`].
const COLUMNS: [&str; 9] =
    ["Name", "Ready", "Status", "Restarts", "Age", "IP", "Node", "Nominated Node", "Readiness Gates"];
const NARROW_COLUMNS: usize = 5;

/// The part of its object that a row includes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Included {
    Metadata,
    Object,
}

/// A Table of these rows. With `has_new_column` it is that of a newer release, whose cells stay empty.
pub(super) fn table(metadata: Node, rows: Vec<Node>, has_new_column: bool) -> Node {
    let names = COLUMNS.into_iter().chain(has_new_column.then_some("Last Seen"));
    let columns = names.enumerate().map(|(index, name)| {
        object([
            ("name", Node::from(name)),
            ("type", Node::from("string")),
            ("format", Node::from(if index == 0 { "name" } else { "" })),
            ("description", Node::from("")),
            ("priority", Node::from(u64::from(index >= NARROW_COLUMNS))),
        ])
    });
    object([
        ("kind", Node::from("Table")),
        ("apiVersion", Node::from("meta.k8s.io/v1")),
        ("metadata", metadata),
        ("columnDefinitions", Node::Array(columns.collect())),
        ("rows", Node::Array(rows)),
    ])
}

/// The Table of a get or a watch event, around the row of `pod`.
pub(super) fn of_one(pod: &Node, included: Node) -> Node {
    let version = pod.text_at(&["metadata", "resourceVersion"]).unwrap_or_default();
    table(object([("resourceVersion", Node::from(version))]), vec![row(pod, included)], false)
}

/// The row of `pod`, with `included` as its object.
pub(super) fn row(pod: &Node, included: Node) -> Node {
    let text = |path: &[&str]| pod.text_at(path).unwrap_or("<none>").to_owned();
    let elements = |path: &[&str]| pod.at(path).map_or_default(Node::elements);
    let statuses = elements(&["status", "containerStatuses"]);
    let ready = statuses.iter().filter(|status| status.get("ready") == Some(&Node::Bool(true))).count();
    let restarts = statuses.iter().filter_map(|status| match status.get("restartCount")? {
        Node::Number(count) => count.as_u64(),
        _ => None,
    });
    let created = pod.text_at(&["metadata", "creationTimestamp"]);
    let age = created.and_then(|created| weir_core::age(created, wall_time()));
    let cells = [
        text(&["metadata", "name"]),
        format!("{ready}/{}", elements(&["spec", "containers"]).len()),
        text(&["status", "phase"]),
        restarts.fold(0, u64::saturating_add).to_string(),
        age.unwrap_or_else(|| "<unknown>".to_owned()),
        text(&["status", "podIP"]),
        text(&["spec", "nodeName"]),
        text(&["status", "nominatedNodeName"]),
        "<none>".to_owned(),
    ];
    object([("cells", Node::Array(cells.map(Node::from).into())), ("object", included)])
}

impl Included {
    pub(super) fn of(self, pod: &Object) -> Node {
        match self {
            Self::Metadata => pod.metadata_only(),
            Self::Object => pod.tree(),
        }
    }
}
