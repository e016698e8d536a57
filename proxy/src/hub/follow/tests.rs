//! Tests of followers across a relist or restore, over one local node and under paused time.

use std::sync::Arc;

use prometheus_client::encoding::prometheus_text;
use prometheus_client::registry::Registry;
use tokio::task::JoinSet;
use weir_core::interest::Interest;
use weir_core::message::{Change, ChangeKind, FeedMessage, ListChunk, ListId};
use weir_core::object::{Object, ObjectSchema};
use weir_core::selector::FieldTable;
use weir_core::{GroupVersionResource, SourceId, Statement, WindowBounds};
use weir_reads::rules::MAX_EVENT_DELAY;
use weir_shard_node::ShardCell;

use super::*;
use crate::hub::delivery::DeliveryMetrics;
use crate::hub::fanout::Fanout;
use crate::shards::Shards;

/// A ConfigMap mirror on one node.
struct TestMirror {
    schema: ObjectSchema,
    node: Arc<ShardCell>,
    fanout: Arc<Fanout>,
    _tasks: JoinSet<()>,
}

fn rv(number: u64) -> ResourceVersion {
    ResourceVersion::new(number)
}

impl TestMirror {
    async fn listed(at: u64) -> Self {
        let resource = GroupVersionResource::new("", "v1", "configmaps");
        let schema = ObjectSchema::new(FieldTable::of(&resource, None)).unwrap();
        let node = Arc::new(ShardCell::new(SlotSet::of_shard(0, 1), WindowBounds::default()));
        let fanout = Arc::new(Fanout::new(Shards::local(vec![node.clone()]), None, MAX_EVENT_DELAY));
        let mut tasks = JoinSet::new();
        tasks.spawn(fanout.clone().run());
        let mirror = Self { schema, node, fanout, _tasks: tasks };
        mirror.list(1, at);
        mirror.fanout.frontier().wait_for(|frontier| *frontier >= rv(at)).await.unwrap();
        mirror
    }

    fn object(&self, at: u64) -> Arc<Object> {
        let json = format!(
            r#"{{"metadata":{{"name":"one","namespace":"ns","uid":"one","resourceVersion":"{at}"}}}}"#
        );
        Arc::new(Object::parse(json.as_bytes(), &self.schema).unwrap())
    }

    fn list(&self, list: u64, at: u64) {
        let list = ListId(list);
        let objects = vec![self.object(at)];
        self.feed(FeedMessage::List(ListChunk { list, at: rv(at), seq: 0, is_last: true, objects }));
    }

    fn change(&self, source: u64, after: u64, at: u64) {
        let change = Change { rv: rv(at), kind: ChangeKind::Put, object: self.object(at) };
        let statement = Statement::new(SourceId(source), rv(after), rv(at), vec![change]).unwrap();
        self.feed(FeedMessage::Statement(statement));
    }

    fn feed(&self, message: FeedMessage) {
        self.node.on_feed(message, Default::default()).unwrap();
    }

    fn follower(&self, after: u64) -> HubFollower {
        let lease = self.fanout.follow(&Arc::new(Interest::everything()));
        HubFollower::new(lease, rv(after), self.fanout.shards().history())
    }
}

/// Waits for the next events or the end of the watch.
async fn next(follower: &mut HubFollower) -> Result<Vec<u64>, End> {
    loop {
        match follower.advance().await {
            Next::Events(events) => return Ok(events.iter().map(|event| event.rv.get()).collect()),
            Next::Nothing(_) => follower.changed().await,
            Next::Ended(end) => return Err(end),
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_watch_from_after_a_relist_continues_while_an_older_one_ends() {
    let mirror = TestMirror::listed(100).await;
    let mut old = mirror.follower(100);
    tokio::task::yield_now().await;
    mirror.list(2, 200);
    // The list is readable before the merges see it, so the hub starts at their older frontier.
    let mut new = mirror.follower(200);
    mirror.change(1, 200, 205);
    assert_eq!(next(&mut old).await, Err(End::TooOld));
    assert_eq!(next(&mut new).await, Ok(vec![205]));
}

#[tokio::test(start_paused = true)]
async fn a_restore_ends_every_watch() {
    let mirror = TestMirror::listed(100).await;
    let mut client = mirror.follower(100);
    tokio::task::yield_now().await;
    mirror.feed(FeedMessage::Restored(History::new(2)));
    mirror.list(2, 50);
    assert_eq!(next(&mut client).await, Err(End::Restored));
}

#[tokio::test(start_paused = true)]
async fn delivery_lag_is_sampled_from_each_watch_in_turn() {
    let metrics = DeliveryMetrics::default();
    let mirror = TestMirror::listed(100).await;
    mirror.fanout.measure_delivery_lag(metrics.of(&weir_core::GroupResource::parse("configmaps")));
    let mut fast = mirror.follower(100);
    let mut slow = mirror.follower(100);
    for at in [101, 102] {
        mirror.change(1, at - 1, at);
        assert_eq!(next(&mut fast).await, Ok(vec![at]));
        tokio::time::advance(Duration::from_secs(3)).await;
        assert_eq!(next(&mut slow).await, Ok(vec![at]));
    }

    let mut registry = Registry::default();
    metrics.register(&mut registry);
    let mut page = String::new();
    prometheus_text::encode(&mut page, &registry).unwrap();
    for (bound, count) in [("0.005", 1), ("2.5", 1), ("5", 2), ("+Inf", 2)] {
        let bucket =
            format!("delivery_lag_seconds_bucket{{resource=\"configmaps\",le=\"{bound}\"}} {count}\n");
        assert!(page.contains(&bucket), "{bucket}in\n{page}");
    }
}
