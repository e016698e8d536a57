//! Handles a changed CustomResourceDefinition: the mirror drops its content, and lists under the new schema.
//!
//! Upstream does the same with its watch cache, and closes its watches without an error.

use std::time::Duration;

use tokio::time::{Instant, timeout};
use tracing::info;
use weir_core::mirror::{JsonForm, MirrorSpec};
use weir_upstream::Connection;

use super::Reflector;
use crate::feed::discovery::{self, Definition, DescribeError};
use crate::feed::error::{ReadError, with_timeout};
use crate::feed::ring::Ring;
use crate::feed::side_requests::SideRequests;
use crate::feed::watch::FeedWatch;

/// How long the feed waits for upstream to end a watch under the old schema. It usually takes a second, and
/// Kubernetes itself gives its instances 5 s to learn of a definition.
const TEARDOWN_TIMEOUT: Duration = Duration::from_secs(5);
/// For how long after learning a definition the feed suspects that an instance still has the previous one.
const SUSPECTED_LAG: Duration = Duration::from_secs(60);

/// The definition under which the feed reads.
#[derive(Debug)]
pub(super) struct KnownDefinition {
    definition: Definition,
    learned_at: Instant,
    /// Whether the feed has known another one before.
    is_change: bool,
}

impl Reflector {
    pub(super) fn known_definition(&self) -> Option<Definition> {
        self.definition.as_ref().map(|known| known.definition.clone())
    }

    /// Learns the definition before a list or a watch. Returns whether it has changed, and with it the plan.
    pub(super) async fn learn_definition(
        &mut self,
        side_requests: &mut SideRequests,
    ) -> Result<bool, ReadError> {
        if !self.feed.definition.is_enabled() {
            return Ok(false);
        }
        let connection = side_requests.context.connection.clone();
        let current =
            with_timeout(self.timeouts.response, discovery::definition(&connection, &self.spec)).await??;
        let definition = current.ok_or(ReadError::NotServed)?;
        if self.known_definition().as_ref() == Some(&definition) {
            return Ok(false);
        }
        let has_changed = self.definition.is_some();
        if has_changed {
            self.drop_old_schema(side_requests);
            with_timeout(self.timeouts.response, check_spec(&connection, &self.spec)).await??;
            self.learn_release(&connection).await?;
        }
        self.definition =
            Some(KnownDefinition { definition, learned_at: Instant::now(), is_change: has_changed });
        Ok(has_changed)
    }

    /// Drops the content, and waits for the end of the watch, which shows that its instance has the new schema.
    pub(super) async fn on_redefined(&mut self, side_requests: &mut SideRequests, mut old: FeedWatch) {
        self.drop_old_schema(side_requests);
        let ended = async { while let Ok(Some(_)) = old.next().await {} };
        tokio::select! {
            _ = timeout(TEARDOWN_TIMEOUT, ended) => {}
            () = self.prober.refuse_for_now() => {}
        }
    }

    /// Upstream has ended a watch cleanly before its timeout, as an instance does that had the old schema under the
    /// new generation. Soon after a change that is the likely cause. Otherwise a comparison decides, since an
    /// instance that shuts down does the same.
    pub(super) fn on_early_end(&mut self, side_requests: &mut SideRequests) {
        if self.may_lag(SUSPECTED_LAG) && self.definition.as_ref().is_some_and(|known| known.is_change) {
            self.drop_old_schema(side_requests);
        } else if self.may_lag(Duration::MAX) {
            self.feed.update_ring(Ring::require_digest);
        }
    }

    /// A watch has failed, so its instance cannot show that it lagged. The content is compared before the next one.
    pub(super) fn on_lost_watch(&self) {
        if self.may_lag(SUSPECTED_LAG) {
            self.feed.update_ring(Ring::require_digest);
        }
    }

    /// Whether the definition has had another schema, and was learned within `period`.
    fn may_lag(&self, period: Duration) -> bool {
        self.definition
            .as_ref()
            .is_some_and(|known| known.definition.generation > 1 && known.learned_at.elapsed() < period)
    }

    fn drop_old_schema(&mut self, side_requests: &mut SideRequests) {
        side_requests.clear();
        self.prober.refuse();
        self.feed.set_source(None);
        if self.feed.position().is_some() {
            info!(resource = %self.spec.id, "the resource's definition has changed; listing again");
            self.report_redefinition();
            self.drop_content(self.feed.history().next());
        }
        self.feed.definition.refuse();
    }
}

/// Fails if the resource no longer matches its spec. Only CRDs can change, and upstream then ends all open
/// watches. A change during a list ends none, so the first watch needs this check too.
pub(super) async fn check_spec(connection: &Connection, spec: &MirrorSpec) -> Result<(), ReadError> {
    if spec.form == JsonForm::BuiltIn {
        return Ok(());
    }
    match discovery::describe(connection, &spec.id).await {
        Ok(current) if current.is_same(spec) => Ok(()),
        Err(DescribeError::Request(error)) => Err(error.into()),
        Err(DescribeError::Unknown(_)) => Err(ReadError::NotServed),
        Ok(_) | Err(_) => Err(ReadError::ResourceChanged),
    }
}
