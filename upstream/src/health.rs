//! The state machine that says whether one instance responds. It takes [`Event`]s and the time, and callers read a
//! [`Snapshot`].
//!
//! | State | Begins when | Ends when |
//! |---|---|---|
//! | `Silent` | nothing has had a response, not even a probe, for a second | any response arrives |
//! | `Unreachable` | a dial fails | a dial succeeds, or the backoff has passed |
//! | `Starting` | `/readyz` shows a start or a shutdown | it no longer does, or after a minute |
//! | `Up` | none of the above holds, as for an instance that nobody has asked | |
//!
//! An instance that is up can still be out of its clients' reach, since a firewall may keep open connections and refuse new
//! ones. For the same reason, one client's response does not outweigh another's failure: gets can work on an old connection
//! while writes get none. So once a request has found no connection, only a probe on a new connection restores
//! [`Passthrough::Works`].

mod contact;
mod dials;
pub(crate) mod readiness;
#[cfg(test)]
mod tests;

use std::time::Duration;

use bytes::Bytes;
use http::Response;
use tokio::time::Instant;

use self::contact::{Contact, EXPIRY};
pub(crate) use self::contact::{PROBE_DELAY, PROBE_INTERVAL};
pub(crate) use self::dials::{DialFailures, FailedDial};
use self::readiness::{Readiness, ReadinessRecord};

/// An instance that works responds at least this often, since its `/readyz` is asked every 3 s.
const RESPONSE_INTERVAL: Duration = Duration::from_secs(5);

/// An instance is out of reach once it has responded to nothing for this long, or to no request of a kind of client. Any
/// status is a response, so an overload does not count.
pub(crate) const LOST_AFTER: Duration = Duration::from_secs(10);

/// The credentials of clients, which select the connections that carry their requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientKind {
    /// Their requests are passed as they are.
    Tokens,
    /// Their requests are passed with the front-proxy certificate.
    Certificates,
}

/// Something that weir has learned about an instance.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Event<'a> {
    Connected,
    DialFailed(FailedDial),
    /// The apiserver has responded, with any status. A request that weir has sent for a client names the client's kind.
    Responded(Option<ClientKind>),
    /// A client's request has found no connection.
    NoConnection(ClientKind),
    /// The apiserver has responded on a new connection, of the sort that carries this kind's requests.
    Reached(ClientKind),
    /// The check of a new front-proxy connection was conclusive.
    FrontProxyChecked {
        is_rejected: bool,
    },
    /// The response to `/readyz`, or the lack of one.
    Readyz(Option<&'a Response<Bytes>>),
}

/// Whether an instance responds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum State {
    Up,
    Starting,
    Unreachable,
    /// Since its last response, or else since the first probe.
    Silent {
        since: Instant,
    },
}

/// Whether the requests of one kind of client reach an instance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Passthrough {
    Works,
    /// Nothing has been tried lately.
    Unknown,
    /// A request has failed, or a probe has no response yet.
    Failing,
    /// It has been failing for [`LOST_AFTER`].
    Lost,
}

/// The health of an instance at one moment.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Snapshot {
    pub(crate) state: State,
    pub(crate) last_response: Option<Instant>,
    /// `None` unless the last dial failed.
    pub(crate) dial_failures: Option<DialFailures>,
    pub(crate) readiness: Readiness,
    /// The time from the first to the last of the failures of `/readyz` in a row.
    pub(crate) not_ready_for: Duration,
    /// Whether the last response to `/readyz` named a failed check of etcd.
    pub(crate) lacks_etcd: bool,
    /// Whether the instance was stopping, down or starting at the last probe of `/readyz`, which can be 3 s old. A 403 from
    /// it then says nothing about permissions.
    pub(crate) is_restarting: bool,
    /// The last conclusive result of the check of a front-proxy connection.
    pub(crate) rejects_front_proxy: bool,
    /// By [`ClientKind`].
    passthrough: [Passthrough; 2],
}

/// All that weir knows of the health of one instance.
#[derive(Debug, Default)]
pub(crate) struct Health {
    /// All connections together.
    contact: Contact,
    /// By [`ClientKind`].
    clients: [ClientPath; 2],
    dial_failures: Option<DialFailures>,
    readyz: ReadinessRecord,
    rejects_front_proxy: bool,
}

