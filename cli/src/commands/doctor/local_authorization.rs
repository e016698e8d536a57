//! Checks local authorization by running the proxy's own reader until it has a verdict.

use std::time::Duration;

use tokio::time::{sleep, timeout};
use weir_proxy::{Authorizer, AuthorizerOptions, RbacReader, UpstreamAuthorizers};
use weir_upstream::Upstream;

use super::report::Check;

/// The timeout for reading `/flagz` and the RBAC objects. The check takes this long if an apiserver is down.
const TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The values of `--upstream-authorizers` and `--trust-authorization-config`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct LocalFlags {
    pub(super) authorizers: UpstreamAuthorizers,
    pub(super) trusts_config: bool,
}

pub(super) async fn check(upstream: &Upstream, flags: LocalFlags) -> Check {
    let options = AuthorizerOptions {
        upstream_authorizers: flags.authorizers,
        trusts_authorization_config: flags.trusts_config,
        ..AuthorizerOptions::default()
    };
    let authorizer = Authorizer::new(upstream.clone(), options);
    let reader = RbacReader::new(upstream.clone(), authorizer.clone(), "doctor");
    let settled = async {
        loop {
            let verdict = authorizer.local_verdict();
            if verdict.is_settled() {
                return verdict;
            }
            sleep(POLL_INTERVAL).await;
        }
    };
    let verdict = tokio::select! {
        biased;
        verdict = timeout(TIMEOUT, settled) => verdict.unwrap_or_else(|_| authorizer.local_verdict()),
        () = Box::pin(reader.run()) => authorizer.local_verdict(),
    };
    if verdict.is_disabled() {
        return Check::new("local authorization is off").found(verdict.cause());
    }
    let check = Check::new("local authorization is on");
    if verdict.is_on() {
        return check.found(format!("{} ({})", verdict.cause(), verdict.authorizers()));
    }
    let detail = format!("{}; every read costs an access review", verdict.cause());
    let check = match verdict.is_ruled_out_by_cluster() {
        true => Check::new("local authorization is off").found(detail),
        false => check.warn("local authorization is off", detail),
    };
    match verdict.remedy() {
        Some(remedy) => check.with_remedy(remedy),
        None => check,
    }
}
