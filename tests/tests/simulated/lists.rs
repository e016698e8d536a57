//! Lists equal upstream's byte for byte at the same revision, and their pages form one snapshot.

use std::time::Duration;

use weir_core::ResourceVersion;
use weir_tests::checker::ObservedList;

use crate::client::Client;
use crate::oracle::{Collection, HashRange, Selection};
use crate::world::World;

const COLLECTIONS: [&str; 4] = ["pods", "configmaps", "nodes", "gauges.metering.weir.test"];

/// Reads all pages of a list. `extra_query` applies to the first page.
async fn pages(client: &Client, selection: &Selection, extra_query: &str) -> ObservedList {
    let mut listing = ObservedList::default();
    let mut token = String::new();
    loop {
        let path = match &*token {
            "" => selection.path(extra_query),
            token => selection.path(&format!("limit=7&continue={token}")),
        };
        let page = client.get(&path).await;
        let page = if token.is_empty() { page.assert_consistent() } else { page.assert_mirrored() };
        let (meta, items) = selection.collection.items(&page);
        if listing.items.is_empty() {
            listing.at = meta.at();
        }
        assert_eq!(meta.at(), listing.at, "one snapshot");
        listing.items.extend(items);
        token = meta.token;
        if token.is_empty() {
            return listing;
        }
    }
}

/// Asserts that weir and upstream return the same bytes for an exact list.
async fn assert_same_bytes(world: &World, selection: &Selection, at: ResourceVersion, extra_query: &str) {
    let path = selection.path(&format!("resourceVersion={at}&resourceVersionMatch=Exact&{extra_query}"));
    let ours = world.client.get(&path).await.assert_mirrored();
    let theirs = world.upstream(0).get(&path).await;
    assert_eq!(theirs.code, 200, "{}", theirs.text());
    assert_eq!(ours.text(), theirs.text(), "{path}");
}

fn selections(collection: &Collection) -> Vec<Selection> {
    let all = || Selection::all(collection);
    let mut selections = vec![all(), all().tier("front"), all().not_tier("back"), all().named("node-1")];
    if collection.path(Some("a")).contains("nodes") {
        return selections;
    }
    selections.push(all().in_namespace("team-1"));
    selections.push(all().in_namespace("team-0").tier("back"));
    selections.push(all().in_namespace("nowhere"));
    selections
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_list_equals_upstream_byte_for_byte() {
    let world = World::start(11).await;
    world.churn(300);
    for name in COLLECTIONS {
        let collection = world.collection(name);
        world.wait_for_sync(&collection).await;
        let mark = world.mark();
        for selection in selections(&collection) {
            let any = world.client.get(&selection.path("resourceVersion=0")).await.assert_mirrored();
            let (meta, items) = collection.items(&any);
            let listing = ObservedList { at: meta.at(), items, ..ObservedList::default() };
            collection.oracle(&world.sim).check_list(&selection, &listing);
            for extra_query in ["", "limit=3", "pretty=true", "limit=5&pretty=1"] {
                assert_same_bytes(&world, &selection, meta.at(), extra_query).await;
            }
            let exact = selection.path(&format!("resourceVersion={}&resourceVersionMatch=Exact", meta.at()));
            assert_eq!(any.text(), world.client.get(&exact).await.assert_mirrored().text());
        }
        world.assert_no_passthrough(mark);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pg07_pages_under_churn_are_one_snapshot() {
    let world = World::proving(12, |_| {}).await;
    let churn = world.start_churn(Duration::from_millis(1));
    let pods = world.collection("pods");
    let uids = HashRange { from: 3, to: 12 };
    let mut lists = Vec::new();
    for selection in
        [Selection::all(&pods), Selection::all(&pods).tier("front"), Selection::all(&pods).uids(uids)]
    {
        for first in ["limit=7", "limit=7&resourceVersion=1&resourceVersionMatch=NotOlderThan"] {
            let (head, mark) = (world.head(), world.mark());
            let mut listing = pages(&world.client, &selection, first).await;
            if first == "limit=7" {
                listing.not_older_than = head;
            } else {
                world.assert_no_passthrough(mark);
            }
            lists.push((selection.clone(), listing));
        }
    }
    churn.stop(&world).await;
    let oracle = pods.oracle(&world.sim);
    for (selection, listing) in &lists {
        oracle.check_list(selection, listing);
    }
}

#[tokio::test(start_paused = true)]
async fn pg10_remaining_item_count_matches_upstream() {
    let world = World::start(13).await;
    world.churn(300);
    for name in COLLECTIONS {
        let collection = world.collection(name);
        world.wait_for_sync(&collection).await;
        for selection in [Selection::all(&collection), Selection::all(&collection).tier("front")] {
            let first = world.client.get(&selection.path("resourceVersion=0")).await.assert_mirrored();
            let at = collection.items(&first).0.at();
            let mut query = format!("limit=3&resourceVersion={at}&resourceVersionMatch=Exact");
            loop {
                let path = selection.path(&query);
                let ours = world.client.get(&path).await.assert_mirrored();
                assert_eq!(ours.text(), world.upstream(0).get(&path).await.text(), "{path}");
                let token = collection.items(&ours).0.token;
                if token.is_empty() {
                    break;
                }
                query = format!("limit=3&continue={token}");
            }
        }
    }
}
