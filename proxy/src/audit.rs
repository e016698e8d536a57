//! Audit logging for responses served from mirrors, which upstream's audit log does not see. Events are
//! `audit.k8s.io/v1` at Metadata level, in kube-apiserver's format, and never include a body.
//!
//! There is one rule: a read that the [`AuditPolicy`] covers is recorded with its user, or else passed through, so that
//! upstream records it. weir passes the read if it does not know the user, or if a sink is down. That is decided before
//! the response, and the events of a response that has begun are always queued.

pub(crate) mod console;
pub(crate) mod context;
mod event;
pub(crate) mod file;
mod metrics;
mod sink;
pub(crate) mod webhook;

use std::sync::Arc;

use prometheus_client::registry::Registry;

pub(crate) use self::event::{Event, Stage};
use self::metrics::SinkMetrics;
pub use self::sink::Sink;
use crate::auth::audit_policy::AuditPolicy;

/// The audit policy and its sinks. Clones share the sinks.
#[derive(Clone, Debug)]
pub struct Audit {
    policy: AuditPolicy,
    sinks: Arc<[Sink]>,
}

impl Audit {
    /// Sends events to all `sinks`. The authorizer needs the same policy.
    pub fn new(policy: AuditPolicy, sinks: Vec<Sink>) -> Self {
        Self { policy, sinks: sinks.into() }
    }

    /// Registers the sinks' metrics.
    pub fn register(&self, registry: &mut Registry) {
        if !self.sinks.is_empty() {
            registry.register_collector(Box::new(SinkMetrics(self.sinks.clone())));
        }
    }

    pub(crate) fn policy(&self) -> &AuditPolicy {
        &self.policy
    }

    /// Whether all sinks accept the events of a new response.
    pub(crate) fn is_up(&self) -> bool {
        self.sinks.iter().all(Sink::is_up)
    }
}
