//! Tests that the watches of one hub share encoded bytes, wake-ups and buffered events.

use std::io::Read;

use bytes::Buf;

use super::*;
use crate::response::gzip::member;

async fn decompress(block: Segments) -> Vec<u8> {
    let member = member(ProxyBody::stream(stream::iter([Ok(block)]))).collect().await.unwrap().to_bytes();
    let mut plain = Vec::new();
    flate2::read::GzDecoder::new(member.reader()).read_to_end(&mut plain).unwrap();
    plain
}

#[tokio::test(start_paused = true)]
async fn a_run_is_compressed_once_if_several_watches_send_it() {
    let fixture = Fixture::listed().await;
    let watch = async |coding| WatchStream { coding, ..fixture.watch(WatchKind::Changes).await };
    let mut alone = watch(Coding::Gzip).await;
    fixture.changed(&[101, 102, 103, 104, 105, 106], 100, 106).await;
    assert!(alone.next().await.unwrap().unwrap().len() > MIN_COMPRESSED_RUN, "stored");
    let [mut one, mut other, mut plain] =
        [watch(Coding::Gzip).await, watch(Coding::Gzip).await, watch(Coding::Identity).await];
    fixture.changed(&[107], 106, 107).await;
    let runs = [one.read_hub(), other.read_hub(), plain.read_hub()];
    let [FromHub::Encoded(first, _), FromHub::Encoded(second, _), FromHub::Encoded(plain, _)] = runs else {
        panic!("the events are in the hub");
    };
    assert!(Arc::ptr_eq(&first, &second) && first.concat().len() < plain.concat().len() / 2);
    assert_eq!(decompress(first.into()).await, plain.concat());
}

#[tokio::test(start_paused = true)]
async fn watches_share_an_encoding_only_at_the_same_position_and_coding() {
    let fixture = Fixture::listed().await;
    let watch = async || fixture.watch(WatchKind::Changes).await;
    let [mut one, mut other, mut compressed, mut late] =
        [watch().await, watch().await, watch().await, watch().await];
    compressed.coding = Coding::Gzip;
    fixture.changed(&[101], 100, 101).await;
    let (FromHub::Encoded(first, _), FromHub::Encoded(second, _)) = (one.read_hub(), other.read_hub()) else {
        panic!("the event is in the hub");
    };
    assert!(Arc::ptr_eq(&first, &second));
    assert_eq!(decompress(compressed.next().await.unwrap().unwrap()).await, first.concat());
    fixture.changed(&[102], 101, 102).await;
    assert_eq!(next(&mut one).await.unwrap(), ["MODIFIED 102"]);
    assert_eq!(next(&mut late).await.unwrap(), ["MODIFIED 101", "MODIFIED 102"]);
    assert_eq!(next(&mut other).await.unwrap(), ["MODIFIED 102"]);
}

#[tokio::test(start_paused = true)]
async fn a_busy_hub_delays_events_by_its_number_of_watches() {
    for (watches, limit, expected) in
        [(1, 100, 0), (80, 100, 18), (400, 100, 90), (900, 100, 100), (900, 0, 0)]
    {
        let fixture = Fixture::paced(LISTED, Duration::from_millis(limit)).await;
        let mut stream = fixture.watch(WatchKind::Changes).await;
        let everything = Arc::new(Interest::everything());
        let _others: Vec<_> = (1..watches).map(|_| fixture.fanout.follow(&everything)).collect();
        // Like a connection, the task reads only when it is woken.
        let (sender, mut received) = tokio::sync::mpsc::unbounded_channel();
        let mut reader = JoinSet::new();
        reader.spawn(async move {
            while let Some(events) = next(&mut stream).await {
                sender.send((events.len(), Instant::now())).unwrap();
            }
        });
        for after in [100, 103] {
            tokio::time::sleep(Duration::from_millis(200)).await;
            let started = Instant::now();
            fixture.changed(&[after + 1], after, after + 1).await;
            assert_eq!(received.recv().await, Some((1, started)), "after a quiet moment");
            fixture.changed(&[after + 2], after + 1, after + 2).await;
            fixture.changed(&[after + 3], after + 2, after + 3).await;
            let due = started + Duration::from_millis(expected);
            let (count, at) = received.recv().await.unwrap();
            assert_eq!(at, due, "{watches} watches");
            if count == 1 {
                assert_eq!((expected, received.recv().await), (0, Some((1, due))));
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_bookmark_during_a_pause_follows_the_delayed_events() {
    let fixture = Fixture::listed().await;
    let mut stream = fixture.watch(WatchKind::Bookmarks).await;
    let everything = Arc::new(Interest::everything());
    let _others: Vec<_> = (1..400).map(|_| fixture.fanout.follow(&everything)).collect();
    let due = stream.next_bookmark.unwrap();
    sleep_until(due - Duration::from_millis(10)).await;
    fixture.changed(&[101], 100, 101).await;
    assert_eq!(next(&mut stream).await.unwrap(), ["MODIFIED 101"]);
    let (events, ()) = tokio::join!(biased; next(&mut stream), fixture.changed(&[102], 101, 110));
    assert_eq!(events.unwrap(), ["MODIFIED 102", "BOOKMARK 102"]);
}

#[tokio::test(start_paused = true)]
async fn a_hub_drops_events_a_minute_after_all_watches_have_read_them() {
    let fixture = Fixture::listed().await;
    let (mut prompt, mut late) =
        (fixture.watch(WatchKind::Changes).await, fixture.watch(WatchKind::Changes).await);
    fixture.changed(&[101], 100, 101).await;
    assert_eq!(next(&mut prompt).await.unwrap(), ["MODIFIED 101"]);
    tokio::time::sleep(Duration::from_secs(61)).await;
    assert!(fixture.fanout.bytes() > 0);
    assert_eq!(next(&mut late).await.unwrap(), ["MODIFIED 101"]);
    tokio::time::sleep(Duration::from_secs(61)).await;
    assert_eq!(fixture.fanout.bytes(), 0);
    let mut new_watch = fixture.watch(WatchKind::Changes).await;
    assert_eq!(next(&mut new_watch).await.unwrap(), ["MODIFIED 101"], "from the shard's log");
    fixture.changed(&[102], 101, 102).await;
    for stream in [&mut prompt, &mut late, &mut new_watch] {
        assert_eq!(next(stream).await.unwrap(), ["MODIFIED 102"]);
    }
}
