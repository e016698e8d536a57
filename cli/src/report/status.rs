//! The document at `/status`. Every peer may read it, so it has no users and no selectors.

mod sum;

use std::cmp::Reverse;
use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::sum::{Pod, add, merge};
use super::text::Text;
use super::validity::Validity;

/// The state of one process, or the sum of several. Counts begin at the start of each.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct StatusReport {
    pub(crate) version: Text,
    /// The subcommand, such as `serve`.
    pub(crate) role: Text,
    pub(crate) ready: bool,
    pub(crate) failing_checks: Vec<Text>,
    pub(crate) uptime_seconds: u64,
    /// In a sum, the pods that were asked.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) pods: Vec<Pod>,
    /// The largest gain first.
    #[serde(default)]
    pub(crate) work: Vec<Work>,
    /// `None` if the process does not serve clients.
    pub(crate) requests: Option<Requests>,
    /// The requests with a status of 400 or more, by the metrics' label `code`. `None` without `requests`.
    pub(crate) failed_requests: Option<BTreeMap<Text, u64>>,
    /// The requests that weir has sent to the apiserver for itself, most frequent first.
    pub(crate) own_requests: Vec<OwnRequests>,
    pub(crate) apiservers: Vec<Apiserver>,
    pub(crate) mirrors: Vec<Mirror>,
    /// The mirrors of which a proxy holds a replica.
    pub(crate) local_replicas: Vec<LocalReplica>,
    pub(crate) shards: Vec<Shard>,
    /// The shard nodes with which a proxy has a session.
    pub(crate) nodes: Vec<Node>,
    /// The shard nodes with which a proxy has no session, and whose shard it therefore does not know.
    pub(crate) unreachable_nodes: Vec<Text>,
    pub(crate) retries: Vec<Retry>,
    /// Most often read first.
    pub(crate) resources: Vec<Resource>,
    /// Most frequent first.
    pub(crate) passed: Vec<Passed>,
    /// `None` if the process does not serve clients.
    pub(crate) local_authorization: Option<LocalAuthorization>,
    /// The certificates and CAs in use, named as in the metrics.
    pub(crate) certificates: BTreeMap<Text, Validity>,
    /// `None` without a memory limit.
    pub(crate) memory: Option<Memory>,
    /// The names in `--mirror`.
    pub(crate) mirror_flag: Vec<Text>,
    /// The values of `--preload`.
    #[serde(default)]
    pub(crate) preload_flag: Vec<Text>,
}

/// The work that mirrors have done for one resource, and the work that they have caused.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Work {
    pub(crate) resource: Text,
    /// The objects and watch events that mirrors have sent.
    pub(crate) sent: u64,
    /// The Events that etcd did not have to scan.
    pub(crate) not_scanned: u64,
    /// The objects and watch events that weir has read for itself.
    pub(crate) read_upstream: u64,
    /// The Events that etcd has scanned for weir.
    pub(crate) scanned_upstream: u64,
}

impl Work {
    /// One row for each resource that has any work, with the largest gain first.
    pub(crate) fn by_resource(rows: impl IntoIterator<Item = Self>) -> Vec<Self> {
        let mut rows = merge(rows, |row| row.resource.clone(), |total, row| total.add(&row));
        rows.retain(|row| row.sent > 0 || row.not_scanned > 0 || row.read_upstream > 0);
        rows.sort_by_key(|row| Reverse((row.sent.max(row.not_scanned), row.read_upstream)));
        rows
    }

    pub(crate) fn add(&mut self, other: &Self) {
        add(&mut self.sent, other.sent);
        add(&mut self.not_scanned, other.not_scanned);
        add(&mut self.read_upstream, other.read_upstream);
        add(&mut self.scanned_upstream, other.scanned_upstream);
    }
}

/// How the mirrors fit in the memory limit.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Memory {
    pub(crate) limit_bytes: u64,
    /// Whether the limit is `--memory-limit`, and not a share of the container's.
    pub(crate) is_from_flag: bool,
    /// The current objects and their indexes, which only the end of a mirror frees.
    pub(crate) object_bytes: u64,
    /// How often mirrors were abandoned at the limit.
    pub(crate) abandonments: u64,
}

