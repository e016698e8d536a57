//! The end of a run: writes stop and all messages are delivered. Then the clients' events are checked against
//! upstream's history, and the stores against upstream's content.

use std::time::Duration;

use weir_core::Slot;
use weir_tests::checker::{Item, Version, check_list, check_watch};
use weir_tests::model::Upstream;

use crate::client::Client;
use crate::proxy::Proxy;
use crate::world::World;

/// The maximum rounds until quiescence. A run of a few hundred steps needs far fewer.
const MAX_ROUNDS: usize = 5_000;

/// The steps of log requests per proxy and round.
const LOG_STEPS_PER_ROUND: usize = 8;

impl World {
    pub(crate) fn run_to_quiescence(&mut self) {
        self.repair_all_sessions();
        for _ in 0..MAX_ROUNDS {
            if !self.round() {
                return;
            }
        }
        panic!("no quiescence after {MAX_ROUNDS} rounds: {:?}", self.proxies);
    }

    /// Steps every component once. Returns false if none had anything to do.
    pub(crate) fn round(&mut self) -> bool {
        let mut has_progressed = false;
        for feed in 0..self.feeds.len() {
            has_progressed |= self.read_from(feed);
        }
        has_progressed |= self.step_copy();
        for ordinal in 0..self.shards.len() {
            for feed in 0..self.feeds.len() {
                has_progressed |= self.pull_from(ordinal, feed);
            }
            for proxy in 0..self.proxies.len() {
                has_progressed |= self.proxies[proxy].deliver_to(ordinal, &mut self.shards[ordinal]);
                let (proxies, mut proxy_context) = self.proxies();
                has_progressed |= proxies[proxy].deliver_from(ordinal, &mut proxy_context);
            }
        }
        self.retry_log_requests();
        self.move_to_local_replica();
        for proxy in (0..self.proxies.len()).flat_map(|proxy| [proxy; LOG_STEPS_PER_ROUND]) {
            has_progressed |= self.step_log_request_of(proxy);
        }
        for index in (0..self.clients.len()).rev() {
            has_progressed |= self.step_one(index, false);
        }
        has_progressed || self.proxies.iter().any(Proxy::is_busy)
    }

    /// Checks that all shards and open clients are complete, and disconnects the clients.
    pub(crate) fn check_open_clients(&mut self) {
        let revision = self.histories.last().map_or_default(Upstream::revision);
        for shard in self.shards.iter().filter(|shard| !shard.is_unloaded_local()) {
            let window = shard.node.window().expect("every shard has content at the end");
            assert_eq!(window.frontier, revision, "every shard is complete at the end");
        }
        for mut client in std::mem::take(&mut self.clients) {
            assert!(client.cut.is_none(), "a client outlived a restore: {client:?}");
            client.watch.complete_to = revision;
            assert!(client.watch.position() >= revision, "an open client ends with a bookmark: {client:?}");
            self.coverage.complete += 1;
            self.check_client(&client);
            let at = client.proxy;
            let (proxies, mut proxy_context) = self.proxies();
            client.leave(&mut proxies[at], &mut proxy_context);
        }
    }

    pub(crate) fn check_client(&self, client: &Client) {
        let upstream = &self.histories[client.epoch];
        let selector = &self.interests[client.interest_index];
        let selection = |version: &Version| upstream.means(selector, version);
        let mut watch = client.watch.clone();
        watch.items.truncate(client.cut.unwrap_or(usize::MAX));
        let summary = || format!("{} after {}: {}", selector.name, watch.after, brief(&watch.items));
        if let Err(error) = check_watch(upstream.history(), &selection, &watch) {
            panic!("{error}\n{}\n{:?}", summary(), self.settings);
        }
        if let Some(Err(error)) =
            client.list.as_ref().map(|list| check_list(upstream.history(), &selection, list))
        {
            panic!("{error}\n{}\n{:?}", summary(), self.settings);
        }
    }

    /// Checks that departed clients and expired logs leave no state behind.
    pub(crate) fn check_cleanup(&mut self) {
        self.run_to_quiescence();
        self.check();
        let revision = self.histories.last().map_or_default(Upstream::revision);
        for proxy in &self.proxies {
            assert!(proxy.merges.is_empty() && proxy.hubs.is_empty() && !proxy.has_log_requests());
            assert!(proxy.merges.unavailable_shards().is_empty(), "every shard has a node at the end");
            assert_eq!(proxy.merges.frontier(), revision, "a proxy's frontier is current at the end");
        }
        self.now += self.settings.window.max_age + self.settings.window.min_age + Duration::from_secs(1);
        let Some(upstream) = self.histories.last() else { return };
        for shard in self.shards.iter_mut().filter(|shard| !shard.is_unloaded_local()) {
            shard.node.trim(self.now);
            shard.node.store().check();
            assert_eq!(shard.node.interests(), 0, "registrations end with their clients");
            let own_pods: Vec<_> =
                upstream.pods().values().filter(|pod| shard.slots.contains(Slot::of(pod.hash()))).collect();
            let stats = shard.node.store().stats();
            assert_eq!((stats.live_objects, stats.log_events, stats.log_bytes), (own_pods.len(), 0, 0));
        }
    }
}

fn brief(items: &[Item]) -> String {
    let brief = items.iter().map(|item| match item {
        Item::Event(seen) => format!("{:?} {}", seen.kind, seen.version.rv),
        Item::Bookmark(at) => format!("bookmark {at}"),
    });
    brief.collect::<Vec<_>>().join(", ")
}
