//! Runs the session with a node, and reconnects with backoff.

use std::convert::Infallible;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use tokio::sync::oneshot;
use tokio::time::Instant;
use tonic::Streaming;
use tonic::transport::Channel;
use tracing::{debug, info, warn};
use weir_core::SlotSet;
use weir_core::object::ObjectSchema;
use weir_daemon::backoff::Backoff;
use weir_daemon::{Retried, aligned_interval};
use weir_peer::reports::{NodeReports, REPORT_INTERVAL};
use weir_peer::{DialError, FollowedFeeds, VersionMismatchLog, is_version_mismatch};
use weir_proto::limits::MAX_RESPONSE_BYTES;
use weir_proto::session::{FromNode, ToNode};
use weir_proto::wire::shard_client::ShardClient;
use weir_proto::{Encoded, ProtocolError, ProtocolRange, wire};

use super::Peer;
use super::outgoing::Outgoing;

/// The timeout for connecting and receiving the node's welcome.
const WELCOME_TIMEOUT: Duration = Duration::from_secs(5);

/// Why a session ended.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SessionError {
    /// The node cannot be reached.
    #[error("connect")]
    Dial(#[from] DialError),
    /// The node refused or broke the session.
    #[error("session stream")]
    Broken(#[from] tonic::Status),
    /// The node sent an invalid message.
    #[error("invalid message from the node")]
    Protocol(#[from] ProtocolError),
    /// The node's welcome timed out.
    #[error("no welcome within {WELCOME_TIMEOUT:?}")]
    NoWelcome,
    /// The node ended the session.
    #[error("the node has ended the session")]
    Ended,
    /// The node failed the liveness check.
    #[error("the node failed the liveness check")]
    Left,
}

impl SessionError {
    fn is_version_mismatch(&self) -> bool {
        matches!(self, Self::Protocol(ProtocolError::Version { .. }))
            || matches!(self, Self::Broken(status) if is_version_mismatch(status))
    }
}

/// Keeps the session's request stream open until dropped. Dropping only the response stream would leave the
/// session and its registrations alive on the node.
type RequestStreamGuard = oneshot::Sender<()>;

impl Peer {
    /// Maintains a session until dropped, or until the node is removed.
    pub(in crate::peers) async fn run(self: Arc<Self>) {
        self.removed.run_until_cancelled(Box::pin(self.keep_session())).await;
        self.on_session_lost();
    }

    async fn keep_session(self: &Arc<Self>) {
        let mut backoff = Backoff::peer();
        let mismatches = VersionMismatchLog::default();
        loop {
            let mut was_up = false;
            let ended = self.session(&mut was_up).await;
            self.on_session_lost();
            if was_up {
                self.lost.fetch_add(1, Ordering::Relaxed);
                backoff.reset();
                warn!(node = %self.address, error = &ended as &dyn std::error::Error, "session lost");
            } else if ended.is_version_mismatch() {
                mismatches.record(&self.address, &ended);
            } else {
                debug!(node = %self.address, error = &ended as &dyn std::error::Error, "cannot open a session");
            }
            if !self.is_gone() {
                Retried::ShardNode.failed(&self.address, &ended);
            }
            tokio::time::sleep(backoff.next_delay()).await;
            // The node may return to the member list before it is removed. The sender lives in `self`.
            let _ = self.is_member.subscribe().wait_for(|is_member| *is_member).await;
        }
    }

    async fn session(self: &Arc<Self>, was_up: &mut bool) -> SessionError {
        let handshake = async {
            let channel = self.dialer.connect(self.address.as_str()).await?;
            Ok((self.handshake(channel.clone()).await?, channel))
        };
        let ((mut incoming, slots, _guard), channel) =
            match tokio::time::timeout(WELCOME_TIMEOUT, handshake).await {
                Ok(Ok(session)) => session,
                Ok(Err(error)) => return error,
                Err(_) => return SessionError::NoWelcome,
            };
        *was_up = true;
        Retried::ShardNode.succeeded(&self.address);
        info!(node = %self.address, slots = slots.len(), "session established");
        let mut polling = pin!(self.poll_reports(channel));
        loop {
            tokio::select! {
                biased;
                () = self.disconnect.notified() => return SessionError::Left,
                never = &mut polling => match never {},
                message = incoming.message() => match message {
                    Ok(Some(message)) => {
                        self.record_message();
                        if let Err(error) = self.on_message(message, slots) {
                            return error.into();
                        }
                    }
                    Ok(None) => return SessionError::Ended,
                    Err(status) => return status.into(),
                }
            }
        }
    }

    /// Fetches the node's feed reports over the session's connection, where no list can delay them.
    async fn poll_reports(&self, channel: Channel) -> Infallible {
        let mut ticks = aligned_interval(REPORT_INTERVAL);
        loop {
            ticks.tick().await;
            let has_no_feed =
                matches!(&*self.reports.lock(), NodeReports::Received { feeds, .. } if feeds.is_empty());
            let is_looking = self.may_have_new_feed.swap(false, Ordering::Relaxed);
            if is_looking || !has_no_feed {
                let reports = NodeReports::fetch(channel.clone()).await;
                *self.reports.lock() = reports;
            }
            let followed = if is_looking { FollowedFeeds::fetch(channel.clone()).await } else { None };
            *self.followed.lock() = followed;
        }
    }

    /// Performs the hello exchange and attaches all mirrors.
    async fn handshake(
        &self,
        channel: Channel,
    ) -> Result<(Streaming<Encoded<wire::FromNode>>, SlotSet, RequestStreamGuard), SessionError> {
        let mut client = ShardClient::new(channel).max_decoding_message_size(MAX_RESPONSE_BYTES);
        let outgoing = Arc::new(Outgoing::default());
        outgoing.push(&ToNode::Hello(ProtocolRange::OURS));
        let (guard, closed) = oneshot::channel();
        let requests =
            stream::unfold(outgoing.clone(), |queue| async move { Some((queue.next().await, queue)) });
        let response = client.session(requests.take_until(closed)).await?;
        let mut incoming = response.into_inner();
        let first = incoming.message().await?.ok_or(SessionError::Ended)?;
        let FromNode::Welcome { slots, .. } = FromNode::read(first.open()?, &ObjectSchema::bare())? else {
            return Err(ProtocolError::Missing("welcome").into());
        };
        self.record_message();
        let mut state = self.state.lock();
        state.outgoing = Some(outgoing);
        let resources: Vec<_> = state.mirrors.keys().cloned().collect();
        for resource in resources {
            state.send(&ToNode::Attach(resource));
        }
        drop(state);
        *self.connected_at.lock() = Some(Instant::now());
        self.up.send_replace(Some(slots));
        Ok((incoming, slots, guard))
    }
}
