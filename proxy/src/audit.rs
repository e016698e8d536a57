//! Audit logging for responses served from mirrors, which upstream's audit log does not see. Events are
//! `audit.k8s.io/v1` at Metadata level, in kube-apiserver's format, and never include a body.
//!
//! While a sink is down, audited requests are passed through, so that upstream logs them.

pub(crate) mod context;
mod event;
pub(crate) mod file;
mod sink;
pub(crate) mod webhook;

use std::sync::Arc;

use prometheus_client::registry::Registry;
use weir_core::GroupVersionResource;

pub(crate) use self::event::{Event, Stage};
pub use self::sink::Sink;
use crate::auth::audit_policy::AuditPolicy;

/// The audit policy and its sinks. Clones share them.
#[derive(Clone, Debug)]
pub struct Audit(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    policy: AuditPolicy,
    sinks: Vec<Sink>,
}

impl Audit {
    /// Sends events for the resources of `policy` to all `sinks`. Without a sink, nothing is audited.
    pub fn new(policy: AuditPolicy, sinks: Vec<Sink>) -> Self {
        Self(Arc::new(Shared { policy, sinks }))
    }

    /// Registers the sinks' metrics.
    pub fn register(&self, registry: &mut Registry) {
        for sink in &self.0.sinks {
            sink.register(registry);
        }
    }

    /// Whether reads of a resource are audited.
    pub(crate) fn covers(&self, resource: &GroupVersionResource) -> bool {
        !self.0.sinks.is_empty() && self.0.policy.covers(resource)
    }

    /// Whether all sinks accept events.
    pub(crate) fn is_up(&self) -> bool {
        self.0.sinks.iter().all(Sink::is_up)
    }

    /// Queues an event on all sinks.
    pub(crate) fn enqueue(&self, event: &Event) {
        let line = event.line();
        for sink in &self.0.sinks {
            sink.enqueue(line.clone());
        }
    }
}
