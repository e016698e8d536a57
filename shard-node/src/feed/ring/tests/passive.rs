//! Tests of passive readers: they get the main watch's statements, and nothing is fetched for them.

use super::*;

/// The revisions that a passive reader reaches, and whether it may wait for more.
fn read_passively(ring: &Ring, mut position: ResumePosition) -> (Vec<u64>, bool) {
    let mut reached = Vec::new();
    loop {
        match ring.next_passive(&mut position) {
            RingPoll::Message(_) => reached.extend(position.after.map(ResourceVersion::get)),
            RingPoll::Nothing => return (reached, true),
            RingPoll::Behind => return (reached, false),
        }
    }
}

fn followed_ring() -> Ring {
    let mut ring = ring([(3, 5), (5, 8)]);
    ring.subscribe(ONE, at(8));
    ring
}

#[test]
fn a_passive_reader_gets_the_log_and_nothing_that_would_have_to_be_fetched() {
    let ring = followed_ring();
    assert_eq!(read_passively(&ring, at(4)), (vec![5, 8], true));
    assert_eq!(read_passively(&ring, at(20)), (vec![], true), "it is ahead");
    for position in [at(2), EMPTY, ResumePosition::at(SECOND, rv(4))] {
        assert_eq!(read_passively(&ring, position), (vec![], false), "{position:?}");
    }
}

#[test]
fn a_passive_reader_ends_with_the_last_subscriber() {
    let mut ring = followed_ring();
    ring.unsubscribe(ONE);
    assert_eq!(read_passively(&ring, at(5)), (vec![8], false));
}

#[test]
fn a_passive_reader_ends_at_a_relist_or_a_restore() {
    let mut ring = followed_ring();
    ring.mark_expired(rv(8));
    list(&mut ring, 1, 12);
    ring.begin(rv(12));
    ring.push(statement(12, 14));
    assert_eq!(read_passively(&ring, at(5)), (vec![8], false));
    assert_eq!(read_passively(&ring, at(12)), (vec![14], true));
    ring.start_history(SECOND);
    ring.push(statement(10, 20));
    assert_eq!(read_passively(&ring, at(14)), (vec![], false));
}

#[test]
fn a_passive_reader_must_hold_the_objects_of_the_feeds_release() {
    let mut ring = followed_ring();
    let old = Release::named("v1.36.0");
    let written_by_old = ResumePosition { writer: ContentRelease::Release(old), ..at(5) };
    ring.set_release(old, None);
    assert_eq!(read_passively(&ring, written_by_old), (vec![8], true));
    assert_eq!(read_passively(&ring, at(5)), (vec![], false), "its release is not known");
    ring.set_release(Release::named("v1.37.0"), None);
    assert_eq!(read_passively(&ring, written_by_old), (vec![], false));
}
