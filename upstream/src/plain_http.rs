//! Keeps tokens out of plain HTTP that leaves this machine.
//!
//! The URL alone decides. A name that resolves to a loopback address at the start may lead elsewhere later, and behind a
//! proxy even 127.0.0.1 is another machine.

use std::net::IpAddr;

use crate::error::LoadError;
use crate::kubeconfig::{Origin, Settings};
use crate::resolve::Target;

/// Fails if requests to `target` would leave this machine without TLS.
pub(crate) fn require_protection(target: &Target) -> Result<(), LoadError> {
    let is_loopback = target.host.eq_ignore_ascii_case("localhost")
        || target.host.parse::<IpAddr>().is_ok_and(|address| address.to_canonical().is_loopback());
    if target.server_name.is_some() || (is_loopback && target.proxy.is_none()) {
        return Ok(());
    }
    let proxy = target.proxy.as_ref().map(ToString::to_string);
    Err(LoadError::PlainHttp { server: target.name.clone(), proxy })
}

/// The origin from which the credentials for `targets` are reloaded. An unprotected target is accepted only for a user
/// without a token or password, as an audit webhook often has. There is no reload then, which could bring a token.
pub(crate) fn reload_origin<'a>(
    origin: Origin,
    settings: &Settings,
    targets: impl IntoIterator<Item = &'a Target>,
) -> Result<Origin, LoadError> {
    let user = &settings.user;
    let has_secret = user.token.is_some()
        || user.token_file.is_some()
        || user.username.is_some()
        || user.auth_provider.is_some()
        || user.exec.is_some();
    match targets.into_iter().try_for_each(require_protection) {
        Ok(()) => Ok(origin),
        Err(error) if has_secret => Err(error),
        Err(_) => Ok(Origin::Nothing),
    }
}

#[cfg(test)]
mod tests {
    //! Loading opens no connection.

    use serde_json::{Value, json};
    use weir_daemon::Lifecycle;

    use super::*;
    use crate::testing::{TestFile, kubeconfig};
    use crate::{ServerRoute, Upstream, UpstreamOptions};

    /// Loads a kubeconfig as a server does, and asserts that the load generator decides alike.
    async fn load(cluster: &Value, user: &Value) -> Result<Upstream, LoadError> {
        let file = TestFile::new(&kubeconfig(cluster, user));
        let origin = Origin::Kubeconfig { path: Some(file.path.clone()), context: None };
        let access = ServerRoute::read(&origin).await.unwrap().log_in(Lifecycle::new()).await;
        let loaded = Upstream::load(UpstreamOptions::new(origin, Vec::new()), &Lifecycle::new()).await;
        assert_eq!(access.is_ok(), loaded.is_ok(), "{cluster} {user}");
        loaded
    }

    #[tokio::test]
    async fn plain_http_carries_tokens_only_to_loopback() {
        for server in ["http://127.0.0.9:1", "http://LocalHost:1", "http://[::1]:1", "https://192.0.2.1"] {
            let upstream = load(&json!({"server": server}), &json!({"token": "t"})).await.unwrap();
            upstream.require_protection().unwrap();
        }
    }

    #[tokio::test]
    async fn an_unprotected_server_gets_no_secret_of_weir_or_of_a_client() {
        let users = [
            json!({"token": "t"}),
            json!({"tokenFile": "/nonexistent"}),
            json!({"username": "u", "password": "p"}),
            json!({"auth-provider": {"name": "oidc"}}),
            json!({"exec": {"command": "/nonexistent"}}),
        ];
        for cluster in [
            json!({"server": "http://192.0.2.1"}),
            json!({"server": "http://127.0.0.1:1", "proxy-url": "http://127.0.0.1:2"}),
            json!({"server": "http://localhost:1", "proxy-url": "socks5://127.0.0.1:2"}),
        ] {
            for user in &users {
                let error = load(&cluster, user).await.unwrap_err();
                assert!(matches!(error, LoadError::PlainHttp { .. }), "{cluster} {user}: {error}");
            }
            let anonymous = load(&cluster, &json!({})).await.unwrap();
            assert!(anonymous.require_protection().is_err(), "{cluster}");
        }
        assert!(load(&json!({"server": "http://u:p@192.0.2.1"}), &json!({})).await.is_err());
        let without_scheme = load(&json!({"server": "192.0.2.1:80"}), &users[0]).await.unwrap();
        assert!(without_scheme.require_protection().is_err());
    }

    #[test]
    fn no_reload_brings_a_token_for_an_unprotected_server() {
        let target = Target::new(&"http://localhost.example".parse().unwrap(), None).unwrap();
        let origin = reload_origin(Origin::InCluster, &Settings::default(), [&target]).unwrap();
        assert!(matches!(origin, Origin::Nothing));
    }
}
