//! Tests of apiserver upgrades in the ring: when a subscriber is sent a digest, and when it needs a list.

use super::*;

fn release(minor: u64) -> Release {
    Release::new(minor).unwrap()
}

fn serialized_by(after: u64, writer: ContentRelease) -> ResumePosition {
    ResumePosition { writer, ..at(after) }
}

#[test]
fn a_subscriber_gets_the_digest_where_the_new_release_took_over() {
    let mut ring = ring([(2, 4)]);
    ring.set_release(release(36), None);
    ring.subscribe(ONE, at(4));
    ring.subscribe(OTHER, at(2));
    assert_eq!(read(&mut ring, ONE), ["release 36"]);
    assert_eq!(ring.prerequisite_for(release(36)), ReleasePrerequisite::Nothing);
    assert_eq!(ring.prerequisite_for(release(37)), ReleasePrerequisite::Digest);
    ring.set_release(release(37), Some(MirrorDigest::new(rv(4))));
    ring.push(statement(4, 9));
    assert!(ring.demand().is_nothing());
    assert_eq!(read(&mut ring, ONE), ["release 37 at 4", "(4, 9]"]);
    assert_eq!(
        read(&mut ring, OTHER),
        ["(2, 4]", "release 37 at 4", "(4, 9]"],
        "it is brought to the digest's revision first"
    );
    ring.set_release(release(37), None);
    assert_eq!(
        [read(&mut ring, ONE), read(&mut ring, OTHER)],
        [[""; 0]; 2],
        "a new watch of the same release is not announced"
    );
}

#[test]
fn a_subscriber_with_another_releases_objects_needs_a_current_digest() {
    let mut ring = ring([(2, 9)]);
    ring.set_release(release(36), None);
    ring.set_release(release(37), Some(MirrorDigest::new(rv(4))));
    ring.subscribe(ONE, serialized_by(9, ContentRelease::Release(release(37))));
    assert!(ring.demand().is_nothing());
    ring.subscribe(OTHER, serialized_by(9, ContentRelease::Release(release(36))));
    assert_eq!(ring.demand(), SubscriberDemand { rewritten: true, ..SubscriberDemand::default() });
    assert_eq!(read(&mut ring, OTHER), [""; 0]);
    ring.set_release(release(37), Some(MirrorDigest::new(rv(9))));
    assert!(ring.demand().is_nothing());
    assert_eq!(read(&mut ring, OTHER), ["release 37 at 9"]);
    assert_eq!(read(&mut ring, ONE), [""; 0]);
}

#[test]
fn a_subscriber_with_different_bytes_causes_one_list_for_all() {
    let mut ring = ring([(2, 9)]);
    ring.set_release(release(37), None);
    ring.subscribe(ONE, serialized_by(9, ContentRelease::Others));
    ring.subscribe(OTHER, serialized_by(9, ContentRelease::Release(release(37))));
    assert_eq!(
        (ring.demand().rewritten, ring.prerequisite_for(release(37))),
        (true, ReleasePrerequisite::List)
    );
    ring.mark_expired(rv(9));
    list(&mut ring, 1, 12);
    ring.begin(rv(12));
    assert!(ring.demand().is_nothing(), "the list is being delivered");
    assert_eq!(read(&mut ring, ONE), ["list 1 part 0", "release 37"]);
    assert_eq!(read(&mut ring, OTHER), ["list 1 part 0", "release 37"]);
    assert!(ring.demand().is_nothing());
}

#[test]
fn a_list_of_the_previous_release_is_discarded() {
    let mut ring = ring([(2, 4)]);
    ring.set_release(release(36), None);
    ring.subscribe(ONE, EMPTY);
    list(&mut ring, 1, 9);
    ring.set_release(release(37), None);
    ring.subscribe(OTHER, EMPTY);
    assert_eq!([read(&mut ring, ONE), read(&mut ring, OTHER)], [[""; 0]; 2]);
    assert_eq!(ring.demand(), LIST_DEMAND);
}

#[test]
fn other_bytes_of_the_same_release_get_a_digest_once_an_hour() {
    let mut ring = ring([(2, 9)]);
    ring.set_release(release(37), None);
    ring.subscribe(ONE, serialized_by(9, ContentRelease::Release(release(37))));
    for (minutes, is_accepted) in [(2, true), (4, false), (61, false), (62, true)] {
        ring.pass_time(Duration::from_secs(minutes * 60));
        assert_eq!((ring.compare_bytes(), ring.demand().rewritten), (is_accepted, is_accepted), "{minutes}");
        ring.set_release(release(37), Some(MirrorDigest::new(rv(9))));
        assert_eq!(read(&mut ring, ONE) == ["release 37 at 9"], is_accepted, "{minutes}");
    }
}

#[test]
fn a_list_replaces_a_required_digest() {
    let mut ring = ring([(2, 9)]);
    ring.set_release(release(37), None);
    ring.subscribe(ONE, at(9));
    ring.require_digest();
    assert_eq!(read(&mut ring, ONE), [""; 0], "the release is not announced without its digest");
    assert!(!ring.has_other_release(release(37)));
    ring.mark_expired(rv(9));
    list(&mut ring, 1, 12);
    ring.begin(rv(12));
    assert_eq!(read(&mut ring, ONE), ["list 1 part 0", "release 37"]);
    assert!(ring.demand().is_nothing());
}
