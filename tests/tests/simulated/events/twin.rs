//! Random readers of Events read directly and through weir, and the simulator counts the Events that it scans.
//!
//! `WEIR_SEEDS=60` runs more seeds. The readers are ordinary ones: a seed that fails calls for a better rule, and not for an
//! exception.

use std::time::Duration;

use futures_util::future::join_all;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use tokio::time::{Instant, sleep, sleep_until};

use super::{fill, loads, scanned, start, write};
use crate::client::Client;
use crate::fault_plans::seeds;
use crate::world::Topology;

const LENGTH: Duration = Duration::from_secs(90);
const NAMESPACES: [&str; 3] = ["team-0", "team-1", "team-2"];

#[derive(Clone, Copy, Debug)]
enum Habit {
    /// `kubectl describe pods`, once.
    Describes {
        pods: usize,
    },
    /// `kubectl events`, once.
    Pages,
    /// Lists the Events of one pod after another, consistently.
    Polls,
    /// Like Airflow: each list is to be no older than the last.
    PollsNotOlder,
    PollsAnyVersion,
    /// Lists a first page, or all pages.
    Exports {
        limit: usize,
        is_whole: bool,
    },
}

#[derive(Clone, Copy, Debug)]
struct Reader {
    habit: Habit,
    namespace: &'static str,
    starts: Duration,
    period: Duration,
}

#[derive(Debug)]
struct Plan {
    /// By namespace.
    sizes: [usize; 3],
    /// The time between two new Events, if any are written.
    writes: Option<Duration>,
    readers: Vec<Reader>,
}

impl Reader {
    fn random(rng: &mut StdRng) -> Self {
        let export = Habit::Exports { limit: *[20, 250, 500].choose(rng).unwrap(), is_whole: rng.random() };
        let describe = Habit::Describes { pods: rng.random_range(1..40) };
        let habits = [
            describe,
            Habit::Pages,
            Habit::Polls,
            Habit::Polls,
            Habit::PollsNotOlder,
            Habit::PollsAnyVersion,
            export,
        ];
        Self {
            habit: *habits.choose(rng).unwrap(),
            namespace: NAMESPACES.choose(rng).unwrap(),
            starts: LENGTH.mul_f64(rng.random_range(0.0..0.9)),
            period: Duration::from_millis(*[250, 1_000, 2_000, 5_000, 15_000].choose(rng).unwrap()),
        }
    }

    async fn read(self, client: Client, end: Instant) {
        let events = format!("/api/v1/namespaces/{}/events", self.namespace);
        let of_job = |job: usize| format!("{events}?fieldSelector=involvedObject.name%3Djob{job}");
        let kubectl = client.with_header("user-agent", "kubectl/v1.37.0 (linux/amd64)");
        let mut not_older = String::new();
        let mut due = end - LENGTH + self.starts;
        for round in 0.. {
            sleep_until(due).await;
            match self.habit {
                Habit::Describes { pods } => {
                    for pod in 0..pods {
                        list(&kubectl, &format!("{}&limit=500", of_job(pod)), true).await;
                    }
                    return;
                }
                Habit::Pages => {
                    list(&kubectl, &format!("{events}?limit=500"), true).await;
                    return;
                }
                Habit::Polls => _ = list(&client, &of_job(round), false).await,
                Habit::PollsNotOlder => {
                    let version = list(&client, &(of_job(0) + &not_older), false).await;
                    not_older = format!("&resourceVersionMatch=NotOlderThan&resourceVersion={version}");
                }
                Habit::PollsAnyVersion => {
                    _ = list(&client, &(of_job(round) + "&resourceVersion=0"), false).await;
                }
                Habit::Exports { limit, is_whole } => {
                    list(&client, &format!("{events}?limit={limit}"), is_whole).await;
                }
            }
            due += self.period;
            if due >= end {
                return;
            }
        }
    }
}

/// Lists the first page or all pages, and returns the list's resourceVersion.
async fn list(client: &Client, path: &str, is_whole: bool) -> String {
    let mut page = client.get(path).await;
    loop {
        assert_eq!(page.code, 200, "{path}: {}", page.text());
        let metadata = page.json()["metadata"].take();
        match metadata["continue"].as_str().filter(|_| is_whole) {
            Some(token) => page = client.get(&format!("{path}&continue={token}")).await,
            None => return metadata["resourceVersion"].as_str().unwrap().to_owned(),
        }
    }
}

