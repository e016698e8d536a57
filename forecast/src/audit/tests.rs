//! Tests of `weir advise` from the bytes of a log to its report.

use std::fs;
use std::io::Write;

use flate2::Compression;
use flate2::write::GzEncoder;
use serde_json::{Value, json};

use super::clients::{Accounts, MAX_ACCOUNTS};
use super::event::Event;
use super::report::Report;
use super::tally::{MAX_ROWS, Tally};
use super::{files, input, text};
use crate::saved_text::windows_forms;

const SHOP: &str = "system:serviceaccount:shop:reader";
const PODS: &str = "/api/v1/pods";
const JOB_EVENTS: &str = "/api/v1/namespaces/jobs/events";

fn event(user: &str, verb: &str, uri: &str) -> Value {
    json!({
        "kind": "Event", "stage": "ResponseComplete", "requestURI": uri, "verb": verb,
        "user": {"username": user}, "responseStatus": {"code": 200},
    })
}

fn watch(user: &str, path: &str) -> Value {
    event(user, "watch", &format!("{path}?watch=true"))
}

fn with(mut event: Value, key: &str, value: Value) -> Value {
    event[key] = value;
    event
}

fn read(log: &[u8]) -> Report {
    let mut tally = Tally::default();
    let line = input::read(log, &mut tally).unwrap();
    Report::new(&tally, line.map(|line| line.to_string()))
}

fn report_of(events: &[Value]) -> Report {
    let lines: Vec<String> = events.iter().map(Value::to_string).collect();
    read(lines.join("\n").as_bytes())
}

fn gzip(text: &(impl AsRef<[u8]> + ?Sized)) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(text.as_ref()).unwrap();
    encoder.finish().unwrap()
}

#[test]
fn every_form_of_a_log_gives_the_same_report() {
    let one = watch(SHOP, PODS);
    let line = one.to_string();
    let list = json!({"kind": "EventList", "metadata": {}, "items": [one, one]});
    let subscription = json!({"logEvents": [{"id": "1", "message": line}]});
    let azure = json!({"category": "kube-audit", "properties": {"log": line}});
    let row = json!({"RequestUri": one["requestURI"], "Verb": "watch", "User": one["user"]});
    let queried = with(row.clone(), "User", json!(one["user"].to_string()));
    let long = with(one.clone(), "responseObject", json!("x".repeat(1 << 20)));
    let expected = text::render(&report_of(&[one.clone(), one.clone()]));
    assert!(expected.contains("Reads of objects: 2.") && expected.contains(SHOP), "{expected}");
    let forms = [
        format!("{one:#}\n{one:#}\n"),
        list.to_string(),
        format!("{long}\n{line}\n"),
        json!({"items": [long, one]}).to_string(),
        format!("2026-01-05T10:00:00.000Z {line}\n").repeat(2),
        format!("{:#}", json!({"events": [{"message": line}, {"message": line}], "nextToken": "t"})),
        format!("{subscription}{subscription}"),
        format!("{azure}\n{azure}\n"),
        json!({"records": [azure, azure]}).to_string(),
        format!("{:#}", json!([row, queried])),
    ];
    for (index, form) in forms.iter().enumerate() {
        assert_eq!(text::render(&read(form.as_bytes())), expected, "form {index}");
    }
    let saved = [format!("{line}\n\n{line}\n"), format!("{list:#}")];
    for (index, form) in saved.iter().flat_map(|log| windows_forms(log)).enumerate() {
        assert_eq!(text::render(&read(&form)), expected, "Windows form {index}");
        assert_eq!(text::render(&read(&gzip(&form))), expected, "compressed Windows form {index}");
    }
    for form in windows_forms(&format!("{:#}\n", serde_json::from_str::<Value>(&line).unwrap())) {
        assert_eq!(text::render(&read(&form.repeat(2))), expected, "concatenated files");
    }
    let members = gzip(&format!("{line}\n")).repeat(2);
    assert_eq!(text::render(&read(&members)), expected);
}

