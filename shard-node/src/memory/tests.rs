//! Tests of the order in which memory is freed, with real shards and paused time.

mod rings;

use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;
use weir_core::message::{FeedMessage, ListChunk, ListId};
use weir_core::statement::Statement;
use weir_core::{SlotSet, SourceId, WindowBounds};
use weir_daemon::memory_pressure::RequestClass;

use super::*;
use crate::testing::{Pod, rv};

/// Two mirrors: one in use, one not.
struct TwoMirrors {
    used: Arc<ShardCell>,
    unused: Mutex<Option<Arc<ShardCell>>>,
    other_bytes: usize,
    responses: AtomicUsize,
}

impl MemoryHolder for TwoMirrors {
    fn cells(&self) -> Vec<Arc<ShardCell>> {
        self.unused.lock().iter().chain([&self.used]).cloned().collect()
    }

    fn other_bytes(&self) -> usize {
        self.other_bytes + self.responses.load(Ordering::Relaxed)
    }

    fn drop_cached_responses(&self) -> usize {
        self.responses.swap(0, Ordering::Relaxed)
    }

    fn end_idle(&self, _: usize) -> usize {
        self.unused.lock().take().map_or(0, |cell| cell.stats().accounted())
    }
}

/// A shard with one pod that was changed at the given times, in seconds.
fn cell(seconds: &[u64]) -> Arc<ShardCell> {
    let pod = Pod { padding: 10_000, ..Pod::new("ns", "pod", "uid") };
    let cell = ShardCell::new(SlotSet::ALL, WindowBounds::default());
    let objects = vec![pod.object(1)];
    let list = ListChunk { list: ListId(1), at: rv(1), seq: 0, is_last: true, objects };
    cell.on_feed(FeedMessage::List(list), Duration::ZERO).unwrap();
    for (at, second) in (2..).zip(seconds) {
        let statement = Statement::new(SourceId(1), rv(at - 1), rv(at), vec![pod.put(at)]).unwrap();
        cell.on_feed(FeedMessage::Statement(statement), Duration::from_secs(*second)).unwrap();
    }
    Arc::new(cell)
}

fn limiter(limit: usize, mirrors: &Arc<TwoMirrors>, pressure: &MemoryPressure) -> MemoryLimiter<TwoMirrors> {
    let started = Instant::now();
    MemoryLimiter::new(
        without_ceiling(limit),
        mirrors.clone(),
        started,
        pressure.clone(),
        MemoryMetrics::default(),
    )
}

/// Limits only the memory that mirrors account for.
fn without_ceiling(limit: usize) -> MemoryLimits {
    MemoryLimits { limit, ceiling: usize::MAX, in_use: || 0 }
}

fn accounted(mirrors: &TwoMirrors) -> usize {
    mirrors.cells().iter().map(|cell| cell.stats().accounted()).sum()
}

fn events(cell: &ShardCell) -> usize {
    cell.stats().log_events
}

/// Two mirrors: one with changes that are 500, 100, 50 and 0 s old, and one with a change that is 300 s old.
async fn mirrors() -> (Arc<TwoMirrors>, Instant) {
    let used = cell(&[0, 400, 450, 500]);
    let unused = cell(&[200]);
    let started = Instant::now();
    tokio::time::advance(Duration::from_secs(500)).await;
    (
        Arc::new(TwoMirrors {
            used,
            unused: Mutex::new(Some(unused)),
            other_bytes: 0,
            responses: AtomicUsize::new(0),
        }),
        started,
    )
}

