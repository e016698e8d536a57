//! Tests that replicas share encodings, and that splitting a message loses nothing.

use weir_core::MirrorId;
use weir_core::message::ListId;
use weir_core::object::ObjectSchema;
use weir_core::statement::Statement;

use super::*;
use crate::testing::{Pod, rv, table};

fn range(slots: SlotSet) -> MirrorRange {
    MirrorRange { mirror: MirrorId::json("", "v1", "pods"), slots }
}

fn shard(index: usize) -> SlotSet {
    SlotSet::of_shard(index, 2)
}

/// Pods of both shards, of `kib` KiB each.
fn pods(count: usize, kib: usize) -> Vec<Pod> {
    let pod = |number| {
        let pod = Pod::in_slots(shard(number % 2), &format!("pod-{number:03}"));
        Pod { padding: kib << 10, ..pod }
    };
    (0..count).map(pod).collect()
}

fn read(parts: &EncodedParts) -> Vec<FeedResponse> {
    let schema = ObjectSchema::new(table()).unwrap();
    let parts = parts.get().unwrap().iter().cloned();
    parts.map(|part| FeedResponse::read(part.open().unwrap(), &schema).unwrap()).collect()
}

#[test]
fn replicas_get_the_same_bytes_and_other_shards_their_own() {
    let encodings = EncodingCache::default();
    let changes = pods(4, 0).iter().enumerate().map(|(i, pod)| pod.put(i as u64 + 11)).collect();
    let statement = Statement::new(SourceId(7), rv(10), rv(20), changes).unwrap();
    let message = Arc::new(FeedMessage::Statement(statement));
    let encode = |index| encodings.get_or_encode(&message, &range(shard(index)), SourceId(7), 0);
    assert!(Arc::ptr_eq(&encode(0), &encode(0)), "encoded once");
    for index in [0, 1] {
        let responses = read(&encode(index));
        let [FeedResponse::Statement { range, statement }] = &*responses else { panic!("{responses:?}") };
        assert_eq!((range.slots, statement.after(), statement.to()), (shard(index), rv(10), rv(20)));
        let slots: Vec<_> = statement.events().iter().map(|change| change.object.slot()).collect();
        assert_eq!(slots.len(), 2);
        assert!(slots.into_iter().all(|slot| shard(index).contains(slot)));
    }
}

#[test]
fn a_large_statement_is_split_without_a_gap() {
    let changes: Vec<_> = pods(20, 100).iter().enumerate().map(|(i, pod)| pod.put(i as u64 + 11)).collect();
    let statement = Statement::new(SourceId(7), rv(10), rv(50), changes).unwrap();
    let message = Arc::new(FeedMessage::Statement(statement));
    let responses =
        read(&EncodingCache::default().get_or_encode(&message, &range(SlotSet::ALL), SourceId(7), 0));
    assert!(responses.len() > 3, "{}", responses.len());
    let mut reached = rv(10);
    let mut events = Vec::new();
    for response in &responses {
        let FeedResponse::Statement { statement, .. } = response else { panic!("{response:?}") };
        assert_eq!(statement.after(), reached);
        reached = statement.to();
        events.extend(statement.events().iter().map(|change| change.rv.get()));
    }
    assert_eq!(reached, rv(50));
    assert_eq!(events, (11..31).collect::<Vec<_>>());
}

#[test]
fn list_parts_are_numbered_consecutively_across_pages() {
    let encodings = EncodingCache::default();
    let page = |seq, is_last| {
        let objects = pods(12, 100).iter().map(|pod| pod.object(5)).collect();
        Arc::new(FeedMessage::List(ListChunk { list: ListId(1), at: rv(9), seq, is_last, objects }))
    };
    let mut numbers = Vec::new();
    for (seq, is_last) in [(0, false), (1, true)] {
        let next = u32::try_from(numbers.len()).unwrap();
        let parts = encodings.get_or_encode(&page(seq, is_last), &range(shard(0)), SourceId(7), next);
        numbers.extend(read(&parts).into_iter().map(|response| {
            let FeedResponse::List { source, chunk } = response else { panic!("{response:?}") };
            assert_eq!(source, SourceId(7));
            (chunk.seq, chunk.is_last, chunk.objects.len())
        }));
    }
    assert_eq!(numbers.iter().map(|(seq, ..)| *seq).collect::<Vec<_>>(), (0..4).collect::<Vec<_>>());
    assert_eq!(numbers.iter().map(|(.., objects)| objects).sum::<usize>(), 12, "six of each page");
    let lasts: Vec<_> = numbers.iter().map(|(_, is_last, _)| *is_last).collect();
    assert_eq!(lasts, [false, false, false, true]);
}

#[test]
fn an_empty_page_is_one_part() {
    let chunk = ListChunk { list: ListId(1), at: rv(9), seq: 0, is_last: true, objects: Vec::new() };
    let message = Arc::new(FeedMessage::List(chunk));
    let responses = read(&EncodingCache::default().get_or_encode(&message, &range(shard(0)), SourceId(0), 0));
    assert!(matches!(&*responses, [FeedResponse::List { chunk, .. }] if chunk.is_last && chunk.seq == 0));
}

#[test]
fn the_cache_is_bounded() {
    let encodings = EncodingCache::default();
    for number in 0..2 * MAX_CACHED_MESSAGES as u64 {
        let statement = Statement::nothing(SourceId(7), rv(number), rv(number + 1));
        encodings.get_or_encode(
            &Arc::new(FeedMessage::Statement(statement)),
            &range(shard(0)),
            SourceId(7),
            0,
        );
    }
    let cache = encodings.0.lock();
    assert_eq!((cache.parts.len(), cache.order.len()), (MAX_CACHED_MESSAGES, MAX_CACHED_MESSAGES));
}

#[test]
fn the_cache_keeps_no_objects_of_other_shards_alive() {
    let encodings = EncodingCache::default();
    let object = Pod::in_slots(shard(1), "other").object(5);
    let chunk =
        ListChunk { list: ListId(1), at: rv(9), seq: 0, is_last: true, objects: vec![object.clone()] };
    encodings.get_or_encode(&Arc::new(FeedMessage::List(chunk)), &range(shard(0)), SourceId(0), 0);
    assert_eq!(Arc::strong_count(&object), 1);
}
