//! Turns one context of a kubeconfig, or a pod's service account, into the settings of weir's connections.

use std::{
    collections::{BTreeMap, HashMap},
    io,
    path::PathBuf,
};

use base64::{Engine, engine::general_purpose::STANDARD};
use http::Uri;
use kube::{
    Config,
    config::{AuthInfo, AuthProviderConfig, ExecAuthCluster, ExecConfig, ExecInteractiveMode},
};
use tracing::warn;
use weir_daemon::text;

use super::{
    file::Merged,
    schema::{AuthProvider, Cluster, Exec, Text, User, Variable},
};
use crate::{error::LoadError, url::Url};

/// The extension of a cluster that is given to a credential plugin.
const PLUGIN_EXTENSION: &str = "client.authentication.k8s.io/exec";

/// The most context names that a message lists.
const MAX_LISTED_CONTEXTS: usize = 10;

/// Everything that weir takes from its origin.
#[derive(Clone, Default)]
pub(crate) struct Settings {
    pub(crate) server: Uri,
    /// Whether the server was given as `HOST:PORT`, which kubectl reaches over plain HTTP and without credentials.
    pub(crate) lacks_scheme: bool,
    pub(crate) tls_server_name: Option<String>,
    pub(crate) is_insecure: bool,
    /// `None` for the system's CAs.
    pub(crate) ca: Option<Pem>,
    pub(crate) proxy_url: Option<String>,
    pub(crate) namespace: Option<String>,
    /// Its paths are absolute.
    pub(crate) user: AuthInfo,
    /// The kubeconfigs, and the files that the context refers to.
    pub(crate) files: Vec<PathBuf>,
    /// The context's user, if no file defines it.
    pub(crate) undefined_user: Option<String>,
}

/// PEM text that a kubeconfig embeds or refers to.
#[derive(Clone)]
pub(crate) struct Pem {
    /// The file or the field, for messages.
    pub(crate) source: PathBuf,
    pub(crate) bytes: Vec<u8>,
}

/// The reason why the files give no usable context.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Problem {
    #[error(
        "there is none at {0:?}; name one with --kubeconfig or $KUBECONFIG, or use --in-cluster in a pod"
    )]
    NoFile(Vec<PathBuf>),
    #[error("it has no context; check the path, or add one with `kubectl config set-context`")]
    NoContexts,
    #[error("it has no current-context; choose one of {known} with --context")]
    NoCurrentContext { known: String },
    #[error("it has no context {name:?}; choose one of {known} with --context")]
    UnknownContext { name: String, known: String },
    #[error(
        "the cluster {0:?} of the context is not defined or has no server; add it with `kubectl config set-cluster`"
    )]
    NoServer(String),
    #[error("the server of the cluster {0:?} is not a valid URL; expected https://HOST[:PORT][/PATH]")]
    Server(String),
    #[error(
        "the cluster {0:?} has both a certificate-authority and insecure-skip-tls-verify; remove one of them"
    )]
    InsecureWithCa(String),
    #[error("{0}-data is not valid base64; encode the whole PEM file, or give its path in {0}")]
    Base64(&'static str),
    #[error(
        "cannot read the {field} {path:?}: {cause}; correct the path, which is relative to the kubeconfig"
    )]
    Read { field: &'static str, path: PathBuf, cause: io::Error },
    #[error("the interactiveMode {0:?} is unknown; use Never, IfAvailable or Always")]
    InteractiveMode(String),
}

impl Settings {
    /// The settings of the pod's service account.
    pub(super) fn in_cluster() -> Result<Self, LoadError> {
        let config = Config::incluster().map_err(|source| LoadError::InCluster(Box::new(source)))?;
        let ca_file = config.root_cert_file.as_ref().and_then(|path| path.to_str());
        let ca = Pem::read("certificate-authority", None, ca_file).map_err(LoadError::credentials)?;
        let token_file = config.auth_info.token_file.as_deref();
        let files = ca_file.into_iter().chain(token_file).map(PathBuf::from).collect();
        Ok(Self { server: config.cluster_url, ca, user: config.auth_info, files, ..Self::default() })
    }

