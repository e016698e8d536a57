//! The task that streams a feed to one remote subscriber. It ends when the subscriber disconnects, stops
//! reading or falls behind the ring, or at shutdown.

use std::sync::Arc;

use tonic::Status;
use weir_core::message::FeedMessage;
use weir_core::statement::SourceId;
use weir_proto::feed::{FeedAnswer, Subscribed};
use weir_proto::{Encoded, MirrorRange, Protocol, wire};

use super::encode::Encodings;
use crate::feed_registry::{FeedLost, LocalSubscription, Said};
use crate::rpc::sender::{Lost, Out};

/// A subscriber's slots and capabilities.
pub(super) struct Heard {
    pub(super) range: MirrorRange,
    pub(super) protocol: Protocol,
    /// Whether the subscriber sent a writer. Older subscribers do not, and cannot decode `Written` messages.
    pub(super) knows_releases: bool,
}

/// The sending side of a remote subscription.
struct Carrying {
    heard: Heard,
    encodings: Arc<Encodings>,
    out: Out<Encoded<wire::FeedAnswer>>,
    /// The number of the next part of the list that is being sent.
    next_part: u32,
}

/// The reason why a subscription ended.
#[derive(Debug, thiserror::Error)]
enum End {
    #[error(transparent)]
    Lost(#[from] Lost),
    #[error(transparent)]
    Behind(#[from] FeedLost),
}

/// Streams the feed's messages until the subscription ends.
pub(super) async fn run(
    subscription: LocalSubscription,
    heard: Heard,
    encodings: Arc<Encodings>,
    out: Out<Encoded<wire::FeedAnswer>>,
) {
    let mut carrying = Carrying { heard, encodings, out, next_part: 0 };
    let end = carrying.carry(subscription).await;
    carrying.out.end(end.into()).await;
}

// === impl Carrying ===

impl Carrying {
    async fn carry(&mut self, subscription: LocalSubscription) -> End {
        let Err(end) = self.carry_all(subscription).await;
        end
    }

    async fn carry_all(
        &mut self,
        mut subscription: LocalSubscription,
    ) -> Result<std::convert::Infallible, End> {
        self.say(&FeedAnswer::Subscribed(welcome(&subscription, self.heard.protocol))).await?;
        loop {
            let said = tokio::select! {
                biased;
                () = self.out.stopping() => return Err(Lost::Stopping.into()),
                () = self.out.gone() => return Err(Lost::Gone.into()),
                said = subscription.next() => said?,
            };
            match said {
                Said::Facts(facts) => self.say(&FeedAnswer::Facts((*facts).clone())).await?,
                Said::Message(message)
                    if matches!(&*message, FeedMessage::Written(_)) && !self.heard.knows_releases => {}
                Said::Message(message) => {
                    let source = subscription.feed().handle.source().unwrap_or(SourceId(0));
                    self.pass_on(&message, source).await?;
                }
            }
        }
    }

    async fn pass_on(&mut self, message: &Arc<FeedMessage>, source: SourceId) -> Result<(), Lost> {
        if matches!(&**message, FeedMessage::List(chunk) if chunk.seq == 0) {
            self.next_part = 0;
        }
        let parts = self.encodings.of(message, &self.heard.range, (source, self.next_part));
        for part in parts.get().into_iter().flatten() {
            self.out.send(part.clone()).await?;
            if let FeedMessage::List(_) = **message {
                self.next_part += 1;
            }
        }
        Ok(())
    }

    async fn say(&self, answer: &FeedAnswer) -> Result<(), Lost> {
        self.out.send(Encoded::Message(answer.into())).await
    }
}

/// Builds the first message of a subscription. Known facts also follow in a message of their own.
fn welcome(subscription: &LocalSubscription, protocol: Protocol) -> Subscribed {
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

impl From<End> for Status {
    fn from(end: End) -> Self {
        match end {
            End::Lost(lost) => lost.into(),
            End::Behind(behind) => Self::out_of_range(behind.to_string()),
        }
    }
}
