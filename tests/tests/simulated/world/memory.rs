//! Memory limit checks that a test triggers.

use std::sync::Arc;
use std::time::Duration;

use prometheus_client::registry::Registry;
use tokio::time::Instant;
use weir_daemon::memory_pressure::MemoryPressure;
use weir_proxy::{Mirrors, Pass, Refusal};
use weir_shard_node::{MemoryHolder, MemoryLimiter, MemoryLimits, MemoryMetrics, ShardCell};
use weir_sim::{Fault, InstanceId, Node, Op, RequestFilter};

use super::World;
use crate::oracle::{HashRange, Selection};
use crate::stream::WatchStream;

/// A process with one byte that cannot be freed.
struct Unfreeable;

impl MemoryHolder for Unfreeable {
    fn cells(&self) -> Vec<Arc<ShardCell>> {
        Vec::new()
    }

    fn other_bytes(&self) -> usize {
        1
    }

    fn drop_cached_responses(&self) -> usize {
        0
    }

    fn end_idle(&self, _: usize) -> usize {
        0
    }
}

/// Memory limiters that remember their earlier checks.
pub(crate) struct Limiters {
    checks: Vec<Box<dyn Fn() + Send + Sync>>,
    metrics: MemoryMetrics,
}

impl Limiters {
    fn add<H: MemoryHolder + Send + Sync + 'static>(
        &mut self,
        limit: usize,
        holder: Arc<H>,
        started: Instant,
    ) {
        let limiter = MemoryLimiter::new(
            without_ceiling(limit),
            holder,
            started,
            MemoryPressure::default(),
            self.metrics.clone(),
        );
        self.checks.push(Box::new(move || limiter.check()));
    }

    /// Runs each once. Returns how often they have reloaded a mirror so far.
    pub(crate) fn check(&self) -> u64 {
        self.checks.iter().for_each(|check| check());
        let mut registry = Registry::default();
        self.metrics.register(&mut registry);
        let mut text = String::new();
        prometheus_client::encoding::text::encode(&mut text, &registry).unwrap();
        text.lines()
            .find_map(|line| line.strip_prefix("memory_mirrors_reloaded_total "))
            .unwrap()
            .parse()
            .unwrap()
    }
}

impl World {
    /// Runs one check as if `aged` more seconds had passed.
    pub(crate) fn check_memory(&self, limit: usize, aged: u64) {
        let started = self.mirrors.started().checked_sub(Duration::from_secs(aged)).unwrap();
        let metrics = MemoryMetrics::default();
        let limiter: MemoryLimiter<Mirrors> = MemoryLimiter::new(
            without_ceiling(limit),
            self.mirrors.clone(),
            started,
            self.memory_pressure.clone(),
            metrics,
        );
        limiter.check();
    }

