//! Serves a process's reports and their page on the admin port.
//!
//! The page in `monitor/page` is plain HTML, CSS and JavaScript. It polls `/status`, `/history` and `/top`.

mod addresses;
mod causes;
mod chart;
mod clients;
mod history;
mod mirrors;
mod node_agents;
mod remedies;
mod requests;
mod sketch;

use std::cmp::Reverse;
use std::net::IpAddr;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use jiff::Timestamp;
use parking_lot::Mutex;
use prometheus_client::registry::Registry;
use serde::Serialize;
use tokio::time::MissedTickBehavior;
use weir_daemon::admin::AdminRoute;
use weir_daemon::{Lifecycle, Readiness, Retried};
use weir_peer::members::NodeAddress;
use weir_proxy::{Authorizer, Observer, RequestSink};
use weir_upstream::{Purpose, Upstream};

use self::addresses::ClientAddresses;
use self::chart::Chart;
use self::clients::TopClients;
use self::history::{History, Sample};
pub(crate) use self::mirrors::MirrorOwner;
use self::node_agents::NodeAgents;
use self::remedies::Settings;
use self::requests::Counters;
use crate::args::common::CommonArguments;
use crate::certificates::Certificates;
use crate::report::addresses::AddressReport;
use crate::report::status::{
    Apiserver, LocalAuthorization, Memory, OwnRequests, Requests, Retry, StatusReport, Work,
};
use crate::report::text::Text;
use crate::report::top::TopReport;

/// How often the bytes of open watches are collected without a reader, so that they count in the period in
/// which they were sent.
const FLUSH_INTERVAL: Duration = Duration::from_secs(30);

/// How often the cluster's nodes are counted.
const NODES_INTERVAL: Duration = Duration::from_secs(30);

/// The path, content type and text of the page's files.
const FILES: [(&str, &str, &str); 6] = [
    ("/", "text/html; charset=utf-8", include_str!("monitor/page/index.html")),
    ("/page.css", "text/css; charset=utf-8", include_str!("monitor/page/page.css")),
    ("/page.js", "text/javascript; charset=utf-8", include_str!("monitor/page/page.js")),
    ("/chart.js", "text/javascript; charset=utf-8", include_str!("monitor/page/chart.js")),
    ("/health.js", "text/javascript; charset=utf-8", include_str!("monitor/page/health.js")),
    ("/icon.svg", "image/svg+xml", include_str!("monitor/page/icon.svg")),
];

/// The source of a process's reports. The admin server starts first, so that it can show a slow start, and the
/// other components are attached as they come into being.
pub(crate) struct Monitor {
    role: &'static str,
    settings: Settings,
    preload_flag: Vec<Text>,
    readiness: Readiness,
    certificates: Certificates,
    started: Instant,
    clients: Arc<TopClients>,
    addresses: Arc<ClientAddresses>,
    node_agents: Arc<NodeAgents>,
    history: Mutex<History>,
    mirrors: OnceLock<(MirrorOwner, Upstream)>,
    memory: OnceLock<Box<dyn Fn() -> Memory + Send + Sync>>,
    handler: OnceLock<(Observer, Authorizer)>,
    /// The DNS names of weir's own pods.
    siblings: Mutex<Vec<NodeAddress>>,
}

impl Monitor {
    /// Creates a monitor and spawns the tasks that sample it.
    pub(crate) fn start(
        role: &'static str,
        flags: &CommonArguments,
        readiness: Readiness,
        certificates: Certificates,
        lifecycle: &Lifecycle,
    ) -> Arc<Self> {
        let started = Instant::now();
        let monitor = Arc::new(Self {
            role,
            settings: Settings {
                mirror_flag: crate::names::non_empty(&flags.mirror).map(Into::into).collect(),
                chart: Chart::of_process(role),
            },
            preload_flag: crate::names::non_empty(&flags.preload).map(Into::into).collect(),
            readiness,
            certificates,
            started,
            clients: Arc::new(TopClients::new(started)),
            addresses: Arc::default(),
            node_agents: Arc::default(),
            history: Mutex::new(History::new()),
            mirrors: OnceLock::new(),
            memory: OnceLock::new(),
            handler: OnceLock::new(),
            siblings: Mutex::default(),
        });
        let record = |monitor: &Self| {
            let sample = monitor.sample();
            monitor.history.lock().push(sample);
        };
        lifecycle.spawn_until_shutdown("request history", monitor.clone().repeat(history::INTERVAL, record));
        lifecycle.spawn_until_shutdown("top clients", monitor.clone().repeat(FLUSH_INTERVAL, Self::flush));
        lifecycle
            .spawn_until_shutdown("node count", monitor.clone().repeat(NODES_INTERVAL, Self::count_nodes));
        monitor
    }

