//! Tests of every kind of kubeconfig user, checked by the credentials that a server receives.

mod rotation;

use std::{error::Error, time::Duration};

use base64::{Engine, engine::general_purpose::STANDARD};
use bytes::Bytes;
use http::{Request, header};
use serde_json::json;
use weir_daemon::Lifecycle;
use weir_daemon::clients::{ClientTls, ListenerCertificate};

use super::{ReloadCause, reload::RELOAD_INTERVAL};
use crate::{
    Affinity, FailureKind, LoadError, Origin, RequestBody, Role, Upstream, UpstreamOptions,
    saved_text::windows_forms,
    testing::{Authority, Peer, ServerProtocol, TestFile, TestServer, infallible, kubeconfig, text},
};

/// Starts a server that echoes the caller's credentials.
async fn echo_server(lifecycle: &Lifecycle, protocol: ServerProtocol) -> TestServer {
    TestServer::start(lifecycle, protocol, |request| async move {
        let header = |name: &str| {
            let values = request.headers().get_all(name).iter();
            values.map(|value| value.to_str().unwrap()).collect::<Vec<_>>().join(",")
        };
        let peer = request.extensions().get::<Peer>().unwrap();
        Ok(text(format!(
            "{}|{}|{}|{}",
            header("authorization"),
            header("impersonate-user"),
            header("impersonate-group"),
            peer.has_certificate
        )))
    })
    .await
}

async fn own_identity(upstream: &Upstream) -> String {
    let connection = upstream.instances()[0].connect(Role::Feed).await.unwrap();
    let response = connection.send(Request::new(Bytes::new())).await.unwrap();
    read(response.into_body()).await
}

async fn forwarded_identity(upstream: &Upstream) -> String {
    let body = http_body_util::Empty::new();
    let request = Request::new(RequestBody::new(http_body_util::BodyExt::map_err(body, infallible)));
    read(upstream.forward(request, Affinity(0)).await.unwrap().into_body()).await
}

async fn read<B>(body: B) -> String
where
    B: hyper::body::Body<Data = Bytes>,
    B::Error: std::fmt::Debug,
{
    let bytes = http_body_util::BodyExt::collect(body).await.unwrap().to_bytes();
    String::from_utf8(bytes.to_vec()).unwrap()
}

#[tokio::test]
async fn every_kind_of_user_is_sent_on_own_requests_and_never_on_forwarded_ones() {
    let lifecycle = Lifecycle::new();
    let server = echo_server(&lifecycle, ServerProtocol::Http2).await;
    let plugin = r#"echo '{"kind":"ExecCredential","apiVersion":"client.authentication.k8s.io/v1","status":{"token":"made"}}'"#;
    let token_file = TestFile::new("from-file\n");
    let cases = [
        (json!({}), "|||false"),
        (json!({"token": "abc"}), "Bearer abc|||false"),
        (json!({"token": "old", "tokenFile": token_file.path}), "Bearer from-file|||false"),
        (json!({"token": "inline", "tokenFile": "/nonexistent/token"}), "Bearer inline|||false"),
        (json!({"username": "bob"}), "Basic Ym9iOg==|||false"),
        (json!({"username": "bob", "password": "secret"}), "Basic Ym9iOnNlY3JldA==|||false"),
        (
            json!({"exec": {
                "apiVersion": "client.authentication.k8s.io/v1", "command": "sh", "args": ["-c", plugin],
                "interactiveMode": "Never",
            }}),
            "Bearer made|||false",
        ),
        (json!({"token": "abc", "as": "jane", "as-groups": ["a", "b"]}), "Bearer abc|jane|a,b|false"),
    ];
    for (user, expected) in cases {
        let upstream = server.upstream(&lifecycle, &user).await;
        assert_eq!(own_identity(&upstream).await, expected, "{user}");
        assert_eq!(forwarded_identity(&upstream).await, "|||false", "{user}");
        assert!(!upstream.has_client_certificate());
    }
}

