//! Tests of `weir advise`: its inputs, outputs and exit codes. The forecast is tested beside its code.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::thread;

use assert_cmd::Command;
use serde_json::{Value, json};

use crate::dev::LIMIT;

/// Runs `weir advise` where it finds no kubeconfig. Returns the exit code, stdout and stderr.
fn advise(arguments: &[&str], stdin: &str) -> (Option<i32>, String, String) {
    let mut command = Command::cargo_bin("weir").unwrap();
    command.arg("advise").args(arguments).env_clear().env("HOME", "/nonexistent");
    let output = command.write_stdin(stdin).timeout(LIMIT).output().unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    (output.status.code(), text(output.stdout), text(output.stderr))
}

#[test]
fn files_and_standard_input_make_one_report() {
    let watch = json!({
        "stage": "ResponseStarted", "verb": "watch", "requestURI": "/api/v1/pods?watch=true",
        "user": {"username": "system:serviceaccount:shop:reader"},
    });
    let path = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("advise-{}.log", std::process::id()));
    fs::write(&path, format!("{watch}\n")).unwrap();
    let stdin = format!("{watch}\ndamaged\n");
    let (code, report, log) = advise(&["-o", "json", path.to_str().unwrap(), "-"], &stdin);
    fs::remove_file(&path).unwrap();
    assert_eq!((code, log.as_str()), (Some(0), ""));
    let report: Value = serde_json::from_str(&report).unwrap();
    assert_eq!(report["served"], 2);
    assert_eq!(report["firstUnreadable"], "line 2 of standard input");

    let (_, text, _) = advise(&[], &stdin);
    assert!(text.contains("kubectl label namespace shop weir.dev/route=preferred"), "{text}");
}

#[test]
fn a_missing_file_or_another_format_is_a_usage_error() {
    for (argument, stdin, cause) in [
        ("/nonexistent/audit.log", "", "No such file"),
        ("-", "time,verb\n", "found no audit event; expected JSON"),
        ("-", &scrape(1_000, 10, 0), "use --metrics BEFORE AFTER"),
    ] {
        let (code, report, log) = advise(&[argument], stdin);
        assert_eq!((code, report.as_str()), (Some(2), ""));
        assert!(log.contains(cause), "{log}");
    }
}

/// The smallest scrape of an apiserver.
fn scrape(started_at: u32, cpu_seconds: u32, events: u32) -> String {
    format!(
        "apiserver_request_total 1\napiserver_longrunning_requests 1\n\
         apiserver_watch_events_total{{resource=\"endpointslices\"}} {events}\n\
         process_cpu_seconds_total {cpu_seconds}\nprocess_start_time_seconds {started_at}\n"
    )
}

/// Runs `weir advise -o json --metrics` on two files with this content. `test` makes their names unique.
fn advise_from_scrapes(test: &str, before: &str, after: &str) -> (Option<i32>, String, String) {
    let folder = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("advise-{test}-{}", std::process::id()));
    fs::create_dir_all(&folder).unwrap();
    let paths = [folder.join("before"), folder.join("after")];
    fs::write(&paths[0], before).unwrap();
    fs::write(&paths[1], after).unwrap();
    let result =
        advise(&["-o", "json", "--metrics", paths[0].to_str().unwrap(), paths[1].to_str().unwrap()], "");
    fs::remove_dir_all(&folder).unwrap();
    result
}

#[test]
fn two_scrapes_make_a_forecast_even_if_one_has_100_mb() {
    let comments = format!("# {}\n", "a".repeat(9_997)).repeat(10_000);
    let after = comments + &scrape(1_000, 500, 10_000_000);
    let (code, report, log) = advise_from_scrapes("large", &scrape(1_000, 10, 0), &after);
    assert_eq!((code, log.as_str()), (Some(0), ""));
    let report: Value = serde_json::from_str(&report).unwrap();
    assert!(report["saving"]["high"].as_f64().unwrap() > 0.9, "{report}");
    assert_eq!(report["nextStep"]["action"], "move kube-proxy");
    assert!(report["warnings"].to_string().contains("50 s is assumed"), "{report}");
}

#[test]
fn an_idle_apiserver_is_forecast_a_loss_in_every_setup() {
    let (code, report, log) = advise_from_scrapes("idle", &scrape(1_000, 10, 0), &scrape(1_000, 11, 0));
    assert_eq!((code, log.as_str()), (Some(0), ""));
    let report: Value = serde_json::from_str(&report).unwrap();
    for setup in [&report, &report["kubeletsDirect"], &report["labelOnly"]] {
        assert!(setup["saving"]["low"].as_f64().unwrap() < 0.0, "{report}");
        assert!(setup["weirCores"].as_f64().unwrap() <= setup["weirCoresHigh"].as_f64().unwrap(), "{report}");
        assert_eq!(setup["saving"]["high"], 0.0);
        assert_eq!([&setup["verdict"], &setup["costsMore"]], [&json!("doesNotPay"), &json!(true)]);
    }
}

