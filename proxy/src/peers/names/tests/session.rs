//! A simulated session to a real node, with or without name sets, that records what each registration
//! receives. Messages are delivered in order, on demand.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use weir_core::interest::{Interest, Scope};
use weir_core::message::{
    Change, ChangeKind, Credit, EventKind, FeedMessage, FromNode, ListChunk, ListId, Open, OpenId, ToNode,
};
use weir_core::object::ObjectSchema;
use weir_core::selector::{FieldTarget, FieldTerm, LabelSelector};
use weir_core::statement::{SourceId, Statement};
use weir_core::{History, Object, ResourceVersion, SlotSet, WindowBounds};
use weir_shard_node::{MirrorShard, SessionId};

use super::super::{NameSets, Translated};

/// Namespace and name of the objects, in all slots.
pub(super) const KEYS: [(&str, &str); 6] =
    [("ns", "a"), ("ns", "b"), ("other", "a"), ("other", "b"), ("third", "a"), ("third", "z")];

/// A message received by a registration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Received {
    Live(u64),
    Event(u64, EventKind),
    /// Progress up to this revision. Of consecutive ones, only the last is recorded.
    UpTo(u64),
    Left(u64),
    TooOld,
    NotMine,
    Restored,
}

/// One session with one node.
#[derive(Debug)]
pub(super) struct TestSession {
    node: MirrorShard,
    session: SessionId,
    sets: Option<NameSets>,
    to_node: VecDeque<ToNode>,
    from_node: VecDeque<FromNode>,
    /// The registrations that are neither closed nor ended.
    open: BTreeSet<OpenId>,
    live: BTreeSet<OpenId>,
    received: BTreeMap<OpenId, Vec<Received>>,
}

/// The simulated upstream, with its full event log.
#[derive(Debug, Default)]
pub(super) struct TestUpstream {
    at: u64,
    history: u64,
    present: BTreeSet<usize>,
    pub(super) log: Vec<(u64, usize, EventKind)>,
}

fn rv(number: u64) -> ResourceVersion {
    ResourceVersion::new(number)
}

pub(super) fn object(key: usize, at: u64) -> Arc<Object> {
    let (namespace, name) = KEYS[key];
    let json = format!(
        r#"{{"metadata":{{"name":"{name}","namespace":"{namespace}","uid":"uid-{key}","resourceVersion":"{at}","labels":{{"app":"red"}}}}}}"#
    );
    Arc::new(Object::parse(json.as_bytes(), &ObjectSchema::bare()).unwrap())
}

pub(super) fn scope(namespace: Option<&str>, name: Option<&str>) -> Scope {
    Scope { namespace: namespace.map(Into::into), name: name.map(Into::into) }
}

/// An interest in one key, with `spelling` (0 to 2) redundant field terms.
pub(super) fn by_name(key: usize, spelling: usize) -> Arc<Interest> {
    let (namespace, name) = KEYS[key];
    let term = |target, value: &str| FieldTerm { target, is_negated: false, value: value.into() };
    let fields = [term(FieldTarget::Name, name), term(FieldTarget::Namespace, namespace)];
    let scope = scope(Some(namespace), Some(name));
    Arc::new(Interest::new(scope, LabelSelector::everything(), fields[..spelling].into(), None))
}

/// Interests that go into no set.
pub(super) fn interest(number: usize) -> Interest {
    let of = |scope, labels| Interest::new(scope, LabelSelector::parse(labels).unwrap(), Vec::new(), None);
    match number {
        0 => Interest::everything(),
        1 => of(scope(None, Some("a")), ""),
        2 => of(scope(Some("ns"), None), ""),
        _ => of(scope(Some("ns"), Some("a")), "app=red"),
    }
}

impl TestUpstream {
    /// Installs an empty list on every node.
    pub(super) fn list(&mut self, sessions: &mut [&mut TestSession]) {
        let list = self.listed();
        sessions.iter_mut().for_each(|session| session.feed(list.clone()));
    }

