//! What is read out of every object of one mirror.

use super::message::{self, NumberPaths};
use super::scan::{self, FieldPathError, FieldPaths, ScanError, Scanned};
use crate::mirror::{Extent, Format, MirrorEncoding};
use crate::selector::FieldTable;

/// What is read out of every object of one mirror, and in which encoding it stands there.
#[derive(Clone, Debug)]
pub struct ObjectSchema {
    table: FieldTable,
    paths: Paths,
}

/// Why there is no schema.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SchemaError {
    /// Too many or too deep fields.
    #[error(transparent)]
    Paths(#[from] FieldPathError),
    /// Upstream has no such objects.
    #[error("no protobuf of custom resources")]
    NoProtobuf,
}

/// Where the selectable fields stand.
#[derive(Clone, Debug)]
enum Paths {
    Json(FieldPaths),
    Protobuf(NumberPaths),
    /// Nowhere, in either.
    None,
    /// Nowhere; and JSON is read only until it is known which object it is.
    Identity,
}

// === impl ObjectSchema ===

impl ObjectSchema {
    /// The schema of the JSON of a resource with these selectable fields.
    pub fn new(table: FieldTable) -> Result<Self, FieldPathError> {
        let paths: Vec<&[String]> = table.fields().iter().map(|field| field.path.as_slice()).collect();
        Ok(Self { paths: Paths::Json(FieldPaths::new(&paths)?), table })
    }

    /// The schema of a mirror in this encoding. One of metadata has labels for all fields and values for none.
    pub fn of(table: FieldTable, encoding: MirrorEncoding) -> Result<Self, SchemaError> {
        match encoding {
            MirrorEncoding { extent: Extent::Metadata, .. } => Ok(Self { paths: Paths::None, table }),
            MirrorEncoding { format: Format::Json, .. } => Ok(Self::new(table)?),
            MirrorEncoding { format: Format::Protobuf, .. } => {
                let paths = NumberPaths::of(&table).ok_or(SchemaError::NoProtobuf)?;
                Ok(Self { paths: Paths::Protobuf(paths), table })
            }
        }
    }

    /// Reads nothing but metadata, in whichever encoding: enough for whoever only hands objects on.
    pub fn bare() -> Self {
        Self { table: FieldTable::bare(), paths: Paths::None }
    }

    /// Reads key, uid and resourceVersion of what a shard node has checked and selected. Such objects cannot be matched: they
    /// may seem to have no labels.
    pub fn identity() -> Self {
        Self { table: FieldTable::bare(), paths: Paths::Identity }
    }

    /// The selectable fields.
    pub fn table(&self) -> &FieldTable {
        &self.table
    }

    /// Finds in one object, as upstream sent it, what matching needs.
    pub fn scan<'a>(&self, raw: &'a [u8]) -> Result<Scanned<'a>, ScanError> {
        match &self.paths {
            Paths::Json(paths) => scan::scan(raw, paths),
            Paths::Protobuf(paths) => message::scan(raw, paths),
            // No message begins with the end of a group, which a brace is there.
            Paths::None if raw.first() == Some(&b'{') => scan::scan(raw, &FieldPaths::default()),
            Paths::Identity if raw.first() == Some(&b'{') => scan::identify(raw),
            Paths::None | Paths::Identity => message::scan(raw, &NumberPaths::default()),
        }
    }
}
