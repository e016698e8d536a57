//! List scenario: scheduled lists of a collection or of subsets, in any encoding and consistency mode. Each
//! list is verified to match the collection at its revision and to be as fresh as requested. An optional
//! write before each list defeats any response cache in the server.

use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::time::Instant;
use weir_core::ResourceVersion;

use crate::check::{ExpectedState, Freshness, Violation};
use crate::client::{ApiRequest, LoadClient};
use crate::collection::{OWN_OBJECTS, ResourceKind, Scope, quote, shard_scopes, with_query};
use crate::decode::DecodedList;
use crate::latency::Latency;
use crate::meter::Window;
use crate::report::{Figure, Row};
use crate::run::{Endpoint, Outcome, ReadError, RunError, Sources, Tally, keep_if_stopped};
use crate::schedule::Plan;
use crate::writer::Writer;

mod settings;

pub use self::settings::{BeforeList, ListConsistency, ListEncoding, ListSettings, ListShape, UnknownValue};

/// State shared by all list requests.
struct Lister {
    endpoint: Endpoint,
    client: LoadClient,
    writer: Writer,
    settings: ListSettings,
    scopes: Vec<Scope>,
    sources: Mutex<Sources>,
    writes: Mutex<Latency>,
}

/// The raw response pages of one list.
struct RawPages {
    pages: Vec<Bytes>,
    bytes: u64,
    wire_bytes: u64,
}

impl ListSettings {
    /// Measures one row.
    pub async fn run(&self, endpoint: &Endpoint, plan: Plan) -> Result<Row, RunError> {
        let client = endpoint.client();
        let writer = endpoint.writer(self.kind).await?;
        if endpoint.writes.is_some() {
            Box::pin(self.check_own_objects(endpoint, &client, &writer)).await?;
        }
        self.run_with(endpoint, client, writer, plan).await
    }

    /// Checks the endpoint's list of all the generator's objects. A cache that starts on demand thereby gets the same
    /// unmeasured reads as when the expected state comes from it.
    async fn check_own_objects(
        &self,
        endpoint: &Endpoint,
        client: &LoadClient,
        writer: &Writer,
    ) -> Result<(), RunError> {
        let path = format!("{}?{OWN_OBJECTS}", self.kind.collection(""));
        let body = client.fetch(&ApiRequest::get(&path)).await;
        let body = body.map_err(|source| RunError::Request { what: "list the existing objects", source })?;
        let list = DecodedList::parse(&body).map_err(|source| endpoint.decode_error(&path, source))?;
        let verified =
            writer.verify(|expected| expected.check_list(&list, &Scope::All, Freshness::Any)).await;
        verified.map_err(|violation| endpoint.violation_error(&path, violation))
    }

    /// Like [`Self::run`], but verifies against a writer that other tasks may use concurrently.
    pub(crate) async fn run_with(
        &self,
        endpoint: &Endpoint,
        client: LoadClient,
        writer: Writer,
        plan: Plan,
    ) -> Result<Row, RunError> {
        let scopes = writer.with_expected(|expected| self.scopes(expected))?;
        endpoint.require_support(self.kind, &scopes[0]).await?;
        let lister = Arc::new(Lister {
            endpoint: endpoint.clone(),
            writer,
            client,
            settings: *self,
            scopes,
            sources: Mutex::default(),
            writes: Mutex::default(),
        });
        // Warm up: open a connection and fill the server's authorization cache.
        lister.clone().list(0, Instant::now()).await?;
        *lister.sources.lock() = Sources::default();
        *lister.writes.lock() = Latency::new();
        let window = Window::open(endpoint).await?;
        let schedule = plan.begin(Instant::now());
        let mut tally = Tally::new(schedule.started_at());
        let request = |number, since| lister.clone().list(number, since);
        keep_if_stopped(endpoint.run_schedule(schedule, request, |outcome| tally.record(outcome)).await)?;
        tally.sources = *lister.sources.lock();
        let mut row = window.close(&tally).await?;
        row.what = self.to_string();
        row.unit = "lists";
        row.planned_rate = Some(plan.rate.per_second());
        row.set_achieved(tally.achieved(&schedule));
        row.checked = tally.count();
        if self.is_paged() {
            row.figures.push(Figure { what: "requests", value: tally.sources.total() as f64 });
        }
        if self.between == BeforeList::Write {
            row.figures.extend(Figure::of_writes(&lister.writes.lock()));
        }
        Ok(row)
    }

