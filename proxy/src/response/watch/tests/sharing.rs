//! Tests that the watches of one hub share encoded bytes, wake-ups and buffered events.

use std::io::Read;
use std::pin::pin;

use bytes::Buf;

use super::*;

#[tokio::test(start_paused = true)]
async fn watches_share_an_encoding_only_at_the_same_position_and_coding() {
    let fixture = Fixture::listed().await;
    let watch = async || fixture.watch(WatchKind::Changes).await;
    let [mut one, mut other, mut compressed, mut late] =
        [watch().await, watch().await, watch().await, watch().await];
    compressed.compressor = Some(WatchCompressor::default());
    fixture.changed(&[101], 100, 101).await;
    let (FromHub::Encoded(first), FromHub::Encoded(second)) = (one.read_hub(), other.read_hub()) else {
        panic!("the event is in the hub");
    };
    assert!(Arc::ptr_eq(&first, &second));
    let (member, mut decompressed) = (compressed.next().await.unwrap().unwrap(), Vec::new());
    flate2::read::GzDecoder::new(member.reader()).read_to_end(&mut decompressed).unwrap();
    assert_eq!(decompressed, first.concat());
    fixture.changed(&[102], 101, 102).await;
    assert_eq!(next(&mut one).await.unwrap(), ["MODIFIED 102"]);
    assert_eq!(next(&mut late).await.unwrap(), ["MODIFIED 101", "MODIFIED 102"]);
    assert_eq!(next(&mut other).await.unwrap(), ["MODIFIED 102"]);
}

#[tokio::test(start_paused = true)]
async fn the_first_event_of_a_burst_is_immediate_and_the_rest_coalesce_within_2_ms() {
    let fixture = Fixture::listed().await;
    let mut stream = fixture.watch(WatchKind::Changes).await;
    for after in [100, 103] {
        let started = Instant::now();
        for (changes, within) in [(after + 1..=after + 1, 0), (after + 2..=after + 3, 2)] {
            let mut chunk = pin!(next(&mut stream));
            for at in changes.clone() {
                assert_eq!(chunk.as_mut().now_or_never(), None);
                fixture.changed(&[at], at - 1, at).await;
            }
            assert_eq!(chunk.await.unwrap().len(), changes.count());
            assert!(started.elapsed() <= Duration::from_millis(within), "{:?}", started.elapsed());
        }
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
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
