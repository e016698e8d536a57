//! Confirms that a custom resource's definition is unchanged before the feed publishes objects or gives a proof.
//!
//! After a CRD has changed, upstream keeps the old watches open for a second or more, and prunes the new fields
//! from their events. A client that updated such an object would erase those fields. A write that uses a new
//! field follows the change, so a get of the CRD that is sent after its event has arrived shows the change.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::OptionFuture;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use weir_core::message::Change;
use weir_core::mirror::{Extent, JsonForm, MirrorSpec};
use weir_core::statement::Statement;
use weir_daemon::limiter::TokenBucket;
use weir_upstream::Connection;

use super::discovery::{self, Definition};
use super::error::{ReadError, with_timeout};
use super::ring::bytes_of_statement;
use super::watch::{FeedWatch, WatchError};

/// The rate and burst of gets. A busy resource's events wait for the next one.
const GETS_PER_SECOND: u64 = 10;
const GET_BURST: u64 = 3;
/// How long gets may fail before the feed gives up its connection. Until then its watch counts as working.
const GET_TIMEOUT: Duration = Duration::from_secs(5);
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
    held: VecDeque<(Ticket, Statement<Change>)>,
    held_bytes: usize,
    has_ended: bool,
}

impl DefinitionCheck {
    /// Requires confirmations if the mirror holds more than the metadata of custom objects.
    pub(super) fn enable_for(&self, spec: &MirrorSpec) {
        let has_schema = spec.form == JsonForm::Custom && spec.id.encoding.extent == Extent::Whole;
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
            let (ticket, current) =
                with_timeout(GET_TIMEOUT, self.get(connection, spec, &mut rate)).await??;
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
            match discovery::definition(connection, spec).await {
                Err(error) if matches!(error.code(), Some(429 | 500..)) => sleep(error.retry_after()).await,
                current => return Ok((ticket, current?)),
            }
        }
    }
}

impl ConfirmedWatch {
    pub(super) fn new(inner: FeedWatch, check: Arc<DefinitionCheck>) -> Self {
        Self { inner, check, held: VecDeque::new(), held_bytes: 0, has_ended: false }
    }

    /// The next statement; `None` at the end of the watch or of its definition. Cancel safe.
    pub(super) async fn next(&mut self) -> Result<Option<Statement<Change>>, WatchError> {
        if !self.check.is_enabled() {
            return self.inner.next().await;
        }
        loop {
            let first = self.held.front().map(|(ticket, _)| self.check.is_confirmed(*ticket));
            tokio::select! {
                biased;
                Some(is_confirmed) = OptionFuture::from(first) => return Ok(self.release().filter(|_| is_confirmed)),
                next = self.inner.next(), if !self.has_ended && self.held_bytes < MAX_HELD_BYTES => match next? {
                    Some(statement) => self.hold(statement),
                    None => self.has_ended = true,
                },
                else => return Ok(None),
            }
        }
    }

    fn hold(&mut self, statement: Statement<Change>) {
        let ticket = if statement.events().is_empty() { Ticket::default() } else { self.check.request() };
        self.held_bytes += bytes_of_statement(&statement);
        self.held.push_back((ticket, statement));
    }

    fn release(&mut self) -> Option<Statement<Change>> {
        let (_, statement) = self.held.pop_front()?;
        self.held_bytes -= bytes_of_statement(&statement);
        Some(statement)
    }
}
