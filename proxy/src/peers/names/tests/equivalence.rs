//! Property tests that run random sessions with individual registrations and with name sets. Each
//! registration receives the same messages, or equally valid ones if delivery is delayed.

use std::sync::Arc;

use proptest::prelude::*;

use super::session::{KEYS, Received, TestSession, TestUpstream, by_name, interest, object};
use super::*;

#[derive(Clone, Debug)]
enum Action {
    /// Opens a registration for one key.
    Open {
        key: usize,
        spelling: usize,
        slots: usize,
        credit: u32,
    },
    OpenOther {
        interest: usize,
        credit: u32,
    },
    Close(usize),
    Credit(usize, u32),
    Change(Vec<(usize, bool)>),
    List,
    Restore,
    Reconnect,
    /// Delivers this many messages to the node, and this many from it.
    Deliver(usize, usize),
}

/// An opened registration and its parameters.
struct Opened {
    id: OpenId,
    interest: Arc<Interest>,
    slots: SlotSet,
    credit: u32,
}

/// The state of one random run.
#[derive(Default)]
struct Scenario {
    upstream: TestUpstream,
    opened: Vec<Opened>,
}

fn action() -> impl Strategy<Value = Action> {
    let change = proptest::collection::vec((0..KEYS.len(), proptest::bool::weighted(0.7)), 0..5);
    prop_oneof![
        6 => (0..KEYS.len(), 0..3_usize, 0..3_usize, 0..6_u32)
            .prop_map(|(key, spelling, slots, credit)| Action::Open { key, spelling, slots, credit }),
        1 => (0..4_usize, 0..6_u32).prop_map(|(interest, credit)| Action::OpenOther { interest, credit }),
        3 => any::<usize>().prop_map(Action::Close),
        3 => (any::<usize>(), 1..4_u32).prop_map(|(index, more)| Action::Credit(index, more)),
        6 => change.prop_map(Action::Change),
        1 => proptest::bool::weighted(0.6).prop_map(|is_list| if is_list { Action::List } else { Action::Restore }),
        1 => Just(Action::Reconnect),
        6 => (0..4_usize, 0..4_usize).prop_map(|(to, from)| Action::Deliver(to, from)),
    ]
}

impl Scenario {
    fn action(&mut self, action: &Action, sessions: &mut [&mut TestSession]) {
        match action {
            Action::Open { key, spelling, slots, credit } => {
                let slots = [SlotSet::ALL, SlotSet::of_shard(0, 2), SlotSet::of_shard(1, 2)][*slots];
                self.open(by_name(*key, *spelling), slots, *credit, sessions);
            }
            Action::OpenOther { interest: number, credit } => {
                self.open(Arc::new(interest(*number)), SlotSet::ALL, *credit, sessions);
            }
            Action::Close(index) => {
                if let Some(id) = self.pick(*index) {
                    sessions.iter_mut().for_each(|session| session.close(id));
                }
            }
            Action::Credit(index, more) => self.credit(*index, *more, sessions),
            Action::Change(changes) => self.upstream.change(sessions, changes),
            Action::List => self.upstream.list(sessions),
            Action::Restore => self.upstream.restore(sessions),
            Action::Reconnect => sessions.iter_mut().for_each(|session| session.reconnect()),
            Action::Deliver(to, from) => {
                for session in sessions {
                    (0..*to).for_each(|_| _ = session.deliver_to_node());
                    (0..*from).for_each(|_| _ = session.deliver_to_merges());
                }
            }
        }
    }

    fn open(
        &mut self,
        interest: Arc<Interest>,
        slots: SlotSet,
        credit: u32,
        sessions: &mut [&mut TestSession],
    ) {
        let id = OpenId(self.opened.len() as u64);
        sessions.iter_mut().for_each(|session| session.open(id, interest.clone(), slots, credit));
        self.opened.push(Opened { id, interest, slots, credit });
    }

    fn credit(&mut self, index: usize, more: u32, sessions: &mut [&mut TestSession]) {
        let Some(id) = self.pick(index) else { return };
        let is_given =
            sessions.iter_mut().map(|session| session.credit(id, more)).filter(|given| *given).count() > 0;
        let opened = self.opened.iter_mut().find(|opened| opened.id == id && is_given);
        opened.into_iter().for_each(|opened| opened.credit += more);
    }

    /// Picks one of the last eight registrations.
    fn pick(&self, index: usize) -> Option<OpenId> {
        let last: Vec<_> = self.opened.iter().rev().take(8).map(|opened| opened.id).collect();
        (!last.is_empty()).then(|| last[index % last.len()])
    }

