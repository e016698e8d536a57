//! The task that reloads weir's credentials: every minute, before a plugin's credential expires, and after a 401 or a TLS
//! failure. Requests use the current credentials meanwhile, and keep them if the reload fails.

use std::collections::HashMap;
use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use k8s_openapi::jiff::Timestamp;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;
use tracing::{debug, warn};
use weir_daemon::Retried;
use weir_daemon::tls::TlsSettings;

use super::generation::Credentials;
use super::plugin::{self, PluginCredential};
use crate::error::LoadError;
use crate::kubeconfig::{Origin, Settings};

/// How often the kubeconfig and the files that it names are read.
pub(super) const RELOAD_INTERVAL: Duration = Duration::from_secs(60);

/// The shortest time between two reloads for one cause, so that failing requests do not run a plugin each.
const MIN_INTERVAL: Duration = Duration::from_secs(5);

/// The wait before a plugin that has failed runs again.
const PLUGIN_BACKOFF: Duration = Duration::from_secs(10);

/// The reason for a reload.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum ReloadCause {
    Timer,
    /// Upstream responded with 401. The plugin runs even if its credential has not expired.
    Unauthorized,
    /// A connection failed in a way that an outdated CA or client certificate would explain.
    ConnectionFailed,
}

/// A request to the reload task.
#[derive(Debug)]
pub(super) struct ReloadRequest {
    pub(super) cause: ReloadCause,
    /// The generation of the credentials that failed.
    pub(super) generation: u64,
    /// Dropped when the request has been handled.
    pub(super) _done: oneshot::Sender<()>,
}

/// The state of the task.
pub(super) struct Reloader {
    origin: Origin,
    /// The last settings that could be read.
    settings: Settings,
    tls: TlsSettings,
    is_origin_unreadable: bool,
    plugin: Option<PluginCredential>,
    plugin_due: Option<Instant>,
    current: Arc<ArcSwap<Credentials>>,
}

impl Reloader {
    /// Builds the first credentials. Here every failure is an error.
    pub(super) async fn load(
        origin: Origin,
        settings: Settings,
        tls: TlsSettings,
    ) -> Result<Self, LoadError> {
        let plugin = match plugin::configured(&settings.user) {
            Some(plugin) => Some(plugin::run(plugin).await?),
            None => None,
        };
        let credentials = Credentials::build(settings.clone(), tls.clone(), plugin.clone(), None).await?;
        let current = Arc::new(ArcSwap::from_pointee(credentials));
        let plugin_due = plugin.as_ref().and_then(refresh_time);
        Ok(Self { origin, settings, tls, is_origin_unreadable: false, plugin, plugin_due, current })
    }

    /// The current generation, which the task replaces.
    pub(super) fn credentials(&self) -> Arc<ArcSwap<Credentials>> {
        Arc::clone(&self.current)
    }

    /// Runs until the sender of `requests` is dropped.
    pub(super) async fn run(mut self, mut requests: mpsc::Receiver<ReloadRequest>) {
        let mut last_reloads: HashMap<ReloadCause, Instant> = HashMap::new();
        let mut files_due = Instant::now() + RELOAD_INTERVAL;
        loop {
            let due = self.plugin_due.map_or(files_due, |plugin_due| plugin_due.min(files_due));
            let request = match tokio::time::timeout_at(due, requests.recv()).await {
                Ok(Some(request)) => Some(request),
                Ok(None) => return,
                Err(_) => None,
            };
            if let Some(request) = &request {
                let is_outdated = request.generation < self.current.load().generation;
                let is_early = last_reloads.get(&request.cause).is_some_and(|at| at.elapsed() < MIN_INTERVAL);
                if is_outdated || is_early {
                    continue;
                }
            }
            let cause = request.as_ref().map_or(ReloadCause::Timer, |request| request.cause);
            self.reload(cause).await;
            last_reloads.insert(cause, Instant::now());
            files_due = Instant::now() + RELOAD_INTERVAL;
        }
    }

    async fn reload(&mut self, cause: ReloadCause) {
        let plugin_config =
            |settings: &Settings| serde_json::to_value(plugin::configured(&settings.user)).ok();
        let before = plugin_config(&self.settings);
        self.read_origin().await;
        let is_due = self.plugin_due.is_some_and(|due| due <= Instant::now());
        if is_due || cause == ReloadCause::Unauthorized || plugin_config(&self.settings) != before {
            self.run_plugin().await;
        }
        let previous = Some(self.current.load_full());
        match Credentials::build(self.settings.clone(), self.tls.clone(), self.plugin.clone(), previous).await
        {
            Ok(credentials) => {
                debug!(?cause, generation = credentials.generation, "reloaded the credentials");
                self.current.store(Arc::new(credentials));
                Retried::Credentials.succeeded("files");
            }
            Err(error) => {
                Retried::Credentials.failed("files", &error);
                warn!(
                    error = &error as &dyn Error,
                    "cannot reload the credentials; keeping the current ones"
                );
            }
        }
    }

    async fn read_origin(&mut self) {
        if self.origin.is_stream().await {
            return;
        }
        let read = self.origin.read_and_pin().await;
        if let Err(error) = &read {
            Retried::Credentials.failed("kubeconfig", error);
        }
        let was_unreadable = std::mem::replace(&mut self.is_origin_unreadable, read.is_err());
        match read {
            // One of several files may be missing for a moment, which must not make weir anonymous.
            Ok((_, settings))
                if settings.undefined_user.is_some() && self.settings.undefined_user.is_none() =>
            {
                Retried::Credentials.failed("kubeconfig", &std::io::Error::other("its user is not defined"));
                warn!("the context's user is no longer defined; keeping the kubeconfig's last content");
            }
            Ok((_, settings)) => {
                Retried::Credentials.succeeded("kubeconfig");
                self.settings = settings;
            }
            Err(_) if was_unreadable => {}
            Err(error) => {
                warn!(error = &error as &dyn Error, "cannot reload the kubeconfig; keeping its last content");
            }
        }
    }

    async fn run_plugin(&mut self) {
        let Some(plugin) = plugin::configured(&self.settings.user) else {
            self.plugin = None;
            self.plugin_due = None;
            return;
        };
        match plugin::run(plugin).await {
            Ok(credential) => {
                self.plugin_due = refresh_time(&credential);
                self.plugin = Some(credential);
                Retried::Credentials.succeeded("plugin");
            }
            Err(error) => {
                warn!(
                    error = &error as &dyn Error,
                    "the credential plugin failed; keeping its last credential"
                );
                Retried::Credentials.failed("plugin", &error);
                self.plugin_due = Some(Instant::now() + PLUGIN_BACKOFF);
            }
        }
    }
}

fn refresh_time(credential: &PluginCredential) -> Option<Instant> {
    Instant::now().checked_add(credential.refresh_after(Timestamp::now())?.max(MIN_INTERVAL))
}
