//! Limits a watch that has opened in the grace of an outage to the changes that its permit covers.
//!
//! The watch holds back the first chunk that may be newer, and is authorized anew, as a new request would be. At the end of a
//! real outage that succeeds, and the client notices nothing. Ending the watch at once would not do: client-go lists again
//! after a watch that has lasted under a second, and a watch that resumes at an apiserver which has just restarted gets 410.

use std::sync::Arc;

use futures_util::{TryStreamExt, stream};
use http::request::Parts;
use tokio::time::{Instant, sleep, timeout};
use weir_core::interest::Interest;
use weir_core::request_info::RequestInfo;
use weir_daemon::backoff::Backoff;
use weir_upstream::BoxError;

use super::MirrorRead;
use crate::auth::{Authorizer, QUEUE_TIMEOUT};
use crate::hub::fanout::Fanout;
use crate::response::body::ProxyBody;

/// A watch whose permit rests on an earlier allow.
struct WatchInGrace {
    authorizer: Authorizer,
    parts: Parts,
    info: RequestInfo,
    fanout: Arc<Fanout>,
    interest: Arc<Interest>,
    /// `None` once the caller has been allowed again.
    changes_allowed_until: Option<Instant>,
}

impl MirrorRead<'_> {
    /// Whether the mirror may have a change that the permit does not cover.
    pub(super) fn has_uncovered_change(&self) -> bool {
        self.permit
            .changes_allowed_until()
            .is_some_and(|until| self.mirror.fanout().has_advanced_since(until))
    }

    /// Lets a watch's body send only what the caller is allowed to see.
    pub(super) fn limit_to_permit(&self, body: ProxyBody, interest: &Arc<Interest>) -> ProxyBody {
        let changes_allowed_until = self.permit.changes_allowed_until();
        let chunks = match body {
            ProxyBody::Stream(chunks, _) if changes_allowed_until.is_some() => chunks,
            body => return body,
        };
        let watch = Box::new(WatchInGrace {
            authorizer: self.proxy.authorizer.clone(),
            parts: self.context.parts.clone(),
            info: self.context.request.info.clone(),
            fanout: self.mirror.fanout().clone(),
            interest: interest.clone(),
            changes_allowed_until,
        });
        ProxyBody::stream(stream::try_unfold((chunks, watch), |(mut chunks, mut watch)| async move {
            let Some(chunk) = chunks.try_next().await? else { return Ok::<_, BoxError>(None) };
            let may_send = watch.is_covered() || Box::pin(watch.reauthorize()).await;
            Ok(may_send.then_some((chunk, (chunks, watch))))
        }))
    }
}

impl WatchInGrace {
    /// Whether the caller may see every event that the watch can have read so far.
    fn is_covered(&self) -> bool {
        self.changes_allowed_until.is_none_or(|until| {
            // The shards of a shard selector can advance while another shard holds back the mirror's frontier.
            Instant::now() <= until
                || !(self.fanout.is_ahead_of_frontier(&self.interest)
                    || self.fanout.has_advanced_since(until))
        })
    }

    /// Waits until the watch is covered again, for as long as a new request would wait for its review. Returns false if the
    /// watch has to end. The first attempts may fail, since the mirror's feed can reach the apiserver before the reviews do, and a
    /// starting apiserver denies everybody.
    async fn reauthorize(&mut self) -> bool {
        let attempts = async {
            let mut backoff = Backoff::peer();
            loop {
                if let Ok(until) = self.authorizer.reauthorize_watch(&self.parts, &self.info).await {
                    self.changes_allowed_until = until;
                }
                if self.is_covered() {
                    return true;
                }
                sleep(backoff.next_delay()).await;
            }
        };
        timeout(QUEUE_TIMEOUT, attempts).await.unwrap_or(false)
    }
}
