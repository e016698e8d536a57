//! Compares filtered reads of the log with a full scan, and counts the entries that they match.

use proptest::prelude::*;
use weir_core::{History, SlotSet, SourceId};

use super::*;
use crate::store::tests::chunk;
use crate::testing::{Pod, interest, rv};

fn empty_store(max_events: usize) -> Store {
    let bounds = WindowBounds { max_events, min_age: Duration::ZERO, ..WindowBounds::default() };
    let mut store = Store::new(SlotSet::ALL, bounds);
    store.list(chunk(1, 1, 0, true, Vec::new()));
    store
}

fn apply(store: &mut Store, change: Change) {
    let after = store.window().unwrap().frontier;
    store
        .apply(Statement::new(SourceId(1), after, change.rv, vec![change]).unwrap(), Duration::ZERO)
        .unwrap();
}

fn request(interest: Arc<Interest>, after: u64, to: u64) -> LogRequest {
    LogRequest { history: History::FIRST, interest, slots: SlotSet::ALL, after: rv(after), to: rv(to) }
}

fn log_of(store: &Store) -> &ChangeLog {
    &store.content.as_ref().unwrap().log
}

fn full_scan(store: &Store, request: &LogRequest) -> Vec<(ResourceVersion, EventKind)> {
    let entries = log_of(store).after(request.after).filter(|entry| entry.change.rv <= request.to);
    let events =
        entries.filter_map(|entry| event_for(&request.interest, entry.previous.as_ref(), &entry.change));
    events.map(|event| (event.rv, event.kind)).collect()
}

fn read_in_chunks(
    store: &Store,
    mut request: LogRequest,
    max_bytes: usize,
) -> Vec<(ResourceVersion, EventKind)> {
    let mut events = Vec::new();
    while request.after < request.to.min(store.window().unwrap().frontier) {
        let statement = store.log_chunk(&request, max_bytes).unwrap();
        assert!(request.after < statement.to() && statement.to() <= request.to);
        events.extend(statement.events().iter().map(|event| (event.rv, event.kind)));
        request.after = statement.to();
    }
    events
}

fn interests() -> Vec<Arc<Interest>> {
    let labels =
        ["", "app=red", "app=", "app in (red,blue)", "app!=red", "app", "app in (a,b,c,d,e,f,g,h,red)"];
    let fields = [
        "spec.nodeName=n1",
        "spec.nodeName=",
        "spec.nodeName!=n1",
        "metadata.name=p1",
        "metadata.namespace=a",
    ];
    let mut interests = vec![
        interest(Some("a"), None, "", ""),
        interest(Some("a"), Some("p0"), "", ""),
        interest(None, Some("p1"), "", ""),
        interest(Some("b"), None, "app=red", "spec.nodeName=n1"),
    ];
    interests.extend(labels.map(|labels| interest(None, None, labels, "")));
    interests.extend(fields.map(|fields| interest(None, None, "", fields)));
    interests
}

fn pod() -> impl Strategy<Value = Pod> {
    (0..2_usize, 0..3_usize, 0..3_usize, 0..3_usize).prop_map(|(namespace, name, app, node)| Pod {
        app: ["", "red", "blue"][app].to_owned(),
        node: ["", "n1", "n2"][node].to_owned(),
        ..Pod::new(["a", "b"][namespace], &format!("p{name}"), "u")
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    /// Six pods enter and leave the selectors, while the window moves through several blocks of the filter.
    #[test]
    fn a_filtered_read_equals_the_full_scan(
        writes in proptest::collection::vec((pod(), proptest::bool::weighted(0.2)), 1..400),
        max_events in 1..300_usize,
        skipped in 0..100_u64,
        length in 1..600_u64,
        max_bytes in prop_oneof![Just(1), Just(2_000), Just(usize::MAX)],
    ) {
        let mut store = empty_store(max_events);
        for (at, (pod, is_deleted)) in (2..).step_by(2).zip(writes) {
            apply(&mut store, if is_deleted { pod.delete(at) } else { pod.put(at) });
        }
        let after = store.window().unwrap().floor.get() + skipped;
        for interest in interests() {
            let request = request(interest, after, after + length);
            prop_assert_eq!(read_in_chunks(&store, request.clone(), max_bytes), full_scan(&store, &request), "{:?}", request);
        }
    }
}

#[test]
fn a_resume_takes_one_read_that_matches_about_what_it_returns() {
    let mut store = empty_store(usize::MAX);
    for at in 2..15_002 {
        let number = at % 2_500;
        let pod = Pod::new(&format!("ns-{number}"), &format!("pod-{number}"), "u");
        apply(
            &mut store,
            Pod { node: format!("node-{number}"), app: format!("app-{number}"), ..pod }.put(at),
        );
    }
    for number in 0..100 {
        for interest in [
            interest(None, None, "", &format!("spec.nodeName=node-{number}")),
            interest(None, Some(&format!("pod-{number}")), "", ""),
            interest(Some(&format!("ns-{number}")), None, "", ""),
            interest(None, None, &format!("app=app-{number}"), ""),
            interest(None, None, &format!("app in (app-{number},other)"), ""),
        ] {
            let request = request(interest, 1, 15_001);
            let statement = store.log(&request).unwrap();
            assert_eq!((statement.events().len(), statement.to()), (6, request.to));
            let matched = log_of(&store).candidates(&request).count();
            assert!(matched <= 12, "{matched} of 15,000 entries for {request:?}");
        }
    }
    let unfiltered = request(interest(None, None, "!app", ""), 1, 15_001);
    assert_eq!(store.log(&unfiltered).unwrap().to(), rv(1 + MAX_SCANNED as u64));
}

#[test]
fn the_filter_is_counted_and_leaves_with_its_entries() {
    let mut store = empty_store(640);
    for at in 2..3_000 {
        apply(&mut store, Pod::new("ns", "a", "u").put(at));
    }
    let counted = store.stats().log_bytes;
    assert_eq!(counted - log_of(&store).bytes, 11 * 8_192, "640 entries straddle 11 blocks");
    assert_eq!(store.evict_events(Duration::ZERO, Duration::ZERO, usize::MAX).bytes, counted);
}