#[tokio::test]
async fn a_client_certificate_is_presented_on_own_connections_only() {
    let lifecycle = Lifecycle::new();
    for protocol in [ServerProtocol::Http2, ServerProtocol::Http1] {
        let server = echo_server(&lifecycle, protocol).await;
        let certificate = TestFile::new(&server.authority.client_pem);
        let key = TestFile::new(&server.authority.client_key_pem);
        let unused = json!({"command": "/nonexistent/plugin"});
        let user = json!({"client-certificate": certificate.path, "client-key": key.path, "exec": unused});
        let upstream = server.upstream(&lifecycle, &user).await;
        assert!(upstream.has_client_certificate() && !upstream.credentials().has_header_credential());
        assert!(upstream.credentials().remedy_for_unauthorized().contains("--client-ca-file"));
        assert_eq!(own_identity(&upstream).await, "|||true");
        assert_eq!(forwarded_identity(&upstream).await, "|||false");
        let tls = ClientTls::new(ListenerCertificate::SelfSigned { names: Vec::new() }, None).unwrap();
        let error = upstream.export_listener_kubeconfig("0.0.0.0:1".parse().unwrap(), &tls).unwrap_err();
        assert!(error.to_string().contains("client certificate"));
    }
}

#[tokio::test]
async fn a_token_a_certificate_and_a_key_may_come_from_windows() {
    let lifecycle = Lifecycle::new();
    let server = echo_server(&lifecycle, ServerProtocol::Http2).await;
    let tokens = windows_forms("abc\n");
    let certificates = windows_forms(&server.authority.client_pem);
    let keys = windows_forms(&server.authority.client_key_pem);
    for ((token, certificate), key) in tokens.iter().zip(&certificates).zip(&keys) {
        let token = TestFile::new(token);
        let certificate = TestFile::new(certificate);
        let user = json!({
            "tokenFile": token.path, "client-certificate": certificate.path, "client-key-data": STANDARD.encode(key),
        });
        let upstream = server.upstream(&lifecycle, &user).await;
        assert_eq!(own_identity(&upstream).await, "Bearer abc|||true");
    }
}

#[tokio::test]
async fn on_a_401_credentials_are_read_again_and_the_request_is_sent_once_more() {
    let lifecycle = Lifecycle::new();
    let server = TestServer::start(&lifecycle, ServerProtocol::Http2, |request| async move {
        let mut response = text("in");
        if request.headers()[header::AUTHORIZATION] != "Bearer new" {
            *response.status_mut() = http::StatusCode::UNAUTHORIZED;
        }
        Ok(response)
    })
    .await;
    let token = TestFile::new("old");
    let file = TestFile::new(&server.kubeconfig(&json!({"tokenFile": token.path})));
    let origin = Origin::Kubeconfig { path: Some(file.path.clone()), context: None };
    let upstream = Upstream::load(UpstreamOptions::new(origin, Vec::new()), &lifecycle).await.unwrap();
    let connection = upstream.instances()[0].connect(Role::Feed).await.unwrap();

    std::fs::write(&token.path, "new").unwrap();
    let response = connection.send(Request::new(Bytes::new())).await.unwrap();
    assert_eq!(response.status(), 200);

    std::fs::write(&token.path, "newer").unwrap();
    assert_eq!(
        connection.send(Request::new(Bytes::new())).await.unwrap().status(),
        200,
        "no reload without a 401"
    );
}

