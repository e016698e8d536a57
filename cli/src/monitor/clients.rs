//! Counts the recent usage of the most expensive clients, and of their most expensive operations.
//!
//! weir may learn the user of a token only after its first requests, and an open watch keeps the name that it began
//! with. Such requests are counted under the token, and a report adds them to the user.

use std::fmt;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use weir_proxy::{RequestRecord, RequestSink, ResponseOutput, Source, Stage};
use weir_upstream::ClientIdentity;

use super::sketch::{Entry, Sketch};
use crate::report::selectors::{Shape, generalize};
use crate::report::top::{Client, MAX_CLIENTS, Operation, TopReport, Usage};

/// The cost of a request, in response bytes. A get takes about as much of the apiserver's CPU time as this much
/// of a list; see "offload" in tests/real/bench/README.md.
const REQUEST_COST: u64 = 64 << 10;

/// A report covers the current period and the one before it.
const PERIOD: Duration = Duration::from_secs(5 * 60);

/// A sketch holds up to twice its capacity: 2 periods × 256 clients × 16 operations × at most 1.3 KiB = 11 MiB.
const CLIENT_CAPACITY: usize = 128;
const OPERATION_CAPACITY: usize = 8;

/// The usage of recent clients.
pub(super) struct TopClients {
    /// Keyed at random, so that no client can choose a user agent that counts against another.
    hasher: RandomState,
    started: Instant,
    periods: Mutex<Periods>,
}

#[derive(Clone)]
struct Periods {
    /// The number of periods before the current one.
    number: u64,
    current: Period,
    previous: Period,
}

#[derive(Clone)]
struct Period {
    total: Usage,
    clients: Sketch<ClientUsage>,
    /// The users of the most expensive credentials, where known.
    users: Sketch<Option<Arc<str>>>,
}

/// Names are shared, so that a report holds the lock only for a shallow copy.
#[derive(Clone)]
struct ClientUsage {
    user: User,
    user_agent: Arc<str>,
    operations: Sketch<Arc<OperationName>>,
}

#[derive(Clone, Hash)]
enum User {
    Named(Arc<str>),
    /// A token whose user weir has not needed to know, by its keyed hash.
    Token(u64),
    /// All credentials that got 401. Anyone can invent any number of them.
    Rejected,
    Anonymous,
}

#[derive(Clone)]
struct OperationName {
    verb: &'static str,
    resource: Box<str>,
    namespace: Box<str>,
    /// The label, field and shard selector, with `*` for each value in which the requests differ.
    selectors: [Box<str>; 3],
}

impl TopClients {
    pub(super) fn new(started: Instant) -> Self {
        let periods = Periods { number: 0, current: Period::new(), previous: Period::new() };
        Self { hasher: RandomState::new(), started, periods: Mutex::new(periods) }
    }

    /// The most expensive clients of the last 5 to 10 minutes.
    pub(super) fn report(&self, now: Instant) -> TopReport {
        let uptime = now.saturating_duration_since(self.started);
        let Periods { number, mut current, previous } = self.periods.lock().advance(uptime).clone();
        current.total += previous.total;
        current.clients.merge(previous.clients, ClientUsage::merge);
        let name_token = |client: &mut ClientUsage| {
            let User::Token(token) = client.user else { return None };
            let name =
                [&current.users, &previous.users].into_iter().find_map(|users| users.get(token)?.clone())?;
            client.user = User::Named(name);
            Some(self.client_key(&client.user, &client.user_agent))
        };
        current.clients.rekey(name_token, ClientUsage::merge);
        TopReport {
            window_seconds: uptime.as_secs().saturating_sub(number.saturating_sub(1) * PERIOD.as_secs()),
            pods: Vec::new(),
            total: current.total,
            clients: current.clients.into_top(MAX_CLIENTS.into()).map(describe_client).collect(),
        }
    }

    fn client_key(&self, user: &User, user_agent: &str) -> u64 {
        self.hasher.hash_one((user, user_agent))
    }

