//! Sets up logging to stderr, as text or JSON lines. Stdout is reserved for command output.
//!
//! The log passes through a [`LineQueue`], so a reader that pauses or leaves costs log lines and nothing else.
//!
//! The `error` level is only for conditions that an operator must act on.

use std::io::{self, IsTerminal};
use std::sync::OnceLock;
use std::{env, fmt};

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::counter::ConstCounter;
use tracing::dispatcher::SetGlobalDefaultError;
use tracing::{Event, Subscriber};
use tracing_subscriber::field::RecordFields;
use tracing_subscriber::fmt::FmtContext;
use tracing_subscriber::fmt::format::{DefaultFields, FormatEvent, FormatFields, Writer};
use tracing_subscriber::registry::LookupSpan;
use tracing_subscriber::{EnvFilter, filter::ParseError};

use crate::{LineQueue, escape};

/// The environment variable that holds the log filter, for example `info,weir_proxy=debug`.
pub(crate) const FILTER_VARIABLE: &str = "WEIR_LOG";

/// The target of the access log's lines. A flag of its own turns them on, so the filter lets them through at
/// any level.
pub const ACCESS_LOG_TARGET: &str = "weir::access";

const DEFAULT_FILTER: &str = "info";

/// Further lines are dropped. The access log has this many when 8,000 watches end at once. The empty queue takes 256 KiB.
const MAX_QUEUED_LINES: usize = 8_192;

static QUEUE: OnceLock<LineQueue> = OnceLock::new();

/// The format of log lines.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LogFormat {
    /// Human-readable text.
    #[default]
    Text,
    /// One JSON object per line.
    Json,
}

/// An error setting up logging.
#[derive(Debug, thiserror::Error)]
pub enum TelemetryError {
    /// The filter is invalid.
    #[error("invalid log filter {filter:?}")]
    Filter {
        /// The filter as given.
        filter: String,
        /// The parse error.
        #[source]
        source: ParseError,
    },
    /// A global subscriber is already installed.
    #[error("logging is already initialized")]
    Again(#[source] SetGlobalDefaultError),
}

/// Installs the global subscriber. The filter is `filter`, or else [`FILTER_VARIABLE`], or else `info`.
pub fn start(format: LogFormat, filter: Option<&str>) -> Result<(), TelemetryError> {
    let filter = parse(&select_filter(filter, from_environment()))?;
    let access_log = format!("{ACCESS_LOG_TARGET}=info").parse().expect("the directive is constant");
    let queue = QUEUE.get_or_init(|| LineQueue::start("log", MAX_QUEUED_LINES, io::stderr()));
    let logs = tracing_subscriber::fmt()
        .with_env_filter(filter.add_directive(access_log))
        .with_writer(move || queue)
        .with_ansi(io::stderr().is_terminal());
    // Install only the subscriber, without the `log` bridge: the dependencies' `log` records are not needed.
    let started = match format {
        LogFormat::Text => tracing::subscriber::set_global_default(logs.fmt_fields(EscapedFields).finish()),
        LogFormat::Json => tracing::subscriber::set_global_default(
            logs.json().flatten_event(true).map_event_format(EscapedJson).finish(),
        ),
    };
    started.map_err(TelemetryError::Again)
}

/// The queue before stderr, once logging has started. A process must flush it before it exits.
pub fn queue() -> Option<&'static LineQueue> {
    QUEUE.get()
}

/// The metric of dropped lines.
#[derive(Debug)]
pub(crate) struct LogMetrics;

impl Collector for LogMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let dropped = ConstCounter::new(queue().map_or(0, LineQueue::dropped_lines));
        let help = "Log lines that were dropped because stderr was read too slowly, or could not be written";
        dropped.encode(encoder.encode_descriptor("log_dropped_lines", help, None, dropped.metric_type())?)
    }
}

/// tracing escapes a message, but writes a field that is logged with `%` as it is.
struct EscapedFields;

impl<'writer> FormatFields<'writer> for EscapedFields {
    fn format_fields<R: RecordFields>(&self, mut writer: Writer<'writer>, fields: R) -> fmt::Result {
        let mut text = String::new();
        DefaultFields::new().format_fields(Writer::new(&mut text), fields)?;
        writer.write_str(&escape::line(&text))
    }
}

/// JSON escapes only the control characters below the space.
struct EscapedJson<F>(F);

impl<S, N, F> FormatEvent<S, N> for EscapedJson<F>
where
    S: Subscriber + for<'span> LookupSpan<'span>,
    N: for<'writer> FormatFields<'writer> + 'static,
    F: FormatEvent<S, N>,
{
    fn format_event(
        &self,
        context: &FmtContext<'_, S, N>,
        mut writer: Writer<'_>,
        event: &Event<'_>,
    ) -> fmt::Result {
        let mut text = String::new();
        self.0.format_event(context, Writer::new(&mut text), event)?;
        writer.write_str(&escape::json(text))
    }
}

fn select_filter(argument: Option<&str>, environment: Option<String>) -> String {
    argument.map(str::to_owned).or(environment).unwrap_or_else(|| DEFAULT_FILTER.to_owned())
}

#[expect(clippy::disallowed_methods, reason = "the one place where the log filter is configured")]
fn from_environment() -> Option<String> {
    env::var(FILTER_VARIABLE).ok().filter(|filter| !filter.is_empty())
}

fn parse(filter: &str) -> Result<EnvFilter, TelemetryError> {
    EnvFilter::builder()
        .parse(filter)
        .map_err(|source| TelemetryError::Filter { filter: filter.to_owned(), source })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn filter_precedence_is_argument_then_environment_then_default() {
        assert_eq!(select_filter(Some("debug"), Some("warn".into())), "debug");
        assert_eq!(select_filter(None, Some("warn".into())), "warn");
        assert_eq!(select_filter(None, None), DEFAULT_FILTER);
    }

    #[test]
    fn parses_filters_and_names_an_invalid_one() {
        assert_eq!(parse("info,weir_proxy=debug").unwrap().to_string(), "weir_proxy=debug,info");
        let error = parse("weir=loud").unwrap_err();
        assert_eq!(error.to_string(), "invalid log filter \"weir=loud\"");
    }

    #[test]
    fn a_field_can_neither_drive_the_terminal_nor_forge_a_line() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let logs = tracing_subscriber::fmt().with_ansi(false).with_writer(file.reopen().unwrap());
        tracing::subscriber::with_default(logs.fmt_fields(EscapedFields).finish(), || {
            tracing::error!(name = %"\x1b[2J\nforged", "failed");
        });
        let log = std::fs::read_to_string(file.path()).unwrap();
        assert!(log.ends_with("failed name=\\u{1b}[2J\\nforged\n"), "{log:?}");
    }

    #[test]
    fn a_json_field_keeps_its_value_but_cannot_drive_the_terminal() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let logs = tracing_subscriber::fmt().with_writer(file.reopen().unwrap()).json();
        tracing::subscriber::with_default(logs.map_event_format(EscapedJson).finish(), || {
            tracing::error!(name = %"\u{9b}2J\u{202e}", "failed");
        });
        let log = std::fs::read_to_string(file.path()).unwrap();
        assert!(log.contains(r#""name":"\u009b2J\u202e""#), "{log:?}");
    }

    #[test]
    fn logging_can_start_only_once() {
        start(LogFormat::Json, Some("off")).unwrap();
        let again = start(LogFormat::Text, Some("off")).unwrap_err();
        assert_eq!(again.to_string(), "logging is already initialized");
    }
}