#[tokio::test(start_paused = true)]
async fn memory_is_freed_in_order_and_requests_are_refused_last() {
    let (mirrors, started) = mirrors().await;
    let pressure = MemoryPressure::default();
    let metrics = MemoryMetrics::default();
    let enforce = |limit: usize| {
        let limiter = MemoryLimiter::new(
            without_ceiling(limit),
            mirrors.clone(),
            started,
            pressure.clone(),
            metrics.clone(),
        );
        limiter.check();
    };
    let steps = || {
        let MemoryMetrics { windows, idle_mirrors, young_windows, lists, watches, .. } = &metrics;
        [windows, idle_mirrors, young_windows, lists, watches]
            .map(prometheus_client::metrics::counter::Counter::get)
    };
    let total = accounted(&mirrors);
    enforce(total);
    assert_eq!((accounted(&mirrors), steps()), (total, [0; 5]), "within the limit");
    enforce(total - 1);
    assert_eq!((events(&mirrors.used), steps()), (3, [1, 0, 0, 0, 0]), "the oldest change of all");
    let unused = mirrors.unused.lock().clone().unwrap();
    assert_eq!(events(&unused), 1, "a younger one of another mirror stays");
    enforce(accounted(&mirrors) - 1);
    assert_eq!((events(&unused), events(&mirrors.used)), (0, 3));
    enforce(accounted(&mirrors) - 1);
    assert_eq!((events(&mirrors.used), steps()), (2, [3, 0, 0, 0, 0]), "events younger than 75 s are kept");
    enforce(accounted(&mirrors) - 1);
    assert!(mirrors.unused.lock().is_none(), "then the unused mirror is stopped");
    assert_eq!((events(&mirrors.used), steps()), (2, [3, 1, 0, 0, 0]));
    enforce(accounted(&mirrors) - 1);
    assert_eq!(
        (events(&mirrors.used), steps()),
        (1, [3, 1, 1, 0, 0]),
        "then events younger than 75 s are dropped, oldest first"
    );
    enforce(1);
    let left = mirrors.used.stats();
    assert_eq!((left.log_events, left.live_objects, steps()), (0, 1, [3, 1, 2, 1, 0]));
    assert!(pressure.refuses(RequestClass::Lists) && !pressure.refuses(RequestClass::Watches));
    enforce(1);
    assert!(pressure.refuses(RequestClass::Watches) && steps()[4] == 1);
    enforce(1);
    assert_eq!(steps(), [3, 1, 2, 1, 1], "there is no further class to reject");
    assert_eq!(mirrors.used.stats().live_objects, 1);
}

#[tokio::test(start_paused = true)]
async fn cached_responses_are_dropped_first() {
    let (mirrors, started) = mirrors().await;
    let metrics = MemoryMetrics::default();
    let total = accounted(&mirrors);
    mirrors.responses.store(1_000, Ordering::Relaxed);
    let enforce = |limit| {
        MemoryLimiter::new(
            without_ceiling(limit),
            mirrors.clone(),
            started,
            MemoryPressure::default(),
            metrics.clone(),
        )
        .check();
        (accounted(&mirrors), metrics.responses.get(), metrics.windows.get())
    };
    assert_eq!(enforce(total + 1_000), (total, 0, 0), "within the limit");
    assert_eq!(enforce(total + 999), (total, 1, 0));
    assert_eq!(mirrors.responses.load(Ordering::Relaxed), 0);
    let (left, dropped, cut) = enforce(total - 1);
    assert!(left < total && (dropped, cut) == (1, 1), "there are none left");
}

#[tokio::test(start_paused = true)]
async fn load_shedding_ends_step_by_step_well_below_the_limit() {
    let (mirrors, _) = mirrors().await;
    let pressure = MemoryPressure::default();
    for _ in 0..3 {
        limiter(0, &mirrors, &pressure).check();
    }
    let left = accounted(&mirrors);
    limiter(left, &mirrors, &pressure).check();
    assert!(pressure.refuses(RequestClass::Watches), "at the limit nothing changes");
    limiter(2 * left, &mirrors, &pressure).check();
    assert!(!pressure.refuses(RequestClass::Watches) && pressure.refuses(RequestClass::Lists));
    limiter(2 * left, &mirrors, &pressure).check();
    assert!(!pressure.refuses(RequestClass::Lists));
}

#[tokio::test(start_paused = true)]
async fn memory_outside_the_shards_counts() {
    let pressure = MemoryPressure::default();
    let mirrors = TwoMirrors {
        used: cell(&[0]),
        unused: Mutex::default(),
        other_bytes: 1 << 30,
        responses: AtomicUsize::new(0),
    };
    limiter(1 << 29, &Arc::new(mirrors), &pressure).check();
    assert!(pressure.refuses(RequestClass::Lists));
}

