//! A property test of the ring with an arbitrary reflector and subscribers: every message continues from its
//! subscriber's position, and at quiescence every subscriber has everything.

use proptest::prelude::*;

use super::*;

const SUBSCRIBERS: u64 = 3;
/// The most rounds until quiescence. A run of a few hundred steps needs far fewer.
const MAX_ROUNDS: usize = 2_000;

/// One step. The number is a distance, a duration or a subscriber.
#[derive(Clone, Copy, Debug)]
enum Step {
    Write,
    ReadMain(u64),
    ReadBackfill(u64),
    ReadList,
    /// No instance can resume the main watch.
    LoseLog,
    ExpireBackfill,
    Disconnect,
    Restore(u64),
    PassTime(u64),
    Receive(u64),
    Resubscribe(u64),
    /// The subscriber has lost everything.
    Empty(u64),
    /// Another feed advances the subscriber.
    AdvanceElsewhere(u64),
    Leave(u64),
}

/// A list in progress.
#[derive(Clone, Copy, Debug)]
struct List {
    id: u64,
    at: u64,
    seq: u32,
    chunks: u32,
    /// Whether the main watch needs it.
    is_main: bool,
}

#[derive(Clone, Copy, Debug)]
struct ModelSubscriber {
    resume: ResumePosition,
    list: Option<(ListId, u32)>,
    is_subscribed: bool,
}

#[derive(Debug)]
struct RingModel {
    ring: Ring,
    /// Upstream's newest revision, by history.
    revisions: Vec<u64>,
    /// The history that the feed has verified.
    epoch: usize,
    subscribers: Vec<ModelSubscriber>,
    list: Option<List>,
    backfill: Option<u64>,
    must_list: bool,
    lists: u64,
    now: Duration,
}

fn step() -> impl Strategy<Value = Step> {
    let id = || 0..SUBSCRIBERS;
    prop_oneof![
        4 => Just(Step::Write),
        6 => (1_u64..4).prop_map(Step::ReadMain),
        4 => (1_u64..4).prop_map(Step::ReadBackfill),
        4 => Just(Step::ReadList),
        1 => Just(Step::LoseLog),
        1 => Just(Step::ExpireBackfill),
        1 => Just(Step::Disconnect),
        1 => (0_u64..4).prop_map(Step::Restore),
        1 => (0_u64..12).prop_map(Step::PassTime),
        12 => id().prop_map(Step::Receive),
        2 => id().prop_map(Step::Resubscribe),
        1 => id().prop_map(Step::Empty),
        2 => id().prop_map(Step::AdvanceElsewhere),
        1 => id().prop_map(Step::Leave),
    ]
}

impl RingModel {
    fn new(log_bytes: usize, list_bytes: usize) -> Self {
        let unsubscribed = ModelSubscriber { resume: EMPTY, list: None, is_subscribed: false };
        Self {
            ring: bounded(log_bytes, list_bytes),
            revisions: vec![5],
            epoch: 0,
            subscribers: vec![unsubscribed; SUBSCRIBERS as usize],
            list: None,
            backfill: None,
            must_list: false,
            lists: 0,
            now: Duration::ZERO,
        }
    }

    fn revision(&self) -> u64 {
        self.revisions[self.epoch]
    }

    fn newest(&self) -> usize {
        self.revisions.len() - 1
    }

    /// Up to `length` revisions of upstream's log after `after`. Every revision is a change.
    fn log_after(&self, after: u64, length: u64) -> Statement<Change> {
        let to = self.revision().min(after + length);
        let pod = Pod { padding: 300, ..Pod::new("ns", "a", "u") };
        let changes = (after + 1..=to).map(|at| pod.put(at)).collect();
        Statement::new(SourceId(self.epoch as u64), rv(after), rv(to), changes).unwrap()
    }

