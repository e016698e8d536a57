//! Tests of a session's wire messages, without a connection: name sets, awaited revisions and detaching.

use weir_core::History;
use weir_core::interest::{Interest, Scope};
use weir_core::message::{
    Credit, FromNode as FromNodeMessage, NamesEdit, Open, OpenId, ToNode as ToNodeMessage,
};
use weir_core::mirror::{JsonForm, MirrorSpec};
use weir_core::selector::LabelSelector;
use weir_core::statement::{SourceId, Statement};
use weir_core::{ObjectKey, ResourceVersion};
use weir_daemon::Lifecycle;
use weir_proto::session::{Attached, FlushEntry, Names};

use super::remote::SessionEvent;
use super::*;

fn pods() -> MirrorId {
    MirrorId::json("", "v1", "pods")
}

fn number() -> MirrorNumber {
    MirrorNumber::new(3).unwrap()
}

/// A node with a session and an attached pod mirror.
fn peer() -> (Arc<Peer>, Arc<RemoteMirror>) {
    let dialer = Dialer::new(None, Lifecycle::new());
    let peer = Arc::new(Peer::new(0, "127.0.0.1:1".parse().unwrap(), dialer));
    peer.state.lock().outgoing = Some(Arc::default());
    let mirror = peer.mirror(&pods(), &Arc::default());
    receive(&peer, &FromNode::Attached(attached()));
    mirror.take();
    sent(&peer);
    (peer, mirror)
}

fn attached() -> Attached {
    let spec = MirrorSpec {
        id: pods(),
        kind: "Pod".into(),
        is_namespaced: true,
        form: JsonForm::BuiltIn,
        schema: Arc::new(ObjectSchema::bare()),
    };
    Attached { mirror: number(), spec, facts: None, history: History::FIRST }
}

fn receive(peer: &Peer, message: &FromNode) {
    peer.on_message(Encoded::Message(message.into()), SlotSet::ALL).unwrap();
}

fn flush(peer: &Peer, parts: Vec<FromNodeMessage>) {
    let parts = parts.into_iter().map(|message| (number(), FlushEntry::Node(message)));
    receive(peer, &FromNode::Flush(parts.collect()));
}

/// Takes the queued messages to the node.
fn sent(peer: &Peer) -> Vec<ToNode> {
    let outgoing = peer.state.lock().outgoing.clone().unwrap();
    let waiting = outgoing.take();
    waiting.into_iter().map(|message| message.try_into().unwrap()).collect()
}

/// The registrations that became live, with their start revisions.
fn live(mirror: &RemoteMirror) -> Vec<(u64, u64)> {
    let live = mirror.take().into_iter().filter_map(|event| match event {
        SessionEvent::Node(FromNodeMessage::Live { id, at }) => Some((id.0, at.get())),
        SessionEvent::Node(_) | SessionEvent::Up(_) | SessionEvent::Down => None,
    });
    live.collect()
}

fn open(id: u64, name: &str) -> ToNodeMessage {
    let scope = Scope { namespace: Some("ns".into()), name: Some(name.into()) };
    let interest = Arc::new(Interest::new(scope, LabelSelector::everything(), Vec::new(), None));
    ToNodeMessage::Open(Open { id: OpenId(id), interest, slots: SlotSet::ALL, credit: Credit(9) })
}

