//! Audit options, named as in kube-apiserver, and the sinks built from them.

use std::path::PathBuf;

use clap::Args;
use tracing::warn;
use weir_core::policy::MirrorPolicy;
use weir_proxy::audit::file::{FileOptions, LogFile};
use weir_proxy::audit::webhook::Webhook;
use weir_proxy::audit::{Audit, Sink};
use weir_proxy::audited::Audited;
use weir_upstream::{Origin, Upstream, UpstreamOptions};

use crate::error::CliError;
use crate::process::Process;

/// Where audit events go, and of which answers.
#[derive(Clone, Debug, Args)]
pub(crate) struct AuditArguments {
    /// Resources whose reads from a mirror are audited, if a file or webhook is set; * selects all.
    #[arg(long, value_name = "RESOURCE,…", value_delimiter = ',', default_value = "secrets")]
    audit: Vec<String>,
    /// File for audit events (audit.k8s.io/v1, level Metadata), one per line.
    #[arg(long, value_name = "FILE")]
    audit_log_path: Option<PathBuf>,
    /// Size in megabytes at which the audit log is rotated.
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..))]
    audit_log_maxsize: u32,
    /// Number of rotated audit logs to keep; 0 keeps all.
    #[arg(long, value_name = "N", default_value_t = 10)]
    audit_log_maxbackup: usize,
    /// Kubeconfig of a webhook that receives audit events in batches.
    #[arg(long, value_name = "FILE")]
    audit_webhook_config_file: Option<PathBuf>,
}

// === impl AuditArguments ===

impl AuditArguments {
    /// Whether an audit file or webhook is configured.
    pub(crate) fn has_sink(&self) -> bool {
        self.audit_log_path.is_some() || self.audit_webhook_config_file.is_some()
    }

    /// The audited resources.
    pub(crate) fn audited(&self) -> Audited {
        Audited::of(&self.audit)
    }

    /// Warns about audited resources that are mirrored without a sink. Upstream never sees reads served from
    /// a mirror, so they would be in no audit log.
    pub(crate) fn warn_of_unaudited(&self, policy: &MirrorPolicy) {
        let audited = self.audited();
        for resource in policy.named.iter().filter(|resource| !self.has_sink() && audited.names(resource)) {
            warn!(%resource, "reads from this mirror are in no audit log without --audit-log-path or a webhook");
        }
    }

    /// Opens the file, loads the webhook's kubeconfig and spawns their writer tasks.
    pub(crate) async fn start(&self, process: &Process) -> Result<Audit, CliError> {
        let (lifecycle, mut sinks) = (&process.lifecycle, Vec::new());
        if let Some(path) = &self.audit_log_path {
            let options = FileOptions {
                path: path.clone(),
                max_bytes: u64::from(self.audit_log_maxsize) << 20,
                max_backups: self.audit_log_maxbackup,
            };
            let file = LogFile::open(options).map_err(|error| CliError::usage("--audit-log-path", error))?;
            let (sink, source) = Sink::new("file");
            sinks.push(sink);
            lifecycle.spawn("audit file", file.run(source, lifecycle.token().clone()));
        }
        if let Some(path) = &self.audit_webhook_config_file {
            let origin = Origin::Kubeconfig { path: Some(path.clone()), context: None };
            let to = Upstream::load(UpstreamOptions { origin, urls: Vec::new() }, lifecycle).await;
            let to = to.map_err(|error| CliError::usage("--audit-webhook-config-file", error))?;
            let (sink, source) = Sink::new("webhook");
            sinks.push(sink);
            lifecycle.spawn("audit webhook", Webhook::new(to).run(source, lifecycle.token().clone()));
        }
        let audit = Audit::new(self.audited(), sinks);
        process.metrics.with_registry(|registry| audit.register(registry));
        Ok(audit)
    }
}
