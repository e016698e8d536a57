//! One run: upstream, feeds, shard replicas, proxies and clients under a random schedule. `faults` injects
//! the faults, and `quiescence` ends the run.

use std::collections::BTreeMap;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use weir_core::message::FromNode;
use weir_core::{History, ResourceVersion, SlotSet};
use weir_shard_node::Outgoing;
use weir_tests::model::{ModelInterest, Pod, Upstream};

use crate::client::{Client, ClientContext};
use crate::coverage::Coverage;
use crate::feed::{Feed, FeedContext};
use crate::proofs::ConsistentRead;
use crate::proxy::{Proxy, ProxyContext};
use crate::session::SessionState;
use crate::settings::{self, Settings, pick};
use crate::shard::Shard;
use crate::warm::CopyPhase;

/// The state of one run.
pub(crate) struct World {
    pub(crate) rng: StdRng,
    pub(crate) settings: Settings,
    pub(crate) now: Duration,
    /// Upstream's histories; a restored backup begins another.
    pub(crate) histories: Vec<Upstream>,
    pub(crate) compacted: ResourceVersion,
    pub(crate) interests: Vec<ModelInterest>,
    pub(crate) feeds: Vec<Feed>,
    /// The slots of each shard.
    pub(crate) slots: Vec<SlotSet>,
    /// The nodes, by ordinal. An ordinal survives a restart.
    pub(crate) shards: Vec<Shard>,
    /// The copies in progress, by ordinal. A node reads no feed while it copies.
    pub(crate) copies: BTreeMap<usize, CopyPhase>,
    /// The number of node starts.
    pub(crate) incarnations: usize,
    /// The number of lists and copies for single nodes.
    pub(crate) lists: u64,
    pub(crate) proxies: Vec<Proxy>,
    pub(crate) clients: Vec<Client>,
    pub(crate) read: Option<ConsistentRead>,
    pub(crate) uids: u64,
    pub(crate) coverage: Coverage,
}

impl World {
    pub(crate) fn new(seed: u64) -> Self {
        let mut rng = StdRng::seed_from_u64(seed);
        let settings = Settings::draw(&mut rng, seed % 3 == 2);
        let node_slots = settings.node_slots().into_iter().enumerate();
        let shards: Vec<Shard> =
            node_slots.map(|(ordinal, slots)| Shard::new(ordinal, ordinal, slots, &settings)).collect();
        let mut world = Self {
            now: Duration::ZERO,
            histories: vec![Upstream::new(ResourceVersion::new(rng.random_range(1..5)))],
            compacted: ResourceVersion::ZERO,
            interests: settings::interests(&mut rng),
            feeds: (0..settings.feeds).map(|index| Feed::new(index, settings.ring)).collect(),
            slots: settings.slots(),
            copies: BTreeMap::new(),
            incarnations: shards.len(),
            lists: 0,
            proxies: (0..settings.proxies).map(|index| Proxy::new(index, &settings, &shards)).collect(),
            shards,
            clients: Vec::new(),
            read: None,
            uids: 0,
            coverage: Coverage::default(),
            rng,
            settings,
        };
        world.repair_all_sessions();
        world
    }

    /// Runs all steps and the final checks.
    pub(crate) fn run(mut self) -> Coverage {
        for _ in 0..self.settings.steps {
            self.step();
        }
        self.finish()
    }

    /// Runs to quiescence and makes the final checks.
    pub(crate) fn finish(mut self) -> Coverage {
        self.run_to_quiescence();
        self.check_open_clients();
        self.check_cleanup();
        self.coverage
    }

    pub(crate) fn step(&mut self) {
        if self.rng.random_range(0..100) < self.settings.fault_percent {
            return self.inject_fault();
        }
        match self.rng.random_range(0..100) {
            0..8 => self.write(),
            8..18 => self.repeat(Self::read_feed),
            18..44 => self.repeat(Self::pull),
            44..54 => self.repeat(Self::deliver_to_node),
            54..73 => self.repeat(Self::deliver_from_node),
            73..80 => self.repeat(Self::step_log_request),
            80..83 => self.new_client(),
            83..93 => self.repeat(Self::step_client),
            93..96 => self.repeat(Self::step_copy),
            96..98 => self.repair_session(),
            98..99 => self.retry_log_requests(),
            _ => self.pass_time(),
        }
        self.step_local_replica();
        if self.rng.random_bool(0.3) {
            self.step_proof();
        }
        if self.rng.random_range(0..8) == 0 {
            self.check();
        }
    }