    /// Runs one step. Returns false if it had nothing to do.
    fn apply(&mut self, step: Step) -> bool {
        match step {
            Step::Write => *self.revisions.last_mut().unwrap() += 1,
            Step::ReadMain(length) => return self.read_main(length),
            Step::ReadBackfill(length) => return self.read_backfill(length),
            Step::ReadList => return self.read_list(),
            Step::LoseLog => self.must_list |= self.ring.position().is_some(),
            Step::ExpireBackfill => {
                if self.backfill.take().is_some() {
                    self.ring.expire_backfill();
                }
            }
            Step::Disconnect => self.disconnect(),
            Step::Restore(back) if self.epoch == self.newest() => {
                self.revisions.push(self.revision().saturating_sub(back).max(1));
            }
            Step::Restore(_) => {}
            Step::PassTime(seconds) => {
                self.now += Duration::from_secs(seconds);
                self.ring.pass_time(self.now);
            }
            Step::Receive(id) => return self.receive(id),
            Step::Resubscribe(id) => self.subscribe(id),
            Step::Empty(id) => {
                let history = self.subscribers[id as usize].resume.history;
                self.subscribers[id as usize].resume = ResumePosition::nothing(history);
                self.subscribe(id);
            }
            Step::AdvanceElsewhere(id) => self.advance_elsewhere(id),
            Step::Leave(id) => {
                self.subscribers[id as usize].is_subscribed = false;
                self.ring.unsubscribe(SubscriberId(id));
            }
        }
        true
    }

    fn disconnect(&mut self) {
        self.ring.disconnect();
        self.list = None;
        self.backfill = None;
    }

    fn start_history(&mut self) {
        self.disconnect();
        self.epoch = self.newest();
        self.must_list = false;
        self.ring.start_history(History::new(self.epoch as u64));
    }

    fn read_main(&mut self, length: u64) -> bool {
        let demand = self.ring.demand();
        if self.epoch != self.newest() || demand.history.is_some() {
            self.start_history();
            return true;
        }
        if self.list.is_some_and(|list| list.is_main) {
            return self.read_page();
        }
        match (self.ring.position(), demand.log) {
            (Some(position), _) if self.must_list => {
                self.disconnect();
                self.ring.mark_expired(position);
                self.begin_list(true);
            }
            (Some(position), _) if position.get() < self.revision() => {
                self.ring.push(self.log_after(position.get(), length));
            }
            (None, Some(after)) => self.ring.begin(after),
            (None, None) if demand.list => self.begin_list(true),
            (Some(_) | None, _) => return false,
        }
        true
    }

    fn read_backfill(&mut self, length: u64) -> bool {
        if self.ring.position().is_none() || self.epoch != self.newest() {
            return false;
        }
        match (self.backfill, self.ring.demand().log) {
            (Some(after), _) => {
                let statement = self.log_after(after, length);
                if !self.ring.has_backfill_room(bytes_of_statement(&statement)) {
                    return false;
                }
                let to = statement.to().get();
                self.backfill = (!self.ring.push_backfill(statement)).then_some(to);
            }
            (None, Some(after)) => {
                self.ring.begin_backfill(after);
                self.backfill = Some(after.get());
            }
            (None, None) => return false,
        }
        true
    }

    fn read_list(&mut self) -> bool {
        match self.list {
            Some(list) if list.is_main => false,
            Some(_) => self.read_page(),
            None if self.ring.position().is_some() && self.ring.demand().list => {
                self.begin_list(false);
                true
            }
            None => false,
        }
    }

    fn begin_list(&mut self, is_main: bool) {
        self.lists += 1;
        let chunks = 1 + u32::try_from(self.lists % 4).unwrap();
        self.list = Some(List { id: self.lists, at: self.revision(), seq: 0, chunks, is_main });
        self.ring.begin_list(ListId(self.lists));
    }

    fn read_page(&mut self) -> bool {
        let Some(list) = &mut self.list else { return false };
        let List { id, at, seq, chunks, is_main } = *list;
        let is_last = seq + 1 == chunks;
        let pod = Pod { padding: 300, ..Pod::new("ns", "a", "u") };
        let next_chunk = ListChunk { objects: vec![pod.object(at)], ..chunk(id, at, seq, is_last) };
        if !self.ring.has_list_room(bytes_of(&FeedMessage::List(next_chunk.clone()))) {
            return false;
        }
        list.seq += 1;
        self.ring.push_list(next_chunk);
        if is_last {
            self.list = None;
        }
        if is_last && is_main {
            self.must_list = false;
            self.ring.begin(rv(at));
        }
        true
    }

    fn subscribe(&mut self, id: u64) {
        let subscriber = &mut self.subscribers[id as usize];
        subscriber.list = None;
        subscriber.is_subscribed = true;
        self.ring.subscribe(SubscriberId(id), subscriber.resume);
    }