#[tokio::test]
async fn the_kubeconfigs_tls_settings_apply_to_own_and_forwarded_requests() {
    let lifecycle = Lifecycle::new();
    let server = echo_server(&lifecycle, ServerProtocol::Http2).await;
    let load = async |cluster: serde_json::Value| {
        let file = TestFile::new(&kubeconfig(&cluster, &json!({})));
        let origin = Origin::Kubeconfig { path: Some(file.path.clone()), context: None };
        Upstream::load(UpstreamOptions::new(origin, Vec::new()), &lifecycle).await.unwrap()
    };
    let ca = TestFile::new(&server.authority.ca_pem);
    let other_ca = TestFile::new(&Authority::new(&[]).ca_pem);
    let url = server.url().to_string();

    let trusted = load(json!({"server": url, "certificate-authority": ca.path})).await;
    assert_eq!(own_identity(&trusted).await, "|||false");
    let skipped = load(json!({"server": url, "insecure-skip-tls-verify": true})).await;
    assert_eq!(
        (own_identity(&skipped).await.as_str(), forwarded_identity(&skipped).await.as_str()),
        ("|||false", "|||false")
    );
    for (wrong, remedy) in [
        (json!({"server": url, "certificate-authority": other_ca.path}), "set certificate-authority"),
        (
            json!({"server": url, "certificate-authority": ca.path, "tls-server-name": "other.example"}),
            "set tls-server-name",
        ),
    ] {
        let wrong = load(wrong).await;
        let error = wrong.instances()[0].connect(Role::Feed).await.unwrap_err();
        assert_eq!(error.kind(), FailureKind::Tls, "{error}");
        assert!(error.remedy().unwrap().starts_with(remedy), "{error:?}");
        let request = Request::new(RequestBody::default());
        assert_eq!(wrong.forward(request, Affinity(0)).await.unwrap_err().kind(), FailureKind::Tls);
    }
}

#[tokio::test]
async fn unusable_settings_are_rejected_with_a_clear_message() {
    let lifecycle = Lifecycle::new();
    let cases = [
        (
            json!({"server": "https://127.0.0.1:1", "proxy-url": "ftp://127.0.0.1:2"}),
            json!({}),
            "the proxy in the kubeconfig's proxy-url, or else in HTTPS_PROXY or HTTP_PROXY, is not valid; expected",
        ),
        (
            json!({"server": "https://127.0.0.1:1"}),
            json!({"tokenFile": "/nonexistent/token"}),
            "cannot read the token file /nonexistent/token",
        ),
        (
            json!({"server": "https://127.0.0.1:1"}),
            json!({"exec": {"apiVersion": "client.authentication.k8s.io/v1", "command": "/nonexistent/plugin"}}),
            r#"cannot use the credentials of the kubeconfig: the plugin "/nonexistent/plugin" is not installed; install"#,
        ),
        (
            json!({"server": "https://127.0.0.1:1"}),
            json!({"client-certificate-data": "UEVN"}),
            "cannot use the credentials of the kubeconfig: the client certificate has no key; add client-key",
        ),
        (
            json!({"server": "https://127.0.0.1:1", "certificate-authority-data": "UEVN"}),
            json!({}),
            r#"cannot use the credentials of the kubeconfig: no certificate found in "certificate-authority-data""#,
        ),
    ];
    for (cluster, user, expected) in cases {
        let file = TestFile::new(&kubeconfig(&cluster, &user));
        let origin = Origin::Kubeconfig { path: Some(file.path.clone()), context: None };
        let options = UpstreamOptions::new(origin, Vec::new());
        let error = Upstream::load(options, &lifecycle).await.unwrap_err();
        let message = format!("{error}: {}", error.source().map_or_default(ToString::to_string));
        assert!(message.starts_with(expected), "{message}");
    }
    let origin = Origin::Kubeconfig { path: Some("/nonexistent/config".into()), context: None };
    let error = Upstream::load(UpstreamOptions::new(origin, Vec::new()), &lifecycle).await.unwrap_err();
    assert!(matches!(error, LoadError::Kubeconfig { .. }));
    assert_eq!(error.to_string(), "cannot use the kubeconfig /nonexistent/config");
}