    pub(super) fn listed(&mut self) -> FeedMessage {
        self.at += 10;
        self.present.clear();
        let at = rv(self.at);
        let chunk = ListChunk { list: ListId(self.at), at, seq: 0, is_last: true, objects: Vec::new() };
        FeedMessage::List(chunk)
    }

    /// Restores upstream and installs a new list.
    pub(super) fn restore(&mut self, sessions: &mut [&mut TestSession]) {
        self.history += 1;
        let history = History::new(self.history);
        sessions.iter_mut().for_each(|session| session.feed(FeedMessage::Restored(history)));
        self.list(sessions);
    }

    /// Feeds one statement of puts (`true`) and deletes. Deletes of absent objects are skipped.
    pub(super) fn change(&mut self, sessions: &mut [&mut TestSession], changes: &[(usize, bool)]) {
        let statement = self.changed(changes);
        sessions.iter_mut().for_each(|session| session.feed(statement.clone()));
    }

    pub(super) fn changed(&mut self, changes: &[(usize, bool)]) -> FeedMessage {
        let after = self.at;
        let mut messages = Vec::new();
        for (key, is_put) in changes {
            let was = self.present.contains(key);
            let (kind, seen) = match (was, is_put) {
                (false, false) => continue,
                (false, true) => (ChangeKind::Put, EventKind::Added),
                (true, true) => (ChangeKind::Put, EventKind::Modified),
                (true, false) => (ChangeKind::Delete, EventKind::Deleted),
            };
            self.at += 1;
            if *is_put {
                self.present.insert(*key);
            } else {
                self.present.remove(key);
            }
            self.log.push((self.at, *key, seen));
            messages.push(Change { rv: rv(self.at), kind, object: object(*key, self.at) });
        }
        if messages.is_empty() {
            self.at += 1;
        }
        FeedMessage::Statement(Statement::new(SourceId(1), rv(after), rv(self.at), messages).unwrap())
    }

    pub(super) fn at(&self) -> u64 {
        self.at
    }
}

impl TestSession {
    fn new(sets: Option<NameSets>) -> Self {
        let mut session = Self {
            node: MirrorShard::new(SlotSet::ALL, WindowBounds::default()),
            session: SessionId(0),
            sets,
            to_node: VecDeque::new(),
            from_node: VecDeque::new(),
            open: BTreeSet::new(),
            live: BTreeSet::new(),
            received: BTreeMap::new(),
        };
        session.reconnect();
        session
    }

    pub(super) fn with_sets(credit: Credit) -> Self {
        Self::new(Some(NameSets { credit, ..NameSets::default() }))
    }

    pub(super) fn without_sets() -> Self {
        Self::new(None)
    }

    /// Drops the session with its in-flight messages, and starts a new one.
    pub(super) fn reconnect(&mut self) {
        self.node.detach(self.session);
        self.session = SessionId(self.session.0 + 1);
        self.to_node.clear();
        self.from_node = self.node.attach(self.session).into_iter().map(|(_, message)| message).collect();
        self.sets.iter_mut().for_each(|sets| sets.reset(true));
        self.open.clear();
        self.live.clear();
    }

    pub(super) fn open(&mut self, id: OpenId, interest: Arc<Interest>, slots: SlotSet, credit: u32) {
        self.open.insert(id);
        self.received.insert(id, Vec::new());
        self.send(ToNode::Open(Open { id, interest, slots, credit: Credit(credit) }));
    }

    pub(super) fn close(&mut self, id: OpenId) {
        if self.open.remove(&id) {
            self.live.remove(&id);
            self.send(ToNode::Close(id));
        }
    }

    /// Grants credit. Returns false if the registration has ended.
    pub(super) fn credit(&mut self, id: OpenId, more: u32) -> bool {
        let is_open = self.open.contains(&id);
        if is_open {
            self.send(ToNode::Credit(id, Credit(more)));
        }
        is_open
    }

    fn send(&mut self, message: ToNode) {
        match &mut self.sets {
            None => self.to_node.push_back(message),
            Some(sets) => {
                let translated = sets.on_merge_message(message);
                self.take(translated);
            }
        }
    }

