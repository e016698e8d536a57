//! Confirms that a custom resource's definition is unchanged before the feed publishes objects or gives a proof.
//!
//! After a CRD has changed, upstream keeps the old watches open for a second or more, and prunes the new fields
//! from their events. A client that updated such an object would erase those fields.
//!
//! An instance learns of a definition through a watch, and so does the feed, on the connection of its events. While
//! that watch shows the known definition, events are published at once. Otherwise they wait for a get of the CRD, as
//! a proof always does. A write that uses a new field follows the change, so a later get shows the change.
//!
//! The feed cannot watch the definition over HTTP/1.1, or without the permission to do so. If the apiserver
//! rejects the gets too, the events keep waiting, and the mirror becomes stale. Mirrors of metadata need
//! neither the watch nor the gets of the definition.
//!
//! Two races with a lagging instance remain:
//!
//! * The event of a write with a new field can reach the feed before the event of the definition, as when the
//!   feed's apiserver lags behind the apiserver that took the write. weir then publishes the object without
//!   the new field, as the lagging apiserver does to its own watchers. The mirror drops that object as soon
//!   as the definition arrives.
//! * An instance that lags can already report the definition's new generation, and still open a watch with
//!   the old schema, for weir as for its own clients. The instance ends that watch when it has caught up. So
//!   when the apiserver ends the feed's watch before its timeout, the feed compares digests, or lists again
//!   if it has seen the definition change in the last 60 s. The instance may also catch up between the feed's
//!   list and the feed's watch, and accept that watch. The list then has the old schema but no watch ends
//!   early, so only the periodic check can notice.

use std::collections::VecDeque;
use std::future::ready;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::OptionFuture;
use futures_util::stream::{self, BoxStream, StreamExt};
use tokio::sync::watch;
use tokio::task::unconstrained;
use tokio::time::{Instant, sleep, sleep_until};
use weir_core::message::Change;
use weir_core::mirror::{JsonForm, MirrorSpec, Representation};
use weir_core::statement::Statement;
use weir_daemon::limiter::TokenBucket;
use weir_upstream::{Connection, Protocol};

use super::discovery::{self, CrdMetadata, DEFINITIONS_PATH, Definition};
use super::error::{ReadError, with_timeout};
use super::health::HeldSince;
use super::object_watch::WatchedObject;
use super::request::ACCEPT_METADATA;
use super::ring::bytes_of_statement;
use super::watch::{FeedWatch, WatchError};

/// The rate and burst of gets.
const GETS_PER_SECOND: u64 = 10;
const GET_BURST: u64 = 3;
/// The timeout of one get, and the least delay after one that has failed.
const GET_TIMEOUT: Duration = Duration::from_secs(10);
const MIN_RETRY_DELAY: Duration = Duration::from_secs(1);
/// How long events may wait for a get before the feed tries another connection. The mirror is stale by then.
const MAX_HOLD_TIME: Duration = Duration::from_secs(30);
/// The most bytes of a watch that wait for a get. Beyond them, the watch is not read.
const MAX_HELD_BYTES: usize = 16 << 20;

/// The requests for a confirmation of one feed, which share the gets.
#[derive(Debug, Default)]
pub(super) struct DefinitionCheck {
    is_enabled: AtomicBool,
    tickets: watch::Sender<Tickets>,
}

/// The number of a request for a confirmation. The default needs none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Ticket(u64);

/// The highest ticket in each state.
#[derive(Debug, Default)]
struct Tickets {
    issued: Ticket,
    confirmed: Ticket,
    refused: Option<Ticket>,
}

/// A watch whose statements are released once the definition has been confirmed.
pub(super) struct ConfirmedWatch {
    pub(super) inner: FeedWatch,
    check: Arc<DefinitionCheck>,
    /// Says at each change whether the watch of the definition shows the known one. `None` while that is not open.
    definitions: BoxStream<'static, Option<bool>>,
    is_unchanged: bool,
    held: VecDeque<Held>,
    held_bytes: usize,
    pub(super) held_since: HeldSince,
    has_ended: bool,
}

/// A statement that waits for its confirmation.
struct Held {
    ticket: Ticket,
    since: Instant,
    statement: Statement<Change>,
}

impl DefinitionCheck {
    /// Requires confirmations if the mirror holds more than the metadata of custom objects.
    pub(super) fn enable_for(&self, spec: &MirrorSpec) {
        let has_schema =
            spec.form == JsonForm::Custom && matches!(spec.id.representation, Representation::Objects(_));
        self.is_enabled.store(has_schema, Ordering::Relaxed);
    }

    pub(super) fn is_enabled(&self) -> bool {
        self.is_enabled.load(Ordering::Relaxed)
    }

    /// Requests a get that is sent after this call.
    pub(super) fn request(&self) -> Ticket {
        let mut ticket = Ticket::default();
        if self.is_enabled() {
            self.tickets.send_modify(|tickets| {
                tickets.issued.0 += 1;
                ticket = tickets.issued;
            });
        }
        ticket
    }

    /// Waits for a ticket's get, and returns whether the definition was unchanged. Cancel safe.
    pub(super) async fn is_confirmed(&self, ticket: Ticket) -> bool {
        if ticket == Ticket::default() {
            return true;
        }
        let is_refused = |tickets: &Tickets| tickets.refused >= Some(ticket);
        let mut tickets = self.tickets.subscribe();
        let decided = tickets.wait_for(|tickets| tickets.confirmed >= ticket || is_refused(tickets)).await;
        decided.is_ok_and(|tickets| !is_refused(&tickets))
    }

    /// Refuses all tickets so far, because the definition has changed.
    pub(super) fn refuse(&self) {
        self.tickets.send_modify(|tickets| tickets.refused = Some(tickets.issued));
    }