    fn add(&self, request: &RequestRecord, usage: Usage, now: Instant) {
        let RequestRecord { verb, namespace, label_selector, field_selector, shard_selector, .. } = request;
        // The metrics do not name a resource that no request has succeeded for. That is where a client loops.
        let resource = match &*request.resource {
            "none" | "other" => &*request.path,
            resource => resource,
        };
        let user = User::of(request);
        // A token in an unusual spelling is keyed by its address, which other users may share.
        let is_own_credential = matches!(user, User::Named(_) | User::Token(_))
            && request.client != ClientIdentity::address_key(request.address);
        let client_key = self.client_key(&user, &request.user_agent);
        let selectors = [&**label_selector, field_selector, shard_selector];
        let operation_key = self.hasher.hash_one((verb, resource, namespace, selectors.map(Shape)));
        let mut periods = self.periods.lock();
        let Periods { current: period, previous, .. } =
            periods.advance(now.saturating_duration_since(self.started));
        period.total += usage;
        if is_own_credential {
            let name =
                period.users.add(request.client, usage, || previous.users.get(request.client)?.clone());
            if request.user.is_some() {
                name.clone_from(&request.user);
            }
        }
        let client = period.clients.add(client_key, usage, || ClientUsage {
            user,
            user_agent: Arc::from(&*request.user_agent),
            operations: Sketch::new(OPERATION_CAPACITY),
        });
        let operation = client.operations.add(operation_key, usage, || {
            Arc::new(OperationName {
                verb,
                resource: resource.into(),
                namespace: namespace.clone(),
                selectors: selectors.map(Into::into),
            })
        });
        include_selectors(operation, selectors);
    }
}

impl RequestSink for TopClients {
    fn record(&self, request: &RequestRecord, stage: Stage, new: ResponseOutput) {
        let usage = usage(request, stage, new);
        if usage != Usage::default() {
            self.add(request, usage, Instant::now());
        }
    }
}

/// Omits the users.
impl fmt::Debug for TopClients {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TopClients")
    }
}

impl Periods {
    /// Makes the period of `uptime` the current one.
    fn advance(&mut self, uptime: Duration) -> &mut Self {
        let number = uptime.as_secs() / PERIOD.as_secs();
        if number > self.number {
            let last = std::mem::replace(&mut self.current, Period::new());
            self.previous = if number == self.number + 1 { last } else { Period::new() };
            self.number = number;
        }
        self
    }
}

impl Period {
    fn new() -> Self {
        Self {
            total: Usage::default(),
            clients: Sketch::new(CLIENT_CAPACITY),
            users: Sketch::new(CLIENT_CAPACITY),
        }
    }
}

impl ClientUsage {
    fn merge(&mut self, other: Self) {
        self.operations.merge(other.operations, |operation, other| {
            include_selectors(operation, other.selectors.each_ref().map(|selector| &**selector));
        });
    }
}

/// Makes the selectors of an operation stand for these too, which have the same shapes.
fn include_selectors(operation: &mut Arc<OperationName>, selectors: [&str; 3]) {
    for (index, selector) in selectors.into_iter().enumerate() {
        if let Some(general) = generalize(&operation.selectors[index], selector) {
            Arc::make_mut(operation).selectors[index] = general.into();
        }
    }
}

impl User {
    fn of(request: &RequestRecord) -> Self {
        match &request.user {
            Some(name) => Self::Named(name.clone()),
            None if request.code == 401 => Self::Rejected,
            None if !request.has_credential => Self::Anonymous,
            None => Self::Token(request.client),
        }
    }
}

impl fmt::Display for User {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Named(name) => f.write_str(name),
            Self::Token(hash) => write!(f, "(token {:06x})", hash >> 40),
            Self::Rejected => f.write_str("(unauthenticated)"),
            Self::Anonymous => f.write_str("(anonymous)"),
        }
    }
}