    /// Runs a step one to four times.
    fn repeat(&mut self, step: fn(&mut Self) -> bool) {
        for _ in 0..self.rng.random_range(1..=4) {
            step(self);
        }
    }

    /// Checks the invariants of the stores and merges.
    pub(crate) fn check(&mut self) {
        self.shards.iter().for_each(|shard| shard.node.store().check());
        for proxy in &self.proxies {
            proxy.merges.check((settings::MAX_LOG as usize + 2) * settings::KEYS);
            let has_unavailable_shard =
                !proxy.merges.unavailable_shards().is_empty() && !proxy.merges.is_empty();
            self.coverage.waited += usize::from(has_unavailable_shard);
        }
    }

    // --- upstream and feeds

    pub(crate) fn write(&mut self) {
        for _ in 0..self.rng.random_range(1..4) {
            let pod = self.draw_pod();
            let Some(upstream) = self.histories.last_mut() else { return };
            let existing = upstream.pods().get(&pod.key()).cloned();
            match (existing, self.rng.random_range(0..10)) {
                (_, 0) if self.rng.random_bool(0.3) => upstream.expire(|| self.rng.random_bool(0.6)),
                (_, 0) => upstream.skip(),
                (Some(old), 1..4) => drop(upstream.delete(&old.key())),
                (Some(old), _) => drop(upstream.put(Pod { uid: old.uid, ..pod })),
                (None, _) => drop(upstream.put(pod)),
            }
        }
    }

    fn draw_pod(&mut self) -> Pod {
        self.uids += 1;
        let rng = &mut self.rng;
        Pod {
            app: pick(rng, &["", "red", "blue"]).to_owned(),
            node: pick(rng, &["", "node0", "node1"]).to_owned(),
            padding: pick(rng, &[0, 10, 300]),
            ..Pod::new(
                pick(rng, &["ns0", "ns1"]),
                pick(rng, &["pod0", "pod1", "pod2", "pod3", "pod4"]),
                &format!("uid-{}", self.uids),
            )
        }
    }

    fn read_feed(&mut self) -> bool {
        let index = self.rng.random_range(0..self.feeds.len());
        self.read_from(index)
    }

    pub(crate) fn read_from(&mut self, index: usize) -> bool {
        let epoch = self.histories.len() - 1;
        let mut context = FeedContext {
            upstream: &self.histories[epoch],
            epoch,
            compacted: self.compacted,
            rng: &mut self.rng,
            coverage: &mut self.coverage,
        };
        self.feeds[index].read(&mut context)
    }

    // --- shards

    fn pull(&mut self) -> bool {
        let shard = self.rng.random_range(0..self.shards.len());
        let feed = self.rng.random_range(0..self.feeds.len());
        if self.rng.random_bool(0.05) {
            self.shards[shard].switch_feed(feed, &mut self.feeds, &mut self.coverage);
        }
        self.pull_from(shard, feed)
    }

    pub(crate) fn pull_from(&mut self, ordinal: usize, feed: usize) -> bool {
        if self.copies.contains_key(&ordinal) {
            return false;
        }
        if self.shards[ordinal].is_local {
            return self.pull_passively(ordinal, feed);
        }
        let outgoing = self.shards[ordinal].pull(feed, &mut self.feeds[feed], self.now, &mut self.coverage);
        let history = self.shards[ordinal].node.store().history();
        let is_outdated = |client: &&mut Client| History::new(client.epoch as u64) < history;
        self.clients.iter_mut().filter(is_outdated).for_each(Client::cut);
        let has_progressed = outgoing.is_some();
        self.queue(ordinal, outgoing.unwrap_or_default());
        has_progressed
    }

    /// Queues a node's messages on their sessions.
    pub(crate) fn queue(&mut self, ordinal: usize, outgoing: Vec<Outgoing>) {
        for (session_id, message) in outgoing {
            let proxy = self.proxies.iter_mut().find(|proxy| proxy.session_id == session_id);
            let session = &mut proxy.expect("every session belongs to a proxy").sessions[ordinal];
            assert_eq!(session.state, SessionState::Up, "a node sends nothing on a broken session");
            session.from_node.push_back(message);
        }
    }

    fn pass_time(&mut self) {
        self.now += Duration::from_secs(self.rng.random_range(1..10));
        for shard in &mut self.shards {
            shard.node.trim(self.now);
        }
        for feed in &mut self.feeds {
            feed.ring.pass_time(self.now);
        }
    }

    // --- proxies

    /// Borrows the proxies together with their context.
    pub(crate) fn proxies(&mut self) -> (&mut [Proxy], ProxyContext<'_>) {
        let proxy_context =
            ProxyContext { nodes: &self.shards, slots: &self.slots, coverage: &mut self.coverage };
        (&mut self.proxies, proxy_context)
    }

