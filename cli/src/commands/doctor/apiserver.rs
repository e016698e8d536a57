//! Checks each apiserver: whether it is reachable, accepts weir's credentials, and runs a supported release.

use futures_util::future::join_all;
use http::StatusCode;
use weir_upstream::{Connection, Role, Upstream};

use super::report::{Check, Outcome, Report, causes};
use crate::cluster::requests::{self, RequestError, Session};
use crate::version_check::{NEWEST_TESTED, OLDEST_SUPPORTED, is_unsupported, is_untested};

const RENEW: &str = "renew the token or client certificate in the kubeconfig; `kubectl auth whoami` tests it";

/// Returns a session with the first apiserver that accepts weir. Since weir then works, an apiserver that is
/// unreachable is only a warning.
pub(super) async fn check(upstream: &Upstream, report: &mut Report) -> Option<Session> {
    let instances = upstream.instances();
    let connections =
        join_all(instances.iter().map(|instance| Box::pin(instance.connect(Role::Review)))).await;
    let unreachable = if connections.iter().any(Result::is_ok) { Outcome::Warning } else { Outcome::Error };
    let mut checks = Vec::new();
    let mut first = None;
    for (instance, connection) in instances.iter().zip(connections) {
        let reachable = Check::new(format!("{} is reachable", instance.name()));
        match connection {
            Ok(connection) => {
                checks.push(reachable);
                let session = check_connection(connection, &mut checks).await;
                first = first.or(session);
            }
            Err(error) => {
                let problem = format!("{} is unreachable", instance.name());
                let remedy = error.remedy().unwrap_or("check the kubeconfig's server and --upstream");
                checks.push(reachable.fault(unreachable, problem, causes(&error)).with_remedy(remedy));
            }
        }
    }
    report.add("apiserver", checks);
    first
}

async fn check_connection(connection: Connection, checks: &mut Vec<Check>) -> Option<Session> {
    let name = connection.instance().name().to_owned();
    let accepts = Check::new(format!("{name} accepts weir's credentials"));
    let session = match Session::open(connection).await {
        Ok(session) => session,
        Err(error) => {
            let problem = format!("{name} has not accepted weir's credentials");
            checks.push(accepts.fail(problem, causes(&error)).with_remedy(remedy(&error)));
            return None;
        }
    };
    checks.push(accepts.found(format!("weir is the user {:?}", session.user)));
    checks.push(check_release(&session.connection).await);
    Some(session)
}

fn remedy(error: &RequestError) -> &'static str {
    match error {
        RequestError::Status { status: StatusCode::FORBIDDEN, .. } => {
            "give the kubeconfig's user a token or client certificate, and keep the role system:basic-user bound"
        }
        RequestError::Status { status: StatusCode::NOT_FOUND, .. } | RequestError::NotJson => {
            "check that the server is a kube-apiserver of a supported release"
        }
        RequestError::Status { status: StatusCode::UNAUTHORIZED, .. } | RequestError::Send(_) => RENEW,
        _ => "check the apiserver's /readyz, and try again",
    }
}

async fn check_release(connection: &Connection) -> Check {
    let name = connection.instance().name();
    let check = Check::new(format!("{name} runs a supported release"));
    let version = match requests::get(connection, "/version").await {
        Ok(version) => version["gitVersion"].as_str().unwrap_or_default().to_owned(),
        Err(error) => {
            return check.warn(
                format!("the release of {name} is unknown"),
                format!("cannot get /version: {}", causes(&error)),
            );
        }
    };
    if is_untested(&version) {
        let [major, minor] = NEWEST_TESTED;
        let detail = format!("it runs {version}, and this weir was tested up to {major}.{minor}");
        return check
            .warn(format!("{name} runs an untested release"), detail)
            .with_remedy("upgrade weir to a release that names this one");
    }
    if !is_unsupported(&version) {
        return check.found(version);
    }
    let [major, minor] = OLDEST_SUPPORTED;
    let detail = format!("it runs {version}, where consistent reads of quiet resources may time out");
    check
        .fail(format!("{name} runs an unsupported release"), detail)
        .with_remedy(format!("upgrade to Kubernetes {major}.{minor} or later"))
}