#[tokio::test]
async fn an_exported_kubeconfig_has_the_same_user_and_the_given_server() {
    let lifecycle = Lifecycle::new();
    let server = echo_server(&lifecycle, ServerProtocol::Http2).await;
    let upstream = server.upstream(&lifecycle, &json!({"token": "abc"})).await;
    let chain = TestFile::new(&format!("{}{}", server.authority.server_pem, server.authority.ca_pem));
    let key = TestFile::new(&server.authority.server_key_pem);
    let files = ListenerCertificate::Files { certificate: chain.path.clone(), key: key.path.clone() };
    let tls = ClientTls::new(files, None).unwrap();
    let text = upstream.export_listener_kubeconfig(server.address, &tls).unwrap();
    let file = TestFile::new(&text);
    let origin = Origin::Kubeconfig { path: Some(file.path.clone()), context: Some("weir".to_owned()) };
    let again = Upstream::load(UpstreamOptions::new(origin, Vec::new()), &lifecycle).await.unwrap();
    assert_eq!(own_identity(&again).await, "Bearer abc|||false");
}

async fn load(file: &TestFile, lifecycle: &Lifecycle) -> Upstream {
    let origin = Origin::Kubeconfig { path: Some(file.path.clone()), context: None };
    Upstream::load(UpstreamOptions::new(origin, Vec::new()), lifecycle).await.unwrap()
}

#[tokio::test]
async fn a_server_without_a_scheme_gets_plain_http_and_never_the_token() {
    let lifecycle = Lifecycle::new();
    let server = echo_server(&lifecycle, ServerProtocol::Plain).await;
    let file =
        TestFile::new(&kubeconfig(&json!({"server": server.address.to_string()}), &json!({"token": "abc"})));
    let upstream = load(&file, &lifecycle).await;
    assert_eq!(own_identity(&upstream).await, "|||false");
    assert!(!upstream.credentials().reload(ReloadCause::Unauthorized, 0).await);
    assert_eq!(own_identity(&upstream).await, "|||false");
}

/// Moves the clock forward and waits for the reload that falls due.
async fn reload_after(upstream: &Upstream, wait: Duration) {
    let before = upstream.credentials().generation();
    // The task starts its timer when it first runs.
    tokio::task::yield_now().await;
    tokio::time::pause();
    tokio::time::advance(wait).await;
    tokio::time::resume();
    let reloaded = async {
        let mut tick = tokio::time::interval(Duration::from_millis(2));
        while upstream.credentials().generation() == before {
            tick.tick().await;
        }
    };
    tokio::time::timeout(Duration::from_secs(20), reloaded).await.expect("a reload is due");
}

#[tokio::test]
async fn a_rotated_ca_file_is_read_after_a_tls_failure() {
    let lifecycle = Lifecycle::new();
    let server = echo_server(&lifecycle, ServerProtocol::Http2).await;
    for is_own in [true, false] {
        let ca = TestFile::new(&Authority::new(&[]).ca_pem);
        let cluster = json!({"server": server.url().to_string(), "certificate-authority": ca.path});
        let file = TestFile::new(&kubeconfig(&cluster, &json!({})));
        let upstream = load(&file, &lifecycle).await;
        std::fs::write(&ca.path, &server.authority.ca_pem).unwrap();
        let identity =
            if is_own { own_identity(&upstream).await } else { forwarded_identity(&upstream).await };
        assert_eq!(identity, "|||false");
    }
}

#[tokio::test]
async fn a_rotated_client_certificate_is_read_on_the_timer_and_after_its_rejection() {
    let lifecycle = Lifecycle::new();
    let server = echo_server(&lifecycle, ServerProtocol::Http2).await;
    for wait in [RELOAD_INTERVAL, Duration::ZERO] {
        let foreign = Authority::new(&[]);
        let certificate = TestFile::new(&foreign.client_pem);
        let key = TestFile::new(&foreign.client_key_pem);
        let user = json!({"client-certificate": certificate.path, "client-key": key.path});
        let file = TestFile::new(&server.kubeconfig(&user));
        let upstream = load(&file, &lifecycle).await;
        std::fs::write(&certificate.path, &server.authority.client_pem).unwrap();
        std::fs::write(&key.path, &server.authority.client_key_pem).unwrap();
        if wait.is_zero() {
            let connection = upstream.instances()[0].connect(Role::Audit).await.unwrap();
            connection.send(Request::new(Bytes::new())).await.unwrap_err();
        }
        reload_after(&upstream, wait).await;
        assert_eq!(own_identity(&upstream).await, "|||true");
    }
}

