//! Runs the session with a node, and reconnects with backoff.

use std::convert::Infallible;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::{StreamExt, stream};
use tokio::sync::oneshot;
use tonic::Streaming;
use tonic::transport::Channel;
use tracing::{debug, info, warn};
use weir_core::SlotSet;
use weir_core::object::ObjectSchema;
use weir_daemon::backoff::Backoff;
use weir_daemon::peer::DialError;
use weir_daemon::peer::reports::{NodeReports, REPORT_INTERVAL};
use weir_proto::limits::MAX_RESPONSE_BYTES;
use weir_proto::session::{FromNode, ToNode};
use weir_proto::wire::shard_client::ShardClient;
use weir_proto::{Encoded, ProtocolError, Spoken, wire};

use super::Peer;
use super::outgoing::Outgoing;

/// The initial and maximum reconnect backoff.
const MIN_BACKOFF: Duration = Duration::from_millis(50);
const MAX_BACKOFF: Duration = Duration::from_secs(1);
/// The timeout for connecting and receiving the node's welcome.
const WELCOME_LIMIT: Duration = Duration::from_secs(5);

/// Why a session ended.
#[derive(Debug, thiserror::Error)]
pub enum SessionError {
    /// The node cannot be reached.
    #[error("connect")]
    Dial(#[from] DialError),
    /// The node refused or broke the session.
    #[error("session")]
    Broken(#[from] tonic::Status),
    /// The node sent an invalid message.
    #[error("message of the node")]
    Protocol(#[from] ProtocolError),
    /// The node's welcome timed out.
    #[error("no welcome within {WELCOME_LIMIT:?}")]
    NoWelcome,
    /// The node ended the session.
    #[error("the node has ended the session")]
    Ended,
    /// The node failed the liveness check.
    #[error("left")]
    Left,
}

/// Keeps the session's request stream open until dropped. Dropping only the response stream would leave the
/// session and its registrations alive on the node.
type Speaking = oneshot::Sender<()>;

// === impl Peer ===

impl Peer {
    /// Maintains a session until dropped, or until the node is disconnected and has left the member list.
    pub(in crate::peers) async fn run(self: Arc<Self>) {
        let mut backoff = Backoff::with_jitter(MIN_BACKOFF, MAX_BACKOFF);
        loop {
            let was_up = AtomicBool::new(false);
            let ended = self.session(&was_up).await;
            self.down();
            if was_up.load(Ordering::Relaxed) {
                self.lost.fetch_add(1, Ordering::Relaxed);
                backoff.reset();
                warn!(node = %self.address, error = &ended as &dyn std::error::Error, "session lost");
            } else {
                debug!(node = %self.address, error = &ended as &dyn std::error::Error, "no session");
            }
            if self.is_gone() {
                return;
            }
            tokio::time::sleep(backoff.next_delay()).await;
        }
    }

    async fn session(self: &Arc<Self>, was_up: &AtomicBool) -> SessionError {
        let begin = async {
            let channel = self.dialer.connect(self.address.as_str()).await?;
            Ok((self.begin(channel.clone()).await?, channel))
        };
        let ((mut incoming, slots, _speaking), channel) =
            match tokio::time::timeout(WELCOME_LIMIT, begin).await {
                Ok(Ok(begun)) => begun,
                Ok(Err(error)) => return error,
                Err(_) => return SessionError::NoWelcome,
            };
        was_up.store(true, Ordering::Relaxed);
        info!(node = %self.address, slots = slots.len(), "session");
        let mut polling = pin!(self.poll_reports(channel));
        loop {
            tokio::select! {
                biased;
                () = self.leave.notified() => return SessionError::Left,
                never = &mut polling => match never {},
                message = incoming.message() => match message {
                    Ok(Some(message)) => {
                        self.beats.fetch_add(1, Ordering::Relaxed);
                        if let Err(error) = self.hear(message, slots) {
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
        loop {
            let reports = NodeReports::fetch(channel.clone()).await;
            *self.reports.lock() = reports;
            tokio::time::sleep(REPORT_INTERVAL).await;
        }
    }

    /// Performs the hello exchange and attaches all mirrors.
    async fn begin(
        &self,
        channel: Channel,
    ) -> Result<(Streaming<Encoded<wire::FromNode>>, SlotSet, Speaking), SessionError> {
        let mut client = ShardClient::new(channel).max_decoding_message_size(MAX_RESPONSE_BYTES);
        let outgoing = Arc::new(Outgoing::default());
        outgoing.push(&ToNode::Hello(Spoken::OURS));
        let (speaking, silent) = oneshot::channel();
        let said = stream::unfold(outgoing.clone(), |said| async move { Some((said.next().await, said)) });
        let mut incoming = client.session(said.take_until(silent)).await?.into_inner();
        let first = incoming.message().await?.ok_or(SessionError::Ended)?;
        let FromNode::Welcome { slots, .. } = FromNode::read(first.open()?, &ObjectSchema::bare())? else {
            return Err(ProtocolError::Missing("welcome").into());
        };
        self.beats.fetch_add(1, Ordering::Relaxed);
        let mut state = self.state.lock();
        state.outgoing = Some(outgoing);
        let resources: Vec<_> = state.mirrors.keys().cloned().collect();
        for resource in resources {
            state.say(&ToNode::Attach(resource));
        }
        drop(state);
        self.up.send_replace(Some(slots));
        Ok((incoming, slots, speaking))
    }
}
