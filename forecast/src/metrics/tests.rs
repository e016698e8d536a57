//! Tests of the forecast on small scrapes. They have weights of their own, so that a new measurement changes
//! none.

use std::io::Write;
use std::time::Duration;

use flate2::Compression;
use flate2::write::GzEncoder;
use serde_json::json;

use super::counts::Counter;
use super::estimate::{CHECK_SECONDS, RECHECK_SECONDS};
use super::events::EventReads;
use super::export::{self, ScrapeError};
use super::forecast::Forecast;
use super::interval::{Interval, IntervalError};
use super::lists::{DividedLists, Lists};
use super::outcome::{Outcome, Verdict, thousandths};
use super::scrape::Scrape;
use super::text;
use super::weights::Weights;
use crate::saved_text::windows_forms;

const MINUTE: Duration = Duration::from_secs(60);
/// 1,000 changes, each for the control plane and 100 other watchers.
const SLICES: &str = r#"apiserver_watch_events_total{resource="endpointslices"} 103000
apiserver_watch_cache_events_received_total{resource="endpointslices"} 1000
apiserver_request_total{resource="endpointslices",verb="PUT"} 1000
"#;

/// A scrape with every metric that is required or causes a warning.
fn page(started_at: u32, uptime: u32, cpu_seconds: u32, samples: &str) -> String {
    format!(
        "# HELP a comment\nkubernetes_build_info{{major=\"1\",minor=\"37+\"}} 1\n\
         apiserver_flowcontrol_priority_level_seat_utilization_count{{priority_level=\"old\"}} {uptime}e+09\n\
         apiserver_flowcontrol_priority_level_seat_utilization_count{{priority_level=\"new\"}} 1\n\
         apiserver_request_total 0\napiserver_longrunning_requests 0\napiserver_watch_events_total 0\n\
         apiserver_watch_events_sizes_sum 0\napiserver_init_events_total 0\n\
         apiserver_watch_cache_events_received_total 0\n{samples}\
         process_cpu_seconds_total {cpu_seconds}\nprocess_start_time_seconds {started_at}\n"
    )
}

fn scrape(page: &str) -> Vec<Scrape> {
    export::read(page.as_bytes()).unwrap()
}

fn without(page: &str, metric: &str) -> String {
    page.split_inclusive('\n').filter(|line| !line.starts_with(metric)).collect()
}

fn round_weights() -> Weights {
    let weights = json!({
        "apiserver": {
            "idleSecond": 10_000, "scrapedMib": 0, "delivery": {"each": 50, "perKib": 10},
            "compressedDelivery": {"each": 150, "perKib": 10},
            "initialEvent": {"each": 20, "perKib": 0}, "skippedObject": 1, "listedObject": 10, "watch": 1_000,
            "list": 500, "get": 500, "leaseWrite": 1_000, "eventWrite": 1_000, "podWrite": 4_000,
            "otherWrite": 2_000, "token": 1_000, "review": 500,
            "scannedByList": 10, "scannedByWatch": 20, "decodedByWatch": 50,
        },
        "weir": {
            "idleSecond": 1_000, "idleRequests": 1, "delivery": {"each": 20, "perKib": 0}, "initialEvent": 1,
            "watch": 100, "passedRequest": 100, "change": 50, "connection": 1_000,
        },
    });
    Weights { minor_release: 37, ..serde_json::from_value(weights).unwrap() }
}

/// The forecast for 25 s in which the samples grow from zero.
fn forecast(cpu_seconds: u32, samples: &str) -> Forecast {
    forecast_with("", cpu_seconds, samples)
}

fn ends(outcome: &Outcome) -> [f64; 2] {
    [outcome.saving.low, outcome.saving.high]
}

fn open_watches(resource: &str, count: u32) -> String {
    format!("apiserver_longrunning_requests{{resource=\"{resource}\",verb=\"WATCH\"}} {count}\n")
}

/// Like [`forecast`], but both scrapes have the samples in `standing`.
fn forecast_with(standing: &str, cpu_seconds: u32, samples: &str) -> Forecast {
    let before = scrape(&page(1_000, 100, 10, standing));
    let after = scrape(&page(1_000, 125, 10 + cpu_seconds, &format!("{standing}{samples}")));
    Forecast::new(&Interval::between(&before, &after, MINUTE).unwrap(), &round_weights())
}

fn share_of(forecast: &Forecast, work: &str) -> f64 {
    forecast.cpu.iter().find(|row| row.work == work).unwrap().share
}

