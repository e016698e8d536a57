//! Fatal errors: a one-sentence message, and an exit code that distinguishes usage errors from failures.

use std::process::ExitCode;

/// A fatal error.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CliError {
    /// An invalid command line, or an invalid file named on it.
    #[error("{0}")]
    Usage(String),
    /// A runtime failure.
    #[error("{operation}")]
    Failed {
        /// The failed operation.
        operation: &'static str,
        /// The underlying error.
        #[source]
        source: anyhow::Error,
    },
    /// A critical task exited.
    #[error("stopped: {0}")]
    Stopped(String),
    /// A benchmark ran to its end, but requests failed or the planned rate was missed.
    #[error("the results are not valid: {0}")]
    InvalidResults(String),
    /// A benchmark missed these bounds of `--require`.
    #[error("{}", .0.join("; "))]
    Unmet(Vec<String>),
    /// A failure that the command has described in its output.
    #[error("the command failed")]
    Reported,
}

impl CliError {
    /// A usage error with its causes on one line. Further lines, such as a parser's source excerpt, are
    /// dropped.
    pub(crate) fn usage(flag: &str, error: impl Into<anyhow::Error>) -> Self {
        let causes = format!("{:#}", error.into());
        Self::Usage(format!("{flag}: {}", causes.lines().next().unwrap_or_default()))
    }

    /// A failure of `operation`.
    pub(crate) fn failed(operation: &'static str, error: impl Into<anyhow::Error>) -> Self {
        Self::Failed { operation, source: error.into() }
    }

    pub(crate) fn exit_code(&self) -> ExitCode {
        match self {
            Self::Usage(_) => ExitCode::from(2),
            Self::InvalidResults(_) => ExitCode::from(3),
            Self::Unmet(_) => ExitCode::from(4),
            Self::Failed { .. } | Self::Stopped(_) | Self::Reported => ExitCode::FAILURE,
        }
    }
}
