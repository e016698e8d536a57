//! Reads the install and keeps the fallback in the background, so that the webhook never waits for the apiserver.
//!
//! It polls, since the objects seldom change, and polling needs fewer permissions and less code than watches.

use std::error::Error;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use rustls_pki_types::{ServerName, UnixTime};
use tokio::sync::watch;
use tracing::{info, warn};
use weir_daemon::Retried;
use weir_daemon::backoff::Backoff;
use weir_daemon::clients::ClientTls;
use weir_daemon::text;
use weir_daemon::tls::server_verifier;
use weir_upstream::{BoxError, Connection, Upstream};

use super::install::{self, Install, InstallError, ServiceName, Settings};
use super::{client, fallback};

/// The time between two rounds. A backoff after a failure is never longer.
const INTERVAL: Duration = Duration::from_secs(10);

/// All that the webhook needs to answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct State {
    /// The install, or the reason why no pod can be routed, for the pod's creator.
    pub(super) install: Result<Install, String>,
    pub(super) has_fallback: bool,
}

/// The inputs of the webhook's state that do not come from the cluster.
pub struct WebhookInputs {
    /// The file with the CAs of weir's serving certificate.
    pub ca_file: PathBuf,
    /// The DNS domain of the cluster.
    pub cluster_domain: String,
    /// weir's serving certificate.
    pub tls: ClientTls,
}

/// The task that keeps the fallback and the webhook's [`State`] current.
pub struct Refresher {
    /// The apiservers of the cluster.
    pub upstream: Upstream,
    /// The Service of `required` pods.
    pub service: ServiceName,
    /// `None` if only the fallback is kept.
    pub webhook: Option<WebhookInputs>,
    /// Receives the state after each round.
    pub state: watch::Sender<Arc<State>>,
}

