//! Asks each instance's `/readyz` every few seconds, and detects restarts, whether or not requests go to it.
//!
//! Each instance is asked on one HTTP/2 connection, which shows a restart by closing. The monitor also keeps the
//! [probes](super::probe) going while nothing responds.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{OptionFuture, join_all};
use http::{Request, Response, StatusCode};
use http_body_util::{BodyExt, Limited};
use tokio::sync::broadcast;
use tokio::time::{Instant, sleep, timeout};
use tracing::{info, warn};
use weir_daemon::{Retried, aligned_interval};

use super::Upstream;
use super::probe::PROBE_TIMEOUT;
use crate::connection::{Connection, Protocol, Role};
use crate::gateway::lacks_backend;
use crate::health::Event;
use crate::health::readiness::{Readiness, shows_restart};
use crate::instance::Instance;
use crate::metrics::Purpose;

/// The interval of [`InstanceEvent::Unavailable`].
const EVENT_INTERVAL: Duration = Duration::from_secs(1);
/// The time between two probes of an instance.
const PROBE_INTERVAL: Duration = Duration::from_secs(3);
/// How often the connection is checked, and an instance is probed while it restarts.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// A starting apiserver denies `/readyz` until it has loaded its RBAC rules. After this many denials, weir
/// assumes that it may never read the path.
const MAX_DENIALS: u32 = 20;
/// A failed `/readyz` lists its checks in about 2 KB.
const MAX_BODY_BYTES: usize = 64 << 10;

/// A change in the availability of upstream's instances.
#[derive(Clone, Debug)]
pub enum InstanceEvent {
    /// At least one instance is unreachable or not ready. Repeated every second.
    Unavailable,
    /// This instance is ready again, or has been added.
    Ready(Arc<Instance>),
}

/// Monitors one set of instances.
struct Monitor<'a> {
    /// `None` for a single instance, whose address may lead to any number of apiservers.
    events: Option<&'a broadcast::Sender<InstanceEvent>>,
    unavailable: AtomicUsize,
}

/// Monitors the instances. Runs until dropped.
pub(crate) async fn monitor(upstream: Upstream, events: broadcast::Sender<InstanceEvent>) {
    let mut known = upstream.instances();
    loop {
        let instances = upstream.instances();
        let events = (instances.len() > 1).then_some(&events);
        let monitor = Monitor { events, unavailable: AtomicUsize::new(0) };
        let is_new = |instance: &Arc<Instance>| !known.iter().any(|known| Arc::ptr_eq(known, instance));
        let checks: Vec<_> =
            instances.iter().map(|instance| Box::pin(monitor.follow(instance, is_new(instance)))).collect();
        let report = async {
            while Arc::ptr_eq(&instances, &upstream.instances()) {
                sleep(EVENT_INTERVAL).await;
                upstream.probe_if_quiet();
                upstream.probe_if_failing();
                if monitor.unavailable.load(Ordering::Relaxed) > 0 {
                    monitor.send(InstanceEvent::Unavailable);
                }
            }
        };
        tokio::select! {
            () = report => {}
            _ = join_all(checks) => {}
        }
        known = instances;
    }
}

impl Monitor<'_> {
    async fn follow(&self, instance: &Arc<Instance>, is_new: bool) {
        let mut connection = if is_new { None } else { instance.connect(Role::Feed).await.ok() };
        loop {
            if let Some(connection) = connection {
                // The sleep paces a server that closes each connection at once.
                tokio::join!(self.probe_until_lost(&connection), sleep(CHECK_INTERVAL));
            }
            self.unavailable.fetch_add(1, Ordering::Relaxed);
            connection = Some(self.until_started(instance).await);
            self.unavailable.fetch_sub(1, Ordering::Relaxed);
            self.send(InstanceEvent::Ready(Arc::clone(instance)));
        }
    }

    fn send(&self, event: InstanceEvent) {
        if let Some(events) = self.events {
            // Sending fails only without subscribers.
            let _ = events.send(event);
        }
    }

    async fn probe_until_lost(&self, connection: &Connection) {
        let mut checks = aligned_interval(CHECK_INTERVAL);
        loop {
            let response = ask_readyz(connection).await;
            // With HTTP/1.1 the handle reconnects by itself, so only a request can tell.
            if response.is_none() && (connection.is_closed() || connection.protocol() == Protocol::Http1) {
                return;
            }
            let state = record(connection.instance(), response.as_ref());
            let next_probe = Instant::now() + PROBE_INTERVAL;
            while checks.tick().await < next_probe {
                if connection.is_closed() {
                    return;
                }
            }
            // Behind a single address, another connection may reach an apiserver that is ready.
            if state == Readiness::NotReady && self.events.is_none() {
                return;
            }
        }
    }

    async fn until_started(&self, instance: &Arc<Instance>) -> Connection {
        let mut denials = 0;
        loop {
            let connection = instance.connect(Role::Feed).await.ok();
            let response = OptionFuture::from(connection.as_ref().map(ask_readyz)).await.flatten();
            record(instance, response.as_ref());
            if let Some((connection, response)) = connection.zip(response) {
                let is_denied = matches!(response.status(), StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN);
                denials += u32::from(is_denied);
                let is_starting = shows_restart(&response) || (is_denied && denials < MAX_DENIALS);
                if !is_starting {
                    return connection;
                }
            }
            sleep(if self.events.is_some() { CHECK_INTERVAL } else { PROBE_INTERVAL }).await;
        }
    }
}

/// Records the result of a probe, and logs a change.
fn record(instance: &Instance, response: Option<&Response<Bytes>>) -> Readiness {
    let before = instance.endpoint.record(Event::Readyz(response)).readiness;
    let state = Readiness::of(response);
    if state == Readiness::NotReady {
        Retried::Apiserver.failed(instance.name(), &std::io::Error::other("the instance is not ready"));
    } else if state == Readiness::Ready {
        Retried::Apiserver.succeeded(instance.name());
    }
    match (before, state) {
        (Readiness::Ready, Readiness::NotReady) => warn!(instance = instance.name(), "instance is not ready"),
        (Readiness::NotReady, Readiness::Ready) => info!(instance = instance.name(), "instance is ready"),
        _ => {}
    }
    state
}

/// The response to `/readyz`; `None` without one, or if a load balancer has no backend. A 404 is no failure, since a
/// gateway may route only the API's paths.
pub(super) async fn ask_readyz(connection: &Connection) -> Option<Response<Bytes>> {
    let request = Request::get("/readyz").extension(Purpose::Health).body(Bytes::new()).ok()?;
    let read = async {
        let (parts, body) =
            connection.send(request).await.ok().filter(|response| !lacks_backend(response))?.into_parts();
        Some(Response::from_parts(parts, Limited::new(body, MAX_BODY_BYTES).collect().await.ok()?.to_bytes()))
    };
    timeout(PROBE_TIMEOUT, Box::pin(read)).await.ok()?
}
