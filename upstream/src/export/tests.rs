//! Tests of the user and the server that a listener's kubeconfig gets. Nothing here connects or listens.

use http::{HeaderMap, header};
use serde_json::{Value, json};
use weir_daemon::Lifecycle;
use weir_daemon::clients::{ClientTls, ListenerCertificate};
use weir_daemon::reload::ReloadMetrics;

use super::ExportError;
use crate::testing::{Authority, TestFile, kubeconfig};
use crate::{FrontProxyFiles, Origin, RequestHeaders, Upstream, UpstreamOptions};

const LOOPBACK: &str = "127.0.0.1:6543";
const ELSEWHERE: [&str; 3] = ["0.0.0.0:6543", "[::]:6543", "192.0.2.7:6543"];

struct Fixture {
    ca: TestFile,
    certificate: TestFile,
    key: TestFile,
    lifecycle: Lifecycle,
}

impl Fixture {
    fn new() -> Self {
        let authority = Authority::new(&[]);
        let certificate = TestFile::new(&authority.client_pem);
        Self {
            ca: TestFile::new(&authority.ca_pem),
            certificate,
            key: TestFile::new(&authority.client_key_pem),
            lifecycle: Lifecycle::new(),
        }
    }

    fn certificate_user(&self) -> Value {
        json!({"client-certificate": self.certificate.path, "client-key": self.key.path})
    }

    async fn upstream(&self, user: &Value) -> Upstream {
        let cluster = json!({"server": "https://127.0.0.1:1", "insecure-skip-tls-verify": true});
        let file = TestFile::new(&kubeconfig(&cluster, user));
        let origin = Origin::Kubeconfig { path: Some(file.path.clone()), context: None };
        Upstream::load(UpstreamOptions::new(origin, Vec::new()), &self.lifecycle).await.unwrap()
    }
}

fn export(upstream: &Upstream, address: &str) -> Result<Value, ExportError> {
    export_with_ca(upstream, address, None)
}

fn export_with_ca(
    upstream: &Upstream,
    address: &str,
    client_ca: Option<&TestFile>,
) -> Result<Value, ExportError> {
    let client_ca = client_ca.map(|file| file.path.clone());
    let tls = ClientTls::new(ListenerCertificate::SelfSigned { names: Vec::new() }, client_ca).unwrap();
    let text = upstream.export_listener_kubeconfig(address.parse().unwrap(), &tls)?;
    assert!(super::is_exported_kubeconfig(&text), "weir would not replace its own file: {text}");
    Ok(serde_json::from_str(&text).unwrap())
}

fn exported_user(upstream: &Upstream, address: &str) -> Value {
    export(upstream, address).unwrap()["users"][0]["user"].clone()
}

fn is_loopback_user(upstream: &Upstream, user: &Value) -> bool {
    let value = format!("Bearer {}", user["token"].as_str().unwrap_or_default());
    let headers = HeaderMap::from_iter([(header::AUTHORIZATION, value.parse().unwrap())]);
    user.as_object().unwrap().len() == 1 && upstream.has_loopback_token(&headers)
}

#[tokio::test]
async fn a_certificate_user_gets_a_token_on_loopback_only() {
    let fixture = Fixture::new();
    let upstream = fixture.upstream(&fixture.certificate_user()).await;
    for address in ELSEWHERE {
        assert!(matches!(export(&upstream, address), Err(ExportError::ClientCertificate)), "{address}");
    }
    for address in [LOOPBACK, "127.0.0.2:6543", "[::1]:6543"] {
        assert!(is_loopback_user(&upstream, &exported_user(&upstream, address)), "{address}");
    }
    let restarted = fixture.upstream(&fixture.certificate_user()).await;
    assert_ne!(exported_user(&restarted, LOOPBACK), exported_user(&upstream, LOOPBACK));
}

#[tokio::test]
async fn a_user_with_a_certificate_and_a_token_keeps_the_token_off_loopback() {
    let fixture = Fixture::new();
    let mut user = fixture.certificate_user();
    user["token"] = json!("own");
    let upstream = fixture.upstream(&user).await;
    assert_eq!(exported_user(&upstream, ELSEWHERE[0]), json!({"token": "own"}));
    assert!(is_loopback_user(&upstream, &exported_user(&upstream, LOOPBACK)));
}

#[tokio::test]
async fn a_user_without_credentials_gets_a_token_on_loopback() {
    let fixture = Fixture::new();
    let upstream = fixture.upstream(&json!({})).await;
    assert!(is_loopback_user(&upstream, &exported_user(&upstream, LOOPBACK)));
}

#[tokio::test]
async fn a_user_with_a_token_is_copied() {
    let fixture = Fixture::new();
    let upstream = fixture.upstream(&json!({"token": "own"})).await;
    assert_eq!(exported_user(&upstream, LOOPBACK), json!({"token": "own"}));
}

#[tokio::test]
async fn a_front_proxy_copies_only_a_certificate_that_its_listener_trusts() {
    let fixture = Fixture::new();
    let upstream = fixture.upstream(&fixture.certificate_user()).await;
    let files = FrontProxyFiles {
        certificate: fixture.certificate.path.clone(),
        key: fixture.key.path.clone(),
        headers: RequestHeaders::default(),
    };
    upstream.enable_front_proxy(files, &fixture.lifecycle, &ReloadMetrics::default()).unwrap();
    let user = |address, ca: &TestFile| {
        export_with_ca(&upstream, address, Some(ca)).map(|config| config["users"][0]["user"].clone())
    };
    for address in [LOOPBACK, ELSEWHERE[0]] {
        assert_eq!(user(address, &fixture.ca).unwrap(), fixture.certificate_user());
    }
    let other = Fixture::new().ca;
    assert!(is_loopback_user(&upstream, &user(LOOPBACK, &other).unwrap()));
    assert!(matches!(user(ELSEWHERE[0], &other), Err(ExportError::ClientCertificate)));
}

#[tokio::test]
async fn the_server_is_an_address_that_can_be_dialed_and_verified() {
    let fixture = Fixture::new();
    let upstream = fixture.upstream(&json!({"token": "own"})).await;
    for (address, server, name) in [
        (LOOPBACK, "https://127.0.0.1:6543", None),
        ("0.0.0.0:6543", "https://127.0.0.1:6543", None),
        ("[::]:6543", "https://127.0.0.1:6543", None),
        ("[::1]:6543", "https://[::1]:6543", None),
        ("192.0.2.7:6543", "https://192.0.2.7:6543", Some("localhost")),
    ] {
        let config = export(&upstream, address).unwrap();
        let cluster = &config["clusters"][0]["cluster"];
        assert_eq!((cluster["server"].as_str(), cluster["tls-server-name"].as_str()), (Some(server), name));
        assert!(cluster["certificate-authority-data"].is_string(), "{cluster}");
        assert!(cluster["insecure-skip-tls-verify"].is_null(), "{cluster}");
    }
}
