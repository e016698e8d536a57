//! Tests of one shard and its sessions, message by message.

use std::time::Duration;

use weir_core::interest::Interest;
use weir_core::message::{Credit, FeedMessage, FromNode, ListId, NamesChange, Open, ToNode};
use weir_core::statement::Statement;

use super::*;
use crate::testing::{Pod, rv};

const SESSION: SessionId = SessionId(3);

fn shard(slots: SlotSet) -> MirrorShard {
    let mut shard = MirrorShard::new(slots, WindowBounds::default());
    list(&mut shard, 1);
    shard.attach(SESSION);
    shard
}

fn list(shard: &mut MirrorShard, at: u64) -> Vec<Outgoing> {
    let chunk = ListChunk { list: ListId(at), at: rv(at), seq: 0, is_last: true, objects: Vec::new() };
    shard.on_feed(FeedMessage::List(chunk), Duration::ZERO).unwrap()
}

fn apply(shard: &mut MirrorShard, after: u64, to: u64, changes: Vec<Change>) -> Vec<FromNode> {
    let statement = Statement::new(SourceId(1), rv(after), rv(to), changes).unwrap();
    let outgoing = shard.on_feed(FeedMessage::Statement(statement), Duration::ZERO).unwrap();
    outgoing.into_iter().map(|(_, message)| message).collect()
}

fn open(shard: &mut MirrorShard, id: u64, slots: SlotSet, credit: u32) -> Vec<Outgoing> {
    let open =
        Open { id: OpenId(id), interest: Interest::everything().into(), slots, credit: Credit(credit) };
    shard.on_session(SESSION, ToNode::Open(open))
}

#[test]
fn slots_that_the_shard_does_not_hold_are_refused() {
    let mut shard = shard(SlotSet::of_shard(0, 2));
    let messages = open(&mut shard, 1, SlotSet::ALL, 9);
    assert!(matches!(messages.as_slice(), [(SESSION, FromNode::NotMine(OpenId(1)))]));
    assert_eq!(shard.interests(), 0);
}

#[test]
fn a_registration_sees_its_slots_only() {
    let mut shard = shard(SlotSet::ALL);
    let lower = SlotSet::of_shard(0, 2);
    let upper = SlotSet::of_shard(1, 2);
    open(&mut shard, 1, lower, 9);
    let changes = vec![Pod::in_slots(upper, "b").put(2), Pod::in_slots(lower, "a").put(3)];
    let messages = apply(&mut shard, 1, 3, changes);
    let [FromNode::Statement(statement)] = messages.as_slice() else { panic!("{messages:?}") };
    assert_eq!(statement.events().iter().map(|event| event.rv).collect::<Vec<_>>(), [rv(3)]);
}

#[test]
fn an_id_used_twice_changes_nothing() {
    let mut shard = shard(SlotSet::ALL);
    open(&mut shard, 1, SlotSet::ALL, 1);
    assert!(open(&mut shard, 1, SlotSet::ALL, 1_000).is_empty());
    apply(&mut shard, 1, 2, vec![Pod::new("ns", "a", "u").put(2)]);
    let messages = apply(&mut shard, 2, 3, vec![Pod::new("ns", "a", "u").put(3)]);
    assert!(matches!(messages.first(), Some(FromNode::Left { .. })), "the credit is still the first one's");
}

#[test]
fn credit_for_an_id_that_is_gone_is_dropped() {
    let mut shard = shard(SlotSet::ALL);
    open(&mut shard, 1, SlotSet::ALL, 0);
    let messages = apply(&mut shard, 1, 2, vec![Pod::new("ns", "a", "u").put(2)]);
    assert!(
        matches!(messages.as_slice(), [FromNode::Left { at, .. }, FromNode::Statement(_)] if *at == rv(1))
    );
    assert!(shard.on_session(SESSION, ToNode::Credit(OpenId(1), Credit(5))).is_empty());
    let messages = apply(&mut shard, 2, 3, vec![Pod::new("ns", "a", "u").put(3)]);
    let [FromNode::Statement(statement)] = messages.as_slice() else { panic!("{messages:?}") };
    assert!(statement.events().is_empty());
}

