//! Shutdown signals, as a value passed to [`crate::Lifecycle::run`] so that tests can inject them.
//!
//! Installing the handlers permanently disables the default action of terminating the process, even after the
//! value is dropped.

use std::{fmt, io};

use tokio::signal::unix::{self, SignalKind};

/// A signal that requests shutdown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Signal {
    /// SIGTERM, sent by a supervisor such as the kubelet.
    Terminate,
    /// SIGINT, sent by a terminal on Ctrl-C.
    Interrupt,
}

/// A stream of shutdown signals.
#[derive(Debug)]
pub struct Signals(Source);

#[derive(Debug)]
enum Source {
    Process {
        terminate: unix::Signal,
        interrupt: unix::Signal,
    },
    #[cfg(test)]
    Scripted(tokio::sync::mpsc::Receiver<Signal>),
}

impl fmt::Display for Signal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Terminate => "SIGTERM",
            Self::Interrupt => "SIGINT",
        })
    }
}

impl Signals {
    /// Installs handlers for SIGTERM and SIGINT.
    pub fn install() -> io::Result<Self> {
        let terminate = unix::signal(SignalKind::terminate())?;
        let interrupt = unix::signal(SignalKind::interrupt())?;
        Ok(Self(Source::Process { terminate, interrupt }))
    }

    #[cfg(test)]
    pub(crate) fn scripted(receiver: tokio::sync::mpsc::Receiver<Signal>) -> Self {
        Self(Source::Scripted(receiver))
    }

    /// Waits for the next signal. Cancel safe.
    pub async fn next(&mut self) -> Signal {
        match &mut self.0 {
            Source::Process { terminate, interrupt } => tokio::select! {
                _ = terminate.recv() => Signal::Terminate,
                _ = interrupt.recv() => Signal::Interrupt,
            },
            #[cfg(test)]
            Source::Scripted(receiver) => match receiver.recv().await {
                Some(signal) => signal,
                None => std::future::pending().await,
            },
        }
    }
}
