//! Wire conversions for a mirror's spec and facts. Selectable fields are sent only for custom resources;
//! every process has its own table for the built-in ones.

use std::sync::Arc;

use bytes::Bytes;
use weir_core::mirror::{BookmarkTemplate, JsonForm, MirrorFacts, MirrorSpec, SplitObject};
use weir_core::object::{ObjectSchema, SchemaError};
use weir_core::selector::{CustomFields, FieldTable};

use crate::error::ProtocolError;
use crate::parts::{mirror, required, text};
use crate::wire;

impl From<&MirrorSpec> for wire::MirrorSpec {
    fn from(spec: &MirrorSpec) -> Self {
        use wire::mirror_spec::Form;
        let MirrorSpec { id, kind, is_namespaced, form, schema } = spec;
        let form = match form {
            JsonForm::BuiltIn => Form::BuiltIn(wire::Nothing {}),
            JsonForm::Custom => {
                let fields = schema.table().fields().iter();
                Form::Custom(wire::CustomForm {
                    json_paths: fields.map(|field| format!(".{}", field.label)).collect(),
                })
            }
        };
        Self {
            mirror: Some(id.into()),
            kind: kind.to_string(),
            is_namespaced: *is_namespaced,
            form: Some(form),
        }
    }
}

impl TryFrom<wire::MirrorSpec> for MirrorSpec {
    type Error = ProtocolError;

    fn try_from(spec: wire::MirrorSpec) -> Result<Self, ProtocolError> {
        use wire::mirror_spec::Form;
        let wire::MirrorSpec { mirror: name, kind, is_namespaced, form } = spec;
        let id = mirror(name)?;
        let (form, custom) = match required(form, "spec.form")? {
            Form::BuiltIn(wire::Nothing {}) => (JsonForm::BuiltIn, None),
            Form::Custom(wire::CustomForm { json_paths }) => {
                (JsonForm::Custom, Some(CustomFields { is_namespaced, json_paths }))
            }
        };
        let table = FieldTable::of(&id.resource, custom.as_ref());
        let schema = ObjectSchema::of(table, id.representation).map_err(|error| match error {
            SchemaError::Paths(_) => ProtocolError::Invalid("spec.json_paths"),
            SchemaError::NoProtobuf => ProtocolError::Invalid("spec.encoding"),
        })?;
        let kind = text(&kind, "spec.kind")?;
        let schema = Arc::new(schema);
        Ok(Self { id, kind, is_namespaced, form, schema })
    }
}

impl From<&MirrorFacts> for wire::MirrorFacts {
    fn from(facts: &MirrorFacts) -> Self {
        let MirrorFacts { list_kind, warnings, has_unknown_list_fields, bookmark } = facts;
        let cut = |SplitObject { head, tail }| Some(wire::SplitObject { head, tail });
        Self {
            list_kind: list_kind.to_string(),
            warnings: warnings.iter().map(ToString::to_string).collect(),
            bookmark: cut(bookmark.plain_parts().clone()),
            end_bookmark: cut(bookmark.end_parts().clone()),
            has_unknown_list_fields: *has_unknown_list_fields,
        }
    }
}

impl TryFrom<wire::MirrorFacts> for MirrorFacts {
    type Error = ProtocolError;

    fn try_from(facts: wire::MirrorFacts) -> Result<Self, ProtocolError> {
        let wire::MirrorFacts { list_kind, warnings, bookmark, end_bookmark, has_unknown_list_fields } =
            facts;
        let plain = split_object(bookmark, "facts.bookmark")?;
        let end = split_object(end_bookmark, "facts.end_bookmark")?;
        Ok(Self {
            list_kind: text(&list_kind, "facts.list_kind")?,
            warnings: warnings.into_iter().map(Arc::from).collect(),
            has_unknown_list_fields,
            bookmark: BookmarkTemplate::from_parts(plain, end),
        })
    }
}

/// Copies both parts of a template, so that they do not pin the message's buffer.
fn split_object(cut: Option<wire::SplitObject>, field: &'static str) -> Result<SplitObject, ProtocolError> {
    let wire::SplitObject { head, tail } = required(cut, field)?;
    if head.is_empty() || tail.is_empty() {
        return Err(ProtocolError::Missing(field));
    }
    Ok(SplitObject { head: Bytes::copy_from_slice(&head), tail: Bytes::copy_from_slice(&tail) })
}
