//! Tests of the feed service from a peer's side.

use tonic::transport::Channel;
use tonic::{Code, Status};
use weir_core::object::ObjectSchema;
use weir_core::{History, MirrorId, SlotSet};
use weir_daemon::Lifecycle;
use weir_peer::Dialer;
use weir_proto::feed::{FeedResponse, Proof, Prove, ProveRequest, Subscribe};
use weir_proto::wire::feed_client::FeedClient;
use weir_proto::{MirrorRange, ProtocolRange, wire};
use weir_sim::{InstanceHandle, RequestFilter};

use crate::world::{TestNode, World, pods, until};

async fn client(node: &TestNode) -> FeedClient<Channel> {
    let dialer = Dialer::new(None, Lifecycle::new());
    FeedClient::new(dialer.connect(&node.address.to_string()).await.unwrap())
}

async fn prove(node: &TestNode, wants_entries: bool) -> Result<Proof, Status> {
    let prove = Prove { wants_entries, ..Prove::revision(pods()) };
    let response = client(node).await.prove(wire::Prove::from(&prove)).await?;
    Ok(response.into_inner().try_into().unwrap())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_proof_needs_a_running_feed_and_starts_none() {
    let world = World::start(21).await;
    let node = world.node(World::ports(1).remove(0), World::config(SlotSet::ALL, &[])).await;
    let refused = prove(&node, false).await.unwrap_err();
    assert_eq!(refused.code(), Code::FailedPrecondition);
    assert!(node.host.feeds().is_empty());
    node.pods().await;
    world.compare(&[&node]).await;
    world.write(50);
    world.compare(&[&node]).await;
    let head = world.sim.read(|cluster| cluster.log().head());
    let feed = node.host.feeds().running(&pods()).unwrap();
    until("the feed watches", || feed.handle.source().is_some()).await;
    let proof = prove(&node, false).await.unwrap();
    assert_eq!((proof.revision, proof.entries), (head, None));
    assert!(proof.asked_at <= head && Some(proof.source) == feed.handle.source());
    let proof = prove(&node, true).await.unwrap();
    let entries = proof.entries.unwrap();
    let (expected, _) = world.expected_pods(&SlotSet::ALL);
    let proved: Vec<_> = entries.iter().map(|entry| (entry.key.to_string(), entry.rv.get())).collect();
    assert_eq!(proved, expected.into_iter().collect::<Vec<_>>());
    assert_eq!(proof.revision, head);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_feed_confirms_its_history_without_a_probe_and_only_while_it_watches() {
    let world = World::start(27).await;
    let node = world.node(World::ports(1).remove(0), World::config(SlotSet::ALL, &[])).await;
    node.pods().await;
    let feed = node.host.feeds().running(&pods()).unwrap();
    until("the feed watches", || feed.handle.source().is_some()).await;
    let ask = async || {
        let request = ProveRequest::Status(pods()).to_request();
        client(&node).await.prove(request).await.map(drop).map_err(|status| status.code())
    };
    let instances = [0, 1].map(|index| world.sim.instance(index));
    // Neither a probe nor another watch can succeed.
    let refused = RequestFilter::resource(world.sim.resource("pods").unwrap());
    for instance in &instances {
        instance.refuse(refused.clone(), u32::MAX, 500);
    }
    assert_eq!(ask().await, Ok(()));
    instances.iter().for_each(InstanceHandle::cut_streams);
    until("the watch ends", || feed.handle.source().is_none()).await;
    assert_eq!(ask().await, Err(Code::Unavailable));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_history_ends_once_however_often_it_is_invalidated() {
    let world = World::start(23).await;
    let node = world.node(World::ports(1).remove(0), World::config(SlotSet::ALL, &[])).await;
    node.pods().await;
    world.compare(&[&node]).await;
    let feed = node.host.feeds().running(&pods()).unwrap();
    let first = feed.handle.history();
    until("the feed watches", || feed.handle.source().is_some()).await;
    for _ in 0..3 {
        let prove = Prove { invalid_history: Some(first), ..Prove::revision(pods()) };
        // The request may fail, because the feed drops its connection meanwhile.
        let _ = client(&node).await.prove(wire::Prove::from(&prove)).await;
        until("a new history starts", || feed.handle.history() > first).await;
        world.compare(&[&node]).await;
        until("the feed watches", || feed.handle.source().is_some()).await;
    }
    assert_eq!(feed.handle.history(), first.next());
    world.write(20);
    world.compare(&[&node]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_subscription_starts_with_the_mirrors_spec() {
    let world = World::start(22).await;
    let node = world.node(World::ports(1).remove(0), World::config(SlotSet::ALL, &[])).await;
    let mut client = client(&node).await;
    let subscribe = |mirror| {
        let range = MirrorRange { mirror, slots: SlotSet::of_shard(1, 4) };
        let subscribe = Subscribe {
            versions: ProtocolRange::OURS,
            range,
            after: None,
            history: History::FIRST,
            writer: None,
        };
        wire::Subscribe::from(&subscribe)
    };
    let mut responses = client.subscribe(subscribe(pods())).await.unwrap().into_inner();
    let first = responses.message().await.unwrap().unwrap().open().unwrap();
    let FeedResponse::Subscribed(subscribed) = FeedResponse::read(first, &ObjectSchema::bare()).unwrap()
    else {
        panic!("the first response is not Subscribed")
    };
    assert_eq!((&subscribed.spec.id, &*subscribed.spec.kind), (&pods(), "Pod"));
    let mut listed = Vec::new();
    while let Some(response) = responses.message().await.unwrap() {
        match FeedResponse::read(response.open().unwrap(), &subscribed.spec.schema).unwrap() {
            FeedResponse::List { chunk, .. } => {
                listed
                    .extend(chunk.objects.iter().map(|object| (object.key().to_string(), object.rv().get())));
                if chunk.is_last {
                    break;
                }
            }
            FeedResponse::Facts(_) => {}
            other => panic!("{other:?}"),
        }
    }
    let (expected, _) = world.expected_pods(&SlotSet::of_shard(1, 4));
    assert_eq!(listed, expected.into_iter().collect::<Vec<_>>());
    let unknown = client.subscribe(subscribe(MirrorId::json("", "v1", "widgets"))).await;
    assert_eq!(unknown.unwrap_err().code(), Code::NotFound);
}
