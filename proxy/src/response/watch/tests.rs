//! Tests of watch bodies (drain, bookmarks, initial events) over one local node, under paused time.

mod sharing;

use std::sync::Arc;
use std::time::Duration;

use http_body_util::BodyExt;
use serde_json::Value;
use tokio::task::JoinSet;
use weir_core::interest::Interest;
use weir_core::message::{Change, ChangeKind, FeedMessage, ListChunk, ListId};
use weir_core::object::ObjectSchema;
use weir_core::selector::FieldTable;
use weir_core::{MirrorId, SlotSet, SourceId, Statement, WindowBounds};
use weir_shard_node::ShardCell;

use super::*;
use crate::drain::Drain;
use crate::flow_control::ClientLimiter;
use crate::hub::fanout::Fanout;
use crate::shards::Shards;
use weir_core::Object;
use weir_core::mirror::{JsonForm, MirrorFacts};
use weir_reads::rules::MAX_EVENT_DELAY;

const LENGTH: Duration = Duration::from_secs(30);
/// The number of objects in the initial list, and its revision.
const LISTED: u64 = 100;
/// The total size of a list, large enough to be sent in several chunks.
const LISTED_BYTES: usize = 800_000;

/// A ConfigMap mirror and its drain handle.
struct Fixture {
    listed: u64,
    spec: MirrorSpec,
    node: Arc<ShardCell>,
    fanout: Arc<Fanout>,
    drain: Drain,
    _tasks: JoinSet<()>,
}

/// The options of a test watch.
#[derive(Clone, Copy, PartialEq, Eq)]
enum WatchKind {
    /// Changes after the list.
    Changes,
    /// Changes and bookmarks.
    Bookmarks,
    /// Initial events, an end bookmark, and then changes and bookmarks.
    State,
}

fn rv(number: u64) -> ResourceVersion {
    ResourceVersion::new(number)
}

impl Fixture {
    async fn listed() -> Self {
        Self::of(LISTED).await
    }

    /// Creates a mirror of `listed` objects at revision `listed`.
    async fn of(listed: u64) -> Self {
        Self::paced(listed, MAX_EVENT_DELAY).await
    }

    async fn paced(listed: u64, max_event_delay: Duration) -> Self {
        let id = MirrorId::json("", "v1", "configmaps");
        let schema = ObjectSchema::new(FieldTable::of(&id.resource, None)).unwrap();
        let (kind, is_namespaced, form) = ("ConfigMap".into(), true, JsonForm::BuiltIn);
        let spec = MirrorSpec { id, kind, is_namespaced, form, schema: Arc::new(schema) };
        let node = Arc::new(ShardCell::new(SlotSet::of_shard(0, 1), WindowBounds::default()));
        let fanout = Arc::new(Fanout::new(Shards::local(vec![node.clone()]), None, max_event_delay));
        let mut tasks = JoinSet::new();
        tasks.spawn(fanout.clone().run());
        let fixture = Self { listed, spec, node, fanout, drain: Drain::new(), _tasks: tasks };
        fixture.list(ListId(1), listed).await;
        fixture
    }

    /// Installs a new list, which discards the store's log.
    async fn list(&self, list: ListId, at: u64) {
        let bytes = LISTED_BYTES / self.listed as usize;
        let objects = (1..=self.listed).map(|number| self.padded(number, number, bytes)).collect();
        self.feed(FeedMessage::List(ListChunk { list, at: rv(at), seq: 0, is_last: true, objects }));
        self.reached(at).await;
    }

    fn object(&self, number: u64, at: u64) -> Arc<Object> {
        self.padded(number, at, 0)
    }

    fn padded(&self, number: u64, at: u64, bytes: usize) -> Arc<Object> {
        let padding = "x".repeat(bytes);
        let json = format!(
            r#"{{"metadata":{{"name":"o{number:03}","namespace":"ns","uid":"u{number}","resourceVersion":"{at}"}},"data":{{"x":"{padding}"}}}}"#
        );
        Arc::new(Object::parse(json.as_bytes(), &self.spec.schema).unwrap())
    }

