//! One generation of weir's credentials: the TLS configurations and the source of headers that kube builds from a
//! configuration and the files that it names.

use std::sync::Arc;

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Request, Response, header};
use http_body_util::Empty;
use kube::{
    Config,
    client::{AuthError, ConfigExt},
    config::AuthInfo,
};
use rustls::{ClientConfig, client::Resumption};
use secrecy::ExposeSecret;
use tower::{Layer, ServiceExt, service_fn, util::BoxCloneSyncService};

use super::plugin::PluginCredential;
use crate::error::{BoxError, LoadError};

type HeaderSource = BoxCloneSyncService<Request<Empty<Bytes>>, Response<HeaderMap>, BoxError>;

/// One generation of the credentials.
pub(super) struct Credentials {
    pub(super) generation: u64,
    pub(super) own: Arc<ClientConfig>,
    pub(super) anonymous: Arc<ClientConfig>,
    pub(super) anonymous_http1: Arc<ClientConfig>,
    /// The user as defined in the kubeconfig.
    pub(super) user: AuthInfo,
    headers: HeaderSource,
}

impl Credentials {
    /// Reads the files that `config` names, on a thread that may block.
    pub(super) async fn build(
        config: Config,
        plugin: Option<PluginCredential>,
        previous: Option<Arc<Self>>,
    ) -> Result<Self, LoadError> {
        let build = move || Self::build_blocking(config, plugin.as_ref(), previous.as_deref());
        tokio::task::spawn_blocking(build).await.map_err(LoadError::Interrupted)?
    }

    fn build_blocking(
        mut config: Config,
        plugin: Option<&PluginCredential>,
        previous: Option<&Self>,
    ) -> Result<Self, LoadError> {
        // kube uses the process's default crypto provider, so install ours first.
        weir_daemon::tls::provider();
        let user = config.auth_info.clone();
        // kube would run the plugin itself, without a timeout.
        config.auth_info.exec = None;
        if let Some(plugin) = plugin {
            plugin.apply(&mut config.auth_info);
        }
        read_token_file(&mut config.auth_info)?;
        let headers = match previous.filter(|previous| previous.has_auth_provider_of(&user)) {
            Some(previous) => previous.headers.clone(),
            None => header_source(&config)?,
        };
        config.auth_info.auth_provider = None;
        let own = tls_config(&config)?;
        config.auth_info = AuthInfo::default();
        let anonymous = tls_config(&config)?;
        let mut anonymous_http1 = anonymous.clone();
        anonymous_http1.alpn_protocols = vec![b"http/1.1".to_vec()];
        Ok(Self {
            generation: previous.map_or(0, |previous| previous.generation + 1),
            own: Arc::new(own),
            anonymous: Arc::new(anonymous),
            anonymous_http1: Arc::new(anonymous_http1),
            user,
            headers,
        })
    }

    /// An auth provider refreshes its tokens in memory. Building it again would lose a rotated refresh token.
    fn has_auth_provider_of(&self, user: &AuthInfo) -> bool {
        user.auth_provider.is_some()
            && serde_json::to_value(user).ok() == serde_json::to_value(&self.user).ok()
    }

    pub(super) async fn headers(&self) -> Result<HeaderMap, BoxError> {
        match self.headers.clone().oneshot(Request::new(Empty::new())).await {
            Ok(response) => Ok(response.into_body()),
            Err(error) => Err(Box::new(redacted(*error.downcast::<AuthError>()?))),
        }
    }
}

impl std::fmt::Debug for Credentials {
    /// Omits secrets.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Credentials").field("generation", &self.generation).finish_non_exhaustive()
    }
}

/// Reads the token file instead of leaving it to kube, which keeps a trailing newline that is invalid in a
/// header, and rereads the file at most once a minute even after a 401. As in client-go, the file takes
/// precedence over an inline token.
fn read_token_file(user: &mut AuthInfo) -> Result<(), LoadError> {
    let Some(path) = user.token_file.take() else { return Ok(()) };
    let text = std::fs::read_to_string(&path)
        .map_err(|source| LoadError::TokenFile { path: path.into(), source })?;
    user.token = Some(text.trim().to_owned().into());
    Ok(())
}

fn tls_config(config: &Config) -> Result<ClientConfig, LoadError> {
    let mut tls = config.rustls_client_config().map_err(credentials_error)?;
    tls.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    // A resumed session keeps the identity of its first handshake.
    tls.resumption = Resumption::disabled();
    Ok(tls)
}

/// kube's layers around a service that responds with the headers of its request.
fn header_source(config: &Config) -> Result<HeaderSource, LoadError> {
    if let Some(token) = &config.auth_info.token {
        // kube panics on a token that is not a header value.
        HeaderValue::from_str(token.expose_secret())
            .map_err(|error| credentials_error(kube::Error::Auth(AuthError::InvalidBearerToken(error))))?;
    }
    let echo = service_fn(|request: Request<Empty<Bytes>>| async move {
        let mut headers = request.into_parts().0.headers;
        if let Some(value) = headers.get_mut(header::AUTHORIZATION) {
            value.set_sensitive(true);
        }
        Ok::<_, BoxError>(Response::new(headers))
    });
    let source = config.extra_headers_layer().map_err(credentials_error)?.layer(echo);
    Ok(match config.auth_layer().map_err(credentials_error)? {
        Some(layer) => BoxCloneSyncService::new(layer.layer(source)),
        None => BoxCloneSyncService::new(source),
    })
}

fn credentials_error(error: kube::Error) -> LoadError {
    LoadError::Credentials(Box::new(match error {
        kube::Error::Auth(error) => kube::Error::Auth(redacted(error)),
        other => other,
    }))
}

/// Removes the arguments and the output from the failure of an auth provider's command.
fn redacted(error: AuthError) -> AuthError {
    let AuthError::AuthExecRun { cmd, out } = error else { return error };
    let program = cmd.split(' ').next().unwrap_or_default();
    AuthError::AuthExec(format!("the command {program:?} failed with {}", out.status))
}
