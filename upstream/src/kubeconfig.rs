//! Finds, merges and interprets kubeconfigs by kubectl's rules. Settings that weir cannot honor are rejected, never
//! ignored.
//!
//! kube's own loader is not used, because it misreads some kubeconfigs that kubectl accepts.

mod file;
mod schema;
mod settings;

use std::{
    ffi::OsString,
    io,
    path::{Path, PathBuf},
};

use kube::config::KubeconfigError;

pub(crate) use self::settings::{Pem, Settings};
use self::{file::Merged, settings::Problem};
use crate::error::LoadError;

/// The token of a pod's service account.
const POD_TOKEN: &str = "/var/run/secrets/kubernetes.io/serviceaccount/token";

/// The source of the server address, CA and credentials.
#[derive(Clone, Debug)]
pub enum Origin {
    /// A kubeconfig.
    Kubeconfig {
        /// The file; without one the files in `$KUBECONFIG`, else `~/.kube/config`. If none of those exists, a pod
        /// uses its service account.
        path: Option<PathBuf>,
        /// The context to use instead of the current one.
        context: Option<String>,
    },
    /// The service account of the pod.
    InCluster,
    /// No credentials, and the system's CAs. The upstream URLs must be given explicitly.
    Nothing,
}

impl Origin {
    /// Returns the settings, and an origin that names the context in use. A later `kubectl config use-context` must not
    /// make a reload send the credentials of another cluster to this one.
    pub(crate) async fn read_and_pin(&self) -> Result<(Self, Settings), LoadError> {
        let origin = self.clone();
        tokio::task::spawn_blocking(move || origin.read()).await.map_err(LoadError::Interrupted)?
    }

    fn read(self) -> Result<(Self, Settings), LoadError> {
        let (path, context) = match self {
            Self::Kubeconfig { path, context } => (path, context),
            Self::InCluster => return Ok((Self::InCluster, Settings::in_cluster()?)),
            Self::Nothing => return Ok((Self::Nothing, Settings::default())),
        };
        // An empty flag counts as absent.
        let path = path.filter(|path| !path.as_os_str().is_empty());
        let context = context.filter(|context| !context.is_empty());
        let candidates = candidates(path.as_deref());
        if path.is_none() && context.is_none() && is_in_pod() && !candidates.iter().any(|file| file.exists())
        {
            return Self::InCluster.read();
        }
        let (context, settings) = read_files(&candidates, path.is_some(), context)?;
        Ok((Self::Kubeconfig { path, context: Some(context) }, settings))
    }

    /// Whether no kubeconfig or context is named, and neither a default file nor a service account exists.
    pub fn is_absent(&self) -> bool {
        matches!(self, Self::Kubeconfig { path: None, context: None })
            && !is_in_pod()
            && !candidates(None).iter().any(|file| file.exists())
    }

    /// Whether a kubeconfig is a pipe or a terminal, as with `--kubeconfig <(...)`, which can be read only once.
    pub(crate) async fn is_stream(&self) -> bool {
        let Self::Kubeconfig { path, .. } = self else { return false };
        for file in candidates(path.as_deref()) {
            let is_special = tokio::fs::metadata(&file).await.is_ok_and(|metadata| !metadata.is_file());
            if is_special && file != Path::new("/dev/null") {
                return true;
            }
        }
        false
    }
}

/// The kubeconfigs to merge, in order of precedence.
fn candidates(named: Option<&Path>) -> Vec<PathBuf> {
    match named {
        Some(path) => vec![path.to_owned()],
        None => search_path(std::env::var_os("KUBECONFIG"), std::env::home_dir()),
    }
}

fn search_path(list: Option<OsString>, home: Option<PathBuf>) -> Vec<PathBuf> {
    let list = list.unwrap_or_default();
    let listed: Vec<_> = std::env::split_paths(&list).filter(|path| !path.as_os_str().is_empty()).collect();
    if listed.is_empty() { home.into_iter().map(|home| home.join(".kube/config")).collect() } else { listed }
}

fn is_in_pod() -> bool {
    let is_set = |name: &str| std::env::var_os(name).is_some_and(|value| !value.is_empty());
    is_set("KUBERNETES_SERVICE_HOST") && is_set("KUBERNETES_SERVICE_PORT") && Path::new(POD_TOKEN).is_file()
}

/// Returns the name and the settings of a context. A missing file is skipped unless it `is_required`.
fn read_files(
    candidates: &[PathBuf],
    is_required: bool,
    context: Option<String>,
) -> Result<(String, Settings), LoadError> {
    let mut merged = Merged::default();
    let mut found = Vec::new();
    for path in candidates {
        match merged.read(path) {
            Ok(()) => found.push(path.clone()),
            Err(file::FileError::Missing { .. }) if !is_required => {}
            Err(error) => return Err(load_error(Some(path.clone()), error)),
        }
    }
    if found.is_empty() {
        return Err(load_error(None, Problem::NoFile(candidates.to_vec())));
    }
    let shown = std::env::join_paths(found).ok().map(PathBuf::from);
    let (context, mut settings) =
        settings::select(&merged, context).map_err(|error| load_error(shown, error))?;
    let absolute = candidates.iter().map(|path| std::path::absolute(path).unwrap_or_else(|_| path.clone()));
    settings.files = absolute.chain(settings.files).collect();
    Ok((context, settings))
}

/// kube's error type is part of weir's API. Its variant for I/O carries weir's own causes.
fn load_error(path: Option<PathBuf>, cause: impl std::error::Error + Send + Sync + 'static) -> LoadError {
    let source = KubeconfigError::ReadConfig(io::Error::other(cause), path.clone().unwrap_or_default());
    LoadError::Kubeconfig { path, source: Box::new(source) }
}

#[cfg(test)]
mod tests;
