//! Sends one freshness probe on the feed's connection and delivers the result to its callers.

use std::sync::Arc;
use std::time::Duration;

use tracing::{debug, warn};
use weir_core::ResourceVersion;
use weir_core::mirror::MirrorSpec;
use weir_upstream::Connection;

use super::scope;
use super::tick::Tick;
use super::waiters::{ProbeRequest, ProbeTopic};
use crate::feed::request::RequestError;
use crate::feed::verify::newest_revision;
use crate::feed::watch::WatchError;

/// The result of a probe, for the feed's own use.
pub(crate) struct ProbeResponse {
    pub(crate) topic: ProbeTopic,
    /// Upstream's revision in the response; `None` if it rejected the probe or the tick failed.
    pub(crate) revision: Option<ResourceVersion>,
    /// The feed's frontier when the probe was sent. A lower revision means a stale response or a rollback.
    pub(crate) frontier: ResourceVersion,
    /// Whether the feed is behind the revision and a caller requested a catch-up.
    pub(crate) catches_up: bool,
    pub(crate) rejection: Option<ProbeRejection>,
    /// The number of objects in the response.
    pub(crate) objects: usize,
}

/// Upstream's rejection of a probe.
pub(crate) struct ProbeRejection {
    /// Whether the status was a 5xx.
    pub(crate) is_server_error: bool,
    pub(crate) retry_after: Duration,
}

/// One probe.
pub(crate) struct Probe {
    pub(crate) topic: ProbeTopic,
    pub(crate) connection: Arc<Connection>,
    pub(crate) spec: Arc<MirrorSpec>,
    pub(crate) frontier: ResourceVersion,
    pub(crate) tick: Option<Arc<Tick>>,
}

impl ProbeResponse {
    /// Whether upstream rejected the probe.
    pub(crate) fn is_refusal(&self) -> bool {
        self.rejection.is_some()
    }
}

impl Probe {
    /// Sends the probe and responds to its callers.
    pub(crate) async fn send(self, requests: Vec<ProbeRequest>) -> Result<ProbeResponse, WatchError> {
        let empty = self.response(None);
        let is_scope_probe = matches!(self.topic, ProbeTopic::Scope(..));
        // A sample of large objects can outlast the timeout of its body on a connection that works.
        let is_sample = matches!(self.topic, ProbeTopic::Scope(_, detail) if detail.is_sample(&self.spec));
        let result = match self.topic {
            ProbeTopic::Newest => self.newest(requests).await,
            ProbeTopic::Scope(..) => self.scope(requests).await,
            ProbeTopic::Tick => return Ok(self.tick(requests).await),
        };
        match result {
            Err(error)
                if affects_only_the_probe(&error, is_scope_probe)
                    || (is_sample && matches!(error, RequestError::Body { .. })) =>
            {
                // Samples are minutes apart, so two failures do not show that the probes between them would fail.
                let is_server_error = !is_sample && error.code().is_some_and(|code| code >= 500);
                let rejection = Some(ProbeRejection { is_server_error, retry_after: error.retry_after() });
                let error: &dyn std::error::Error = &error;
                if is_sample {
                    warn!(error, "cannot sample objects; the mirror may keep outdated defaults");
                } else {
                    debug!(error, "upstream rejected a freshness probe");
                }
                Ok(ProbeResponse { rejection, ..empty })
            }
            result => Ok(result?),
        }
    }

    async fn scope(self, requests: Vec<ProbeRequest>) -> Result<ProbeResponse, RequestError> {
        let ProbeTopic::Scope(scope, detail) = &self.topic else { return Ok(self.response(None)) };
        let expected_objects = requests.iter().filter_map(ProbeRequest::expected_objects).max();
        let content = scope::fetch(&self.connection, &self.spec, scope, *detail, expected_objects).await?;
        let response =
            ProbeResponse { objects: content.entries().len(), ..self.response(Some(content.revision())) };
        if !content.is_whole() || content.revision() < self.frontier {
            return Ok(response);
        }
        let content = Arc::new(content);
        requests.into_iter().for_each(|request| request.send_content(&content));
        Ok(response)
    }

    /// Writes a tick. A failure affects only its callers, not the connection.
    async fn tick(self, requests: Vec<ProbeRequest>) -> ProbeResponse {
        let Some(tick) = &self.tick else { return self.response(None) };
        let revision = tick.write(&self.connection).await;
        for request in requests {
            if let (ProbeRequest::Tick { reply }, Some(revision)) = (request, revision) {
                let _ = reply.send(revision);
            }
        }
        self.response(revision)
    }

    async fn newest(self, requests: Vec<ProbeRequest>) -> Result<ProbeResponse, RequestError> {
        let revision = newest_revision(&self.connection, &self.spec).await?;
        if revision < self.frontier {
            // A stale response or a restored etcd; neither proves freshness.
            return Ok(self.response(Some(revision)));
        }
        let mut catches_up = false;
        for request in requests {
            catches_up |= matches!(request, ProbeRequest::Newest { catch_up: true, .. });
            if let ProbeRequest::Newest { reply, .. } = request {
                let _ = reply.send(revision);
            }
        }
        let catches_up = catches_up && revision > self.frontier;
        Ok(ProbeResponse { catches_up, ..self.response(Some(revision)) })
    }

    fn response(&self, revision: Option<ResourceVersion>) -> ProbeResponse {
        ProbeResponse {
            topic: self.topic.clone(),
            revision,
            frontier: self.frontier,
            catches_up: false,
            rejection: None,
            objects: 0,
        }
    }
}

/// Whether an error concerns only this probe, as opposed to the connection's credentials or the resource's
/// existence or permissions. A scope probe can get a 404 because a selector names a namespace for a
/// cluster-scoped resource.
fn affects_only_the_probe(error: &RequestError, is_scope_probe: bool) -> bool {
    match error.code() {
        Some(404) => is_scope_probe,
        Some(code) => !matches!(code, 401 | 403),
        None => false,
    }
}
