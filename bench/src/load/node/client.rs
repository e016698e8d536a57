//! The connection of one program on a node. It checks and counts the program's gets and writes.
//!
//! A failed request is counted, and the program goes on. Only a wrong response ends the run.

use std::sync::Arc;

use bytes::Bytes;
use serde::Deserialize as _;
use serde_json::Value;
use tokio::time::Instant;
use weir_core::{ObjectKey, ResourceVersion};

use crate::load::check::Violation;
use crate::load::client::retry::CLIENT_GO_RETRIES;
use crate::load::client::{
    ApiRequest, ApiResponse, ClientOptions, Encoding, LoadClient, RequestError, media_types,
};
use crate::load::decode::{DecodeError, DecodedItem};
use crate::load::run::{Outcome, ReadError, RunError};
use crate::load::target::Target;
use crate::load::watchers::Supervisor;
use crate::load::writer::Writer;

#[derive(Clone)]
pub(crate) struct NodeClient {
    pub(crate) supervisor: Arc<Supervisor>,
    pub(crate) reader: LoadClient,
    /// The same as `reader`, unless writes are redirected.
    writer: LoadClient,
}

impl NodeClient {
    /// A client with the identity of `target`, and with room for so many requests at a time.
    pub(crate) fn new(supervisor: &Arc<Supervisor>, target: &Target, streams: usize) -> Self {
        let endpoint = &supervisor.endpoint;
        let wire = endpoint.manner.wire;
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

    /// Gets an object, which must be at least at the revision `known`. Returns `None` if the request has failed.
    pub(super) async fn get(
        &self,
        path: &str,
        key: &ObjectKey,
        known: ResourceVersion,
    ) -> Result<Option<Outcome>, RunError> {
        let error = match self.checked_get(path, key, known).await {
            Ok(outcome) => return Ok(Some(outcome)),
            Err(error) => error.into_failure(&self.supervisor.endpoint, path)?,
        };
        Ok(self.count_failure(Err(error)))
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
        stats.sources.record(&response.answered_by);
        stats.checked += 1;
        Ok(Outcome::answered(since, body.len() as u64, wire_bytes))
    }

    /// Changes an object of a watched collection, and returns its new revision.
    pub(super) async fn change(&self, collection: &Writer, request: &ApiRequest) -> Option<ResourceVersion> {
        self.count_failure(collection.track(self.write(request)).await).map(|object| object.rv)
    }

    /// Writes an object that no client watches.
    pub(super) async fn write_unwatched(&self, request: ApiRequest) {
        let request = ApiRequest { accept: media_types::PROTOBUF_OR_JSON, ..request };
        self.write_checked(&request, |body| DecodedItem::parse_any(body).map(drop)).await;
    }

    pub(super) async fn request_token(&self, request: &ApiRequest) {
        let has_token = |body: &[u8]| {
            String::deserialize(&serde_json::from_slice::<Value>(body)?["status"]["token"])?;
            Ok(())
        };
        self.write_checked(request, has_token).await;
    }

    async fn write_checked(&self, request: &ApiRequest, check: fn(&[u8]) -> Result<(), DecodeError>) {
        let unreadable = |error| RequestError::Unreadable(Box::new(error));
        self.count_failure(self.write(request).await.and_then(|body| check(&body).map_err(unreadable)));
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

    fn count_failure<T>(&self, result: Result<T, RequestError>) -> Option<T> {
        result.inspect_err(|error| self.supervisor.stats.lock().writes.record_failure(error)).ok()
    }
}
