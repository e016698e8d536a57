//! The addresses and CAs of an install of weir, and how they are read from a cluster.

use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use futures_util::future::join_all;
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, ServerName};
use serde_json::Value;
use weir_daemon::tls::to_pem;
use weir_upstream::{ConnectError, Connection, Upstream};

use super::client::{self, RequestError};
use super::{API_NAME, Mode, ROOT_CA, items};

const WEBHOOKS: &str = "/apis/admissionregistration.k8s.io/v1/mutatingwebhookconfigurations\
                        ?labelSelector=app.kubernetes.io%2Fname%3Dweir";
/// The DNS domain of most clusters.
pub const DEFAULT_CLUSTER_DOMAIN: &str = "cluster.local";
/// The port that routed pods call.
pub(super) const PORT: u16 = 443;

/// The namespace and name of a Service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServiceName {
    /// The namespace.
    pub namespace: String,
    /// The name.
    pub name: String,
}

/// The facts about an install from which the others can be read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    /// The Service of `required` pods.
    pub service: ServiceName,
    /// weir's CA certificates, in PEM and without any key.
    pub ca: String,
    /// The DNS domain of the cluster.
    pub cluster_domain: String,
}

/// All that a routed pod is given.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Install {
    /// The facts from which the other fields were read.
    pub settings: Settings,
    /// The cluster IP of the Service of `required` pods.
    pub required: IpAddr,
    /// The cluster IP of the Service of `preferred` pods.
    pub preferred: IpAddr,
    /// The cluster IP of `default/kubernetes`.
    pub apiserver: IpAddr,
    /// The cluster's whole bundle, followed by weir's CA.
    pub ca_bundle: String,
}

/// The reason why an install cannot be read or used.
#[derive(Debug, thiserror::Error)]
pub enum InstallError {
    /// No apiserver accepts a connection.
    #[error(transparent)]
    Connect(#[from] ConnectError),
    /// An object of the install cannot be read.
    #[error(transparent)]
    Request(#[from] RequestError),
    /// Routed pods could not call this Service.
    #[error("the Service {0} has no cluster IP, or no port {PORT}")]
    Service(ServiceName),
    /// This namespace lacks the cluster's CA bundle.
    #[error("the config map {0}/{ROOT_CA} has no ca.crt")]
    RootCa(String),
    /// Routed pods would reject this apiserver's certificate.
    #[error("the certificate of the apiserver {0} is not valid for {API_NAME}")]
    Name(String),
}

impl InstallError {
    /// Whether the error shows that routed pods would fail, and not only that the cluster could not be read.
    pub(super) fn is_conclusive(&self) -> bool {
        match self {
            Self::Connect(_) => false,
            Self::Request(error) => error.is_not_found(),
            Self::Service(_) | Self::RootCa(_) | Self::Name(_) => true,
        }
    }
}

impl ServiceName {
    /// The Service of `preferred` pods that belongs to this one.
    pub fn preferred(&self) -> Self {
        Self { namespace: self.namespace.clone(), name: format!("{}-preferred", self.name) }
    }

    /// The path of the Service in the API.
    pub fn path(&self) -> String {
        format!("/api/v1/namespaces/{}/services/{}", self.namespace, self.name)
    }

    /// Reads the cluster IP, and checks that routed pods can call it.
    async fn address(&self, connection: &Connection) -> Result<IpAddr, InstallError> {
        let service = client::get(connection, &self.path()).await?;
        let has_port = items(&service["spec"]["ports"]).iter().any(|port| port["port"] == PORT);
        cluster_ip(&service).filter(|_| has_port).ok_or_else(|| InstallError::Service(self.clone()))
    }
}

impl FromStr for ServiceName {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let parts = text.split_once('/').filter(|(namespace, name)| is_label(namespace) && is_label(name));
        let (namespace, name) = parts.ok_or("expected the NAMESPACE/NAME of a Service, such as weir/weir")?;
        Ok(Self { namespace: namespace.to_owned(), name: name.to_owned() })
    }
}

impl fmt::Display for ServiceName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.namespace, self.name)
    }
}

impl Settings {
    /// Finds each install by its MutatingWebhookConfiguration, and assumes the default cluster domain.
    pub async fn find(connection: &Connection) -> Result<Vec<Self>, RequestError> {
        let list = client::get(connection, WEBHOOKS).await?;
        Ok(items(&list["items"]).iter().filter_map(Self::of_webhook_configuration).collect())
    }

    /// `None` unless the MutatingWebhookConfiguration names a Service and a CA.
    pub(crate) fn of_webhook_configuration(configuration: &Value) -> Option<Self> {
        let client = &configuration["webhooks"][0]["clientConfig"];
        let service = &client["service"];
        // The webhook has a Service of its own, so that a load balancer for clients does not publish it.
        let name = service["name"].as_str()?;
        let name = name.strip_suffix("-webhook").unwrap_or(name);
        let service = format!("{}/{name}", service["namespace"].as_str()?);
        let ca = STANDARD.decode(client["caBundle"].as_str().unwrap_or_default()).ok()?;
        Some(Self {
            service: service.parse().ok()?,
            ca: certificates(&ca)?,
            cluster_domain: DEFAULT_CLUSTER_DOMAIN.to_owned(),
        })
    }

