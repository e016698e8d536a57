//! Tests that the watches of one hub share encoded bytes, wake-ups and buffered events.

use std::io::Read;
use std::pin::pin;

use bytes::Buf;

use super::*;

#[tokio::test(start_paused = true)]
async fn watches_share_an_encoding_only_at_the_same_position_and_coding() {
    let mirrored = Mirrored::listed().await;
    let watch = async || mirrored.watch(Asked::Changes).await;
    let [mut one, mut other, mut packed, mut late] =
        [watch().await, watch().await, watch().await, watch().await];
    packed.members = Some(Members::default());
    mirrored.changed(&[101], (100, 101)).await;
    let (FromHub::Encoded(first), FromHub::Encoded(second)) = (one.read_hub(), other.read_hub()) else {
        panic!("the event is in the hub");
    };
    assert!(Arc::ptr_eq(&first, &second));
    let (member, mut unpacked) = (packed.next().await.unwrap().unwrap(), Vec::new());
    flate2::read::GzDecoder::new(member.reader()).read_to_end(&mut unpacked).unwrap();
    assert_eq!(unpacked, first.concat());
    mirrored.changed(&[102], (101, 102)).await;
    assert_eq!(next(&mut one).await.unwrap(), ["MODIFIED 102"]);
    assert_eq!(next(&mut late).await.unwrap(), ["MODIFIED 101", "MODIFIED 102"]);
    assert_eq!(next(&mut other).await.unwrap(), ["MODIFIED 102"]);
}

#[tokio::test(start_paused = true)]
async fn the_first_event_of_a_burst_is_immediate_and_the_rest_coalesce_within_2_ms() {
    let mirrored = Mirrored::listed().await;
    let mut sending = mirrored.watch(Asked::Changes).await;
    for after in [100, 103] {
        let began = Instant::now();
        for (changes, within) in [(after + 1..=after + 1, 0), (after + 2..=after + 3, 2)] {
            let mut piece = pin!(next(&mut sending));
            for at in changes.clone() {
                assert_eq!(piece.as_mut().now_or_never(), None);
                mirrored.changed(&[at], (at - 1, at)).await;
            }
            assert_eq!(piece.await.unwrap().len(), changes.count());
            assert!(began.elapsed() <= Duration::from_millis(within), "{:?}", began.elapsed());
        }
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_hub_drops_events_a_minute_after_all_watches_have_read_them() {
    let mirrored = Mirrored::listed().await;
    let (mut prompt, mut late) = (mirrored.watch(Asked::Changes).await, mirrored.watch(Asked::Changes).await);
    mirrored.changed(&[101], (100, 101)).await;
    assert_eq!(next(&mut prompt).await.unwrap(), ["MODIFIED 101"]);
    tokio::time::sleep(Duration::from_secs(61)).await;
    assert!(mirrored.fanout.bytes() > 0);
    assert_eq!(next(&mut late).await.unwrap(), ["MODIFIED 101"]);
    tokio::time::sleep(Duration::from_secs(61)).await;
    assert_eq!(mirrored.fanout.bytes(), 0);
    let mut newcomer = mirrored.watch(Asked::Changes).await;
    assert_eq!(next(&mut newcomer).await.unwrap(), ["MODIFIED 101"], "from the shard's log");
    mirrored.changed(&[102], (101, 102)).await;
    for sending in [&mut prompt, &mut late, &mut newcomer] {
        assert_eq!(next(sending).await.unwrap(), ["MODIFIED 102"]);
    }
}