/// The usage that one stage of a request adds. A watch counts when it opens, and its output as that is sent.
fn usage(request: &RequestRecord, stage: Stage, output: ResponseOutput) -> Usage {
    let ResponseOutput { bytes, objects, unscanned_events } = output;
    let requests = u64::from(match stage {
        Stage::Opened => true,
        Stage::Running => false,
        Stage::Finished { .. } => !request.is_long_running,
    });
    Usage {
        cost: requests * REQUEST_COST + bytes,
        requests,
        passed: requests * u64::from(matches!(request.source, Source::Passed(_))),
        failed: requests * u64::from(request.code >= 400),
        bytes,
        sent: objects,
        not_scanned: unscanned_events,
    }
}

fn describe_client(entry: Entry<ClientUsage>) -> Client {
    let Entry { value: client, usage, uncounted } = entry;
    let operations = client.operations.into_top(OPERATION_CAPACITY).map(|operation| {
        let name = &*operation.value;
        let [label_selector, field_selector, shard_selector] =
            name.selectors.each_ref().map(|selector| (&**selector).into());
        Operation {
            verb: name.verb.into(),
            resource: (&*name.resource).into(),
            namespace: (&*name.namespace).into(),
            label_selector,
            field_selector,
            shard_selector,
            usage: operation.usage,
            max_uncounted_cost: uncounted + operation.uncounted,
        }
    });
    Client {
        user: client.user.to_string().into(),
        user_agent: (&*client.user_agent).into(),
        usage,
        max_uncounted_cost: uncounted,
        operations: operations.collect(),
    }
}

#[cfg(test)]
mod tests {
    use weir_proxy::PassReason;

    use super::*;

    const FINISHED: Stage = Stage::Finished { duration: Duration::ZERO, bytes: 0 };

    fn usage(request: &RequestRecord, stage: Stage, bytes: u64) -> Usage {
        super::usage(request, stage, ResponseOutput { bytes, ..ResponseOutput::default() })
    }

    fn list(user: &str, label_selector: &str) -> RequestRecord {
        RequestRecord {
            user: Some(user.into()),
            user_agent: "agent/1".into(),
            verb: "list",
            resource: "pods".into(),
            label_selector: label_selector.into(),
            code: 200,
            ..RequestRecord::default()
        }
    }

    fn requests_by_user(report: &TopReport) -> Vec<(&str, u64)> {
        report.clients.iter().map(|client| (client.user.as_str(), client.usage.requests)).collect()
    }

    #[test]
    fn a_watch_counts_once_and_its_bytes_while_it_is_open() {
        let start = Instant::now();
        let top = TopClients::new(start);
        let source = Source::Passed(PassReason::NotMirrored);
        let watch = RequestRecord { verb: "watch", is_long_running: true, source, ..list("alice", "") };
        let expected =
            |bytes| Usage { cost: REQUEST_COST + bytes, requests: 1, passed: 1, bytes, ..Usage::default() };
        for (stage, new_bytes, bytes) in [(Stage::Opened, 0, 0), (Stage::Running, 70, 70), (FINISHED, 5, 75)]
        {
            top.add(&watch, usage(&watch, stage, new_bytes), start);
            assert_eq!(top.report(start).clients[0].usage, expected(bytes));
        }
    }

    #[test]
    fn a_heavy_client_and_its_selector_stand_out_among_thousands() {
        let start = Instant::now();
        let top = TopClients::new(start);
        let add = |request: RequestRecord, bytes| top.add(&request, usage(&request, FINISHED, bytes), start);
        for index in 0..5_000 {
            add(list(&format!("system:node:{index}"), ""), 0);
            if index >= 4_000 {
                add(list("operator", &format!("run-{index}")), 0);
                add(list("operator", "app=web"), 1 << 20);
            }
        }
        let report = top.report(start);
        assert_eq!((report.total.requests, report.clients.len()), (7_000, MAX_CLIENTS.into()));
        assert_eq!(requests_by_user(&report)[0], ("operator", 2_000));
        let operator = &report.clients[0];
        assert!(operator.max_uncounted_cost > 0, "it might have been evicted earlier");
        let first = &operator.operations[0];
        assert_eq!((first.label_selector.as_str(), first.usage.requests), ("app=web", 1_000));
    }