/// Mirrors that are all in use, by resource name.
struct UsedMirrors(Mutex<Vec<(&'static str, Arc<ShardCell>)>>);

impl UsedMirrors {
    fn names(&self) -> Vec<&'static str> {
        self.0.lock().iter().map(|(name, _)| *name).collect()
    }
}

impl MemoryHolder for UsedMirrors {
    fn cells(&self) -> Vec<Arc<ShardCell>> {
        self.0.lock().iter().map(|(_, cell)| cell.clone()).collect()
    }

    fn other_bytes(&self) -> usize {
        0
    }

    fn drop_cached_responses(&self) -> usize {
        0
    }

    fn end_idle(&self, _: usize) -> usize {
        0
    }

    fn footprints(&self) -> Vec<Footprint> {
        let mut footprints = Vec::new();
        for (name, cell) in self.0.lock().iter() {
            let mut footprint = Footprint::new(MirrorId::json("", "v1", name));
            footprint.add_shard(cell);
            footprints.push(footprint);
        }
        footprints
    }

    fn abandon(&self, id: &MirrorId) {
        self.0.lock().retain(|(name, _)| MirrorId::json("", "v1", name) != *id);
    }
}

/// Gives a shard the first chunk of a list, with one pod of about `bytes` bytes.
fn list_into(cell: &ShardCell, bytes: usize, is_last: bool) {
    let objects = vec![Pod { padding: bytes, ..Pod::new("ns", "pod", "uid") }.object(1)];
    let chunk = ListChunk { list: ListId(1), at: rv(1), seq: 0, is_last, objects };
    cell.on_feed(FeedMessage::List(chunk), Duration::ZERO).unwrap();
}

fn empty_cell() -> Arc<ShardCell> {
    Arc::new(ShardCell::new(SlotSet::ALL, WindowBounds::default()))
}

#[tokio::test(start_paused = true)]
async fn a_loading_mirror_is_abandoned_between_two_checks_and_costs_the_others_nothing() {
    let busy = cell(&[0]);
    let large = empty_cell();
    let loading = empty_cell();
    list_into(&large, 60_000, true);
    let mirrors = vec![("busy", busy.clone()), ("large", large), ("loading", loading.clone())];
    let mirrors = Arc::new(UsedMirrors(Mutex::new(mirrors)));
    let pressure = MemoryPressure::default();
    let metrics = MemoryMetrics::default();
    let limiter = MemoryLimiter::new(
        without_ceiling(100_000),
        mirrors.clone(),
        Instant::now(),
        pressure.clone(),
        metrics.clone(),
    );
    let load = async {
        tokio::time::sleep(MEMORY_CHECK_INTERVAL / 10).await;
        list_into(&loading, 25_000, false);
        tokio::time::sleep(2 * LOADING_CHECK_INTERVAL).await;
    };
    tokio::select! {
        () = limiter.run(MEMORY_CHECK_INTERVAL) => unreachable!("the limiter runs until it is dropped"),
        () = load => {}
    }
    assert_eq!(mirrors.names(), ["busy", "large"]);
    assert_eq!((events(&busy), metrics.abandoned.get()), (1, 1));
    assert!(!pressure.refuses(RequestClass::Lists));
}

#[tokio::test(start_paused = true)]
async fn a_loaded_mirror_is_abandoned_before_any_request_is_refused() {
    let large = empty_cell();
    list_into(&large, 60_000, true);
    let mirrors = Arc::new(UsedMirrors(Mutex::new(vec![("small", cell(&[])), ("large", large)])));
    let pressure = MemoryPressure::default();
    MemoryLimiter::new(
        without_ceiling(65_000),
        mirrors.clone(),
        Instant::now(),
        pressure.clone(),
        MemoryMetrics::default(),
    )
    .check();
    assert_eq!(mirrors.names(), ["small"]);
    assert!(!pressure.refuses(RequestClass::Lists));
}

#[tokio::test(start_paused = true)]
async fn memory_that_no_mirror_accounts_for_costs_old_events_and_stalled_readers_but_no_young_event() {
    let (mirrors, started) = mirrors().await;
    let pressure = MemoryPressure::default();
    let metrics = MemoryMetrics::default();
    let check = |in_use| {
        let limiter = MemoryLimiter::new(
            MemoryLimits { limit: 1_600 << 20, ceiling: 1_700 << 20, in_use },
            mirrors.clone(),
            started,
            pressure.clone(),
            metrics.clone(),
        );
        limiter.check();
        (events(&mirrors.used), pressure.is_short_of_memory())
    };
    assert_eq!(check(|| 1_700 << 20), (4, false));
    assert_eq!(check(|| 1_800 << 20), (2, true));
    assert!(mirrors.unused.lock().is_some() && !pressure.refuses(RequestClass::Lists));
    assert_eq!(check(|| 1_700 << 20), (2, false));
    assert_eq!(metrics.shortages.get(), 1);
}