    fn take(&mut self, Translated { to_node, to_merges }: Translated) {
        self.to_node.extend(to_node);
        to_merges.iter().for_each(|message| self.receive(message));
    }

    fn feed(&mut self, message: FeedMessage) {
        let messages = self.node.on_feed(message, Duration::ZERO).unwrap();
        self.from_node.extend(messages.into_iter().map(|(_, message)| message));
    }

    /// Delivers the next message to the node. Returns false if none is in flight.
    pub(super) fn deliver_to_node(&mut self) -> bool {
        let Some(message) = self.to_node.pop_front() else { return false };
        let messages = self.node.on_session(self.session, message);
        self.from_node.extend(messages.into_iter().map(|(_, message)| message));
        true
    }

    /// Delivers the next message from the node. Returns false if none is in flight.
    pub(super) fn deliver_to_merges(&mut self) -> bool {
        let Some(message) = self.from_node.pop_front() else { return false };
        match &mut self.sets {
            None => self.receive(&message),
            Some(sets) => {
                let translated = sets.on_node_message(message);
                self.take(translated);
            }
        }
        true
    }

    /// Delivers all in-flight messages to the node, then all from it.
    pub(super) fn step(&mut self) {
        (0..self.to_node.len()).for_each(|_| _ = self.deliver_to_node());
        (0..self.from_node.len()).for_each(|_| _ = self.deliver_to_merges());
    }

    /// Delivers messages until none is in flight.
    pub(super) fn settle(&mut self) {
        while self.deliver_to_merges() || self.deliver_to_node() {}
    }

    /// The messages in flight to the node.
    pub(super) fn in_flight(&self) -> Vec<ToNode> {
        self.to_node.iter().cloned().collect()
    }

    /// How many interests are registered at the node.
    pub(super) fn interests(&self) -> usize {
        self.node.interests()
    }

    pub(super) fn received(&self, id: u64) -> &[Received] {
        self.received.get(&OpenId(id)).map_or(&[], Vec::as_slice)
    }

    pub(super) fn is_open(&self, id: OpenId) -> bool {
        self.open.contains(&id)
    }

    /// Records a message to the merges. Closed and ended registrations receive nothing.
    fn receive(&mut self, message: &FromNode) {
        match message {
            FromNode::Statement(statement) => {
                for delivery in statement.events() {
                    for (id, kind) in &delivery.tags {
                        let event = delivery.for_tag(*kind).expect("an object for everyone");
                        assert_eq!(event.object.rv(), delivery.rv);
                        self.record(*id, Received::Event(delivery.rv.get(), *kind));
                    }
                }
                let to = Received::UpTo(statement.to().get());
                self.live.clone().into_iter().for_each(|id| self.record(id, to.clone()));
            }
            FromNode::Live { id, at } => {
                self.record(*id, Received::Live(at.get()));
                if self.open.contains(id) {
                    self.live.insert(*id);
                }
            }
            FromNode::Left { id, at } => self.end(*id, Received::Left(at.get())),
            FromNode::TooOld(id) => self.end(*id, Received::TooOld),
            FromNode::NotMine(id) => self.end(*id, Received::NotMine),
            FromNode::Restored { .. } => {
                for id in std::mem::take(&mut self.open) {
                    self.received.entry(id).or_default().push(Received::Restored);
                    // Close registrations that were in flight, since the node has accepted them by now.
                    self.send(ToNode::Close(id));
                }
                self.live.clear();
            }
            FromNode::History(_) => {}
            FromNode::Named { .. } => panic!("the merges have no sets"),
        }
    }

    fn end(&mut self, id: OpenId, message: Received) {
        self.record(id, message);
        self.open.remove(&id);
        self.live.remove(&id);
    }

    fn record(&mut self, id: OpenId, message: Received) {
        if !self.open.contains(&id) {
            return;
        }
        let received = self.received.entry(id).or_default();
        let is_more = matches!(message, Received::Event(..) | Received::UpTo(_));
        if is_more && matches!(received.last(), Some(Received::UpTo(_))) {
            received.pop();
        }
        received.push(message);
    }
}