    #[test]
    fn reads_that_differ_only_in_a_value_are_one_operation_across_periods() {
        let start = Instant::now();
        let top = TopClients::new(start);
        let output = ResponseOutput { bytes: 1, objects: 4, unscanned_events: 3_000 };
        for (selector, minute) in
            [("app=a,pod=1,try=1", 1), ("app=a,pod=2,try=1", 2), ("app=a,pod=3,try=2", 6)]
        {
            let request = list("runner", selector);
            top.add(&request, super::usage(&request, FINISHED, output), start + Duration::from_mins(minute));
        }
        let report = top.report(start + Duration::from_mins(7));
        let [operation] = report.clients[0].operations.as_slice() else { panic!("{report:?}") };
        assert_eq!(operation.label_selector.as_str(), "app=a,pod=*,try=*");
        assert_eq!((operation.usage.sent, operation.usage.not_scanned), (12, 9_000));
    }

    #[test]
    fn usage_is_forgotten_after_two_periods() {
        let start = Instant::now();
        let top = TopClients::new(start);
        let at = |minutes: u64| start + Duration::from_secs(minutes * 60);
        for (user, minute) in [("early", 1), ("both", 4), ("both", 6)] {
            let request = list(user, "");
            top.add(&request, usage(&request, FINISHED, 0), at(minute));
        }
        let report = top.report(at(9));
        assert_eq!(
            (report.window_seconds, requests_by_user(&report)),
            (540, vec![("both", 2), ("early", 1)])
        );
        assert_eq!(report.clients[0].operations[0].usage.requests, 2);
        let report = top.report(at(11));
        assert_eq!((report.window_seconds, requests_by_user(&report)), (360, vec![("both", 1)]));
        assert_eq!(top.report(at(25)).total, Usage::default());
    }

    #[test]
    fn a_request_for_an_unknown_resource_is_shown_by_its_path() {
        let start = Instant::now();
        let top = TopClients::new(start);
        let request =
            RequestRecord { resource: "other".into(), path: "/api/v1/podz".into(), ..list("bob", "") };
        top.add(&request, usage(&request, FINISHED, 0), start);
        assert_eq!(top.report(start).clients[0].operations[0].resource.as_str(), "/api/v1/podz");
    }

    #[test]
    fn a_token_is_one_client_before_and_after_its_user_is_known() {
        let start = Instant::now();
        let top = TopClients::new(start);
        let at = |minutes: u64| start + Duration::from_secs(minutes * 60);
        let named = RequestRecord { client: 1, has_credential: true, ..list("alice", "") };
        let unnamed = RequestRecord { user: None, ..named.clone() };
        let other = RequestRecord { client: 0xab << 56, ..unnamed.clone() };
        for request in [&unnamed, &named, &other] {
            top.add(request, usage(request, FINISHED, 0), start);
        }
        let report = top.report(start);
        assert_eq!(requests_by_user(&report), [("alice", 2), ("(token ab0000)", 1)]);
        assert_eq!(report.clients[0].operations[0].usage.requests, 2);

        // A watch that began without a name outlasts the period of the named request.
        for minute in [6, 11, 16] {
            top.add(&unnamed, usage(&unnamed, Stage::Running, 70), at(minute));
        }
        assert_eq!(requests_by_user(&top.report(at(16))), [("alice", 0)]);
    }

    #[test]
    fn clients_without_a_name_get_a_placeholder() {
        let start = Instant::now();
        let top = TopClients::new(start);
        for (client, has_credential, code) in [
            (1, true, 401),
            (2, true, 401),
            (3, true, 401),
            (4, false, 403),
            (5, false, 200),
            (0xab << 56, true, 200),
        ] {
            let request = RequestRecord { client, has_credential, code, ..RequestRecord::default() };
            top.add(&request, usage(&request, FINISHED, 0), start);
        }
        let report = top.report(start);
        assert_eq!(
            requests_by_user(&report),
            [("(unauthenticated)", 3), ("(anonymous)", 2), ("(token ab0000)", 1)]
        );
        assert_eq!(report.total.failed, 4);
    }
}
