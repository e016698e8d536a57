//! Audit logging for responses served from mirrors, which upstream's audit log does not see. Events are
//! `audit.k8s.io/v1` at Metadata level, in kube-apiserver's format, and never include a body.
//!
//! The default audit must cost upstream next to nothing, and no client may wait for it. So it has weaker rules than the
//! audit of a resource that the operator has named:
//!
//! | [`Rule`] | the reason and the user | while a sink is down |
//! |---|---|---|
//! | `Named` | come from upstream before the response | the read is passed through, so that upstream logs it |
//! | `DefaultSecrets` | no reason; `lookups` finds an unknown user later | the same, under the fallback limiter |
//! | `DefaultOthers` | the same | the event is dropped |

pub(crate) mod console;
pub(crate) mod context;
mod event;
pub(crate) mod file;
mod lookups;
mod metrics;
mod rule;
mod sink;
pub(crate) mod webhook;

use std::sync::Arc;

use prometheus_client::registry::Registry;
use weir_core::GroupVersionResource;

pub(crate) use self::event::{Event, Stage};
use self::lookups::Lookups;
use self::metrics::SinkMetrics;
pub use self::rule::DefaultAudit;
pub(crate) use self::rule::Rule;
pub use self::sink::Sink;
use self::sink::Sinks;
use crate::auth::UserLookup;
use crate::auth::audit_policy::AuditPolicy;

/// The audit policy and its sinks. Clones share them.
#[derive(Clone, Debug)]
pub struct Audit(Arc<Shared>);

/// The reads that are audited.
#[derive(Clone, Debug)]
pub struct AuditOptions {
    /// The resources whose events have the reason of a review. The authorizer needs the same policy.
    pub named: AuditPolicy,
    /// The audit of all other resources.
    pub default: DefaultAudit,
}

#[derive(Debug)]
struct Shared {
    options: AuditOptions,
    sinks: Sinks,
    lookups: Arc<Lookups>,
}

impl Audit {
    /// Sends events to all `sinks`. Without a sink, nothing is audited.
    pub fn new(options: AuditOptions, sinks: Vec<Sink>) -> Self {
        let sinks = Sinks(sinks.into());
        Self(Arc::new(Shared { options, lookups: Arc::new(Lookups::new(sinks.clone())), sinks }))
    }

    /// Registers the sinks' metrics.
    pub fn register(&self, registry: &mut Registry) {
        if !self.0.sinks.0.is_empty() {
            registry.register_collector(Box::new(SinkMetrics(self.0.sinks.clone())));
        }
    }

    /// The rule for the reads of a resource. `None` if they are not audited.
    pub(crate) fn rule(&self, resource: &GroupVersionResource) -> Option<Rule> {
        let AuditOptions { named, default } = &self.0.options;
        if self.0.sinks.0.is_empty() {
            return None;
        }
        if named.covers(resource) { Some(Rule::Named) } else { default.rule(resource) }
    }

    /// Has a token's user looked up for its later reads.
    pub(crate) fn look_up(&self, lookup: UserLookup) {
        self.0.lookups.start(lookup);
    }

    /// Whether all sinks accept events.
    pub(crate) fn is_up(&self) -> bool {
        self.0.sinks.0.iter().all(Sink::is_up)
    }
}
