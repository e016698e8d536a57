//! Child processes of a measurement (load clients or weir processes), controlled by a line protocol on stdin
//! and stdout. A child exits when its stdin closes, so it never outlives the measurement.

use std::io::{BufRead as _, BufReader, Write as _};
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};

use anyhow::{Context as _, Result, bail};
use tokio::task::spawn_blocking;

use weir_bench::harness::server::ServerFixture;

/// The parent's handle on a child process.
pub(crate) struct Worker {
    child: Child,
    input: Option<ChildStdin>,
    output: Option<BufReader<ChildStdout>>,
}

impl Worker {
    /// Starts this program in another role, as a client of weir.
    pub(crate) fn spawn_client(role: &str, server: &ServerFixture, arguments: &[String]) -> Result<Self> {
        let mut all = vec![server.address.to_string(), server.ca_file.display().to_string()];
        all.extend_from_slice(arguments);
        Self::spawn(role, &all)
    }

    /// Starts this program in another role.
    pub(crate) fn spawn(role: &str, arguments: &[String]) -> Result<Self> {
        let mut command = Command::new(crate::this_program()?);
        command.arg(role).args(arguments).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = command.spawn().with_context(|| format!("start {role}"))?;
        let input = child.stdin.take();
        let output = child.stdout.take().map(BufReader::new);
        Ok(Self { child, input, output })
    }

    /// Reads the child's next line, which must start with `command`, and returns the remainder.
    pub(crate) async fn read_response(&mut self, command: &'static str) -> Result<String> {
        let mut output = self.output.take().context("the child's stdout is closed")?;
        let (line, output) = spawn_blocking(move || {
            let mut line = String::new();
            output.read_line(&mut line).map(|_| (line, output))
        })
        .await??;
        self.output = Some(output);
        match line.trim().strip_prefix(command) {
            Some(rest) => Ok(rest.trim().to_owned()),
            None => bail!("expected {command:?} from the child, got {line:?}"),
        }
    }

    /// Sends a command to the child.
    pub(crate) fn send(&mut self, command: &str) -> Result<()> {
        let input = self.input.as_mut().context("the child's stdin is closed")?;
        Ok(writeln!(input, "{command}")?)
    }

    /// Sends a command and parses the numbers in the child's response.
    pub(crate) async fn query(&mut self, command: &'static str) -> Result<Vec<u64>> {
        self.send(command)?;
        let response = self.read_response(command).await?;
        Ok(response.split_whitespace().map(str::parse).collect::<Result<_, _>>()?)
    }

    /// Closes the child's stdin and waits for it to exit.
    pub(crate) async fn end(mut self) -> Result<()> {
        drop(self.input.take());
        let status = spawn_blocking(move || self.child.wait()).await??;
        if status.success() { Ok(()) } else { bail!("the child exited with {status}") }
    }
}

/// Prints a line to the parent.
pub(crate) fn print_line(line: &str) -> Result<()> {
    let mut out = std::io::stdout().lock();
    writeln!(out, "{line}")?;
    Ok(out.flush()?)
}

/// Waits for `command` from the parent.
pub(crate) async fn expect_command(command: &'static str) -> Result<()> {
    let line = next_command().await?.unwrap_or_default();
    if line == command { Ok(()) } else { bail!("expected the command {command:?}, got {line:?}") }
}

/// The parent's next command; `None` once stdin is closed.
pub(crate) async fn next_command() -> Result<Option<String>> {
    let mut line = String::new();
    let line = spawn_blocking(move || std::io::stdin().read_line(&mut line).map(|_| line)).await??;
    Ok(line.ends_with('\n').then(|| line.trim().to_owned()))
}

/// Waits until the parent closes stdin.
pub(crate) async fn wait_for_eof() -> Result<()> {
    spawn_blocking(|| std::io::copy(&mut std::io::stdin(), &mut std::io::sink())).await??;
    Ok(())
}