/// The requests of all clients.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Requests {
    pub(crate) total: u64,
    /// Gets, lists and watches of objects.
    pub(crate) reads: u64,
    /// Reads that a mirror served with a 2xx status.
    pub(crate) hits: u64,
    /// The hits that are watches whose initial events came from the apiserver.
    pub(crate) listed_upstream: u64,
    /// Requests of any kind that were passed through.
    pub(crate) passed: u64,
    /// The hits that were not listed upstream, less weir's own requests to the apiserver. It weighs a health probe like
    /// a list, so no page shows it.
    pub(crate) saved: i64,
}

/// weir's own requests with one purpose.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct OwnRequests {
    pub(crate) purpose: Text,
    pub(crate) requests: u64,
}

/// An apiserver instance, or the single address of several.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Apiserver {
    pub(crate) address: Text,
    /// `ready`, `not ready` or `unknown`, by its `/readyz`.
    pub(crate) state: Text,
}

/// A mirror.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Mirror {
    pub(crate) resource: Text,
    pub(crate) version: Text,
    pub(crate) encoding: Text,
    pub(crate) state: Text,
    pub(crate) objects: Option<u64>,
    /// The memory that it takes in this process. `None` in a proxy.
    pub(crate) bytes: Option<u64>,
    /// In a proxy, the encoded size of the current objects on the shard nodes, each counted once.
    pub(crate) encoded_bytes: Option<u64>,
    pub(crate) seconds_since_contact: Option<f64>,
}

/// A proxy's replica of one mirror.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct LocalReplica {
    pub(crate) resource: Text,
    pub(crate) version: Text,
    pub(crate) encoding: Text,
    pub(crate) bytes: u64,
}

/// Shard `index` of `count`, with its part of all mirrors.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Shard {
    pub(crate) index: usize,
    pub(crate) count: usize,
    /// `local`, `available` or `unavailable`.
    pub(crate) state: Text,
    /// The connected shard nodes that hold it.
    pub(crate) nodes: Vec<Text>,
    pub(crate) objects: Option<u64>,
    /// As for a mirror.
    pub(crate) bytes: Option<u64>,
    /// As for a mirror.
    pub(crate) encoded_bytes: Option<u64>,
}

/// A proxy's session with a shard node. It ends when the node restarts, hangs or is cut off.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Node {
    pub(crate) address: Text,
    pub(crate) seconds_since_connect: u64,
    /// The earlier sessions with this address.
    pub(crate) reconnects: u64,
}

/// An operation that has failed repeatedly of late.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Retry {
    pub(crate) operation: Text,
    pub(crate) subject: Text,
    pub(crate) failures: u64,
    /// From the first failure to the last.
    pub(crate) seconds: u64,
    pub(crate) seconds_since_failure: u64,
    /// Whether it has succeeded since the last failure. Absent in the report of 0.7.
    #[serde(default)]
    pub(crate) recovered: bool,
    /// Whether it has failed for long enough that the log has its error. Absent in the report of 0.7.
    #[serde(default)]
    pub(crate) logged: bool,
}

/// The reads of one resource.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Resource {
    pub(crate) resource: Text,
    pub(crate) reads: u64,
    pub(crate) hits: u64,
    /// A part of the hits, as in [`Requests`].
    pub(crate) listed_upstream: u64,
    pub(crate) passed: u64,
    /// Most frequent first.
    pub(crate) passed_because: Vec<ReasonCount>,
}

/// The reads of one resource that were passed through for one reason.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ReasonCount {
    pub(crate) reason: Text,
    pub(crate) requests: u64,
}

/// The requests that were passed through for one reason.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Passed {
    /// As in `Weir-Answered-By`.
    pub(crate) reason: Text,
    pub(crate) requests: u64,
    /// Those of all its causes.
    pub(crate) explanation: Text,
    /// At least one, most frequent first.
    pub(crate) causes: Vec<Cause>,
}

/// The requests of one reason that have the same cause.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Cause {
    pub(crate) requests: u64,
    pub(crate) explanation: Text,
    pub(crate) remedy: Option<Text>,
    /// Most frequent first. Empty unless the requests are reads.
    pub(crate) resources: Vec<Text>,
}

/// Whether weir decides reads without an access review.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct LocalAuthorization {
    pub(crate) enabled: bool,
    /// Those that weir may evaluate, such as `Node,RBAC` or `none`.
    pub(crate) authorizers: Text,
    /// The value of `--upstream-authorizers`.
    pub(crate) configured: Text,
    /// Whether `--trust-authorization-config` is set. Absent in the report of 0.7.
    #[serde(default)]
    pub(crate) trusts_authorization_config: bool,
    /// Why it is on or off.
    pub(crate) reason: Text,
    pub(crate) remedy: Option<Text>,
}
