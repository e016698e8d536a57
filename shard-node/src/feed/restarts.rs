//! Keeps a quiet feed's position recent while apiservers restart.
//!
//! A restarted apiserver returns 410 for every revision before its start. Without catch-ups a quiet feed
//! would stay at such a revision, and would have to relist when its own instance restarts next.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::sync::broadcast::error::RecvError;
use tokio::time::{sleep, timeout};
use weir_core::mirror::{JsonForm, MirrorSpec};
use weir_upstream::{Instance, InstanceEvent, Role, Upstream};

use super::handle::FeedHandle;
use super::verify::newest_revision;

/// How long a returned instance may take to respond about a custom resource.
const CACHE_REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
/// How long it is then given to build the watch cache.
const CACHE_STARTUP: Duration = Duration::from_millis(500);

/// Catches up every second while an instance is away and the resource is quiet, and once when the instance
/// returns. Runs until dropped.
pub(super) async fn catch_up_during_restarts(feed: &FeedHandle, spec: &MirrorSpec, upstream: &Upstream) {
    let mut events = upstream.instance_events();
    let mut batches = feed.event_batches.load(Ordering::Relaxed);
    loop {
        match events.recv().await {
            Ok(InstanceEvent::Unavailable) => {
                let before = std::mem::replace(&mut batches, feed.event_batches.load(Ordering::Relaxed));
                // Events keep the position recent, and a catch-up would fetch each of them twice.
                if batches != before {
                    continue;
                }
            }
            Ok(InstanceEvent::Ready(instance)) if spec.form == JsonForm::Custom => {
                let _ = timeout(CACHE_REQUEST_TIMEOUT, Box::pin(start_watch_cache(&instance, spec))).await;
                sleep(CACHE_STARTUP).await;
            }
            Ok(InstanceEvent::Ready(_)) | Err(RecvError::Lagged(_)) => {}
            Err(RecvError::Closed) => return std::future::pending().await,
        }
        feed.catch_up().await;
    }
}

/// An apiserver builds the watch cache of a custom resource on the first request for it, and has no history
/// from before that. The response does not matter.
async fn start_watch_cache(instance: &Arc<Instance>, spec: &MirrorSpec) {
    if let Ok(connection) = instance.connect(Role::Feed).await {
        let _ = newest_revision(&connection, spec).await;
    }
}
