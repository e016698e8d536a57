//! Gets an identity for each client from the cluster: a token that is bound to its pod, or a node certificate. They exist
//! only in memory. Impersonation would not do, because weir passes such requests through.

use std::path::Path;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use rcgen::{CertificateParams, DistinguishedName, DnType, KeyPair};
use rustls::sign::CertifiedKey;
use serde_json::{Value, json};
use tokio::time::{sleep, timeout};
use weir_daemon::tls::{generate_key, parse_key_pair};

use super::FleetSettings;
use super::layout::{Member, Program};
use super::objects::CONCURRENCY;
use crate::client::{ApiRequest, LoadClient};
use crate::fill::{self, creation};
use crate::report::subject::Subject;
use crate::resources::SIGNING_REQUESTS;
use crate::run::{Endpoint, RunError};
use crate::target::Target;

const SIGNING_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

struct Issuer<'a> {
    endpoint: &'a Endpoint,
    client: LoadClient,
    settings: FleetSettings,
}

/// Returns the endpoint's target with the credentials of each member.
pub(super) async fn issue(endpoint: &Endpoint, settings: FleetSettings) -> Result<Vec<Target>, RunError> {
    let nodes = settings.shape.nodes;
    let members = settings.shape.members().count();
    endpoint.target.meter.subject.lock().clients = Some(if settings.has_node_certificates {
        format!("{nodes} node certificates and {} pod-bound tokens", members - nodes)
    } else {
        format!("{members} pod-bound tokens")
    });
    let issuer = Issuer { endpoint, client: endpoint.writing_client(), settings };
    let targets: Vec<_> = stream::iter(settings.shape.members())
        .map(|member| issuer.target(member))
        .buffered(CONCURRENCY)
        .try_collect()
        .await?;
    let first = LoadClient::new(targets[0].clone(), endpoint.client_options, endpoint.lifecycle.clone());
    let user = Subject::identify(&first).await?.user;
    if let Some(user) = user.filter(|user| endpoint.target.meter.subject.lock().user.as_ref() == Some(user)) {
        return Err(RunError::Unfit(format!(
            "the fleet's clients would all act as {user}; use an endpoint that does not replace credentials, as `kubectl proxy` does"
        )));
    }
    Ok(targets)
}

impl Issuer<'_> {
    async fn target(&self, member: Member) -> Result<Target, RunError> {
        if member.program == Program::Kubelet && self.settings.has_node_certificates {
            return Ok(self
                .endpoint
                .target
                .with_certificate(self.certificate(&fill::node(member.node)).await?));
        }
        let pod = member.pod();
        let bound = json!({"apiVersion": "v1", "kind": "Pod", "name": pod.name()});
        let request = json!({"spec": {"boundObjectRef": bound, "expirationSeconds": self.settings.longest_run().as_secs()}});
        let path = format!(
            "/api/v1/namespaces/{}/serviceaccounts/{}/token",
            pod.namespace(),
            member.program.account()
        );
        let issued = self.send("request a token", ApiRequest::create(path, request.to_string())).await?;
        Ok(self.endpoint.target.with_token(issued["status"]["token"].as_str().unwrap_or_default())?)
    }

    async fn certificate(&self, node: &str) -> Result<CertifiedKey, RunError> {
        let key = generate_key().map_err(unusable)?;
        let spec = json!({
            "request": STANDARD.encode(signing_request(node, &key).map_err(unusable)?),
            "signerName": "kubernetes.io/kube-apiserver-client-kubelet",
            "usages": ["digital signature", "client auth"],
            "expirationSeconds": self.settings.longest_run().as_secs(),
        });
        let name = format!("{node}-{:08x}", rand::random::<u32>());
        let collection = SIGNING_REQUESTS.collection("");
        let path = format!("{collection}/{name}");
        self.send("request a node certificate", creation(collection, &name, json!({"spec": spec}))).await?;
        let approval = json!({"status": {"conditions": [{"type": "Approved", "status": "True", "reason": "WeirBench"}]}});
        self.send(
            "approve a node certificate",
            ApiRequest::patch(format!("{path}/approval"), approval.to_string()),
        )
        .await?;
        let signed = timeout(SIGNING_TIMEOUT, self.signed(&path)).await;
        self.send("delete a certificate request", ApiRequest::delete(path)).await?;
        let chain =
            signed.map_err(|_| unusable("the cluster did not sign the request within a minute"))??;
        let source = Path::new(&name);
        parse_key_pair(source, &chain, source, key.serialize_pem().as_bytes()).map_err(unusable)
    }

    async fn signed(&self, path: &str) -> Result<Vec<u8>, RunError> {
        loop {
            sleep(POLL_INTERVAL).await;
            let request = self.send("read a certificate request", ApiRequest::get(path)).await?;
            if let Some(chain) = request["status"]["certificate"].as_str() {
                return STANDARD.decode(chain).map_err(unusable);
            }
        }
    }

    async fn send(&self, operation: &'static str, request: ApiRequest) -> Result<Value, RunError> {
        let body = fill::send_with_retries(&self.client, &request).await;
        let body = body.map_err(|source| fill::request_error(operation, source))?;
        serde_json::from_slice(&body).map_err(|error| self.endpoint.decode_error(&request.path, error.into()))
    }
}

fn signing_request(node: &str, key: &KeyPair) -> Result<String, rcgen::Error> {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::OrganizationName, "system:nodes");
    params.distinguished_name.push(DnType::CommonName, format!("system:node:{node}"));
    params.serialize_request(key)?.pem()
}

fn unusable(cause: impl std::fmt::Display) -> RunError {
    RunError::Unfit(format!(
        "cannot get a node certificate: {cause}; without --node-certificates, kubelets use tokens"
    ))
}