#[test]
fn many_deliveries_of_slices_point_to_kube_proxy() {
    let forecast = forecast(10, SLICES);
    // Deliveries take 5.15 s, writes 2 s and idling 0.25 s. Mirrors could send 100,000 deliveries. weir adds 2,000, and
    // 50 requests.
    assert_eq!(share_of(&forecast, "deliveries"), 0.696);
    assert_eq!(share_of(&forecast, "writes"), 0.27);
    let json = serde_json::to_value(&forecast).unwrap();
    assert_eq!(json["saving"], json!({"low": thousandths(4.875 / 10.0), "high": thousandths(5.0 / 7.4)}));
    // 100,000 deliveries, 2,000 changes, 1,000 passed requests and two processes take 2.25 s, or 10 / 7.4 as long.
    assert_eq!([&json["weirCores"], &json["weirCoresHigh"]], [0.09, 0.122]);
    assert_eq!([&json["verdict"], &json["kubeletsDirect"]["verdict"]], ["pays"; 2]);
    assert_eq!(json["costsMore"], false);
    assert!(forecast.warnings.is_empty(), "{:?}", forecast.warnings);
    let text = text::render(&forecast);
    assert!(text.lines().nth(1).unwrap().starts_with("weir could save at most 68% "), "{text}");
    assert!(text.contains("deliveries of endpointslices"), "{text}");
    assert!(text.contains("move kube-proxy; see docs/guides/kube-proxy.md"), "{text}");
}

#[test]
fn unexplained_cpu_time_lowers_the_low_end_of_the_saving_and_raises_the_high_end_of_weirs_cores() {
    let fast = forecast(4, SLICES).all_moved;
    assert_eq!(ends(&fast), [4.875 / 7.4, 5.0 / 7.4].map(thousandths));
    assert_eq!([fast.weir_cores, fast.weir_cores_high], [0.049, 0.09]);
    let slow = forecast(40, SLICES);
    assert_eq!(ends(&slow.all_moved), [4.875 / 40.0, 5.0 / 7.4].map(thousandths));
    assert_eq!([slow.all_moved.weir_cores, slow.all_moved.weir_cores_high], [0.09, 0.486]);
    assert_eq!(slow.all_moved.verdict, Verdict::MovesLoad);
    assert!(slow.warnings[0].contains("5.4 times"), "{:?}", slow.warnings);
}

#[test]
fn the_label_alone_moves_no_kube_proxy_and_needs_no_forwarder() {
    let nodes = open_watches("runtimeclasses", 101);
    let of_kube_proxies = forecast_with(&(open_watches("endpointslices", 100) + &nodes), 7, SLICES);
    assert_eq!(of_kube_proxies.kubelets_direct.verdict, Verdict::Pays);
    assert_eq!(of_kube_proxies.label_only.saving.high, 0.0);
    assert_eq!(of_kube_proxies.label_only.weir_cores_high, 0.003, "three idle processes");
    let text = text::render(&of_kube_proxies);
    assert!(text.contains("if kube-proxy and the node agents use it"), "{text}");

    let with_agents = forecast_with(&(open_watches("endpointslices", 200) + &nodes), 7, SLICES);
    assert_eq!(
        serde_json::to_value(with_agents).unwrap()["labelOnly"]["saving"]["high"],
        thousandths(2.5 / 7.4)
    );
}

/// 100,000 deliveries of each of two resources in a group, and 150,000 of pods.
fn watched_custom_resources(group: &str, watches: u32, nodes: u32) -> Forecast {
    let mut standing = format!("apiserver_storage_objects{{resource=\"nodes\"}} {nodes}\n");
    let mut samples = "apiserver_watch_events_total{resource=\"pods\"} 150000\n".to_owned();
    for (plural, events) in [("identities", 100_000), ("policies", 100_001)] {
        standing += &open_watches(&format!("{plural}.{group}"), watches);
        samples += &format!("apiserver_watch_events_total{{resource=\"{plural}.{group}\"}} {events}\n");
    }
    forecast_with(&standing, 18, &samples)
}

#[test]
fn node_agents_are_recognized_by_their_watches_of_custom_resources() {
    for (watches, nodes) in [(10, 10), (32, 1_000)] {
        let step = watched_custom_resources("a.test", watches, nodes).next_step;
        assert_eq!(step.action, "move the node agents that read policies.a.test");
        assert_eq!(step.guide, "docs/guides/node-agents.md");
    }
    for (group, watches, nodes) in
        [("a.test", 9, 10), ("a.test", 31, 1_000), ("a.test", 3, 1), ("apps", 100, 100)]
    {
        let action = watched_custom_resources(group, watches, nodes).next_step.action;
        assert_eq!(action, "route the workloads that read pods", "{group}, {watches} of {nodes}");
    }
}

#[test]
fn the_next_step_is_one_that_the_paying_setup_allows() {
    let step = watched_custom_resources("cilium.io", 100, 100).next_step;
    assert_eq!(step.action, "route the workloads that read pods", "the label alone pays");
    let restarted = "apiserver_watch_events_total{resource=\"ciliumnodes.cilium.io\"} 100000\n";
    assert_eq!(forecast(6, restarted).next_step.guide, "docs/guides/node-agents.md", "no watch is open");
}

#[test]
fn a_loss_in_every_setup_is_the_conclusion_whatever_is_uncertain() {
    let mut weights = round_weights();
    weights.weir.idle_second = 1e6;
    let after = scrape(&page(1_000, 125, 12, &listed_pods(500, 500, 75_000, 150)));
    let interval = Interval::between(&scrape(&page(1_000, 100, 10, "")), &after, MINUTE).unwrap();
    let forecast = Forecast::new(&interval, &weights);
    assert_eq!(forecast.all_moved.verdict, Verdict::CannotTell);
    let text = text::render(&forecast);
    assert!(text.contains("weir would not pay") && text.contains("Next step: measure again"), "{text}");
}

