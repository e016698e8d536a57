//! Memory limit checks that a test triggers.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use weir_daemon::memory_pressure::MemoryPressure;
use weir_proxy::internal::PassCause;
use weir_proxy::mirror::registry::Mirrors;
use weir_shard_node::memory::{MemoryHolder, MemoryLimiter, MemoryMetrics};
use weir_shard_node::shard::cell::ShardCell;
use weir_sim::RequestFilter;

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

    fn drop_answers(&self) -> usize {
        0
    }

    fn end_idle(&self, _: usize) -> usize {
        0
    }
}

impl World {
    /// Runs one check as if `aged` more seconds had passed.
    pub(crate) fn check_memory(&self, limit: usize, aged: u64) {
        let started = self.mirrors.started().checked_sub(Duration::from_secs(aged)).unwrap();
        let metrics = MemoryMetrics::default();
        let limiter: MemoryLimiter<Mirrors> = MemoryLimiter::for_holder(
            limit,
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
        let lists = RequestFilter::both("list", self.sim.resource("configmaps").unwrap());
        let throttle = |rate| {
            for instance in [0, 1] {
                self.sim.instance(instance).throttle_only(lists.clone(), rate);
            }
        };
        throttle(Some(500_000));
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
        throttle(None);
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
        assert!(self.passed_for(PassCause::TooLarge) > 0);
        self.sync_informers("passed; not mirrored").await;
        self.assert_large_informers_take_turns().await;
        self.client.get("/api/v1/pods?resourceVersion=0").await.assert_mirrored();
        self.client.watch("/api/v1/pods?watch=1&resourceVersion=0").await.assert_mirrored();
    }

    /// Runs one check that finds a process over its limit with nothing to free. `None` selects the proxy.
    pub(crate) fn exhaust_memory(&self, memory_pressure: Option<&MemoryPressure>) {
        let memory_pressure = memory_pressure.unwrap_or(&self.memory_pressure).clone();
        MemoryLimiter::for_holder(
            0,
            Arc::new(Unfreeable),
            Instant::now(),
            memory_pressure,
            MemoryMetrics::default(),
        )
        .check();
    }
}
