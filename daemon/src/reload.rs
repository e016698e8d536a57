//! Reloads certificate files when they change, so that rotation needs no restart. Callers use
//! [`Reloadable::current`] each time and do not keep the result.
//!
//! Changes are detected by content, not by modification time, because the kubelet updates a mounted Secret by
//! renaming a parent directory. If files are replaced one at a time and briefly mismatch, the previous value
//! stays in use until the next poll.

use std::{
    error::Error,
    fmt,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use arc_swap::ArcSwap;
use prometheus_client::{
    encoding::EncodeLabelSet,
    metrics::{counter::Counter, family::Family, gauge::Gauge},
    registry::Registry,
};
use rustls::sign::CertifiedKey;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use crate::retries::Retried;
use crate::{
    Lifecycle, text,
    tls::{TlsError, parse_key_pair, read_error},
};

/// The polling interval.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// A set of PEM files that are loaded together.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FileSet {
    /// The name of the set in logs and metrics.
    pub name: &'static str,
    /// The paths of the files.
    pub paths: Vec<PathBuf>,
}

/// A value built from files, and rebuilt when they change. Clones share it.
pub struct Reloadable<T, E>(Arc<Shared<T, E>>);

type Build<T, E> = Box<dyn Fn(&FileContents) -> Result<T, E> + Send + Sync>;

struct Shared<T, E> {
    files: FileSet,
    build: Build<T, E>,
    current: ArcSwap<Built<T>>,
}

struct Built<T> {
    contents: FileContents,
    value: Arc<T>,
}

/// The contents of the files at one poll.
#[derive(Clone, PartialEq, Eq)]
pub struct FileContents(Vec<(PathBuf, Vec<u8>)>);

/// Metrics of successful and rejected reloads, labeled by file set.
#[derive(Clone, Debug, Default)]
pub struct ReloadMetrics {
    succeeded: Family<FileSetLabels, Counter>,
    failed: Family<FileSetLabels, Counter>,
    stale: Family<FileSetLabels, Gauge>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct FileSetLabels {
    files: &'static str,
}

/// Polls the files. It remembers the last failure so that it warns only once.
pub struct Reloader<T, E> {
    reloadable: Reloadable<T, E>,
    metrics: ReloadMetrics,
    last_poll: PollResult,
}

/// The result of the last poll.
enum PollResult {
    /// The files match the value in use.
    UpToDate,
    /// A file could not be read.
    Unreadable,
    /// The files had these contents, which are invalid.
    Invalid(FileContents),
}

impl<T, E> Reloadable<T, E>
where
    T: Send + Sync + 'static,
    E: Error + From<TlsError> + 'static,
{
    /// Reads the files and builds the value with `build`. [`Reloadable::spawn_reloader`] keeps it up to date.
    pub fn read(
        files: FileSet,
        build: impl Fn(&FileContents) -> Result<T, E> + Send + Sync + 'static,
    ) -> Result<Self, E> {
        let read = |path: &PathBuf| match text::read_pem(path) {
            Ok(content) => Ok((path.clone(), content)),
            Err(source) => Err(read_error(path, source)),
        };
        let contents = FileContents(files.paths.iter().map(read).collect::<Result<_, _>>()?);
        let value = Arc::new(build(&contents)?);
        let current = ArcSwap::from_pointee(Built { contents, value });
        Ok(Self(Arc::new(Shared { files, build: Box::new(build), current })))
    }

    /// The value built from the last valid contents.
    pub fn current(&self) -> Arc<T> {
        Arc::clone(&self.0.current.load().value)
    }

    /// The content from which the current value was built, of the file at this position in the set.
    pub fn content(&self, position: usize) -> Vec<u8> {
        self.0.current.load().contents.0[position].1.clone()
    }

    /// Spawns the task that reloads the files until shutdown. Unreadable or invalid files cause one warning,
    /// and the previous value stays in use.
    pub fn spawn_reloader(&self, lifecycle: &Lifecycle, metrics: &ReloadMetrics) {
        let reloader = self.reloader(metrics);
        lifecycle.spawn("certificate files", reloader.run(lifecycle.token().clone()));
    }

    /// The poller of the files, for a caller that decides when to poll.
    pub fn reloader(&self, metrics: &ReloadMetrics) -> Reloader<T, E> {
        // Export the gauge from the start, so that queries can see it change.
        metrics.set_stale(self.0.files.name, false);
        Reloader { reloadable: self.clone(), metrics: metrics.clone(), last_poll: PollResult::UpToDate }
    }
}

impl Reloadable<CertifiedKey, TlsError> {
    /// Reads a PEM certificate chain and its key, and checks that they match. `name` is for logs and metrics.
    pub fn key_pair(name: &'static str, certificate: PathBuf, key: PathBuf) -> Result<Self, TlsError> {
        let files = FileSet { name, paths: vec![certificate.clone(), key.clone()] };
        Self::read(files, move |contents| {
            parse_key_pair(&certificate, contents.get(&certificate), &key, contents.get(&key))
        })
    }
}

impl<T, E> Clone for Reloadable<T, E> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<T, E> fmt::Debug for Reloadable<T, E> {
    /// Omits the contents, which include private keys.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Reloadable").field("files", &self.0.files).finish_non_exhaustive()
    }
}

