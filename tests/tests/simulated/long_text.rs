//! A read with a name that is too long to keep is left to upstream.

use crate::world::World;

#[tokio::test(start_paused = true)]
async fn an_overlong_name_is_passed_through_without_a_review() {
    let world = World::start(905).await;
    let long = "x".repeat(2_000);
    let mark = world.mark();
    for path in [
        format!("/api/v1/namespaces/{long}/pods?resourceVersion=0"),
        format!("/api/v{long}/pods?resourceVersion=0"),
        format!("/api/v1/pods?resourceVersion=0&fieldSelector=metadata.namespace%3D{long}"),
    ] {
        let response = world.client.get(&path).await;
        assert_eq!(response.headers["weir-answered-by"], "passed; options");
        assert_eq!(response.code, world.upstream(0).get(&path).await.code);
    }
    assert!(!world.since(mark).iter().any(|line| line.uri.contains("accessreviews")));

    let many = vec!["metadata.namespace!%3Dteam-9"; 100].join(",");
    world.client.get(&format!("/api/v1/pods?resourceVersion=0&fieldSelector={many}")).await.assert_mirrored();
}
