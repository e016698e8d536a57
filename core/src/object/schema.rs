//! Chooses the scanner and the fields to extract for a mirror's objects.

use super::message::{self, NumberPaths};
use crate::representation::{Format, Representation};
use crate::scan::{self, FieldPathError, FieldPaths, ScanError, ScannedObject, Text};
use crate::selector::FieldTable;

/// The fields to extract from each object of a mirror, and their paths in the mirror's encoding.
#[derive(Clone, Debug)]
pub struct ObjectSchema {
    table: FieldTable,
    paths: Paths,
}

/// An error from [`ObjectSchema::of`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SchemaError {
    /// The selectable fields are too many or too deeply nested.
    #[error(transparent)]
    Paths(#[from] FieldPathError),
    /// Upstream does not serve the mirror's encoding: protobuf for a custom resource, whose fields have no
    /// numbers, or a Table with the columns that weir knows.
    #[error("upstream does not serve this encoding, or its Table has unknown columns")]
    NoProtobuf,
}

/// The paths of the selectable fields.
#[derive(Clone, Debug)]
enum Paths {
    Json(FieldPaths),
    Protobuf(NumberPaths),
    /// No selectable fields. Objects may be in either format.
    None,
    /// Like `None`, but without labels. A JSON scan stops once the object is identified.
    Identity,
}

impl ObjectSchema {
    /// A schema for JSON objects with these selectable fields.
    pub fn new(table: FieldTable) -> Result<Self, FieldPathError> {
        let paths: Vec<&[String]> = table.fields().iter().map(|field| field.path.as_slice()).collect();
        Ok(Self { paths: Paths::Json(FieldPaths::new(&paths)?), table })
    }

    /// A schema for a mirror. A metadata-only schema knows all field labels but extracts no field values,
    /// whereas the rows of a Table are stored with theirs.
    pub fn of(table: FieldTable, representation: Representation) -> Result<Self, SchemaError> {
        match representation {
            Representation::Metadata(_) => Ok(Self { paths: Paths::None, table }),
            Representation::Objects(Format::Json) | Representation::Table => Ok(Self::new(table)?),
            Representation::Objects(Format::Protobuf) => {
                let paths = NumberPaths::of(&table).ok_or(SchemaError::NoProtobuf)?;
                Ok(Self { paths: Paths::Protobuf(paths), table })
            }
        }
    }

    /// A schema that extracts only metadata, from either format. It suffices for forwarding objects.
    pub fn bare() -> Self {
        Self { table: FieldTable::bare(), paths: Paths::None }
    }

    /// A schema that extracts only the key, UID and resourceVersion. JSON must have been validated already, as
    /// by a shard node. Do not match selectors against these objects: their labels may be missing.
    pub fn identity() -> Self {
        Self { table: FieldTable::bare(), paths: Paths::Identity }
    }

    /// The selectable fields.
    pub fn table(&self) -> &FieldTable {
        &self.table
    }

    /// Scans one object as upstream sent it.
    pub fn scan<'a>(&self, raw: &'a [u8]) -> Result<ScannedObject<'a>, ScanError> {
        let mut scanned = self.scan_paths(raw)?;
        if let Some((field, other)) = self.table.fallback
            && scanned.fields.get(field).is_some_and(|text| text.as_ref().is_none_or(Text::is_empty))
        {
            scanned.fields[field] = scanned.fields[other].clone();
        }
        Ok(scanned)
    }

    fn scan_paths<'a>(&self, raw: &'a [u8]) -> Result<ScannedObject<'a>, ScanError> {
        match &self.paths {
            Paths::Json(paths) => scan::scan(raw, paths),
            Paths::Protobuf(paths) => message::scan(raw, paths),
            // No protobuf object starts with `{`, which would be a group tag.
            Paths::None if raw.first() == Some(&b'{') => scan::scan(raw, &FieldPaths::default()),
            Paths::Identity if raw.first() == Some(&b'{') => scan::identify(raw),
            Paths::None => message::scan(raw, &NumberPaths::default()),
            Paths::Identity => message::identify(raw),
        }
    }
}