#[test]
fn unusable_scrapes_are_usage_errors_that_name_the_cause() {
    let before = scrape(1_000, 10, 0);
    for (after, cause) in [
        (scrape(900, 20, 0), "two different apiservers"),
        (scrape(2_000, 1, 0), "has restarted"),
        (scrape(1_000, 5, 0), "swapped"),
        (before.clone(), "the same"),
        (scrape(1_000, 20, 0).replace("watch_events", "other"), "apiserver_watch_events_total is missing"),
        (
            r#"{"kind":"Status","reason":"Forbidden","code":403}"#.to_owned(),
            "as a user who may get that path",
        ),
        ("<html></html>\n".to_owned(), "after: it is not a scrape"),
        (String::new(), "after: it is not a scrape"),
    ] {
        let (code, report, log) = advise_from_scrapes("unusable", &before, &after);
        assert_eq!((code, report.as_str()), (Some(2), ""), "{cause}");
        assert!(log.contains(cause), "{log}");
    }
}

/// Runs `weir advise --from-cluster` before a balancer that closes each connection after one response. `respond`
/// gets the number of a scrape, and returns its text, or `None` for 503. Returns the forecast and the number of scrapes.
fn advise_behind_balancer(respond: fn(u32) -> Option<String>) -> (Value, u32) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    let balancer = thread::spawn(move || {
        let mut scrapes = 0;
        for mut stream in listener.incoming().map(Result::unwrap) {
            let lines = BufReader::new(&stream).lines().map_while(Result::ok);
            let head = lines.take_while(|line| !line.is_empty()).collect::<String>();
            if head == "stop" {
                break;
            }
            assert!(head.starts_with("GET /metrics "), "{head}");
            let (status, body) = respond(scrapes).map_or((503, String::new()), |body| (200, body));
            scrapes += 1;
            let length = body.len();
            write!(
                stream,
                "HTTP/1.1 {status} \r\nConnection: close\r\nContent-Length: {length}\r\n\r\n{body}"
            )
            .unwrap();
        }
        scrapes
    });
    let kubeconfig = tempfile::NamedTempFile::new().unwrap();
    let config = json!({
        "current-context": "c", "contexts": [{"name": "c", "context": {"cluster": "c"}}],
        "clusters": [{"name": "c", "cluster": {"server": format!("http://{address}")}}],
    });
    fs::write(&kubeconfig, config.to_string()).unwrap();
    let path = kubeconfig.path().to_str().unwrap();
    let (code, report, log) =
        advise(&["-o", "json", "--from-cluster", "--duration", "1s", "--kubeconfig", path], "");
    assert_eq!(code, Some(0), "{log}");
    TcpStream::connect(address).unwrap().write_all(b"stop\r\n\r\n").unwrap();
    (serde_json::from_str(&report).unwrap(), balancer.join().unwrap())
}

#[test]
fn all_apiservers_behind_a_balancer_are_added_up() {
    let (report, scrapes) =
        advise_behind_balancer(|number| Some(scrape(1_000 + number % 3 * 100, number, 0)));
    assert_eq!((&report["apiservers"], scrapes), (&json!(3), 16 + 3));
    assert!(!report["warnings"].to_string().contains("left out"), "{report}");
}

#[test]
fn the_restart_of_one_apiserver_leaves_the_forecast_of_the_other() {
    let (report, scrapes) = advise_behind_balancer(|number| match (number % 2, number) {
        (0, _) => Some(scrape(1_000, number, 0)),
        (_, ..12) => Some(scrape(1_100, number, 0)),
        (_, 12..20) => None,
        _ => Some(scrape(9_000, number, 0)),
    });
    assert_eq!((&report["apiservers"], scrapes), (&json!(1), 12 + 16));
    assert!(report["warnings"].to_string().contains("restarted in the interval"), "{report}");
}

#[test]
fn the_flags_of_different_sources_do_not_mix() {
    for (arguments, cause) in [
        (&["--from-cluster", "audit.log"][..], "cannot be used with"),
        (&["--from-cluster", "--metrics", "a", "b"][..], "cannot be used with"),
        (&["--from-cluster", "--duration", "0s"][..], "at least 1s"),
        (&["--kubeconfig", "config"][..], "need --from-cluster"),
        (&["--metrics", "/nonexistent/a", "/nonexistent/b"][..], "No such file"),
    ] {
        let (code, _, log) = advise(arguments, "");
        assert_eq!(code, Some(2), "{log}");
        assert!(log.contains(cause), "{log}");
    }
}