#[test]
fn the_label_moves_node_agents_but_no_network_plugin() {
    let high = |group| watched_custom_resources(group, 100, 100).label_only.saving.high;
    assert_eq!([high("a.test"), high("cilium.io")], [17.5 / 17.75, 7.5 / 17.75].map(thousandths));
}

#[test]
fn open_watches_cost_reviews_unless_weir_authorizes_locally() {
    let forecast = forecast_with(&open_watches("namespaces", 1_203), 1, "");
    // In 25 s, 100 watches are reviewed, which takes 0.05 s of 0.25 s. Each process sends 25 requests.
    assert_eq!([forecast.all_moved.saving.low, forecast.label_only.saving.low], [-0.1, -0.35]);
}

#[test]
fn deliveries_cost_more_while_watches_are_compressed_streaming_lists() {
    let share = |is_enabled: u8, renewals: u32| {
        let so_far = format!(
            "kubernetes_feature_enabled{{name=\"WatchListCompression\"}} {is_enabled}\n\
             apiserver_watch_list_duration_seconds_count{{resource=\"endpointslices\"}} 100\n\
             apiserver_longrunning_requests{{resource=\"endpointslices\",verb=\"WATCH\"}} 100\n\
             apiserver_request_total{{resource=\"endpointslices\",verb=\"WATCH\"}} {renewals}\n"
        );
        let before = scrape(&page(1_000, 100, 10, &so_far));
        let after = scrape(&page(1_000, 125, 20, &(so_far + SLICES)));
        let interval = Interval::between(&before, &after, MINUTE).unwrap();
        share_of(&Forecast::new(&interval, &round_weights()), "deliveries")
    };
    // Besides 2.25 s of other work, the deliveries take 5.15 s plain, and 15.45 s compressed.
    assert_eq!([share(0, 0), share(1, 0), share(1, 999_900)], [0.696, 0.873, 0.696]);
}

#[test]
fn a_streaming_list_needs_a_probe_or_a_direct_read_of_its_objects() {
    let restarted = |objects: u32| {
        let samples = format!(
            "apiserver_request_total{{resource=\"configmaps\",scope=\"namespace\",verb=\"WATCH\"}} 1000\n\
             apiserver_watch_list_duration_seconds_count{{resource=\"configmaps\"}} 1000\n\
             apiserver_init_events_total{{resource=\"configmaps\"}} {objects}000\n\
             apiserver_watch_events_total{{resource=\"configmaps\"}} {}000\n",
            objects + 1
        );
        let open = "apiserver_longrunning_requests{resource=\"configmaps\",scope=\"resource\",verb=\"WATCH\"} 1000\n";
        forecast_with(open, 1, &samples)
    };
    // The watches take 1 s, and their objects 4 s. weir's requests take 0.525 s, and the direct reads' objects 2 s.
    assert_eq!(ends(&restarted(200).all_moved), [2.475 / 5.25, 5.0 / 5.25].map(thousandths));
    assert_eq!(ends(&restarted(201).all_moved), [4.495 / 5.27, 5.02 / 5.27].map(thousandths));
    assert_eq!(restarted(201).kubelets_direct.saving.high, 0.0, "all are those of kubelets");
}

#[test]
fn the_interval_of_health_checks_is_the_forwarders() {
    let config = include_str!("../../../deploy/chart/files/haproxy.cfg");
    assert!(config.contains(&format!(" check inter {CHECK_SECONDS}s ")));
}

#[test]
fn the_interval_of_rechecks_is_the_flags_default() {
    let flags = include_str!("../../../docs/reference/flags.md");
    let row = flags.lines().find(|line| line.starts_with("| `--recheck-interval ")).unwrap();
    assert!(row.contains(&format!("[default: {}m]", RECHECK_SECONDS / 60.0)), "{row}");
}

/// Lists of one pod's Events among 10,000, and new Events.
fn polled_events(lists: u32, writes: u32) -> String {
    format!(
        "apiserver_request_total{{resource=\"events\",scope=\"namespace\",verb=\"LIST\"}} {lists}\n\
         apiserver_storage_list_fetched_objects_total{{resource=\"events\"}} {lists}e4\n\
         apiserver_request_total{{group=\"events.k8s.io\",resource=\"events\",verb=\"POST\"}} {writes}\n"
    )
}

#[test]
fn polled_events_pay_without_the_kubelets_and_point_to_the_job_runners() {
    let forecast = forecast(13, &polled_events(100, 125));
    assert!(share_of(&forecast, "reads of Events from etcd") > 0.9);
    assert_eq!([forecast.all_moved.verdict, forecast.kubelets_direct.verdict], [Verdict::Pays; 2]);
    let text = text::render(&forecast);
    assert!(text.contains("read events; see docs/guides/job-runners.md"), "{text}");
    assert!(forecast.next_step.action.contains("--watch-cache-sizes=events#100"), "{text}");
    assert!(text.contains("who reads Events") && text.contains("AUDIT_LOG"), "{text}");
}