    /// Warns about settings that kubectl accepts, but that are rarely intended.
    pub(crate) fn warn_of_risks(&self) {
        if self.is_insecure {
            warn!("the kubeconfig disables verification of upstream's certificate");
        }
        if let Some(user) = &self.undefined_user {
            warn!(?user, "the context's user is not defined, so weir is anonymous; add it to the kubeconfig");
        }
    }
}

impl Pem {
    /// Decodes the value of `FIELD-data`, or else reads the file that `FIELD` names.
    pub(crate) fn read(
        field: &'static str,
        data: Option<&str>,
        file: Option<&str>,
    ) -> Result<Option<Self>, Problem> {
        if let Some(data) = data {
            // `base64` wraps its lines unless it is told not to.
            let bytes = STANDARD.decode(data.split_ascii_whitespace().collect::<String>());
            let bytes = text::decode_pem(&bytes.map_err(|_| Problem::Base64(field))?);
            return Ok(Some(Self { source: format!("{field}-data").into(), bytes }));
        }
        let Some(path) = file.map(PathBuf::from) else { return Ok(None) };
        match text::read_pem(&path) {
            Ok(bytes) => Ok(Some(Self { source: path, bytes })),
            Err(cause) => Err(Problem::Read { field, path, cause }),
        }
    }
}

/// Returns the name and the settings of the given context, or else of the current one.
pub(super) fn select(merged: &Merged, context: Option<String>) -> Result<(String, Settings), Problem> {
    if merged.contexts.is_empty() {
        return Err(Problem::NoContexts);
    }
    let Some(name) = context.or_else(|| merged.current_context.clone()) else {
        return Err(Problem::NoCurrentContext { known: names(&merged.contexts) });
    };
    let Some(context) = merged.contexts.get(&name).cloned() else {
        return Err(Problem::UnknownContext { name, known: names(&merged.contexts) });
    };
    let cluster_name = context.cluster.or_empty();
    let cluster = merged.clusters.get(&cluster_name).cloned().unwrap_or_default();
    let server = cluster.server.0.as_deref().ok_or_else(|| Problem::NoServer(cluster_name.clone()))?;
    let server = Url::parse(server).filter(|url| matches!(url.uri.scheme_str(), Some("http" | "https")));
    let server = server.ok_or_else(|| Problem::Server(cluster_name.clone()))?;
    let ca_file = cluster.certificate_authority.0.as_deref();
    let ca = Pem::read("certificate-authority", cluster.certificate_authority_data.0.as_deref(), ca_file)?;
    let is_insecure = cluster.insecure_skip_tls_verify.unwrap_or(false);
    if is_insecure && ca.is_some() {
        return Err(Problem::InsecureWithCa(cluster_name));
    }

    let defined_user = merged.users.get(context.user.0.as_deref().unwrap_or_default());
    let mut user = auth_info(defined_user.cloned().unwrap_or_default())?;
    add_basic_credentials(&mut user, server.userinfo);
    if let Some(exec) = user.exec.as_mut().filter(|exec| exec.provide_cluster_info) {
        exec.cluster = Some(plugin_cluster(&cluster, ca.as_ref()));
    }
    let files = ca_file.into_iter().chain(files_of(&user)).map(PathBuf::from).collect();
    let settings = Settings {
        server: server.uri,
        lacks_scheme: !server.has_scheme,
        tls_server_name: cluster.tls_server_name.0,
        is_insecure,
        ca,
        proxy_url: cluster.proxy_url.0,
        namespace: context.namespace.0,
        user,
        files,
        undefined_user: context.user.0.filter(|_| defined_user.is_none()),
    };
    Ok((name, settings))
}

fn files_of(user: &AuthInfo) -> impl Iterator<Item = &str> {
    let program = user.exec.as_ref().and_then(|exec| exec.command.as_deref());
    let files = [&user.client_certificate, &user.client_key, &user.token_file];
    files.into_iter().flatten().map(String::as_str).chain(program.filter(|program| program.starts_with('/')))
}