    fn feed(&self, message: FeedMessage) {
        self.node.on_feed(message, Default::default()).unwrap();
    }

    /// Feeds a statement for `(after, to]` in which the first object changes at each of `changes`.
    async fn changed(&self, changes: &[u64], after: u64, to: u64) {
        let changes = changes.iter().map(|at| Change {
            rv: rv(*at),
            kind: ChangeKind::Put,
            object: self.object(1, *at),
        });
        let statement = Statement::new(SourceId(1), rv(after), rv(to), changes.collect()).unwrap();
        self.feed(FeedMessage::Statement(statement));
        self.reached(to).await;
    }

    async fn reached(&self, at: u64) {
        self.fanout.frontier().wait_for(|frontier| *frontier >= rv(at)).await.unwrap();
    }

    /// A watch for five minutes.
    async fn watch(&self, kind: WatchKind) -> WatchStream {
        self.watch_for(kind, Interest::everything()).await
    }

    async fn watch_for(&self, kind: WatchKind, interest: Interest) -> WatchStream {
        let interest = Arc::new(interest);
        let lease = self.fanout.follow(&interest);
        let shards = self.fanout.shards();
        let initial = match kind {
            WatchKind::State => Some(shards.snapshot(&interest, rv(self.listed), None).await.unwrap()),
            WatchKind::Changes | WatchKind::Bookmarks => None,
        };
        let takes_bookmarks = kind != WatchKind::Changes;
        let plan = WatchPlan {
            frames: EventEncoder::new(&self.spec),
            initial: initial.map(Into::into),
            has_end_bookmark: kind == WatchKind::State,
            follower: HubFollower::new(lease, rv(self.listed), shards.history()),
            bookmarks: takes_bookmarks.then(|| BookmarkTemplate::composed(&self.spec)),
            deadline: Instant::now() + Duration::from_secs(300),
            drain_deadline: self.drain.deadline(),
        };
        WatchStream::new(plan, None)
    }
}

/// The next events as type and revision; `None` at the end.
async fn next(stream: &mut WatchStream) -> Option<Vec<String>> {
    let mut chunk = stream.next().await.unwrap()?;
    let length = chunk.len();
    let text = bytes::Buf::copy_to_bytes(&mut chunk, length);
    let events = text.split(|byte| *byte == b'\n').filter(|line| !line.is_empty());
    Some(
        events
            .map(|line| {
                let event: Value = serde_json::from_slice(line).unwrap();
                let at = event["object"]["metadata"]["resourceVersion"].as_str().unwrap();
                format!("{} {at}", event["type"].as_str().unwrap())
            })
            .collect(),
    )
}

#[tokio::test(start_paused = true)]
async fn a_drained_watch_ends_with_available_events_and_a_bookmark() {
    let fixture = Fixture::listed().await;
    let mut with = fixture.watch(WatchKind::Bookmarks).await;
    let mut without = fixture.watch(WatchKind::Changes).await;
    fixture.changed(&[103, 105], 100, 110).await;
    fixture.drain.begin(Duration::ZERO);
    assert_eq!(next(&mut with).await.unwrap(), ["MODIFIED 103", "MODIFIED 105", "BOOKMARK 105"]);
    assert_eq!(next(&mut with).await, None);
    assert_eq!(next(&mut without).await.unwrap(), ["MODIFIED 103", "MODIFIED 105"]);
    assert_eq!(next(&mut without).await, None);
}

#[tokio::test(start_paused = true)]
async fn a_drained_idle_watch_gets_a_bookmark_even_at_its_start_revision() {
    let fixture = Fixture::listed().await;
    let mut quiet = fixture.watch(WatchKind::Bookmarks).await;
    let mut waiting = fixture.watch(WatchKind::Bookmarks).await;
    let start = Instant::now();
    let end = async {
        tokio::time::sleep(Duration::from_secs(1)).await;
        fixture.drain.begin(LENGTH);
    };
    let (last, ()) = tokio::join!(next(&mut quiet), end);
    assert_eq!(last.unwrap(), ["BOOKMARK 100"]);
    assert!(start.elapsed() > Duration::from_secs(1) && start.elapsed() <= LENGTH);
    fixture.changed(&[], 100, 110).await;
    assert_eq!(next(&mut waiting).await.unwrap(), ["BOOKMARK 110"]);
    assert_eq!(next(&mut waiting).await, None);
}

