//! Tests of the verdict against measured runs of the benchmarks in docs/performance.md, with the weights that users get.
//!
//! The runs' scrapes are not kept. Each is rebuilt from its row's CPU time and requests, and from the description of
//! its load.

use std::time::Duration;

use super::export;
use super::forecast::{Forecast, Verdict};
use super::interval::Interval;
use super::weights::Weights;

/// The CPU time of an idle kube-apiserver 1.37 in 20 s, which some rows leave out.
const IDLE: f64 = 0.28;
const POD_BYTES: u64 = 7_000;

struct Run {
    minor_release: u32,
    seconds: u32,
    /// The apiserver's CPU time without weir.
    cpu_seconds: f64,
    /// The watches that are open, and the objects that exist, during the whole run.
    standing: String,
    load: String,
}

impl Run {
    fn forecast(&self) -> Forecast {
        let scrape = |cpu_seconds: f64, load: &str| {
            let page = format!(
                "apiserver_request_total 0\napiserver_longrunning_requests 0\napiserver_watch_events_total 0\n\
                 apiserver_watch_cache_consistent_read_total 0\nprocess_start_time_seconds 1\n\
                 kubernetes_feature_enabled{{name=\"WatchListCompression\"}} 1\n\
                 process_cpu_seconds_total {cpu_seconds}\n{}{load}",
                self.standing
            );
            export::read(page.as_bytes()).unwrap()
        };
        let duration = Duration::from_secs(self.seconds.into());
        let interval = Interval::between(&scrape(0.0, ""), &scrape(self.cpu_seconds, &self.load), duration);
        Forecast::new(&interval.unwrap(), &Weights::nearest_to(Some(self.minor_release)))
    }
}

fn sample(metric: &str, resource: &str, value: u64) -> String {
    format!("apiserver_{metric}{{resource=\"{resource}\"}} {value}\n")
}

fn requests(verb: &str, resource: &str, count: u64) -> String {
    format!("apiserver_request_total{{resource=\"{resource}\",verb=\"{verb}\"}} {count}\n")
}

fn plain_watches(resource: &str, count: u64) -> String {
    format!("apiserver_longrunning_requests{{resource=\"{resource}\",verb=\"WATCH\"}} {count}\n")
}

/// Watches that have begun as streaming lists, as those of client-go do.
fn watches(resource: &str, count: u64) -> String {
    plain_watches(resource, count) + &sample("watch_list_duration_seconds_count", resource, count)
}

fn deliveries(resource: &str, changes: u64, watchers: u64, bytes: u64) -> String {
    sample("watch_cache_events_received_total", resource, changes)
        + &sample("watch_events_total", resource, changes * watchers)
        + &sample("watch_events_sizes_sum", resource, changes * watchers * bytes)
}

/// A run of `make bench-offload`, in which 5,000 pods are listed.
fn listed_pods(cpu_seconds: f64, lists: u64, objects: u64, further_load: &str) -> Run {
    let load = requests("LIST", "pods", lists)
        + &sample("cache_list_total", "pods", lists)
        + &sample("cache_list_returned_objects_total", "pods", lists * objects)
        + further_load;
    let standing = sample("storage_objects", "pods", 5_000);
    Run { minor_release: 37, seconds: 20, cpu_seconds: cpu_seconds + IDLE, standing, load }
}

fn consistent(lists: u64) -> String {
    sample("watch_cache_consistent_read_total", "pods", lists)
}

/// A run of `make bench-cluster`, in which so many clients watch EndpointSlices.
fn cluster(seconds: u32, cpu_seconds: f64, watchers: u64, load: String) -> Run {
    // Only the 100 hollow nodes take initial events. The other clients' watches are plain, and so not compressed.
    let real = ["runtimeclasses", "pods", "nodes", "endpointslices"].map(|resource| watches(resource, 101));
    let standing = real.concat() + &plain_watches("endpointslices", watchers - 100);
    Run { minor_release: 38, seconds, cpu_seconds, standing, load }
}

