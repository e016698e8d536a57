//! The task that streams a feed to one remote subscriber. It ends when the subscriber disconnects, stops
//! reading or falls behind the ring, or at shutdown.

use std::convert::Infallible;
use std::sync::Arc;

use tonic::Status;
use weir_core::message::FeedMessage;
use weir_core::statement::SourceId;
use weir_proto::feed::{FeedResponse, Subscribed};
use weir_proto::{Encoded, MirrorRange, Protocol, wire};

use super::encode::EncodingCache;
use crate::feed_registry::{FeedUpdate, LocalSubscription};
use crate::rpc::sender::{ResponseSender, SendError};

/// A subscriber's slots and protocol version.
pub(super) struct SubscriberInfo {
    pub(super) range: MirrorRange,
    pub(super) protocol: Protocol,
}

/// The sending side of a remote subscription.
struct SubscriptionSender {
    subscriber: SubscriberInfo,
    encodings: Arc<EncodingCache>,
    sender: ResponseSender<Encoded<wire::FeedResponse>>,
    /// The number of the next part of the list that is being sent.
    next_part: u32,
}

/// Streams the feed's messages until the subscription ends.
pub(super) async fn run(
    subscription: LocalSubscription,
    subscriber: SubscriberInfo,
    encodings: Arc<EncodingCache>,
    sender: ResponseSender<Encoded<wire::FeedResponse>>,
) {
    let mut stream = SubscriptionSender { subscriber, encodings, sender, next_part: 0 };
    let Err(status) = stream.run(subscription).await;
    stream.sender.end(status).await;
}

impl SubscriptionSender {
    async fn run(&mut self, mut subscription: LocalSubscription) -> Result<Infallible, Status> {
        self.send(&FeedResponse::Subscribed(first_response(&subscription, self.subscriber.protocol))).await?;
        loop {
            let update = tokio::select! {
                biased;
                () = self.sender.stopping() => return Err(SendError::ShuttingDown.into()),
                () = self.sender.closed() => return Err(SendError::Closed.into()),
                update = subscription.next() => update.map_err(|lagged| Status::out_of_range(lagged.to_string()))?,
            };
            match update {
                FeedUpdate::Facts(facts) => self.send(&FeedResponse::Facts((*facts).clone())).await?,
                FeedUpdate::Message(message) => {
                    let source = subscription.feed().handle.source().unwrap_or(SourceId(0));
                    self.forward(&message, source).await?;
                }
            }
        }
    }

    async fn forward(&mut self, message: &Arc<FeedMessage>, source: SourceId) -> Result<(), SendError> {
        if matches!(&**message, FeedMessage::List(chunk) if chunk.seq == 0) {
            self.next_part = 0;
        }
        let parts = self.encodings.get_or_encode(message, &self.subscriber.range, source, self.next_part);
        for part in parts.get().into_iter().flatten() {
            self.sender.send(part.clone()).await?;
            if let FeedMessage::List(_) = **message {
                self.next_part += 1;
            }
        }
        Ok(())
    }

    async fn send(&self, response: &FeedResponse) -> Result<(), SendError> {
        self.sender.send(Encoded::Message(response.into())).await
    }
}

/// Builds the first message of a subscription. Known facts also follow in a message of their own.
fn first_response(subscription: &LocalSubscription, protocol: Protocol) -> Subscribed {
    let feed = subscription.feed();
    Subscribed {
        protocol,
        source: feed.handle.source().unwrap_or(SourceId(0)),
        at: feed.handle.position().unwrap_or_default(),
        spec: (*feed.spec).clone(),
        facts: feed.handle.facts().borrow().as_deref().cloned(),
        history: feed.handle.history(),
    }
}