fn names<T>(entries: &BTreeMap<String, T>) -> String {
    let listed: Vec<_> = entries.keys().take(MAX_LISTED_CONTEXTS).map(|name| format!("{name:?}")).collect();
    match entries.len() - listed.len() {
        0 => listed.join(", "),
        more => format!("{} and {more} more", listed.join(", ")),
    }
}

fn auth_info(user: User) -> Result<AuthInfo, Problem> {
    // kubectl ignores a key without a certificate.
    let has_certificate = user.client_certificate.0.is_some() || user.client_certificate_data.0.is_some();
    Ok(AuthInfo {
        client_certificate: user.client_certificate.0,
        client_certificate_data: user.client_certificate_data.0,
        client_key: user.client_key.0.filter(|_| has_certificate),
        client_key_data: user.client_key_data.0.filter(|_| has_certificate).map(Into::into),
        token: user.token.0.map(Into::into),
        token_file: user.token_file.0,
        username: user.username.0,
        password: user.password.0.map(Into::into),
        impersonate: user.as_user.0,
        impersonate_uid: user.as_uid.0,
        impersonate_groups: user.as_groups,
        impersonate_user_extra: user.as_user_extra,
        auth_provider: user.auth_provider.map(auth_provider),
        exec: user.exec.map(plugin).transpose()?,
        ..AuthInfo::default()
    })
}

/// A user without another header credential is sent by basic authentication, from `username` or the server's URL. The
/// password may be empty.
fn add_basic_credentials(user: &mut AuthInfo, from_url: Option<(String, String)>) {
    if user.token.is_some()
        || user.token_file.is_some()
        || user.auth_provider.is_some()
        || user.exec.is_some()
    {
        return;
    }
    if user.username.is_some() {
        user.password.get_or_insert_with(|| String::new().into());
    } else if let Some((name, password)) = from_url {
        user.username = Some(name);
        user.password = Some(password.into());
    }
}

fn auth_provider(provider: AuthProvider) -> AuthProviderConfig {
    let config = provider.config.into_iter().flatten().filter_map(|(key, value)| Some((key, value.0?)));
    AuthProviderConfig { name: provider.name.or_empty(), config: config.collect(), other: BTreeMap::new() }
}

fn plugin(exec: Exec) -> Result<ExecConfig, Problem> {
    let interactive_mode = match exec.interactive_mode.0.as_deref() {
        None => None,
        Some("Never") => Some(ExecInteractiveMode::Never),
        Some("IfAvailable") => Some(ExecInteractiveMode::IfAvailable),
        Some("Always") => Some(ExecInteractiveMode::Always),
        Some(other) => return Err(Problem::InteractiveMode(other.to_owned())),
    };
    let variable = |Variable { name, value }| {
        HashMap::from([("name".to_owned(), name.or_empty()), ("value".to_owned(), value.or_empty())])
    };
    Ok(ExecConfig {
        api_version: exec.api_version.0,
        command: exec.command.0,
        args: exec.args.map(|args| args.into_iter().map(Text::or_empty).collect()),
        env: exec.env.map(|env| env.into_iter().map(variable).collect()),
        install_hint: exec.install_hint.0,
        interactive_mode,
        provide_cluster_info: exec.provide_cluster_info.unwrap_or(false),
        ..ExecConfig::default()
    })
}

/// The cluster as a plugin with `provideClusterInfo` receives it.
fn plugin_cluster(cluster: &Cluster, ca: Option<&Pem>) -> ExecAuthCluster {
    let mut extensions = cluster.extensions.iter().flatten().flatten();
    let extension = extensions.find(|extension| extension.name.0.as_deref() == Some(PLUGIN_EXTENSION));
    ExecAuthCluster {
        server: cluster.server.0.clone(),
        insecure_skip_tls_verify: cluster.insecure_skip_tls_verify,
        certificate_authority_data: ca.map(|ca| ca.bytes.clone()),
        proxy_url: cluster.proxy_url.0.clone(),
        tls_server_name: cluster.tls_server_name.0.clone(),
        config: extension.and_then(|extension| extension.extension.clone()),
    }
}