/// The counts are from the scrapes of the rollout with 1,000 nodes.
fn rollout(cpu_seconds: f64, watchers: u64) -> Run {
    let frequent = [
        ("GET", "pods", 727),
        ("POST", "pods", 320),
        ("PATCH", "pods", 709),
        ("DELETE", "pods", 320),
        ("POST", "events", 1_040),
        ("PATCH", "events", 176),
        ("PUT", "leases", 547),
        ("PUT", "endpoints", 258),
        ("PUT", "endpointslices", 293),
        ("PUT", "deployments", 293),
        ("PUT", "replicasets", 440),
    ];
    let load = deliveries("endpointslices", 293, watchers, 3_190)
        + &deliveries("pods", 1_509, 5, 4_420)
        + &frequent.map(|(verb, resource, count)| requests(verb, resource, count)).concat();
    cluster(50, cpu_seconds, watchers, load)
}

#[test]
fn the_savings_of_the_rollouts_are_in_their_ranges() {
    for (run, with_weir) in [(rollout(32.4, 100), 28.2), (rollout(41.6, 1_000), 26.0)] {
        let saving = run.forecast().all_moved.saving;
        assert!((saving.low..=saving.high).contains(&(1.0 - with_weir / run.cpu_seconds)), "{saving:?}");
    }
}

#[test]
fn no_run_pays_in_which_weir_used_more_than_it_saved_and_none_used_more_than_the_upper_end() {
    // With weir's CPU time on the sides `weir` and `managed`.
    for (name, run, used) in [
        ("idle", cluster(40, 4.5, 100, requests("PUT", "leases", 437)), [1.7, 1.0]),
        ("rollout, 100 nodes", rollout(32.4, 100), [9.0, 5.4]),
        ("rollout, 1,000 nodes", rollout(41.6, 1_000), [18.1, 16.7]),
    ] {
        let forecast = run.forecast();
        for (outcome, used) in [&forecast.all_moved, &forecast.kubelets_direct].into_iter().zip(used) {
            assert_ne!(outcome.verdict, Verdict::Pays, "{name}: {outcome:?}");
            assert!(outcome.weir_cores_high * forecast.seconds >= used, "{name}: {outcome:?}");
        }
    }
}

#[test]
fn the_runs_pay_in_which_weir_saved_three_times_its_cost() {
    let slices = Run {
        minor_release: 37,
        seconds: 10,
        cpu_seconds: 200_000.0 * 57.8e-6,
        standing: watches("endpointslices", 1_000),
        load: deliveries("endpointslices", 200, 1_000, 860),
    };
    let busy = consistent(5) + &deliveries("pods", 400, 1, POD_BYTES);
    for (name, run) in [
        ("an EndpointSlice to each of 1,000 nodes", slices),
        ("whole consistent lists, quiet pods", listed_pods(0.71, 5, 5_000, &consistent(5))),
        ("whole consistent lists, busy pods", listed_pods(0.77, 5, 5_000, &busy)),
        ("agents list their node's pods, resourceVersion=0", listed_pods(1.2, 500, 20, "")),
        ("kubectl get pods -A", listed_pods(2.17, 50, 500, &consistent(5))),
    ] {
        let outcome = run.forecast().all_moved;
        assert_eq!(outcome.verdict, Verdict::Pays, "{name}: {outcome:?}");
    }
}

/// One client that sent the same requests would have them all passed through.
#[test]
fn the_runs_that_paid_only_because_many_clients_shared_proofs_point_to_the_audit_log() {
    let gets = requests("GET", "pods", 6_000) + &deliveries("pods", 1_200, 1, POD_BYTES);
    for run in [listed_pods(1.64, 500, 20, &consistent(500)), listed_pods(5.32, 0, 0, &gets)] {
        let forecast = run.forecast();
        assert_eq!(forecast.all_moved.verdict, Verdict::CannotTell, "{forecast:?}");
        assert_eq!(forecast.next_step.guide, "docs/guides/advise.md");
    }
}
