//! Decodes protobuf request bodies, which `kubectl create KIND` and client-go's typed clients send.
//!
//! A body with a kind or a value that [`schema`] lacks is rejected with 415, so nothing is silently dropped.

mod schema;

use base64::{Engine, engine::general_purpose::STANDARD};
use weir_core::Status;
use weir_core::protobuf::{Fields, MAGIC, Value};

use self::schema::{FieldType, Schema};
use crate::json::Node;

/// The media type of a protobuf body.
pub(super) const MEDIA_TYPE: &str = "application/vnd.kubernetes.protobuf";

/// How deeply an unknown field is searched for a value. A deeper one counts as set.
const MAX_UNKNOWN_DEPTH: usize = 8;

#[derive(Debug, thiserror::Error)]
enum DecodeError {
    #[error("the request body is not valid protobuf")]
    Malformed,
    #[error(
        "the simulated apiserver cannot decode this object as protobuf; send it as JSON, for example by adding \
         `--dry-run=client -o json | kubectl create -f -` to the command"
    )]
    Unsupported,
}

/// The value of a field on the wire.
#[derive(Clone, Copy)]
enum Wire<'a> {
    Number(u64),
    Bytes(&'a [u8]),
}

/// Decodes a body into the tree that its JSON form would give.
pub(super) fn decode(body: &[u8]) -> Result<Node, Status> {
    envelope(body).map_err(|error| match error {
        DecodeError::Malformed => Status::bad_request(error.to_string()),
        DecodeError::Unsupported => Status::new(415, "UnsupportedMediaType", error.to_string()),
    })
}

/// Decodes the magic prefix and a `runtime.Unknown`: the type in field 1, and the object in field 2.
fn envelope(body: &[u8]) -> Result<Node, DecodeError> {
    let unknown = fields(body.strip_prefix(MAGIC).ok_or(DecodeError::Malformed)?)?;
    let mut tree = message(bytes_of(&unknown, 1), schema::TYPE_META)?;
    let schema = tree.text_at(&["kind"]).and_then(schema::of_kind).ok_or(DecodeError::Unsupported)?;
    tree.merge(&message(bytes_of(&unknown, 2), schema)?);
    Ok(tree)
}

fn message(bytes: &[u8], schema: Schema) -> Result<Node, DecodeError> {
    let mut tree = Node::object();
    for (number, wire) in fields(bytes)? {
        match schema.iter().find(|(known, ..)| *known == number) {
            Some((_, name, field_type)) => set_field(&mut tree, name, *field_type, wire)?,
            None if is_zero(wire, MAX_UNKNOWN_DEPTH) => {}
            None => return Err(DecodeError::Unsupported),
        }
    }
    Ok(tree)
}

/// Go writes empty strings and zeros to protobuf, and omits them from JSON.
fn set_field(tree: &mut Node, name: &str, field_type: FieldType, wire: Wire<'_>) -> Result<(), DecodeError> {
    match (field_type, wire) {
        (FieldType::Text, Wire::Bytes([])) | (FieldType::Integer, Wire::Number(0)) => {}
        (FieldType::Repeated(element), _) => {
            let element = value(*element, wire)?;
            match tree.entry(name) {
                Node::Array(elements) => elements.push(element),
                other => *other = Node::Array(vec![element]),
            }
        }
        (FieldType::Map(element), Wire::Bytes(entry)) => {
            let entry = fields(entry)?;
            let element = value(*element, Wire::Bytes(bytes_of(&entry, 2)))?;
            tree.entry(name).set(text(bytes_of(&entry, 1))?, element);
        }
        _ => tree.set(name, value(field_type, wire)?),
    }
    Ok(())
}

fn value(field_type: FieldType, wire: Wire<'_>) -> Result<Node, DecodeError> {
    Ok(match (field_type, wire) {
        (FieldType::Text, Wire::Bytes(bytes)) => Node::from(text(bytes)?),
        (FieldType::Binary, Wire::Bytes(bytes)) => Node::from(STANDARD.encode(bytes)),
        (FieldType::Integer | FieldType::OptionalInteger, Wire::Number(number)) => {
            Node::Number(number.cast_signed().into())
        }
        (FieldType::OptionalBool, Wire::Number(number)) => Node::Bool(number != 0),
        (FieldType::Message(schema), Wire::Bytes(bytes)) => message(bytes, schema)?,
        (FieldType::IntOrString, Wire::Bytes(bytes)) => {
            let mut both = message(bytes, schema::INT_OR_STRING)?;
            both.remove("strVal").or_else(|| both.remove("intVal")).unwrap_or_else(|| Node::from(0_u64))
        }
        _ => return Err(DecodeError::Malformed),
    })
}

