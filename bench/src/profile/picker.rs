//! Picks the next request of a phase, and its connection, by weighted round-robin. Unlike a random choice,
//! this gives compared endpoints the same load.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::request::ProfileRequest;

/// Picks the requests of one phase for one endpoint. It lasts for all rounds, since one round may be too
/// short for a rare request.
pub(crate) struct RequestPicker {
    entries: Vec<Entry>,
    /// The next connection of each kind of request. Every kind uses all connections in turn.
    next_connection: BTreeMap<String, usize>,
    connections: usize,
}

struct Entry {
    request: Arc<ProfileRequest>,
    sent: u64,
}

impl RequestPicker {
    /// `requests` must not be empty.
    pub(super) fn new(requests: &[Arc<ProfileRequest>], connections: usize) -> Self {
        let mut shares = BTreeMap::<String, u64>::new();
        for request in requests {
            *shares.entry(request.label.clone()).or_default() += u64::from(request.shares);
        }
        // The kinds start apart, by their shares, so that a short phase uses as many connections as it has requests.
        let all_shares: u64 = shares.values().sum();
        let mut earlier_shares = 0;
        let mut next_connection = BTreeMap::new();
        for (label, shares) in shares {
            next_connection.insert(label, (connections as u64 * earlier_shares / all_shares) as usize);
            earlier_shares += shares;
        }
        let entries = requests.iter().map(|request| Entry { request: request.clone(), sent: 0 }).collect();
        Self { entries, next_connection, connections }
    }

    /// Returns the request that is furthest behind its share, and the index of its connection.
    pub(super) fn pick(&mut self) -> (Arc<ProfileRequest>, usize) {
        let entry = self.entries.iter_mut().min_by(|a, b| a.next_due().total_cmp(&b.next_due()));
        let entry = entry.expect("a phase has a request");
        entry.sent += 1;
        let next = self.next_connection.get_mut(&entry.request.label).expect("every kind has a connection");
        let connection = *next;
        *next = (connection + 1) % self.connections;
        (entry.request.clone(), connection)
    }

    /// Whether a request of this kind was sent in any round.
    pub(super) fn has_sent(&self, label: &str) -> bool {
        self.entries.iter().any(|entry| entry.request.label == label && entry.sent > 0)
    }
}

impl Entry {
    /// The position of its next request on a scale on which each entry sends `shares` requests per unit, evenly spaced.
    fn next_due(&self) -> f64 {
        (self.sent as f64 + 0.5) / f64::from(self.request.shares)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use crate::profile::Profile;

    /// The distinct pairs of a request's path and its connection, among the first `count` requests.
    fn pairs(requests: &str, connections: usize, count: usize) -> BTreeSet<(String, usize)> {
        let text = format!("version: 1\nspec: {{conns: {connections}, requests: [{requests}]}}");
        let mut picker = Profile::parse(text.as_bytes()).unwrap().pickers().remove(0);
        let picked = (0..count).map(|_| picker.pick());
        picked.map(|(request, connection)| (request.http("", "").path, connection)).collect()
    }

    #[test]
    fn every_kind_uses_every_connection() {
        let requests = "{shares: 1, staleList: {version: v1, resource: pods}}, \
                        {shares: 1, quorumList: {version: v1, resource: pods}}";
        assert_eq!(pairs(requests, 10, 40).len(), 2 * 10);
        let first: BTreeSet<_> =
            pairs(requests, 10, 10).into_iter().map(|(_, connection)| connection).collect();
        assert_eq!(first.len(), 10);
    }

    #[test]
    fn as_many_entries_of_a_kind_as_connections_keep_one_each() {
        let requests = "{shares: 1, quorumList: {version: v1, resource: pods, selector: a}}, \
                        {shares: 1, quorumList: {version: v1, resource: pods, selector: b}}";
        let expected =
            [("a", 0), ("b", 1)].map(|(name, index)| (format!("/api/v1/pods?labelSelector={name}"), index));
        assert_eq!(pairs(requests, 2, 10), expected.into());
    }
}
