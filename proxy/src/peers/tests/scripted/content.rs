//! The objects of a scripted node, and a record of the requests for them.

use std::future::ready;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures_util::{StreamExt, stream};
use http_body_util::BodyStream;
use hyper::body::Incoming;
use parking_lot::Mutex;
use tonic::Status;
use weir_core::Object;
use weir_core::message::{ShardReadError, SnapshotChunk, SnapshotStart};
use weir_core::object::ObjectSchema;
use weir_peer::{EncodedMessages, SnapshotService};
use weir_proto::framing::MessageBuffer;
use weir_proto::read::{List, ListResponse};
use weir_proto::wire;

const MESSAGE_OBJECTS: usize = 50;

/// A node's objects and behavior. Clones share the record.
#[derive(Clone, Debug, Default)]
pub(in crate::peers::tests) struct Content {
    objects: Vec<Arc<Object>>,
    fails_in_a_stream: bool,
    has_failed: Arc<AtomicBool>,
    /// The messages that the node sends on a stream before it falls silent.
    stalls_after: Option<usize>,
    refuses_first_chunks: Arc<AtomicBool>,
    received: Arc<Mutex<Vec<Received>>>,
}

/// A request, with its `max_objects`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::peers::tests) enum Received {
    /// A call of `Snapshots.Read`.
    Stream,
    /// A request on such a call.
    Read(usize),
    /// A call of `Shard.List`.
    List(usize),
}

impl Content {
    /// `count` objects of 2 KiB and some metadata.
    pub(in crate::peers::tests) fn new(count: usize) -> Self {
        Self::of_size(count, 2 << 10)
    }

    /// `count` objects of `bytes` and some metadata.
    pub(in crate::peers::tests) fn of_size(count: usize, bytes: usize) -> Self {
        let text = "x".repeat(bytes);
        let object = |number: usize| {
            let json = format!(
                r#"{{"metadata":{{"name":"p{number:05}","namespace":"a","uid":"u","resourceVersion":"9"}},"data":"{text}"}}"#
            );
            Arc::new(Object::parse(json.as_bytes(), &ObjectSchema::identity()).unwrap())
        };
        Self { objects: (0..count).map(object).collect(), ..Self::default() }
    }

    /// A node that breaks off its first unbounded list after two messages, and serves nothing afterwards.
    pub(in crate::peers::tests) fn failing_in_a_stream(self) -> Self {
        Self { fails_in_a_stream: true, ..self }
    }

    /// A node whose session works, but whose streams stall after so many messages, as with a wrong MTU.
    pub(in crate::peers::tests) fn stalling_after(self, messages: usize) -> Self {
        Self { stalls_after: Some(messages), ..self }
    }

    /// Makes the node respond `empty` to requests that start at the first key.
    pub(in crate::peers::tests) fn refuse_first_chunks(&self) {
        self.refuses_first_chunks.store(true, Ordering::Relaxed);
    }

    pub(in crate::peers::tests) fn received(&self) -> Vec<Received> {
        self.received.lock().clone()
    }

    /// Asserts that a list has each object once, in order and unchanged.
    pub(in crate::peers::tests) fn assert_is_all(&self, list: &[Arc<Object>]) {
        assert_eq!(list.len(), self.objects.len());
        for (listed, held) in list.iter().zip(&self.objects) {
            assert!(listed.bytes() == held.bytes(), "{} in place of {}", listed.key(), held.key());
        }
    }

    /// Records a request and returns the messages of its response.
    pub(super) fn respond(
        &self,
        list: wire::List,
        method: fn(usize) -> Received,
    ) -> Vec<Result<ListResponse, Status>> {
        let List { from, max_objects, .. } = List::try_from(list).unwrap();
        self.received.lock().push(method(max_objects));
        let is_refused = from.is_none() && self.refuses_first_chunks.load(Ordering::Relaxed);
        if is_refused || self.has_failed.load(Ordering::Relaxed) {
            return vec![Ok(ListResponse::Error(ShardReadError::Empty))];
        }
        let is_sent =
            |object: &Arc<Object>| matches!(&from, Some(SnapshotStart::Behind(key)) if object.key() <= key);
        let rest = &self.objects[self.objects.partition_point(is_sent)..];
        let last_key = self.objects.last().map(|object| object.key());
        let message = |objects: &[Arc<Object>]| {
            let next = objects.last().map(|object| object.key().clone()).filter(|key| Some(key) != last_key);
            Ok(ListResponse::Chunk(SnapshotChunk { objects: objects.to_vec(), next }))
        };
        let mut messages: Vec<_> =
            rest[..rest.len().min(max_objects)].chunks(MESSAGE_OBJECTS).map(message).collect();
        if self.fails_in_a_stream && max_objects == usize::MAX {
            self.has_failed.store(true, Ordering::Relaxed);
            messages.truncate(2);
            messages.push(Err(Status::unavailable("the node has failed")));
        }
        messages
    }
}

impl SnapshotService for super::Service {
    fn read(&self, request: http::Request<Incoming>) -> Result<EncodedMessages, Status> {
        let content = self.content.clone();
        content.received.lock().push(Received::Stream);
        let mut buffer = MessageBuffer::new(usize::MAX);
        let frames = BodyStream::new(request.into_body()).take_while(|frame| ready(frame.is_ok()));
        let lists = frames.filter_map(move |frame| {
            buffer.push(frame.unwrap().into_data().unwrap_or_default());
            ready(buffer.pop::<wire::List>().unwrap())
        });
        let responses = lists.flat_map(move |list| stream::iter(content.respond(list, Received::Read)));
        let responses = match self.content.stalls_after {
            Some(messages) => responses.take(messages).chain(stream::pending()).boxed(),
            None => responses.boxed(),
        };
        Ok(responses.map(|response| response.map(|response| response.encode_shared())).boxed())
    }
}
