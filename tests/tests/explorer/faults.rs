//! Fault injection: expired feeds, broken sessions, crashed nodes, nodes that hang, refuse or relist alone,
//! and restores of upstream from a backup.

use rand::RngExt;
use weir_core::ResourceVersion;
use weir_core::message::{FeedMessage, ListChunk, ListId};
use weir_tests::model::Upstream;

use crate::session::{Session, SessionState};
use crate::shard::Shard;
use crate::warm::CopyPhase;
use crate::world::World;

/// The first id of lists that go to a single node. Feeds never reach it.
const FIRST_NODE_LIST_ID: u64 = 1 << 32;

impl World {
    /// Injects one random fault.
    pub(crate) fn inject_fault(&mut self) {
        let feed = self.rng.random_range(0..self.feeds.len());
        let (proxy, ordinal) = self.draw_victim();
        match self.rng.random_range(0..24) {
            0 => self.feeds[feed].reconnect(),
            1 => self.feeds[feed].relist(),
            2 => self.compacted = self.histories.last().map_or_default(Upstream::revision),
            3..6 => self.shards[ordinal].switch_feed(feed, &mut self.feeds, &mut self.coverage),
            6 | 7 if self.settings.is_restored => self.restore(),
            8..11 | 20..24 if self.shards[ordinal].is_local => self.drop_local_store(ordinal),
            8..11 => self.crash(ordinal),
            11..15 => self.break_session(proxy, ordinal),
            15..18 => {
                let (proxies, mut proxy_context) = self.proxies();
                proxies[proxy].avoid(ordinal, &mut proxy_context);
            }
            18..20 => self.proxies[proxy].sessions[ordinal].refuses = true,
            20..24 => self.list_alone(ordinal),
            _ => {}
        }
    }

    /// Picks a session, preferably one with buffered events or a log request in flight.
    fn draw_victim(&mut self) -> (usize, usize) {
        let mut victims = Vec::new();
        for (proxy, candidate) in self.proxies.iter().enumerate() {
            let ordinals = candidate.sessions.iter().map(|session| session.node).enumerate();
            let busy = ordinals
                .filter(|(_, node)| candidate.merges.buffered(*node) > 0 || candidate.has_request_to(*node));
            victims.extend(busy.map(|(ordinal, _)| (proxy, ordinal)));
        }
        if victims.is_empty() || self.rng.random_bool(0.3) {
            return self.draw_session();
        }
        victims[self.rng.random_range(0..victims.len())]
    }

    /// Picks a session, and detects or replaces it if it is broken.
    pub(crate) fn repair_session(&mut self) {
        let (proxy, ordinal) = self.draw_session();
        match self.proxies[proxy].sessions[ordinal].state {
            SessionState::Up if self.proxies[proxy].sessions[ordinal].refuses => {
                self.break_session(proxy, ordinal);
            }
            SessionState::Up => {}
            SessionState::Broken if self.rng.random_bool(0.5) => self.detect_loss(proxy, ordinal),
            SessionState::Broken | SessionState::Down => self.connect(proxy, ordinal),
        }
    }

    /// Replaces every session that is broken or refuses registrations.
    pub(crate) fn repair_all_sessions(&mut self) {
        for proxy in 0..self.proxies.len() {
            for ordinal in 0..self.shards.len() {
                let session = &self.proxies[proxy].sessions[ordinal];
                if session.state != SessionState::Up || session.refuses {
                    self.connect(proxy, ordinal);
                }
            }
        }
    }

    /// Opens a new session between a proxy and a node, replacing any old one.
    pub(crate) fn connect(&mut self, proxy: usize, ordinal: usize) {
        let session_id = self.proxies[proxy].session_id;
        let session = Session::up(session_id, &mut self.shards[ordinal]);
        let (proxies, mut proxy_context) = self.proxies();
        proxies[proxy].connect(ordinal, session, &mut proxy_context);
    }

