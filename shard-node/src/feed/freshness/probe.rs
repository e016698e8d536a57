//! Sends one freshness probe on the feed's connection and delivers the result to its callers.

use std::sync::Arc;
use std::time::Duration;

use tracing::debug;
use weir_core::ResourceVersion;
use weir_core::mirror::MirrorSpec;
use weir_upstream::Connection;

use super::scope::{self, ScopeContent};
use super::tick::Tick;
use super::waiters::{Ask, Topic};
use crate::feed::request::RequestError;
use crate::feed::verify::newest_revision;
use crate::feed::watch::WatchError;

/// The result of a probe, for the feed's own use.
pub struct ProbeResponse {
    pub(crate) topic: Topic,
    /// Upstream's revision in the response; `None` if it rejected the probe or the tick failed.
    pub revision: Option<ResourceVersion>,
    /// The feed's frontier when the probe was sent. A lower revision means a stale response or a rollback.
    pub frontier: ResourceVersion,
    /// Whether the feed is behind the revision and a caller requested a catch-up.
    pub catches_up: bool,
    pub(crate) refusal: Option<Refusal>,
    /// The complete content of the scope, for a scope probe.
    pub(crate) content: Option<Arc<ScopeContent>>,
}

/// Upstream's rejection of a probe.
pub(crate) struct Refusal {
    /// Whether the status was a 5xx.
    pub(crate) is_failure: bool,
    pub(crate) retry_after: Duration,
}

/// One probe.
pub(crate) struct Question {
    pub(crate) topic: Topic,
    pub(crate) connection: Arc<Connection>,
    pub(crate) spec: Arc<MirrorSpec>,
    pub(crate) frontier: ResourceVersion,
    pub(crate) tick: Option<Arc<Tick>>,
}

// === impl ProbeResponse ===

impl ProbeResponse {
    /// Whether upstream rejected the probe.
    pub fn is_refusal(&self) -> bool {
        self.refusal.is_some()
    }
}

// === impl Question ===

impl Question {
    /// Sends the probe and responds to its callers.
    pub(crate) async fn send(self, asks: Vec<Ask>) -> Result<ProbeResponse, WatchError> {
        let unanswered = self.answered(None);
        let is_of_scope = matches!(self.topic, Topic::Scope(..));
        let answered = match self.topic {
            Topic::Newest | Topic::Confirmation => self.newest(asks).await,
            Topic::Scope(..) => self.scope(asks).await,
            Topic::Tick => return Ok(self.tick(asks).await),
        };
        match answered {
            Err(error) if is_about_the_question(&error, is_of_scope) => {
                let is_failure = error.code().is_some_and(|code| code >= 500);
                let refusal = Some(Refusal { is_failure, retry_after: error.retry_after() });
                let error: &dyn std::error::Error = &error;
                debug!(error, "a question was refused");
                Ok(ProbeResponse { refusal, ..unanswered })
            }
            answered => Ok(answered?),
        }
    }

    async fn scope(self, asks: Vec<Ask>) -> Result<ProbeResponse, RequestError> {
        let Topic::Scope(scope, detail) = &self.topic else { return Ok(self.answered(None)) };
        let content = scope::read(&self.connection, &self.spec, (scope, *detail)).await?;
        let answered = self.answered(Some(content.revision()));
        if !content.is_whole() || content.revision() < self.frontier {
            return Ok(answered);
        }
        let content = Arc::new(content);
        asks.into_iter().for_each(|ask| ask.tell(&content));
        Ok(ProbeResponse { content: Some(content), ..answered })
    }

    /// Writes a tick. A failure affects only its callers, not the connection.
    async fn tick(self, asks: Vec<Ask>) -> ProbeResponse {
        let Some(tick) = &self.tick else { return self.answered(None) };
        let revision = tick.write(&self.connection).await;
        for ask in asks {
            if let (Ask::Tick { answer }, Some(revision)) = (ask, revision) {
                let _ = answer.send(revision);
            }
        }
        self.answered(revision)
    }

    async fn newest(self, asks: Vec<Ask>) -> Result<ProbeResponse, RequestError> {
        let revision = newest_revision(&self.connection, &self.spec).await?;
        if revision < self.frontier {
            // A stale response or a restored etcd; neither proves freshness.
            return Ok(self.answered(Some(revision)));
        }
        let mut catches_up = false;
        for ask in asks {
            if let Ask::Newest { answer, catch_up } = ask {
                catches_up |= catch_up;
                let _ = answer.send(revision);
            }
        }
        let catches_up = catches_up && revision > self.frontier;
        Ok(ProbeResponse { catches_up, ..self.answered(Some(revision)) })
    }

    fn answered(&self, revision: Option<ResourceVersion>) -> ProbeResponse {
        ProbeResponse {
            topic: self.topic.clone(),
            revision,
            frontier: self.frontier,
            catches_up: false,
            refusal: None,
            content: None,
        }
    }
}

/// Whether an error concerns only this probe, as opposed to the connection's credentials or the resource's
/// existence or permissions. A scope probe can get a 404 because a selector names a namespace for a
/// cluster-scoped resource.
fn is_about_the_question(error: &RequestError, is_of_scope: bool) -> bool {
    match error.code() {
        Some(404) => is_of_scope,
        Some(code) => !matches!(code, 401 | 403),
        None => false,
    }
}