#[test]
fn lists_of_events_are_saved_only_if_they_start_a_mirror_and_surely_only_while_events_are_written() {
    let outcome = |lists, writes| forecast(10, &polled_events(lists, writes)).label_only;
    assert_eq!(outcome(9, 125).saving.high, 0.0, "too few for a mirror");
    let quiet = outcome(100, 0);
    assert!(quiet.saving.low < 0.0 && quiet.saving.high > 0.9, "{quiet:?}");
    assert_eq!((quiet.verdict, quiet.costs_more), (Verdict::CannotTell, false));
    assert!(outcome(100, 25).saving.low < 0.5 && outcome(100, 125).saving.low > 0.8);
}

#[test]
fn lists_of_a_namespace_with_few_events_are_not_saved_but_the_apiservers_cache_is_named() {
    let with_events = |events: u32| {
        forecast(13, &polled_events(5_000, 125).replace("5000e4", &(5_000 * events).to_string()))
    };
    let small = with_events(200);
    assert_eq!((small.all_moved.saving.high, small.all_moved.verdict), (0.0, Verdict::DoesNotPay));
    assert!(small.warnings.concat().contains("--watch-cache-sizes=events#100"), "{:?}", small.warnings);
    let mixed = with_events(201).all_moved;
    assert!(mixed.saving.low < 0.01 && mixed.saving.high > 0.7, "nearly all may be small: {mixed:?}");
}

#[test]
fn many_lists_of_small_namespaces_hide_no_large_one_from_the_high_end() {
    // 100 lists of 10,000 Events, and 9,900 of none.
    let lists = polled_events(10_000, 125).replace("10000e4", "100e4");
    let mixed =
        forecast_with("apiserver_storage_objects{resource=\"events\"} 10000\n", 16, &lists).label_only;
    assert!(mixed.saving.high > 0.6 && mixed.saving.low <= 0.0, "{mixed:?}");
}

#[test]
fn one_apiservers_cache_of_events_hides_no_scans_of_another() {
    let cached = "apiserver_watch_cache_events_received_total{resource=\"events\"} 125\n";
    let both = |pages: [String; 2]| pages.iter().flat_map(|page| scrape(page)).collect::<Vec<_>>();
    let before = both([page(1_000, 100, 10, ""), page(2_000, 100, 10, "")]);
    let after = both([page(1_000, 125, 23, &polled_events(100, 125)), page(2_000, 125, 11, cached)]);
    let forecast = Forecast::new(&Interval::between(&before, &after, MINUTE).unwrap(), &round_weights());
    assert!(forecast.all_moved.saving.high > 0.9, "{forecast:?}");
}

#[test]
fn events_in_the_watch_cache_are_neither_read_from_etcd_nor_saved() {
    let labelled = polled_events(100, 125)
        .replace("total{resource=\"events\"}", "total{resource=\"events\",storage=\"watchcache\"}");
    let watched = r#"apiserver_watch_cache_events_received_total{resource="events"} 125
apiserver_storage_events_received_total{resource="events"} 125
apiserver_longrunning_requests{resource="events",verb="WATCH"} 200
apiserver_storage_objects{resource="events"} 10000
"#;
    for samples in [labelled.as_str(), watched] {
        let forecast = forecast(2, samples);
        assert_eq!(share_of(&forecast, "reads of Events from etcd"), 0.0, "{samples}");
        assert_eq!(forecast.all_moved.verdict, Verdict::DoesNotPay, "{samples}");
        assert!(forecast.warnings.concat().contains("watch cache serves Events"), "{:?}", forecast.warnings);
    }
}

#[test]
fn watches_of_events_cost_their_start_and_each_new_event() {
    let watches = r#"apiserver_longrunning_requests{resource="events",verb="WATCH"} 200
apiserver_resource_objects{resource="events"} 2000
apiserver_storage_objects{resource="events"} 2000
apiserver_storage_objects{resource="namespaces"} 4
"#;
    let written = r#"apiserver_request_total{resource="events",verb="POST"} 400
apiserver_storage_events_received_total{resource="events"} 80000
"#;
    let time = |samples: &str| {
        let before = scrape(&page(1_000, 100, 10, ""));
        let after = scrape(&page(1_000, 125, 20, samples));
        EventReads::new(&Interval::between(&before, &after, MINUTE).unwrap(), &round_weights().apiserver)
            .time()
    };
    assert_eq!(time(watches), 200.0 * 500.0 * 20.0);
    assert_eq!(time(written), 80_000.0 * 50.0);
    let forecast = forecast(7, &format!("{watches}{written}"));
    assert_eq!(forecast.kubelets_direct.verdict, Verdict::Pays);
    assert_eq!(forecast.next_step.guide, "docs/guides/job-runners.md");
}

