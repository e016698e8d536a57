//! Counts the requests that weir sends upstream, by purpose and result. A request that is retried on another
//! connection or instance counts once.

use std::{collections::BTreeMap, fmt, sync::Mutex};

use http::{Response, StatusCode};
use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeMetric},
    metrics::{MetricType, counter::ConstCounter},
};

use crate::object_counts::ObjectCounts;
use crate::sync::lock;

/// The reason for a request to upstream. A request names it in its extensions. Without one, a forwarded
/// request is [`Purpose::Passed`], and one of weir's own has the purpose of its connection's role.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Purpose {
    /// A client's request.
    Passed,
    /// A page of a feed's list.
    List,
    /// A feed's watch.
    Watch,
    /// A probe for upstream's newest revision or content, also with a client's credentials.
    Proof,
    /// A tick.
    Tick,
    /// A comparison of a mirror, or of its history, with upstream.
    Check,
    /// A request about a resource, its encodings, or upstream's release.
    Discovery,
    /// An access review or an identity review.
    Review,
    /// A read of RBAC objects or of upstream's authorizers.
    Authorization,
    /// A probe of `/livez` or `/readyz`.
    Health,
}

/// The end of the wait for a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Outcome {
    Status(StatusCode),
    /// A status that HTTP does not define. An aggregated API can send any.
    OtherStatus,
    Error,
    /// The caller stopped waiting.
    Canceled,
}

/// The requests to all instances, and the objects that weir's own have read.
#[derive(Debug)]
pub(crate) struct RequestCounts {
    /// At most 10 purposes × 65 outcomes.
    by_outcome: Mutex<BTreeMap<(Purpose, Outcome), u64>>,
    pub(crate) objects: ObjectCounts,
}

/// Counts one request when it is dropped.
#[must_use = "dropping it counts the request as canceled"]
pub(crate) struct CountedRequest<'a> {
    counts: &'a RequestCounts,
    purpose: Purpose,
    outcome: Outcome,
}

impl Purpose {
    const ALL: [Self; 10] = [
        Self::Passed,
        Self::List,
        Self::Watch,
        Self::Proof,
        Self::Tick,
        Self::Check,
        Self::Discovery,
        Self::Review,
        Self::Authorization,
        Self::Health,
    ];

    /// The value of the label `purpose`.
    pub fn label(self) -> &'static str {
        match self {
            Self::Passed => "passed",
            Self::List => "list",
            Self::Watch => "watch",
            Self::Proof => "proof",
            Self::Tick => "tick",
            Self::Check => "check",
            Self::Discovery => "discovery",
            Self::Review => "review",
            Self::Authorization => "authorization",
            Self::Health => "health",
        }
    }
}

impl Outcome {
    fn label(&self) -> &str {
        match self {
            Self::Status(status) => status.as_str(),
            Self::OtherStatus => "other",
            Self::Error => "error",
            Self::Canceled => "canceled",
        }
    }
}

impl RequestCounts {
    pub(crate) fn start(&self, purpose: Purpose) -> CountedRequest<'_> {
        CountedRequest { counts: self, purpose, outcome: Outcome::Canceled }
    }

    /// The total of each purpose.
    pub(crate) fn by_purpose(&self) -> Vec<(Purpose, u64)> {
        let counts = lock(&self.by_outcome);
        let total = |purpose: Purpose| {
            counts.iter().filter(|(key, _)| key.0 == purpose).map(|(_, count)| count).sum::<u64>()
        };
        Purpose::ALL.into_iter().map(|purpose| (purpose, total(purpose))).collect()
    }
}

impl Default for RequestCounts {
    /// Every purpose has a series from the start, so that `rate` sees its first requests.
    fn default() -> Self {
        let zeros = Purpose::ALL.map(|purpose| ((purpose, Outcome::Status(StatusCode::OK)), 0));
        Self { by_outcome: Mutex::new(zeros.into()), objects: ObjectCounts::default() }
    }
}

impl Collector for RequestCounts {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        self.objects.encode(&mut encoder)?;
        let help = "Requests to the apiserver, by purpose and status code";
        let mut family = encoder.encode_descriptor("upstream_requests", help, None, MetricType::Counter)?;
        let counts = lock(&self.by_outcome).clone();
        for ((purpose, outcome), count) in counts {
            let labels = [("purpose", purpose.label()), ("code", outcome.label())];
            ConstCounter::new(count).encode(family.encode_family(&labels)?)?;
        }
        Ok(())
    }
}

impl CountedRequest<'_> {
    /// Counts the request by its result, and returns that.
    pub(crate) fn finish<B, E>(mut self, result: Result<Response<B>, E>) -> Result<Response<B>, E> {
        self.outcome = match result.as_ref().map(Response::status) {
            Ok(status) if status.canonical_reason().is_some() => Outcome::Status(status),
            Ok(_) => Outcome::OtherStatus,
            Err(_) => Outcome::Error,
        };
        result
    }
}

impl Drop for CountedRequest<'_> {
    fn drop(&mut self) {
        *lock(&self.counts.by_outcome).entry((self.purpose, self.outcome)).or_default() += 1;
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use prometheus_client::{encoding::prometheus_text, registry::Registry};

    use super::*;

    #[test]
    fn every_request_is_counted_once_under_a_bounded_code() {
        let counts = Arc::new(RequestCounts::default());
        for status in [200, 403, 403, 777, 888] {
            let response = Response::builder().status(status).body(());
            counts.start(Purpose::Passed).finish(response).unwrap();
        }
        counts.start(Purpose::Review).finish(Err::<Response<()>, _>(())).unwrap_err();
        drop(counts.start(Purpose::Review));

        let mut registry = Registry::default();
        registry.register_collector(Box::new(Arc::clone(&counts)));
        let mut page = String::new();
        prometheus_text::encode(&mut page, &registry).unwrap();
        let samples = page.lines().filter_map(|line| line.strip_prefix("upstream_requests_total"));
        assert_eq!(
            samples.filter(|sample| !sample.ends_with(" 0")).collect::<Vec<_>>(),
            [
                r#"{purpose="passed",code="200"} 1"#,
                r#"{purpose="passed",code="403"} 2"#,
                r#"{purpose="passed",code="other"} 2"#,
                r#"{purpose="review",code="error"} 1"#,
                r#"{purpose="review",code="canceled"} 1"#,
            ]
        );
        assert_eq!(counts.by_purpose()[..2], [(Purpose::Passed, 5), (Purpose::List, 0)]);
    }
}
