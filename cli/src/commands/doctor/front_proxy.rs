//! Checks the setup for client certificates against the apiserver.

use std::path::Path;

use weir_upstream::{ConnectError, ForwardError, RemoteUser, Upstream};

use super::certificates;
use super::report::{Check, causes};
use crate::args::tls::TlsArguments;
use crate::cluster::requests::{self, RequestError, Session};

/// A user without permissions, in the group by which the FlowSchema selects front-proxy checks.
const USER: &str = "weir:nobody:doctor";
const GROUP: &str = "weir:front-proxy-check";
/// The config map in which the apiserver publishes its client CAs.
const AUTHENTICATION: &str = "/api/v1/namespaces/kube-system/configmaps/extension-apiserver-authentication";

/// No checks without the front-proxy flags.
pub(super) async fn check(upstream: &Upstream, session: &Session, tls: &TlsArguments) -> Vec<Check> {
    let mut checks = Vec::new();
    if upstream.is_front_proxy() {
        checks.push(check_forwarding(upstream).await);
    }
    if let Some(path) = &tls.client_ca_file {
        checks.extend(check_client_cas(session, path).await);
    }
    checks
}

async fn check_forwarding(upstream: &Upstream) -> Check {
    let check = Check::new("the apiserver accepts weir as a front proxy");
    let user = RemoteUser::new(USER).and_then(|user| user.in_groups([GROUP]));
    let user = user.expect("the constants are header values");
    match requests::forwarded_user(upstream, &user).await {
        Ok(seen) if seen["groups"].as_array().is_some_and(|groups| groups.iter().any(|group| group == GROUP)) => {
            check
        }
        Ok(_) => check
            .fail("the apiserver ignores the groups that weir sends as a front proxy", "it takes the user's name from weir, but not the groups")
            .with_remedy("give weir the apiserver's --requestheader-group-headers"),
        Err(RequestError::Forward(ForwardError::Unreachable(error @ ConnectError::NotFrontProxy { .. }))) => {
            check.fail("the apiserver does not accept weir as a front proxy", error).with_remedy(
                "use a certificate from the apiserver's --requestheader-client-ca-file with a common name in its \
                 --requestheader-allowed-names, and give weir its --requestheader-username-headers",
            )
        }
        Err(error) => check.fail("a request as a front proxy failed", causes(&error)),
    }
}

/// `None` if the apiserver's CAs are unknown: weir's roles do not allow reading them.
async fn check_client_cas(session: &Session, path: &Path) -> Option<Check> {
    let config_map = requests::get(&session.connection, AUTHENTICATION).await.ok()?;
    let trusted = certificates::parse(config_map["data"]["client-ca-file"].as_str()?.as_bytes());
    let own = certificates::read(path);
    if own.is_empty() {
        return None;
    }
    let check = Check::new("the apiserver trusts every CA in --client-ca-file");
    Some(match own.iter().filter(|ca| !trusted.contains(ca)).count() {
        0 => check,
        others => check
            .fail(
                "the apiserver does not trust every CA in --client-ca-file",
                format!("it lacks {others} of {}, whose users weir would let in", own.len()),
            )
            .with_remedy("give weir the apiserver's own --client-ca-file"),
    })
}