/// The connections of one kind of client.
#[derive(Clone, Copy, Debug, Default)]
struct ClientPath {
    contact: Contact,
    /// The first request that has found no connection since a new connection last worked.
    failed_at: Option<Instant>,
}

impl Health {
    pub(crate) fn record(&mut self, event: Event<'_>, now: Instant) {
        match event {
            Event::Connected => self.dial_failures = None,
            Event::DialFailed(dial) => {
                self.dial_failures = Some(DialFailures::after(self.dial_failures, dial, now));
            }
            Event::Responded(kind) => {
                self.contact.record_response(now);
                if let Some(path) = kind.map(|kind| self.path(kind)).filter(|path| path.failed_at.is_none()) {
                    path.contact.record_response(now);
                }
            }
            Event::NoConnection(kind) => {
                self.path(kind).failed_at.get_or_insert(now);
            }
            Event::Reached(kind) => {
                let path = self.path(kind);
                path.failed_at = None;
                path.contact.record_response(now);
            }
            Event::FrontProxyChecked { is_rejected } => {
                self.rejects_front_proxy = is_rejected;
                self.record(Event::Reached(ClientKind::Certificates), now);
            }
            Event::Readyz(response) => {
                self.readyz.record(response, self.contact.has_responded_within(RESPONSE_INTERVAL, now), now);
            }
        }
    }

    /// Returns whether a probe is due, and if so counts it as unanswered. It is for one kind of client, or else for the
    /// instance as a whole.
    pub(crate) fn start_probe(&mut self, kind: Option<ClientKind>, now: Instant) -> bool {
        match kind {
            Some(kind) => self.path(kind).contact.start_probe(now),
            None => self.contact.start_probe(now),
        }
    }

    pub(crate) fn snapshot(&self, now: Instant) -> Snapshot {
        Snapshot {
            state: self.state(now),
            last_response: self.contact.last_response,
            dial_failures: self.dial_failures,
            readiness: self.readyz.state,
            not_ready_for: self.readyz.failing_for(),
            lacks_etcd: self.readyz.lacks_etcd,
            is_restarting: self.readyz.is_restarting(now),
            rejects_front_proxy: self.rejects_front_proxy,
            passthrough: self.clients.map(|path| path.passthrough(now)),
        }
    }

    fn state(&self, now: Instant) -> State {
        let unanswered_for = self.contact.unanswered_for(now);
        if unanswered_for >= PROBE_INTERVAL {
            State::Silent { since: self.contact.last_response.unwrap_or(now - unanswered_for) }
        } else if self.dial_failures.is_some_and(|failures| failures.is_backing_off(now)) {
            State::Unreachable
        } else if self.readyz.is_starting(now) {
            State::Starting
        } else {
            State::Up
        }
    }

    fn path(&mut self, kind: ClientKind) -> &mut ClientPath {
        &mut self.clients[kind as usize]
    }
}

impl ClientPath {
    fn passthrough(&self, now: Instant) -> Passthrough {
        let failed_for = self.failed_at.map_or_default(|at| now - at);
        if failed_for.max(self.contact.unanswered_for(now)) >= LOST_AFTER {
            Passthrough::Lost
        } else if self.failed_at.is_some() || self.contact.unanswered_since.is_some() {
            Passthrough::Failing
        } else if self.contact.has_responded_within(EXPIRY, now) {
            Passthrough::Works
        } else {
            Passthrough::Unknown
        }
    }
}

impl State {
    pub(crate) fn is_silent(self) -> bool {
        matches!(self, Self::Silent { .. })
    }
}

impl Snapshot {
    /// Whether the instance keeps refusing connections, and has refused a dial that began after `time`.
    pub(crate) fn has_refused_since(&self, time: Instant) -> bool {
        self.dial_failures.is_some_and(|failures| failures.last_refused > Some(time))
    }

    pub(crate) fn keeps_refusing(&self) -> bool {
        self.dial_failures.is_some_and(|failures| failures.last_refused.is_some())
    }

    pub(crate) fn passthrough(&self, kind: ClientKind) -> Passthrough {
        self.passthrough[kind as usize]
    }

    pub(crate) fn has_responded_within(&self, period: Duration) -> bool {
        self.last_response.is_some_and(|at| at.elapsed() < period)
    }
}
