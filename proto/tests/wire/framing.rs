//! The framing of the `Snapshots` service: the released bytes, with no copies of large objects.

use std::sync::Arc;

use bytes::{Buf, Bytes};
use prost::Message;
use weir_core::Object;
use weir_core::message::SnapshotChunk;
use weir_core::object::ObjectSchema;
use weir_proto::framing::MessageBuffer;
use weir_proto::read::ListResponse;
use weir_proto::{ProtocolError, wire};

use crate::golden::{golden_files, kind};

fn with_prefix(message: &[u8]) -> Vec<u8> {
    [&[0][..], &(message.len() as u32).to_be_bytes()[..], message].concat()
}

fn encoded(response: &ListResponse) -> Bytes {
    let mut message = response.encode_shared();
    message.copy_to_bytes(message.remaining())
}

/// Objects on both sides of the size at which they are shared, with lengths and revisions of several widths.
fn chunk() -> SnapshotChunk {
    let object = |padding: usize| {
        let text = "x".repeat(padding);
        let json = format!(
            r#"{{"metadata":{{"name":"n{padding}","uid":"u","resourceVersion":"{padding}"}},"data":"{text}"}}"#
        );
        Arc::new(Object::parse(json.as_bytes(), &ObjectSchema::bare()).unwrap())
    };
    SnapshotChunk { objects: [0, 2_000, 100, 900, 20_000, 3_000].map(object).into(), next: None }
}

#[test]
fn shared_encoding_has_the_golden_bytes() {
    let answers: Vec<_> =
        golden_files().into_iter().filter(|(name, _)| kind(name) == "ListResponse").collect();
    assert!(answers.len() >= 6);
    for (name, bytes) in answers {
        let answer = wire::ListResponse::decode(bytes.as_slice()).unwrap();
        let response = ListResponse::read_shared(answer, &ObjectSchema::identity()).unwrap();
        assert_eq!(encoded(&response), with_prefix(&bytes), "{name}");
    }
}

#[test]
fn shared_encoding_equals_that_of_prost() {
    let SnapshotChunk { objects, .. } = chunk();
    for count in 0..=objects.len() {
        for next in [None, Some(objects[0].key().clone())] {
            let response = ListResponse::Chunk(SnapshotChunk { objects: objects[..count].to_vec(), next });
            let expected = with_prefix(&wire::ListResponse::from(&response).encode_to_vec());
            assert!(encoded(&response) == expected, "{count} objects");
        }
    }
}

#[test]
fn large_objects_pass_from_encoder_to_decoder_without_a_copy() {
    let sent = chunk();
    let mut message = ListResponse::Chunk(sent.clone()).encode_shared();
    let mut buffer = MessageBuffer::new(usize::MAX);
    while message.has_remaining() {
        buffer.push(message.copy_to_bytes(message.chunk().len()));
    }
    let response = ListResponse::read_shared(buffer.pop().unwrap().unwrap(), &ObjectSchema::identity());
    let ListResponse::Chunk(received) = response.unwrap() else { panic!("no chunk") };
    let is_shared =
        |index: usize| sent.objects[index].bytes().as_ptr() == received.objects[index].bytes().as_ptr();
    assert_eq!([0, 1, 2, 3, 4, 5].map(is_shared), [false, true, false, false, true, true]);
}

#[test]
fn messages_are_found_however_the_data_is_split() {
    let response = ListResponse::Chunk(chunk());
    let expected = wire::ListResponse::from(&response);
    let data = encoded(&response).repeat(2);
    for size in [1, 3, 5, 1_000, data.len() / 2, data.len()] {
        let mut buffer = MessageBuffer::new(expected.encoded_len());
        let mut found = 0;
        for part in data.chunks(size) {
            buffer.push(Bytes::copy_from_slice(part));
            assert!(!buffer.is_empty());
            while let Some(message) = buffer.pop::<wire::ListResponse>().unwrap() {
                assert!(message == expected, "parts of {size} bytes");
                found += 1;
            }
        }
        assert!(found == 2 && buffer.is_empty(), "parts of {size} bytes");
    }
}

#[test]
fn compressed_oversized_and_undecodable_messages_are_rejected() {
    let pop = |data: &'static [u8]| {
        let mut buffer = MessageBuffer::new(100);
        buffer.push(Bytes::from_static(data));
        buffer.pop::<wire::ListResponse>()
    };
    assert_eq!(pop(&[1, 0, 0, 0, 0]), Err(ProtocolError::Invalid("the compression flag")));
    assert_eq!(pop(&[0, 0, 0, 0, 101]), Err(ProtocolError::Invalid("the message length")));
    assert_eq!(pop(&[0, 0, 0, 0, 100]), Ok(None));
    // The field claims bytes of the following message.
    assert!(matches!(pop(&[0, 0, 0, 0, 2, 0x0a, 2, 0x1a, 0]), Err(ProtocolError::Undecodable(_))));
}
