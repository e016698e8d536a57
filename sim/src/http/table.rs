//! Tables, with kube-apiserver's columns and simplified cells.
//!
//! Every watch event repeats the columns.

mod printers;

pub(super) use self::printers::Printer;
use crate::json::{Node, object};
use crate::object::Object;

/// The part of its object that a row includes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Included {
    Metadata,
    Object,
}

/// A Table of these rows. With `has_new_column` it is that of a newer release, whose cells stay empty.
pub(super) fn table(printer: Printer, metadata: Node, rows: Vec<Node>, has_new_column: bool) -> Node {
    let names =
        printer.columns().iter().map(|column| column.name).chain(has_new_column.then_some("Last Seen"));
    let columns = names.enumerate().map(|(index, name)| {
        object([
            ("name", Node::from(name)),
            ("type", Node::from("string")),
            ("format", Node::from(if index == 0 { "name" } else { "" })),
            ("description", Node::from("")),
            ("priority", Node::from(u64::from(index >= printer.narrow_columns()))),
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

/// The Table of a get or a watch event, around the row of `item`.
pub(super) fn of_one(printer: Printer, item: &Node, included: Node) -> Node {
    let version = item.text_at(&["metadata", "resourceVersion"]).unwrap_or_default();
    let metadata = object([("resourceVersion", Node::from(version))]);
    table(printer, metadata, vec![row(printer, item, included)], false)
}

/// The row of `item`, with `included` as its object.
pub(super) fn row(printer: Printer, item: &Node, included: Node) -> Node {
    let cells = printer.columns().iter().map(|column| Node::from((column.cell)(item)));
    object([("cells", Node::Array(cells.collect())), ("object", included)])
}

impl Included {
    pub(super) fn of(self, item: &Object) -> Node {
        match self {
            Self::Metadata => item.metadata_only(),
            Self::Object => item.tree(),
        }
    }
}
