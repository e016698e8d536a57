//! An aged connection serves until the next one has opened.

use futures_util::FutureExt;

use super::*;
use crate::pool::connections::MAX_AGE;
use crate::testing::{Admission, Authority, TestFile};
use crate::{Origin, UpstreamOptions};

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
        while instance.health().dial_failures.is_none() {
            assert_eq!(connection_of_a_write(&upstream).await, old, "{admission:?}");
        }
        let reserve = |without_new| {
            instance.client_pool.accepted.writes.reuse_or_open(&instance.endpoint, without_new).now_or_never()
        };
        assert!(matches!(reserve(WithoutNew::Fail), Some(Err(_))), "another instance comes first");
        assert!(matches!(reserve(WithoutNew::UseAged), Some(Ok(_))), "no request waits while attempts fail");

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

#[tokio::test]
#[cfg_attr(not(target_os = "linux"), ignore = "paused time needs Linux's synchronous loopback")]
async fn dropped_attempts_delay_one_write_by_a_second_for_each_instance() {
    for count in [1, 3] {
        let lifecycle = Lifecycle::new();
        let authority = Authority::new(&["h2"]);
        let mut servers = Vec::new();
        for _ in 0..count {
            let handler = |_| async { Ok(text("")) };
            servers.push(
                TestServer::start_with(&lifecycle, ServerProtocol::Http2, authority.clone(), handler).await,
            );
        }
        let file = TestFile::new(&servers[0].kubeconfig(&serde_json::json!({})));
        let origin = Origin::Kubeconfig { path: Some(file.path.clone()), context: None };
        let urls = servers.iter().map(TestServer::url).collect();
        let upstream = Upstream::load(UpstreamOptions::new(origin, urls), &lifecycle).await.unwrap();
        send(&upstream, Method::GET, "/").await;
        // Only the first instance has a connection for writes.
        connection_of_a_write(&upstream).await;
        for server in &servers {
            server.admission.send_replace(Admission::Ignore);
        }
        tokio::time::pause();
        tokio::time::advance(MAX_AGE).await;
        // Over a minute, attempts time out, and their backoffs end.
        for turn in 0..60 {
            let started = Instant::now();
            connection_of_a_write(&upstream).await;
            let expected = if turn == 0 { count } else { 0 };
            assert_eq!(started.elapsed().as_secs(), expected, "turn {turn} with {count} instances");
            tokio::time::advance(Duration::from_secs(1)).await;
        }
        tokio::time::resume();
    }
}