    /// The documents for the admin server.
    pub(crate) fn routes(self: &Arc<Self>) -> Vec<AdminRoute> {
        let files = FILES
            .map(|(path, content_type, text)| AdminRoute::new(path, content_type, move || text.to_owned()));
        let monitor = self.clone();
        let reports = [
            self.json_route("/status", Self::status),
            self.json_route("/history", Self::history),
            self.json_route("/addresses", Self::addresses)
                .loopback_and_siblings_only(move |peer| monitor.is_sibling(peer)),
            self.json_route("/top", Self::top).loopback_only(),
        ];
        files.into_iter().chain(reports).collect()
    }

    /// The sinks that the observer must have for `/top` and `/addresses`.
    pub(crate) fn request_sinks(&self) -> [Arc<dyn RequestSink>; 3] {
        [self.clients.clone(), self.addresses.clone(), self.node_agents.clone()]
    }

    /// Registers the metrics of the nodes, in a process that serves clients.
    pub(crate) fn register(&self, registry: &mut Registry) {
        self.node_agents.register(registry);
    }

    /// Attaches the process's mirrors and their upstream.
    pub(crate) fn attach_mirrors(&self, owner: MirrorOwner, upstream: Upstream) {
        self.mirrors.get_or_init(|| (owner, upstream));
    }

    /// Attaches the parts of the request handler, in a process that serves clients.
    pub(crate) fn attach_handler(&self, observer: Observer, authorizer: Authorizer) {
        self.handler.get_or_init(|| (observer, authorizer));
    }

    /// Attaches the measurement of memory, in a process with a limit.
    pub(crate) fn attach_memory(&self, measure: impl Fn() -> Memory + Send + Sync + 'static) {
        self.memory.get_or_init(|| Box::new(measure));
    }

    /// Attaches the name of `--siblings` or `--nodes-dns`, whose addresses may read `/addresses`.
    pub(crate) fn attach_siblings(&self, name: NodeAddress) {
        self.siblings.lock().push(name);
    }

    fn is_sibling(&self, peer: IpAddr) -> bool {
        let names = self.siblings.lock().clone();
        names.iter().any(|name| crate::siblings::includes(name, peer))
    }

