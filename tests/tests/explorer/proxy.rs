//! A simulated proxy: the real merges and hubs, and the sessions that carry their messages. Each session
//! keeps its order. Everything else may be delayed, and responses to log requests may be duplicated.
//!
//! The module `invariants` checks the merges after every input.

use std::collections::BTreeMap;
use std::sync::Arc;

use rand::RngExt;
use rand::rngs::StdRng;
use weir_core::interest::Interest;
use weir_core::message::{FromNode, InterestEvent, LogRequest, ShardReadError, ToNode};
use weir_core::statement::Statement;
use weir_core::{ResourceVersion, SlotSet};
use weir_proxy::{Hub, HubBounds, InterestId, LogRequestId, Merges, NodeIndex, Output};
use weir_shard_node::SessionId;

use crate::coverage::Coverage;
use crate::session::{Session, SessionState};
use crate::settings::{self, Settings};
use crate::shard::Shard;

/// The merges, hubs and sessions of one proxy.
#[derive(Debug)]
pub(crate) struct Proxy {
    pub(crate) session_id: SessionId,
    pub(crate) merges: Merges,
    pub(crate) hubs: BTreeMap<InterestId, OpenHub>,
    hub_bounds: HubBounds,
    /// The hub that new clients of an interest join.
    pub(crate) shared: BTreeMap<usize, InterestId>,
    /// Its sessions, by node ordinal.
    pub(crate) sessions: Vec<Session>,
    log_requests: Vec<PendingLogRequest>,
    /// The highest frontier promised to a client in the current history.
    pub(crate) promised: ResourceVersion,
}

/// A hub and the number of its clients.
#[derive(Debug)]
pub(crate) struct OpenHub {
    pub(crate) hub: Hub,
    pub(crate) interest: Arc<Interest>,
    /// Its starting revision.
    pub(crate) after: ResourceVersion,
    users: usize,
}

/// A log request in flight, with its response once the node has produced it.
#[derive(Debug)]
struct PendingLogRequest {
    ticket: LogRequestId,
    request: LogRequest,
    response: Option<Result<Statement<InterestEvent>, ShardReadError>>,
}

/// The state that a proxy's step uses.
pub(crate) struct ProxyContext<'a> {
    /// The nodes, by ordinal.
    pub(crate) nodes: &'a [Shard],
    /// The slots of each shard.
    pub(crate) slots: &'a [SlotSet],
    pub(crate) coverage: &'a mut Coverage,
}

impl Proxy {
    pub(crate) fn new(index: usize, settings: &Settings, nodes: &[Shard]) -> Self {
        Self {
            session_id: SessionId(index as u64),
            merges: Merges::new(settings.slots(), settings.credit),
            hubs: BTreeMap::new(),
            hub_bounds: settings.hub,
            shared: BTreeMap::new(),
            sessions: nodes.iter().map(Session::down).collect(),
            log_requests: Vec::new(),
            promised: ResourceVersion::ZERO,
        }
    }

    /// Applies an input to the merges, checks the invariants, and dispatches and returns the outputs.
    pub(crate) fn apply(
        &mut self,
        proxy_context: &mut ProxyContext<'_>,
        input: impl FnOnce(&mut Merges) -> Vec<Output>,
    ) -> Vec<Output> {
        let before = self.frontiers();
        let outputs = input(&mut self.merges);
        self.check_invariants(&before, &outputs, proxy_context);
        self.dispatch(outputs.clone(), proxy_context.coverage);
        outputs
    }