impl Plan {
    fn random(seed: u64) -> Self {
        let mut rng = StdRng::seed_from_u64(seed);
        Self {
            sizes: [(); 3].map(|()| 1_500_f64.powf(rng.random_range(0.4..1.0)) as usize),
            writes: rng.random_bool(0.5).then(|| Duration::from_millis(rng.random_range(100..3_000))),
            readers: (0..rng.random_range(1..7)).map(|_| Reader::random(&mut rng)).collect(),
        }
    }

    /// One reader of a namespace with `size` Events. The largest namespaces are quiet.
    fn alone(habit: Habit, size: usize) -> Self {
        let reader = Reader {
            habit,
            namespace: NAMESPACES[0],
            starts: Duration::ZERO,
            period: Duration::from_secs(2),
        };
        let writes = (size < 1_000).then_some(Duration::from_millis(700));
        Self { sizes: [size, 300, 0], writes, readers: vec![reader] }
    }

    /// The Events that are scanned, and whether weir has loaded a mirror.
    async fn run(&self, is_direct: bool) -> (usize, bool) {
        let world = start(1351, Topology::OneProcess, |settings| {
            settings.mirrors = Vec::new();
            settings.before = |_| {};
        })
        .await;
        NAMESPACES.iter().zip(self.sizes).for_each(|(namespace, size)| fill(&world.sim, namespace, size));
        let client = if is_direct { world.upstream(0) } else { world.client.clone() };
        let end = Instant::now() + LENGTH;
        let cluster = async {
            let mut turns = NAMESPACES.iter().cycle();
            while Instant::now() < end {
                sleep(self.writes.unwrap_or(Duration::from_secs(1))).await;
                if let Some(namespace) = turns.next().filter(|_| self.writes.is_some()) {
                    world.sim.with(|cluster| write(cluster, namespace, 1_000, 0));
                }
                world.touch_node();
            }
        };
        let readers = self.readers.iter().enumerate().map(|(number, reader)| {
            reader.read(client.with_header("user-agent", &format!("reader-{number}")), end)
        });
        tokio::join!(cluster, join_all(readers));
        (scanned(&world), loads(&world, 0) > 0)
    }
}

#[tokio::test(start_paused = true)]
async fn any_mix_of_readers_costs_at_most_three_times_as_much_as_directly() {
    let (mut mirrors, mut saved) = (0, 0);
    for seed in 0..seeds().max(6) {
        let plan = Plan::random(seed);
        let ((direct, _), (through_weir, has_mirror)) = (plan.run(true).await, plan.run(false).await);
        println!("seed {seed}: {direct} Events directly, {through_weir} through weir, mirror: {has_mirror}");
        assert!(through_weir <= 3 * direct, "seed {seed}: {through_weir} against {direct} for {plan:#?}");
        mirrors += usize::from(has_mirror);
        saved += direct.saturating_sub(through_weir);
    }
    assert!(mirrors > 0 && saved > 0, "no mirror has served, so a plain proxy would pass");
}

#[tokio::test(start_paused = true)]
async fn a_person_or_a_lone_poller_costs_no_more_than_directly() {
    for habit in [Habit::Describes { pods: 30 }, Habit::Pages, Habit::Polls] {
        for size in [0, 30, 250, 1_200] {
            let plan = Plan::alone(habit, size);
            let (direct, through_weir) = (plan.run(true).await.0, plan.run(false).await.0);
            assert!(through_weir <= direct, "{through_weir} against {direct} for {plan:#?}");
        }
    }
}

/// A mirror serves such a poller for nothing, so it starts one. Only a poller that stops right then does not earn the load back.
#[tokio::test(start_paused = true)]
async fn a_lone_poller_that_needs_no_proof_costs_at_most_one_load_more() {
    for habit in [Habit::PollsNotOlder, Habit::PollsAnyVersion] {
        let small = Plan::alone(habit, 0);
        let written = LENGTH.div_duration_f64(small.writes.unwrap()) as usize;
        let load = small.sizes.iter().sum::<usize>() + written;
        let (direct, through_weir) = (small.run(true).await.0, small.run(false).await.0);
        assert!(through_weir <= direct + load, "{through_weir} against {direct} for {small:#?}");

        let large = Plan::alone(habit, 250);
        let (direct, through_weir) = (large.run(true).await.0, large.run(false).await.0);
        assert!(through_weir <= direct / 2, "{through_weir} against {direct} for {large:#?}");
    }
}
