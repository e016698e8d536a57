//! Tests of the names in shard prefixes against a server that has nothing but discovery.

use serde_json::json;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use weir_upstream::{Origin, UpstreamOptions};

use super::*;

#[derive(Clone, Default)]
struct Cluster {
    /// The resources of the group farm.test, all in the category `farm`.
    farm: Vec<&'static str>,
    is_down: bool,
    is_held: bool,
    reads: usize,
}

type Shared = Arc<watch::Sender<Cluster>>;

/// Answers requests in HTTP/1.1. Only aggregated discovery has any group.
async fn serve(stream: TcpStream, cluster: Shared) -> std::io::Result<()> {
    let mut stream = BufReader::new(stream);
    loop {
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            if stream.read_line(&mut head).await? == 0 {
                return Ok(());
            }
        }
        let mut body = json!({});
        if head.starts_with("GET /apis ") {
            cluster.send_modify(|cluster| cluster.reads += 1);
            let farm = cluster.subscribe().wait_for(|cluster| !cluster.is_held).await.unwrap().farm.clone();
            let resource =
                |name| json!({ "resource": name, "categories": ["farm"], "verbs": ["list", "watch"] });
            let resources: Vec<_> = farm.into_iter().map(resource).collect();
            body = json!({ "items": [
                { "metadata": { "name": "slow.test" }, "versions": [{ "version": "v1", "freshness": "Stale" }] },
                { "metadata": { "name": "farm.test" }, "versions": [{ "version": "v1", "resources": resources }] },
            ] });
            if !head.contains("as=APIGroupDiscoveryList") {
                body = json!({ "groups": [] });
            }
        }
        let code = if cluster.borrow().is_down { 403 } else { 200 };
        let body = body.to_string();
        stream
            .write_all(
                format!("HTTP/1.1 {code} -\r\ncontent-length: {}\r\n\r\n{body}", body.len()).as_bytes(),
            )
            .await?;
    }
}

async fn start(cluster: Cluster) -> (PrefixNames, Shared) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let urls = vec![format!("http://{}", listener.local_addr().unwrap()).parse().unwrap()];
    let lifecycle = Lifecycle::new();
    let cluster = Arc::new(watch::Sender::new(cluster));
    let (served, tasks) = (Arc::clone(&cluster), lifecycle.clone());
    lifecycle.spawn_until_shutdown("listener", async move {
        while let Ok((stream, _)) = listener.accept().await {
            tasks.spawn_until_shutdown("connection", serve(stream, Arc::clone(&served)));
        }
    });
    let upstream = Upstream::load(UpstreamOptions::new(Origin::Nothing, urls), &lifecycle).await.unwrap();
    (PrefixNames::new(upstream, lifecycle), cluster)
}

/// Makes the copy old and waits for the next one, which a known name does for a short time only.
async fn read_again(names: &PrefixNames) {
    names.discovered.send_modify(|discovered| discovered.read_at = Some(Instant::now() - REFRESH_INTERVAL));
    names.resolve("farm").await.unwrap();
    names.discovered.subscribe().wait_for(|discovered| discovered.reading_since.is_none()).await.unwrap();
    keep_recent(names);
}

fn keep_recent(names: &PrefixNames) {
    let read_at = Instant::now() + Duration::from_secs(3_600);
    names.discovered.send_modify(|discovered| discovered.read_at = Some(read_at));
}

#[tokio::test]
async fn a_name_follows_discovery_and_outlasts_its_failure() {
    let (names, cluster) = start(Cluster { farm: vec!["tanks"], ..Cluster::default() }).await;
    let [tanks, pumps] = ["tanks.farm.test", "pumps.farm.test"].map(GroupResource::parse);
    assert_eq!(names.resolve("deploy").await.unwrap(), [GroupResource::parse("deployments.apps")]);
    assert_eq!(cluster.borrow().reads, 0);
    assert_eq!(names.resolve("farm").await.unwrap(), std::slice::from_ref(&tanks));
    keep_recent(&names);
    assert!(names.resolve("pumps").await.unwrap().is_empty());
    assert_eq!(cluster.borrow().reads, 1);

    cluster.send_modify(|cluster| cluster.farm.push("pumps"));
    read_again(&names).await;
    assert_eq!(names.resolve("farm").await.unwrap(), [tanks, pumps]);

    cluster.send_modify(|cluster| cluster.is_down = true);
    read_again(&names).await;
    assert_eq!(names.resolve("farm").await.unwrap().len(), 2);
    assert_eq!(names.resolve("valves").await.unwrap_err().code, 429);
}

#[tokio::test]
async fn a_read_outlives_the_client_that_started_it() {
    let (names, cluster) = start(Cluster { farm: vec!["tanks"], is_held: true, ..Cluster::default() }).await;
    let mut changes = cluster.subscribe();
    tokio::select! {
        found = names.resolve("tanks") => panic!("{found:?} without discovery"),
        _ = changes.wait_for(|cluster| cluster.reads == 1) => {}
    }
    cluster.send_modify(|cluster| cluster.is_held = false);
    assert_eq!(names.resolve("tanks").await.unwrap(), [GroupResource::parse("tanks.farm.test")]);
    assert_eq!(cluster.borrow().reads, 1);
}