    /// Checks that a registration received exactly the events since it became live, within its credit.
    fn check(&self, opened: &Opened, received: &[Received]) -> Result<(), TestCaseError> {
        let Some((first, rest)) = received.split_first() else { return Ok(()) };
        let Received::Live(at) = first else {
            prop_assert!(matches!(first, Received::Restored) && rest.is_empty(), "{:?}", received);
            return Ok(());
        };
        let mut events = Vec::new();
        let mut until = *at;
        for (index, message) in rest.iter().enumerate() {
            let is_last = index + 1 == rest.len();
            match message {
                Received::Event(at, kind) => {
                    events.push((*at, *kind));
                    until = *at;
                }
                Received::UpTo(to) => {
                    prop_assert!(*to >= until, "{:?}", received);
                    until = *to;
                }
                Received::Left(at) => {
                    prop_assert!(is_last && *at >= until, "{:?}", received);
                    until = *at;
                }
                Received::TooOld | Received::Restored => prop_assert!(is_last, "{:?}", received),
                Received::Live(_) | Received::NotMine => prop_assert!(false, "{:?}", received),
            }
        }
        prop_assert!(events.len() <= opened.credit as usize, "more than there was credit for");
        let is_seen = |(rv, key, _): &&(u64, usize, EventKind)| {
            let object = object(*key, *rv);
            let is_mine = opened.slots.contains(object.slot()) && opened.interest.matches(&object);
            at < rv && *rv <= until && is_mine
        };
        let expected = self.upstream.log.iter().filter(is_seen).map(|(rv, _, kind)| (*rv, *kind));
        prop_assert_eq!(events, expected.collect::<Vec<_>>(), "{:?} from {} to {}", opened.id, at, until);
        Ok(())
    }

    /// Checks that, with nothing in flight, every open registration is live and up to date.
    fn check_end(&self, session: &TestSession) -> Result<(), TestCaseError> {
        for opened in &self.opened {
            let received = session.received(opened.id.0);
            self.check(opened, received)?;
            if session.is_open(opened.id) {
                let is_all = match received.last() {
                    Some(Received::UpTo(at) | Received::Event(at, _) | Received::Live(at)) => {
                        *at == self.upstream.at()
                    }
                    _ => false,
                };
                prop_assert!(is_all, "{:?} received {:?}", opened.id, received);
            }
        }
        Ok(())
    }
}

/// Checks that both received the same messages, except that a registration in a set may end at a later
/// revision: the node keeps sending to the set when one registration runs out of credit.
fn compare(plain: &[Received], sets: &[Received]) -> Result<(), TestCaseError> {
    let end = |received: &[Received]| match received {
        [.., Received::UpTo(_), Received::Left(at)] => (received.len() - 2, Some(*at)),
        [.., Received::Left(at)] => (received.len() - 1, Some(*at)),
        _ => (received.len(), None),
    };
    let ((plain_len, left), (set_len, left_by_set)) = (end(plain), end(sets));
    prop_assert_eq!(&plain[..plain_len], &sets[..set_len]);
    prop_assert!(left.is_some() == left_by_set.is_some() && left <= left_by_set, "{:?}, {:?}", plain, sets);
    Ok(())
}

proptest! {
    /// With immediate delivery, each registration receives the same messages with and without sets.
    #[test]
    fn without_delay_sets_are_transparent(actions in proptest::collection::vec(action(), 0..80)) {
        let mut plain = TestSession::without_sets();
        let mut sets = TestSession::with_sets(SET_CREDIT);
        let mut scenario = Scenario::default();
        for action in [Action::List].iter().chain(&actions).chain([&Action::Change(Vec::new())]) {
            scenario.action(action, &mut [&mut plain, &mut sets]);
            plain.settle();
            sets.settle();
            for Opened { id: OpenId(id), .. } in &scenario.opened {
                compare(plain.received(*id), sets.received(*id))?;
            }
            let others = scenario.opened.iter().filter(|opened| key_of(&opened.interest, true).is_none());
            let others = others.filter(|opened| plain.is_open(opened.id)).count();
            prop_assert!(sets.interests() <= others + 3, "one registration for each of the three sets of slots");
        }
        scenario.check_end(&plain)?;
        scenario.check_end(&sets)?;
        for session in [&mut plain, &mut sets] {
            scenario.opened.iter().for_each(|opened| session.close(opened.id));
            session.settle();
            prop_assert_eq!(session.interests(), 0, "nothing is left over");
        }
    }

    /// With delayed delivery and little set credit, each registration receives correct events, and eventually
    /// all of them.
    #[test]
    fn with_delay_each_registration_gets_its_exact_events(credit in 1..6_u32, actions in proptest::collection::vec(action(), 0..80)) {
        let mut plain = TestSession::without_sets();
        let mut sets = TestSession::with_sets(Credit(credit));
        let mut scenario = Scenario::default();
        for action in [Action::List].iter().chain(&actions) {
            scenario.action(action, &mut [&mut plain, &mut sets]);
            for opened in &scenario.opened {
                scenario.check(opened, sets.received(opened.id.0))?;
            }
        }
        plain.settle();
        sets.settle();
        scenario.action(&Action::Change(Vec::new()), &mut [&mut plain, &mut sets]);
        for session in [&mut plain, &mut sets] {
            session.settle();
            scenario.check_end(session)?;
            scenario.opened.iter().for_each(|opened| session.close(opened.id));
            session.settle();
            prop_assert_eq!(session.interests(), 0, "nothing is left over");
        }
    }
}