/// Lists of pods that the watch cache has served, and the number of all pods.
fn listed_pods(lists: u32, consistent: u32, objects: u32, pods: u32) -> String {
    format!(
        "apiserver_request_total{{resource=\"pods\",scope=\"namespace\",verb=\"LIST\"}} {lists}\n\
         apiserver_storage_list_total{{resource=\"pods\",storage=\"watchcache\"}} {lists}\n\
         apiserver_watch_cache_consistent_read_total{{resource=\"pods\"}} {consistent}\n\
         apiserver_storage_list_returned_objects_total{{resource=\"pods\"}} {objects}\n\
         apiserver_resource_objects{{resource=\"pods\"}} {pods}\n"
    )
}

#[test]
fn only_the_lists_count_as_served_that_cannot_be_small_and_consistent() {
    let served = |samples: String| {
        let interval =
            Interval::between(&scrape(&page(1, 1, 1, "")), &scrape(&page(1, 2, 2, &samples)), MINUTE);
        let Lists { requests, objects } = DividedLists::new("pods", &interval.unwrap()).served;
        [requests, objects]
    };
    assert_eq!(served(listed_pods(100, 100, 15_000, 150)), [0.0, 0.0]);
    assert_eq!(served(listed_pods(100, 0, 15_000, 150)), [100.0, 15_000.0], "resourceVersion=0");
    assert_eq!(served(listed_pods(100, 100, 30_000, 300)), [100.0, 30_000.0]);
    assert_eq!(served(listed_pods(100, 100, 30_000, 0)), [100.0, 30_000.0], "an outdated number of pods");
    assert_eq!(served(listed_pods(100, 100, 30_000, 5_200)), [2.0, 10_400.0], "98 may have 200 pods");
    assert_eq!(
        served(listed_pods(1_100, 100, 16_000, 150)),
        [1_000.0, 1_000.0],
        "the others may have one pod"
    );
    assert_eq!(served(listed_pods(1, 0, 5_000, 5_000)), [0.0, 0.0], "a lone list");
    assert_eq!(served(without(&listed_pods(100, 0, 15_000, 150), "apiserver_watch_cache")), [0.0, 0.0]);
}

#[test]
fn polled_small_lists_get_no_verdict_but_a_pointer_to_the_audit_log() {
    let small = forecast(2, &listed_pods(500, 500, 75_000, 150));
    assert_eq!([small.all_moved.verdict, small.kubelets_direct.verdict], [Verdict::CannotTell; 2]);
    assert_eq!(ends(&small.all_moved), [-0.02, 0.8]);
    let text = text::render(&small);
    assert!(
        text.contains("metrics cannot tell") && text.contains("Next step: run weir advise on an audit log"),
        "{text}"
    );

    let large = forecast(2, &listed_pods(500, 500, 500_000, 1_000));
    assert_eq!(large.kubelets_direct.verdict, Verdict::Pays);
    assert_eq!(large.next_step.action, "route the workloads that read pods");
}

#[test]
fn the_watches_of_kubelets_make_no_list_theirs() {
    let renewals = r#"apiserver_request_total{resource="runtimeclasses",verb="WATCH"} 5
apiserver_request_total{resource="pods",verb="WATCH"} 5
"#;
    let samples = listed_pods(500, 0, 500_000, 1_000) + renewals;
    assert_eq!(forecast(6, &samples).kubelets_direct.verdict, Verdict::Pays);
}

#[test]
fn heartbeats_cost_more_than_they_save() {
    let samples = r#"apiserver_request_total{resource="leases",verb="PUT"} 250
apiserver_watch_events_total{resource="leases"} 5000
"#;
    let forecast = forecast(1, samples);
    assert_eq!(ends(&forecast.all_moved), [-0.033, 0.0]);
    assert_eq!((forecast.all_moved.verdict, forecast.all_moved.costs_more), (Verdict::DoesNotPay, true));
    let text = text::render(&forecast);
    assert!(text.contains("-3%") && text.contains("costs more than it saves"), "{text}");
    assert!(
        text.contains("would cost more CPU time") && text.contains("A quiet minute says nothing"),
        "{text}"
    );
}

#[test]
fn the_checks_of_many_forwarders_can_outweigh_a_saving() {
    let outcome = forecast_with(&open_watches("runtimeclasses", 1_001), 8, SLICES).all_moved;
    // 2,000 forwarders send 3,333 checks, which take 3.33 s beside 2.25 s of other work.
    assert_eq!((outcome.weir_cores, outcome.verdict, outcome.costs_more), (0.223, Verdict::MovesLoad, true));
}

#[test]
fn deliveries_to_the_control_plane_are_not_saved() {
    let samples = r#"apiserver_watch_events_total{resource="pods"} 300000
apiserver_watch_cache_events_received_total{resource="pods"} 100000
"#;
    assert_eq!(forecast(20, samples).all_moved.saving.high, 0.0);
}

