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
use http::{Request, Response, StatusCode};
use http_body_util::{BodyExt, Limited};
use tokio::{
    sync::broadcast,
    time::{Instant, sleep, timeout},
};
use weir_daemon::internal::Retried;
use weir_daemon::internal::aligned_interval;

use super::Upstream;
use crate::{
    connection::{Connection, Protocol, Role},
    endpoint::is_from_apiserver,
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
/// The checks of an etcd that is down would outlast [`PROBE_TIMEOUT`].
const READY_PATH: &str =
    "/readyz?exclude=etcd&exclude=etcd-readiness&exclude=etcd-override-0&exclude=etcd-override-readiness-0";
/// The checks that fail while an apiserver starts or stops. It serves reads although others fail, such as that of a KMS.
const RESTART_CHECKS: [&str; 4] = ["poststarthook/", "informer-sync", "autoregister-completion", "shutdown"];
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
    let mut checks = aligned_interval(CHECK_INTERVAL);
    checks.tick().await;
    loop {
        checks.tick().await;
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
            && let Some(response) = readiness(&connection).await
        {
            let is_denied = matches!(response.status(), StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN);
            denials += u32::from(is_denied);
            let is_starting = is_restarting(&response) || (is_denied && denials < MAX_DENIALS);
            if !is_starting {
                return connection;
            }
        }
        Retried::Apiserver.failed(instance.name(), &std::io::Error::other("the instance is not ready"));
        sleep(CHECK_INTERVAL).await;
    }
}

/// The response to `/readyz`; `None` without one from an apiserver.
async fn readiness(connection: &Connection) -> Option<Response<Bytes>> {
    let request = Request::get(READY_PATH).extension(Purpose::Health).body(Bytes::new()).ok()?;
    let read = async {
        let (parts, body) = connection.send(request).await.ok().filter(is_from_apiserver)?.into_parts();
        Some(Response::from_parts(parts, Limited::new(body, MAX_BODY_BYTES).collect().await.ok()?.to_bytes()))
    };
    timeout(PROBE_TIMEOUT, Box::pin(read)).await.ok()?
}

/// An error that names no check comes from an apiserver that refuses all requests, as it does while it stops.
fn is_restarting(readiness: &Response<Bytes>) -> bool {
    let text = String::from_utf8_lossy(readiness.body());
    let has_failed = |check: &str| text.contains(&format!("[-]{check}"));
    readiness.status().is_server_error() && (!has_failed("") || RESTART_CHECKS.into_iter().any(has_failed))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_checks_of_a_start_or_a_shutdown_keep_an_instance_away() {
        for (status, body, expected) in [
            (200_u16, "ok", false),
            (500, "[-]etcd-override-1 failed: reason withheld\n[+]informer-sync ok", false),
            (500, "[-]kms-providers failed: reason withheld\n[+]shutdown ok", false),
            (500, "[+]ping ok\n[-]poststarthook/rbac/bootstrap-roles failed: reason withheld", true),
            (500, "[-]shutdown failed: reason withheld", true),
            (503, r#"{"kind":"Status"}"#, true),
        ] {
            let response = Response::builder().status(status).body(Bytes::from(body)).unwrap();
            assert_eq!(is_restarting(&response), expected, "{body}");
        }
    }
}
