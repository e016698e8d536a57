//! Decides how long a read waits for a mirror that is loading, or for a permit to go upstream instead.
//!
//! Most mirrors load within the passthrough delay, and then spare upstream a whole burst. After it, a read takes
//! whichever comes first: the mirror or a permit.
//!
//! A Table or a streaming list of a whole resource waits for the mirror even if a place is free, because the
//! apiserver would repeat the work of the feed's own list. A list with a `shardSelector` also waits first.

use std::future::pending;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout_at};
use weir_core::MirrorId;
use weir_core::options::{WatchIntent, request_timeout};

use super::place::Alternative;
use super::verdict::Verdict;
use super::{Proxy, RequestContext};
use crate::flow_control::Rejection;
use crate::flow_control::fallback::{FallbackPermit, ListSize};
use crate::mirror::registry::MirrorState;
use crate::pass::Pass;

/// A WatchList of a whole resource waits this many passthrough delays, since upstream would repeat the work that it
/// does for the feed.
const INFORMER_DELAY_FACTOR: u32 = 5;

impl Proxy {
    /// Waits until the read is passed through with a permit, or rejected. `None` if its mirror stops loading first.
    pub(super) async fn wait_for_load(
        &self,
        context: RequestContext<'_>,
        id: &MirrorId,
        state: &mut watch::Receiver<MirrorState>,
    ) -> Option<Verdict> {
        tokio::select! {
            biased;
            () = MirrorState::loaded(state) => None,
            () = self.mirrors.until_stale(id) => None,
            permit = self.permit_while_loading(context, id) => Some(match permit {
                Ok(permit) => Verdict::admitted(Pass::Loading, permit),
                Err(rejection) => Verdict::rejected(Pass::Loading, rejection, context.parts),
            }),
        }
    }

    /// Waits for a permit to pass through a read whose mirror is loading. The caller waits for the mirror.
    pub(super) async fn permit_while_loading(
        &self,
        context: RequestContext<'_>,
        id: &MirrorId,
    ) -> Result<FallbackPermit, Rejection> {
        let request = context.request;
        let limiter = &self.flow_control.fallback;
        let is_informer =
            request.reads_everything() && request.query.get("sendInitialEvents") == Some("true");
        let factor = if is_informer { INFORMER_DELAY_FACTOR } else { 1 };
        let delay = (factor * self.options.passthrough_delay).min(context.time_left() / 4);
        let size = ListSize::guess(request);
        if request.is_watch() || request.has_shard_selector() {
            let permit = async {
                sleep(delay).await;
                if self.needs_mirror(context).await {
                    return pending().await;
                }
                context
                    .take_place(
                        limiter,
                        size,
                        Alternative::Load { takes_free_place: false, delay: Duration::ZERO },
                    )
                    .await
            };
            return timeout_at(context.wait_deadline(), permit).await.map_err(|_| limiter.reject_list())?;
        }
        // Upstream is printing the same rows for the feed.
        let is_whole_table = id.representation.has_columns() && request.reads_everything();
        context
            .take_place(limiter, size, Alternative::Load { takes_free_place: !is_whole_table, delay })
            .await
    }
}

impl RequestContext<'_> {
    /// The rest of the client's `timeout`. client-go sends it with a watch too, and gives up after it.
    pub(super) fn time_left(&self) -> Duration {
        let timeout = request_timeout(&self.request.query, Duration::MAX).unwrap_or(Duration::MAX);
        timeout.saturating_sub(self.received.elapsed())
    }

    /// `None` if the options are invalid.
    pub(super) fn watch_intent(&self) -> Option<WatchIntent> {
        self.request.valid_options()?.watch_intent().ok()
    }

    pub(super) fn wait_deadline(&self) -> Instant {
        Instant::now() + self.time_left().min(self.load_timeout)
    }
}

/// Whether the mirror awaits its first list, or has been emptied and awaits another.
pub(super) fn is_loading(state: &MirrorState) -> bool {
    match state {
        MirrorState::Loading => true,
        MirrorState::Ready(mirror) => mirror.fanout().frontier().borrow().is_zero(),
        MirrorState::Refused | MirrorState::Over => false,
    }
}
