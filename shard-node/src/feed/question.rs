//! One question under way: what is asked over the feed's connection, and who is told.

use std::sync::Arc;
use std::time::Duration;

use tracing::debug;
use weir_core::ResourceVersion;
use weir_core::mirror::MirrorSpec;
use weir_upstream::Connection;

use super::request::RequestError;
use super::scope::{self, ScopeContent};
use super::tick::Tick;
use super::verify::newest_revision;
use super::waiting::{Ask, Topic};
use super::watch::WatchError;

/// What one question brought, for the feed itself.
pub struct Answered {
    pub(super) topic: Topic,
    /// Upstream's newest revision when it answered; `None` where it refused to, or was asked for a tick and gave none.
    pub revision: Option<ResourceVersion>,
    /// How far the feed was when the question was sent; an answer below it means that history went back.
    pub frontier: ResourceVersion,
    /// Whether a caller wants the feed to get to the revision soon, and it is not there.
    pub catches_up: bool,
    pub(super) refusal: Option<Refusal>,
    /// All that the scope held, if it was of one.
    pub(super) content: Option<Arc<ScopeContent>>,
}

/// How upstream refused a question.
pub(super) struct Refusal {
    /// It could not answer, rather than would not.
    pub(super) is_failure: bool,
    pub(super) retry_after: Duration,
}

/// One question under way.
pub(super) struct Question {
    pub(super) topic: Topic,
    pub(super) connection: Arc<Connection>,
    pub(super) spec: Arc<MirrorSpec>,
    pub(super) frontier: ResourceVersion,
    pub(super) tick: Option<Arc<Tick>>,
}

// === impl Answered ===

impl Answered {
    /// Whether upstream refused to answer those who asked.
    pub fn is_refusal(&self) -> bool {
        self.refusal.is_some()
    }
}

// === impl Question ===

impl Question {
    /// Asks, and tells everyone who waited.
    pub(super) async fn send(self, asks: Vec<Ask>) -> Result<Answered, WatchError> {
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
                Ok(Answered { refusal, ..unanswered })
            }
            answered => Ok(answered?),
        }
    }

    async fn scope(self, asks: Vec<Ask>) -> Result<Answered, RequestError> {
        let Topic::Scope(scope, detail) = &self.topic else { return Ok(self.answered(None)) };
        let content = scope::read(&self.connection, &self.spec, (scope, *detail)).await?;
        let answered = self.answered(Some(content.revision()));
        if !content.is_whole() || content.revision() < self.frontier {
            return Ok(answered);
        }
        let content = Arc::new(content);
        asks.into_iter().for_each(|ask| ask.tell(&content));
        Ok(Answered { content: Some(content), ..answered })
    }

    /// One that fails ends nothing: it only serves nobody.
    async fn tick(self, asks: Vec<Ask>) -> Answered {
        let Some(tick) = &self.tick else { return self.answered(None) };
        let revision = tick.write(&self.connection).await;
        for ask in asks {
            if let (Ask::Tick { answer }, Some(revision)) = (ask, revision) {
                let _ = answer.send(revision);
            }
        }
        self.answered(revision)
    }

    async fn newest(self, asks: Vec<Ask>) -> Result<Answered, RequestError> {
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
        Ok(Answered { catches_up, ..self.answered(Some(revision)) })
    }

    fn answered(&self, revision: Option<ResourceVersion>) -> Answered {
        Answered {
            topic: self.topic.clone(),
            revision,
            frontier: self.frontier,
            catches_up: false,
            refusal: None,
            content: None,
        }
    }
}

/// Whether a refusal says nothing of the connection, whose credentials may be over, nor of the resource, which may be gone or not
/// be weir's to read any more. A scope may be the namespace that a selector names of a kind that has none: upstream knows no such path.
fn is_about_the_question(error: &RequestError, is_of_scope: bool) -> bool {
    match error.code() {
        Some(404) => is_of_scope,
        Some(code) => !matches!(code, 401 | 403),
        None => false,
    }
}
