//! Random upstream faults during random changes: clients must only observe correct data.
//!
//! `WEIR_SEEDS=200` runs more seeds. A seed reproduces the fault plan, which counts events, but not the
//! timing of requests, because the connections are real.

use std::panic::AssertUnwindSafe;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::join_all;
use weir_sim::{FaultPlan, PlanShape, Seed};
use weir_tests::checker::ObservedList;

use crate::oracle::{HashRange, Selection};
use crate::watcher::{ResumePolicy, SyncMode, Watcher};
use crate::world::World;

/// The default number of seeds. Several run concurrently, because they mostly wait.
const SEEDS: u64 = 4;
const CONCURRENCY: usize = 6;

/// The number of events over which a plan spreads its faults.
const EVENTS: usize = 400;

/// The number of seeds to run.
pub(crate) fn seeds() -> u64 {
    #[expect(clippy::disallowed_methods, reason = "a test switch, not a setting of weir")]
    let text = std::env::var("WEIR_SEEDS");
    text.map_or(SEEDS, |text| text.parse().unwrap())
}

fn selections(world: &World) -> Vec<Selection> {
    let (pods, gauges) = (world.collection("pods"), world.collection("gauges.metering.weir.test"));
    vec![
        Selection::all(&pods),
        Selection::all(&pods).tier("front"),
        Selection::all(&pods).in_namespace("team-1"),
        Selection::all(&pods).uids(HashRange { from: 5, to: 13 }),
        Selection::all(&gauges),
        Selection::all(&gauges).with_unit("ms").in_namespace("team-0"),
    ]
}

async fn run(seed: u64) {
    let world = World::proving(seed, |settings| {
        settings.shards = [4, 1, 7, 32][(seed % 4) as usize];
        if seed % 3 == 2 {
            settings.use_small_window();
        }
        // How long a lagging instance blocks a consistent read.
        settings.sim.timing.patience = Duration::from_millis(200);
    })
    .await;
    let resources = ["pods", "gauges.metering.weir.test"].map(|name| world.collection(name).id).to_vec();
    let mut watchers = Vec::new();
    for (index, selection) in selections(&world).into_iter().enumerate() {
        let start = if index % 2 == 0 { SyncMode::List } else { SyncMode::Stream };
        let resumes = if index % 3 == 0 { ResumePolicy::Often } else { ResumePolicy::WhenEnded };
        watchers.push((selection.clone(), Watcher::start(&world, selection, start, resumes, seed).await));
    }
    let written = world.sim.read(weir_sim::Cluster::written);
    let shape = PlanShape { instances: 2, resources, events: written + EVENTS as u64, faults: 16 };
    let plan = FaultPlan::random(&mut Seed::new(seed), &shape);
    world.sim.with(|cluster| cluster.set_plan(plan));
    let mut lists = Vec::new();
    for round in 0..EVENTS / 10 {
        world.churn(10);
        let selections = selections(&world);
        let selection = selections[round % selections.len()].clone();
        let query = ["resourceVersion=0", "", "limit=500"][round % 3];
        let head = world.head();
        let Some(response) = world.client.try_open(&selection.path(query)).await else { continue };
        if let Some(list) = response.try_buffer().await.filter(|list| list.code == 200) {
            let (meta, items) = selection.collection.items(&list);
            let not_older_than = if round % 3 == 0 { weir_core::ResourceVersion::ZERO } else { head };
            lists.push((
                selection,
                ObservedList { at: meta.at(), items, not_older_than, ..ObservedList::default() },
            ));
        }
    }
    world.sim.with(|cluster| cluster.set_plan(FaultPlan::default()));
    for instance in [0, 1] {
        world.sim.instance(instance).catch_up();
    }
    world.churn(20);
    for (selection, watcher) in watchers {
        let oracle = selection.collection.oracle(&world.sim);
        watcher.finish(&world, &oracle).await;
    }
    for (selection, listing) in &lists {
        selection.collection.oracle(&world.sim).check_list(selection, listing);
    }
}

/// Runs one seed and returns whether it passed.
async fn passes(seed: u64) -> bool {
    let is_ok = AssertUnwindSafe(run(seed)).catch_unwind().await.is_ok();
    if !is_ok {
        println!("seed {seed} failed");
    }
    is_ok
}

#[tokio::test(start_paused = true)]
async fn clients_observe_correct_data_under_random_faults() {
    let seeds: Vec<u64> = (0..seeds()).collect();
    for batch in seeds.chunks(CONCURRENCY) {
        let passed = join_all(batch.iter().map(|seed| passes(*seed))).await;
        assert!(passed.iter().all(|is_ok| *is_ok), "some of {batch:?}");
    }
}
