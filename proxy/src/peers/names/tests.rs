//! Step-by-step tests of name sets against a real node. `equivalence` compares them with individual
//! registrations.

mod equivalence;
mod merged;
mod session;

use weir_core::message::NamesChange;
use weir_core::selector::{FieldTerm, LabelSelector};
use weir_core::shard_selector::ShardSelector;

use super::*;
use session::{Received, TestSession, TestUpstream, by_name, scope};

/// A session whose name sets have `credit`, with a node at revision 10.
fn session(credit: u32) -> (TestUpstream, TestSession) {
    let mut session = TestSession::with_sets(Credit(credit));
    let mut upstream = TestUpstream::default();
    upstream.list(&mut [&mut session]);
    session.settle();
    (upstream, session)
}

fn open(session: &mut TestSession, id: u64, key: usize, credit: u32) {
    session.open(OpenId(id), by_name(key, 0), SlotSet::ALL, credit);
}

fn names(messages: &[ToNode]) -> Vec<String> {
    let brief = |message: &ToNode| match message {
        ToNode::Open(open) => format!("open {}", open.id.0),
        ToNode::OpenNames(open, names) => format!("open set {} of {names:?}", open.id.0 ^ SET_ID_BIT),
        ToNode::Names(NamesChange { id, edit, added, removed }) => {
            format!("change {} of set {} +{added:?} -{removed:?}", edit.get(), id.0 ^ SET_ID_BIT)
        }
        ToNode::Close(id) if is_set(*id) => format!("close set {}", id.0 ^ SET_ID_BIT),
        ToNode::Close(id) => format!("close {}", id.0),
        ToNode::Credit(id, more) => format!("{} more for {}", more.0, id.0 & !SET_ID_BIT),
    };
    messages.iter().map(brief).collect()
}

