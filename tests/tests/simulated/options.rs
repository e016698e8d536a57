//! Every combination of list and watch options gets upstream's response byte for byte, errors included. The
//! cluster is idle and its latest write is to the collection, so only one response is correct.

use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::timeout;

use crate::client::{BufferedResponse, Client, TIMEOUT};
use crate::oracle::Collection;
use crate::stream::{Event, WatchStream};
use crate::world::World;

/// Starts an idle world whose ConfigMap mirror is at upstream's latest revision.
async fn quiet(seed: u64) -> (World, Collection) {
    let world = World::proving(seed, |_| {}).await;
    world.churn(60);
    world.create("team-0", "last");
    let maps = world.collection("configmaps");
    world.wait_for_sync(&maps).await;
    (world, maps)
}

/// Sends the same requests concurrently to weir and to upstream.
async fn both(world: &World, paths: &[String]) -> Vec<(BufferedResponse, BufferedResponse)> {
    let get_all = async |client: Client| join_all(paths.iter().map(|path| client.get(path))).await;
    let (ours, theirs) = tokio::join!(get_all(world.client.clone()), get_all(world.upstream(0)));
    ours.into_iter().zip(theirs).collect()
}

/// How long an idle watch is read for an unexpected event. A slow machine may miss one, but cannot fail the test.
const QUIET_PERIOD: Duration = Duration::from_millis(500);