#[test]
fn an_event_for_many_interests_is_sent_once() {
    let mut shard = shard(SlotSet::ALL);
    (0..5).for_each(|id| drop(open(&mut shard, id, SlotSet::ALL, 9)));
    let messages = apply(&mut shard, 1, 2, vec![Pod::new("ns", "a", "u").put(2)]);
    let [FromNode::Statement(statement)] = messages.as_slice() else { panic!("{messages:?}") };
    let [event] = statement.events() else { panic!("{statement:?}") };
    assert_eq!(event.tags.len(), 5);
}

#[test]
fn detaching_a_session_removes_its_registrations() {
    let mut shard = shard(SlotSet::ALL);
    (0..5).for_each(|id| drop(open(&mut shard, id, SlotSet::ALL, 9)));
    shard.detach(SESSION);
    assert_eq!(shard.interests(), 0);
    assert!(apply(&mut shard, 1, 2, vec![Pod::new("ns", "a", "u").put(2)]).is_empty());
}

#[test]
fn f8_a_new_list_ends_every_registration_before_its_frontier_is_sent() {
    let mut shard = shard(SlotSet::ALL);
    open(&mut shard, 1, SlotSet::ALL, 9);
    let messages: Vec<_> = list(&mut shard, 7).into_iter().map(|(_, message)| message).collect();
    let [FromNode::TooOld(OpenId(1)), FromNode::Statement(frontier)] = messages.as_slice() else {
        panic!("{messages:?}")
    };
    assert_eq!((frontier.to(), frontier.events().len()), (rv(7), 0));
}

#[test]
fn a_restore_ends_all_registrations_and_reports_the_highest_frontier() {
    let mut shard = shard(SlotSet::ALL);
    open(&mut shard, 1, SlotSet::ALL, 9);
    apply(&mut shard, 1, 50, Vec::new());
    let messages = shard.on_feed(FeedMessage::Restored(History::new(1)), Duration::ZERO).unwrap();
    assert!(
        matches!(messages.as_slice(), [(SESSION, FromNode::Restored { highest, .. })] if *highest == rv(50))
    );
    assert_eq!((shard.window(), shard.interests()), (None, 0));
    // The new history's list is installed although its revision is lower.
    let messages: Vec<_> = list(&mut shard, 9).into_iter().map(|(_, message)| message).collect();
    assert!(matches!(messages.as_slice(), [FromNode::Statement(frontier)] if frontier.to() == rv(9)));
}

#[test]
fn a_quiet_statement_costs_one_message_a_session() {
    let mut shard = shard(SlotSet::ALL);
    (0..100).for_each(|id| drop(open(&mut shard, id, SlotSet::ALL, 9)));
    assert_eq!(apply(&mut shard, 1, 2, Vec::new()).len(), 1);
    assert!(
        apply(&mut shard, 0, 2, Vec::new()).is_empty(),
        "a statement that does not advance the frontier is not forwarded"
    );
}

fn keys(names: &[&str]) -> Vec<ObjectKey> {
    names.iter().map(|name| ObjectKey::new("ns", name)).collect()
}

fn open_names(shard: &mut MirrorShard, names: &[&str], credit: u32) -> Vec<Outgoing> {
    let interest = Interest::everything().into();
    let slots = SlotSet::ALL;
    let open = Open { id: OpenId(1), interest, slots, credit: Credit(credit) };
    shard.on_session(SESSION, ToNode::OpenNames(open, keys(names)))
}

fn edit_names(shard: &mut MirrorShard, edit: u64, added: &[&str], removed: &[&str]) -> Vec<Outgoing> {
    let edit = NamesEdit::new(edit).unwrap();
    let change = NamesChange { id: OpenId(1), edit, added: keys(added), removed: keys(removed) };
    shard.on_session(SESSION, ToNode::Names(change))
}

/// The revisions of the events in these messages.
fn events(messages: &[FromNode]) -> Vec<u64> {
    let statements = messages.iter().filter_map(|message| match message {
        FromNode::Statement(statement) => Some(statement.events()),
        _ => None,
    });
    statements.flatten().map(|event| event.rv.get()).collect()
}