#[test]
fn opens_during_an_in_flight_change_are_batched() {
    let (mut upstream, mut session) = session(9);
    for id in 0..4 {
        open(&mut session, id, id as usize % 3, 9);
    }
    assert_eq!(names(&session.in_flight()), [r#"open set 0 of ["ns/a"]"#]);
    session.step();
    assert_eq!(names(&session.in_flight()), [r#"change 1 of set 0 +["ns/b", "other/a"] -[]"#]);
    session.settle();
    for id in 0..4 {
        assert_eq!(session.received(id), [Received::Live(10)]);
    }
    assert_eq!(session.interests(), 1);
    upstream.change(&mut [&mut session], &[(0, true), (1, true), (5, true)]);
    session.settle();
    assert_eq!(
        session.received(0),
        [Received::Live(10), Received::Event(11, EventKind::Added), Received::UpTo(13)]
    );
    assert_eq!(session.received(3), session.received(0), "both want it");
    assert_eq!(
        session.received(1),
        [Received::Live(10), Received::Event(12, EventKind::Added), Received::UpTo(13)]
    );
    assert_eq!(session.received(2), [Received::Live(10), Received::UpTo(13)]);
}

#[test]
fn a_name_ends_with_its_last_registration_and_a_set_with_its_last_name() {
    let (_, mut session) = session(9);
    for (id, key) in [(0, 0), (1, 0), (2, 1)] {
        open(&mut session, id, key, 9);
    }
    session.settle();
    session.close(OpenId(0));
    assert!(session.in_flight().is_empty());
    session.close(OpenId(1));
    assert_eq!(names(&session.in_flight()), [r#"change 2 of set 0 +[] -["ns/a"]"#]);
    session.settle();
    session.close(OpenId(2));
    assert_eq!(names(&session.in_flight()), ["close set 0"]);
    session.settle();
    assert_eq!(session.interests(), 0);
    open(&mut session, 3, 0, 9);
    assert_eq!(names(&session.in_flight()), [r#"open set 1 of ["ns/a"]"#], "an id is used once");
}

#[test]
fn a_name_reopened_during_its_removal_is_added_again() {
    let (mut upstream, mut session) = session(9);
    open(&mut session, 0, 0, 9);
    open(&mut session, 1, 1, 9);
    session.settle();
    session.close(OpenId(0));
    // The node sends this before it receives the removal.
    upstream.change(&mut [&mut session], &[(0, true)]);
    open(&mut session, 2, 0, 9);
    session.settle();
    assert_eq!(session.received(2), [Received::Live(11)], "only the acknowledgement makes it live");
    upstream.change(&mut [&mut session], &[(0, true)]);
    session.settle();
    assert_eq!(
        session.received(2),
        [Received::Live(11), Received::Event(12, EventKind::Modified), Received::UpTo(12)]
    );
}

#[test]
fn a_name_already_in_the_set_is_live_from_the_last_statement() {
    let (mut upstream, mut session) = session(9);
    open(&mut session, 0, 0, 9);
    session.settle();
    upstream.change(&mut [&mut session], &[(0, true)]);
    open(&mut session, 1, 0, 9);
    assert_eq!(session.received(1), [Received::Live(10)], "the event is in flight");
    assert!(session.in_flight().is_empty());
    session.settle();
    assert_eq!(
        session.received(1),
        [Received::Live(10), Received::Event(11, EventKind::Added), Received::UpTo(11)]
    );
}

#[test]
fn a_registration_without_credit_ends_alone() {
    let (mut upstream, mut session) = session(1_000);
    open(&mut session, 0, 0, 1);
    open(&mut session, 1, 0, 9);
    open(&mut session, 2, 1, 9);
    session.settle();
    upstream.change(&mut [&mut session], &[(0, true), (1, true), (0, true)]);
    session.settle();
    use EventKind::{Added, Modified};
    assert_eq!(
        session.received(0),
        [Received::Live(10), Received::Event(11, Added), Received::UpTo(12), Received::Left(12)]
    );
    assert_eq!(
        session.received(1),
        [Received::Live(10), Received::Event(11, Added), Received::Event(13, Modified), Received::UpTo(13)]
    );
    assert_eq!(session.received(2), [Received::Live(10), Received::Event(12, Added), Received::UpTo(13)]);
}

#[test]
fn a_set_without_credit_ends_live_registrations_and_keeps_pending_ones() {
    let (mut upstream, mut session) = session(2);
    open(&mut session, 0, 0, 9);
    session.settle();
    open(&mut session, 1, 1, 9);
    // The statement exceeds the set's credit, and the node sends it before it receives the second name.
    upstream.change(&mut [&mut session], &[(0, true), (0, true), (0, true)]);
    session.settle();
    use EventKind::{Added, Modified};
    let events = [Received::Event(11, Added), Received::Event(12, Modified)];
    assert_eq!(
        session.received(0),
        [&[Received::Live(10)], &events[..], &[Received::UpTo(12), Received::Left(12)]].concat()
    );
    assert_eq!(session.received(1), [Received::Live(13)]);
    assert_eq!(session.interests(), 1);
    // Credit is returned as events arrive, so repeated statements of two events get through.
    for _ in 0..10 {
        upstream.change(&mut [&mut session], &[(1, true), (1, true)]);
        session.settle();
    }
    assert_eq!(session.received(1).last(), Some(&Received::Left(22)), "its own credit of 9 is used");
}

#[test]
fn not_mine_reaches_every_registration_of_the_set() {
    let mut sets = NameSets::default();
    sets.reset(true);
    for id in [4, 2] {
        let open = Open {
            id: OpenId(id),
            interest: by_name(id as usize % 3, 0),
            slots: SlotSet::ALL,
            credit: Credit(1),
        };
        sets.on_merge_message(ToNode::Open(open));
    }
    let Translated { to_node, to_merges } = sets.on_node_message(FromNode::NotMine(OpenId(SET_ID_BIT)));
    assert!(
        matches!(to_merges.as_slice(), [FromNode::NotMine(OpenId(2)), FromNode::NotMine(OpenId(4))]),
        "{to_merges:?}"
    );
    assert!(to_node.is_empty());
}

#[test]
fn ids_of_sets_are_never_those_of_the_merges() {
    let (_, mut session) = session(9);
    let mut ids = std::collections::BTreeSet::new();
    for round in 0..5 {
        for (id, slots) in [(0, SlotSet::ALL), (1, SlotSet::of_shard(0, 2))] {
            session.open(OpenId(round * 2 + id), by_name(0, 0), slots, 9);
        }
        for message in session.in_flight() {
            let ToNode::OpenNames(open, _) = message else { panic!("{message:?}") };
            assert!(open.id.0 >= 1 << 63, "the merges count up from 0");
            assert!(ids.insert(open.id), "IDs are not reused across sessions");
        }
        session.reconnect();
    }
    assert_eq!(ids.len(), 10);
}

#[test]
fn only_pure_name_selectors_go_into_a_set() {
    let of = |scope, labels: &str, fields| {
        Interest::new(scope, LabelSelector::parse(labels).unwrap(), fields, None)
    };
    let term = |target, is_negated, value: &str| FieldTerm { target, is_negated, value: value.into() };
    let point = || scope(Some("ns"), Some("a"));
    let key = |interest: &Interest| key_of(interest, true).map(|key| key.to_string());
    let both = vec![term(FieldTarget::Name, false, "a"), term(FieldTarget::Namespace, false, "ns")];
    assert_eq!(key(&of(point(), "", both)), Some("ns/a".to_owned()));
    for fields in [
        vec![term(FieldTarget::Name, true, "b")],
        vec![term(FieldTarget::Name, false, "b")],
        vec![term(FieldTarget::Field(0), false, "a")],
        vec![term(FieldTarget::NeverSet, false, "")],
    ] {
        assert_eq!(key(&of(point(), "", fields)), None);
    }
    assert_eq!(key(&of(point(), "app=red", Vec::new())), None);
    assert_eq!(key(&of(scope(Some("ns"), None), "", Vec::new())), None);
    assert_eq!(key(&of(scope(None, Some("a")), "", Vec::new())), None, "in any namespace");
    let long = "a".repeat(MAX_KEY_BYTES);
    for name in ["", "a/b", &long] {
        assert_eq!(key(&of(scope(Some("ns"), Some(name)), "", Vec::new())), None);
    }
    let shard =
        ShardSelector::parse("shardRange(object.metadata.uid, '0x8000000000000000', '0x10000000000000000')");
    let sharded = Interest::new(point(), LabelSelector::everything(), Vec::new(), Some(shard.unwrap()));
    assert_eq!(key(&sharded), None);
    let cluster = key_of(&of(scope(None, Some("node-1")), "", Vec::new()), false);
    assert_eq!(cluster.map(|key| key.to_string()), Some("node-1".to_owned()));
    assert_eq!(key_of(&of(point(), "", Vec::new()), false), None);
}
