//! List scenario: scheduled lists of a collection or of subsets, in any encoding and consistency mode. Each
//! list is verified to match the collection at its revision and to be as fresh as requested. An optional
//! write before each list defeats any response cache in the server.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use tokio::time::Instant;
use weir_core::ResourceVersion;

use super::check::{Freshness, Truth, Wrong};
use super::client::{Ask, Client, RequestError};
use super::collection::{Kind, Scope, nth_range, quote};
use super::decode::ListRead;
use super::report::{Figure, Row};
use super::run::{Endpoint, Outcome, RunError, Tally};
use super::schedule::Plan;
use super::writer::Writer;

mod settings;

pub use self::settings::{Between, Form, ListSettings, Shape, Unknown, Version};

/// State shared by all list requests.
struct Lister {
    endpoint: Endpoint,
    client: Client,
    writer: Writer,
    settings: ListSettings,
    scopes: Vec<Scope>,
    mirrored: AtomicU64,
    pages: AtomicU64,
}

/// The raw response pages of one list.
struct Come {
    pages: Vec<Bytes>,
    bytes: u64,
    wire_bytes: u64,
}

// === impl ListSettings ===

impl ListSettings {
    /// Measures one row.
    pub async fn run(&self, endpoint: &Endpoint, plan: Plan) -> Result<Row, RunError> {
        let client = endpoint.client();
        let truth = endpoint.truth(&client, self.kind).await?;
        self.run_with(endpoint, (client, Writer::new(endpoint.writing_client(), truth)), plan).await
    }

    /// Like [`Self::run`], but verifies against a writer that other tasks may use concurrently.
    pub(super) async fn run_with(
        &self,
        endpoint: &Endpoint,
        (client, writer): (Client, Writer),
        plan: Plan,
    ) -> Result<Row, RunError> {
        let scopes = writer.with_truth(|truth| self.scopes(truth))?;
        let lister = Arc::new(Lister {
            endpoint: endpoint.clone(),
            writer,
            client,
            settings: *self,
            scopes,
            mirrored: AtomicU64::new(0),
            pages: AtomicU64::new(0),
        });
        // Warm up: open a connection and fill the server's authorization cache.
        lister.clone().list(0, Instant::now()).await?;
        let before = endpoint.reading()?;
        let schedule = plan.begin(Instant::now());
        let mut tally = Tally::new(schedule.began());
        let (mirrored, pages) =
            (lister.mirrored.load(Ordering::Relaxed), lister.pages.load(Ordering::Relaxed));
        let ask = |number, since| lister.clone().list(number, since);
        endpoint.paced(schedule, ask, |outcome| tally.take(outcome)).await?;
        let seconds = schedule.began().elapsed().as_secs_f64();
        let mut row = endpoint.row(&tally, &before)?;
        row.what = self.to_string();
        row.unit = "lists";
        row.planned_rate = Some(plan.rate.per_second());
        row.hold(tally.held(&schedule));
        row.seconds = seconds;
        row.checked = tally.count();
        let pages = lister.pages.load(Ordering::Relaxed) - pages;
        if self.is_paged() {
            row.figures.push(Figure { what: "requests", value: pages as f64 });
        }
        let mirrored = lister.mirrored.load(Ordering::Relaxed) - mirrored;
        if mirrored > 0 {
            row.figures.push(Figure { what: "requests that a mirror answered", value: mirrored as f64 });
        }
        Ok(row)
    }
}

// === impl Lister ===

impl Lister {
    async fn list(self: Arc<Self>, number: u64, mut since: Instant) -> Result<Outcome, RunError> {
        if self.settings.between == Between::Write {
            if let Err(error) = self.writer.write(number, since).await {
                return Ok(Outcome::Failed(error));
            }
            // Exclude the write from the list's latency.
            since = Instant::now();
        }
        let scope = &self.scopes[usize::try_from(number).unwrap_or_default() % self.scopes.len()];
        let known = self.writer.with_truth(Truth::newest);
        let path = self.settings.path(scope, known);
        let come = match self.fetch(&path).await {
            Ok(come) => come,
            Err(Broken::Request(error)) => return Ok(Outcome::Failed(error)),
            Err(Broken::Run(error)) => return Err(error),
        };
        let at = Instant::now();
        let Come { pages, bytes, wire_bytes } = come;
        let read = self.read(&path, pages)?;
        self.writer.settled().await;
        let freshness = self.settings.version.freshness(known);
        let judged = self.writer.judge(|truth| truth.check_list(&read, scope, freshness)).await;
        judged.map_err(|wrong| self.endpoint.wrong(&path, wrong))?;
        Ok(Outcome::Answered { latency: at.saturating_duration_since(since), at, bytes, wire_bytes })
    }

