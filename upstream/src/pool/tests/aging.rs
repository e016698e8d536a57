//! An aged connection serves until the next one has opened.

use futures_util::FutureExt;

use super::*;
use crate::pool::connections::MAX_AGE;
use crate::testing::Admission;

async fn connection_of_a_write(upstream: &Upstream) -> Bytes {
    send(upstream, Method::PUT, "/").await.into_body().collect().await.unwrap().to_bytes()
}

#[tokio::test]
async fn an_aged_connection_serves_while_new_ones_are_refused_or_dropped() {
    for admission in [Admission::Close, Admission::Ignore] {
        let lifecycle = Lifecycle::new();
        let server = connection_echo_server(&lifecycle).await;
        let upstream = server.upstream(&lifecycle, &serde_json::json!({})).await;
        let instance = Arc::clone(&upstream.instances()[0]);
        send(&upstream, Method::GET, "/").await;
        let old = connection_of_a_write(&upstream).await;
        server.admission.send_replace(admission);
        tokio::time::pause();
        tokio::time::advance(MAX_AGE).await;
        tokio::time::resume();
        while !instance.endpoint.has_failed_to_connect() {
            assert_eq!(connection_of_a_write(&upstream).await, old, "{admission:?}");
        }
        let reserve = |aged| {
            instance.client_pool.accepted.writes.reuse_or_open(&instance.endpoint, aged).now_or_never()
        };
        assert!(matches!(reserve(Aged::Avoid), Some(Err(_))), "another instance comes first");
        assert!(matches!(reserve(Aged::Use), Some(Ok(_))), "no request waits while attempts fail");

        server.admission.send_replace(Admission::Serve);
        let replaced = async {
            let mut ticks = tokio::time::interval(Duration::from_millis(50));
            while connection_of_a_write(&upstream).await == old {
                ticks.tick().await;
            }
        };
        tokio::time::timeout(Duration::from_secs(60), Box::pin(replaced))
            .await
            .expect("a new connection takes over");
    }
}
