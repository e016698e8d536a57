//! The document at `/top`. It names users and selectors, so only loopback peers may read it.

use std::ops::AddAssign;

use serde::{Deserialize, Serialize};

use super::text::Text;

/// The most clients in a report.
pub(crate) const MAX_CLIENTS: u8 = 100;

/// The most expensive clients of the last few minutes.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct TopReport {
    /// How far back the counts go.
    pub(crate) window_seconds: u64,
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

/// A client's requests with one verb, resource, namespace and set of selectors.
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

/// An amount of requests and response bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Usage {
    /// The bytes, plus a fixed amount for each request.
    pub(crate) cost: u64,
    pub(crate) requests: u64,
    /// Requests that were passed through.
    pub(crate) passed: u64,
    /// Requests with a status of 400 or more.
    pub(crate) failed: u64,
    pub(crate) bytes: u64,
}

impl AddAssign for Usage {
    fn add_assign(&mut self, other: Self) {
        self.cost += other.cost;
        self.requests += other.requests;
        self.passed += other.passed;
        self.failed += other.failed;
        self.bytes += other.bytes;
    }
}
