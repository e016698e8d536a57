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
use weir_daemon::members::NodeAddress;
use weir_daemon::peer::DialError;
use weir_proto::feed::{FeedAnswer, Subscribe, Subscribed};
use weir_proto::session::Unmirrored;
use weir_proto::{Encoded, MirrorRange, ProtocolError, Spoken, wire};

use crate::feed::ring::Standing;
use crate::feed_registry::{FeedLost, Feeds, LocalSubscription, NoFeed, Said};
use crate::peers::{self, PeerNodes};
use crate::refusal;

/// The timeout for a feed's first response. A feed that is starting runs discovery first.
const FIRST_ANSWER_LIMIT: Duration = Duration::from_secs(5);

/// The reason why a subscription failed or ended.
#[derive(Debug, thiserror::Error)]
pub enum FollowError {
    /// The connection to the feed's node could not be established.
    #[error(transparent)]
    Dial(#[from] DialError),
    /// The local feed could not start.
    #[error("no feed in this process")]
    Local(#[source] NoFeed),
    /// The feed has definitively refused the mirror.
    #[error("not mirrored: {0:?}")]
    Unmirrored(Unmirrored),
    /// The feed's node returned an error, or the connection was lost.
    #[error("subscription")]
    Lost(#[source] Box<Status>),
    /// A message is malformed.
    #[error("message of the feed")]
    Protocol(#[from] ProtocolError),
    /// The feed closed the stream without a status.
    #[error("the feed has ended the subscription")]
    Ended,
    /// The feed's first response timed out.
    #[error("no answer of the feed within {FIRST_ANSWER_LIMIT:?}")]
    Silent,
    /// This node fell behind the feed's ring.
    #[error(transparent)]
    Passed(#[from] FeedLost),
}

/// The parameters of a subscription.
#[derive(Clone, Debug)]
pub(super) struct Wanted {
    pub(super) mirror: MirrorId,
    pub(super) slots: SlotSet,
    pub(super) standing: Standing,
}

/// A message from a feed.
#[derive(Debug)]
pub(super) enum Heard {
    Message(FeedMessage),
    Facts(Arc<MirrorFacts>),
}

/// An open subscription.
#[derive(Debug)]
pub(super) struct Stream {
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
    source: Source,
}

#[derive(Debug)]
enum Source {
    Here(LocalSubscription),
    There(Streaming<Encoded<wire::FeedAnswer>>),
}

// === impl Stream ===

impl Stream {
    /// Subscribes to a node's feed.
    pub(super) async fn open(
        (nodes, feeds): (&PeerNodes, &Arc<Feeds>),
        address: &NodeAddress,
        wanted: &Wanted,
    ) -> Result<Self, FollowError> {
        if address == nodes.own_address() {
            return Self::open_here(feeds, address, wanted).await;
        }
        let channel = nodes.dial(address).await?;
        Self::open_over(channel, address, wanted).await
    }

    /// Subscribes to the feed in this process.
    pub(super) async fn open_here(
        feeds: &Arc<Feeds>,
        address: &NodeAddress,
        wanted: &Wanted,
    ) -> Result<Self, FollowError> {
        let Wanted { mirror, slots, standing } = wanted.clone();
        let subscription = feeds.subscribe(&mirror, standing).await.map_err(|why| match why {
            NoFeed::Unmirrored(reason) => FollowError::Unmirrored(reason),
            NoFeed::Unreachable | NoFeed::Stopping => FollowError::Local(why),
        })?;
        let feed = subscription.feed();
        let at = feed.handle.position().unwrap_or_default();
        Ok(Self {
            address: address.clone(),
            spec: feed.spec.clone(),
            history: feed.handle.history().max(standing.history),
            at,
            reached: reached(at, standing),
            range: MirrorRange { mirror, slots },
            source: Source::Here(subscription),
        })
    }

    /// Subscribes over a connection to another node.
    pub(super) async fn open_over(
        channel: Channel,
        address: &NodeAddress,
        wanted: &Wanted,
    ) -> Result<Self, FollowError> {
        let opening = Self::subscribe(channel, address, wanted);
        timeout(FIRST_ANSWER_LIMIT, opening).await.unwrap_or(Err(FollowError::Silent))
    }

    async fn subscribe(
        channel: Channel,
        address: &NodeAddress,
        wanted: &Wanted,
    ) -> Result<Self, FollowError> {
        let Wanted { mirror, slots, standing: Standing { history, after, writer } } = wanted.clone();
        let range = MirrorRange { mirror, slots };
        let (spoken, writer) = (Spoken::OURS, Some(writer));
        let subscribe = Subscribe { spoken, range: range.clone(), after, history, writer };
        let request = wire::Subscribe::from(&subscribe);
        let mut answers = peers::feed_client(channel).subscribe(request).await.map_err(lost)?.into_inner();
        let first = answers.message().await.map_err(lost)?.ok_or(FollowError::Ended)?;
        let FeedAnswer::Subscribed(subscribed) = FeedAnswer::read(first.open()?, &ObjectSchema::bare())?
        else {
            return Err(ProtocolError::Missing("subscribed").into());
        };
        let Subscribed { protocol: _, source: _, at, spec, facts: _, history: feeds } = subscribed;
        if spec.id != range.mirror {
            return Err(ProtocolError::Invalid("subscribed.spec").into());
        }
        Ok(Self {
            address: address.clone(),
            spec: Arc::new(spec),
            // A feed that has missed a restore stays silent until it reaches the subscriber's history.
            history: feeds.max(history),
            at,
            reached: reached(at, wanted.standing),
            range,
            source: Source::There(answers),
        })
    }

    /// Waits for the next message. Cancel safe.
    pub(super) async fn next(&mut self) -> Result<Heard, FollowError> {
        let heard = match &mut self.source {
            Source::Here(subscription) => match subscription.next().await? {
                Said::Message(message) => Heard::Message(message.narrowed(&self.range.slots)),
                Said::Facts(facts) => Heard::Facts(facts),
            },
            Source::There(answers) => {
                let answer = answers.message().await.map_err(lost)?.ok_or(FollowError::Ended)?;
                read(FeedAnswer::read(answer.open()?, &self.spec.schema)?, &self.range)?
            }
        };
        match &heard {
            Heard::Message(FeedMessage::Restored(history)) => {
                self.history = self.history.max(*history);
                self.reached = ResourceVersion::ZERO;
            }
            Heard::Message(FeedMessage::Statement(statement)) => {
                self.reached = self.reached.max(statement.to());
            }
            Heard::Message(FeedMessage::List(chunk)) if chunk.is_last => {
                self.reached = self.reached.max(chunk.at);
            }
            Heard::Message(FeedMessage::List(_) | FeedMessage::Written(_)) | Heard::Facts(_) => {}
        }
        Ok(heard)
    }
}

/// The initial value of `Stream::reached`: zero if the feed first has to bring the subscriber up to date.
fn reached(at: ResourceVersion, standing: Standing) -> ResourceVersion {
    if standing.after.is_some_and(|after| at <= after) { at } else { ResourceVersion::ZERO }
}

fn read(answer: FeedAnswer, range: &MirrorRange) -> Result<Heard, ProtocolError> {
    Ok(match answer {
        FeedAnswer::Statement { range: of, statement } => {
            if of != *range {
                return Err(ProtocolError::Invalid("feed_statement.slots"));
            }
            Heard::Message(FeedMessage::Statement(statement))
        }
        FeedAnswer::List { source: _, chunk } => Heard::Message(FeedMessage::List(chunk)),
        FeedAnswer::Restored(history) => Heard::Message(FeedMessage::Restored(history)),
        FeedAnswer::Written(written) => Heard::Message(FeedMessage::Written(written)),
        FeedAnswer::Facts(facts) => Heard::Facts(Arc::new(facts)),
        FeedAnswer::Subscribed(_) => return Err(ProtocolError::Invalid("feed_answer.subscribed")),
    })
}

fn lost(status: Status) -> FollowError {
    match refusal::read(&status) {
        Some(reason) => FollowError::Unmirrored(reason),
        None => FollowError::Lost(Box::new(status)),
    }
}