#[test]
fn a_restart_of_kubelets_pays_only_if_they_move() {
    let samples = r#"apiserver_longrunning_requests{resource="runtimeclasses",verb="WATCH"} 100
apiserver_longrunning_requests{resource="services",verb="WATCH"} 100
apiserver_init_events_total{resource="services"} 400000
apiserver_watch_events_total{resource="services"} 400100
apiserver_watch_list_duration_seconds_count{resource="services"} 100
"#;
    let forecast = forecast(10, samples);
    assert_eq!(share_of(&forecast, "lists and initial events"), 0.97);
    assert_eq!(forecast.all_moved.verdict, Verdict::Pays);
    assert_eq!(forecast.kubelets_direct.verdict, Verdict::DoesNotPay);
    assert_eq!(forecast.next_step.guide, "docs/guides/kubelets.md");
}

#[test]
fn the_cost_of_reviews_does_not_point_to_the_kubelets() {
    let forecast = forecast(5, &listed_pods(10_000, 0, 10_000, 1_000));
    assert_eq!(forecast.all_moved.saving.high, forecast.kubelets_direct.saving.high);
    assert_ne!(forecast.all_moved.verdict, Verdict::DoesNotPay, "{forecast:?}");
    assert_eq!(forecast.kubelets_direct.verdict, Verdict::DoesNotPay);
    assert_eq!(forecast.next_step.action, "route the workloads that read pods");
}

#[test]
fn a_watch_counts_when_it_opens() {
    let watches = |uptime, ended: u32, open: u32| {
        let labels = r#"{resource="pods",verb="WATCH"}"#;
        let samples = format!(
            "apiserver_request_total{labels} {ended}\napiserver_longrunning_requests{labels} {open}\n"
        );
        scrape(&page(1_000, uptime, uptime, &samples))
    };
    let interval = Interval::between(&watches(10, 5, 20), &watches(40, 15, 13), MINUTE).unwrap();
    assert_eq!(interval.counts.get("pods", Counter::Watches), 3.0);
    assert_eq!((interval.seconds, interval.has_own_clock), (30.0, true));
}

#[test]
fn the_labels_of_older_releases_name_the_same_resources() {
    let samples = r#"apiserver_watch_events_total{group="discovery.k8s.io",kind="EndpointSlice",version="v1"} 1
apiserver_init_events_total{resource="endpointslices.discovery.k8s.io"} 2
apiserver_cache_list_returned_objects_total{resource_prefix="/services/specs"} 3
apiserver_cache_list_returned_objects_total{resource_prefix="/a.test/services"} 4
apiserver_cache_list_returned_objects_total{resource_prefix="/deployments"} 5
apiserver_watch_events_total{group="events.k8s.io",kind="Event"} 6
apiserver_request_total{group="events.k8s.io",resource="events",verb="WATCH"} 1
"#;
    let after = scrape(&page(1, 2, 2, samples));
    let counts = Interval::between(&scrape(&page(1, 1, 1, "")), &after, MINUTE).unwrap().counts;
    assert_eq!(counts.get("services.a.test", Counter::ListedFromCache), 4.0);
    assert_eq!(counts.get("deployments.apps", Counter::ListedFromCache), 5.0);
    assert_eq!(counts.get("events", Counter::Events), 6.0);
    assert_eq!(counts.get("endpointslices.discovery.k8s.io", Counter::Events), 1.0);
    assert_eq!(counts.get("endpointslices.discovery.k8s.io", Counter::InitialEvents), 2.0);
    assert_eq!(counts.get("services", Counter::ListedFromCache), 3.0);
}

#[test]
fn a_custom_resource_keeps_its_name_and_group() {
    for (label, plural, expected) in [
        ("kind=\"Gateway\"", "gateways", "gateways"),
        ("kind=\"Policy\"", "policies", "policies"),
        ("kind=\"Index\"", "indices", "indices"),
        ("kind=\"Person\"", "people", "Person"),
        ("kind=\"Service\"", "services", "services"),
        ("resource=\"services\"", "services", "services"),
        ("resource=\"events\"", "events", "events"),
        ("resource=\"secrets\"", "secrets", "secrets"),
    ] {
        let samples = format!(
            "apiserver_watch_events_total{{group=\"a.test\",{label}}} 100000\n\
             apiserver_longrunning_requests{{group=\"a.test\",resource=\"{plural}\",verb=\"WATCH\"}} 1\n\
             apiserver_request_total{{group=\"a.test\",resource=\"gatewayclasses\",verb=\"GET\"}} 1\n\
             apiserver_request_total{{group=\"b.test\",resource=\"persons\",verb=\"GET\"}} 1\n"
        );
        let forecast = forecast(10, &samples);
        assert_eq!(forecast.next_step.action, format!("route the workloads that read {expected}.a.test"));
        let row = &serde_json::to_value(&forecast).unwrap()["cpu"][0];
        assert_eq!([&row["resource"], &row["group"]], [expected, "a.test"]);
    }
}

#[test]
fn a_change_counts_once_although_the_cache_dispatches_a_notification_too() {
    let dispatched = "apiserver_watch_cache_events_dispatched_total{resource=\"endpointslices\"} 2000\n";
    let after = scrape(&page(1, 2, 2, &format!("{SLICES}{dispatched}")));
    let counts = Interval::between(&scrape(&page(1, 1, 1, "")), &after, MINUTE).unwrap().counts;
    assert_eq!(counts.get("endpointslices.discovery.k8s.io", Counter::Changes), 1_000.0);
}

