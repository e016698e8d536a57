//! The parts of a Table other than the objects' rows: its column definitions and the row of a bookmark.
//!
//! A mirror keeps both in its bookmark template, as `{"columnDefinitions":[…],"rows":[…]}`. That is a
//! bookmark's Table without the leading fields, so it contains the resourceVersion only once.

use bytes::Bytes;
use serde::Deserialize;
use serde_json::value::RawValue;

use super::columns::known_columns;
use crate::mirror::{BookmarkTemplate, Format, MirrorFacts, MirrorId};

const COLUMNS_KEY: &str = r#"{"columnDefinitions":"#;
/// Cannot occur within the column definitions, whose strings have their quotes escaped.
const ROWS_KEY: &str = r#","rows":"#;

/// The rows of a bookmark, for an upstream that does not support `sendInitialEvents` and so has shown none.
const COMPOSED_ROWS: &str = concat!(
    r#"[{"cells":[],"object":{"kind":"PartialObjectMetadata","apiVersion":"meta.k8s.io/v1","#,
    r#""metadata":{"resourceVersion":"0","annotations":{"k8s.io/initial-events-end":"true"}}}}]"#
);

/// Upstream's response to a list that matches no object.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct EmptyTable {
    column_definitions: Option<Box<RawValue>>,
}

#[derive(Deserialize)]
struct Column {
    name: String,
}

#[derive(Deserialize)]
struct Bookmark<'a> {
    #[serde(borrow)]
    rows: &'a RawValue,
}

impl EmptyTable {
    /// Whether the columns are exactly those that weir knows for the resource. If not, no row may be served.
    pub fn has_known_columns(&self, id: &MirrorId) -> bool {
        let columns: Vec<Column> = serde_json::from_str(self.columns()).unwrap_or_default();
        let names = columns.iter().map(|column| column.name.as_str());
        known_columns(&id.resource).is_some_and(|known| names.eq(known.iter().copied()))
    }

    /// The bookmark template of the mirror, from the object of upstream's initial-events-end bookmark.
    pub fn bookmark_template(&self, end_bookmark: Option<&[u8]>) -> Option<BookmarkTemplate> {
        let template = |rows: &str| {
            let object = format!("{COLUMNS_KEY}{}{ROWS_KEY}{rows}}}", self.columns());
            BookmarkTemplate::of_end_bookmark(object.as_bytes(), Format::Json)
        };
        let bookmark = end_bookmark.and_then(|object| serde_json::from_slice::<Bookmark<'_>>(object).ok());
        bookmark.and_then(|bookmark| template(bookmark.rows.get())).or_else(|| template(COMPOSED_ROWS))
    }

    fn columns(&self) -> &str {
        self.column_definitions.as_deref().map_or("null", RawValue::get)
    }
}

/// The JSON value of `columnDefinitions` in a Table mirror.
pub fn column_definitions(facts: &MirrorFacts) -> Bytes {
    let head = &facts.bookmark.plain_parts().head;
    match rows_key(head).filter(|end| *end >= COLUMNS_KEY.len()) {
        Some(end) => head.slice(COLUMNS_KEY.len()..end),
        None => Bytes::from_static(b"null"),
    }
}

/// The JSON value of `rows` in an object from the bookmark template of a Table mirror.
pub fn rows_of_bookmark(object: &[u8]) -> &[u8] {
    let rows = rows_key(object).and_then(|start| object[start + ROWS_KEY.len()..].strip_suffix(b"}"));
    rows.unwrap_or(b"[]")
}

fn rows_key(object: &[u8]) -> Option<usize> {
    memchr::memmem::find(object, ROWS_KEY.as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{GroupVersionResource, ResourceVersion};

    fn table(names: &[&str]) -> EmptyTable {
        let columns =
            names.iter().map(|name| serde_json::json!({"name": name, "description": r#","rows":"#}));
        let table = serde_json::json!({"columnDefinitions": columns.collect::<Vec<_>>(), "rows": []});
        serde_json::from_str(&table.to_string()).unwrap()
    }

    #[test]
    fn only_the_known_columns_in_their_order_are_accepted() {
        let id = MirrorId::table(&GroupVersionResource::new("", "v1", "configmaps"));
        assert!(table(&["Name", "Data", "Age"]).has_known_columns(&id));
        for other in
            [&["Name", "Age", "Data"][..], &["Name", "Data"], &["Name", "Data", "Age", "Last Used"], &[]]
        {
            assert!(!table(other).has_known_columns(&id), "{other:?}");
        }
        assert!(!serde_json::from_str::<EmptyTable>(r#"{"items":[]}"#).unwrap().has_known_columns(&id));
    }

    #[test]
    fn the_template_holds_the_columns_and_the_row_of_a_bookmark() {
        let table = table(&["Name"]);
        let upstreams = br#"{"kind":"Table","metadata":{"resourceVersion":"5"},"columnDefinitions":null,"rows":[{"cells":[""],"object":{"metadata":{"resourceVersion":"5","annotations":{"k8s.io/initial-events-end":"true"}}}}]}"#;
        let captured = r#"[{"cells":[""],"object":{"metadata":{"resourceVersion":"7"}}}]"#;
        let composed = r#"[{"cells":[],"object":{"kind":"PartialObjectMetadata","apiVersion":"meta.k8s.io/v1","metadata":{"resourceVersion":"7"}}}]"#;
        for (end_bookmark, rows) in [(Some(&upstreams[..]), captured), (None, composed)] {
            let bookmark = table.bookmark_template(end_bookmark).unwrap();
            assert_eq!(rows_of_bookmark(&bookmark.plain(ResourceVersion::new(7))), rows.as_bytes());
            let facts = MirrorFacts {
                list_kind: "Table".into(),
                warnings: Vec::new(),
                has_unknown_list_fields: false,
                bookmark,
            };
            assert_eq!(column_definitions(&facts), table.columns());
        }
    }
}
