//! The document at `/addresses`, by which `weir doctor` tells which pods use a process.

use std::collections::HashMap;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

/// The addresses of recent clients. Every peer may read it, so it says nothing of their requests.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct AddressReport {
    /// The Unix time of each address's last request, or of the report if it has an open watch.
    pub(crate) last_seen: HashMap<IpAddr, i64>,
}
