//! Audit options, named as in kube-apiserver.

use std::net::SocketAddr;
use std::path::PathBuf;

use clap::Args;
use tracing::warn;
use weir_core::GroupResource;
use weir_core::policy::MirrorPolicy;
use weir_proxy::{DefaultAudit, FileOptions};

use crate::args::{heading, parse};

/// The audited resources and the audit sinks.
#[derive(Clone, Debug, Args)]
pub(crate) struct AuditArguments {
    /// Resources whose reads from a mirror are audited for every user, with the reason of an access review. Name
    /// them as for kubectl; * selects all. With a file or webhook, the default is secrets.
    #[arg(long, value_name = "RESOURCE,…", value_delimiter = ',', help_heading = heading::AUDIT)]
    audit: Vec<String>,
    /// Audit only the resources in --audit. By default weir also audits Secrets, and all other resources if it
    /// listens beyond loopback. Without a file or webhook, events go to standard output.
    #[arg(long, help_heading = heading::AUDIT)]
    pub(crate) no_default_audit: bool,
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

    /// The resources whose events have the reason of a review.
    pub(crate) fn named(&self) -> Vec<String> {
        if self.audit.is_empty() && self.has_sink() { vec!["secrets".to_owned()] } else { self.audit.clone() }
    }

    /// The audit of all other resources, in a process that listens at `address`.
    pub(crate) fn default_for(&self, address: SocketAddr) -> DefaultAudit {
        if self.no_default_audit {
            DefaultAudit::Off
        } else if address.ip().to_canonical().is_loopback() {
            DefaultAudit::Secrets
        } else {
            DefaultAudit::All
        }
    }

    /// Whether any read may be audited.
    pub(crate) fn is_on(&self) -> bool {
        !self.no_default_audit || self.named().iter().any(|name| !name.is_empty())
    }

    /// Warns if Secrets are mirrored and nothing is audited. Upstream never sees reads served from a mirror.
    pub(crate) fn warn_of_unaudited(&self, policy: &MirrorPolicy) {
        let resource = GroupResource::parse("secrets");
        if !self.is_on() && policy.loaded_at_startup().contains(&resource) {
            warn!(%resource, "reads from this mirror are not audited; remove --no-default-audit");
        }
    }

    /// The arguments that make a child process without a sink audit alike.
    pub(crate) fn child_arguments(&self) -> Vec<String> {
        let named = self.audit.iter().map(|name| format!("--audit={name}"));
        named.chain(self.no_default_audit.then(|| "--no-default-audit".to_owned())).collect()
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

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Command {
        #[command(flatten)]
        audit: AuditArguments,
    }

    #[test]
    fn the_default_follows_the_address_and_a_sink_names_secrets() {
        for (flags, address, named, default) in [
            ("", "127.0.0.1:1", "", DefaultAudit::Secrets),
            ("", "[::ffff:127.0.0.1]:1", "", DefaultAudit::Secrets),
            ("", "[::]:1", "", DefaultAudit::All),
            ("--audit pods", "192.0.2.1:1", "pods", DefaultAudit::All),
            ("--audit-log-path a", "[::1]:1", "secrets", DefaultAudit::Secrets),
            ("--audit-log-path a --audit pods", "[::1]:1", "pods", DefaultAudit::Secrets),
            ("--audit-log-path a --no-default-audit", "[::]:1", "secrets", DefaultAudit::Off),
            ("--no-default-audit", "[::]:1", "", DefaultAudit::Off),
        ] {
            let Command { audit } = Command::parse_from(["weir"].into_iter().chain(flags.split_whitespace()));
            let found = (audit.named().join(","), audit.default_for(address.parse().unwrap()));
            assert_eq!(found, (named.to_owned(), default), "{flags} {address}");
        }
    }
}