#[test]
fn scrapes_must_be_of_one_process_and_in_order() {
    let before = scrape(&page(1_000, 100, 10, ""));
    for (after, error) in [
        (page(1_110, 5, 2, ""), IntervalError::Restarted),
        (page(1_050, 110, 20, ""), IntervalError::DifferentApiservers),
        (page(900, 260, 20, ""), IntervalError::DifferentApiservers),
        (page(1_000, 40, 5, ""), IntervalError::Swapped),
        (page(1_000, 100, 10, ""), IntervalError::Same),
    ] {
        assert_eq!(Interval::between(&before, &scrape(&after), MINUTE).unwrap_err(), error);
    }
}

#[test]
fn a_step_of_the_clock_makes_no_other_process() {
    let started = |at: &str, uptime| scrape(&page(7_777, uptime, uptime, "").replace("7777", at));
    let before = started("1700000000.37", 100);
    for (at, is_same) in
        [("1700000001.37", true), ("1699999999.37", true), ("1700000001.38", false), ("1700000009.37", false)]
    {
        assert_eq!(Interval::between(&before, &started(at, 160), MINUTE).is_ok(), is_same, "{at}");
    }
}

#[test]
fn apiservers_that_started_a_second_apart_are_not_mixed_up() {
    let both = |pages: [String; 2]| pages.iter().flat_map(|page| scrape(page)).collect::<Vec<_>>();
    let before = both([page(1_000, 100, 10, ""), page(1_001, 99, 500, "")]);
    let after = both([page(1_001, 159, 503, ""), page(1_000, 160, 14, "")]);
    let interval = Interval::between(&before, &after, MINUTE).unwrap();
    assert_eq!((interval.apiservers, interval.cpu_seconds), (2, 7.0));
}

/// A page as Prometheus' `/federate` has it.
fn exported(instance: &str, job: &str, milliseconds: u64, page: &str) -> String {
    let target = format!("instance=\"{instance}\",job=\"{job}\"");
    let samples = page.lines().filter(|line| !line.starts_with('#'));
    let labelled = |line: &str| match line.split_once('{') {
        Some((name, rest)) => format!("{name}{{{target},{rest} {milliseconds}\n"),
        None => format!("{} {milliseconds}\n", line.replacen(' ', &format!("{{{target}}} "), 1)),
    };
    samples.map(labelled).collect()
}

#[test]
fn an_export_is_added_up_by_instance() {
    let export = |first: String, second: String| {
        let kubelet = "process_cpu_seconds_total 9\nprocess_start_time_seconds 5\nkubelet_running_pods 1\n";
        let targets = [
            ("a", "api", &*first),
            ("a", "copy", &*first),
            ("a", "kubelet", kubelet),
            ("b", "api", &*second),
        ];
        scrape(&targets.map(|(instance, job, page)| exported(instance, job, 0, page)).concat())
    };
    // Both have the same start. One has 40 s between its scrapes, and the other 80 s.
    let before = export(page(1_000, 100, 10, ""), page(1_000, 100, 900, ""));
    let twice = SLICES.replace("103000", "206000").replace(" 1000", " 2000");
    let after = export(page(1_000, 140, 30, SLICES), page(1_000, 180, 908, &twice));
    let interval = Interval::between(&before, &after, MINUTE).unwrap();
    assert_eq!((interval.apiservers, interval.seconds, interval.cpu_seconds), (2, 60.0, 30.0 + 6.0));
    let count = |counter| interval.counts.get("endpointslices.discovery.k8s.io", counter);
    assert_eq!([count(Counter::Events), count(Counter::Changes)], [309_000.0, 1_500.0]);
    assert!(interval.warnings.is_empty(), "{:?}", interval.warnings);
    let text = text::render(&Forecast::new(&interval, &round_weights()));
    assert!(
        text.starts_with("2 apiservers were measured. Together they used 0.60 cores over 60 s."),
        "{text}"
    );
}

#[test]
fn a_process_that_is_scraped_at_two_ports_counts_once() {
    let export = |uptime, cpu_seconds| {
        let targets = [
            ("10.0.0.1:10250", 1_000),
            ("10.0.0.1:443", 700),
            ("10.0.0.1:6443", 1_000),
            ("[fd00::2]:10250", 1_000),
            ("[fd00::2]:6443", 1_000),
        ];
        let pages = targets
            .map(|(instance, start)| exported(instance, "k3s", 0, &page(start, uptime, cpu_seconds, "")));
        scrape(&pages.concat())
    };
    let interval = Interval::between(&export(100, 10), &export(160, 16), MINUTE).unwrap();
    assert_eq!((interval.apiservers, interval.cpu_seconds), (3, 18.0));
}