    /// Confirms tickets until the definition differs from `known`. A deleted one has no other schema, and the
    /// events of its objects' deletion must still arrive.
    pub(super) async fn until_changed(
        &self,
        connection: &Connection,
        spec: &MirrorSpec,
        known: Option<Definition>,
    ) -> Result<(), ReadError> {
        let mut tickets = self.tickets.subscribe();
        let mut rate = TokenBucket::new(GETS_PER_SECOND, GET_BURST, Instant::now());
        loop {
            // The sender lives in `self`, so the channel cannot close.
            let _ = tickets.wait_for(|tickets| tickets.issued > tickets.confirmed).await;
            let (ticket, current) = self.get(connection, spec, &mut rate).await?;
            if current.is_some() && current != known {
                return Ok(());
            }
            self.tickets.send_modify(|tickets| tickets.confirmed = ticket);
        }
    }

    /// Returns the definition, and the highest ticket from before its get. Retries while upstream is overloaded.
    async fn get(
        &self,
        connection: &Connection,
        spec: &MirrorSpec,
        rate: &mut TokenBucket,
    ) -> Result<(Ticket, Option<Definition>), ReadError> {
        loop {
            OptionFuture::from(rate.delay(Instant::now()).map(sleep)).await;
            rate.take(1, Instant::now());
            let ticket = self.tickets.borrow().issued;
            match with_timeout(GET_TIMEOUT, discovery::definition(connection, spec)).await {
                Err(_) => {}
                Ok(Err(error)) if matches!(error.code(), Some(429 | 500..)) => {
                    sleep(error.retry_after().clamp(MIN_RETRY_DELAY, GET_TIMEOUT)).await;
                }
                Ok(current) => return Ok((ticket, current?)),
            }
        }
    }
}

impl ConfirmedWatch {
    /// Confirms by gets alone.
    pub(super) fn new(inner: FeedWatch, check: Arc<DefinitionCheck>) -> Self {
        let definitions = stream::pending().boxed();
        Self {
            inner,
            check,
            definitions,
            is_unchanged: false,
            held: VecDeque::new(),
            held_bytes: 0,
            held_since: HeldSince::default(),
            has_ended: false,
        }
    }

    /// Also watches the definition. Only HTTP/2 delivers two watches in the order in which upstream wrote them.
    pub(super) fn watching(
        self,
        connection: &Arc<Connection>,
        spec: &MirrorSpec,
        known: Option<Definition>,
    ) -> Self {
        let Some(known) = known.filter(|_| connection.protocol() == Protocol::Http2) else { return self };
        let name = spec.id.group_resource().to_string();
        let crd = WatchedObject {
            mirror: spec.id.clone(),
            collection: DEFINITIONS_PATH,
            name,
            accept: ACCEPT_METADATA,
        };
        let states = crd.states::<CrdMetadata>(connection.clone());
        Self { definitions: states.map(move |crd| Some(crd?.metadata == known)).boxed(), ..self }
    }

    /// The next statement; `None` at the end of the watch or of its definition. Cancel safe.
    pub(super) async fn next(&mut self) -> Result<Option<Statement<Change>>, WatchError> {
        if !self.check.is_enabled() {
            return self.inner.next().await;
        }
        while !(self.has_ended && self.held.is_empty()) {
            let first = self.held.front();
            let is_confirmed = first.map(|first| self.check.is_confirmed(first.ticket));
            let deadline = first.map(|first| sleep_until(first.since + MAX_HOLD_TIME));
            let may_release = self.is_unchanged && first.is_some();
            tokio::select! {
                biased;
                // First, so that a change which has arrived before an event is seen before that is released.
                // Without `unconstrained`, tokio's budget could hide it.
                Some(state) = unconstrained(self.definitions.next()) => self.on_definition(state),
                () = ready(()), if may_release => return Ok(self.release()),
                Some(is_confirmed) = OptionFuture::from(is_confirmed) => {
                    return Ok(self.release().filter(|_| is_confirmed));
                }
                Some(()) = OptionFuture::from(deadline) => return Err(WatchError::Failing),
                next = self.inner.next(), if !self.has_ended && self.held_bytes < MAX_HELD_BYTES => match next? {
                    Some(statement) => self.hold(statement),
                    None => self.has_ended = true,
                },
            }
        }
        Ok(None)
    }

    /// Whether a statement has arrived that waits for its confirmation.
    pub(super) fn is_holding(&self) -> bool {
        !self.held.is_empty()
    }

    /// The watch may lag, so a get decides whether the definition has changed.
    fn on_definition(&mut self, state: Option<bool>) {
        let was_unchanged = std::mem::replace(&mut self.is_unchanged, state == Some(true));
        if state == Some(false) || (was_unchanged && !self.is_unchanged && !self.held.is_empty()) {
            let ticket = self.check.request();
            self.held.iter_mut().for_each(|held| held.ticket = ticket);
        }
    }

    fn hold(&mut self, statement: Statement<Change>) {
        let needs_get = !self.is_unchanged && !statement.events().is_empty();
        let ticket = if needs_get { self.check.request() } else { Ticket::default() };
        self.held_bytes += bytes_of_statement(&statement);
        self.held.push_back(Held { ticket, since: Instant::now(), statement });
        self.report_wait();
    }

    fn release(&mut self) -> Option<Statement<Change>> {
        let Held { statement, .. } = self.held.pop_front()?;
        self.held_bytes -= bytes_of_statement(&statement);
        self.report_wait();
        Some(statement)
    }

    fn report_wait(&self) {
        self.held_since.set(self.held.front().map(|first| first.since));
    }
}