/// The reason why the webhook cannot route pods.
#[derive(Debug, thiserror::Error)]
pub enum RefreshError {
    /// The CA file cannot be read.
    #[error("cannot read {0:?}")]
    ReadCa(PathBuf, #[source] std::io::Error),
    /// The CA file has no certificates.
    #[error("{0:?} is not a PEM file with certificates")]
    ParseCa(PathBuf),
    /// Routed pods would reject weir's certificate for this name.
    #[error("weir's serving certificate is not valid for {0} under its CA")]
    Serving(String, #[source] BoxError),
    /// The install cannot be read or used.
    #[error(transparent)]
    Install(#[from] InstallError),
}

impl Default for State {
    fn default() -> Self {
        Self {
            install: Err("weir has not been able to read its Services yet".to_owned()),
            has_fallback: false,
        }
    }
}

impl State {
    /// Whether a pod can be routed in either mode.
    pub fn can_route(&self) -> bool {
        self.install.is_ok() && self.has_fallback
    }

    /// The CAs that a new pod is given. Empty while no pod can be routed.
    pub fn ca_bundle(&self) -> &str {
        self.install.as_ref().map_or("", |install| &install.ca_bundle)
    }

    /// A failure to read changes nothing: the addresses and CAs are most likely the same.
    fn update(&mut self, loaded: &Result<Install, RefreshError>) {
        match loaded {
            Ok(install) => self.install = Ok(install.clone()),
            Err(RefreshError::Install(error)) if !error.is_conclusive() => {}
            Err(error) => self.install = Err(error.to_string()),
        }
    }
}

impl Refresher {
    /// Runs until it is dropped.
    pub async fn run(self) {
        let mut backoff = Backoff::cheap();
        let mut failing: Vec<&str> = Vec::new();
        loop {
            let failures = Box::pin(self.refresh()).await;
            let has_failed = !failing.is_empty();
            let failed_before =
                std::mem::replace(&mut failing, failures.iter().map(|(subject, _)| *subject).collect());
            for subject in failed_before.iter().filter(|subject| !failing.contains(*subject)) {
                Retried::Routing.succeeded(subject);
            }
            for (subject, error) in &failures {
                let error: &(dyn Error + 'static) = &**error;
                Retried::Routing.failed(subject, error);
                if !has_failed {
                    warn!(subject, error, "cannot refresh the routing of pods; retrying");
                }
            }
            if has_failed && failures.is_empty() {
                info!("refreshed the routing of pods");
                backoff.reset();
            }
            let delay = if failing.is_empty() { INTERVAL } else { backoff.next_delay().min(INTERVAL) };
            tokio::time::sleep(delay).await;
        }
    }

    /// One round. Returns the parts that failed, by name.
    async fn refresh(&self) -> Vec<(&'static str, BoxError)> {
        let connection = match client::connect(&self.upstream).await {
            Ok(connection) => connection,
            Err(error) => return vec![("connection", error.into())],
        };
        let mut failures = Vec::new();
        let mut state = State::clone(&self.state.borrow());
        let kept = fallback::reconcile(&connection, &self.service.preferred(), &mut state.has_fallback).await;
        failures.extend(kept.err().map(|error| ("fallback", error.into())));
        if let Some(inputs) = &self.webhook {
            let loaded = self.load(&connection, inputs).await;
            state.update(&loaded);
            failures.extend(loaded.err().map(|error| ("webhook", error.into())));
        }
        self.state.send_replace(Arc::new(state));
        failures
    }

    async fn load(&self, connection: &Connection, inputs: &WebhookInputs) -> Result<Install, RefreshError> {
        let ca = read_ca(&inputs.ca_file).await?;
        let settings =
            Settings { service: self.service.clone(), ca, cluster_domain: inputs.cluster_domain.clone() };
        for name in settings.host_names() {
            let checked = inputs.verify_serving_certificate(&settings.ca, &name);
            checked.map_err(|error| RefreshError::Serving(name, error))?;
        }
        install::check_apiserver_name(&self.upstream).await?;
        Ok(Install::load(connection, settings).await?)
    }
}

impl WebhookInputs {
    /// Verifies weir's own certificate as a routed pod would.
    fn verify_serving_certificate(&self, ca: &str, name: &str) -> Result<(), BoxError> {
        let chain = self.tls.serving_chain();
        let (leaf, intermediates) = chain.split_first().ok_or("there is no certificate")?;
        let verifier = server_verifier(&self.ca_file, ca.as_bytes())?;
        verifier.verify_server_cert(
            leaf,
            intermediates,
            &ServerName::try_from(name)?,
            &[],
            UnixTime::now(),
        )?;
        Ok(())
    }
}

/// Reads weir's CA certificates.
pub async fn read_ca(path: &Path) -> Result<String, RefreshError> {
    let pem = tokio::fs::read(path).await.map_err(|error| RefreshError::ReadCa(path.to_owned(), error))?;
    install::certificates(&text::decode_pem(&pem)).ok_or_else(|| RefreshError::ParseCa(path.to_owned()))
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use http::{Method, StatusCode};
    use serde_json::json;
    use weir_daemon::Lifecycle;
    use weir_daemon::clients::{ClientPort, ListenerCertificate};
    use weir_upstream::{Origin, UpstreamOptions};

    use super::*;
    use crate::API_NAME;
    use crate::client::RequestError;
    use crate::install::tests::install;
    use crate::saved_text::windows_forms;

    fn tls(name: &str) -> ClientTls {
        ClientTls::new(ListenerCertificate::SelfSigned { names: vec![name.to_owned()] }, None).unwrap()
    }

    /// Starts a server that only completes handshakes, and returns its URL.
    fn serve(tls: ClientTls, lifecycle: &Lifecycle) -> http::Uri {
        let port = ClientPort::bind((Ipv4Addr::LOCALHOST, 0).into(), tls.clone()).unwrap();
        let url = format!("https://{}", port.local_address()).parse().unwrap();
        lifecycle.spawn("server", async move {
            loop {
                let (stream, _) = port.listener().accept().await;
                drop(tokio_rustls::TlsAcceptor::from(tls.config()).accept(stream).await);
            }
        });
        url
    }

    #[tokio::test]
    async fn every_apiserver_needs_the_name_whether_or_not_weir_verifies_it() {
        let lifecycle = Lifecycle::new();
        let named = tls(API_NAME);
        let other = tls("other.example");
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("kubeconfig");
        let ca = path.with_extension("crt");
        std::fs::write(&ca, [named.ca_pem().unwrap(), other.ca_pem().unwrap()].concat()).unwrap();
        let named = serve(named, &lifecycle);
        let other = serve(other, &lifecycle);
        for mut cluster in [json!({"certificate-authority": ca}), json!({"insecure-skip-tls-verify": true})] {
            cluster["server"] = named.to_string().into();
            let config = json!({
                "current-context": "c",
                "clusters": [{"name": "c", "cluster": cluster}],
                "users": [{"name": "u", "user": {"token": "t"}}],
                "contexts": [{"name": "c", "context": {"cluster": "c", "user": "u"}}],
            });
            std::fs::write(&path, config.to_string()).unwrap();
            for (urls, has_name) in [(vec![named.clone()], true), (vec![named.clone(), other.clone()], false)]
            {
                let origin = Origin::Kubeconfig { path: Some(path.clone()), context: None };
                let upstream = Upstream::load(UpstreamOptions::new(origin, urls), &lifecycle).await.unwrap();
                match install::check_apiserver_name(&upstream).await {
                    Ok(()) if has_name => {}
                    Err(InstallError::Name(_)) if !has_name => {}
                    other => panic!("{other:?} with {cluster}"),
                }
            }
        }
    }

    #[test]
    fn weirs_own_certificate_needs_the_name_and_the_announced_ca() {
        let inputs =
            WebhookInputs { ca_file: "ca".into(), cluster_domain: String::new(), tls: tls(API_NAME) };
        let ca = inputs.tls.ca_pem().unwrap();
        inputs.verify_serving_certificate(ca, API_NAME).unwrap();
        inputs.verify_serving_certificate(ca, "kubernetes.default.svc.cluster.local").unwrap_err();
        inputs.verify_serving_certificate(tls(API_NAME).ca_pem().unwrap(), API_NAME).unwrap_err();
    }

    #[test]
    fn routing_outlasts_a_failed_read_but_not_a_finding() {
        let status = |status| {
            let error =
                RequestError::Status { method: Method::GET, path: "/".into(), status, message: "".into() };
            RefreshError::Install(error.into())
        };
        for (error, can_route) in [
            (status(StatusCode::TOO_MANY_REQUESTS), true),
            (status(StatusCode::NOT_FOUND), false),
            (InstallError::Name("a".into()).into(), false),
            (RefreshError::Serving("a".into(), "expired".into()), false),
        ] {
            let mut state = State { has_fallback: true, ..State::default() };
            state.update(&Ok(install()));
            let failed = Err(error);
            state.update(&failed);
            assert_eq!(state.can_route(), can_route, "{failed:?}");
        }
    }

    #[tokio::test]
    async fn the_ca_file_may_come_from_windows() {
        let tls = tls(API_NAME);
        let ca = tls.ca_pem().unwrap();
        let file = tempfile::NamedTempFile::new().unwrap();
        for bytes in windows_forms(ca) {
            std::fs::write(&file, bytes).unwrap();
            assert_eq!(read_ca(file.path()).await.unwrap(), ca);
        }
    }
}
