//! The fallback. A read that no mirror serves goes to the apiserver, whatever the reason, by way of
//! [`Proxy::fall_back`].
//!
//! That method lists the exceptions. A read from below the floor is passed through rather than given 410,
//! because the apiserver's watch cache may reach further back, and scripts would fail on 410.

use std::sync::Arc;

use http::Response;
use weir_core::options::WatchIntent;
use weir_core::{ResourceVersion, Status};

use super::handover::Handover;
use super::outcome::{Delegation, Outcome};
use super::place::Alternative;
use super::read::with_warnings;
use super::sharded::filter_for;
use super::verdict::{Access, Admission, Verdict};
use super::{Proxy, RequestContext};
use crate::auth::{NoPermit, Permit};
use crate::flow_control::FlowControl;
use crate::flow_control::fallback::ListSize;
use crate::mirror::Mirror;
use crate::mirror::registry::MirrorState;
use crate::pass::Pass;
use crate::response::body::ProxyBody;
use crate::response::{status, watch};

impl Proxy {
    /// Turns the verdict on a read into its outcome. Only this method spares a kind with unlimited passthrough, such
    /// as Events, the limiter and every rejection by a step. Upstream authorizes the reads that it then passes.
    pub(super) async fn conclude(
        &self,
        context: RequestContext<'_>,
        access: Access<'_>,
        verdict: Verdict,
    ) -> Result<Outcome, Status> {
        let is_unlimited = context.request.kind_facts().has_unlimited_passthrough;
        let verdict = if is_unlimited { verdict.without_limits() } else { verdict };
        match verdict {
            Verdict::Respond(response) | Verdict::Reject(_, response) => Ok(Outcome::Respond(response)),
            Verdict::Pass(pass, admission) => {
                Box::pin(self.fall_back(context, access, pass, admission)).await
            }
        }
    }

    /// Passes a read through, unless
    ///
    /// 1. only a mirror can give its shard selector a meaning;
    /// 2. it resumes a watch whose earlier events may have been wrong, and its caller is known to be allowed;
    /// 3. it resumes a watch that upstream is known to refuse with 410; or
    /// 4. the fallback limiter has no permit for it.
    async fn fall_back(
        &self,
        context: RequestContext<'_>,
        access: Access<'_>,
        pass: Pass,
        admission: Admission,
    ) -> Result<Outcome, Status> {
        let has_shard_selector = context.request.has_shard_selector();
        if has_shard_selector
            && let Some(refusal) = self.refuse_selector(context, access, pass, &admission).await
        {
            return Ok(refusal);
        }
        let is_allowed = matches!(access, Access::Allowed(_));
        let is_undecided = matches!(access, Access::Missing(NoPermit::Undecided | NoPermit::Unavailable));
        let is_expired = (is_allowed || is_undecided) && self.resumes_wrong_history(context);
        if is_expired && is_allowed {
            return Ok(Outcome::Respond(Box::new(status::failed_watch(&Status::watch_compacted()))));
        }
        if let Access::Allowed(permit) = access
            && let Some(response) = self.expire_watch(context, permit, pass).await
        {
            return Ok(Outcome::Respond(Box::new(response)));
        }
        let needs_filter = has_shard_selector && !self.is_never_mirrored(context, pass, &admission);

        // Anyone can invent a token, so those that upstream has not accepted have a limiter of their own.
        let FlowControl { fallback, unaccepted, invalid, .. } = &self.flow_control;
        let is_known_caller = is_allowed || (is_undecided && self.authorizer.is_accepted(context.parts));
        let (limiter, alternative) = match pass {
            Pass::Invalid if is_allowed || self.authorizer.is_accepted(context.parts) => {
                (invalid, Alternative::Invalid)
            }
            Pass::Invalid => (unaccepted, Alternative::Invalid),
            _ if is_known_caller => (fallback, Alternative::None),
            _ => (unaccepted, Alternative::None),
        };
        let permit = match admission {
            Admission::Free => None,
            Admission::Limited(size) => Some(context.take_place(limiter, size, alternative).await?),
            Admission::PresumedLarge => {
                Some(context.take_place(limiter, ListSize::Large, Alternative::Review).await?)
            }
            Admission::Admitted(permit) => Some(permit),
        };
        let may_move = context.request.is_watch() && permit.is_some() && !is_expired;
        let handover = may_move.then(|| Handover::new(self, context, access)).flatten();
        Ok(Outcome::Delegate(Delegation {
            pass,
            permit,
            handover,
            has_checked_selector: has_shard_selector,
            filter: needs_filter.then(|| filter_for(&context.request.info)),
            is_expired,
        }))
    }

    /// Whether a watch resumes from before a restore or a failed consistency check. Upstream would accept its
    /// revision, and the client would keep what it has.
    fn resumes_wrong_history(&self, context: RequestContext<'_>) -> bool {
        self.resumption(context).is_some_and(|(mirror, after)| !mirror.may_resume(after))
    }

    /// Upstream's 410 event for a watch that resumes from before a restart of all apiservers. `None` unless a feed has had
    /// that 410, so a new mirror and a trimmed window leave the decision to upstream.
    async fn expire_watch(
        &self,
        context: RequestContext<'_>,
        permit: &Permit,
        pass: Pass,
    ) -> Option<Response<ProxyBody>> {
        let (mirror, after) = self.resumption(context)?;
        // In other cases the nodes may be the trouble, and asking them would only delay the read.
        if pass != Pass::TooOld && !mirror.feed().is_listing() && !mirror.feed().is_reconnecting() {
            return None;
        }
        let oldest = Box::pin(mirror.fanout().expired_below()).await.filter(|oldest| after < *oldest)?;
        let body = watch::error(mirror.spec(), &Status::watch_too_old(after, oldest));
        let content_type = mirror.spec().id.representation.format().stream_media_type();
        Some(with_warnings(&mirror, status::mirror_response(permit, body, content_type, None)))
    }

    /// The ready mirror of a watch that resumes, and the revision from which it does.
    fn resumption(&self, context: RequestContext<'_>) -> Option<(Arc<Mirror>, ResourceVersion)> {
        let RequestContext { parts, request, .. } = context;
        let WatchIntent::After(after) = context.watch_intent().filter(|_| request.is_watch())? else {
            return None;
        };
        let choice = request.choose_mirror(parts, self.mirrors.family(&request.resource))?;
        let MirrorState::Ready(mirror) = self.mirrors.state(&choice.id)?.borrow().clone() else {
            return None;
        };
        Some((mirror, after))
    }
}
