//! Proves on request that the instance behind the watches' connection is in contact with etcd. An instance
//! that is cut off keeps its watches open and silent, but fails a consistent list.

use std::convert::Infallible;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};
use tracing::debug;
use weir_upstream::Connection;

use super::{JSON, RbacReader, ReadError, collection, fetch};
use crate::auth::local::Input;
use crate::auth::rbac::RbacKind;

const TIMEOUT: Duration = Duration::from_secs(5);
/// The delay after a failure.
const RETRY_DELAY: Duration = Duration::from_secs(2);
/// After this many failures in a row, the reader moves to the next instance.
const MAX_FAILURES: u32 = 3;

impl RbacReader {
    /// Sends the probes that the local authorizer asks for, until the connection has to be replaced.
    pub(super) async fn probe_on_request(&self, connection: &Connection) -> Result<Infallible, ReadError> {
        // The name need not exist.
        let path = collection(Input::Rbac(RbacKind::ClusterRoleBinding))
            .with_param("fieldSelector", "metadata.name=weir-probe")
            .to_string();
        let mut requests = self.local().probe_requests();
        let mut failures = 0;
        loop {
            // The authorizer holds the sender, so the channel cannot close.
            let _ = requests.changed().await;
            let sent_at = Instant::now();
            let result = timeout(TIMEOUT, Box::pin(fetch(connection, &path, JSON))).await;
            let result = result.unwrap_or(Err(ReadError::Timeout));
            self.local().record_contact(result.is_ok().then_some(sent_at));
            let Err(error) = result else {
                failures = 0;
                requests.mark_unchanged();
                continue;
            };
            debug!(error = &error as &dyn std::error::Error, "probe for local authorization failed");
            failures += 1;
            if failures == MAX_FAILURES {
                return Err(error);
            }
            sleep(RETRY_DELAY).await;
        }
    }
}