    /// Adds 2 MB of config maps, in fewer objects than one page holds.
    pub(crate) fn enlarge_config_maps(&self) {
        let patch = format!(r#"{{"data":{{"text":"{}"}}}}"#, "x".repeat(50_000));
        for number in 0..40 {
            let name = format!("large-{number}");
            self.create("team-0", &name);
            self.patch("team-0", &name, &patch);
        }
    }

    /// Starts both mirrors. That of config maps is the larger one.
    pub(crate) async fn watch_pods_once_and_config_maps_often(&self) -> Vec<WatchStream> {
        self.enlarge_config_maps();
        let mut watches =
            vec![self.client.watch("/api/v1/pods?watch=1&resourceVersion=0").await.assert_mirrored()];
        for name in 0..4 {
            let path =
                format!("/api/v1/configmaps?watch=1&resourceVersion=0&fieldSelector=metadata.name%3D{name}");
            watches.push(self.client.watch(&path).await.assert_mirrored());
        }
        watches
    }

    /// Starts the mirror of config maps with a watch, and runs `check_limits` until that watch is passed through. The list is
    /// one slow page, so the mirror must be abandoned before a store has any of it.
    pub(crate) async fn abandon_config_maps_while_they_load(&self, check_limits: impl Fn()) {
        self.enlarge_config_maps();
        self.throttle_lists_of_config_maps(Some(500_000));
        let checks = self.until("the watch is passed through", || {
            check_limits();
            false
        });
        let path = "/api/v1/namespaces/team-1/configmaps?watch=1&resourceVersion=0";
        let watch = tokio::select! {
            watch = self.client.watch(path) => watch,
            () = checks => unreachable!("the condition never holds"),
        };
        assert!(watch.answered_by().starts_with("passed; "), "{}", watch.answered_by());
        self.throttle_lists_of_config_maps(None);
    }

    pub(crate) fn throttle_lists_of_config_maps(&self, bytes_per_second: Option<u32>) {
        let lists = RequestFilter::both("list", self.sim.resource("configmaps").unwrap());
        for instance in [0, 1] {
            self.sim.instance(instance).throttle_only(lists.clone(), bytes_per_second);
        }
    }

    /// Restarts both instances at once, after a write, so that every feed has to list. Their watches end cleanly.
    pub(crate) fn restart_apiservers(&self) {
        self.sim.with(|cluster| {
            let resource = cluster.resource("namespaces").unwrap();
            let body = Node::parse(br#"{"metadata":{"generateName":"restart-"}}"#).unwrap();
            cluster.apply(Op::Create { resource, namespace: None, body }).unwrap();
            for instance in [0, 1].map(InstanceId) {
                cluster.inject(Fault::Restart(instance));
                cluster.inject(Fault::EndStreams(instance));
            }
        });
    }

    /// A limiter for each process that holds shards.
    pub(crate) fn memory_limiters(&self, limit: usize) -> Limiters {
        let mut limiters = Limiters { checks: Vec::new(), metrics: MemoryMetrics::default() };
        if self.shard_nodes() == 0 {
            limiters.add(limit, self.mirrors.clone(), self.mirrors.started());
        }
        for host in (0..self.shard_nodes()).map(|node| self.fleet().host(node)) {
            limiters.add(limit, host.clone(), host.started());
        }
        limiters
    }

    /// Asserts how reads are served after the mirror of config maps was abandoned.
    pub(crate) async fn assert_only_config_maps_pass_through(&self) {
        let maps = Selection::all(&self.collection("configmaps")).in_namespace("team-1");
        let part = maps.clone().uids(HashRange { from: 0, to: 8 });
        for query in ["resourceVersion=0", "watch=1&resourceVersion=0"] {
            self.client.get(&part.path(query)).await.assert_status(429, "TooManyRequests");
        }
        let watch = self.client.watch(&maps.path("watch=1&resourceVersion=0")).await;
        assert_eq!(watch.answered_by(), "passed; not mirrored");
        let list = self.client.get(&maps.path("resourceVersion=0")).await;
        assert_eq!((list.code, list.answered_by()), (200, "passed; not mirrored"));
        assert!(self.passed_for(Pass::Refused(Refusal::MemoryLimit)) > 0);
        self.sync_informers("passed; not mirrored").await;
        self.assert_large_informers_take_turns().await;
        self.client.get("/api/v1/pods?resourceVersion=0").await.assert_mirrored();
        self.client.watch("/api/v1/pods?watch=1&resourceVersion=0").await.assert_mirrored();
    }

    /// Runs one check that finds a process over its limit with nothing to free. `None` selects the proxy.
    pub(crate) fn exhaust_memory(&self, memory_pressure: Option<&MemoryPressure>) {
        let memory_pressure = memory_pressure.unwrap_or(&self.memory_pressure).clone();
        MemoryLimiter::new(
            without_ceiling(0),
            Arc::new(Unfreeable),
            Instant::now(),
            memory_pressure,
            MemoryMetrics::default(),
        )
        .check();
    }
}

/// Limits only the memory that mirrors account for.
fn without_ceiling(limit: usize) -> MemoryLimits {
    MemoryLimits { limit, ceiling: usize::MAX, in_use: || 0 }
}
