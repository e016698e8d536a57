//! Detects when one of several apiservers becomes unavailable and when it is ready again, whether or not requests go to it.
//!
//! One idle HTTP/2 connection per instance shows a restart by closing, so a healthy instance gets one request a minute.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use futures_util::future::join_all;
use http::{Request, StatusCode};
use tokio::{
    sync::broadcast,
    time::{Instant, sleep, timeout},
};

use super::Upstream;
use crate::{
    connection::{Connection, Protocol, Role},
    instance::Instance,
    metrics::Purpose,
};

/// The interval of [`InstanceEvent::Unavailable`].
const EVENT_INTERVAL: Duration = Duration::from_secs(1);
/// How often an instance is checked.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// kube-apiserver closes a connection after 90 s without a request, which would look like a restart.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(60);
/// How long `/readyz` may take.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// A starting apiserver denies `/readyz` until it has loaded its RBAC rules. After this many denials, weir
/// assumes that it may never read the path.
const MAX_DENIALS: u32 = 20;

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
    events: &'a broadcast::Sender<InstanceEvent>,
    unavailable: AtomicUsize,
}

/// Monitors the instances while there are at least two. Runs until dropped.
pub(crate) async fn monitor(upstream: Upstream, events: broadcast::Sender<InstanceEvent>) {
    let mut known = upstream.instances();
    loop {
        let instances = upstream.instances();
        let monitor = Monitor { events: &events, unavailable: AtomicUsize::new(0) };
        let is_new = |instance: &Arc<Instance>| !known.iter().any(|known| Arc::ptr_eq(known, instance));
        let monitored = if instances.len() > 1 { &instances[..] } else { &[][..] };
        let checks: Vec<_> =
            monitored.iter().map(|instance| monitor.follow(instance, is_new(instance))).collect();
        let report = async {
            while Arc::ptr_eq(&instances, &upstream.instances()) {
                sleep(EVENT_INTERVAL).await;
                if monitor.unavailable.load(Ordering::Relaxed) > 0 {
                    // Sending fails only without subscribers.
                    let _ = events.send(InstanceEvent::Unavailable);
                }
            }
        };
        let check = async {
            join_all(checks).await;
            std::future::pending::<()>().await;
        };
        tokio::select! {
            () = report => {}
            () = check => {}
        }
        known = instances;
    }
}

impl Monitor<'_> {
    async fn follow(&self, instance: &Arc<Instance>, is_new: bool) {
        let mut connection = if is_new { None } else { instance.connect(Role::Feed).await.ok() };
        loop {
            if let Some(connection) = connection {
                until_lost(&connection).await;
            }
            self.unavailable.fetch_add(1, Ordering::Relaxed);
            connection = Some(until_ready(instance).await);
            self.unavailable.fetch_sub(1, Ordering::Relaxed);
            let _ = self.events.send(InstanceEvent::Ready(Arc::clone(instance)));
        }
    }
}

async fn until_lost(connection: &Connection) {
    let mut used_at = Instant::now();
    loop {
        sleep(CHECK_INTERVAL).await;
        let is_lost = match connection.protocol() {
            Protocol::Http2 if used_at.elapsed() >= KEEP_ALIVE_INTERVAL => {
                used_at = Instant::now();
                readiness(connection).await.is_none() && connection.is_closed()
            }
            Protocol::Http2 => connection.is_closed(),
            // The handle reconnects by itself, so only a request can tell.
            Protocol::Http1 => readiness(connection).await.is_none(),
        };
        if is_lost {
            return;
        }
    }
}

async fn until_ready(instance: &Arc<Instance>) -> Connection {
    let mut denials = 0;
    loop {
        if let Ok(connection) = instance.connect(Role::Feed).await
            && let Some(status) = readiness(&connection).await
        {
            let is_denied = matches!(status, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN);
            denials += u32::from(is_denied);
            let is_starting = status.is_server_error() || (is_denied && denials < MAX_DENIALS);
            if !is_starting {
                return connection;
            }
        }
        sleep(CHECK_INTERVAL).await;
    }
}

/// The status of `/readyz`; `None` without a response.
async fn readiness(connection: &Connection) -> Option<StatusCode> {
    let request = Request::get("/readyz").extension(Purpose::Health).body(Bytes::new()).ok()?;
    let response = timeout(PROBE_TIMEOUT, Box::pin(connection.send(request))).await.ok()?.ok()?;
    Some(response.status())
}