    fn deliver_to_node(&mut self) -> bool {
        let (proxy, ordinal) = self.draw_session();
        self.proxies[proxy].deliver_to(ordinal, &mut self.shards[ordinal])
    }

    fn deliver_from_node(&mut self) -> bool {
        let (proxy, ordinal) = self.draw_session();
        let (proxies, mut proxy_context) = self.proxies();
        proxies[proxy].deliver_from(ordinal, &mut proxy_context)
    }

    fn step_log_request(&mut self) -> bool {
        let proxy = self.rng.random_range(0..self.proxies.len());
        self.step_log_request_of(proxy)
    }

    pub(crate) fn step_log_request_of(&mut self, proxy: usize) -> bool {
        let mut proxy_context =
            ProxyContext { nodes: &self.shards, slots: &self.slots, coverage: &mut self.coverage };
        self.proxies[proxy].step_log_request(&mut proxy_context, &mut self.rng)
    }

    /// Makes every proxy retry its failed log requests.
    pub(crate) fn retry_log_requests(&mut self) {
        let (proxies, mut proxy_context) = self.proxies();
        for proxy in proxies {
            proxy.apply(&mut proxy_context, weir_proxy::Merges::retry_logs);
        }
    }

    pub(crate) fn draw_session(&mut self) -> (usize, usize) {
        (self.rng.random_range(0..self.proxies.len()), self.rng.random_range(0..self.shards.len()))
    }

    /// Whether no node and no message in flight has a later history than this proxy.
    fn is_of_one_history(&self, proxy: usize) -> bool {
        let Proxy { merges, sessions, .. } = &self.proxies[proxy];
        let is_later = |message: &FromNode| match message {
            FromNode::Restored { history, .. } | FromNode::History(history) => *history > merges.history(),
            FromNode::Statement(_) | FromNode::Live { .. } | FromNode::Left { .. } => false,
            FromNode::Named { .. } | FromNode::NotMine(_) | FromNode::TooOld(_) => false,
        };
        self.shards.iter().all(|shard| shard.node.store().history() <= merges.history())
            && !sessions.iter().flat_map(|session| &session.from_node).any(is_later)
    }

    // --- clients

    fn new_client(&mut self) {
        let proxy = self.rng.random_range(0..self.proxies.len());
        let interest_index = self.rng.random_range(0..self.interests.len());
        let frontier = self.proxies[proxy].merges.frontier();
        let start = self.histories[0].history().start();
        if !self.is_of_one_history(proxy) || frontier < start {
            return;
        }
        let epoch = self.proxies[proxy].merges.history().get() as usize;
        let recent = start.get().max(frontier.get().saturating_sub(8));
        let after = match self.rng.random_range(0..8) {
            0..3 => frontier,
            3 => ResourceVersion::new(frontier.get() + self.rng.random_range(0..3)),
            4..6 => ResourceVersion::new(self.rng.random_range(recent..=frontier.get())),
            _ => ResourceVersion::new(self.rng.random_range(start.get()..=frontier.get())),
        };
        let mut client = Client::new(proxy, interest_index, epoch, after);
        let is_list = self.rng.random_bool(0.4);
        if is_list && !client.start_list(&mut self.context(proxy, interest_index)) {
            return;
        }
        self.clients.push(client);
    }

    fn step_client(&mut self) -> bool {
        if self.clients.is_empty() {
            return false;
        }
        let index = self.rng.random_range(0..self.clients.len());
        let disconnects = self.rng.random_range(0..60) == 0;
        self.step_one(index, disconnects)
    }

    pub(crate) fn step_one(&mut self, index: usize, disconnects: bool) -> bool {
        let mut client = self.clients.swap_remove(index);
        let mut context = self.context(client.proxy, client.interest_index);
        let has_progressed = client.step(&mut context);
        if disconnects {
            client.leave(context.proxy, &mut context.proxy_context);
        }
        if client.is_ended() {
            self.check_client(&client);
        } else {
            self.clients.push(client);
            let last = self.clients.len() - 1;
            self.clients.swap(index, last);
        }
        has_progressed
    }

    fn context(&mut self, proxy: usize, interest_index: usize) -> ClientContext<'_> {
        ClientContext {
            selector: &self.interests[interest_index],
            proxy: &mut self.proxies[proxy],
            proxy_context: ProxyContext {
                nodes: &self.shards,
                slots: &self.slots,
                coverage: &mut self.coverage,
            },
            rng: &mut self.rng,
        }
    }
}
