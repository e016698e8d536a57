//! Property test of the merges over name sets and a real node: for any opens, closes and credit, each
//! interest's events are released exactly once.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use proptest::prelude::*;
use weir_core::WindowBounds;
use weir_core::message::FeedMessage;
use weir_shard_node::{MirrorShard, SessionId};

use super::session::{KEYS, TestUpstream, by_name};
use super::*;
use crate::merge::{InterestId, Merges, NodeIndex, Output};

const NODE: NodeIndex = NodeIndex(0);

#[derive(Clone, Debug)]
enum Action {
    Open(usize),
    Close(usize),
    Change(Vec<(usize, bool)>),
    List,
    Reconnect,
    Deliver(usize, usize),
}

/// A proxy with one node.
struct Proxy {
    merges: Merges,
    sets: NameSets,
    node: MirrorShard,
    session: SessionId,
    to_node: VecDeque<ToNode>,
    from_node: VecDeque<FromNode>,
    released: BTreeMap<InterestId, Vec<u64>>,
    ended: BTreeSet<InterestId>,
}

fn action() -> impl Strategy<Value = Action> {
    let change = proptest::collection::vec((0..KEYS.len(), proptest::bool::weighted(0.7)), 0..5);
    prop_oneof![
        6 => (0..KEYS.len()).prop_map(Action::Open),
        2 => any::<usize>().prop_map(Action::Close),
        8 => change.prop_map(Action::Change),
        1 => proptest::bool::weighted(0.3).prop_map(|is_list| if is_list { Action::List } else { Action::Reconnect }),
        8 => (0..4_usize, 0..4_usize).prop_map(|(to, from)| Action::Deliver(to, from)),
    ]
}

impl Proxy {
    fn new(credit: Credit, set_credit: Credit) -> Self {
        let mut proxy = Self {
            merges: Merges::new(vec![SlotSet::ALL], credit),
            sets: NameSets { credit: set_credit, ..NameSets::default() },
            node: MirrorShard::new(SlotSet::ALL, WindowBounds::default()),
            session: SessionId(0),
            to_node: VecDeque::new(),
            from_node: VecDeque::new(),
            released: BTreeMap::new(),
            ended: BTreeSet::new(),
        };
        proxy.reconnect();
        proxy
    }

    /// Drops the session and starts a new one.
    fn reconnect(&mut self) {
        self.node.detach(self.session);
        self.session = SessionId(self.session.0 + 1);
        self.to_node.clear();
        self.from_node = self.node.attach(self.session).into_iter().map(|(_, message)| message).collect();
        self.sets.reset(true);
        let outputs = self.merges.on_session(NODE, SlotSet::ALL);
        self.execute(outputs);
    }

    fn feed(&mut self, message: FeedMessage) {
        let messages = self.node.on_feed(message, Duration::ZERO).unwrap();
        self.from_node.extend(messages.into_iter().map(|(_, message)| message));
    }

    fn execute(&mut self, outputs: Vec<Output>) {
        let mut outputs = VecDeque::from(outputs);
        let mut inbox = VecDeque::new();
        loop {
            match outputs.pop_front() {
                Some(Output::Send(_, message)) => {
                    let Translated { to_node, to_merges } = self.sets.on_merge_message(message);
                    self.to_node.extend(to_node);
                    inbox.extend(to_merges);
                }
                Some(Output::AskLog(request_id, request)) => {
                    let response = self.node.store().log(&request);
                    outputs.extend(self.merges.on_log(request_id, response));
                }
                Some(Output::Release(id, events)) => {
                    let events = events.into_iter().map(|event| event.rv.get());
                    self.released.entry(id).or_default().extend(events);
                }
                Some(Output::Ended(id, _)) => _ = self.ended.insert(id),
                Some(Output::Restored(_) | Output::Refused(_)) => {}
                None => match inbox.pop_front() {
                    Some(message) => outputs.extend(self.merges.on_node(NODE, message)),
                    None => return,
                },
            }
        }
    }

    fn deliver_to_node(&mut self) -> bool {
        let Some(message) = self.to_node.pop_front() else { return false };
        let messages = self.node.on_session(self.session, message);
        self.from_node.extend(messages.into_iter().map(|(_, message)| message));
        true
    }

    fn deliver_to_merges(&mut self) -> bool {
        let Some(message) = self.from_node.pop_front() else { return false };
        let Translated { to_node, to_merges } = self.sets.on_node_message(message);
        self.to_node.extend(to_node);
        for message in to_merges {
            let outputs = self.merges.on_node(NODE, message);
            self.execute(outputs);
        }
        true
    }
}

proptest! {
    #[test]
    fn each_interest_is_released_all_of_its_events(
        (credit, set_credit) in (1..6_u32, 1..6_u32),
        actions in proptest::collection::vec(action(), 0..80),
    ) {
        let mut upstream = TestUpstream::default();
        let mut proxy = Proxy::new(Credit(credit), Credit(set_credit));
        proxy.feed(upstream.listed());
        while proxy.deliver_to_merges() {}
        let mut open: Vec<(InterestId, usize, u64)> = Vec::new();
        for action in &actions {
            match action {
                Action::Open(key) => {
                    let after = proxy.merges.frontier();
                    let (id, outputs) = proxy.merges.open(by_name(*key, 0), after);
                    proxy.execute(outputs);
                    open.push((id, *key, after.get()));
                }
                Action::Close(index) if !open.is_empty() => {
                    let (id, _, _) = open.swap_remove(index % open.len());
                    let outputs = proxy.merges.close(id);
                    proxy.execute(outputs);
                }
                Action::Close(_) => {}
                Action::Change(changes) => proxy.feed(upstream.changed(changes)),
                Action::List => proxy.feed(upstream.listed()),
                Action::Reconnect => proxy.reconnect(),
                Action::Deliver(to, from) => {
                    (0..*to).for_each(|_| _ = proxy.deliver_to_node());
                    (0..*from).for_each(|_| _ = proxy.deliver_to_merges());
                }
            }
            proxy.merges.check(1_000);
        }
        proxy.feed(upstream.changed(&[]));
        for _ in 0..3 {
            while proxy.deliver_to_merges() || proxy.deliver_to_node() {}
            let outputs = proxy.merges.retry_logs();
            proxy.execute(outputs);
        }
        open.retain(|(id, _, _)| !proxy.ended.contains(id));
        for (id, key, after) in &open {
            let expected = upstream.log.iter().filter(|(at, of, _)| at > after && of == key).map(|(at, _, _)| *at);
            let released = proxy.released.remove(id).unwrap_or_default();
            prop_assert_eq!(released, expected.collect::<Vec<_>>(), "{:?} of {}", id, key);
            prop_assert_eq!(proxy.merges.frontier_of(*id).map(ResourceVersion::get), Some(upstream.at()));
        }
        prop_assert!(proxy.node.interests() <= 1, "one set");
    }
}
