//! Frequent consistent gets through the handler, whose time limit a busy machine must not use up.

use std::time::Duration;

use futures_util::future::join_all;
use weir_proxy::UpstreamAuthorizers;

use crate::world::{World, define_rbac};

const PATH: &str = "/api/v1/namespaces/team-0/configmaps/read";

#[tokio::test(start_paused = true)]
async fn the_gets_of_a_crowd_come_from_the_mirror_and_have_the_last_write() {
    let world = World::with(52, |settings| {
        settings.mirrors = vec!["configmaps"];
        settings.has_certificates = true;
        settings.authorizers = UpstreamAuthorizers::Rbac;
        settings.before = define_rbac;
    })
    .await;
    world.create("team-0", "read");
    let client = |number| {
        let certificate = world.pki().client("admin", &["system:masters", &format!("group-{number}")]);
        world.client.anonymous().with_certificate(certificate)
    };
    let clients: Vec<_> = (0..32).map(client).collect();
    assert_eq!(clients[0].get(PATH).await.answered_by(), "passed; freshness", "a lone get");
    let mut mirrored = 0;
    for (round, clients) in clients.chunks(8).cycle().take(400).enumerate() {
        let written = world.patch("team-0", "read", &format!(r#"{{"data":{{"round":"{round}"}}}}"#));
        let gets = join_all(clients.iter().map(|client| client.get(PATH)));
        for response in tokio::join!(gets, tokio::time::sleep(Duration::from_millis(40))).0 {
            assert_eq!(
                response.json()["metadata"]["resourceVersion"],
                written.to_string(),
                "{}",
                response.text()
            );
            mirrored += usize::from(response.answered_by() == "mirror; revision");
        }
        if mirrored >= 50 {
            return;
        }
    }
    panic!("the mirror served only {mirrored} gets");
}
