//! A simulated client: it lists, follows a hub, falls behind, replays the shards' logs and rejoins. Its
//! events are recorded for the checker.

use std::sync::Arc;

use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use weir_core::message::{InterestEvent, LogRequest, ShardReadError, SnapshotRequest, SnapshotStart};
use weir_core::statement::Progress;
use weir_core::window::Window;
use weir_core::{History, Object, ResourceVersion, SlotSet};
use weir_proxy::{InterestId, Read};
use weir_tests::checker::{Item, ObservedList, Watch};
use weir_tests::model::{ModelInterest, seen, version};

use crate::proxy::{Proxy, ProxyContext};
use crate::shard::Shard;

/// One client of one proxy.
#[derive(Debug)]
pub(crate) struct Client {
    pub(crate) proxy: usize,
    pub(crate) interest_index: usize,
    /// The history that it reads.
    pub(crate) epoch: usize,
    pub(crate) watch: Watch,
    pub(crate) list: Option<ObservedList>,
    pub(crate) phase: ClientPhase,
    /// The hub that it has joined.
    hub: Option<InterestId>,
    /// Set when upstream is restored: the number of items that it had received. Only those are checked, and
    /// the client must end.
    pub(crate) cut: Option<usize>,
}

/// The current activity of a client.
#[derive(Debug)]
pub(crate) enum ClientPhase {
    /// Reading a snapshot in chunks.
    Listing { at: ResourceVersion, parts: Vec<ShardSnapshot>, objects: Vec<Arc<Object>> },
    /// Reading the shared hub.
    Following,
    /// Reading a private interest until it reaches the shared hub's floor.
    CatchingUp(InterestId),
    /// Replaying the shards' logs from any replica until it reaches the hub's floor.
    Replaying(Replay),
    /// Its watch has ended.
    Ended,
}

/// The progress of a replay in each shard's log.
#[derive(Debug)]
pub(crate) struct Replay {
    ranges: Vec<ReplayRange>,
    buffer: Vec<InterestEvent>,
}

#[derive(Debug)]
struct ReplayRange {
    shard: usize,
    slots: SlotSet,
    progress: Progress,
}

/// One shard's part of a snapshot. Each chunk may come from another replica.
#[derive(Debug)]
pub(crate) struct ShardSnapshot {
    shard: usize,
    slots: SlotSet,
    /// The node that served the previous chunk.
    ordinal: usize,
    from: Option<SnapshotStart>,
    is_done: bool,
}

/// The state that a client's step uses.
pub(crate) struct ClientContext<'a> {
    pub(crate) selector: &'a ModelInterest,
    pub(crate) proxy: &'a mut Proxy,
    pub(crate) proxy_context: ProxyContext<'a>,
    pub(crate) rng: &'a mut StdRng,
}

impl Client {
    /// Creates a client that watches an interest from `after`.
    pub(crate) fn new(proxy: usize, interest_index: usize, epoch: usize, after: ResourceVersion) -> Self {
        Self {
            proxy,
            interest_index,
            epoch,
            watch: Watch::starting_at(after),
            list: None,
            phase: ClientPhase::Following,
            hub: None,
            cut: None,
        }
    }

    /// Starts a list. Returns false if no revision is in every shard's window.
    pub(crate) fn start_list(&mut self, context: &mut ClientContext<'_>) -> bool {
        let mut parts = Vec::new();
        let mut windows: Vec<Window> = Vec::new();
        for (shard, slots) in ranges(context) {
            let Some(ordinal) = self.replicas(shard, context).first().copied() else { return false };
            windows.extend(context.proxy_context.nodes[ordinal].node.window());
            parts.push(ShardSnapshot { shard, slots, ordinal, from: None, is_done: false });
        }
        let Some(at) = windows.iter().map(|window| window.frontier).min() else { return false };
        if !windows.iter().all(|window| window.contains(at)) {
            return false;
        }
        self.phase = ClientPhase::Listing { at, parts, objects: Vec::new() };
        true
    }

    /// Runs one step. Returns false if there was nothing to do.
    pub(crate) fn step(&mut self, context: &mut ClientContext<'_>) -> bool {
        match std::mem::replace(&mut self.phase, ClientPhase::Following) {
            ClientPhase::Listing { at, parts, objects } => self.list(at, parts, objects, context),
            ClientPhase::Following => self.follow(context),
            ClientPhase::CatchingUp(private) => self.catch_up(private, context),
            ClientPhase::Replaying(replay) => self.replay(replay, context),
            ClientPhase::Ended => {
                self.phase = ClientPhase::Ended;
                false
            }
        }
    }

    /// Records that a node which this client may have read from has changed history. A hub reports that by
    /// ending; a client without a hub has to end by itself.
    pub(crate) fn cut(&mut self) {
        self.cut.get_or_insert(self.watch.items.len());
        if self.hub.is_none() {
            self.phase = ClientPhase::Ended;
        }
    }