    fn dispatch(&mut self, outputs: Vec<Output>, coverage: &mut Coverage) {
        for output in outputs {
            match output {
                Output::Send(node, message) => {
                    let session = self.sessions.iter_mut().find(|session| session.node == node);
                    let session = session.filter(|session| session.state != SessionState::Down);
                    let session = session.expect("nothing is sent on a session that is known to be lost");
                    if session.state == SessionState::Up {
                        session.to_node.push_back(message);
                    }
                }
                Output::AskLog(ticket, mut request) => {
                    // Keep responses short, so that a range's buffer comes near its bound.
                    let limit = ResourceVersion::new(request.after.get() + settings::MAX_LOG);
                    request.to = request.to.min(limit);
                    self.log_requests.push(PendingLogRequest { ticket, request, response: None });
                }
                Output::Release(id, events) => {
                    coverage.released += events.len();
                    coverage.released_together +=
                        events.windows(2).filter(|two| two[0].rv == two[1].rv).count();
                    let open = self.hubs.get_mut(&id).expect("only open interests are released");
                    open.hub.push(events);
                }
                Output::Ended(id, reason) => {
                    coverage.too_old += 1;
                    self.hubs.get_mut(&id).expect("only open interests end").hub.end(reason);
                    self.shared.retain(|_, shared| *shared != id);
                }
                // Each affected interest gets its own `Ended`.
                Output::Restored(_) | Output::Refused(_) => {}
            }
        }
    }

    /// Delivers this proxy's next message to a node.
    pub(crate) fn deliver_to(&mut self, ordinal: usize, shard: &mut Shard) -> bool {
        self.sessions[ordinal].deliver_to_node(self.session_id, shard)
    }

    /// Delivers a node's next message to this proxy.
    pub(crate) fn deliver_from(&mut self, ordinal: usize, proxy_context: &mut ProxyContext<'_>) -> bool {
        let session = &mut self.sessions[ordinal];
        let Some(message) = session.from_node.pop_front() else { return false };
        session.on_message(&message);
        let node = session.node;
        proxy_context.coverage.left += usize::from(matches!(message, FromNode::Left { .. }));
        proxy_context.coverage.denied += usize::from(matches!(message, FromNode::NotMine(_)));
        let is_too_old = matches!(message, FromNode::TooOld(_));
        let outputs = self.apply(proxy_context, |merges| merges.on_node(node, message));
        proxy_context.coverage.moved_by_too_old += usize::from(is_too_old && has_failed_over(&outputs, node));
        true
    }

    /// Tells the merges that a session is lost, unless they know.
    pub(crate) fn detect_loss(&mut self, ordinal: usize, proxy_context: &mut ProxyContext<'_>) {
        let node = self.sessions[ordinal].node;
        let is_known =
            std::mem::replace(&mut self.sessions[ordinal].state, SessionState::Down) == SessionState::Down;
        if !is_known {
            proxy_context.coverage.moved_holding += usize::from(self.merges.buffered(node) > 0);
            self.apply(proxy_context, |merges| merges.on_session_lost(node));
        }
    }

    /// Replaces the session with a node.
    pub(crate) fn connect(&mut self, ordinal: usize, session: Session, proxy_context: &mut ProxyContext<'_>) {
        let old = self.sessions[ordinal].node;
        if old != session.node {
            self.detect_loss(ordinal, proxy_context);
        }
        proxy_context.coverage.unnoticed += usize::from(self.sessions[ordinal].state != SessionState::Down);
        proxy_context.coverage.moved_holding += usize::from(self.merges.buffered(old) > 0);
        let node = session.node;
        let slots = proxy_context.nodes[ordinal].slots;
        self.sessions[ordinal] = session;
        self.apply(proxy_context, |merges| merges.on_session(node, slots));
        if proxy_context.nodes[ordinal].is_local {
            self.merges.prefer(node);
        }
    }

    /// Makes the merges leave a node, as if it lagged behind its replicas.
    pub(crate) fn avoid(&mut self, ordinal: usize, proxy_context: &mut ProxyContext<'_>) {
        let node = self.sessions[ordinal].node;
        let buffered = self.merges.buffered(node);
        let outputs = self.apply(proxy_context, |merges| merges.avoid(node));
        let has_left = outputs.iter().any(|output| matches!(output, Output::Send(_, ToNode::Close(_))));
        proxy_context.coverage.avoided += usize::from(has_left);
        proxy_context.coverage.moved_holding += usize::from(has_left && buffered > 0);
    }

    /// Whether a message or a log request is in flight.
    pub(crate) fn is_busy(&self) -> bool {
        let is_quiet = |session: &Session| session.to_node.is_empty() && session.from_node.is_empty();
        !self.sessions.iter().all(is_quiet) || self.has_log_requests()
    }

