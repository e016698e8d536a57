//! Authorization options.

use std::num::NonZeroU32;
use std::time::Duration;

use clap::Args;
use weir_proxy::UpstreamAuthorizers;

use crate::args::{heading, parse};

/// Options for authorizing reads and reauthorizing open watches.
#[derive(Clone, Debug, Args)]
pub(crate) struct AuthorizationArguments {
    /// Access reviews per second for reauthorizing open watches. A full round takes the number of distinct
    /// reviews divided by this; subjects of RBAC changes go first.
    #[arg(long, value_name = "N", default_value_t = weir_proxy::DEFAULT_RECHECK_RATE)]
    #[arg(help_heading = heading::AUTHORIZATION)]
    pub(crate) recheck_rate: NonZeroU32,
    /// The time between two reviews of an open watch and its token, from 1s to 5m. A change of RBAC, or another revocation that weir
    /// sees, does not wait for it. A third of --recheck-limit applies if that is shorter.
    #[arg(long, value_name = "DURATION", default_value = "5m", value_parser = parse::recheck_interval)]
    #[arg(help_heading = heading::AUTHORIZATION)]
    pub(crate) recheck_interval: Duration,
    /// End an open watch after its reauthorization has failed to get a decision for this long.
    #[arg(long, value_name = "DURATION", default_value = "1h", value_parser = parse::duration)]
    #[arg(help_heading = heading::AUTHORIZATION)]
    pub(crate) recheck_limit: Duration,
    /// The authorizers that the apiserver's chain begins with, which weir then evaluates itself: auto (read
    /// /flagz), none (review every read), RBAC or Node,RBAC. Name them only if no webhook precedes them.
    #[arg(long, value_name = "AUTHORIZERS", default_value = "auto")]
    #[arg(help_heading = heading::AUTHORIZATION)]
    pub(crate) upstream_authorizers: UpstreamAuthorizers,
    /// Evaluate the named authorizers even if /flagz shows an --authorization-config file, which weir cannot read. If a webhook
    /// precedes them in that file, weir serves reads that the webhook denies.
    #[arg(long, requires = "upstream_authorizers", help_heading = heading::AUTHORIZATION)]
    pub(crate) trust_authorization_config: bool,
}
