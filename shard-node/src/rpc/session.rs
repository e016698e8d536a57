//! One proxy's session: passes its requests to the mirrors' shards and sends their messages back in flushes.
//!
//! One task does both, so nothing is read from a peer that has stopped reading. Its registrations then cannot
//! grow, and its queue stays within their credit. Stores never wait for a session.

mod attached;
mod flush;
pub(crate) mod schedule;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::{BoxFuture, FutureExt};
use futures_util::stream::FuturesUnordered;
use tokio::time::Instant;
use tonic::{Status, Streaming};
use tracing::debug;
use weir_core::MirrorId;
use weir_core::message::ToNode as ShardMessage;
use weir_proto::session::{FromNode, MirrorNumber, Registration, ToNode, UnmirroredReason};
use weir_proto::{Encoded, ProtocolError, ProtocolRange, wire};

use self::attached::{AttachedMirror, OpenError};
use self::schedule::{FlushSchedule, Urgency};
use super::ShardServiceState;
use super::sender::{ResponseSender, SendError};
use crate::host::HostedMirror;
use crate::shard::SessionId;
use crate::shard::cell::OutboxNotify;

/// The timeout for the peer's `Hello`.
const HELLO_TIMEOUT: Duration = Duration::from_secs(5);

/// The most mirrors per session, including those being attached. A cluster has a few hundred resources, and
/// each costs the session less than 1 KiB.
const MAX_MIRRORS: usize = 4_096;

/// One proxy's session.
struct Session {
    id: SessionId,
    service: Arc<ShardServiceState>,
    sender: ResponseSender<Encoded<wire::FromNode>>,
    /// Notified when a shard has queued a message.
    notify: OutboxNotify,
    mirrors: BTreeMap<MirrorNumber, AttachedMirror>,
    attaching: FuturesUnordered<BoxFuture<'static, AttachResult>>,
    /// The ids of the mirrors in `attaching`.
    attaching_ids: HashSet<MirrorId>,
    schedule: FlushSchedule,
}

/// A requested mirror and the result of attaching it.
type AttachResult = (MirrorId, Result<Arc<HostedMirror>, UnmirroredReason>);

