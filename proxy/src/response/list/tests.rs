//! Tests that protobuf lists and objects match upstream's byte for byte.

use http_body_util::BodyExt;
use weir_core::mirror::{BookmarkTemplate, JsonForm, Representation};
use weir_core::object::ObjectSchema;
use weir_core::protobuf::Message;
use weir_core::selector::FieldTable;
use weir_core::{GroupVersionResource, MirrorId};

use super::*;

const PROTOBUF: ResponseFormat =
    ResponseFormat { representation: Representation::PROTOBUF, is_pretty: false };

fn mirror() -> (MirrorSpec, MirrorFacts) {
    let id: MirrorId =
        GroupVersionResource::new("", "v1", "configmaps").mirrored_as(Representation::PROTOBUF);
    let table = FieldTable::of(&id.resource, None);
    let schema = Arc::new(ObjectSchema::of(table, id.representation).unwrap());
    let spec =
        MirrorSpec { id, kind: "ConfigMap".into(), is_namespaced: true, form: JsonForm::BuiltIn, schema };
    let bookmark = BookmarkTemplate::composed(&spec);
    (
        spec,
        MirrorFacts {
            list_kind: "ConfigMapList".into(),
            warnings: Vec::new(),
            has_unknown_list_fields: false,
            bookmark,
        },
    )
}

fn map(spec: &MirrorSpec, number: usize, size: usize) -> Arc<Object> {
    let metadata =
        Message::default().text(1, &format!("o{number:03}")).text(3, "ns").text(5, "u").text(6, "7");
    let data = Message::default().text(1, "k").text(2, &"x".repeat(size));
    let bytes = Message::default().nested(1, &metadata).nested(2, &data).into_bytes();
    Arc::new(Object::parse(&bytes, &spec.schema).unwrap())
}

async fn read(body: ProxyBody) -> Vec<u8> {
    body.collect().await.unwrap().to_bytes().to_vec()
}

fn meta(continue_token: &str, remaining: Option<usize>, shard: Option<&str>) -> ListMeta {
    let (at, continue_token) = (ResourceVersion::new(10), continue_token.to_owned());
    ListMeta { at, continue_token, remaining, shard: shard.map(str::to_owned) }
}

#[tokio::test]
async fn a_list_declares_its_length_before_its_items() {
    let (spec, facts) = mirror();
    let objects: Vec<_> = (0..70).map(|number| map(&spec, number, number * 40)).collect();
    let items = |message, object: &Arc<Object>| Message::bytes(message, 2, object.bytes());
    let metadata = Message::default().text(1, "").text(2, "10").text(3, "");
    let list = objects.iter().fold(Message::default().nested(1, &metadata), items);
    let expected = list.enveloped(&Message::type_meta("v1", "ConfigMapList"));
    let body = list_of(&spec, &facts, &meta("", None, None), objects.clone());
    assert_eq!(read(body).await, expected);
    let one = Message::type_meta("v1", "ConfigMap");
    let one = [Message::envelope(&one, objects[3].bytes().len()), objects[3].bytes().to_vec()].concat();
    let body = object(&spec, &objects[3], PROTOBUF);
    assert_eq!(read(body).await, [&one[..], b"\x1a\0\"\0"].concat());
}

fn list_of(spec: &MirrorSpec, facts: &MirrorFacts, meta: &ListMeta, objects: Vec<Arc<Object>>) -> ProxyBody {
    ListStream::new(spec, facts, meta, ListItems::Page(objects), PROTOBUF, &ServerClock::default()).body()
}

/// The expected bytes are kube-apiserver's, for a page and for an empty pod list.
#[tokio::test]
async fn list_metadata_is_in_upstreams_field_order() {
    let (spec, facts) = mirror();
    let body = list_of(&spec, &facts, &meta("cbc", Some(7), Some("s")), Vec::new());
    let expected = b"k8s\0\x0a\x13\x0a\x02v1\x12\x0dConfigMapList\x12\x14\x0a\x12\x0a\0\x12\x0210\x1a\x03cbc\x20\x07\x2a\x03\x0a\x01s\x1a\0\"\0";
    assert_eq!(read(body).await, expected);
    let facts = MirrorFacts { list_kind: "PodList".into(), ..facts };
    let body = list_of(
        &spec,
        &facts,
        &ListMeta { at: ResourceVersion::new(395), ..meta("", None, None) },
        Vec::new(),
    );
    assert_eq!(
        read(body).await,
        b"k8s\0\x0a\x0d\x0a\x02v1\x12\x07PodList\x12\x0b\x0a\x09\x0a\0\x12\x03395\x1a\0\x1a\0\"\0"
    );
}

#[tokio::test]
async fn a_body_aborts_if_its_items_differ_from_the_declared_length() {
    let (spec, facts) = mirror();
    for declared_bytes in [1, 3] {
        let objects: Vec<_> = (0..2).map(|number| map(&spec, number, 9)).collect();
        let Envelope { head, tail, .. } = protobuf::envelope(&spec, &facts, &meta("", None, None), Some(0));
        let declared_bytes = Some(declared_bytes * list_item_bytes(&objects[0]));
        let (items, json) = (ListItems::Page(objects), None);
        let mut list_stream = ListStream {
            items,
            segments: None,
            has_sent_items: false,
            head: Some(head),
            tail: Some(tail),
            declared_bytes,
            json,
            output: OutputCounter::default(),
        };
        let end = loop {
            match list_stream.next().await {
                Ok(Some(_)) => {}
                end => break end,
            }
        };
        assert!(matches!(end, Err(ListBodyError::LengthMismatch)), "{end:?}");
    }
}