#[test]
fn an_export_without_the_clock_of_flow_control_has_its_timestamps() {
    let export = |milliseconds, cpu_seconds| {
        let page = without(&page(1, 1, cpu_seconds, ""), "apiserver_flowcontrol");
        scrape(&exported("a", "api", milliseconds, &page))
    };
    let interval = Interval::between(&export(5_000, 1), &export(35_000, 2), MINUTE).unwrap();
    assert_eq!((interval.seconds, interval.has_own_clock), (30.0, true));
}

#[test]
fn apiservers_that_no_label_tells_apart_are_refused() {
    let joined = page(1_000, 100, 10, "") + &page(2_000, 100, 10, "");
    assert!(matches!(export::read(joined.as_bytes()), Err(ScrapeError::SeveralProcesses)));
}

#[test]
fn the_other_apiservers_give_an_answer_if_one_is_not_seen_twice() {
    let all = |pages: &[String]| pages.iter().flat_map(|page| scrape(page)).collect::<Vec<_>>();
    let before = all(&[page(1_000, 100, 10, ""), page(900, 200, 10, "")]);
    let first = page(1_000, 160, 16, "");
    for (after, warning) in [
        (vec![first.clone(), page(1_130, 30, 5, "")], "restarted in the interval, and are left out: 1."),
        (vec![first.clone()], "only once, and are left out: 1."),
        (vec![first.clone(), page(900, 200, 10, "")], "only once, and are left out: 1."),
        (vec![first.clone(), page(800, 360, 50, "")], "only once, and are left out: 2."),
    ] {
        let interval = Interval::between(&before, &all(&after), MINUTE).unwrap();
        assert_eq!((interval.apiservers, interval.cpu_seconds), (1, 6.0));
        assert!(
            matches!(&interval.warnings[..], [only] if only.contains(warning)),
            "{:?}",
            interval.warnings
        );
    }
}

#[test]
fn apiservers_with_few_of_the_kubelets_cause_a_warning() {
    let warnings = |watches: u32| {
        let samples = format!(
            "apiserver_storage_objects{{resource=\"nodes\"}} 300\n\
             apiserver_longrunning_requests{{resource=\"runtimeclasses\",verb=\"WATCH\"}} {watches}\n"
        );
        forecast(1, &samples).warnings.concat()
    };
    assert!(warnings(101).contains("only 100 of 300 nodes"), "{}", warnings(101));
    assert!(!warnings(290).contains("nodes"), "{}", warnings(290));
}

#[test]
fn a_process_with_further_components_causes_a_warning() {
    for sample in
        ["kubernetes_build_info{git_version=\"v1.37.1+k3s1\",minor=\"37\"} 1\n", "kubelet_running_pods 9\n"]
    {
        assert!(forecast(1, sample).warnings[0].contains("as in k3s"), "{sample}");
    }
}

#[test]
fn optional_metrics_may_be_missing() {
    let reduced = |page: &str| scrape(&without(&without(page, "apiserver_flowcontrol"), "apiserver_init"));
    let interval =
        Interval::between(&reduced(&page(1, 1, 1, "")), &reduced(&page(1, 2, 2, "")), MINUTE).unwrap();
    assert_eq!((interval.seconds, interval.has_own_clock), (60.0, false));
    assert!(interval.warnings[0].contains("apiserver_init_events_total"), "{:?}", interval.warnings);
}

#[test]
fn an_apiserver_that_has_sent_no_initial_event_causes_no_warning() {
    let warnings = |disabled: u32| {
        let page = page(1, 1, 1, &format!("disabled_metrics_total {disabled}\n"));
        scrape(&without(&page, "apiserver_init"))[0].warnings().len()
    };
    assert_eq!((warnings(0), warnings(1)), (0, 1));
}

#[test]
fn a_scrape_may_be_compressed_and_come_from_windows() {
    let page = page(1_000, 100, 10, SLICES);
    let expected = scrape(&page);
    assert_eq!((expected[0].cpu_seconds, expected[0].minor_release), (10.0, Some(37)));
    assert_eq!(expected[0].counts.get("endpointslices.discovery.k8s.io", Counter::Writes), 1_000.0);
    for form in windows_forms(&page) {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
        encoder.write_all(&form).unwrap();
        let compressed = encoder.finish().unwrap();
        for saved in [&form, &compressed] {
            assert_eq!(format!("{:?}", export::read(&saved[..]).unwrap()), format!("{expected:?}"));
        }
        assert!(matches!(export::read(&compressed[..compressed.len() / 2]), Err(ScrapeError::Read(_))));
    }
}

#[test]
fn an_endless_input_ends_at_the_limit() {
    assert!(matches!(export::read_text(std::io::repeat(b'a'), 3 << 20), Err(ScrapeError::TooLarge)));
}

#[test]
fn every_release_gets_the_nearest_measured_weights() {
    for (release, measured) in [(None, 37), (Some(31), 37), (Some(37), 37), (Some(38), 38)] {
        let weights = Weights::nearest_to(release);
        assert_eq!(weights.minor_release, measured);
        assert!(weights.apiserver.idle_second > 0.0 && weights.apiserver.delivery.at(1_024.0) > 0.0);
    }
}
