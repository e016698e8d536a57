//! Reads a watch's initial events from upstream in place of a proof of freshness.
//!
//! The list is paginated, comes from one snapshot and uses the client's credentials. The watch then continues
//! in the mirror from the list's revision, so no watch stays open at upstream.

use std::collections::VecDeque;
use std::sync::Arc;

use http::StatusCode;
use http::request::Parts;
use http_body_util::BodyExt;
use weir_core::interest::Interest;
use weir_core::mirror::MirrorSpec;
use weir_core::object::list_reader::{ListEnvelope, ListReader};
use weir_core::{Object, RequestTarget, ResourceVersion, Status, table};
use weir_upstream::BoxError;

use crate::flow_control::fallback::{FallbackPermit, InitialEventsPermit};
use crate::passthrough::{PassedBody, Passthrough};
use crate::shards::snapshot::batch_of;

/// Objects per page.
const PAGE_SIZE: usize = 500;

/// The parameters of an upstream list.
#[derive(Clone, Debug)]
pub(crate) struct UpstreamListSource {
    /// The upstream client.
    pub(crate) passthrough: Passthrough,
    /// The client's request, which supplies the credentials.
    pub(crate) client: Parts,
    /// The resource to list.
    pub(crate) spec: Arc<MirrorSpec>,
    /// The scope and filter.
    pub(crate) interest: Arc<Interest>,
    /// The selector query parameters to send upstream.
    pub(crate) selectors: Vec<(&'static str, String)>,
}

/// An upstream list in progress, with its fallback limiter permit.
pub(crate) struct UpstreamList {
    source: UpstreamListSource,
    at: ResourceVersion,
    ready: VecDeque<Arc<Object>>,
    next: Option<String>,
    /// `None` if the first page was the last.
    permit: Option<InitialEventsPermit>,
}

/// A failure to read a page.
#[derive(Debug, thiserror::Error)]
enum PageError {
    #[error("upstream rejected a page with {0}")]
    Rejected(StatusCode),
    #[error("upstream did not respond: {}", .0.message)]
    NoResponse(Box<Status>),
    #[error("got a page at revision {actual} in a list at {expected}")]
    RevisionChanged { expected: ResourceVersion, actual: ResourceVersion },
}

impl UpstreamListSource {
    /// Reads the first page. With a `limit`, reads at most that many objects and no further pages.
    pub(crate) async fn open(
        self,
        limit: Option<usize>,
        permit: FallbackPermit,
    ) -> Result<UpstreamList, BoxError> {
        let (ready, envelope) = self.page(limit.unwrap_or(PAGE_SIZE), None).await?;
        let next = envelope.continue_token.filter(|_| limit.is_none());
        let permit = next.is_some().then(|| InitialEventsPermit::new(permit, self.passthrough.lifecycle()));
        Ok(UpstreamList { source: self, at: envelope.resource_version, ready, next, permit })
    }

    async fn page(
        &self,
        limit: usize,
        token: Option<&str>,
    ) -> Result<(VecDeque<Arc<Object>>, ListEnvelope), BoxError> {
        let namespace = self.interest.scope.namespace.as_deref();
        // Upstream would indent the objects for a caller such as curl, but never indents a watch's events.
        let mut target = RequestTarget::collection(&self.spec.id.resource, namespace)
            .with_param("limit", limit)
            .with_param("pretty", false);
        for (name, value) in &self.selectors {
            target = target.with_param(name, value);
        }
        let path =
            table::with_row_options(&self.spec, target).with_optional_param("continue", token).to_string();
        let accept = self.spec.id.accept_list();
        let response = self.passthrough.get_as_client(&self.client, &path, &accept).await;
        let response = response.map_err(|status| PageError::NoResponse(Box::new(status)))?;
        if response.status() != StatusCode::OK {
            return Err(PageError::Rejected(response.status()).into());
        }
        self.read(response.into_body()).await
    }

    async fn read(&self, mut body: PassedBody) -> Result<(VecDeque<Arc<Object>>, ListEnvelope), BoxError> {
        let (mut reader, mut objects) =
            (ListReader::new(self.spec.id.representation.format()), VecDeque::new());
        while let Some(frame) = body.frame().await {
            let Ok(data) = frame?.into_data() else { continue };
            reader.push(&data);
            while let Some(item) = reader.next_item()? {
                let object = Object::parse(&table::stored_item(&self.spec, item)?, &self.spec.schema)?;
                // Upstream does not apply the shard selector.
                if self.interest.matches(&object) {
                    objects.push_back(Arc::new(object));
                }
            }
        }
        Ok((objects, reader.finish()?))
    }
}

impl UpstreamList {
    /// The list's revision.
    pub(crate) fn at(&self) -> ResourceVersion {
        self.at
    }

    /// The next batch of objects in key order. Empty at the end.
    pub(crate) async fn next(&mut self) -> Result<Vec<Arc<Object>>, BoxError> {
        while self.ready.is_empty() {
            let Some(token) = self.next.take() else { return Ok(Vec::new()) };
            self.permit.iter().for_each(InitialEventsPermit::wait_for_upstream);
            let (objects, envelope) = self.source.page(PAGE_SIZE, Some(&token)).await?;
            self.permit.iter().for_each(InitialEventsPermit::wait_for_client);
            let (expected, actual) = (self.at, envelope.resource_version);
            if actual != expected {
                return Err(PageError::RevisionChanged { expected, actual }.into());
            }
            (self.ready, self.next) = (objects, envelope.continue_token);
        }
        Ok(self.ready.drain(..batch_of(self.ready.iter())).collect())
    }
}
