//! `weir top`: prints the most expensive clients of a running weir, with their selectors.

use std::cmp::Reverse;
use std::io::IsTerminal;
use std::time::Duration;

use clap::{Args, ValueEnum};
use terminal_size::{Height, Width, terminal_size};
use weir_daemon::Lifecycle;

use crate::error::CliError;
use crate::installation::ReportArguments;
use crate::output::{self, OutputFormat};
use crate::report::sum;
use crate::report::top::{MAX_CLIENTS, Operation, TopReport, Usage};

const EXAMPLES: &str = "\
Examples:
  # Show the most expensive clients of the weir at 127.0.0.1:9090, or else of the one in the current context's cluster.
  weir top

  # Show the clients for which mirrors send most.
  weir top --sort-by sent

  # Follow the five clients that reach the apiserver most often.
  weir top --sort-by passed --limit 5 --watch
";

const WATCH_INTERVAL: Duration = Duration::from_secs(2);

/// Arguments of `weir top`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct TopArguments {
    #[command(flatten)]
    report: ReportArguments,
    /// Number of clients to show.
    #[arg(long, value_name = "N", default_value_t = 20, value_parser = clap::value_parser!(u8).range(1..=i64::from(MAX_CLIENTS)))]
    limit: u8,
    /// Column by which the 100 most expensive clients are sorted. Cost is response bytes plus 64 KiB for each
    /// request.
    #[arg(long, value_name = "COLUMN", value_enum, default_value_t = Column::Cost)]
    sort_by: Column,
    /// Print again every 2 s, until interrupted.
    #[arg(short, long)]
    watch: bool,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Column {
    Cost,
    Requests,
    Passed,
    Failed,
    Bytes,
    Sent,
    NotScanned,
}

/// Prints the report, once or repeatedly.
pub(crate) async fn top(arguments: &TopArguments) -> Result<(), CliError> {
    let lifecycle = Lifecycle::new();
    let installation = Box::pin(arguments.report.installation(&lifecycle)).await?;
    loop {
        let mut report: TopReport = installation.report().await?;
        sort(&mut report, arguments.sort_by);
        report.clients.truncate(arguments.limit.into());
        let has_reader = match arguments.report.output {
            OutputFormat::Text if arguments.watch => redraw(&render(&report))?,
            OutputFormat::Text => output::print(&render(&report))?,
            OutputFormat::Json => output::print(&output::json(&report))?,
        };
        if !has_reader || !arguments.watch {
            return Ok(());
        }
        tokio::time::sleep(WATCH_INTERVAL).await;
    }
}

fn sort(report: &mut TopReport, column: Column) {
    let key = |usage: Usage| {
        Reverse(match column {
            Column::Cost => usage.cost,
            Column::Requests => usage.requests,
            Column::Passed => usage.passed,
            Column::Failed => usage.failed,
            Column::Bytes => usage.bytes,
            Column::Sent => usage.sent,
            Column::NotScanned => usage.not_scanned,
        })
    };
    report.clients.sort_by_key(|client| key(client.usage));
    for client in &mut report.clients {
        client.operations.sort_by_key(|operation| key(operation.usage));
    }
}

fn render(report: &TopReport) -> String {
    let TopReport { window_seconds, pods, total, clients } = report;
    let window = output::duration(*window_seconds);
    let mut lines = sum::describe(pods);
    if clients.is_empty() {
        lines.push(format!("No client has sent a request in the last {window}."));
        return output::align(&lines);
    }
    let mut is_approximate = false;
    let mut columns = |usage: Usage, max_uncounted_cost: u64| {
        is_approximate |= max_uncounted_cost > 0;
        let share = output::percent(usage.cost, total.cost) + if max_uncounted_cost > 0 { "+" } else { "" };
        let Usage { requests, passed, failed, bytes, sent, not_scanned, .. } = usage;
        format!("{share}\t{requests}\t{passed}\t{failed}\t{}\t{sent}\t{not_scanned}", output::bytes(bytes))
    };
    lines.extend([
        format!("{} requests and {} in the last {window}", total.requests, output::bytes(total.bytes)),
        format!(
            "Mirrors sent {} objects and watch events, and etcd did not have to scan {} Events",
            total.sent, total.not_scanned
        ),
        String::new(),
        "COST\tREQUESTS\tPASSED\tFAILED\tBYTES\tSENT\tNOT SCANNED\tUSER, USER AGENT AND OPERATIONS"
            .to_owned(),
    ]);
    for client in clients {
        let usage = columns(client.usage, client.max_uncounted_cost);
        lines.push(format!("{usage}\t{}  {}", client.user, client.user_agent));
        for operation in &client.operations {
            let usage = columns(operation.usage, operation.max_uncounted_cost);
            lines.push(format!("  {usage}\t  {}", describe(operation)));
        }
    }
    if is_approximate {
        lines.extend([
            String::new(),
            "+ at least this much: weir counts only the most expensive rows".to_owned(),
        ]);
    }
    output::align(&lines)
}