    /// Disconnects the client and releases its hubs.
    pub(crate) fn leave(&mut self, proxy: &mut Proxy, proxy_context: &mut ProxyContext<'_>) {
        if let ClientPhase::CatchingUp(private) = self.phase {
            proxy.release(private, proxy_context);
        }
        if let Some(hub) = self.hub.take() {
            proxy.release(hub, proxy_context);
        }
        self.phase = ClientPhase::Ended;
    }

    pub(crate) fn is_ended(&self) -> bool {
        matches!(self.phase, ClientPhase::Ended)
    }

    fn list(
        &mut self,
        at: ResourceVersion,
        mut parts: Vec<ShardSnapshot>,
        mut objects: Vec<Arc<Object>>,
        context: &mut ClientContext<'_>,
    ) -> bool {
        let open: Vec<&mut ShardSnapshot> = parts.iter_mut().filter(|part| !part.is_done).collect();
        let chosen = context.rng.random_range(0..open.len().max(1));
        if let Some(part) = open.into_iter().nth(chosen) {
            let request = SnapshotRequest {
                history: History::new(self.epoch as u64),
                interest: context.selector.interest.clone(),
                slots: part.slots,
                at,
                from: part.from.clone(),
                max_objects: context.rng.random_range(1..=4),
            };
            let replicas = self.replicas(part.shard, context);
            let chunk = replicas.into_iter().find_map(|ordinal| {
                Some((ordinal, context.proxy_context.nodes[ordinal].node.store().snapshot(&request).ok()?))
            });
            let Some((ordinal, chunk)) = chunk else {
                context.proxy_context.coverage.lists_broken += 1;
                self.leave(context.proxy, &mut context.proxy_context);
                return true;
            };
            context.proxy_context.coverage.lists_mixed +=
                usize::from(ordinal != part.ordinal && part.from.is_some());
            part.ordinal = ordinal;
            objects.extend(chunk.objects);
            part.is_done = chunk.next.is_none();
            part.from = chunk.next.map(SnapshotStart::Behind);
        }
        if parts.iter().all(|part| part.is_done) {
            context.proxy_context.coverage.lists += 1;
            objects.sort_by(|a, b| a.key().cmp(b.key()));
            let items = objects.iter().map(|object| version(object)).collect();
            self.list = Some(ObservedList { at, items, left: 0, not_older_than: ResourceVersion::ZERO });
            self.watch = Watch::starting_at(at);
        } else {
            self.phase = ClientPhase::Listing { at, parts, objects };
        }
        true
    }

    fn follow(&mut self, context: &mut ClientContext<'_>) -> bool {
        let hub = self.hub(context);
        let frontier = context.proxy.merges.frontier_of(hub).unwrap_or_default();
        match context.proxy.hubs[&hub].hub.read(self.watch.position(), context.rng.random_range(1..=5)) {
            Read::Events(events) => self.record(&events),
            Read::Nothing => self.bookmark(frontier),
            Read::Ended(_) => self.end(context),
            Read::Behind(_) if context.rng.random_bool(0.5) => {
                context.proxy_context.coverage.behind_hub += 1;
                let after = self.watch.position();
                let private =
                    context.proxy.open(&context.selector.interest, after, &mut context.proxy_context);
                context.proxy.join(private);
                self.phase = ClientPhase::CatchingUp(private);
                true
            }
            Read::Behind(_) => {
                context.proxy_context.coverage.behind_hub += 1;
                let progress = Progress::starting_at(self.watch.position());
                let ranges =
                    ranges(context).into_iter().map(|(shard, slots)| ReplayRange { shard, slots, progress });
                self.phase = ClientPhase::Replaying(Replay { ranges: ranges.collect(), buffer: Vec::new() });
                true
            }
        }
    }

    fn catch_up(&mut self, private: InterestId, context: &mut ClientContext<'_>) -> bool {
        let floor = self.floor(context);
        let frontier = context.proxy.merges.frontier_of(private).unwrap_or_default();
        self.phase = ClientPhase::CatchingUp(private);
        match context.proxy.hubs[&private].hub.read(self.watch.position(), context.rng.random_range(1..=5)) {
            Read::Events(events) => self.record(&events),
            Read::Nothing if frontier >= floor => {
                context.proxy_context.coverage.rejoined_hub += 1;
                self.bookmark(frontier);
                context.proxy.release(private, &mut context.proxy_context);
                self.phase = ClientPhase::Following;
                true
            }
            Read::Nothing => self.bookmark(frontier),
            Read::Ended(_) => self.end(context),
            // The private hub has dropped these events too, so start again from here.
            Read::Behind(_) => {
                context.proxy.release(private, &mut context.proxy_context);
                self.phase = ClientPhase::Following;
                true
            }
        }
    }

