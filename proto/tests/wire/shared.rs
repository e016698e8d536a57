//! Services over the codec: a message that is encoded once reaches every peer intact.

use std::pin::Pin;

use futures_util::stream::{self, Stream, StreamExt};
use prost::Message;
use tonic::{Code, Request, Response, Status};
use weir_core::statement::SourceId;
use weir_proto::feed::{Proof, Prove, Subscribe};
use weir_proto::wire::feed_client::FeedClient;
use weir_proto::wire::feed_server::{Feed, FeedServer};
use weir_proto::{Encoded, MirrorRange, ProtocolRange, wire};

use crate::kinds::AnyMessage;
use crate::samples::{pods, rv, samples};

/// Sends the same messages to every subscriber.
struct Repeater(Vec<Encoded<wire::FeedResponse>>);

#[tonic::async_trait]
impl Feed for Repeater {
    type SubscribeStream = Pin<Box<dyn Stream<Item = Result<Encoded<wire::FeedResponse>, Status>> + Send>>;

    async fn subscribe(
        &self,
        request: Request<wire::Subscribe>,
    ) -> Result<Response<Self::SubscribeStream>, Status> {
        let Subscribe { versions, .. } = request.into_inner().try_into()?;
        ProtocolRange::OURS.agree(versions)?;
        Ok(Response::new(Box::pin(stream::iter(self.0.clone().into_iter().map(Ok)))))
    }

    async fn prove(&self, request: Request<wire::Prove>) -> Result<Response<wire::Proof>, Status> {
        let Prove { .. } = request.into_inner().try_into()?;
        let proof =
            Proof { source: SourceId(1), revision: rv(2), asked_at: rv(1), entries: None, can_tick: false };
        Ok(Response::new((&proof).into()))
    }
}

fn responses() -> Vec<wire::FeedResponse> {
    let response = |sample: &AnyMessage| match sample {
        AnyMessage::FeedResponse(response) => Some(wire::FeedResponse::from(response)),
        _ => None,
    };
    samples().iter().filter_map(response).collect()
}

fn subscribe(versions: ProtocolRange) -> wire::Subscribe {
    let range = MirrorRange { mirror: pods(), slots: weir_core::SlotSet::ALL };
    (&Subscribe { versions, range, after: None, history: weir_core::History::FIRST, writer: None }).into()
}

#[tokio::test]
async fn a_message_encoded_once_reaches_every_subscriber_intact() {
    let responses = responses();
    let mixed = responses.iter().enumerate().map(|(index, response)| match index % 2 {
        0 => Encoded::once(response),
        _ => Encoded::Message(response.clone()),
    });
    let client = FeedClient::new(FeedServer::new(Repeater(mixed.collect())));
    for _ in 0..3 {
        let request = subscribe(ProtocolRange::OURS);
        let received = client.clone().subscribe(request).await.unwrap().into_inner();
        let received: Vec<_> = received.map(|response| response.unwrap().open().unwrap()).collect().await;
        assert_eq!(received, responses);
    }
}

#[tokio::test]
async fn a_peer_without_a_common_version_is_rejected() {
    let mut client = FeedClient::new(FeedServer::new(Repeater(Vec::new())));
    let status = client.subscribe(subscribe(ProtocolRange::new(2, 3).unwrap())).await.unwrap_err();
    assert_eq!(status.code(), Code::FailedPrecondition, "{status:?}");
    assert!(client.subscribe(subscribe(ProtocolRange::new(1, 3).unwrap())).await.is_ok());

    let status = client.prove(wire::Prove::default()).await.unwrap_err();
    assert_eq!(status.code(), Code::InvalidArgument, "{status:?}");
    let prove = Prove::revision(pods());
    assert!(client.prove(wire::Prove::from(&prove)).await.is_ok());
}

#[test]
fn encoding_once_copies_no_message() {
    for response in responses() {
        let once = Encoded::once(&response);
        let (Encoded::Bytes(first), Encoded::Bytes(second)) = (once.clone(), once.clone()) else {
            panic!("encoded")
        };
        assert_eq!(first.as_ptr(), second.as_ptr());
        assert_eq!(once.size(), response.encoded_len());
        assert_eq!(Encoded::Message(response.clone()).size(), once.size());
        assert_eq!(once.open(), Ok(response));
    }
}