/// The next line or the end of the response, or `None` after `limit`. Skips periodic bookmarks if `path` allows them.
async fn next_line(stream: &mut WatchStream, path: &str, limit: Duration) -> Option<Result<String, Event>> {
    let is_periodic_bookmark =
        |line: &String| line.starts_with(r#"{"type":"BOOKMARK""#) && !line.contains("initial-events-end");
    loop {
        let line = timeout(limit, stream.line_without_timeout()).await.ok()?;
        let line = line.map(|line| without_floor(std::str::from_utf8(&line).unwrap()));
        if !(path.contains("allowWatchBookmarks=true") && line.as_ref().is_ok_and(is_periodic_bookmark)) {
            return Some(line);
        }
    }
}

/// Compares both servers' responses line by line, until both have ended or are idle watches. Returns weir's.
async fn assert_same_stream(world: &World, upstream: &Client, path: &str) -> WatchStream {
    let (ours, theirs) = tokio::join!(world.client.open(path), upstream.open(path));
    assert_eq!(ours.code, theirs.code, "{path}");
    let idle = if theirs.code == 200 && path.contains("watch") { QUIET_PERIOD } else { TIMEOUT };
    let (mut ours, mut theirs) = (WatchStream::new(path, ours), WatchStream::new(path, theirs));
    loop {
        let mut want = next_line(&mut theirs, path, idle).await;
        let got = next_line(&mut ours, path, if want.is_some() { TIMEOUT } else { idle }).await;
        if got.is_some() && want.is_none() {
            want = next_line(&mut theirs, path, TIMEOUT).await;
        }
        assert_eq!(got, want, "{path}");
        if !matches!(got, Some(Ok(_))) {
            return ours;
        }
    }
}

async fn assert_same_streams(world: &World, paths: &[String]) -> Vec<WatchStream> {
    let upstream = world.upstream(0);
    join_all(paths.iter().map(|path| assert_same_stream(world, &upstream, path))).await
}

#[tokio::test(start_paused = true)]
async fn watches_match_upstream_for_all_options() {
    let (world, maps) = quiet(91).await;
    let head = world.head().get();
    let mut paths = Vec::new();
    for version in [String::new(), "0".to_owned(), (head - 20).to_string(), head.to_string()] {
        for initial in ["", "&sendInitialEvents=true", "&sendInitialEvents=false"] {
            for matching in ["", "&resourceVersionMatch=NotOlderThan", "&resourceVersionMatch=Exact"] {
                for bookmarks in ["", "&allowWatchBookmarks=true"] {
                    paths.push(format!(
                        "{}?watch=1&resourceVersion={version}{initial}{matching}{bookmarks}",
                        maps.path(Some("team-0"))
                    ));
                }
            }
        }
    }
    for (path, ours) in paths.iter().zip(assert_same_streams(&world, &paths).await) {
        let needs_proof = path.contains("resourceVersion=&") || path.ends_with("resourceVersion=");
        let is_valid =
            !path.contains("Exact") && path.contains("sendInitialEvents") == path.contains("NotOlderThan");
        assert_eq!(ours.answered_by() == "passed; options", !is_valid, "{path}");
        assert!(ours.is_mirrored() || needs_proof || !is_valid, "{path}: {}", ours.answered_by());
    }
}

#[tokio::test(start_paused = true)]
async fn pg03_lists_match_upstream_for_all_options() {
    let (world, maps) = quiet(92).await;
    let head = world.head().get();
    let mut paths = Vec::new();
    for version in [String::new(), "0".to_owned(), (head - 20).to_string(), head.to_string(), "x".to_owned()]
    {
        for matching in ["", "NotOlderThan", "Exact", "Nonsense"] {
            for more in
                ["", "&limit=2", "&labelSelector=tier%3Dfront&limit=1", "&fieldSelector=metadata.name%3Dlast"]
            {
                paths.push(format!(
                    "{}?resourceVersion={version}&resourceVersionMatch={matching}{more}",
                    maps.path(Some("team-0"))
                ));
            }
        }
    }
    for (path, (ours, theirs)) in paths.iter().zip(both(&world, &paths).await) {
        assert_eq!((ours.code, ours.text()), (theirs.code, theirs.text()), "{path}");
    }
}

#[tokio::test(start_paused = true)]
async fn invalid_options_get_the_same_errors_as_upstream() {
    let (world, maps) = quiet(93).await;
    let queries = [
        "limit=x",
        "limit=-1",
        "continue=nonsense",
        "continue=eyJ2IjoibWV0YS5rOHMuaW8vdjEiLCJydiI6MSwic3RhcnQiOiJhIn0",
        "continue=eyJ2IjoibWV0YS5rOHMuaW8vdjEiLCJydiI6MSwic3RhcnQiOiIuLi9hIn0&limit=2",
        "continue=a&resourceVersion=5",
        "labelSelector=a%3D%3D%3Db",
        "labelSelector=!",
        "fieldSelector=spec.nodeName%3Da",
        "fieldSelector=a",
        "resourceVersion=-1",
        "resourceVersion=18446744073709551616",
        "resourceVersionMatch=Exact",
        "resourceVersionMatch=NotOlderThan&resourceVersion=",
        "resourceVersionMatch=Exact&resourceVersion=0",
        "sendInitialEvents=true",
        "watch=1&sendInitialEvents=true",
        "watch=1&sendInitialEvents=x",
        "watch=1&resourceVersionMatch=NotOlderThan",
        "watch=1&continue=a",
        "watch=1&timeoutSeconds=x",
        "watch=1&timeoutSeconds=-1",
        "watch=1&timeoutSeconds=-1&resourceVersion=0",
        "watch=x&resourceVersion=0",
        "watch=1&labelSelector=a%3D%3D%3Db&resourceVersion=0",
        "timeout=x&resourceVersion=0",
        "timeoutSeconds=x&resourceVersion=0",
    ];
    assert_same_streams(&world, &queries.map(|query| format!("{}?{query}", maps.path(None)))).await;
}

#[tokio::test(start_paused = true)]
async fn se06_legacy_watch_paths_match_upstream() {
    let (world, _) = quiet(94).await;
    let head = world.head();
    let mut paths = Vec::new();
    for path in [
        "/api/v1/watch/configmaps",
        "/api/v1/watch/namespaces/team-0/configmaps",
        "/api/v1/watch/namespaces/team-0/configmaps/settings-0",
        "/api/v1/watch/namespaces/team-0/configmaps/absent",
        "/api/v1/watch/nodes/node-1",
        "/api/v1/watch/namespaces/team-0",
        "/api/v1/watch/namespaces",
        "/apis/metering.weir.test/v1/watch/namespaces/team-0/gauges",
    ] {
        for query in
            ["resourceVersion=0", "", &format!("resourceVersion={head}"), "watch=0", "resourceVersion=1"]
        {
            paths.push(format!("{path}?{query}"));
        }
    }
    assert_same_streams(&world, &paths).await;
}

/// Removes the oldest available revision from a 410 for revision 1: each server names its own.
fn without_floor(body: &str) -> String {
    let Some((before, after)) = body.split_once("too old resource version: 1 (") else {
        return body.to_owned();
    };
    format!("{before}too old resource version: 1 ({}", after.trim_start_matches(|c: char| c.is_ascii_digit()))
}

#[tokio::test(start_paused = true)]
async fn ct02_a_watch_ends_after_timeout_seconds() {
    let (world, maps) = quiet(95).await;
    let started_at = tokio::time::Instant::now();
    let path = format!("{}?watch=1&resourceVersion={}&timeoutSeconds=2", maps.path(None), world.head());
    let rest = world.client.watch(&path).await.assert_mirrored().read_to_end().await;
    let lasted = started_at.elapsed().as_secs_f64();
    assert_eq!(rest, [Event::End]);
    assert!((1.99..3.0).contains(&lasted), "{lasted} s");
}

#[tokio::test(start_paused = true)]
async fn ng12_pretty_printing_matches_upstream() {
    let (world, maps) = quiet(96).await;
    let head = world.head();
    let exact = format!("resourceVersion={head}&resourceVersionMatch=Exact");
    for agent in ["curl/8.5.0", "Mozilla/5.0 (X11)", "Go-http-client/1.1", "kubectl/v1.37.2"] {
        let ours = world.client.with_header("user-agent", agent);
        let theirs = world.upstream(0).with_header("user-agent", agent);
        for query in ["", "&pretty=false", "&pretty=true", "&pretty=1", "&pretty=0", "&limit=1&pretty=x"] {
            for path in [
                format!("{}?{exact}{query}", maps.path(Some("team-0"))),
                format!("{}/last?resourceVersion=0{query}", maps.path(Some("team-0"))),
                format!("{}?{exact}{query}&labelSelector=a%3D%3D%3Db", maps.path(None)),
            ] {
                let (ours, theirs) = (ours.get(&path).await, theirs.get(&path).await);
                assert_eq!((ours.code, ours.text()), (theirs.code, theirs.text()), "{agent} {path}");
            }
        }
    }
}
