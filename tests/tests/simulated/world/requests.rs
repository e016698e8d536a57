//! Queries on upstream's request log. weir's own requests name their purpose in the User-Agent;
//! passed-through ones keep the client's.

use weir_proxy::Pass;
use weir_sim::RequestLine;

use super::World;
use crate::oracle::Collection;

/// The limit of a comparison that is sized by the mirror's count. No list that loads a mirror has such a limit.
fn sized_limit(line: &RequestLine) -> Option<usize> {
    let limit: usize = line.uri.split_once("?limit=")?.1.parse().ok()?;
    (limit < 5_000 && limit.is_multiple_of(16)).then_some(limit)
}

impl World {
    /// All requests that upstream received.
    pub(crate) fn requests(&self) -> Vec<RequestLine> {
        let mut requests = self.requests.lock().unwrap();
        requests.extend(self.sim.take_requests());
        requests.clone()
    }

    /// The current length of the request log, for [`World::since`].
    pub(crate) fn mark(&self) -> usize {
        self.requests().len()
    }

    /// The requests that upstream received since `mark`.
    pub(crate) fn since(&self, mark: usize) -> Vec<RequestLine> {
        self.requests().split_off(mark)
    }

    /// The number of access reviews and authentications since `mark`.
    pub(crate) fn reviews_since(&self, mark: usize) -> usize {
        self.since(mark).iter().filter(|line| line.uri.ends_with("reviews")).count()
    }

    /// The feed's full lists of a collection since `mark`. Excludes revision probes and comparisons, which
    /// have a field selector or a different limit.
    pub(crate) fn feed_lists(&self, collection: &Collection, mark: usize) -> Vec<RequestLine> {
        let is_list = |line: &RequestLine| {
            let is_probe = ["fieldSelector", "limit=1000", "limit=5000", "limit=200"]
                .iter()
                .any(|part| line.uri.contains(part))
                || sized_limit(line).is_some();
            line.user_agent.contains("(feed)") && line.verb == "list" && !is_probe
        };
        let path = format!("{}?", collection.path(None));
        self.since(mark).into_iter().filter(|line| is_list(line) && line.uri.contains(&path)).collect()
    }

    /// The limits of the comparisons of `path` since `mark` that are sized by the mirror's count.
    pub(crate) fn sized_comparisons(&self, path: &str, mark: usize) -> Vec<usize> {
        let path = format!("{path}?");
        let is_probe = |line: &&RequestLine| line.user_agent.contains("(feed)") && line.uri.contains(&path);
        self.since(mark).iter().filter(is_probe).filter_map(sized_limit).collect()
    }

    /// The instance that a collection's feed watches. May wait, because a mirror is ready before its feed
    /// watches.
    pub(crate) async fn feed_instance(&self, collection: &Collection) -> usize {
        self.feed_instance_since(collection, 0).await
    }

    /// Like [`World::feed_instance`], for a watch that was opened since `mark`.
    pub(crate) async fn feed_instance_since(&self, collection: &Collection, mark: usize) -> usize {
        let path = format!("{}?", collection.path(None));
        let is_watch = |line: &&RequestLine| {
            let is_short = line.uri.ends_with("timeoutSeconds=3") || line.uri.contains("fieldSelector");
            line.user_agent.contains("(feed)")
                && (line.verb.as_str(), line.code) == ("watch", 200)
                && line.uri.contains(&path)
                && !is_short
        };
        let newest = || self.since(mark).iter().rev().find(is_watch).map(|line| line.instance.0);
        self.until("the feed watches", || newest().is_some()).await;
        newest().expect("the request log only grows")
    }

    /// The number of requests that were passed through for this cause.
    pub(crate) fn passed_for(&self, cause: Pass) -> u64 {
        self.observer
            .passed_totals()
            .iter()
            .filter(|total| total.pass == cause)
            .map(|total| total.requests)
            .sum()
    }

    /// Asserts that no client request reached upstream since `mark`, other than reads that were then repeated.
    #[track_caller]
    pub(crate) fn assert_no_passthrough(&self, mark: usize) {
        let is_own = |line: &&RequestLine| {
            ["(feed)", "(review)", "(proof)"].iter().any(|role| line.user_agent.contains(role))
        };
        let foreign = |line: &RequestLine| !is_own(&line) && line.user_agent != "oracle";
        let mut foreign: Vec<_> = self.since(mark).into_iter().filter(foreign).collect();
        for path in self.client.repeated_paths() {
            if let Some(index) = foreign.iter().position(|line| line.uri.ends_with(&path)) {
                foreign.remove(index);
            }
        }
        assert!(foreign.is_empty(), "client requests reached upstream: {foreign:#?}");
    }
}