    /// Whether a log request is in flight.
    pub(crate) fn has_log_requests(&self) -> bool {
        !self.log_requests.is_empty()
    }

    /// Whether a log request to this node is in flight.
    pub(crate) fn has_request_to(&self, node: NodeIndex) -> bool {
        self.log_requests.iter().any(|pending| pending.ticket.node == node)
    }

    /// Advances a random log request: the node serves it, or its response arrives. A response may be
    /// duplicated, and a request may fail with its connection, which is separate from the session.
    pub(crate) fn step_log_request(
        &mut self,
        proxy_context: &mut ProxyContext<'_>,
        rng: &mut StdRng,
    ) -> bool {
        if self.log_requests.is_empty() {
            return false;
        }
        let index = rng.random_range(0..self.log_requests.len());
        let pending = &self.log_requests[index];
        let Some(response) = pending.response.clone() else {
            let response = self.response(pending, proxy_context, rng);
            self.log_requests[index].response = Some(response);
            return true;
        };
        let ticket = pending.ticket;
        match rng.random_range(0..8) {
            // The response is lost, and the request is retried.
            0 => {
                self.log_requests[index].response = None;
                return true;
            }
            // The response arrives now, and again later.
            1 => {}
            _ => drop(self.log_requests.swap_remove(index)),
        }
        let is_too_old = matches!(response, Err(ShardReadError::TooOld { .. }));
        let outputs = self.apply(proxy_context, |merges| merges.on_log(ticket, response));
        proxy_context.coverage.moved_by_too_old +=
            usize::from(is_too_old && has_failed_over(&outputs, ticket.node));
        true
    }

    fn response(
        &self,
        pending: &PendingLogRequest,
        proxy_context: &mut ProxyContext<'_>,
        rng: &mut StdRng,
    ) -> Result<Statement<InterestEvent>, ShardReadError> {
        let node = pending.ticket.node;
        if self.sessions.iter().any(|session| session.node == node && session.refuses) {
            return Err(ShardReadError::NotMine);
        }
        match proxy_context.nodes.iter().find(|shard| shard.number == node) {
            Some(shard) if !rng.random_ratio(1, 12) => shard.node.store().log(&pending.request),
            Some(_) | None => {
                proxy_context.coverage.log_requests_lost += 1;
                Err(ShardReadError::Empty)
            }
        }
    }

    /// Opens an interest after `after` with a hub that begins there.
    pub(crate) fn open(
        &mut self,
        interest: &Arc<Interest>,
        after: ResourceVersion,
        proxy_context: &mut ProxyContext<'_>,
    ) -> InterestId {
        let before = self.frontiers();
        let (id, outputs) = self.merges.open(interest.clone(), after);
        let hub = Hub::new(after, self.hub_bounds);
        self.hubs.insert(id, OpenHub { hub, interest: interest.clone(), after, users: 0 });
        self.check_invariants(&before, &outputs, proxy_context);
        self.dispatch(outputs, proxy_context.coverage);
        id
    }

    /// Adds a client to a hub.
    pub(crate) fn join(&mut self, id: InterestId) {
        self.hubs.get_mut(&id).expect("clients hold open hubs").users += 1;
    }

    /// Removes a client from a hub, and closes the interest after the last one.
    pub(crate) fn release(&mut self, id: InterestId, proxy_context: &mut ProxyContext<'_>) {
        let open = self.hubs.get_mut(&id).expect("clients hold open hubs");
        open.users -= 1;
        if open.users == 0 {
            self.hubs.remove(&id);
            self.shared.retain(|_, shared| *shared != id);
            self.apply(proxy_context, |merges| merges.close(id));
        }
    }
}

/// Whether a range that `node` refused moved to another node.
fn has_failed_over(outputs: &[Output], node: NodeIndex) -> bool {
    let is_elsewhere =
        |output: &Output| matches!(output, Output::Send(other, ToNode::Open(_)) if *other != node);
    let has_ended = outputs.iter().any(|output| matches!(output, Output::Ended(..)));
    !has_ended && outputs.iter().any(is_elsewhere)
}