    /// The names that a routed pod resolves to weir.
    pub(crate) fn host_names(&self) -> [String; 2] {
        [API_NAME.to_owned(), format!("{API_NAME}.{}", self.cluster_domain)]
    }
}

impl Install {
    /// Reads the Services' addresses and the cluster's CA bundle.
    pub async fn load(connection: &Connection, settings: Settings) -> Result<Self, InstallError> {
        let service = &settings.service;
        let kubernetes = ServiceName { namespace: "default".to_owned(), name: "kubernetes".to_owned() };
        let required = service.address(connection).await?;
        let preferred = service.preferred().address(connection).await?;
        let apiserver = kubernetes.address(connection).await?;
        let path = format!("/api/v1/namespaces/{}/configmaps/{ROOT_CA}", service.namespace);
        let root = client::get(connection, &path).await?;
        let root = root["data"]["ca.crt"].as_str().map(str::trim_end).filter(|pem| !pem.is_empty());
        let root = root.ok_or_else(|| InstallError::RootCa(service.namespace.clone()))?;
        let ca_bundle = format!("{root}\n{}", settings.ca);
        Ok(Self { settings, required, preferred, apiserver, ca_bundle })
    }

    /// The addresses of a routed pod's aliases, in order. Some clients try the second if the first fails.
    pub fn addresses(&self, mode: Mode) -> Vec<IpAddr> {
        match mode {
            Mode::Preferred => vec![self.preferred, self.apiserver],
            Mode::Required => vec![self.required],
        }
    }
}

/// Checks that every apiserver that can be reached, and at least one, has a certificate for [`API_NAME`].
pub async fn check_apiserver_name(upstream: &Upstream) -> Result<(), InstallError> {
    let name = ServerName::try_from(API_NAME).expect("the constant is a DNS name");
    let instances = upstream.instances();
    let results = join_all(instances.iter().map(|instance| Box::pin(instance.serves_name(&name)))).await;
    let lacking = instances.iter().zip(&results).find(|(_, result)| matches!(result, Ok(false)));
    if let Some((instance, _)) = lacking {
        return Err(InstallError::Name(instance.name().to_owned()));
    }
    results.into_iter().reduce(Result::or).transpose()?;
    Ok(())
}

/// The certificates of a PEM file, or `None` if it has none or is damaged. The result is written into pods, so a key
/// in the same file must not be part of it.
pub(crate) fn certificates(pem: &[u8]) -> Option<String> {
    let found: Vec<_> = CertificateDer::pem_slice_iter(pem).collect::<Result<_, _>>().ok()?;
    (!found.is_empty()).then(|| to_pem(&found))
}

/// Parses a cluster's DNS domain. The apiserver would reject a pod with an invalid alias.
pub fn cluster_domain(text: &str) -> Result<String, &'static str> {
    let domain = text.strip_suffix('.').unwrap_or(text);
    let name = format!("{API_NAME}.{domain}");
    let is_valid = domain.split('.').all(is_label) && ServerName::try_from(name).is_ok();
    is_valid.then(|| domain.to_owned()).ok_or("expected a DNS domain in lower case, such as cluster.local")
}

pub(super) fn cluster_ip(service: &Value) -> Option<IpAddr> {
    service["spec"]["clusterIP"].as_str()?.parse().ok()
}

/// Whether the text is a DNS label, as the name of a namespace or Service is.
pub fn is_label(text: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    (1..=63).contains(&text.len()) && text.bytes().all(is_allowed) && text.trim_matches('-') == text
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    pub(crate) fn install() -> Install {
        let service = "weir/weir".parse().unwrap();
        Install {
            settings: Settings { service, ca: "weir\n".into(), cluster_domain: "cluster.local".into() },
            required: [10, 0, 0, 2].into(),
            preferred: [10, 0, 0, 3].into(),
            apiserver: [10, 0, 0, 1].into(),
            ca_bundle: "cluster\nweir\n".into(),
        }
    }

    #[test]
    fn only_the_certificates_of_a_file_reach_pods() {
        let pair = rcgen::generate_simple_self_signed(["ca".to_owned()]).unwrap();
        let pem = pair.cert.pem();
        let key = pair.signing_key.serialize_pem();
        let file = format!("{key}{pem}# next\n{}", pem.replace('\n', "\r\n"));
        assert_eq!(certificates(file.as_bytes()), Some(pem.repeat(2)));
        assert_eq!(certificates(key.as_bytes()), None);
        assert_eq!(certificates(format!("{pem}{}", &pem[..100]).as_bytes()), None);
    }

    #[test]
    fn names_that_would_make_an_invalid_path_or_pod_are_rejected() {
        for text in ["weir", "/weir", "weir/", "a/b/c", "a/b?c", "A/b", "a/-b"] {
            assert!(text.parse::<ServiceName>().is_err(), "{text}");
        }
        assert_eq!(cluster_domain("corp.example.").as_deref(), Ok("corp.example"));
        for text in ["", ".", "a..b", "Cluster.local", "a_b", &"abc.".repeat(60)] {
            assert!(cluster_domain(text).is_err(), "{text}");
        }
    }
}
