//! The document at `/top`. It names users and selectors, so only loopback peers may read it.

mod sum;

use std::ops::AddAssign;

use serde::{Deserialize, Serialize};

use super::sum::{Pod, add};
use super::text::Text;

/// The most clients in a report.
pub(crate) const MAX_CLIENTS: u8 = 100;

/// The most expensive clients of the last few minutes.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct TopReport {
    /// How far back the counts go.
    pub(crate) window_seconds: u64,
    /// In a sum, the pods that were asked.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) pods: Vec<Pod>,
    /// The exact usage of all clients, listed or not.
    pub(crate) total: Usage,
    /// Most expensive first.
    pub(crate) clients: Vec<Client>,
}

/// A user with one user agent.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Client {
    /// The user's name, or a placeholder in parentheses.
    pub(crate) user: Text,
    pub(crate) user_agent: Text,
    /// Never more than the client's real usage.
    #[serde(flatten)]
    pub(crate) usage: Usage,
    /// The most that the real cost can exceed the counted one. 0 if the usage is exact.
    pub(crate) max_uncounted_cost: u64,
    /// Most expensive first.
    pub(crate) operations: Vec<Operation>,
}

/// A client's requests with one verb, resource, namespace and shape of selectors. A value in which they differ is `*`.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Operation {
    pub(crate) verb: Text,
    /// The request's path, if it names no resource that the apiserver is known to serve.
    pub(crate) resource: Text,
    pub(crate) namespace: Text,
    pub(crate) label_selector: Text,
    pub(crate) field_selector: Text,
    pub(crate) shard_selector: Text,
    #[serde(flatten)]
    pub(crate) usage: Usage,
    /// As for a client.
    pub(crate) max_uncounted_cost: u64,
}

/// An amount of requests, and their output.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Usage {
    /// The bytes, plus a fixed amount for each request.
    pub(crate) cost: u64,
    pub(crate) requests: u64,
    /// Requests that were passed through.
    pub(crate) passed: u64,
    /// Requests with a status of 400 or more.
    pub(crate) failed: u64,
    pub(crate) bytes: u64,
    /// The objects and watch events that mirrors have sent.
    #[serde(default)]
    pub(crate) sent: u64,
    /// The Events that etcd did not have to scan.
    #[serde(default)]
    pub(crate) not_scanned: u64,
}

impl AddAssign for Usage {
    fn add_assign(&mut self, other: Self) {
        add(&mut self.cost, other.cost);
        add(&mut self.requests, other.requests);
        add(&mut self.passed, other.passed);
        add(&mut self.failed, other.failed);
        add(&mut self.bytes, other.bytes);
        add(&mut self.sent, other.sent);
        add(&mut self.not_scanned, other.not_scanned);
    }
}