    /// The scopes that lists cycle through.
    fn scopes(&self, expected: &ExpectedState) -> Result<Vec<Scope>, RunError> {
        let scopes: Vec<_> = match self.shape {
            ListShape::Full | ListShape::Paged(_) => vec![Scope::All],
            ListShape::Namespace => {
                let namespaces = expected.distinct(|key, _, _| key.namespace().to_owned());
                namespaces.into_iter().map(Scope::Namespace).collect()
            }
            ListShape::SameNode => expected.node_scopes().take(1).collect(),
            ListShape::Node => expected.node_scopes().collect(),
            ListShape::Label => {
                let tiers = expected.distinct(|_, _, tier| tier.to_owned());
                tiers.into_iter().map(Scope::Tier).collect()
            }
            ListShape::Sharded(count) => shard_scopes(count),
        };
        if scopes.is_empty() {
            return Err(RunError::Unfit(format!("{} cannot be listed by {}", self.kind, self.shape)));
        }
        Ok(scopes)
    }

    /// Path and query of the first page.
    fn path(&self, scope: &Scope, newest: ResourceVersion) -> String {
        let mut path = scope.path(self.kind);
        let mut add = |parameter: &str| path = with_query(&path, parameter);
        if let ListShape::Paged(limit) = self.shape {
            add(&format!("limit={limit}"));
        }
        match self.version {
            ListConsistency::Consistent => {}
            // With `resourceVersion=0` the server would ignore the limit.
            ListConsistency::Any if self.is_paged() => {
                add("resourceVersion=1&resourceVersionMatch=NotOlderThan");
            }
            ListConsistency::Any => add("resourceVersion=0"),
            ListConsistency::Exact => add(&format!("resourceVersion={newest}&resourceVersionMatch=Exact")),
        }
        path
    }

    fn is_paged(&self) -> bool {
        matches!(self.shape, ListShape::Paged(_))
    }
}

impl Lister {
    async fn list(self: Arc<Self>, number: u64, since: Instant) -> Result<Outcome, RunError> {
        if self.settings.between == BeforeList::Write {
            if let Err(error) = self.writer.write(number, since).await {
                return Ok(Outcome::Failed(error));
            }
            // The list's latency includes the write, which would otherwise absorb a stall of the server.
            self.writes.lock().record(since.elapsed());
        }
        let scope = &self.scopes[usize::try_from(number).unwrap_or_default() % self.scopes.len()];
        let newest = self.writer.with_expected(ExpectedState::newest);
        let path = self.settings.path(scope, newest);
        let raw = match self.fetch(&path).await {
            Ok(raw) => raw,
            Err(error) => return error.into_failure(&self.endpoint, &path).map(Outcome::Failed),
        };
        let at = Instant::now();
        let RawPages { pages, bytes, wire_bytes } = raw;
        let read = self.decode(&path, pages)?;
        self.writer.settled().await;
        let freshness = match self.settings.version {
            ListConsistency::Consistent => Freshness::AtLeast(newest),
            ListConsistency::Any => Freshness::Any,
            ListConsistency::Exact => Freshness::Exactly(newest),
        };
        let verified = self.writer.verify(|expected| expected.check_list(&read, scope, freshness)).await;
        verified.map_err(|violation| self.endpoint.violation_error(&path, violation))?;
        Ok(Outcome::Succeeded { latency: at.saturating_duration_since(since), at, bytes, wire_bytes })
    }

    /// Fetches all pages of a list sequentially.
    async fn fetch(&self, path: &str) -> Result<RawPages, ReadError> {
        let mut raw = RawPages { pages: Vec::new(), bytes: 0, wire_bytes: 0 };
        // Later pages have no `resourceVersion`: the continue token carries it.
        let continued = path.split("&resourceVersion=").next().unwrap_or(path);
        let mut next = String::new();
        loop {
            let page = match next.as_str() {
                "" => path.to_owned(),
                next => format!("{continued}&continue={}", quote(next)),
            };
            let request = ApiRequest { accept: self.settings.form.accept(), ..ApiRequest::get(page) };
            let response = self.client.send(&request).await?;
            self.sources.lock().record(&response.answered_by);
            let (body, wire_bytes) = response.body.read_to_end().await?;
            raw.bytes += body.len() as u64;
            raw.wire_bytes += wire_bytes;
            if self.settings.is_paged() {
                next = DecodedList::parse(&body)?.next;
            }
            raw.pages.push(body);
            if next.is_empty() {
                return Ok(raw);
            }
        }
    }

    /// Decodes and concatenates the pages, which must have the same revision.
    fn decode(&self, path: &str, pages: Vec<Bytes>) -> Result<DecodedList, RunError> {
        let mut list: Option<DecodedList> = None;
        for page in pages {
            let page =
                DecodedList::parse(&page).map_err(|source| self.endpoint.decode_error(path, source))?;
            match &mut list {
                None => list = Some(page),
                Some(list) if list.rv == page.rv => list.items.extend(page.items),
                Some(list) => {
                    let torn = Violation::Torn { first: list.rv, other: page.rv };
                    return Err(self.endpoint.violation_error(path, torn));
                }
            }
        }
        Ok(list.unwrap_or_default())
    }
}