#[tokio::test]
async fn a_reload_keeps_the_context_and_survives_broken_files() {
    let lifecycle = Lifecycle::new();
    let server = echo_server(&lifecycle, ServerProtocol::Http2).await;
    let token = TestFile::new("first");
    let file = TestFile::new(&server.kubeconfig(&json!({"tokenFile": token.path})));
    let upstream = load(&file, &lifecycle).await;
    let other_context = server.kubeconfig(&json!({"token": "foreign"})).replace(r#""one""#, r#""two""#);
    let no_user = server.kubeconfig(&json!({})).replace(r#""users""#, r#""others""#);
    for (content, expected) in
        [(no_user.as_str(), "kept"), (other_context.as_str(), "second"), ("{broken", "third")]
    {
        std::fs::write(&file.path, content).unwrap();
        std::fs::write(&token.path, expected).unwrap();
        reload_after(&upstream, RELOAD_INTERVAL).await;
        assert_eq!(own_identity(&upstream).await, format!("Bearer {expected}|||false"));
    }
    std::fs::write(&token.path, "two\nlines").unwrap();
    assert!(
        !upstream.credentials().reload(ReloadCause::Unauthorized, upstream.credentials().generation()).await
    );
    assert_eq!(own_identity(&upstream).await, "Bearer third|||false");
    assert!(!lifecycle.is_stopping());
}

#[tokio::test]
async fn a_plugin_runs_in_the_background_and_its_failure_keeps_the_token() {
    let lifecycle = Lifecycle::new();
    let server = echo_server(&lifecycle, ServerProtocol::Http2).await;
    let credential = |token: &str| {
        let expiry = k8s_openapi::jiff::Timestamp::now() + Duration::from_secs(50);
        json!({"status": {"token": token, "expirationTimestamp": expiry}}).to_string()
    };
    let output = TestFile::new(&credential("first"));
    let runs = TestFile::new("");
    let script = format!("printf x >> {}; cat {}", runs.path.display(), output.path.display());
    let user = json!({"exec": {"command": "sh", "args": ["-c", script], "interactiveMode": "Never"}});
    let file = TestFile::new(&server.kubeconfig(&user));
    let upstream = load(&file, &lifecycle).await;
    for _ in 0..3 {
        assert_eq!(own_identity(&upstream).await, "Bearer first|||false");
    }
    assert_eq!(std::fs::read_to_string(&runs.path).unwrap(), "x", "requests do not run it");
    for (printed, expected) in [(String::new(), "first"), (credential("second"), "second")] {
        std::fs::write(&output.path, printed).unwrap();
        reload_after(&upstream, Duration::from_secs(25)).await;
        assert_eq!(own_identity(&upstream).await, format!("Bearer {expected}|||false"));
    }
    assert_eq!(std::fs::read_to_string(&runs.path).unwrap(), "xxx");
}

#[tokio::test]
async fn a_plugin_may_give_a_client_certificate() {
    let lifecycle = Lifecycle::new();
    let server = echo_server(&lifecycle, ServerProtocol::Http2).await;
    let Authority { client_pem, client_key_pem, .. } = &server.authority;
    let status = json!({"clientCertificateData": client_pem, "clientKeyData": client_key_pem});
    let output = TestFile::new(&json!({"status": status}).to_string());
    let upstream =
        server.upstream(&lifecycle, &json!({"exec": {"command": "cat", "args": [output.path]}})).await;
    assert_eq!(own_identity(&upstream).await, "|||true");
    assert_eq!(forwarded_identity(&upstream).await, "|||false");
}