#[tokio::test(start_paused = true)]
async fn a_watch_that_starts_in_a_drain_begins_with_a_bookmark() {
    let fixture = Fixture::listed().await;
    fixture.drain.begin(LENGTH);
    let start = Instant::now();
    let mut with = fixture.watch(WatchKind::Bookmarks).await;
    let mut without = fixture.watch(WatchKind::Changes).await;
    assert_eq!(next(&mut with).await.unwrap(), ["BOOKMARK 100"]);
    assert_eq!(Instant::now(), start);
    assert_eq!(next(&mut with).await.unwrap(), ["BOOKMARK 100"], "the drain's last bookmark");
    assert_eq!(next(&mut with).await, None);
    assert_eq!(next(&mut without).await, None);
}

#[tokio::test(start_paused = true)]
async fn a_stale_mirror_ends_a_new_watch_with_a_bookmark() {
    let fixture = Fixture::listed().await;
    let mut with = fixture.watch(WatchKind::Bookmarks).await;
    let mut without = fixture.watch(WatchKind::Changes).await;
    fixture.fanout.set_stale(true);
    assert_eq!(next(&mut with).await.unwrap(), ["BOOKMARK 100"]);
    assert_eq!(next(&mut with).await, None);
    assert_eq!(next(&mut without).await, None);
}

