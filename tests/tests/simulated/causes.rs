//! A passed request has the cause of the step that passed it. A cause that needs a fault is asserted in the test of that
//! fault, with [`World::passed_for`].

use weir_core::GroupVersionResource;
use weir_proxy::{Pass, Refusal};
use weir_sim::{Node, Op, ResourceInfo, Scope, User};

use crate::authorization::until;
use crate::client::Client;
use crate::world::{BOB, Topology, WEIR, World};

const MAPS: &str = "/api/v1/namespaces/team-1/configmaps";

async fn assert_cause(world: &World, client: &Client, path: &str, cause: Pass) {
    let text = format!("`{}`", cause.cause().unwrap());
    let manual = include_str!("../../../docs/reference/reasons.md");
    assert!(manual.contains(&text), "the manual lacks {text}");
    let before = world.passed_for(cause);
    let response = client.open(path).await;
    assert_eq!(world.passed_for(cause), before + 1, "{cause:?} for {path}: {:?}", response.headers);
}

#[tokio::test(start_paused = true)]
async fn the_request_itself_is_the_cause() {
    let world = World::start(821).await;
    let admin = &world.client;
    let tables = admin.with_header("accept", "application/json;as=Table;g=meta.k8s.io;v=v1beta1");
    for (client, path, cause) in [
        (admin, "/api/v1/namespaces/team-0/events/a", Pass::NeverMirrored),
        (admin, "/api/v1/services", Pass::NotNamed),
        (admin, "/api/v1/pods?later=1", Pass::UnknownParameter),
        (admin, "/api/v1/pods?limit=x", Pass::Invalid),
        (admin, "/api/v1/nodes/node-0", Pass::ConsistentGet),
        (admin, MAPS, Pass::DirectRead),
        (&tables, MAPS, Pass::Table),
        (&admin.anonymous(), MAPS, Pass::NoCredential),
        (&admin.with_header("impersonate-user", "bob"), MAPS, Pass::Impersonation),
        (&admin.with_token(BOB), MAPS, Pass::Denied),
    ] {
        assert_cause(&world, client, path, cause).await;
    }
}

#[tokio::test(start_paused = true)]
async fn the_form_of_a_lone_request_is_its_cause() {
    let world = World::with(824, |settings| settings.mirrors = Vec::new()).await;
    for (accept, cause) in [
        ("application/json", Pass::NoJsonMirror),
        ("application/vnd.kubernetes.protobuf", Pass::NoProtobufMirror),
        ("application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1", Pass::NoMetadataMirror),
        ("application/json;as=Table;g=meta.k8s.io;v=v1", Pass::NoTableMirror),
    ] {
        let client = world.client.with_header("accept", accept);
        assert_cause(&world, &client, "/api/v1/pods?resourceVersion=0", cause).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_short_timeout_is_not_blamed_on_the_proof_limit() {
    let world = World::proving(822, |_| {}).await;
    let maps = world.collection("configmaps");
    world.sim.instance(world.feed_instance(&maps).await).mute(maps.id);
    world.create("team-1", "unseen");
    assert_cause(&world, &world.client, &format!("{MAPS}?timeout=2s"), Pass::ShortTimeout).await;
}

#[tokio::test(start_paused = true)]
async fn the_refusal_of_the_mirror_is_the_cause() {
    for topology in Topology::BOTH {
        let world =
            World::with(823, |settings| (settings.mirrors, settings.topology) = (Vec::new(), topology)).await;
        let client = &world.client;
        assert_cause(&world, client, "/api/v1/secrets", Pass::ExcludedByDefault).await;
        assert_cause(
            &world,
            client,
            "/apis/later.weir.test/v1/things?watch=1",
            Pass::Refused(Refusal::Absent),
        )
        .await;
        aggregate_gauges(&world);
        assert_cause(
            &world,
            client,
            "/apis/metering.weir.test/v1/gauges?watch=1",
            Pass::Refused(Refusal::Unsupported),
        )
        .await;
        world.sim.with_users(|users| users.set(WEIR, User::named("weir")));
        if topology == Topology::Nodes {
            assert_cause(&world, client, "/api/v1/nodes?watch=1", Pass::Refused(Refusal::ByNodes)).await;
        } else {
            assert_cause(&world, client, "/api/v1/nodes?watch=1", Pass::Refused(Refusal::Transient)).await;
            until(client, "/api/v1/nodes?limit=1", |_| {
                world.passed_for(Pass::Refused(Refusal::Forbidden)) > 0
            })
            .await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_table_whose_mirror_cannot_start_is_not_passed_for_being_a_table() {
    let world = World::with(824, |settings| {
        (settings.mirrors, settings.topology) = (Vec::new(), Topology::OneProcess);
    })
    .await;
    world.sim.with_users(|users| users.set(WEIR, User::named("weir")));
    let tables = world.client.with_header("accept", "application/json;as=Table;g=meta.k8s.io;v=v1");
    assert_cause(&world, &tables, "/api/v1/pods?watch=1", Pass::TableRefused(Refusal::Transient)).await;
}

fn aggregate_gauges(world: &World) {
    world.sim.with(|cluster| {
        let services = GroupVersionResource::new("apiregistration.k8s.io", "v1", "apiservices");
        let resource = cluster.register(ResourceInfo::built_in(services, "APIService", Scope::Cluster));
        let body = br#"{"metadata":{"name":"v1.metering.weir.test"},"spec":{"service":{"name":"meter"}}}"#;
        cluster.apply(Op::Create { resource, namespace: None, body: Node::parse(body).unwrap() }).unwrap();
    });
}