/// Whether a field holds Go's zero value: 0, an empty string, or a message of such fields.
fn is_zero(wire: Wire<'_>, depth: usize) -> bool {
    match wire {
        Wire::Number(number) => number == 0,
        Wire::Bytes(bytes) => {
            depth > 0
                && fields(bytes).is_ok_and(|all| all.iter().all(|(_, inner)| is_zero(*inner, depth - 1)))
        }
    }
}

fn fields(bytes: &[u8]) -> Result<Vec<(u32, Wire<'_>)>, DecodeError> {
    let mut all = Vec::new();
    for field in Fields::new(bytes).map_err(|_| DecodeError::Malformed)? {
        let field = field.map_err(|_| DecodeError::Malformed)?;
        let wire = match field.value {
            Value::Varint(number) => Wire::Number(number),
            Value::Bytes(span) => Wire::Bytes(span.of(bytes)),
            Value::Fixed => return Err(DecodeError::Unsupported),
        };
        all.push((field.number, wire));
    }
    Ok(all)
}

/// The bytes of the field with this number; empty if there is none.
fn bytes_of<'a>(fields: &[(u32, Wire<'a>)], number: u32) -> &'a [u8] {
    match fields.iter().rfind(|(own, _)| *own == number) {
        Some(&(_, Wire::Bytes(bytes))) => bytes,
        _ => &[],
    }
}

fn text(bytes: &[u8]) -> Result<&str, DecodeError> {
    std::str::from_utf8(bytes).map_err(|_| DecodeError::Malformed)
}

#[cfg(test)]
mod tests {
    use weir_core::protobuf::Message;

    use super::*;

    fn body(kind: &str, object: &Message) -> Vec<u8> {
        object.enveloped(&Message::type_meta("v1", kind))
    }

    /// Metadata as Go writes it, with its unset fields.
    fn named(name: &str) -> Message {
        let metadata = Message::default().text(1, name).text(2, "").text(4, "").number(7, 0).bytes(8, &[]);
        Message::default().nested(1, &metadata)
    }

    fn config_map() -> Vec<u8> {
        let text = Message::default().text(1, "empty").text(2, "");
        let binary = Message::default().text(1, "blob").bytes(2, &[0xff, 0]);
        body("ConfigMap", &named("x").nested(2, &text).nested(3, &binary).number(4, 0))
    }

    #[test]
    fn a_config_map_decodes_to_its_json_form() {
        let expected = r#"{"apiVersion":"v1","kind":"ConfigMap","metadata":{"name":"x"},"data":{"empty":""},"binaryData":{"blob":"/wA="},"immutable":false}"#;
        assert_eq!(decode(&config_map()).unwrap().to_text(), expected);
    }

    #[test]
    fn repeated_fields_keep_their_order_and_empty_elements() {
        let rule = Message::default().text(1, "list").text(1, "get").text(2, "");
        let role = decode(&body("Role", &named("x").nested(2, &rule))).unwrap();
        assert_eq!(role.get("rules").unwrap().to_text(), r#"[{"verbs":["list","get"],"apiGroups":[""]}]"#);
    }

    #[test]
    fn an_unknown_kind_or_value_is_rejected_and_an_unknown_zero_is_not() {
        let with = |number| body("ConfigMap", &named("x").nested(99, &Message::default().number(1, number)));
        assert!(decode(&with(0)).is_ok());
        for unsupported in [with(1), body("Node", &named("x"))] {
            let status = decode(&unsupported).unwrap_err();
            assert!(status.code == 415 && status.message.contains("-o json"), "{status:?}");
        }
    }

    #[test]
    fn a_malformed_body_is_a_bad_request() {
        let whole = config_map();
        let wrong_type = body("ConfigMap", &named("x").number(2, 7));
        let not_utf8 = body("Secret", &named("x").bytes(3, &[0xff]));
        for malformed in [&b"{}"[..], &whole[..whole.len() - 10], &wrong_type, &not_utf8] {
            assert_eq!(decode(malformed).unwrap_err().code, 400, "{malformed:?}");
        }
    }
}
