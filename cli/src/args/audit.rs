//! Audit options, named as in kube-apiserver.

use std::path::PathBuf;

use clap::Args;
use tracing::warn;
use weir_core::policy::MirrorPolicy;
use weir_proxy::{AuditPolicy, FileOptions};

use crate::args::{heading, parse};

/// The audited resources and the audit sinks.
#[derive(Clone, Debug, Args)]
pub(crate) struct AuditArguments {
    /// Resources whose reads from a mirror are audited, if a file or webhook is set. Name them as for
    /// kubectl; * selects all.
    #[arg(long, value_name = "RESOURCE,…", value_delimiter = ',', default_value = "secrets")]
    #[arg(help_heading = heading::AUDIT)]
    pub(crate) audit: Vec<String>,
    /// File for audit events (audit.k8s.io/v1, level Metadata), one per line; - is standard output.
    #[arg(long, value_name = "FILE", value_parser = parse::path_or_empty(), help_heading = heading::AUDIT)]
    audit_log_path: Option<PathBuf>,
    /// Size in megabytes at which the audit log is rotated; 0 never rotates it.
    #[arg(long, value_name = "N", default_value_t = 100, help_heading = heading::AUDIT)]
    audit_log_maxsize: u32,
    /// Number of rotated audit logs to keep; 0 keeps all.
    #[arg(long, value_name = "N", default_value_t = 10, help_heading = heading::AUDIT)]
    audit_log_maxbackup: usize,
    /// Kubeconfig of a webhook that receives audit events in batches.
    #[arg(long, value_name = "FILE", help_heading = heading::AUDIT)]
    pub(crate) audit_webhook_config_file: Option<PathBuf>,
}

impl AuditArguments {
    /// Whether an audit file or webhook is configured.
    pub(crate) fn has_sink(&self) -> bool {
        self.file_options().is_some() || self.audit_webhook_config_file.is_some()
    }

    /// Warns about audited resources that are mirrored without a sink. Upstream never sees reads served from
    /// a mirror, so they would be in no audit log.
    pub(crate) fn warn_of_unaudited(&self, policy: &MirrorPolicy, audited: &AuditPolicy) {
        for resource in policy
            .loaded_at_startup()
            .iter()
            .filter(|resource| !self.has_sink() && audited.covers_group_resource(resource))
        {
            warn!(%resource, "reads from this mirror are not audited; set --audit-log-path or a webhook");
        }
    }

    /// The settings of the audit log, if there is one.
    pub(crate) fn file_options(&self) -> Option<FileOptions> {
        Some(FileOptions {
            path: self.audit_log_path.clone().filter(|path| !path.as_os_str().is_empty())?,
            max_bytes: match self.audit_log_maxsize {
                0 => u64::MAX,
                megabytes => u64::from(megabytes) << 20,
            },
            max_backups: self.audit_log_maxbackup,
        })
    }
}
