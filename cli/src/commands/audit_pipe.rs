//! `weir audit-pipe`: copies the audit events of another weir from a named pipe to standard output. In the chart it gives
//! them the log of a container of their own, since weir's image has no other program.
//!
//! Between two pipes, as in a container, [`io::copy`] moves the bytes inside the kernel. So this process holds no event
//! that it could lose when it is killed. The writer keeps the pipe and its content until the next reader comes.

use std::fs::{File, create_dir_all};
use std::io::{self, Write};
use std::os::unix::fs::FileTypeExt;
use std::path::{Path, PathBuf};

use clap::Args;
use tokio::net::unix::pipe::{OpenOptions, Receiver};
use weir_daemon::Signals;

use crate::error::CliError;

const EXAMPLES: &str = "\
Examples:
  # Print the audit events of a weir that is started next, with --audit-log-path audit.pipe.
  weir audit-pipe audit.pipe";

/// Arguments of `weir audit-pipe`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct AuditPipeArguments {
    /// Named pipe to read, which is created with its directory if it is missing. After a signal, the copy goes on until
    /// the writer has closed it.
    #[arg(value_name = "PIPE")]
    pipe: PathBuf,
    /// Exit once the pipe exists.
    #[arg(long)]
    create_only: bool,
}

/// Runs until a signal. It blocks its thread while the pipe has a writer, so no other task may share the runtime.
pub(crate) async fn audit_pipe(arguments: &AuditPipeArguments) -> Result<(), CliError> {
    let path = &arguments.pipe;
    let unusable = |error| CliError::usage(&path.display().to_string(), error);
    create(path).map_err(unusable)?;
    if arguments.create_only {
        return Ok(());
    }
    let signals = Signals::install().map_err(|error| CliError::failed("install signal handlers", error))?;
    let pipe = OpenOptions::new().open_receiver(path).map_err(unusable)?;
    copy(pipe, path, signals).await.map_err(|error| CliError::failed("copy audit events", error))
}

/// Copies the events of one writer after another. A signal takes effect between two writers.
async fn copy(mut pipe: Receiver, path: &Path, mut signals: Signals) -> io::Result<()> {
    let mut output = io::stdout();
    let mut is_first = true;
    loop {
        let is_last = tokio::select! {
            biased;
            readable = pipe.readable() => readable.map(|()| false)?,
            _ = signals.next() => true,
        };
        if !is_first && !is_last {
            // The previous writer may have been killed within a line.
            output.write_all(b"\n")?;
        }
        let mut events = File::from(pipe.into_blocking_fd()?);
        // Without the lock, the bytes would pass through a buffer of this process.
        io::copy(&mut events, &mut output.lock())?;
        output.flush()?;
        if is_last {
            return Ok(());
        }
        // Only a new descriptor waits for the next writer. The old one is still open, so the pipe always has a reader.
        pipe = OpenOptions::new().open_receiver(path)?;
        is_first = false;
    }
}

/// Creates the pipe and its directory unless they exist. Only its owner may read or write the pipe.
fn create(path: &Path) -> io::Result<()> {
    if let Some(directory) = path.parent() {
        create_dir_all(directory)?;
    }
    let created = make_fifo(path);
    match path.metadata() {
        Ok(metadata) if metadata.file_type().is_fifo() => Ok(()),
        Ok(_) => Err(io::Error::other("exists and is not a named pipe; remove it, or choose another path")),
        Err(error) => created.and(Err(error)),
    }
}

#[cfg(target_os = "linux")]
fn make_fifo(path: &Path) -> io::Result<()> {
    use rustix::fs::{CWD, Mode, mkfifoat};

    Ok(mkfifoat(CWD, path, Mode::RUSR | Mode::WUSR)?)
}

#[cfg(not(target_os = "linux"))]
fn make_fifo(_: &Path) -> io::Result<()> {
    Err(io::Error::other("weir creates a named pipe only on Linux; create it with mkfifo"))
}