#[test]
fn an_event_counts_once_behind_any_prefix_and_in_any_envelope() {
    let one = watch(SHOP, PODS);
    let line = one.to_string();
    let prefixes = ["cp1", "[pod/api/log]", "{}", r#"10:00 {job="audit", a="b"}"#, "Jan 5 cp1 api[7]:"];
    let envelopes = [
        json!({"data": {"result": [{"stream": {}, "values": [["17", line]]}], "stats": {"rate": 0.5}}}),
        json!({"results": [[{"field": "@ptr", "value": "x"}, {"field": "@message", "value": line}]]}),
        json!({"timed_out": false, "hits": {"hits": [{"_source": one, "sort": [-1, 2]}]}}),
        json!({"result": {"_raw": format!("cp1 {line}"), "user": "root", "tags": ["a"]}}),
        json!({"message": json!({"log": line}).to_string()}),
        json!({"audit": one, "event": {"original": line}}),
        json!({"_source": one, "fields": {"message": [line]}}),
        json!({"labels": {"verb": "get", "requestURI": PODS}, "line": line}),
        with(one.clone(), "log", json!(line)),
        with(one.clone(), "requestObject", json!({"items": [one, one]})),
    ];
    let expected = text::render(&read(line.as_bytes()));
    let wrapped = envelopes.iter().flat_map(|value| [format!("{value}"), format!("{value:#}")]);
    for form in wrapped.chain(prefixes.map(|prefix| format!("{prefix} {line}"))) {
        assert_eq!(text::render(&read(form.as_bytes())), expected, "{form}");
    }
    assert_eq!(read(br#"{"events": [], "nextToken": "t"}"#).unreadable, 0);
}

#[test]
fn a_folder_is_read_without_its_copies_and_other_files() {
    let directory = tempfile::tempdir().unwrap();
    let folder = directory.path();
    let first = with(watch(SHOP, PODS), "auditID", json!("a"));
    let same_id = with(first.clone(), "requestReceivedTimestamp", json!("2026-01-05T10:00:00Z"));
    let paths = [folder.to_owned(), folder.join("audit.log")];
    fs::create_dir_all(folder.join("old")).unwrap();
    assert!(files::report(&[folder.join("old")]).is_err());
    fs::write(folder.join("notes"), "text").unwrap();
    assert!(files::report(&paths[..1]).is_err());
    fs::write(&paths[1], format!("{first}\n{same_id}\n{}", watch(SHOP, PODS))).unwrap();
    fs::write(folder.join("old/audit.gz"), gzip(&format!("{first}\ndamaged"))).unwrap();
    let report = files::report(&paths).unwrap();
    assert_eq!((report.events, report.total.reads, report.unreadable), (3, 3, 1));
    assert!(report.warnings.last().unwrap().starts_with("Skipped files: 1."));
}

#[test]
fn entries_of_gke_are_forecast() {
    let entry = |method: &str, resource: &str, code: u8| {
        json!({"protoPayload": {
            "serviceName": "k8s.io", "methodName": method, "resourceName": resource, "status": {"code": code},
            "authenticationInfo": {"principalEmail": SHOP},
        }})
    };
    let sites = entry("com.example.v1.sites.watch", "example.com/v1/sites", 0);
    let log = json!([
        with(sites.clone(), "operation", json!({"id": "a", "first": true})),
        with(sites, "operation", json!({"id": "a", "last": true})),
        entry("io.k8s.core.v1.pods.watch", "core/v1/namespaces/shop/pods/a", 0),
        entry("io.k8s.core.v1.pods.list", "core/v1/namespaces/shop/pods", 0),
        entry("io.k8s.core.v1.pods.list", "core/v1/pods", 7),
        entry("io.k8s.core.v1.pods.get", "core/v1/namespaces/shop/pods/a", 0),
        entry("io.k8s.core.v1.pods.log.get", "core/v1/namespaces/shop/pods/a/log", 0),
        entry("io.k8s.get", "apis/apps/v1", 0),
        {"protoPayload": {"serviceName": "storage.googleapis.com", "methodName": "storage.objects.list"}},
    ]);
    let report = read(format!("{log:#}").as_bytes());
    assert_eq!((report.events, report.unreadable, report.route[0].counts.served), (8, 1, 3));
    assert_eq!(json!(report.passed), json!({"freshness": 1, "no permit": 1}));
    assert!(report.values.on_demand.extra_resources.contains("sites.example.com"));
    assert!(report.warnings.last().unwrap().starts_with("GKE"));
}

#[test]
fn a_damaged_line_is_counted_and_costs_only_itself() {
    let one = watch(SHOP, PODS);
    let pretty = format!("{one:#}");
    let long = "x".repeat(3 << 20);
    let log = format!("{pretty}\n{{\"auditID\":\"1\",\"user\":{{\n{one}\n{long}\n{one}\n{{}}\n[{one},null]");
    let report = read(log.as_bytes());
    assert_eq!((report.total.reads, report.unreadable), (4, 4));
    assert_eq!(report.first_unreadable, Some((pretty.lines().count() + 1).to_string()));
}

#[test]
fn a_gzip_file_that_is_cut_off_counts_up_to_the_cut() {
    let member = gzip(&format!("{}\n", watch(SHOP, PODS)).repeat(100));
    let report = read(&[&member, &member[..30]].concat());
    assert_eq!((report.total.reads, report.unreadable), (100, 1));
    assert_eq!(report.first_unreadable.as_deref(), Some("101"));
}

#[test]
fn another_format_is_refused_with_the_accepted_one() {
    let error = |log: &[u8]| input::read(log, &mut Tally::default()).unwrap_err().to_string();
    let others: [&[u8]; 7] = [
        b"PK\x03\x04",
        b"\xff\xfe{\0}\0",
        b"2017-03-21T03:57:09Z AUDIT: id=\"c9\" method=\"GET\"",
        br#"[{"protoPayload": {}}]"#,
        br#"{"kind": "PodList", "items": [{}]}"#,
        b"apiVersion: audit.k8s.io/v1\nkind: Policy\n",
        &gzip("timestamp,message\n"),
    ];
    for log in others {
        assert!(error(log).starts_with("found no audit event; expected JSON"), "{log:?}");
    }
    assert_eq!(error(&gzip(&watch(SHOP, PODS).to_string())[..30]), "cannot read it");
}

#[test]
fn a_request_counts_once_whichever_stages_are_logged() {
    for stages in [
        "RequestReceived ResponseStarted ResponseComplete",
        "ResponseComplete ResponseStarted",
        "ResponseStarted",
        "RequestReceived Panic",
    ] {
        let events: Vec<Value> =
            stages.split(' ').map(|stage| with(watch(SHOP, PODS), "stage", json!(stage))).collect();
        assert_eq!(report_of(&events).total.reads, 1, "{stages}");
    }
}

#[test]
fn a_read_is_passed_for_the_reason_that_weir_would_give() {
    let get = |query: &str| event(SHOP, "get", &format!("/api/v1/namespaces/shop/pods/a{query}"));
    let failed = |request: Value, code: u16| with(request, "responseStatus", json!({"code": code}));
    for (request, expected) in [
        (get("?resourceVersion=0"), None),
        (event(SHOP, "list", PODS), None),
        (event(SHOP, "list", "/api/v1/pods?limit=500"), None),
        (event(SHOP, "list", "/api/v1/pods?limit=1"), Some("freshness")),
        (event(SHOP, "list", "/api/v1/pods?labelSelector=app%3Dcart"), Some("freshness")),
        (event(SHOP, "list", "/api/v1/namespaces/shop/pods"), Some("freshness")),
        (event(SHOP, "list", "/api/v1/namespaces/shop/pods?resourceVersion=0"), None),
        (event(SHOP, "list", "/api/v1/pods?fieldSelector=spec.nodeName%3Da"), Some("freshness")),
        (event("system:node:a", "list", "/api/v1/namespaces/shop/pods"), Some("freshness")),
        (get(""), Some("freshness")),
        (get("?resourceVersion=0&laterFilter=x"), Some("options")),
        (failed(get("?resourceVersion=0"), 404), Some("not found here")),
        (failed(watch(SHOP, PODS), 101), None),
        (failed(watch(SHOP, PODS), 403), Some("no permit")),
        (failed(watch(SHOP, PODS), 400), Some("options")),
        (with(watch(SHOP, PODS), "impersonatedUser", json!({"username": "a"})), Some("no permit")),
        (event(SHOP, "list", "/api/v1/services"), Some("lone request")),
        (watch(SHOP, "/api/v1/events"), Some("lone request")),
        (event(SHOP, "get", &format!("{JOB_EVENTS}/a?resourceVersion=0")), Some("not mirrored")),
        (watch(SHOP, "/api/v1/secrets"), Some("not mirrored")),
        (event(SHOP, "list", "/apis/metrics.k8s.io/v1beta1/pods"), Some("not mirrored")),
    ] {
        let report = report_of(&[watch(SHOP, PODS), request.clone()]);
        assert_eq!(report.passed.keys().next().copied(), expected, "{request}");
        assert_eq!(report.total.served, 1 + u64::from(expected.is_none()), "{request}");
    }
}

#[test]
fn a_fleet_is_many_clients_of_one_user_within_a_short_time() {
    let served = |pause_seconds: i64, client: fn(i64) -> Value| {
        let list = |number: i64| {
            let mut list = event(SHOP, "list", &format!("{PODS}?fieldSelector=spec.nodeName%3Dn{number}"));
            let received = jiff::Timestamp::from_second(number * pause_seconds).unwrap();
            list["requestReceivedTimestamp"] = json!(received.to_string());
            list.as_object_mut().unwrap().extend(client(number).as_object().unwrap().clone());
            list
        };
        // The order of the lines is not that of the requests.
        let events: Vec<Value> = (0..100).rev().map(list).collect();
        report_of(&events).total.served
    };
    let by_address: fn(i64) -> Value = |number| json!({"sourceIPs": [format!("10.0.0.{number}")]});
    assert_eq!(served(0, by_address), 69, "the first 31 members are no fleet yet");
    assert_eq!(served(2, by_address), 0, "a rollout of one pod at a time");
    assert_eq!(served(0, |number| json!({"user": {"username": SHOP, "extra": {"pod": [number]}}})), 69);
    assert_eq!(served(0, |number| json!({"user": {"username": format!("system:node:{number}")}})), 69);
    assert_eq!(served(0, |number| json!({"user": {"username": format!("user-{number}")}})), 0);
    assert_eq!(served(0, |_| json!({})), 0, "one client that lists the pods of each node");
}

/// The event with its number as its ID, and a time that many pauses after 1970.
fn numbered(event: Value, number: i64, pause_seconds: i64) -> Value {
    let received = jiff::Timestamp::from_second(number * pause_seconds).unwrap();
    let event = with(event, "auditID", json!(number.to_string()));
    with(event, "requestReceivedTimestamp", json!(received.to_string()))
}

/// The number of these requests that mirrors would serve. The order of the lines is not that of the requests.
fn served(count: i64, pause_seconds: i64, request: impl Fn(i64) -> Value) -> u64 {
    let events: Vec<Value> =
        (0..count).rev().map(|number| numbered(request(number), number, pause_seconds)).collect();
    report_of(&events).total.served
}

#[test]
fn rare_lists_and_a_backup_start_no_mirror() {
    let whole = |_| event(SHOP, "list", PODS);
    assert_eq!([served(5, 60, whole), served(5, 61, whole)], [5, 0]);
    let in_namespace = |number| event(SHOP, "list", &format!("/api/v1/namespaces/n{number}/pods"));
    let mut backup: Vec<Value> = (0..20).map(|number| numbered(in_namespace(number), number, 1)).collect();
    backup.push(event(SHOP, "get", "/api/v1/namespaces/shop/pods/a?resourceVersion=0"));
    assert_eq!(report_of(&backup).total.served, 0);
    backup.push(numbered(in_namespace(0), 20, 1));
    assert_eq!(report_of(&backup).total.served, 1, "a second round is a poller's");
}

#[test]
fn lists_without_a_time_start_no_mirror_and_cause_a_warning() {
    let list = event(SHOP, "list", PODS);
    let is_warned = |report: &Report| report.warnings.iter().any(|line| line.contains("may lack a mirror"));
    let report = report_of(&[list.clone(), list.clone()]);
    assert_eq!((report.total.served, is_warned(&report)), (0, true));
    let report = report_of(&[list, watch(SHOP, PODS)]);
    assert_eq!((report.total.served, is_warned(&report)), (2, false));
}

#[test]
fn each_api_group_of_events_needs_sustained_demand() {
    let query = "?resourceVersion=7&resourceVersionMatch=NotOlderThan";
    let not_older = |_| event(SHOP, "list", &format!("{JOB_EVENTS}{query}"));
    assert_eq!([served(20, 6, not_older), served(20, 7, not_older), served(9, 1, not_older)], [20, 0, 0]);
    let either_group =
        |number: i64| watch(SHOP, if number % 2 == 0 { JOB_EVENTS } else { "/apis/events.k8s.io/v1/events" });
    assert_eq!([served(10, 1, either_group), served(20, 1, either_group)], [0, 20]);
}

/// A request that is received so many milliseconds after the first minute of 1970, and takes 50 ms.
fn at(millis: i64, event: Value) -> Value {
    let time = |millis: i64| json!(jiff::Timestamp::from_millisecond(60_000 + millis).unwrap().to_string());
    with(with(event, "requestReceivedTimestamp", time(millis)), "stageTimestamp", time(millis + 50))
}

/// The number of 100 lists of Events that mirrors would serve, if the log also has `others`.
fn served_event_lists(pause_millis: i64, list: impl Fn(i64) -> Value, others: &[Value]) -> u64 {
    let lists = (0..100).map(|number| at(number * pause_millis, list(number)));
    report_of(&lists.chain(others.iter().cloned()).collect::<Vec<_>>()).event_reads.served
}

/// Creations at one moment. In a log of so many seconds, they stand for a namespace with over 10,000 Events.
fn burst_of_events(millis: i64, seconds: i64) -> Vec<Value> {
    vec![at(millis, event("kubelet", "create", JOB_EVENTS)); 3 * seconds as usize]
}

/// Like [`served_event_lists`], in a large namespace whose last Event was written 10 s before the first list.
fn served_while_quiet(pause_millis: i64, list: impl Fn(i64) -> Value) -> u64 {
    served_event_lists(pause_millis, list, &burst_of_events(-10_000, 10 + pause_millis / 10))
}

fn list_of_job_events(_: i64) -> Value {
    event(SHOP, "list", &format!("{JOB_EVENTS}?fieldSelector=involvedObject.name%3Da"))
}

#[test]
fn lists_of_events_in_a_row_are_passed_through_but_those_that_share_their_waits_are_served() {
    assert_eq!(served_while_quiet(60, list_of_job_events), 4, "kubectl describe pods");
    assert_eq!(served_while_quiet(40, list_of_job_events), 98, "each overlaps the next");
    let of_two_pods =
        |number: i64| with(list_of_job_events(number), "sourceIPs", json!([(number % 2).to_string()]));
    assert_eq!(served_while_quiet(60, of_two_pods), 98);
    assert_eq!(served_while_quiet(1_000, of_two_pods), 4, "each wait ends before the next list");
}

#[test]
fn a_poller_of_events_is_served_while_writes_end_its_waits_soon() {
    let creations = |path: &str, pause_millis: i64| -> Vec<Value> {
        // The write before a list lets it expect the one that follows.
        let times = (0..100)
            .flat_map(|number| [10, pause_millis - 1_000].map(|millis| number * pause_millis + millis));
        times.map(|millis| at(millis, event("kubelet", "create", path))).collect()
    };
    let writes = creations(JOB_EVENTS, 3_000);
    assert_eq!(
        served_event_lists(3_000, list_of_job_events, &writes),
        98,
        "the first two are no polling yet"
    );
    assert_eq!(served_while_quiet(3_000, list_of_job_events), 0, "nobody shares a comparison");
    assert_eq!(served_while_quiet(1_000, list_of_job_events), 4, "without writes every wait is long");
    assert_eq!(served_event_lists(6_000, list_of_job_events, &creations(JOB_EVENTS, 6_000)), 0, "too slow");
    let of_people = |number| event(&format!("person-{number}"), "list", JOB_EVENTS);
    assert_eq!(served_event_lists(3_000, of_people, &writes), 0);
    let by_name = |_| event(SHOP, "list", &format!("{JOB_EVENTS}?fieldSelector=metadata.name%3Da"));
    assert_eq!(served_event_lists(3_000, by_name, &writes), 0, "one Event is a direct read");

    // The lists span five minutes, in which 17 creations are over 200 an hour.
    let elsewhere = creations("/apis/events.k8s.io/v1/namespaces/shop/events", 3_000);
    let with_own = |count: usize| {
        served_event_lists(3_000, list_of_job_events, &[&elsewhere[..], &writes[..count]].concat())
    };
    assert_eq!([with_own(16), with_own(17)], [0, 98]);
}

#[test]
fn consistent_lists_of_events_are_unknown_unless_the_log_tells_the_size_of_their_namespace() {
    let lists: Vec<Value> = (0..100).map(|number| at(number * 40, list_of_job_events(number))).collect();
    let report_with = |others: &[Value]| json!(report_of(&[&lists, others].concat()));
    let patch = at(100, event("kubelet", "patch", &format!("{JOB_EVENTS}/a")));
    for others in [at(100, event("kubelet", "create", PODS)), patch] {
        let report = report_with(&[others]);
        assert_eq!([&report["served"], &report["unknownReads"]], [0, 100]);
        assert_eq!([&report["direct"], &report["unknown"][0]["user"]], [&json!([]), &json!(SHOP)]);
        assert!(report["warnings"].to_string().contains("over 200 Events"), "{report}");
    }
    let small = report_with(&[at(100, event("kubelet", "create", "/api/v1/namespaces/shop/events"))]);
    assert_eq!([&small["served"], &small["unknownReads"]], [0, 0]);
    assert!(!small["warnings"].to_string().contains("Events"), "{small}");
    let untimed = report_with(&[event("kubelet", "create", JOB_EVENTS)]);
    assert!(untimed["warnings"].to_string().contains("writes of Events that have no time"), "{untimed}");
}

#[test]
fn no_client_is_told_to_stay_direct_for_reads_that_the_log_may_omit() {
    let runner = event(SHOP, "get", "/api/v1/namespaces/shop/pods/a");
    let scheduler = "system:kube-scheduler";
    let mut log = vec![runner, watch(scheduler, PODS), event(scheduler, "list", PODS)];
    let report = report_of(&log);
    let printed = text::render(&report);
    assert!(printed.contains("The log has no request for Events"), "{printed}");
    assert!(matches!(&report.direct[..], [only] if only.user == scheduler), "{printed}");
    assert!(printed.contains("The log cannot tell") && printed.contains(SHOP), "{printed}");

    log.push(at(0, event("kubelet", "create", JOB_EVENTS)));
    let report = report_of(&log);
    assert_eq!((report.direct.len(), report.warnings.len()), (1, 1), "{report:?}");
    assert!(report.warnings[0].starts_with("The log has no read of Events"), "{report:?}");
    log.push(at(1, event(scheduler, "list", JOB_EVENTS)));
    let report = report_of(&log);
    assert_eq!((report.direct.len(), report.warnings.len()), (2, 0), "{report:?}");
    log.truncate(3);
    log[1] = event("alice", "list", JOB_EVENTS);
    assert!(report_of(&log).direct.iter().all(|client| client.user != SHOP), "the log has no watch");
}

#[test]
fn reads_that_every_node_sends_cause_a_warning_if_the_log_lacks_them() {
    let kube_proxy = "system:serviceaccount:kube-system:kube-proxy";
    let kubelet = "system:node:a";
    let slices = "/apis/discovery.k8s.io/v1/endpointslices";
    for (logged, omitted, warning) in [
        (watch(kube_proxy, slices), watch(kube_proxy, "/api/v1/services"), "watches of Services"),
        (watch(kubelet, PODS), event(kubelet, "get", "/api/v1/nodes/a"), "gets of nodes"),
    ] {
        let is_warned = |log: &[Value]| report_of(log).warnings.concat().contains(warning);
        assert!(!is_warned(&[watch(SHOP, PODS)]), "{warning}");
        assert!(!is_warned(&[logged.clone(), omitted]), "{warning}");
        assert!(is_warned(&[logged]), "{warning}");
    }
}

#[test]
fn only_a_not_older_than_read_of_events_is_a_poll() {
    let streaming = "watch=true&sendInitialEvents=true&resourceVersionMatch=NotOlderThan";
    for (verb, query, is_poll) in [
        ("list", "resourceVersion=7&resourceVersionMatch=NotOlderThan&limit=500", true),
        ("list", "resourceVersion=7", true),
        ("watch", &format!("resourceVersion=7&{streaming}"), true),
        ("list", "resourceVersion=7&limit=500", false),
        ("list", "resourceVersion=7&limit=500&fieldSelector=metadata.name%3Da", false),
        ("list", "resourceVersion=7&resourceVersionMatch=Exact", false),
        ("list", "resourceVersion=0&resourceVersionMatch=NotOlderThan", false),
        ("watch", "resourceVersion=7&watch=true", false),
        ("watch", "resourceVersion=0&watch=true", false),
    ] {
        let other = event(SHOP, verb, &format!("{JOB_EVENTS}?{query}"));
        let read = |number| if number % 2 == 0 { other.clone() } else { list_of_job_events(number) };
        assert_eq!(served_while_quiet(1_000, read), 50 + if is_poll { 49 } else { 0 }, "{query}");
    }
}

#[test]
fn a_watch_of_events_without_a_resource_version_is_one_consistent_read() {
    let served_lists = |before_list_millis: &[i64], stages: &[&str]| {
        let mut others = Vec::new();
        for list in 1..100 {
            for received in before_list_millis.iter().map(|before| list * 12_000 - before) {
                let watch = at(received, watch(SHOP, JOB_EVENTS));
                others.extend(stages.iter().map(|stage| with(watch.clone(), "stage", json!(stage))));
                others.push(at(received + 100, event("kubelet", "create", JOB_EVENTS)));
            }
            others.push(at(list * 12_000 + 100, event("kubelet", "create", JOB_EVENTS)));
        }
        served_event_lists(12_000, list_of_job_events, &others) - 99 * before_list_millis.len() as u64
    };
    let both = ["ResponseComplete", "ResponseStarted"];
    for stages in [&both[..], &both[..1], &both[1..]] {
        assert_eq!(served_lists(&[1_000, 500], stages), 99, "each list is the third read: {stages:?}");
        assert_eq!(served_lists(&[500], stages), 0, "each list is the second read: {stages:?}");
    }
}

#[test]
fn a_list_shares_the_wait_of_a_watch_only_before_its_response_starts() {
    let served_lists = |list_after_millis: i64| {
        let pair = |second: i64| {
            let started = at(second * 1_000, watch(SHOP, JOB_EVENTS));
            [
                with(started.clone(), "stageTimestamp", json!("1970-01-01T01:00:00Z")),
                with(started, "stage", json!("ResponseStarted")),
                at(second * 1_000 + list_after_millis, list_of_job_events(0)),
            ]
        };
        let log: Vec<_> = (0..50).flat_map(pair).chain(burst_of_events(-10_000, 60)).collect();
        report_of(&log).event_reads.served - 50
    };
    assert_eq!([served_lists(40), served_lists(60)], [49, 2]);
}

#[test]
fn the_stages_of_a_watch_of_events_are_one_read_of_the_demand() {
    let stages = |number| {
        let watch = numbered(watch(SHOP, JOB_EVENTS), number, 1);
        [with(watch.clone(), "stage", json!("ResponseStarted")), watch]
    };
    let report = report_of(&(0..9).flat_map(stages).collect::<Vec<_>>());
    assert_eq!((report.event_reads.reads, report.event_reads.served), (9, 0));
    assert!(report.next_step.is_none());
}

#[test]
fn the_readers_of_events_are_the_next_step_and_need_no_chart_value() {
    let runner = "system:serviceaccount:ci:runner";
    let mut events = burst_of_events(-60_000, 20);
    events.push(watch(SHOP, PODS));
    for number in 0..20 {
        events.push(numbered(event(runner, "list", JOB_EVENTS), number, 1));
        events.push(numbered(watch("alice", "/apis/events.k8s.io/v1/events"), number, 1));
    }
    let report = report_of(&events);
    let printed = text::render(&report);
    assert!(printed.contains(&format!("run as {runner}; see docs/guides/job-runners.md.")), "{printed}");
    assert!(printed.contains("kubectl label namespace ci "), "{printed}");
    assert_eq!(json!(report.values), json!({"onDemand": {"resources": ["pods"]}}));
}

#[test]
fn a_reader_of_events_outside_the_cluster_is_the_next_step_but_the_control_plane_is_not() {
    let action = |user: &str| {
        let events: Vec<Value> = (0..10).map(|number| numbered(watch(user, JOB_EVENTS), number, 1)).collect();
        report_of(&events).next_step.map(|step| step.action)
    };
    let expected = "if you own the apiservers, start them with --watch-cache-sizes=events#100; otherwise give \
                    weir's address to the clients that read events, which run as airflow\\n";
    assert_eq!(action("airflow\n").as_deref(), Some(expected));
    assert_eq!(action("system:kube-controller-manager"), None);
    assert_eq!(action("system:serviceaccount:argocd:server"), None);
}

#[test]
fn lists_of_events_from_gke_are_concurrent_only_at_the_same_instant() {
    let entry = |second: u8| {
        json!({"timestamp": format!("2026-01-05T10:00:{second}Z"), "protoPayload": {
            "methodName": "io.k8s.core.v1.events.list", "resourceName": "core/v1/namespaces/jobs/events",
            "authenticationInfo": {"principalEmail": SHOP},
        }})
    };
    let at_ten: jiff::Timestamp = "2026-01-05T10:00:00Z".parse().unwrap();
    let burst = burst_of_events(at_ten.as_millisecond() - 60_000, 30);
    let in_a_row = report_of(&(10..30).map(entry).chain(burst.clone()).collect::<Vec<_>>());
    assert_eq!(in_a_row.event_reads.served, 3);
    assert!(
        in_a_row.warnings.iter().any(|line| line.starts_with("GKE") && line.contains("may serve far more"))
    );
    assert_eq!(report_of(&[burst, vec![entry(10); 100]].concat()).event_reads.served, 98);
}

#[test]
fn the_report_ranks_workloads_and_names_their_resources() {
    let heavy = "system:serviceaccount:warehouse:default";
    let report = report_of(&[
        watch(SHOP, PODS),
        watch(heavy, PODS),
        watch(heavy, "/apis/example.com/v1/sites"),
        watch("system:node:a", "/api/v1/secrets"),
        watch("system:node:b", PODS),
        watch("system:kube-scheduler", PODS),
        event("system:serviceaccount:getter:default", "get", "/api/v1/nodes/a"),
        at(0, event("kubelet", "create", JOB_EVENTS)),
    ]);
    let report = serde_json::to_value(report).unwrap();
    assert_eq!(report["route"][0]["user"], heavy);
    assert_eq!(report["route"][1]["advice"], "kubectl label namespace shop weir.dev/route=preferred");
    assert_eq!(report["direct"][0]["user"], "system:kube-scheduler");
    assert_eq!(report["unknown"][0]["user"], "system:serviceaccount:getter:default");
    assert_eq!(
        report["kubelets"],
        json!({"reads": 2, "served": 1, "servedWithPreload": 2, "unknownReads": 0})
    );
    let on_demand = json!({"resources": ["pods"], "extraResources": ["sites.example.com"]});
    assert_eq!(report["values"], json!({"onDemand": on_demand}));
    assert_eq!(report["optionalPreload"], json!(["secrets:protobuf"]));
    assert_eq!(report["warnings"][0], "The log has no list requests. The audit policy may omit them.");
}

#[test]
fn clients_that_weir_depends_on_get_no_command() {
    let advice = |account| Accounts::default().advice(&format!("system:serviceaccount:{account}"));
    let direct = "kube-system:job-controller calico-system:node weir:default infra:prod-weir argocd:server a;b:c \
        a:b;c mesh:istio-cni openshift-sdn:default net:kube-router cd:helm-controller auth:pinniped-concierge";
    for account in direct.split(' ') {
        assert!(advice(account).is_err(), "{account}");
    }
    assert!(advice("influx:default").is_ok());
}

#[test]
fn a_namespace_with_a_direct_client_is_not_labelled() {
    let plugin = "system:serviceaccount:shop:linkerd-cni";
    let received = with(watch(plugin, PODS), "stage", json!("RequestReceived"));
    for neighbor in [watch(plugin, PODS), event(plugin, "create", PODS), received] {
        let advice = &report_of(&[watch(SHOP, PODS), neighbor]).route[0].advice;
        assert!(advice.starts_with('#') && advice.contains("run as reader: linkerd-cni in shop"), "{advice}");
    }
    let mut accounts = Accounts::default();
    assert!(accounts.advice("system:serviceaccount:istio-system:istiod").unwrap().starts_with('#'));
    for number in 0..MAX_ACCOUNTS {
        accounts.add(&format!("system:serviceaccount:weir:{number}"));
    }
    accounts.add(plugin);
    assert!(accounts.advice(SHOP).unwrap().starts_with('#'));
}

#[test]
fn writes_discovery_and_subresources_are_not_reads() {
    let log = "/api/v1/namespaces/shop/pods/a/log";
    let report =
        report_of(&[event(SHOP, "create", PODS), event(SHOP, "get", "/apis"), event(SHOP, "get", log)]);
    let printed = text::render(&report);
    assert!(printed.starts_with("Audit events: 3. Reads of objects: 0.\nThe log has no reads."), "{printed}");
}

#[test]
fn text_from_the_log_is_escaped() {
    let printed = text::render(&report_of(&[watch("a\x1b[2J\n", PODS)]));
    assert!(printed.contains(r"a\u{1b}[2J\n") && !printed.contains('\x1b'), "{printed}");
}

#[test]
fn users_beyond_the_limit_count_in_the_totals() {
    let mut tally = Tally::default();
    let mut request = Event { uri: PODS.to_owned(), verb: "list".to_owned(), ..Event::default() };
    for user in 0..MAX_ROWS + 5 {
        request.user = user.to_string();
        tally.add(&request);
    }
    assert_eq!(tally.rows().count(), MAX_ROWS + 1);
    assert_eq!(tally.rows().map(|(_, reads)| reads).sum::<u64>(), MAX_ROWS as u64 + 5);
}
