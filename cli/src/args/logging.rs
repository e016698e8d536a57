//! Options of the process's log.

use clap::{Args, ValueEnum};
use weir_daemon::telemetry::{self, LogFormat};

use super::heading;
use crate::error::CliError;

const LEVELS: [&str; 6] = ["off", "error", "warn", "info", "debug", "trace"];

/// The level and format of the log.
#[derive(Debug, Args)]
pub(crate) struct LoggingArguments {
    /// Lowest level to log: error, warn, info, debug or trace. Modules can have their own, as in
    /// info,weir_proxy=debug. Defaults to $WEIR_LOG, or else info.
    #[arg(long, value_name = "LEVEL", value_parser = parse_filter, help_heading = heading::LOGGING)]
    log_level: Option<String>,
    /// Format of the log on stderr.
    #[arg(long, value_name = "FORMAT", default_value = "text", ignore_case = true)]
    #[arg(help_heading = heading::LOGGING)]
    log_format: Format,
    /// Write logs as JSON, like --log-format json.
    #[arg(long, help_heading = heading::LOGGING)]
    log_json: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Format {
    Text,
    Json,
}

impl LoggingArguments {
    /// Starts logging.
    pub(crate) fn start(&self) -> Result<(), CliError> {
        let format = if self.is_json() { LogFormat::Json } else { LogFormat::Text };
        let origin = if self.log_level.is_some() { "--log-level" } else { "logging" };
        telemetry::start(format, self.log_level.as_deref()).map_err(|error| CliError::usage(origin, error))
    }

    /// The arguments that make a child process log alike.
    pub(crate) fn child_arguments(&self) -> Vec<String> {
        let level = self.log_level.iter().map(|filter| format!("--log-level={filter}"));
        level.chain(self.is_json().then(|| "--log-format=json".to_owned())).collect()
    }

    fn is_json(&self) -> bool {
        self.log_json || self.log_format == Format::Json
    }
}

/// Checks the levels of a filter. tracing would take a misspelled level for a module, and log nothing.
fn parse_filter(text: &str) -> Result<String, String> {
    let parse_directive = |directive: &str| {
        let (module, level) = directive.split_at(directive.rfind('=').map_or(0, |equals| equals + 1));
        match level.to_ascii_lowercase().as_str() {
            "warning" => Ok(format!("{module}warn")),
            level if LEVELS.contains(&level) => Ok(format!("{module}{level}")),
            _ => Err(format!("{level:?} is not a level; use error, warn, info, debug or trace")),
        }
    };
    let directives: Result<Vec<_>, _> = text.split(',').map(str::trim).map(parse_directive).collect();
    Ok(directives?.join(","))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_filter_has_only_known_levels() {
        assert_eq!(parse_filter("DEBUG").unwrap(), "debug");
        assert_eq!(parse_filter("Warning, weir_proxy::auth=trace").unwrap(), "warn,weir_proxy::auth=trace");
        for (filter, level) in
            [("verbose", "verbose"), ("info,weir_proxy=loud", "loud"), ("4", "4"), ("", "")]
        {
            let error = parse_filter(filter).unwrap_err();
            assert!(error.starts_with(&format!("{level:?} is not a level; use error,")), "{error}");
        }
    }
}