    /// Fetches all pages of a list sequentially.
    async fn fetch(&self, path: &str) -> Result<Come, Broken> {
        let mut come = Come { pages: Vec::new(), bytes: 0, wire_bytes: 0 };
        let mut next = String::new();
        loop {
            let page = match next.as_str() {
                "" => path.to_owned(),
                next => format!("{}&continue={}", self.settings.further(path), quote(next)),
            };
            let ask = Ask { accept: self.settings.form.accept(), ..Ask::get(page) };
            let answer = self.client.send(&ask).await?;
            if answer.answered_by.starts_with("mirror") {
                self.mirrored.fetch_add(1, Ordering::Relaxed);
            }
            self.pages.fetch_add(1, Ordering::Relaxed);
            let (body, wire_bytes) = answer.body.all().await?;
            come.bytes += body.len() as u64;
            come.wire_bytes += wire_bytes;
            if self.settings.is_paged() {
                let read = ListRead::parse(&body);
                next = read.map_err(|source| Broken::Run(self.endpoint.unreadable(path, source)))?.next;
            }
            come.pages.push(body);
            if next.is_empty() {
                return Ok(come);
            }
        }
    }

    /// Decodes and concatenates the pages, which must have the same revision.
    fn read(&self, path: &str, pages: Vec<Bytes>) -> Result<ListRead, RunError> {
        let mut whole: Option<ListRead> = None;
        for page in pages {
            let page = ListRead::parse(&page).map_err(|source| self.endpoint.unreadable(path, source))?;
            match &mut whole {
                None => whole = Some(page),
                Some(whole) if whole.rv == page.rv => whole.items.extend(page.items),
                Some(whole) => {
                    let torn = Wrong::Torn { first: whole.rv, other: page.rv };
                    return Err(self.endpoint.wrong(path, torn));
                }
            }
        }
        Ok(whole.unwrap_or_default())
    }
}

/// Failure to fetch a list: a request error is counted, a run error is fatal.
enum Broken {
    Request(RequestError),
    Run(RunError),
}

impl From<RequestError> for Broken {
    fn from(error: RequestError) -> Self {
        Self::Request(error)
    }
}

// === impl ListSettings ===

impl ListSettings {
    /// The scopes that lists cycle through.
    fn scopes(&self, truth: &Truth) -> Result<Vec<Scope>, RunError> {
        let scopes: Vec<_> = match self.shape {
            Shape::Full | Shape::Paged(_) => vec![Scope::All],
            Shape::Namespace => {
                let namespaces = truth.distinct(|key, _, _| key.namespace().to_owned());
                namespaces.into_iter().map(Scope::Namespace).collect()
            }
            Shape::SameNode => {
                truth.distinct(|_, node, _| node.to_owned()).into_iter().take(1).map(Scope::Node).collect()
            }
            Shape::Node => {
                let nodes = truth.distinct(|_, node, _| node.to_owned());
                nodes.into_iter().map(Scope::Node).collect()
            }
            Shape::Label => {
                let tiers = truth.distinct(|_, _, tier| tier.to_owned());
                tiers.into_iter().map(Scope::Tier).collect()
            }
            Shape::Sharded(of) => (0..u64::from(of)).map(|n| Scope::Shard(nth_range(n, of.into()))).collect(),
        };
        if scopes.is_empty() {
            return Err(RunError::Unfit(format!("{} cannot be listed by {}", self.kind, self.shape)));
        }
        Ok(scopes)
    }

    /// Path and query of the first page.
    fn path(&self, scope: &Scope, known: ResourceVersion) -> String {
        let mut path = scope.path(self.kind);
        let mut add = |parameter: String| {
            if !path.ends_with('?') {
                path.push('&');
            }
            path.push_str(&parameter);
        };
        if let Shape::Paged(limit) = self.shape {
            add(format!("limit={limit}"));
        }
        match self.version {
            Version::Consistent => {}
            // With `resourceVersion=0` the server would ignore the limit.
            Version::Any if self.is_paged() => {
                add("resourceVersion=1&resourceVersionMatch=NotOlderThan".to_owned());
            }
            Version::Any => add("resourceVersion=0".to_owned()),
            Version::Exact => add(format!("resourceVersion={known}&resourceVersionMatch=Exact")),
        }
        path
    }

    /// Path and query of later pages, without `resourceVersion`: the continue token carries it.
    fn further<'a>(&self, path: &'a str) -> &'a str {
        path.split("&resourceVersion=").next().unwrap_or(path)
    }

    fn is_paged(&self) -> bool {
        matches!(self.shape, Shape::Paged(_))
    }
}

// === impl Version ===

impl Version {
    fn freshness(self, known: ResourceVersion) -> Freshness {
        match self {
            Self::Consistent => Freshness::AtLeast(known),
            Self::Any => Freshness::Any,
            Self::Exact => Freshness::Exactly(known),
        }
    }
}
