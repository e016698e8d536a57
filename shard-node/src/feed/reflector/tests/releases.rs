//! Tests of an apiserver upgrade: the digest is compared before any event of the new release is delivered,
//! and the feed relists only if a subscriber's bytes differ.

use weir_core::message::FeedMessage;
use weir_core::release::{ContentRelease, MirrorDigest, Release, ReleaseAnnouncement};
use weir_core::{ResourceVersion, SlotSet};
use weir_sim::Release as Version;

use super::fixture::{FeedFixture, read_to};
use super::{EMPTY, FIRST, ResumePosition, RingPoll, Subscription, next};

const OLDER: &str = "v1.36.3+weir-sim";
const NEWER: &str = "v1.37.2+weir-sim";

/// Reads a list, and returns its revision and digest.
async fn listed(subscription: &Subscription) -> (ResourceVersion, MirrorDigest) {
    let mut objects = Vec::new();
    loop {
        let RingPoll::Message(message) = next(subscription).await else { panic!("the ring has room") };
        let FeedMessage::List(chunk) = &*message else { panic!("{message:?} instead of a list") };
        objects.extend(chunk.objects.iter().cloned());
        if chunk.is_last {
            let mut digest = MirrorDigest::new(chunk.at);
            objects.iter().for_each(|object| digest.add(object));
            return (chunk.at, digest);
        }
    }
}

/// The next message, which must announce a release.
async fn written(subscription: &Subscription) -> ReleaseAnnouncement {
    let RingPoll::Message(message) = next(subscription).await else { panic!("the ring has room") };
    let FeedMessage::Written(written) = &*message else { panic!("{message:?} instead of a release") };
    written.clone()
}

#[tokio::test]
async fn a_new_release_is_compared_first_and_relisted_if_it_differs() {
    let fixture = FeedFixture::start(40).await;
    let subscriber = fixture.feed.open(EMPTY);
    let (at, digest) = listed(&subscriber).await;
    assert_eq!(
        written(&subscriber).await,
        ReleaseAnnouncement { release: Release::named(NEWER), digest: None }
    );
    fixture.wait_until_connected().await;
    assert_eq!(fixture.lists(), 1);
    // The first restart keeps the release; the second changes the serialization.
    for (release, version, is_same) in [(Version::V1_37, NEWER, true), (Version::V1_36, OLDER, false)] {
        fixture.sim.instance(0).become_release(release);
        if is_same {
            fixture.wait_until_connected().await;
            assert_eq!(fixture.lists(), 0, "a restart alone causes no list");
            continue;
        }
        let ReleaseAnnouncement { release, digest: announced } = written(&subscriber).await;
        let announced = announced.expect("a digest of the earlier content");
        assert_eq!((release, announced.at()), (Release::named(version), at));
        assert!(!digest.is_same_in(&SlotSet::ALL, &announced));
        assert_eq!(fixture.lists(), 1);
    }
    // Nothing was written since, so a list would have the revision that the subscriber has.
    subscriber
        .resubscribe(ResumePosition { writer: ContentRelease::Others, ..ResumePosition::at(FIRST, at) });
    fixture.write_others(1);
    let (later, digest) = listed(&subscriber).await;
    assert!(later > at);
    assert_eq!(
        written(&subscriber).await,
        ReleaseAnnouncement { release: Release::named(OLDER), digest: None }
    );
    assert_eq!(fixture.lists(), 1);
    fixture.write(5);
    assert_eq!(read_to(&subscriber, fixture.last_write()).await.lists, 0);
    assert!(!digest.is_same_in(&SlotSet::ALL, &MirrorDigest::new(later)));
}