    /// Moves a subscriber to a position in the newest history, as another feed would.
    fn advance_elsewhere(&mut self, id: u64) {
        let newest = self.newest();
        let subscriber = &mut self.subscribers[id as usize];
        let history = History::new(newest as u64);
        let known = subscriber.resume.after.filter(|_| subscriber.resume.history == history);
        let end = self.revisions[newest];
        let reached = known.map_or(end / 2, |at| (at.get() + end).div_ceil(2)).max(1);
        subscriber.resume = ResumePosition::at(history, rv(reached));
        self.subscribe(id);
    }

    fn receive(&mut self, id: u64) -> bool {
        if !self.subscribers[id as usize].is_subscribed {
            self.subscribe(id);
            return true;
        }
        let next = self.ring.next(SubscriberId(id));
        let subscriber = &mut self.subscribers[id as usize];
        let ResumePosition { history, after, writer: _ } = &mut subscriber.resume;
        match next {
            RingPoll::Nothing => return false,
            RingPoll::Behind => self.subscribe(id),
            RingPoll::Message(message) => match &*message {
                FeedMessage::Restored(newer) => {
                    assert!(*newer > *history, "only a newer history is announced");
                    subscriber.resume = ResumePosition::nothing(*newer);
                    subscriber.list = None;
                }
                FeedMessage::Statement(statement) => {
                    let position = after.expect("an empty subscriber receives no statement");
                    assert_eq!(
                        statement.source().0,
                        history.get(),
                        "the statement belongs to the subscriber's history"
                    );
                    assert!(
                        statement.after() <= position && position < statement.to(),
                        "{statement:?} at {position}"
                    );
                    *after = Some(statement.to());
                }
                FeedMessage::Written(_) => panic!("no release was named"),
                FeedMessage::List(next_chunk) => {
                    let expected = subscriber
                        .list
                        .filter(|(list, _)| *list == next_chunk.list)
                        .map_or(0, |(_, seq)| seq);
                    assert_eq!(next_chunk.seq, expected, "no part of a list is missing");
                    subscriber.list = Some((next_chunk.list, next_chunk.seq + 1));
                    if next_chunk.is_last {
                        assert!(
                            *after < Some(next_chunk.at),
                            "the list is newer than the subscriber's position"
                        );
                        *after = Some(next_chunk.at);
                        subscriber.list = None;
                    }
                }
            },
        }
        true
    }

    /// Runs the reflector and all subscribers until none makes progress.
    fn run_to_quiescence(&mut self) {
        for _ in 0..MAX_ROUNDS {
            let mut has_progressed = false;
            for step in [Step::ReadMain(3), Step::ReadBackfill(3), Step::ReadList] {
                has_progressed |= self.apply(step);
            }
            for id in 0..SUBSCRIBERS {
                has_progressed |= self.receive(id);
            }
            has_progressed |= self.ring.take_new_demand();
            if !has_progressed {
                return;
            }
        }
        panic!("no quiescence after {MAX_ROUNDS} rounds: {self:#?}");
    }

    fn assert_complete(&mut self) {
        assert!(self.ring.demand().is_nothing(), "{:?}", self.ring.demand());
        for subscriber in &self.subscribers {
            let everything = ResumePosition::at(History::new(self.newest() as u64), rv(self.revision()));
            assert_eq!(subscriber.resume, everything, "{self:#?}");
        }
        for _ in 0..2 {
            self.apply(Step::PassTime(20));
        }
        assert_eq!(
            (self.ring.lists.bytes(), self.ring.backfill.bytes()),
            (0, 0),
            "unneeded lists and backfills are dropped"
        );
    }
}

proptest! {
    #[test]
    fn every_subscriber_eventually_has_everything(
        log_bytes in prop_oneof![Just(1_usize), Just(1_500), Just(1 << 20)],
        list_bytes in prop_oneof![Just(1_usize), Just(1_000), Just(1 << 20)],
        steps in proptest::collection::vec(step(), 0..150),
    ) {
        let mut model = RingModel::new(log_bytes, list_bytes);
        for step in steps {
            model.apply(step);
        }
        model.run_to_quiescence();
        model.assert_complete();
    }
}