/// The reason why a session ended other than by the peer closing it.
#[derive(Debug, thiserror::Error)]
enum SessionError {
    #[error(transparent)]
    Send(#[from] SendError),
    #[error("cannot read from the peer")]
    Receive(#[source] Status),
    #[error("invalid message from the peer")]
    Protocol(#[from] ProtocolError),
    #[error("no hello within {} s", HELLO_TIMEOUT.as_secs())]
    HelloTimeout,
    #[error("the first message must be a hello")]
    NoHello,
    #[error("duplicate hello")]
    DuplicateHello,
    #[error("more than {MAX_MIRRORS} mirrors on one session")]
    TooManyMirrors,
    #[error(transparent)]
    Open(#[from] OpenError),
}

/// Serves a session until either side ends it or shutdown starts. Its registrations are always removed.
pub(super) async fn run(
    service: Arc<ShardServiceState>,
    mut incoming: Streaming<wire::ToNode>,
    sender: ResponseSender<Encoded<wire::FromNode>>,
) {
    let mut session = Session::new(service.clone(), sender);
    service.metrics.sessions.inc();
    let result = session.serve(&mut incoming).await;
    service.metrics.sessions.dec();
    let (id, sender) = session.close();
    match result {
        Ok(()) => debug!(session = id.0, "session ended"),
        Err(error) => {
            debug!(session = id.0, error = &error as &dyn std::error::Error, "session ended");
            sender.end(error.into()).await;
        }
    }
}

impl Session {
    fn new(service: Arc<ShardServiceState>, sender: ResponseSender<Encoded<wire::FromNode>>) -> Self {
        Self {
            id: SessionId(service.last_session_id.fetch_add(1, Ordering::Relaxed) + 1),
            service,
            sender,
            notify: OutboxNotify { now: Arc::default(), later: Arc::default() },
            mirrors: BTreeMap::new(),
            attaching: FuturesUnordered::new(),
            attaching_ids: HashSet::new(),
            schedule: FlushSchedule::new(Instant::now()),
        }
    }

    /// Drops all registrations, and returns the sender for the final status.
    fn close(self) -> (SessionId, ResponseSender<Encoded<wire::FromNode>>) {
        (self.id, self.sender)
    }

    async fn serve(&mut self, incoming: &mut Streaming<wire::ToNode>) -> Result<(), SessionError> {
        if !self.handshake(incoming).await? {
            return Ok(());
        }
        loop {
            if self.schedule.is_due(Instant::now()) {
                self.flush().await?;
            }
            tokio::select! {
                biased;
                () = self.sender.stopping() => return Err(SendError::ShuttingDown.into()),
                () = self.sender.closed() => return Ok(()),
                () = self.notify.now.notified(), if self.schedule.urgency() < Urgency::Awaited => self.schedule.on_queued(Urgency::Awaited),
                () = self.notify.later.notified(), if self.schedule.urgency() < Urgency::Frontier => self.schedule.on_queued(Urgency::Frontier),
                Some((id, attached)) = self.attaching.next() => self.on_attached(&id, attached).await?,
                () = tokio::time::sleep_until(self.schedule.deadline()) => {}
                message = incoming.message() => match message.map_err(SessionError::Receive)? {
                    Some(message) => self.on_message(message.try_into()?)?,
                    None => return Ok(()),
                },
            }
        }
    }

    /// Performs the handshake. Returns false if the peer left before it.
    async fn handshake(&mut self, incoming: &mut Streaming<wire::ToNode>) -> Result<bool, SessionError> {
        let message = tokio::select! {
            biased;
            () = self.sender.stopping() => return Err(SendError::ShuttingDown.into()),
            () = self.sender.closed() => return Ok(false),
            message = tokio::time::timeout(HELLO_TIMEOUT, incoming.message()) => message,
        };
        let message = message.map_err(|_| SessionError::HelloTimeout)?.map_err(SessionError::Receive)?;
        let Some(message) = message else { return Ok(false) };
        let ToNode::Hello(peer_versions) = message.try_into()? else { return Err(SessionError::NoHello) };
        let protocol = ProtocolRange::OURS.agree(peer_versions)?;
        let slots = self.service.mirrors.slots();
        self.send(&FromNode::Welcome { protocol, slots }).await?;
        Ok(true)
    }

    /// Handles a request. One for an unattached mirror raced with the mirror's end and is ignored.
    fn on_message(&mut self, message: ToNode) -> Result<(), SessionError> {
        match message {
            ToNode::Hello(_) => return Err(SessionError::DuplicateHello),
            ToNode::Attach(id) => self.attach(id)?,
            ToNode::Detach(mirror) => drop(self.mirrors.remove(&mirror)),
            ToNode::Open(open) => {
                if let Some(mirror) = self.mirrors.get(&open.registration.mirror) {
                    mirror.open(open)?;
                }
            }
            ToNode::Close(registration) => self.forward(registration, ShardMessage::Close(registration.id)),
            ToNode::Credit(registration, credit) => {
                self.forward(registration, ShardMessage::Credit(registration.id, credit));
            }
            ToNode::Names(names) => {
                if let Some(mirror) = self.mirrors.get(&names.registration.mirror) {
                    mirror.edit_names(names)?;
                }
            }
            ToNode::Reach(number, at) => {
                if let Some(mirror) = self.mirrors.get(&number) {
                    mirror.flush_at(at);
                }
            }
        }
        Ok(())
    }

    fn forward(&self, registration: Registration, message: ShardMessage) {
        if let Some(mirror) = self.mirrors.get(&registration.mirror) {
            mirror.forward(message);
        }
    }

    /// Starts attaching a mirror, which can be slow, without blocking the session. Does nothing if the mirror
    /// is already attached or being attached.
    fn attach(&mut self, id: MirrorId) -> Result<(), SessionError> {
        let is_attached = self.mirrors.values().any(|mirror| *mirror.id() == id);
        if is_attached || self.attaching_ids.contains(&id) {
            return Ok(());
        }
        if self.mirrors.len() + self.attaching_ids.len() >= MAX_MIRRORS {
            return Err(SessionError::TooManyMirrors);
        }
        self.attaching_ids.insert(id.clone());
        let service = self.service.clone();
        let attaching = async move {
            let attached = service.mirrors.attach(&id).await;
            (id, attached)
        };
        self.attaching.push(attaching.boxed());
        Ok(())
    }

    async fn on_attached(
        &mut self,
        id: &MirrorId,
        attached: Result<Arc<HostedMirror>, UnmirroredReason>,
    ) -> Result<(), SessionError> {
        self.attaching_ids.remove(id);
        match attached {
            Err(reason) => self.send(&FromNode::Unmirrored { mirror: id.clone(), reason }).await,
            Ok(hosted) => {
                // The mirror's first messages stay queued until the next flush, so they follow `Attached`.
                let (mirror, attached) = AttachedMirror::new(hosted, self.id, &self.notify);
                self.mirrors.insert(attached.mirror, mirror);
                self.send(&FromNode::Attached(attached)).await
            }
        }
    }

    /// Sends all queued messages, or an empty flush if a heartbeat is due.
    async fn flush(&mut self) -> Result<(), SessionError> {
        let now = Instant::now();
        let periodic = self.schedule.start_flush(now);
        if periodic.check_floors {
            self.report_stopped_mirrors().await?;
        }
        let mut parts = Vec::new();
        let mut fact_updates = Vec::new();
        for (number, mirror) in &mut self.mirrors {
            fact_updates.extend(mirror.changed_facts().map(|facts| FromNode::Facts(*number, facts)));
            parts.extend(mirror.take_messages(periodic.check_floors).into_iter().map(|part| (*number, part)));
        }
        for message in fact_updates {
            self.send(&message).await?;
        }
        // The previous flush may already have sent the message that caused this wakeup.
        if parts.is_empty() && !periodic.is_heartbeat {
            return Ok(());
        }
        self.schedule.on_flushed(now);
        let is_heartbeat = parts.is_empty();
        for message in flush::messages(&parts) {
            let message = Encoded::Message(message);
            let metrics = &self.service.metrics;
            metrics.flush_bytes.inc_by(message.size() as u64);
            if is_heartbeat {
                metrics.heartbeats.inc();
            } else {
                metrics.flushes.inc();
            }
            self.sender.send(message).await?;
        }
        Ok(())
    }

    /// Notifies the peer of attached mirrors that have stopped.
    async fn report_stopped_mirrors(&mut self) -> Result<(), SessionError> {
        let mirrors = &self.service.mirrors;
        let has_stopped = |mirror: &AttachedMirror| {
            mirrors.hosted(mirror.id()).is_none_or(|hosted| hosted.number != mirror.number())
        };
        let stopped: Vec<_> =
            self.mirrors.values().filter(|mirror| has_stopped(mirror)).map(AttachedMirror::number).collect();
        for number in stopped {
            let Some(mirror) = self.mirrors.remove(&number) else { continue };
            let id = mirror.id().clone();
            drop(mirror);
            let reason = self.service.mirrors.end_reason(&id);
            self.send(&FromNode::Unmirrored { mirror: id, reason }).await?;
        }
        Ok(())
    }

    async fn send(&mut self, message: &FromNode) -> Result<(), SessionError> {
        Ok(self.sender.send(Encoded::Message(message.into())).await?)
    }
}

impl From<SessionError> for Status {
    fn from(error: SessionError) -> Self {
        let message = error.to_string();
        match error {
            SessionError::Send(error) => error.into(),
            SessionError::Receive(status) => status,
            SessionError::Protocol(error) => error.into(),
            SessionError::HelloTimeout => Self::deadline_exceeded(message),
            SessionError::NoHello | SessionError::DuplicateHello => Self::invalid_argument(message),
            SessionError::TooManyMirrors => Self::resource_exhausted(message),
            SessionError::Open(error) => error.into(),
        }
    }
}