#[test]
fn a_name_set_is_one_registration_whose_names_change_in_one_step() {
    let mut shard = shard(SlotSet::ALL);
    let messages = open_names(&mut shard, &["a", "b"], 9);
    assert!(matches!(messages.as_slice(), [(SESSION, FromNode::Live { id: OpenId(1), at })] if *at == rv(1)));
    let registered = shard.registered(SESSION, OpenId(1));
    assert_eq!((shard.interests(), registered.count, registered.next_edit), (1, 3, Some(NamesEdit::FIRST)));
    let pod = |name: &str, at| Pod::new("ns", name, &format!("uid-{name}")).put(at);
    let elsewhere = Pod::new("other", "a", "uid-other").put(4);
    let messages = apply(&mut shard, 1, 5, vec![pod("a", 2), pod("c", 3), elsewhere, pod("b", 5)]);
    assert_eq!(events(&messages), [2, 5]);
    let messages = edit_names(&mut shard, 1, &["c"], &["a", "nobody"]);
    let [(SESSION, FromNode::Named { id: OpenId(1), edit, at })] = messages.as_slice() else {
        panic!("{messages:?}")
    };
    assert_eq!((edit.get(), *at), (1, rv(5)));
    assert_eq!(shard.registered(SESSION, OpenId(1)).count, 3);
    let messages = apply(&mut shard, 5, 8, vec![pod("a", 6), pod("c", 7), pod("b", 8)]);
    assert_eq!(events(&messages), [7, 8]);
    assert!(edit_names(&mut shard, 1, &["a"], &[]).is_empty(), "a repeated edit");
    assert!(edit_names(&mut shard, 3, &["a"], &[]).is_empty(), "an edit was skipped");
    shard.on_session(SESSION, ToNode::Close(OpenId(1)));
    assert!(edit_names(&mut shard, 2, &["a"], &[]).is_empty(), "the set is gone");
    assert!(events(&apply(&mut shard, 8, 9, vec![pod("c", 9)])).is_empty());
    assert_eq!((shard.interests(), shard.registered(SESSION, OpenId(1)).count), (0, 0));
}

#[test]
fn the_credit_of_a_name_set_is_that_of_all_names() {
    let mut shard = shard(SlotSet::ALL);
    open_names(&mut shard, &["a", "b", "c"], 2);
    let pod = |name: &str, at| Pod::new("ns", name, &format!("uid-{name}")).put(at);
    let messages = apply(&mut shard, 1, 6, vec![pod("a", 2), pod("b", 3), pod("c", 4), pod("a", 5)]);
    let [FromNode::Statement(first), FromNode::Left { id: OpenId(1), at }, FromNode::Statement(rest)] =
        messages.as_slice()
    else {
        panic!("{messages:?}")
    };
    assert_eq!((first.to(), *at, rest.to(), rest.events().len()), (rv(3), rv(3), rv(6), 0));
    assert_eq!(shard.registered(SESSION, OpenId(1)).count, 0);
}

#[test]
fn a_new_list_and_another_history_end_a_name_set_once() {
    let mut shard = shard(SlotSet::ALL);
    open_names(&mut shard, &["a", "b", "c"], 2);
    let messages: Vec<_> = list(&mut shard, 7).into_iter().map(|(_, message)| message).collect();
    assert!(
        matches!(messages.as_slice(), [FromNode::TooOld(OpenId(1)), FromNode::Statement(_)]),
        "{messages:?}"
    );
    open_names(&mut shard, &["a", "b", "c"], 2);
    assert_eq!(shard.registered(SESSION, OpenId(1)).count, 4);
    shard.on_feed(FeedMessage::Restored(History::new(1)), Duration::ZERO).unwrap();
    assert_eq!((shard.interests(), shard.registered(SESSION, OpenId(1)).count), (0, 0));
    open_names(&mut shard, &["a"], 2);
    shard.detach(SESSION);
    assert_eq!(shard.interests(), 0);
}
