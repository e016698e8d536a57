//! An open subscription to a local or remote feed. Both yield the same messages, filtered to this node's
//! slots.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::timeout;
use tonic::transport::Channel;
use tonic::{Status, Streaming};
use weir_core::message::FeedMessage;
use weir_core::mirror::{MirrorFacts, MirrorSpec};
use weir_core::object::ObjectSchema;
use weir_core::{History, MirrorId, ResourceVersion, SlotSet};
use weir_peer::DialError;
use weir_peer::members::NodeAddress;
use weir_proto::feed::{FeedResponse, Subscribe, SubscribeRequest, Subscribed};
use weir_proto::session::UnmirroredReason;
use weir_proto::{Encoded, MirrorRange, ProtocolError, ProtocolRange, wire};

use crate::feed::ring::ResumePosition;
use crate::feed_registry::{FeedRegistry, FeedStartError, FeedUpdate, LocalSubscription, SubscriberLagged};
use crate::peers::{self, PeerNodes};
use crate::refusal;

/// The timeout for a feed's first response. A feed that is starting runs discovery first, which continues
/// for the next attempt.
const FIRST_RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

/// The reason why a subscription failed or ended.
#[derive(Debug, thiserror::Error)]
pub enum FollowError {
    /// The connection to the feed's node could not be established.
    #[error(transparent)]
    Dial(#[from] DialError),
    /// The local feed could not start.
    #[error("cannot start a feed in this process")]
    Local(#[source] FeedStartError),
    /// The feed has definitively refused the mirror.
    #[error("not mirrored: {0:?}")]
    Unmirrored(UnmirroredReason),
    /// The feed's node returned an error, or the connection was lost.
    #[error("subscription failed")]
    Lost(#[source] Box<Status>),
    /// A message is malformed.
    #[error("invalid message from the feed")]
    Protocol(#[from] ProtocolError),
    /// The feed closed the stream without a status.
    #[error("the feed closed the subscription")]
    Ended,
    /// The feed's first response timed out.
    #[error("no response from the feed within {FIRST_RESPONSE_TIMEOUT:?}")]
    Silent,
    /// This node fell behind the feed's ring.
    #[error(transparent)]
    Passed(#[from] SubscriberLagged),
}

/// The parameters of a subscription.
#[derive(Clone, Debug)]
pub(super) struct SubscribeParams {
    pub(super) mirror: MirrorId,
    pub(super) slots: SlotSet,
    pub(super) resume: ResumePosition,
    /// Whether a remote feed is asked to fetch nothing for this subscriber.
    pub(super) is_passive: bool,
}

/// A message from a feed.
#[derive(Debug)]
pub(super) enum FeedEvent {
    Message(FeedMessage),
    Facts(Arc<MirrorFacts>),
}

/// An open subscription.
#[derive(Debug)]
pub(super) struct FeedStream {
    /// The node that runs the feed.
    pub(super) address: NodeAddress,
    pub(super) spec: Arc<MirrorSpec>,
    /// The history of the next message.
    pub(super) history: History,
    /// The feed's position when the subscription was opened.
    pub(super) at: ResourceVersion,
    /// The position that the stream has delivered up to, or the feed's initial position if that is not ahead
    /// of the subscriber.
    pub(super) reached: ResourceVersion,
    range: MirrorRange,
    transport: Transport,
}

#[derive(Debug)]
enum Transport {
    Local(LocalSubscription),
    Remote(Streaming<Encoded<wire::FeedResponse>>),
}

impl FeedStream {
    /// Subscribes to a node's feed.
    pub(super) async fn open(
        nodes: &PeerNodes,
        feeds: &Arc<FeedRegistry>,
        address: &NodeAddress,
        params: &SubscribeParams,
    ) -> Result<Self, FollowError> {
        if address == nodes.own_address() {
            return Self::open_local(feeds, address, params).await;
        }
        let open = async { Self::open_remote(nodes.dial(address).await?, address, params).await };
        tokio::select! {
            biased;
            opened = open => opened,
            // The nodes of a lost zone are not all found in the same round.
            () = nodes.until_hanging(address) => Err(FollowError::Silent),
        }
    }

    /// Subscribes to the feed in this process.
    pub(super) async fn open_local(
        feeds: &Arc<FeedRegistry>,
        address: &NodeAddress,
        params: &SubscribeParams,
    ) -> Result<Self, FollowError> {
        let SubscribeParams { mirror, slots, resume, is_passive: _ } = params.clone();
        let started = timeout(FIRST_RESPONSE_TIMEOUT, feeds.subscribe(&mirror, resume)).await;
        let subscription =
            started.unwrap_or(Err(FeedStartError::Unreachable)).map_err(|error| match error {
                FeedStartError::Unmirrored(reason) => FollowError::Unmirrored(reason),
                FeedStartError::Unreachable | FeedStartError::Stopping => FollowError::Local(error),
            })?;
        let feed = subscription.feed();
        let at = feed.handle.position().unwrap_or_default();
        Ok(Self {
            address: address.clone(),
            spec: feed.spec.clone(),
            history: feed.handle.history().max(resume.history),
            at,
            reached: initial_reached(at, resume),
            range: MirrorRange { mirror, slots },
            transport: Transport::Local(subscription),
        })
    }

    /// Subscribes over a connection to another node.
    pub(super) async fn open_remote(
        channel: Channel,
        address: &NodeAddress,
        params: &SubscribeParams,
    ) -> Result<Self, FollowError> {
        let subscribing = Self::subscribe(channel, address, params);
        timeout(FIRST_RESPONSE_TIMEOUT, subscribing).await.unwrap_or(Err(FollowError::Silent))
    }

    async fn subscribe(
        channel: Channel,
        address: &NodeAddress,
        params: &SubscribeParams,
    ) -> Result<Self, FollowError> {
        let SubscribeParams { mirror, slots, resume: ResumePosition { history, after, writer }, is_passive } =
            params.clone();
        let range = MirrorRange { mirror, slots };
        let versions = ProtocolRange::OURS;
        let writer = Some(writer);
        let subscribe = Subscribe { versions, range: range.clone(), after, history, writer };
        let request = SubscribeRequest { subscribe, is_passive }.to_request();
        let mut responses =
            peers::feed_client(channel).subscribe(request).await.map_err(rpc_error)?.into_inner();
        let first = responses.message().await.map_err(rpc_error)?.ok_or(FollowError::Ended)?;
        let FeedResponse::Subscribed(subscribed) = FeedResponse::read(first.open()?, &ObjectSchema::bare())?
        else {
            return Err(ProtocolError::Missing("subscribed").into());
        };
        let Subscribed { protocol: _, source: _, at, spec, facts: _, history: feed_history } = subscribed;
        if spec.id != range.mirror {
            return Err(ProtocolError::Invalid("subscribed.spec").into());
        }
        Ok(Self {
            address: address.clone(),
            spec: Arc::new(spec),
            // A feed that has missed a restore stays silent until it reaches the subscriber's history.
            history: feed_history.max(history),
            at,
            reached: initial_reached(at, params.resume),
            range,
            transport: Transport::Remote(responses),
        })
    }

    /// Waits for the next message. Cancel safe.
    pub(super) async fn next(&mut self) -> Result<FeedEvent, FollowError> {
        let event = match &mut self.transport {
            Transport::Local(subscription) => match subscription.next().await? {
                FeedUpdate::Message(message) => FeedEvent::Message(message.narrowed(&self.range.slots)),
                FeedUpdate::Facts(facts) => FeedEvent::Facts(facts),
            },
            Transport::Remote(responses) => {
                let response = responses.message().await.map_err(rpc_error)?.ok_or(FollowError::Ended)?;
                to_event(FeedResponse::read(response.open()?, &self.spec.schema)?, &self.range)?
            }
        };
        match &event {
            FeedEvent::Message(FeedMessage::Restored(history)) => {
                self.history = self.history.max(*history);
                self.reached = ResourceVersion::ZERO;
            }
            FeedEvent::Message(FeedMessage::Statement(statement)) => {
                self.reached = self.reached.max(statement.to());
            }
            FeedEvent::Message(FeedMessage::List(chunk)) if chunk.is_last => {
                self.reached = self.reached.max(chunk.at);
            }
            FeedEvent::Message(FeedMessage::List(_) | FeedMessage::Written(_)) | FeedEvent::Facts(_) => {}
        }
        Ok(event)
    }
}

/// The initial value of `FeedStream::reached`: zero if the feed first has to bring the subscriber up to date.
fn initial_reached(at: ResourceVersion, resume: ResumePosition) -> ResourceVersion {
    if resume.after.is_some_and(|after| at <= after) { at } else { ResourceVersion::ZERO }
}

fn to_event(response: FeedResponse, range: &MirrorRange) -> Result<FeedEvent, ProtocolError> {
    Ok(FeedEvent::Message(match response {
        FeedResponse::Statement { range: actual, statement } if actual == *range => {
            FeedMessage::Statement(statement)
        }
        FeedResponse::Statement { .. } => return Err(ProtocolError::Invalid("feed_statement.slots")),
        FeedResponse::List { source: _, chunk } => FeedMessage::List(chunk),
        FeedResponse::Restored(history) => FeedMessage::Restored(history),
        FeedResponse::Written(written) => FeedMessage::Written(written),
        FeedResponse::Facts(facts) => return Ok(FeedEvent::Facts(Arc::new(facts))),
        FeedResponse::Subscribed(_) => return Err(ProtocolError::Invalid("feed_answer.subscribed")),
    }))
}

fn rpc_error(status: Status) -> FollowError {
    match refusal::from_status(&status) {
        Some(reason) => FollowError::Unmirrored(reason),
        None => FollowError::Lost(Box::new(status)),
    }
}
