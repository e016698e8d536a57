//! Authorization options, and the authorizer built from them.

use std::num::NonZeroU32;
use std::time::Duration;

use clap::Args;
use weir_proxy::audited::Audited;
use weir_proxy::auth::{Authorizer, RbacReader, Rechecks, StandingLimits};
use weir_upstream::Upstream;

use crate::args::parse;
use crate::process::Process;

/// How the rights of clients are looked after.
#[derive(Clone, Debug, Args)]
pub(crate) struct RightsArguments {
    /// Access reviews per second for reauthorizing open watches. A full round takes the number of distinct
    /// reviews divided by this; subjects of RBAC changes go first.
    #[arg(long, value_name = "N", default_value = "12")]
    pub(crate) recheck_rate: NonZeroU32,
    /// End an open watch after its reauthorization has failed to get a decision for this long.
    #[arg(long, value_name = "DURATION", default_value = "1h", value_parser = parse::duration)]
    pub(crate) recheck_limit: Duration,
}

// === impl RightsArguments ===

impl RightsArguments {
    /// Builds the authorizer and spawns the tasks that reauthorize open watches.
    pub(crate) fn authorizer(&self, process: &Process, upstream: &Upstream, audited: Audited) -> Authorizer {
        let limits = StandingLimits { unanswered: self.recheck_limit, ..StandingLimits::default() };
        let authorizer = Authorizer::new(upstream.clone()).rechecked(limits).explaining(audited);
        process.metrics.with_registry(|registry| authorizer.register(registry));
        let rechecks = Rechecks::new(authorizer.clone(), self.recheck_rate).run();
        let rbac = RbacReader::new(upstream.clone(), authorizer.clone()).run();
        let stop = process.lifecycle.token();
        let both = Box::pin(async { tokio::join!(rechecks, rbac) });
        let until_stop = stop.clone().run_until_cancelled_owned(both);
        process.lifecycle.spawn("rights", async move {
            Box::pin(until_stop).await;
        });
        authorizer
    }
}