    fn replay(&mut self, mut replay: Replay, context: &mut ClientContext<'_>) -> bool {
        let Replay { ranges, buffer } = &mut replay;
        let floor = self.floor(context);
        let hub = self.hub(context);
        if matches!(context.proxy.hubs[&hub].hub.read(self.watch.position(), 1), Read::Ended(_)) {
            return self.end(context);
        }
        let chosen = context.rng.random_range(0..ranges.len());
        let ReplayRange { shard, slots, progress } = &mut ranges[chosen];
        let request = LogRequest {
            history: History::new(self.epoch as u64),
            interest: context.selector.interest.clone(),
            slots: *slots,
            after: progress.position(),
            to: floor.max(progress.position()),
        };
        let replicas = self.replicas(*shard, context);
        let responses = replicas
            .into_iter()
            .map(|ordinal| context.proxy_context.nodes[ordinal].node.store().log(&request));
        let responses: Vec<_> = responses.collect();
        let is_too_old =
            |response: &Result<_, ShardReadError>| matches!(response, Err(ShardReadError::TooOld { .. }));
        if !responses.is_empty() && responses.iter().all(is_too_old) {
            return self.end(context);
        }
        let is_refused = responses.first().is_some_and(Result::is_err);
        let Some(statement) = responses.into_iter().find_map(Result::ok) else {
            // No replica can respond yet.
            self.phase = ClientPhase::Replaying(replay);
            return false;
        };
        context.proxy_context.coverage.logs_elsewhere += usize::from(is_refused);
        let fresh = progress.take(statement).expect("the log starts at the requested position");
        buffer.extend(fresh);
        buffer.sort_by_key(|event| (event.rv, event.object.key().clone()));
        let replayed = ranges.iter().map(|range| range.progress.position()).min().unwrap_or(floor);
        let events: Vec<_> = buffer.extract_if(.., |event| event.rv <= replayed).collect();
        self.record(&events);
        self.bookmark(replayed);
        if replayed < floor {
            self.phase = ClientPhase::Replaying(replay);
        }
        true
    }

    /// The client's hub. The first call joins the shared one, or opens it.
    fn hub(&mut self, context: &mut ClientContext<'_>) -> InterestId {
        if let Some(hub) = self.hub {
            return hub;
        }
        let hub = match context.proxy.shared.get(&self.interest_index) {
            Some(shared) => *shared,
            None => {
                let present = context.proxy.merges.frontier();
                let after =
                    if context.rng.random_bool(0.5) { present } else { self.watch.position().min(present) };
                let id = context.proxy.open(&context.selector.interest, after, &mut context.proxy_context);
                context.proxy.shared.insert(self.interest_index, id);
                id
            }
        };
        context.proxy.join(hub);
        self.hub = Some(hub);
        hub
    }

    /// The nodes that hold a shard in the client's history, in random order.
    fn replicas(&self, shard: usize, context: &mut ClientContext<'_>) -> Vec<usize> {
        let slots = context.proxy_context.slots[shard];
        let is_replica = |node: &Shard| {
            let store = node.node.store();
            node.slots.covers(&slots)
                && store.window().is_some()
                && store.history() == History::new(self.epoch as u64)
        };
        let ordinals = context.proxy_context.nodes.iter().enumerate().filter(|(_, node)| is_replica(node));
        let mut ordinals: Vec<usize> = ordinals.map(|(ordinal, _)| ordinal).collect();
        ordinals.shuffle(context.rng);
        ordinals
    }

    fn floor(&mut self, context: &mut ClientContext<'_>) -> ResourceVersion {
        let hub = self.hub(context);
        context.proxy.hubs[&hub].hub.floor()
    }

    fn record(&mut self, events: &[InterestEvent]) -> bool {
        self.watch.items.extend(events.iter().map(|event| Item::Event(seen(event))));
        !events.is_empty()
    }

    fn bookmark(&mut self, at: ResourceVersion) -> bool {
        let has_progressed = at > self.watch.position();
        if has_progressed {
            self.watch.items.push(Item::Bookmark(at));
        }
        has_progressed
    }

    fn end(&mut self, context: &mut ClientContext<'_>) -> bool {
        context.proxy_context.coverage.ended += 1;
        self.leave(context.proxy, &mut context.proxy_context);
        true
    }
}

/// The shards that the interest covers, with its slots in each.
fn ranges(context: &ClientContext<'_>) -> Vec<(usize, SlotSet)> {
    let interest_slots = context.selector.interest.slots();
    let slots = context.proxy_context.slots.iter().map(|slots| slots.intersection(&interest_slots));
    slots.enumerate().filter(|(_, slots)| !slots.is_empty()).collect()
}
