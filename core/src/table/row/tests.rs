//! Tests that a stored row is sent as upstream would print it at that time.

use std::sync::Arc;

use super::*;
use crate::mirror::{JsonForm, MirrorId};
use crate::object::ObjectSchema;
use crate::selector::FieldTable;
use crate::{GroupVersionResource, ResourceVersion};

/// 2024-03-01T12:00:00Z, when the pod was created.
const CREATED: u64 = 1_709_294_400;
const METADATA: &str = r#"{"name":"web","namespace":"n","uid":"u","resourceVersion":"9","creationTimestamp":"2024-03-01T12:00:00Z","labels":{"app":"web"}}"#;

fn pods() -> MirrorSpec {
    let id = MirrorId::table(&GroupVersionResource::new("", "v1", "pods"));
    let schema = Arc::new(ObjectSchema::of(FieldTable::of(&id.resource, None), id.representation).unwrap());
    MirrorSpec { id, kind: "Table".into(), is_namespaced: true, form: JsonForm::BuiltIn, schema }
}

/// A row with this object. The Status cell imitates the stored form.
fn row(restarts: &str, age: &str, object: &str) -> String {
    let cells =
        format!(r#""web","0/1","\n[5]\n\"metadata\":","{restarts}","{age}","\u003cnone\u003e","n1","","""#);
    format!(
        r#"{{"cells":[{cells}],"conditions":[{{"type":"Completed","status":"True"}}],"object":{object}}}"#
    )
}

fn upstream_row(restarts: &str) -> String {
    let spec = r#"{"containers":[{"name":"c"}],"nodeName":"n\u00261","hostNetwork":true}"#;
    let container = r#"{"restartCount":3,"lastState":{"terminated":{"finishedAt":"2024-03-01T12:01:00Z"}}}"#;
    let status = format!(r#"{{"phase":"Failed","containerStatuses":[{container}]}}"#);
    row(
        restarts,
        "65s",
        &format!(
            r#"{{"kind":"Pod","apiVersion":"v1","metadata":{METADATA},"spec":{spec},"status":{status}}}"#
        ),
    )
}

fn expected_row(restarts: &str, age: &str) -> String {
    row(
        restarts,
        age,
        &format!(r#"{{"kind":"PartialObjectMetadata","apiVersion":"meta.k8s.io/v1","metadata":{METADATA}}}"#),
    )
}

fn stored(row: &str) -> Object {
    Object::parse(&stored_item(&pods(), row.as_bytes()).unwrap(), &pods().schema).unwrap()
}

fn sent(row: &Object, age: u64) -> String {
    let mut head = Vec::new();
    let rest = write_row(row, Duration::from_secs(CREATED + age), &mut head);
    String::from_utf8([&head, &rest[..], b"}"].concat()).unwrap()
}

#[test]
fn age_and_restarts_follow_the_clock() {
    let row = stored(&upstream_row("3 (5s ago)"));
    assert_eq!(sent(&row, 65), expected_row("3 (5s ago)", "65s"));
    assert_eq!(sent(&row, 3_665), expected_row("3 (60m ago)", "61m"));
    assert_eq!(sent(&stored(&upstream_row("3")), 3_665), expected_row("3", "61m"));
}

#[test]
fn the_stored_form_does_not_depend_on_when_or_how_the_row_was_read() {
    let event =
        format!(r#"{{"kind":"Table","columnDefinitions":null,"rows":[{}]}}"#, upstream_row("3 (9h ago)"));
    let from_event = stored_event(&pods(), event.as_bytes()).unwrap();
    assert_eq!(stored(&upstream_row("3 (5s ago)")).bytes()[..], from_event[..]);
}

#[test]
fn a_stored_row_is_an_object_with_its_selectable_fields() {
    let row = stored(&upstream_row("3 (5s ago)"));
    let spec = pods();
    let field = |label| {
        row.field(spec.schema.table().fields().iter().position(|field| field.label == label).unwrap())
    };
    assert_eq!(
        ["spec.nodeName", "spec.hostNetwork", "status.phase", "status.podIP"].map(field),
        ["n&1", "true", "Failed", ""].map(str::as_bytes)
    );
    assert_eq!(row.label("app"), Some("web"));

    let at_a_proxy = Object::parse(row.bytes(), &ObjectSchema::identity()).unwrap();
    let deleted = at_a_proxy.with_rv(ResourceVersion::new(1_000));
    assert_eq!(sent(&deleted, 65), expected_row("3 (5s ago)", "65s").replace(r#""9""#, r#""1000""#));
}

#[test]
fn a_row_that_cannot_be_kept_exact_is_an_error() {
    let good = upstream_row("3 (5s ago)");
    for row in [
        upstream_row("4 (5s ago)"),
        upstream_row("3 (since 5s)"),
        good.replace("finishedAt", "startedAt"),
        good.replace(r#""conditions""#, r#""color""#),
        good.replace(r#""object":"#, "\n\"object\":"),
        good.replace("12:00:00Z", "noon"),
    ] {
        assert!(stored_item(&pods(), row.as_bytes()).is_err(), "{row}");
    }
    assert!(stored_event(&pods(), format!(r#"{{"rows":[{good},{good}]}}"#).as_bytes()).is_err());
}