impl ReloadMetrics {
    /// Registers the reload metrics.
    pub fn register(&self, registry: &mut Registry) {
        let help = "Successful reloads of changed certificate files";
        registry.register("certificate_reloads", help, self.succeeded.clone());
        let help = "Reloads that failed because the certificate files were unreadable or invalid";
        registry.register("certificate_refusals", help, self.failed.clone());
        let help = "1 if the certificate files are unusable and their previous contents are still in use";
        registry.register("certificate_files_stale", help, self.stale.clone());
    }

    fn record_success(&self, files: &'static str) {
        self.succeeded.get_or_create(&FileSetLabels { files }).inc();
        self.set_stale(files, false);
    }

    fn record_failure(&self, files: &'static str) {
        self.failed.get_or_create(&FileSetLabels { files }).inc();
        self.set_stale(files, true);
    }

    fn set_stale(&self, files: &'static str, is_stale: bool) {
        self.stale.get_or_create(&FileSetLabels { files }).set(i64::from(is_stale));
    }
}

impl<T, E> Reloader<T, E>
where
    T: Send + Sync + 'static,
    E: Error + From<TlsError> + 'static,
{
    async fn run(mut self, stop: CancellationToken) {
        loop {
            tokio::select! {
                biased;
                () = stop.cancelled() => return,
                () = tokio::time::sleep(POLL_INTERVAL) => {}
            }
            self.poll().await;
        }
    }

    /// Polls once, and rebuilds the value if the contents have changed and are valid.
    pub async fn poll(&mut self) {
        let Shared { files, build, current } = &*self.reloadable.0;
        let contents = match FileContents::read(files).await {
            Ok(contents) => contents,
            Err(error) => {
                Retried::Certificates.failed(files.name, &error);
                if !matches!(self.last_poll, PollResult::Unreadable) {
                    let error: &dyn Error = &error;
                    warn!(files = files.name, error, "cannot read certificates; keeping the previous ones");
                    self.metrics.record_failure(files.name);
                }
                self.last_poll = PollResult::Unreadable;
                return;
            }
        };
        if contents == current.load().contents {
            Retried::Certificates.succeeded(files.name);
            self.last_poll = PollResult::UpToDate;
            self.metrics.set_stale(files.name, false);
            return;
        }
        if matches!(&self.last_poll, PollResult::Invalid(invalid) if *invalid == contents) {
            Retried::Certificates.failed(files.name, &std::io::Error::other("the files are still invalid"));
            return;
        }
        match build(&contents) {
            Ok(value) => {
                current.store(Arc::new(Built { contents, value: Arc::new(value) }));
                Retried::Certificates.succeeded(files.name);
                info!(files = files.name, "reloaded certificates");
                self.last_poll = PollResult::UpToDate;
                self.metrics.record_success(files.name);
            }
            Err(error) => {
                let error: &dyn Error = &error;
                warn!(files = files.name, error, "invalid certificates; keeping the previous ones");
                self.last_poll = PollResult::Invalid(contents);
                self.metrics.record_failure(files.name);
            }
        }
    }
}

impl FileContents {
    async fn read(files: &FileSet) -> Result<Self, TlsError> {
        let mut contents = Vec::with_capacity(files.paths.len());
        for path in &files.paths {
            let content = tokio::fs::read(path).await.map_err(|source| read_error(path, source))?;
            contents.push((path.clone(), text::decode_pem(&content)));
        }
        Ok(Self(contents))
    }

    /// The content of one file. Empty if `path` is not in the set.
    pub fn get(&self, path: &Path) -> &[u8] {
        self.0.iter().find(|(other, _)| other == path).map_or(&[], |(_, content)| content)
    }
}
