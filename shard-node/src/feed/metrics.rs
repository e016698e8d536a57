//! Feed metrics, by resource. The counters outlive a feed, so they do not reset when a mirror restarts.

use prometheus_client::metrics::{counter::Counter, family::Family};
use prometheus_client::registry::Registry;
use weir_core::GroupVersionResource;

/// The only label: the resource as it appears in logs. There is one value for each resource ever mirrored.
type Label = [(&'static str, String); 1];

/// The counters of all feeds of a process.
#[derive(Clone, Debug, Default)]
pub struct FeedMetrics {
    lists: Family<Label, Counter>,
    late_lists: Family<Label, Counter>,
    watches: Family<Label, Counter>,
    backfills: Family<Label, Counter>,
    restores: Family<Label, Counter>,
    ticks: Family<Label, Counter>,
    failed_ticks: Family<Label, Counter>,
    rejected_probes: Family<Label, Counter>,
    silent_watches: Family<Label, Counter>,
    order_violations: Family<Label, Counter>,
}

/// The counters of one mirror's feeds.
#[derive(Clone, Debug, Default)]
pub struct FeedCounters {
    /// Lists that upstream served, in full or in part.
    pub lists: Counter,
    /// Lists started alongside a watch, for late subscribers.
    pub(crate) late_lists: Counter,
    /// Main watches opened.
    pub(crate) watches: Counter,
    /// Backfills started.
    pub(crate) backfills: Counter,
    /// Histories started after the first: upstream was rolled back, a subscriber reported a newer history, or
    /// a history was invalidated.
    pub(crate) restores: Counter,
    /// Ticks sent.
    pub(crate) ticks: Counter,
    /// Ticks that were rejected, timed out or were not written.
    pub(crate) failed_ticks: Counter,
    /// Freshness probes that upstream rejected.
    pub(crate) rejected_probes: Counter,
    /// Watches that had stopped without ending.
    pub(crate) silent_watches: Counter,
    /// Events that upstream sent out of order.
    pub(crate) order_violations: Counter,
}

impl FeedMetrics {
    /// Registers the counters.
    pub fn register(&self, registry: &mut Registry) {
        let Self {
            lists,
            late_lists,
            watches,
            backfills,
            restores,
            ticks,
            failed_ticks,
            rejected_probes,
            silent_watches,
            order_violations,
        } = self;
        let mut add = |name: &str, help: &str, family: &Family<Label, Counter>| {
            registry.register(name, help, family.clone());
        };
        add("upstream_lists", "Lists that feeds started at the apiserver", lists);
        add("feed_late_lists", "Extra upstream lists for shards that subscribed late", late_lists);
        add("feed_watches", "Watches that feeds opened at the apiserver", watches);
        add(
            "feed_backfills",
            "Extra upstream watches for shards that were behind the feed's buffer",
            backfills,
        );
        add("feed_restores", "New histories, after a restore or a failed consistency check", restores);
        add("feed_ticks", "Ticks sent to prove a quiet mirror fresh", ticks);
        add("feed_failed_ticks", "Ticks that were rejected, timed out or changed nothing", failed_ticks);
        let help = "Freshness probes that the apiserver rejected";
        add("feed_refused_questions", help, rejected_probes);
        add(
            "feed_silent_watches",
            "Watches that had stopped without ending, and were opened again",
            silent_watches,
        );
        add(
            "feed_order_violations",
            "New histories after the apiserver sent an event out of order",
            order_violations,
        );
    }

    /// The counters of one mirror.
    pub fn of(&self, resource: &GroupVersionResource) -> FeedCounters {
        let label = [("resource", resource.to_string())];
        let of = |family: &Family<Label, Counter>| family.get_or_create(&label).clone();
        FeedCounters {
            lists: of(&self.lists),
            late_lists: of(&self.late_lists),
            watches: of(&self.watches),
            backfills: of(&self.backfills),
            restores: of(&self.restores),
            ticks: of(&self.ticks),
            failed_ticks: of(&self.failed_ticks),
            rejected_probes: of(&self.rejected_probes),
            silent_watches: of(&self.silent_watches),
            order_violations: of(&self.order_violations),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_counters_of_a_mirror_outlive_its_feed() {
        let metrics = FeedMetrics::default();
        let mut registry = Registry::default();
        metrics.register(&mut registry);
        let pods = GroupVersionResource::new("", "v1", "pods");
        metrics.of(&pods).lists.inc();
        metrics.of(&pods).lists.inc();
        let mut text = String::new();
        prometheus_client::encoding::text::encode(&mut text, &registry).unwrap();
        let line = format!("upstream_lists_total{{resource=\"{pods}\"}} 2");
        assert!(text.lines().any(|found| found == line), "{text}");
    }
}
