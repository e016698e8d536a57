//! Fills the local authorizer's pod index from a mirror of pods.
//!
//! It neither starts that mirror nor keeps it running, and reads it only while decisions ask for pods.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::task::yield_now;
use tokio::time::{Instant, sleep, timeout};
use tracing::debug;
use weir_core::interest::Interest;
use weir_core::message::EventKind;
use weir_core::mirror::{Format, Health, Representation};
use weir_core::{GroupVersionResource, Object};
use weir_daemon::Retried;
use weir_daemon::backoff::Backoff;
use weir_upstream::Upstream;

use crate::auth::Authorizer;
use crate::auth::identity::IdentityCache;
use crate::auth::local::pods::{Pod, PodIndex};
use crate::auth::local::{LocalAuthorizer, Probe, Reload, Revoked};
use crate::hub::follow::{HubFollower, Next};
use crate::mirror::Mirror;
use crate::mirror::options::IDLE_TIMEOUT;
use crate::mirror::registry::{MirrorState, Mirrors};

/// The interval for checking the mirror's health and progress.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// A mirror that is still listing after this long is taken to fail.
const MAX_RECOVERY_TIME: Duration = Duration::from_secs(300);
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

/// The task that tells an [`Authorizer`] about pods. Without it, pod-bound tokens are authenticated as often
/// as other tokens, and kubelets' reads of config maps, Secrets and single pods are reviewed.
#[derive(Debug)]
pub struct PodReader {
    mirrors: Arc<Mirrors>,
    upstream: Upstream,
    local: Arc<LocalAuthorizer>,
    identities: IdentityCache,
    /// When the mirror last had no fault of its own: a probe succeeded, or the apiservers were restarting.
    healthy_at: Mutex<Instant>,
}

/// Withdraws the index when dropped, since nothing updates it any more.
struct IndexGuard<'a>(&'a LocalAuthorizer);

impl PodReader {
    /// Creates a reader of whichever mirror of whole pods is running in `mirrors`.
    pub fn new(mirrors: Arc<Mirrors>, authorizer: &Authorizer) -> Self {
        Self {
            mirrors,
            upstream: authorizer.upstream.clone(),
            local: authorizer.local.clone(),
            identities: authorizer.identities.clone(),
            healthy_at: Mutex::new(Instant::now()),
        }
    }

    /// Runs until dropped.
    pub async fn run(self) {
        let mut backoff = Backoff::cheap();
        loop {
            if !self.local.is_announced(Reload::Pods, Instant::now()) {
                self.local.pods_wanted().await;
            }
            let Some(mirror) = self.ready_mirrors().find(|mirror| self.is_live(mirror)) else {
                let is_lost = !self.announce_if_recovering().await && self.ready_mirrors().next().is_some();
                self.local.set_pods_lost(is_lost);
                // Only this loop can take that back.
                if is_lost {
                    self.local.want_pods();
                }
                sleep(CHECK_INTERVAL).await;
                continue;
            };
            self.local.set_pods_lost(false);
            let started_at = Instant::now();
            tokio::select! {
                _ = Box::pin(self.follow(&mirror)) => {
                    Retried::Authorization.failed("pods", &std::io::Error::other("cannot follow the mirror"));
                }
                () = self.until_unhealthy(&mirror) => {}
                () = self.until_unused() => {}
                () = Box::pin(self.probe_on_request(&mirror)) => {}
            }
            drop(mirror);
            debug!("dropped the index of pods");
            if self.announce_if_recovering().await || started_at.elapsed() > backoff.max_delay() {
                backoff.reset();
            }
            sleep(backoff.next_delay()).await;
        }
    }

    /// The mirrors of whole pods, the cheaper one first.
    fn ready_mirrors(&self) -> impl Iterator<Item = Arc<Mirror>> {
        [Format::Protobuf, Format::Json].into_iter().filter_map(|format| {
            let id = GroupVersionResource::new("", "v1", "pods").mirrored_as(Representation::Objects(format));
            let state = self.mirrors.state(&id)?.borrow().clone();
            let MirrorState::Ready(mirror) = state else { return None };
            Some(mirror)
        })
    }

    /// Announces a reload while a mirror waits for restarting apiservers, reconnects or lists again, and returns whether one does.
    async fn announce_if_recovering(&self) -> bool {
        let is_restarting = self.upstream.is_restarting();
        if is_restarting {
            *self.healthy_at.lock() = Instant::now();
        }
        if self.healthy_at.lock().elapsed() >= MAX_RECOVERY_TIME {
            return false;
        }
        let mirrors: Vec<_> = self.ready_mirrors().collect();
        for mirror in mirrors {
            if is_restarting || self.is_recovering(&mirror).await {
                self.announce();
                return true;
            }
        }
        false
    }

    async fn is_recovering(&self, mirror: &Mirror) -> bool {
        if !mirror.feed().is_reconnecting() {
            return mirror.feed().is_listing();
        }
        // After a quick restart, other mirrors can end their watches while this feed still waits for its next attempt.
        if self.is_live(mirror) {
            return true;
        }
        // While a page of its list is slow, a feed still reports the failure that broke its watch.
        let Some(frontier) = mirror.window().map(|window| window.frontier) else { return false };
        Box::pin(mirror.fanout().awaits_relist(frontier)).await
    }

