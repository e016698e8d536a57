//! Tests of tick scheduling, in paused time, and of the validation of a tick's response.

use super::*;
use weir_core::GroupVersionResource;
use weir_core::mirror::{JsonForm, Representation};
use weir_core::object::ObjectSchema;

fn spec(resource: &str, is_namespaced: bool) -> MirrorSpec {
    let resource = GroupVersionResource::new("apps", "v1", resource);
    MirrorSpec {
        id: resource.mirrored_as(Representation::JSON),
        kind: "Kind".into(),
        is_namespaced,
        form: JsonForm::BuiltIn,
        schema: Arc::new(ObjectSchema::bare()),
    }
}

fn tick() -> Tick {
    let namespace: TickNamespace = "weir".parse().unwrap();
    Tick::of(&spec("deployments", true), &namespace, &FeedCounters::default()).unwrap()
}

#[test]
fn a_namespace_is_a_dns_label() {
    for name in ["weir", "a", "0", "team-0", &"x".repeat(63)] {
        assert_eq!(name.parse::<TickNamespace>().unwrap().to_string(), name);
    }
    for name in ["", "-a", "a-", "A", "a.b", "a/b", "a?b", "ä", &"x".repeat(64)] {
        assert_eq!(name.parse::<TickNamespace>(), Err(NotANamespace), "{name}");
    }
}

#[tokio::test]
async fn only_namespaced_resources_tick() {
    let namespace: TickNamespace = "weir".parse().unwrap();
    let of = |spec: MirrorSpec| Tick::of(&spec, &namespace, &FeedCounters::default()).map(|tick| tick.path);
    let path = "/apis/apps/v1/namespaces/weir/deployments/weir-tick?fieldManager=weir";
    assert_eq!(of(spec("deployments", true)).as_deref(), Some(path));
    assert_eq!(of(spec("machines", false)), None);
}

#[tokio::test(start_paused = true)]
async fn ticks_are_never_more_than_five_a_second() {
    let tick = tick();
    let started = Instant::now();
    let mut sent = Vec::new();
    while started.elapsed() < Duration::from_secs(10) {
        // Request a tick every millisecond.
        if tick.due() <= Instant::now() {
            tick.on_sent();
            sent.push(Instant::now());
        }
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    assert!(sent.len() > 40, "{}", sent.len());
    for six in sent.windows(6) {
        assert!(six[5] - six[0] >= Duration::from_secs(1), "{six:?}");
    }
    assert_eq!(tick.counters.ticks.get(), sent.len() as u64);
}

#[tokio::test(start_paused = true)]
async fn a_failed_tick_backs_off_for_a_minute() {
    let tick = tick();
    tick.on_sent();
    assert!(tick.is_available());
    tick.on_failure();
    assert_eq!((tick.is_available(), tick.due()), (false, Instant::now() + FAILURE_BACKOFF));
    tokio::time::advance(FAILURE_BACKOFF - Duration::from_millis(1)).await;
    assert!(!tick.is_available());
    tokio::time::advance(Duration::from_millis(1)).await;
    assert!(tick.is_available() && tick.due() <= Instant::now(), "the backoff has ended");
    tick.on_sent();
    assert_eq!(tick.due(), Instant::now() + MIN_TICK_INTERVAL);
    assert_eq!((tick.counters.ticks.get(), tick.counters.failed_ticks.get()), (2, 1));
}

#[test]
fn a_response_counts_only_if_it_contains_the_written_value() {
    let response = |metadata: &str| {
        let response: PatchResponse =
            serde_json::from_str(&format!(r#"{{"metadata":{{{metadata}}}}}"#)).unwrap();
        response.revision_if_written("new").ok()
    };
    let wrote = response(r#""resourceVersion":"7","annotations":{"weir.dev/tick":"new","other":"x"}"#);
    assert_eq!(wrote, Some(ResourceVersion::new(7)));
    // If the annotation was changed or removed on the way, the write may have been a no-op.
    assert_eq!(response(r#""resourceVersion":"7","annotations":{"weir.dev/tick":"old"}"#), None);
    assert_eq!(response(r#""resourceVersion":"7""#), None);
    assert_eq!(response(r#""resourceVersion":"none","annotations":{"weir.dev/tick":"new"}"#), None);
}
