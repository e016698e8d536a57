//! The connection of one program on a node. It checks and counts the program's gets and writes.
//!
//! A failed request is counted, and the program goes on. Only a wrong response ends the run.

use std::sync::Arc;

use bytes::Bytes;
use serde::Deserialize as _;
use serde_json::Value;
use tokio::time::Instant;
use weir_core::{ObjectKey, ResourceVersion};

use crate::check::Violation;
use crate::client::retry::CLIENT_GO_RETRIES;
use crate::client::{
    ApiRequest, ApiResponse, ClientOptions, Encoding, LoadClient, RequestError, media_types,
};
use crate::decode::{DecodeError, DecodedItem};
use crate::run::{Outcome, ReadError};
use crate::target::Target;
use crate::watchers::Supervisor;
use crate::writer::Writer;

#[derive(Clone)]
pub(crate) struct NodeClient {
    pub(crate) supervisor: Arc<Supervisor>,
    pub(crate) reader: LoadClient,
    /// The client for writes. It shares the connection of `reader`, unless writes are redirected.
    writer: LoadClient,
}

impl NodeClient {
    /// A client with the identity of `target`, and with room for so many requests at a time.
    pub(crate) fn new(supervisor: &Arc<Supervisor>, target: &Target, streams: usize) -> Self {
        let endpoint = &supervisor.endpoint;
        let wire = endpoint.client_options.wire;
        let options =
            ClientOptions { wire, connections: wire.connections_for(streams), encoding: Encoding::Gzip };
        let connect = |target| LoadClient::new(target, options, endpoint.lifecycle.clone());
        let reader = connect(target.clone());
        let writer = match &endpoint.writes {
            Some(writes) => connect(writes.target.with_identity_of(target)),
            None => reader.clone(),
        };
        Self { supervisor: supervisor.clone(), reader, writer }
    }

    pub(crate) fn disconnect(&self) {
        self.reader.disconnect();
        self.writer.disconnect();
    }

    /// Gets an object, which must be at least at the revision `known`. Returns `None` if that has gone wrong.
    pub(super) async fn get(&self, path: &str, key: &ObjectKey, known: ResourceVersion) -> Option<Outcome> {
        self.report(path, self.checked_get(path, key, known).await)
    }

    async fn checked_get(
        &self,
        path: &str,
        key: &ObjectKey,
        known: ResourceVersion,
    ) -> Result<Outcome, ReadError> {
        let since = Instant::now();
        let request = ApiRequest { accept: media_types::PROTOBUF_OR_JSON, ..ApiRequest::get(path) };
        let response = self.send(&self.reader, &request).await?;
        let (body, wire_bytes) = response.body.read_to_end().await?;
        match DecodedItem::parse_any(&body)? {
            item if item.key != *key => return Err(Violation::OutOfScope { key: item.key }.into()),
            item if item.rv < known => return Err(Violation::Stale { at: item.rv, known }.into()),
            _ => {}
        }
        let mut stats = self.supervisor.stats.lock();
        stats.sources.record_consistent_get(&response.answered_by);
        stats.checked += 1;
        Ok(Outcome::answered(since, body.len() as u64, wire_bytes))
    }

    /// Changes an object of a watched collection, and returns its new revision.
    pub(super) async fn change(&self, collection: &Writer, request: &ApiRequest) -> Option<ResourceVersion> {
        let changed = collection.track(self.write(request)).await;
        self.report(&request.path, changed.map(|object| object.rv).map_err(Into::into))
    }

    /// Writes an object that no client watches. The server may append to the name in `key`.
    pub(super) async fn write_unwatched(&self, request: ApiRequest, key: &ObjectKey) {
        let request = ApiRequest { accept: media_types::PROTOBUF_OR_JSON, ..request };
        let checked = async {
            let item = DecodedItem::parse_any(&self.write(&request).await?)?;
            if item.key.as_str().starts_with(key.as_str()) {
                Ok(())
            } else {
                Err(Violation::OutOfScope { key: item.key }.into())
            }
        };
        self.report(&request.path, checked.await);
    }

    pub(super) async fn request_token(&self, request: &ApiRequest) {
        let token =
            |body: &[u8]| String::deserialize(&serde_json::from_slice::<Value>(body)?["status"]["token"]);
        let checked = async { Ok(token(&self.write(request).await?).map_err(DecodeError::from)?) };
        self.report(&request.path, checked.await);
    }

    async fn write(&self, request: &ApiRequest) -> Result<Bytes, RequestError> {
        let since = Instant::now();
        let (body, _) = self.send(&self.writer, request).await?.body.read_to_end().await?;
        let mut stats = self.supervisor.stats.lock();
        stats.writes.record(Outcome::answered(since, 0, 0));
        stats.node_writes += 1;
        stats.checked += 1;
        Ok(body)
    }

    async fn send(&self, client: &LoadClient, request: &ApiRequest) -> Result<ApiResponse, RequestError> {
        let on_retry = |error: &RequestError| self.supervisor.stats.lock().record_retry(error);
        Box::pin(client.send_patiently(request, CLIENT_GO_RETRIES, on_retry)).await
    }

    /// Counts a failed request, or ends the run after a wrong response.
    fn report<T>(&self, path: &str, result: Result<T, ReadError>) -> Option<T> {
        match result.map_err(|error| error.into_failure(&self.supervisor.endpoint, path)) {
            Ok(value) => return Some(value),
            Err(Ok(failure)) => self.supervisor.stats.lock().writes.record_failure(&failure),
            Err(Err(error)) => self.supervisor.fail(error),
        }
        None
    }
}
