//! The world's audit sinks: a file and an optional webhook.

use std::path::PathBuf;

use weir_core::GroupResource;
use weir_daemon::Lifecycle;
use weir_proxy::{Audit, AuditPolicy, FileOptions, LogFile, NamedResources, Sink, Webhook};

use super::cluster::Directory;
use super::{Settings, World};

impl World {
    /// The audit log's path.
    pub(crate) fn audit_log(&self) -> PathBuf {
        log_in(&self.directory)
    }
}

impl Settings {
    /// Starts the audit sinks, and returns them with the policy.
    pub(super) fn audit(&self, directory: &Directory, lifecycle: &Lifecycle) -> (Audit, AuditPolicy) {
        let only = |name| NamedResources::Only([GroupResource::parse(name)].into());
        let audited = AuditPolicy { named: self.audited.map_or_default(only), default: self.default_audit };
        let path = log_in(directory);
        std::fs::create_dir(path.parent().expect("it is in a directory of its own")).unwrap();
        let (sink, source) = Sink::new("file");
        let file = LogFile::open(FileOptions { path, max_bytes: 1 << 30, max_backups: 0 }).unwrap();
        lifecycle.spawn("audit file", file.run(source, lifecycle.token().clone()));
        let mut sinks = vec![sink];
        if let Some(to) = self.webhook.clone() {
            let (sink, source) = Sink::new("webhook");
            sinks.push(sink);
            lifecycle.spawn("audit webhook", Webhook::new(to).run(source, lifecycle.token().clone()));
        }
        (Audit::new(audited.clone(), sinks), audited)
    }
}

fn log_in(directory: &Directory) -> PathBuf {
    directory.0.join("audit").join("audit.log")
}
