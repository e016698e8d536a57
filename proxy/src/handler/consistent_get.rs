//! Serves gets without a resourceVersion from a busy mirror, while they are frequent enough to share probes.
//!
//! A get that the mirror may not serve correctly is passed through, without a limiter, a review or an error of weir's own.
//!
//! A single get costs the apiserver no more than a probe. A client that sends one get after another would be
//! slowed down by each wait for a probe, so its gets are still passed through. These proofs are not counted
//! in `weir_proofs_total`.

use std::sync::Arc;
use std::time::Duration;

use http::request::Parts;
use tokio::time::{Instant, timeout};

use super::outcome::Outcome;
use super::verdict::Verdict;
use super::{Proxy, RequestContext};
use crate::flow_control::{RequestGuard, identity_of};
use crate::hub::activity::Activity;
use crate::mirror::Mirror;
use crate::mirror::registry::MirrorState;
use crate::pass::Pass;
use crate::request::ReadRequest;

/// The longest that a get is held. A kubelet updates the status of its pods one by one.
const MAX_WAIT: Duration = Duration::from_millis(55);

impl Proxy {
    pub(super) async fn serve_consistent_get(&self, parts: &Parts, request: &ReadRequest) -> Outcome {
        let is_admitted =
            |mirror: &Arc<Mirror>| mirror.get_sharing().admit(identity_of(parts).credential, Instant::now());
        if let Some(mirror) = self.busy_mirror(parts, request).filter(is_admitted) {
            match timeout(MAX_WAIT, Box::pin(self.serve_shared(parts, request))).await {
                Ok(Some(outcome)) => {
                    mirror.get_sharing().record_served();
                    return outcome;
                }
                Ok(None) => {}
                Err(_) => mirror.get_sharing().record_late(),
            }
        }
        Outcome::pass(Pass::ConsistentGet)
    }

    /// The mirror of a get, if its own events keep it at upstream's revision.
    fn busy_mirror(&self, parts: &Parts, request: &ReadRequest) -> Option<Arc<Mirror>> {
        let choice = request.choose_mirror(parts, self.mirrors.family(&request.resource))?;
        let state = self.mirrors.state(&choice.id)?.borrow().clone();
        let MirrorState::Ready(mirror) = state else { return None };
        let is_busy = mirror.fanout().activity() == Activity::Busy;
        (is_busy && !self.audit.policy().names(&request.resource)).then_some(mirror)
    }

    async fn serve_shared(&self, parts: &Parts, request: &ReadRequest) -> Option<Outcome> {
        // A review would cost upstream as much as the get.
        let permit = self.authorizer.authorize_without_review(parts, &request.info).await?;
        let guard = RequestGuard::unlimited();
        let context = RequestContext {
            parts,
            request,
            guard: &guard,
            received: Instant::now(),
            load_timeout: self.options.load_timeout,
        };
        let audit = self.audit_context(context, &permit).await.ok()?;
        let Verdict::Respond(response) = self.serve(context, &permit).await.ok()? else { return None };
        let outcome = response.status().is_success().then_some(Outcome::Respond(response))?;
        Some(match audit {
            Some(audit) => outcome.with_audit(audit),
            None => outcome,
        })
    }
}