    /// Without one of its shards, the mirror would not serve the reads that have waited.
    fn announce(&self) {
        if !self.mirrors.has_disconnected_shard() {
            self.local.announce(Reload::Pods, Instant::now());
        }
    }

    fn is_live(&self, mirror: &Mirror) -> bool {
        self.mirrors.health(&mirror.spec().id) == Health::Live
            && !self.mirrors.has_disconnected_shard()
            && !mirror.has_ended()
            && mirror.window().is_some()
    }

    async fn until_unhealthy(&self, mirror: &Mirror) {
        while self.is_live(mirror) {
            // During a relist the index stays, but no probe can show that it is current.
            self.announce_if_recovering().await;
            sleep(CHECK_INTERVAL).await;
        }
    }

    async fn until_unused(&self) {
        loop {
            sleep(IDLE_TIMEOUT).await;
            if !self.local.take_pods_used() {
                return;
            }
        }
    }

    /// Probes the feed's apiserver at once, for the index that is being loaded, and then on request.
    async fn probe_on_request(&self, mirror: &Mirror) {
        let mut requests = self.local.probe_requests();
        let mut probe = Probe::CatchUp;
        let mut backoff = Backoff::peer();
        loop {
            let sent_at = Instant::now();
            let newest = Box::pin(mirror.feed().newest(probe == Probe::CatchUp));
            if let Ok(Some(revision)) = timeout(PROBE_TIMEOUT, newest).await {
                self.local.pods_mut().freshness.record_probe(revision, sent_at);
                Retried::Authorization.succeeded("pods");
                *self.healthy_at.lock() = Instant::now();
                backoff.reset();
            } else {
                Retried::Authorization.failed("pods", &std::io::Error::other("the probe failed"));
                // Reads may be waiting for this probe.
                if self.local.is_announced(Reload::Pods, Instant::now()) {
                    sleep(backoff.next_delay()).await;
                    continue;
                }
            }
            // The authorizer holds the sender, so the channel cannot close.
            let _ = requests.changed().await;
            probe = *requests.borrow_and_update();
        }
    }

    /// A pod that was deleted before the snapshot has no event.
    fn revoke_tokens_without_pod(&self, index: &PodIndex) {
        for known in self.identities.all() {
            if let Some(token) = known.bound.as_ref().filter(|token| !index.has(&token.pod, &token.pod_uid)) {
                self.local.revocations().record(&Revoked::Uid(&token.pod_uid), Instant::now());
            }
        }
    }

    /// Loads a snapshot and applies the events after it, until the mirror cannot continue.
    async fn follow(&self, mirror: &Mirror) -> Option<()> {
        let _guard = IndexGuard(&self.local);
        let format = mirror.spec().id.representation.format();
        let interest = Arc::new(Interest::everything());
        let history = mirror.shards().history()?;
        let at = mirror.window()?.frontier;
        let mut follower = HubFollower::new(mirror.fanout().follow(&interest), at, Some(history));
        let mut snapshot = mirror.shards().snapshot(&interest, at, None).await.ok()?;
        let mut index = PodIndex::default();
        while let Some(batch) = Some(snapshot.next_batch().await.ok()?).filter(|batch| !batch.is_empty()) {
            for object in batch {
                let pod = decode(&object, format);
                // A pod that began to terminate before the snapshot may have no further event.
                if let Some(pod) = pod.as_ref().filter(|pod| pod.is_terminating) {
                    self.local.revocations().record(&Revoked::TerminatingPod(&pod.uid), Instant::now());
                }
                index.update(object.key(), pod);
            }
            self.announce();
            yield_now().await;
        }
        self.revoke_tokens_without_pod(&index);
        self.local.load_pods(index, Instant::now());
        Retried::Authorization.succeeded("pods");
        loop {
            match follower.advance().await {
                Next::Events(events) => {
                    if follower.is_lagging() {
                        self.local.pods_mut().is_current = false;
                    }
                    for event in events {
                        let exists = event.kind != EventKind::Deleted;
                        let pod = decode(&event.object, format);
                        self.local.update_pod(event.object.key(), pod, exists, Instant::now());
                    }
                    self.local.pods_mut().freshness.record_applied(follower.cursor());
                    yield_now().await;
                }
                Next::Nothing(revision) => {
                    self.local.pods_mut().freshness.record_applied(revision);
                    let is_current = !follower.is_stale() && !self.mirrors.has_unavailable_shard();
                    self.local.pods_mut().is_current = is_current;
                    // A bookmark moves the frontier and wakes no follower.
                    let _ = timeout(CHECK_INTERVAL, follower.changed()).await;
                }
                Next::Ended(_) => {
                    self.announce();
                    return None;
                }
            }
        }
    }
}

impl Drop for IndexGuard<'_> {
    fn drop(&mut self) {
        // Freed after the lock is released.
        let _pods = self.0.pods_mut().withdraw();
    }
}

fn decode(object: &Object, format: Format) -> Option<Pod> {
    let pod = match format {
        Format::Json => Pod::from_json(object.bytes()),
        Format::Protobuf => Pod::from_protobuf(object.bytes()),
    };
    pod.map(Pod::bounded)
}
