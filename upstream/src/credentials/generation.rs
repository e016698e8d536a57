//! One generation of weir's credentials: the TLS configurations and the source of headers, built from the settings and
//! the files that they name.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Request, Response, Uri, header};
use http_body_util::Empty;
use kube::Config;
use kube::client::{AuthError, ConfigExt};
use kube::config::AuthInfo;
use rustls::ClientConfig;
use rustls::client::Resumption;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls_pki_types::CertificateDer;
use secrecy::ExposeSecret;
use tower::util::BoxCloneSyncService;
use tower::{Layer, ServiceExt, service_fn};
use weir_daemon::tls::{AnyServer, TlsSettings, parse_key_pair, provider, server_verifier, system_verifier};

use super::impersonation;
use super::plugin::PluginCredential;
use crate::error::{BoxError, LoadError};
use crate::kubeconfig::{Pem, Settings};

type HeaderSource = BoxCloneSyncService<Request<Empty<Bytes>>, Response<HeaderMap>, BoxError>;

/// A hash of the CA and the client certificate of a handshake. kube-apiserver verifies that certificate anew for each
/// request, so a connection takes requests only while its fingerprint is current.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Fingerprint(u64);

impl Fingerprint {
    pub(super) fn with(self, more: impl Hash) -> Self {
        let mut hasher = DefaultHasher::new();
        (self, more).hash(&mut hasher);
        Self(hasher.finish())
    }
}

/// One generation of the credentials.
pub(super) struct Credentials {
    pub(super) generation: u64,
    pub(super) own: Arc<ClientConfig>,
    pub(super) anonymous: Arc<ClientConfig>,
    pub(super) anonymous_http1: Arc<ClientConfig>,
    /// The fingerprint of a connection without a client certificate.
    pub(super) trust: Fingerprint,
    /// The configured CAs. Empty if they verify nothing.
    pub(super) ca_pem: Vec<u8>,
    /// The user as defined in the kubeconfig.
    pub(super) user: AuthInfo,
    /// The client certificate of `own` and its intermediates. Empty if there is none.
    pub(super) chain: Vec<CertificateDer<'static>>,
    pub(super) has_header_credential: bool,
    headers: HeaderSource,
}

impl Credentials {
    /// Reads the files that `settings` name, on a thread that may block.
    pub(super) async fn build(
        settings: Settings,
        tls: TlsSettings,
        plugin: Option<PluginCredential>,
        previous: Option<Arc<Self>>,
    ) -> Result<Self, LoadError> {
        let build = move || Self::build_blocking(&settings, &tls, plugin.as_ref(), previous.as_deref());
        tokio::task::spawn_blocking(build).await.map_err(LoadError::Interrupted)?
    }

    fn build_blocking(
        settings: &Settings,
        tls: &TlsSettings,
        plugin: Option<&PluginCredential>,
        previous: Option<&Self>,
    ) -> Result<Self, LoadError> {
        // kube's auth providers use the process's default crypto provider, so install ours first.
        provider();
        // kube would run the plugin itself, without a timeout.
        let mut user = AuthInfo { exec: None, ..settings.user.clone() };
        if let Some(plugin) = plugin {
            plugin.apply(&mut user);
        }
        read_token_file(&mut user)?;
        let headers = match previous.filter(|previous| previous.has_auth_provider_of(&settings.user)) {
            Some(previous) => previous.headers.clone(),
            None => header_source(&user)?,
        };
        let anonymous = tls_config(settings, tls).map_err(LoadError::credentials)?;
        let pair = key_pair(&user).map_err(LoadError::credentials)?;
        let chain = pair.as_ref().map_or_default(|pair| pair.cert.clone());
        let mut own = anonymous.clone();
        if let Some(pair) = pair {
            own.client_auth_cert_resolver = Arc::new(SingleCertAndKey::from(pair));
        }
        let mut anonymous_http1 = anonymous.clone();
        anonymous_http1.alpn_protocols = vec![b"http/1.1".to_vec()];
        let ca = settings.ca.as_ref();
        Ok(Self {
            generation: previous.map_or(0, |previous| previous.generation + 1),
            own: Arc::new(own),
            anonymous: Arc::new(anonymous),
            anonymous_http1: Arc::new(anonymous_http1),
            trust: Fingerprint::default().with(settings.is_insecure).with(ca.map(|ca| &ca.bytes)),
            ca_pem: ca.map_or_default(|ca| ca.bytes.clone()),
            user: settings.user.clone(),
            chain,
            has_header_credential: user.token.is_some()
                || user.auth_provider.is_some()
                || (user.username.is_some() && user.password.is_some()),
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
/// precedence over an inline token, unless it is unreadable or empty.
fn read_token_file(user: &mut AuthInfo) -> Result<(), LoadError> {
    let Some(path) = user.token_file.take() else { return Ok(()) };
    let token = weir_daemon::text::read(path.as_ref()).and_then(|text| match text.trim() {
        "" => Err(io::Error::other("the file is empty")),
        token => Ok(token.to_owned()),
    });
    match token {
        Ok(token) => user.token = Some(token.into()),
        Err(_) if user.token.is_some() => {}
        Err(source) => return Err(LoadError::TokenFile { path: path.into(), source }),
    }
    Ok(())
}

fn key_pair(user: &AuthInfo) -> Result<Option<CertifiedKey>, BoxError> {
    let chain_data = user.client_certificate_data.as_deref();
    let Some(chain) = Pem::read("client-certificate", chain_data, user.client_certificate.as_deref())? else {
        return Ok(None);
    };
    let key_data = user.client_key_data.as_ref().map(ExposeSecret::expose_secret);
    let key = Pem::read("client-key", key_data, user.client_key.as_deref())?;
    let key = key.ok_or("the client certificate has no key; add client-key or client-key-data")?;
    Ok(Some(parse_key_pair(&chain.source, &chain.bytes, &key.source, &key.bytes)?))
}

/// The configuration without a client certificate.
fn tls_config(settings: &Settings, allowed: &TlsSettings) -> Result<ClientConfig, BoxError> {
    let verifier = match &settings.ca {
        _ if settings.is_insecure => Arc::new(AnyServer),
        Some(ca) => server_verifier(&ca.source, &ca.bytes)?,
        None => system_verifier()
            .ok_or("there is no certificate-authority, and the system has no CA certificates; add either")?,
    };
    let mut tls = ClientConfig::builder_with_provider(allowed.provider())
        .with_protocol_versions(&allowed.versions())?
        .dangerous()
        .with_custom_certificate_verifier(verifier)
        .with_no_client_auth();
    tls.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    // A resumed session keeps the identity of its first handshake.
    tls.resumption = Resumption::disabled();
    Ok(tls)
}

/// kube's layer for `Authorization`, around a service that responds with the headers of its request and of the impersonation.
fn header_source(user: &AuthInfo) -> Result<HeaderSource, LoadError> {
    // kube panics on a token that is not a header value.
    if user.token.as_ref().is_some_and(|token| HeaderValue::from_str(token.expose_secret()).is_err()) {
        return Err(LoadError::credentials(
            "the token has a line break or another character that is not printable ASCII; remove it",
        ));
    }
    let mut config = Config::new(Uri::default());
    config.auth_info = user.clone();
    let impersonation = impersonation::headers(user)?;
    let source = service_fn(move |request: Request<Empty<Bytes>>| {
        let mut headers = request.into_parts().0.headers;
        headers.extend(impersonation.clone());
        if let Some(value) = headers.get_mut(header::AUTHORIZATION) {
            value.set_sensitive(true);
        }
        std::future::ready(Ok::<_, BoxError>(Response::new(headers)))
    });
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