#[tokio::test(start_paused = true)]
async fn continuous_events_do_not_delay_a_drain() {
    let fixture = Fixture::listed().await;
    let mut busy = fixture.watch(WatchKind::Changes).await;
    fixture.drain.begin(LENGTH);
    let (mut at, start) = (LISTED, Instant::now());
    loop {
        fixture.changed(&[at + 1], at, at + 1).await;
        at += 1;
        let Some(events) = next(&mut busy).await else { break };
        assert_eq!(events, [format!("MODIFIED {at}")]);
        assert!(start.elapsed() <= LENGTH, "the watch outlived the drain");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_drain_waits_for_initial_events_and_their_end_bookmark() {
    let fixture = Fixture::listed().await;
    let mut initial = fixture.watch(WatchKind::State).await;
    let first = next(&mut initial).await.unwrap().len();
    assert!(first < LISTED as usize, "there is more to come");
    fixture.drain.begin(LENGTH);
    // A watch without pending initial events would have ended by now.
    tokio::time::sleep(LENGTH.mul_f64(0.92)).await;
    let mut rest = Vec::new();
    while let Some(events) = next(&mut initial).await {
        rest.extend(events);
    }
    assert_eq!(rest.len(), LISTED as usize - first + 2, "{rest:?}");
    assert_eq!(rest[rest.len() - 2..], ["BOOKMARK 100"; 2], "that of the initial events, and the drain's");
}

#[tokio::test(start_paused = true)]
async fn the_final_drain_deadline_ends_initial_events_without_a_bookmark() {
    let fixture = Fixture::listed().await;
    let mut initial = fixture.watch(WatchKind::State).await;
    assert!(next(&mut initial).await.unwrap().len() < LISTED as usize, "there is more to come");
    fixture.changed(&[103], 100, 110).await;
    fixture.drain.begin(LENGTH);
    tokio::time::sleep(LENGTH.mul_f64(0.96)).await;
    assert_eq!(next(&mut initial).await, None);
    let body = watch(
        fixture.watch(WatchKind::State).await.plan,
        &RequestGuard::unlimited(),
        None,
        &Extensions::new(),
    )
    .collect()
    .await
    .unwrap()
    .to_bytes();
    assert!(body.is_empty(), "a new watch ends immediately");
}

#[tokio::test(start_paused = true)]
async fn a_watch_is_work_for_its_connection_until_it_has_caught_up() {
    let fixture = Fixture::listed().await;
    let connection = ClientLimiter::default().cpu().connect([127, 0, 0, 1].into());
    let mut request = Extensions::new();
    request.insert(connection.clone());
    let plan = fixture.watch(WatchKind::State).await.plan;
    let mut body = watch(plan, &RequestGuard::unlimited(), None, &request);
    while tokio::time::timeout(Duration::from_secs(1), body.frame()).await.is_ok() {
        assert!(connection.has_work(), "during the initial events");
    }
    assert!(!connection.has_work());
    fixture.changed(&[103], 100, 110).await;
    body.frame().await.unwrap().unwrap();
    assert!(!connection.has_work(), "during a new event");
}

#[tokio::test(start_paused = true)]
async fn a_watch_of_tables_stays_work() {
    let fixture = Fixture::listed().await;
    let connection = ClientLimiter::default().cpu().connect([127, 0, 0, 1].into());
    let mut stream = fixture.watch(WatchKind::Changes).await;
    stream.plan.frames = EventEncoder::for_table(&MirrorFacts {
        list_kind: "Table".into(),
        warnings: Vec::new(),
        has_unknown_list_fields: false,
        bookmark: BookmarkTemplate::composed(&fixture.spec),
    });
    stream.work = Some(connection.begin_work());
    assert!(stream.next().now_or_never().is_none(), "it has caught up");
    assert!(connection.has_work());
}

#[tokio::test(start_paused = true)]
async fn bw04_the_end_bookmark_is_immediate_and_others_follow_within_a_minute() {
    let fixture = Fixture::listed().await;
    let mut stream = fixture.watch(WatchKind::State).await;
    let (started, mut events) = (Instant::now(), Vec::new());
    while !events.last().is_some_and(|event: &String| event.starts_with("BOOKMARK")) {
        events.extend(next(&mut stream).await.unwrap());
    }
    assert_eq!(events.len(), LISTED as usize + 1);
    assert_eq!(Instant::now(), started, "the end bookmark is immediate");
    for at in [LISTED + 5, LISTED + 9] {
        let before = Instant::now();
        fixture.changed(&[], at - 5, at).await;
        assert_eq!(next(&mut stream).await.unwrap(), [format!("BOOKMARK {at}")]);
        assert!(before.elapsed() <= Duration::from_secs(75), "{:?}", before.elapsed());
    }
}

#[tokio::test(start_paused = true)]
async fn a_long_watch_ends_with_a_bookmark_unless_its_initial_events_are_incomplete() {
    let fixture = Fixture::listed().await;
    let mut with = fixture.watch(WatchKind::Bookmarks).await;
    let mut without = fixture.watch(WatchKind::Changes).await;
    let mut initial = fixture.watch(WatchKind::State).await;
    let last_moment = with.plan.deadline - Duration::from_millis(100);
    let change = async {
        sleep_until(last_moment).await;
        fixture.changed(&[], LISTED, 110).await;
    };
    let read = async { while next(&mut with).await.unwrap() != ["BOOKMARK 110"] {} };
    tokio::join!(read, change);
    assert_eq!(
        [next(&mut with).await, next(&mut without).await, next(&mut initial).await],
        [None, None, None]
    );
}

#[tokio::test(start_paused = true)]
async fn bw11_bookmarks_are_sent_when_selectors_filter_all_events() {
    let fixture = Fixture::listed().await;
    let labels = |text| weir_core::selector::LabelSelector::parse(text).unwrap();
    let shard = "shardRange(object.metadata.uid,'0x0','0x1')";
    let shard = Some(weir_core::shard_selector::ShardSelector::parse(shard).unwrap());
    let everywhere = weir_core::interest::Scope::default;
    let nowhere = weir_core::interest::Scope { namespace: Some("nowhere".into()), name: None };
    for (number, interest) in (0..).zip([
        Interest::new(everywhere(), labels("nobody=has"), Vec::new(), None),
        Interest::new(everywhere(), labels(""), Vec::new(), shard),
        Interest::all_of(nowhere),
    ]) {
        let after = LISTED + number * 10;
        let mut stream = fixture.watch_for(WatchKind::Bookmarks, interest).await;
        fixture.changed(&[after + 1, after + 2, after + 3], after, after + 10).await;
        assert_eq!(next(&mut stream).await.unwrap(), [format!("BOOKMARK {}", after + 10)]);
    }
}

/// After a relist, only objects that were already read can be sent, which reveals how many those are.
#[tokio::test(start_paused = true)]
async fn initial_events_are_sent_before_the_whole_snapshot_is_read() {
    const OBJECTS: u64 = 10_000;
    /// An upper bound on one batch plus one chunk of read-ahead from the shard.
    const MAX_READ_AHEAD: usize = 1_024 + 512;
    let fixture = Fixture::of(OBJECTS).await;
    let mut body = watch(
        fixture.watch(WatchKind::State).await.plan,
        &RequestGuard::unlimited(),
        None,
        &Extensions::new(),
    );
    let mut sent = events_of(body.frame().await);
    assert!((1..MAX_READ_AHEAD).contains(&sent), "{sent}");
    fixture.list(ListId(2), OBJECTS + 1).await;
    while let frame @ Some(Ok(_)) = body.frame().await {
        sent += events_of(frame);
    }
    assert!(sent <= MAX_READ_AHEAD, "{sent} of {OBJECTS} objects were read before the first one was sent");
}

/// The number of events in a body frame.
fn events_of<D: bytes::Buf, E: std::fmt::Debug>(frame: Option<Result<http_body::Frame<D>, E>>) -> usize {
    let Ok(mut data) = frame.unwrap().unwrap().into_data() else { return 0 };
    let length = data.remaining();
    data.copy_to_bytes(length).iter().filter(|byte| **byte == b'\n').count()
}

/// More events occur between any two chunks of initial events than a hub holds.
#[tokio::test(start_paused = true)]
async fn bw12_slowly_read_initial_events_complete_and_the_watch_continues() {
    const BETWEEN: u64 = 3_000;
    let fixture = Fixture::listed().await;
    let mut stream = fixture.watch(WatchKind::State).await;
    let (mut events, mut last) = (Vec::new(), LISTED);
    while !events.last().is_some_and(|event: &String| event.starts_with("BOOKMARK")) {
        events.extend(next(&mut stream).await.unwrap());
        let changes: Vec<_> = (last + 1..=last + BETWEEN).collect();
        fixture.changed(&changes, last, last + BETWEEN).await;
        last += BETWEEN;
    }
    assert_eq!(events.len(), LISTED as usize + 1, "initial events and end bookmark, without a restart");
    let mut seen = LISTED;
    while seen < last {
        for event in next(&mut stream).await.unwrap() {
            if !event.starts_with("BOOKMARK") {
                seen += 1;
                assert_eq!(event, format!("MODIFIED {seen}"));
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_watch_without_progress_has_a_bookmark_each_minute_also_across_a_move() {
    let fixture = Fixture::listed().await;
    let mut stream = fixture.watch(WatchKind::Bookmarks).await;
    for _ in 0..2 {
        let bookmark =
            tokio::time::timeout(BOOKMARK_INTERVAL + Duration::from_secs(1), next(&mut stream)).await;
        assert_eq!(bookmark.unwrap().unwrap(), [format!("BOOKMARK {LISTED}")]);
    }
    let quiet_since = Instant::now();
    tokio::time::sleep(Duration::from_secs(50)).await;
    let mut moved = moved_watch(stream.plan, &RequestGuard::unlimited(), quiet_since, &Extensions::new());
    assert_eq!(events_of(moved.frame().await), 1);
    assert_eq!(quiet_since.elapsed().as_secs(), BOOKMARK_INTERVAL.as_secs());
}