#[test]
fn single_object_registrations_are_one_registration_on_the_wire() {
    let (peer, mirror) = peer();
    (0..3).for_each(|id| mirror.send(open(id, &format!("pod-{id}"))));
    let mut first = sent(&peer);
    let Some(ToNode::Open(set)) = first.pop() else { panic!("{first:?}") };
    assert!(first.is_empty(), "the others wait for the acknowledgement");
    assert_eq!((set.registration.mirror, &set.names), (number(), &Some(vec![ObjectKey::new("ns", "pod-0")])));
    let id = set.registration.id;
    let at = ResourceVersion::new(7);
    flush(&peer, vec![FromNodeMessage::Live { id, at }]);
    assert_eq!(live(&mirror), [(0, 7)]);
    let names = |messages: &[ToNode]| match messages {
        [ToNode::Names(Names { registration, added, removed, .. })] => {
            assert_eq!(registration.id, id);
            (
                added.iter().map(ToString::to_string).collect(),
                removed.iter().map(ToString::to_string).collect(),
            )
        }
        other => panic!("{other:?}"),
    };
    let (added, removed): (Vec<String>, Vec<String>) = names(&sent(&peer));
    assert_eq!((added, removed), (vec!["ns/pod-1".to_owned(), "ns/pod-2".to_owned()], Vec::new()));
    // A close waits for the change in flight, and is sent once that is acknowledged.
    mirror.send(ToNodeMessage::Close(OpenId(0)));
    assert!(sent(&peer).is_empty());
    flush(&peer, vec![FromNodeMessage::Named { id, edit: NamesEdit::FIRST, at: ResourceVersion::new(9) }]);
    assert_eq!(live(&mirror), [(1, 9), (2, 9)]);
    assert_eq!(names(&sent(&peer)), (Vec::new(), vec!["ns/pod-0".to_owned()]));
    // A name already in the set is live immediately.
    mirror.send(open(3, "pod-1"));
    assert_eq!(live(&mirror), [(3, 0)], "no statement was received");
}

#[test]
fn name_sets_end_with_the_session() {
    let (peer, mirror) = peer();
    mirror.send(open(0, "pod-0"));
    let [ToNode::Open(first)] = &sent(&peer)[..] else { panic!("no open") };
    peer.on_session_lost();
    mirror.send(open(1, "pod-1"));
    peer.state.lock().outgoing = Some(Arc::default());
    let spec = (*mirror.spec().borrow().clone().unwrap()).clone();
    receive(
        &peer,
        &FromNode::Attached(Attached { mirror: number(), spec, facts: None, history: History::FIRST }),
    );
    mirror.send(open(2, "pod-0"));
    let [ToNode::Open(second)] = &sent(&peer)[..] else { panic!("no open") };
    assert!(second.registration.id > first.registration.id, "set IDs are not reused");
    flush(&peer, vec![FromNodeMessage::Live { id: first.registration.id, at: ResourceVersion::new(7) }]);
    assert_eq!(live(&mirror), []);
    flush(&peer, vec![FromNodeMessage::Live { id: second.registration.id, at: ResourceVersion::new(8) }]);
    assert_eq!(live(&mirror), [(2, 8)]);
}

/// The revisions in the queued `Reach` messages.
fn awaited(peer: &Peer) -> Vec<u64> {
    let revisions = sent(peer).into_iter().map(|message| match message {
        ToNode::Reach(mirror, at) if mirror == number() => at.get(),
        other => panic!("{other:?}"),
    });
    revisions.collect()
}

#[test]
fn one_awaited_revision_is_sent_at_a_time() {
    let (peer, mirror) = peer();
    let to = |at: u64| {
        FromNodeMessage::Statement(Statement::nothing(
            SourceId(1),
            ResourceVersion::ZERO,
            ResourceVersion::new(at),
        ))
    };
    flush(&peer, vec![to(10)]);
    for at in [9, 10, 12, 11, 14, 13] {
        mirror.reach(ResourceVersion::new(at));
    }
    assert_eq!(awaited(&peer), [12], "one unreached revision at a time");
    flush(&peer, vec![to(11)]);
    assert_eq!(awaited(&peer), [0; 0]);
    flush(&peer, vec![to(12)]);
    assert_eq!(awaited(&peer), [14]);
    flush(&peer, vec![to(20)]);
    assert_eq!(awaited(&peer), [0; 0]);
    // A new history resets the awaited revisions.
    mirror.reach(ResourceVersion::new(30));
    assert_eq!(awaited(&peer), [30]);
    flush(&peer, vec![FromNodeMessage::History(History::new(1)), to(5)]);
    mirror.reach(ResourceVersion::new(7));
    assert_eq!(awaited(&peer), [7]);
}

#[test]
fn a_mirror_dropped_before_it_is_attached_is_detached() {
    let (peer, mirror) = peer();
    peer.detach(&pods());
    assert!(matches!(sent(&peer).as_slice(), [ToNode::Detach(detached)] if *detached == number()));
    receive(&peer, &FromNode::Attached(attached()));
    assert!(matches!(sent(&peer).as_slice(), [ToNode::Detach(detached)] if *detached == number()));
    assert!(mirror.take().is_empty(), "the fan-out receives nothing");
}
