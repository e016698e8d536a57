//! Names in a shard prefix that depend on the cluster are resolved for authenticated callers only.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use futures_util::future::BoxFuture;
use weir_core::{GroupResource, Status};
use weir_proxy::ResourceNames;

use crate::world::{BOB, World};

const MAPS: &str = "/api/v1/namespaces/team-0/configmaps?resourceVersion=0";

/// Knows only `maps`, and counts its lookups.
#[derive(Debug, Default)]
struct Names(AtomicUsize);

impl ResourceNames for Names {
    fn resolve<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Vec<GroupResource>, Status>> {
        self.0.fetch_add(1, Ordering::Relaxed);
        let found = (name == "maps").then(|| GroupResource::parse("configmaps"));
        Box::pin(async { Ok(found.into_iter().collect()) })
    }
}

#[tokio::test(start_paused = true)]
async fn a_stranger_gets_upstreams_response_whatever_the_prefix_names() {
    let names = Arc::new(Names::default());
    let world = World::with(904, |settings| settings.resource_names = Some(names.clone())).await;
    for header in ["Bearer invented", "Basic Ym9i", ""] {
        let [weir, upstream] =
            [&world.client, &world.upstream(0)].map(|client| client.with_header("authorization", header));
        for path in [MAPS, "/api/v1/secrets", "/version"] {
            let expected = upstream.get(path).await;
            for name in ["maps", "unknown"] {
                let got = weir.get(&format!("/shards/{name}/0-of-2{path}")).await;
                assert_eq!(
                    (got.code, got.text()),
                    (expected.code, expected.text()),
                    "{header} {name} {path}"
                );
            }
        }
    }
    assert_eq!(names.0.load(Ordering::Relaxed), 0);

    let bob = world.client.with_token(BOB);
    assert_eq!(bob.get("/shards/unknown/0-of-2/version").await.code, 200);
    bob.get(&format!("/shards/unknown/0-of-2{MAPS}")).await.assert_status(400, "BadRequest");
    let asked = world.requests().into_iter().rfind(|line| line.uri.contains("team-0/configmaps")).unwrap();
    assert!(asked.uri.ends_with("/configmaps?limit=1"), "{}", asked.uri);
    let part = bob.get(&format!("/shards/unknown,maps/0-of-2{MAPS}")).await.assert_mirrored();
    assert!(part.headers.contains_key("weir-shard-selector"));
}
