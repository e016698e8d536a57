//! Reloads certificate files when they change, so that rotation needs no restart. Callers use
//! [`Followed::current`] each time and do not keep the result.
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
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use crate::{
    Lifecycle,
    tls::{TlsError, unread},
};

/// The polling interval.
const LOOK_EVERY: Duration = Duration::from_secs(5);

/// A set of files that are loaded together.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Files {
    /// The name of the set in logs and metrics.
    pub name: &'static str,
    /// The paths of the files.
    pub paths: Vec<PathBuf>,
}

/// A value built from files, and rebuilt when they change. Clones share it.
pub struct Followed<T, E>(Arc<Shared<T, E>>);

type Make<T, E> = Box<dyn Fn(&Contents) -> Result<T, E> + Send + Sync>;

struct Shared<T, E> {
    files: Files,
    make: Make<T, E>,
    current: ArcSwap<Made<T>>,
}

struct Made<T> {
    contents: Contents,
    value: Arc<T>,
}

/// The contents of the files at one poll.
#[derive(Clone, PartialEq, Eq)]
pub struct Contents(Vec<(PathBuf, Vec<u8>)>);

/// Metrics of successful and rejected reloads, labeled by file set.
#[derive(Clone, Debug, Default)]
pub struct Reloads {
    taken: Family<Of, Counter>,
    refused: Family<Of, Counter>,
    stale: Family<Of, Gauge>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Of {
    files: &'static str,
}

/// Polls the files. It remembers the last failure so that it warns only once.
pub(crate) struct Follower<T, E> {
    followed: Followed<T, E>,
    reloads: Reloads,
    last: Last,
}

/// The result of the last poll.
enum Last {
    /// The files match the value in use.
    Fine,
    /// A file could not be read.
    Unreadable,
    /// The files had these contents, which are invalid.
    Broken(Contents),
}

// === impl Followed ===

impl<T, E> Followed<T, E>
where
    T: Send + Sync + 'static,
    E: Error + From<TlsError> + 'static,
{
    /// Reads the files and builds the value with `make`. [`Followed::follow`] keeps it up to date.
    pub fn read(
        files: Files,
        make: impl Fn(&Contents) -> Result<T, E> + Send + Sync + 'static,
    ) -> Result<Self, E> {
        let read = |path: &PathBuf| match std::fs::read(path) {
            Ok(content) => Ok((path.clone(), content)),
            Err(source) => Err(unread(path, source)),
        };
        let contents = Contents(files.paths.iter().map(read).collect::<Result<_, _>>()?);
        let value = Arc::new(make(&contents)?);
        let current = ArcSwap::from_pointee(Made { contents, value });
        Ok(Self(Arc::new(Shared { files, make: Box::new(make), current })))
    }

    /// The value built from the last valid contents.
    pub fn current(&self) -> Arc<T> {
        Arc::clone(&self.0.current.load().value)
    }

    /// Spawns the task that reloads the files until shutdown. Unreadable or invalid files cause one warning,
    /// and the previous value stays in use.
    pub fn follow(&self, lifecycle: &Lifecycle, reloads: &Reloads) {
        let follower = self.follower(reloads);
        lifecycle.spawn("certificate files", follower.run(lifecycle.token().clone()));
    }

    pub(crate) fn follower(&self, reloads: &Reloads) -> Follower<T, E> {
        // Export the gauge from the start, so that queries can see it change.
        reloads.stale(self.0.files.name, false);
        Follower { followed: self.clone(), reloads: reloads.clone(), last: Last::Fine }
    }
}

impl<T, E> Clone for Followed<T, E> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<T, E> fmt::Debug for Followed<T, E> {
    /// Omits the contents, which include private keys.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Followed").field("files", &self.0.files).finish_non_exhaustive()
    }
}

// === impl Reloads ===

impl Reloads {
    /// Registers the reload metrics.
    pub fn register(&self, registry: &mut Registry) {
        let taken = "How often changed certificate files were taken";
        registry.register("certificate_reloads", taken, self.taken.clone());
        let refused = "How often changed certificate files could not be used";
        registry.register("certificate_refusals", refused, self.refused.clone());
        let stale =
            "Whether the certificates in use are older than what their files hold, which cannot be used";
        registry.register("certificate_files_stale", stale, self.stale.clone());
    }

    fn taken(&self, files: &'static str) {
        self.taken.get_or_create(&Of { files }).inc();
        self.stale(files, false);
    }

    fn refused(&self, files: &'static str) {
        self.refused.get_or_create(&Of { files }).inc();
        self.stale(files, true);
    }

    fn stale(&self, files: &'static str, is_stale: bool) {
        self.stale.get_or_create(&Of { files }).set(i64::from(is_stale));
    }
}

// === impl Follower ===

impl<T, E> Follower<T, E>
where
    T: Send + Sync + 'static,
    E: Error + From<TlsError> + 'static,
{
    async fn run(mut self, stop: CancellationToken) {
        loop {
            tokio::select! {
                biased;
                () = stop.cancelled() => return,
                () = tokio::time::sleep(LOOK_EVERY) => {}
            }
            self.look().await;
        }
    }

    /// Polls once, and rebuilds the value if the contents have changed and are valid.
    pub(crate) async fn look(&mut self) {
        let Shared { files, make, current } = &*self.followed.0;
        let contents = match Contents::read(files).await {
            Ok(contents) => contents,
            Err(error) => {
                if !matches!(self.last, Last::Unreadable) {
                    let error: &dyn Error = &error;
                    warn!(files = files.name, error, "certificates cannot be read, the old ones go on");
                    self.reloads.refused(files.name);
                }
                self.last = Last::Unreadable;
                return;
            }
        };
        if contents == current.load().contents {
            self.last = Last::Fine;
            self.reloads.stale(files.name, false);
            return;
        }
        if matches!(&self.last, Last::Broken(broken) if *broken == contents) {
            return;
        }
        match make(&contents) {
            Ok(value) => {
                current.store(Arc::new(Made { contents, value: Arc::new(value) }));
                info!(files = files.name, "new certificates are in use");
                self.last = Last::Fine;
                self.reloads.taken(files.name);
            }
            Err(error) => {
                let error: &dyn Error = &error;
                warn!(files = files.name, error, "new certificates cannot be used, the old ones go on");
                self.last = Last::Broken(contents);
                self.reloads.refused(files.name);
            }
        }
    }
}

// === impl Contents ===

impl Contents {
    async fn read(files: &Files) -> Result<Self, TlsError> {
        let mut contents = Vec::with_capacity(files.paths.len());
        for path in &files.paths {
            let content = tokio::fs::read(path).await.map_err(|source| unread(path, source))?;
            contents.push((path.clone(), content));
        }
        Ok(Self(contents))
    }

    /// The content of one file. Empty if `path` is not in the set.
    pub fn of(&self, path: &Path) -> &[u8] {
        self.0.iter().find(|(other, _)| other == path).map_or(&[], |(_, content)| content)
    }
}