    pub(crate) fn detect_loss(&mut self, proxy: usize, ordinal: usize) {
        let (proxies, mut proxy_context) = self.proxies();
        proxies[proxy].detect_loss(ordinal, &mut proxy_context);
    }

    fn break_session(&mut self, proxy: usize, ordinal: usize) {
        let broken = &mut self.proxies[proxy];
        if broken.sessions[ordinal].state == SessionState::Up {
            self.coverage.broken += 1;
            broken.sessions[ordinal].cut(broken.session_id, &mut self.shards[ordinal]);
            match self.rng.random_range(0..3) {
                0 => self.detect_loss(proxy, ordinal),
                1 => self.connect(proxy, ordinal),
                _ => {}
            }
        }
    }

    /// Restarts a node with an empty store.
    fn crash(&mut self, ordinal: usize) {
        let number = self.shards[ordinal].number;
        let has_content = self.shards[ordinal].node.window().is_some();
        self.coverage.crashed += usize::from(has_content);
        self.coverage.crashed_filling +=
            usize::from(self.proxies.iter().any(|proxy| proxy.has_request_to(number)));
        for proxy in 0..self.proxies.len() {
            self.break_session(proxy, ordinal);
            // `break_session` may have reconnected to the old incarnation.
            let proxy = &mut self.proxies[proxy];
            proxy.sessions[ordinal].cut(proxy.session_id, &mut self.shards[ordinal]);
        }
        let slots = self.shards[ordinal].slots;
        self.shards[ordinal].leave(&mut self.feeds);
        self.shards[ordinal] = Shard::new(ordinal, self.incarnations, slots, &self.settings);
        self.incarnations += 1;
        self.copies.remove(&ordinal);
        if self.rng.random_bool(0.6) {
            self.copies.insert(ordinal, CopyPhase::Choosing);
        }
    }

    /// Gives one node a list of its own at a past revision, as after it fell behind every feed.
    fn list_alone(&mut self, ordinal: usize) {
        let epoch = self.histories.len() - 1;
        let upstream = &self.histories[epoch];
        let revision = upstream.revision();
        let node = &self.shards[ordinal].node;
        let Some(window) = node.window().filter(|window| window.frontier < revision) else { return };
        if node.store().history().get() != epoch as u64 {
            return;
        }
        let next = window.frontier.next().get();
        let at = ResourceVersion::new(self.rng.random_range(next..=revision.get()));
        let covers = |other: &Shard| {
            let other_window = other.node.window();
            other.slots.covers(&self.shards[ordinal].slots)
                && other_window.is_some_and(|other| other.contains(window.frontier))
        };
        let others = self.shards.iter().enumerate().filter(|(other, _)| *other != ordinal);
        self.coverage.relisted_alone += usize::from(others.map(|(_, other)| other).any(covers));
        self.lists += 1;
        let list = ListId(FIRST_NODE_LIST_ID + self.lists);
        let objects = upstream.objects(at);
        self.inject_message(
            ordinal,
            &FeedMessage::List(ListChunk { list, at, seq: 0, is_last: true, objects }),
        );
    }

    /// Delivers a message to a node, bypassing the feeds.
    pub(crate) fn inject_message(&mut self, ordinal: usize, message: &FeedMessage) {
        let shard = &mut self.shards[ordinal];
        let narrowed = message.narrowed(&shard.slots);
        let outgoing =
            shard.node.on_feed(narrowed, self.now).expect("the message continues from the node's frontier");
        self.queue(ordinal, outgoing);
    }

    /// Restores upstream from a backup. Feeds notice on a later read.
    fn restore(&mut self) {
        let epoch = self.histories.len() - 1;
        let last = &self.histories[epoch];
        let start = last.history().start().get();
        let end = last.revision().get();
        let at = ResourceVersion::new(self.rng.random_range(start..=end));
        let restored = last.restored(at);
        self.histories.push(restored);
        self.compacted = ResourceVersion::ZERO;
        self.coverage.restored += 1;
    }
}
