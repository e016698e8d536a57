//! Checks that upstream honours `shardSelector`. An apiserver without the feature ignores the parameter, and
//! then sends or deletes everything. One with the feature adds `shardInfo` to a list of built-in objects.

#[cfg(test)]
mod tests;

use std::{slice, sync::Arc, time::Duration};

use futures_util::future::join_all;
use http::{Request, Response, StatusCode, header};
use tokio::time::{Instant, timeout};
use tracing::debug;

use super::{
    ForwardedBody, PoolKind,
    retry::{RetryPolicy, RetryingRequest},
    shard_check::{Checked, SELECTOR, TIMEOUT, check_request, has_shard_info, read_json},
};
use crate::{
    connection::Role,
    error::{ConnectError, ForwardError},
    front_proxy::{FrontProxy, RemoteUser},
    gateway::is_from_apiserver,
    instance::{Instance, ShardCheck, ShardSupport},
    metrics::Purpose,
    pool::TrafficClass,
    request::{RequestBody, path_of},
    upstream::{Affinity, Upstream},
};

/// The lists with which weir checks an instance under its own identity. It tries them in order until one is not forbidden.
/// The chart's roles allow the first.
const OWN_LISTS: [&str; 3] = [
    "/apis/rbac.authorization.k8s.io/v1/clusterroles",
    "/api/v1/namespaces/default/pods",
    "/api/v1/namespaces/default/configmaps",
];
/// The time for which a result is reused. No apiserver restarts with other feature gates that quickly.
const MAX_AGE: Duration = Duration::from_secs(1);
/// Reads wait for weir's own check, and then for that of their connection. This timeout is short, so that a hung apiserver
/// costs a read only the second one.
const OWN_CHECK_TIMEOUT: Duration = Duration::from_secs(1);

impl Upstream {
    /// The support for `shardSelector` of the instance that has the least. An instance that does not respond
    /// keeps its last result. Each is asked at most once a second.
    pub async fn shard_support(&self) -> ShardSupport {
        let instances = self.instances();
        let results = join_all(instances.iter().map(|instance| self.support_of(instance))).await;
        results.into_iter().max().unwrap_or_default()
    }

    async fn support_of(&self, instance: &Arc<Instance>) -> ShardSupport {
        // The semaphore is never closed.
        let _turn = instance.shard_check_turn.acquire().await;
        let last = *instance.shard_check.load_full();
        // Requests avoid a suspect instance while there is another, so waiting for it would only delay them.
        let is_avoided = instance.is_suspect() && !self.is_suspect();
        if is_avoided || last.at.is_some_and(|at| at.elapsed() < MAX_AGE) {
            return last.support;
        }
        let checked = timeout(OWN_CHECK_TIMEOUT, Box::pin(self.check_as_weir(instance))).await.ok().flatten();
        let support = checked.unwrap_or(last.support);
        instance.shard_check.store(Arc::new(ShardCheck { support, at: Some(Instant::now()) }));
        support
    }

    /// `None` if the instance gives no conclusive response.
    async fn check_as_weir(&self, instance: &Arc<Instance>) -> Option<ShardSupport> {
        let mut auth = self.credentials().headers().await.ok()?;
        auth.headers.insert(header::USER_AGENT, Role::Proof.user_agent());
        for path in OWN_LISTS {
            let list = check_request(path, SELECTOR, &auth.headers).ok()?;
            let policy = RetryPolicy::Once;
            let list = RetryingRequest::new(self, list, PoolKind::Own, TrafficClass::Reads, policy);
            let counted = self.requests().start(Purpose::Discovery);
            let response = counted.finish(list.send(slice::from_ref(instance)).await).ok()?;
            match response.status() {
                StatusCode::FORBIDDEN | StatusCode::NOT_FOUND if is_from_apiserver(&response) => {}
                StatusCode::OK => {
                    let is_honoured = has_shard_info(&read_json(response.into_body()).await.ok()?);
                    return Some(if is_honoured { ShardSupport::Honoured } else { ShardSupport::Ignored });
                }
                _ => return None,
            }
        }
        Some(ShardSupport::Forbidden)
    }

    /// Forwards a deletecollection that has a shard selector, as `user` or else with its own credentials.
    /// Returns `None`, without sending it, if the server ignores the selector.
    ///
    /// The request gets a connection of its own, on which its caller first lists the collection: behind a load
    /// balancer another connection may reach another apiserver, and an aggregated server may lack the feature. If
    /// that list fails, its response is returned.
    pub async fn delete_shard(
        &self,
        user: Option<&RemoteUser>,
        mut request: Request<RequestBody>,
        affinity: Affinity,
    ) -> Result<Option<Response<ForwardedBody>>, ForwardError> {
        let pool = match user {
            Some(user) => self.set_user(user, request.headers_mut()).map(|()| PoolKind::FrontProxy)?,
            None => self.choose_pool(request.headers_mut()).await?,
        };
        let counted = self.requests().start(Purpose::Passed);
        let (instance, mut connection) = match self.dedicated(pool, &mut request, affinity).await {
            Ok(found) => found,
            Err(error) => return counted.finish(Err(error)).map(Some),
        };
        let path = path_of(&request);
        pool.assert_user(request.headers(), self.credentials().front_proxy().map(FrontProxy::headers));
        let check = self.check_as_caller(&instance, &mut connection, path.path(), request.headers());
        let checked = timeout(TIMEOUT, Box::pin(check)).await.unwrap_or_else(|elapsed| Err(elapsed.into()));
        let checked = checked.inspect_err(|error| debug!(%error, "cannot check a sharded deletion")).ok();
        // The deletion was not sent, so the client may repeat it.
        let unchecked = || ConnectError::Timeout { instance: instance.name().to_owned() };
        let response = match checked {
            Some(Checked::Honoured) => connection.send_once(&instance.endpoint, request).await,
            Some(Checked::Failed(response)) => Ok(response),
            Some(Checked::Ignored) => return Ok(None),
            None => Err(ForwardError::Unreachable(unchecked())),
        };
        Ok(Some(ForwardedBody::wrap(counted.finish(response)?, connection)))
    }
}