    fn json_route<T: Serialize + 'static>(
        self: &Arc<Self>,
        path: &'static str,
        report: fn(&Self) -> T,
    ) -> AdminRoute {
        let monitor = self.clone();
        AdminRoute::new(path, "application/json", move || {
            serde_json::to_string(&report(&monitor)).expect("a report consists of structs and lists") + "\n"
        })
    }

    /// Runs `step` at an interval, on a blocking thread: a flush visits every open watch.
    async fn repeat(self: Arc<Self>, interval: Duration, step: fn(&Self)) {
        let mut ticks = tokio::time::interval_at(tokio::time::Instant::now() + interval, interval);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            let monitor = self.clone();
            if let Err(error) = tokio::task::spawn_blocking(move || step(&monitor)).await
                && let Ok(panic) = error.try_into_panic()
            {
                std::panic::resume_unwind(panic);
            }
        }
    }

    fn status(&self) -> StatusReport {
        let failing_checks = self.readiness.failing_checks();
        let mut report = StatusReport {
            version: env!("CARGO_PKG_VERSION").into(),
            role: self.role.into(),
            ready: failing_checks.is_empty(),
            failing_checks: failing_checks.into_iter().map(Into::into).collect(),
            uptime_seconds: self.started.elapsed().as_secs(),
            work: self.work(),
            own_requests: self.own_requests(),
            retries: retries(),
            memory: self.memory.get().map(|measure| measure()),
            mirror_flag: self.settings.mirror_flag.clone(),
            preload_flag: self.preload_flag.clone(),
            certificates: self.certificates.periods(),
            ..StatusReport::default()
        };
        if let Some((owner, upstream)) = self.mirrors.get() {
            for instance in upstream.instances().iter() {
                let state = instance.readiness().label().into();
                report.apiservers.push(Apiserver { address: instance.name().into(), state });
            }
            let totals = owner.totals_on_nodes();
            report.mirrors = owner.mirrors(&totals);
            report.local_replicas = owner.local_replicas();
            report.shards = owner.shards(&totals);
            report.nodes = owner.nodes();
            report.unreachable_nodes = owner.unreachable_nodes();
        }
        if let Some((observer, authorizer)) = self.handler.get() {
            let counters = Counters::of(observer);
            let own = report.own_requests.iter().map(|own| own.requests).sum();
            report.requests = Some(requests::sum(&counters, own));
            let failed = observer.failed().into_iter();
            report.failed_requests = Some(failed.map(|(code, requests)| (code.into(), requests)).collect());
            report.resources = requests::by_resource(&counters);
            report.passed = requests::by_reason(&observer.passed_totals(), &self.settings);
            let local = authorizer.local_verdict();
            report.local_authorization = Some(LocalAuthorization {
                enabled: local.is_on(),
                authorizers: local.authorizers().into(),
                configured: authorizer.upstream_authorizers().to_string().as_str().into(),
                trusts_authorization_config: authorizer.trusts_authorization_config(),
                reason: local.cause().into(),
                remedy: local.remedy().map(|remedy| {
                    match self.settings.chart.and_then(|chart| chart.values_for(remedy)) {
                        Some(values) => format!("{remedy}. {values}").into(),
                        None => remedy.into(),
                    }
                }),
            });
        }
        report
    }

    fn work(&self) -> Vec<Work> {
        let served = self.handler.get().map_or_default(|(observer, _)| {
            observer.flush();
            observer.work()
        });
        let served = served.into_iter().map(|(resource, output)| Work {
            resource: (&*resource).into(),
            sent: output.objects,
            not_scanned: output.unscanned_events,
            ..Work::default()
        });
        let read = self.mirrors.get().map_or_default(|(_, upstream)| upstream.objects_read());
        let read = read.into_iter().map(|read| Work {
            resource: read.resource.to_string().into(),
            read_upstream: read.objects,
            scanned_upstream: read.scanned_events.unwrap_or_default(),
            ..Work::default()
        });
        Work::by_resource(served.chain(read))
    }

    fn count_nodes(&self) {
        let nodes = self.mirrors.get().and_then(|(owner, _)| owner.cluster_nodes());
        self.node_agents.cluster_nodes.set(nodes.unwrap_or_default().try_into().unwrap_or(i64::MAX));
    }

    fn history(&self) -> Vec<Sample> {
        let current = self.sample();
        self.history.lock().until(current)
    }

    fn addresses(&self) -> AddressReport {
        let last_seen = self.addresses.last_seen(Timestamp::now().as_second());
        AddressReport { last_seen, node_agents: self.node_agents.report() }
    }

    fn top(&self) -> TopReport {
        self.flush();
        self.clients.report(Instant::now())
    }

    fn flush(&self) {
        self.addresses.expire(Timestamp::now().as_second());
        if let Some((observer, _)) = self.handler.get() {
            observer.flush();
        }
    }

    fn sample(&self) -> Sample {
        let own = self.own_requests().iter().map(|own| own.requests).sum();
        let counters = self.handler.get().map_or_default(|(observer, _)| Counters::of(observer));
        let Requests { reads, hits, listed_upstream, passed, .. } = requests::sum(&counters, own);
        Sample {
            uptime_seconds: self.started.elapsed().as_millis() as f64 / 1e3,
            reads,
            hits,
            listed_upstream,
            passed,
            own,
        }
    }

    fn own_requests(&self) -> Vec<OwnRequests> {
        let mut sent = self.mirrors.get().map_or_default(|(_, upstream)| upstream.requests_sent());
        sent.retain(|(purpose, requests)| *purpose != Purpose::Passed && *requests > 0);
        sent.sort_by_key(|(_, requests)| Reverse(*requests));
        sent.into_iter()
            .map(|(purpose, requests)| OwnRequests { purpose: purpose.label().into(), requests })
            .collect()
    }
}

/// The operations of which a retry has failed too.
fn retries() -> Vec<Retry> {
    let rows = Retried::ALL.into_iter().flat_map(|(operation, name)| {
        operation.streaks().into_iter().map(move |(subject, streak)| Retry {
            operation: name.into(),
            subject: subject.into(),
            failures: streak.failures,
            seconds: streak.duration.as_secs(),
            seconds_since_failure: streak.last.elapsed().as_secs(),
            recovered: streak.has_recovered,
            logged: streak.is_logged(),
        })
    });
    rows.filter(|retry| retry.failures > 1).collect()
}
