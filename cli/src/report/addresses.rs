//! The document at `/addresses`, by which `weir doctor` tells which pods and nodes use a process.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use super::text::Text;

/// The addresses of recent clients. Siblings read it over plain HTTP, so it has no users and no selectors.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct AddressReport {
    /// The Unix time of each address's last request, or of the report if it has an open watch.
    pub(crate) last_seen: HashMap<IpAddr, i64>,
    /// For each node agent, such as `kube-proxy`, the nodes on which it has an open watch.
    pub(crate) node_agents: BTreeMap<Text, BTreeSet<Text>>,
}