/// An operation in the manner of a kubectl command line.
fn describe(operation: &Operation) -> String {
    let Operation { verb, resource, namespace, label_selector, field_selector, shard_selector, .. } =
        operation;
    let mut text = format!("{verb} {resource}");
    let options = [
        ("-n", namespace),
        ("-l", label_selector),
        ("--field-selector", field_selector),
        ("shardSelector", shard_selector),
    ];
    for (name, value) in options.into_iter().filter(|(_, value)| !value.is_empty()) {
        text += &format!(" {name} {value}");
    }
    text
}

/// In a terminal, replaces the screen with as much of `text` as fits. Elsewhere, appends it.
fn redraw(text: &str) -> Result<bool, CliError> {
    let Some((Width(width), Height(height))) = terminal_size().filter(|_| std::io::stdout().is_terminal())
    else {
        return output::print(&format!("{text}\n"));
    };
    let lines = text.lines().take(usize::from(height).saturating_sub(1));
    let lines = lines.flat_map(|line| line.chars().take(width.into()).chain(['\n']));
    output::print_screen(&lines.collect::<String>())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::top::Client;

    fn report() -> TopReport {
        let lists = Usage { cost: 750, requests: 2, bytes: 3 << 20, sent: 80, ..Usage::default() };
        let gets =
            Usage { cost: 200, requests: 40, passed: 40, failed: 1, bytes: 900, sent: 0, not_scanned: 7 };
        let list = Operation {
            verb: "list".into(),
            resource: "pods".into(),
            namespace: "shop".into(),
            label_selector: "app=web".into(),
            usage: lists,
            ..Operation::default()
        };
        let client = |user: &str, usage, max_uncounted_cost, operations| Client {
            user: user.into(),
            user_agent: "agent/1".into(),
            usage,
            max_uncounted_cost,
            operations,
        };
        TopReport {
            window_seconds: 400,
            pods: Vec::new(),
            total: Usage {
                cost: 1_000,
                requests: 50,
                passed: 45,
                failed: 1,
                bytes: 4 << 20,
                sent: 85,
                not_scanned: 7,
            },
            clients: vec![client("alice", lists, 0, vec![list]), client("bob", gets, 7, Vec::new())],
        }
    }

    #[test]
    fn clients_are_rendered_with_their_operations_and_inexact_rows_are_marked() {
        let expected = "\
50 requests and 4.0 MiB in the last 6m40s
Mirrors sent 85 objects and watch events, and etcd did not have to scan 7 Events

COST     REQUESTS  PASSED  FAILED  BYTES    SENT  NOT SCANNED  USER, USER AGENT AND OPERATIONS
75.0%    2         0       0       3.0 MiB  80    0            alice  agent/1
  75.0%  2         0       0       3.0 MiB  80    0              list pods -n shop -l app=web
20.0%+   40        40      1       900 B    0     7            bob  agent/1

+ at least this much: weir counts only the most expensive rows
";
        assert_eq!(render(&report()), expected);
    }

    #[test]
    fn each_column_sorts_in_descending_order() {
        let mut report = report();
        for (column, first) in [
            (Column::Requests, "bob"),
            (Column::Cost, "alice"),
            (Column::Passed, "bob"),
            (Column::Bytes, "alice"),
            (Column::Failed, "bob"),
            (Column::Sent, "alice"),
            (Column::NotScanned, "bob"),
        ] {
            sort(&mut report, column);
            assert_eq!(report.clients[0].user.as_str(), first, "{column:?}");
        }
    }
}
