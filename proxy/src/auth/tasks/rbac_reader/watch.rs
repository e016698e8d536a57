//! Follows one watch of an input, and ends it if it has silently stopped. [`Silence`] has the rule.

use std::future::pending;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::BytesMut;
use futures_util::future::OptionFuture;
use http::StatusCode;
use serde::Deserialize;
use serde_json::value::RawValue;
use tokio::sync::watch;
use tokio::task::yield_now;
use tokio::time::{Instant, sleep_until};
use tracing::warn;
use weir_core::ResourceVersion;
use weir_upstream::{Connection, PauseSchedule, Silence, WatchBody};

use super::{JSON, MAX_BYTES, RbacReader, ReadError, ResumeVersion, collection, get, group_resource};
use crate::auth::local::rbac::RbacObject;
use crate::auth::local::{Input, InputState, Probe};

/// The minimum watch duration. The maximum is twice that.
const MIN_WATCH_SECONDS: u64 = 300;

/// The evidence about the current watch of each input. The probes add to it.
#[derive(Debug, Default)]
pub(super) struct Silences {
    rbac: [watch::Sender<Silence>; 4],
    accounts: watch::Sender<Silence>,
}

#[derive(Deserialize)]
pub(super) struct Event<'a> {
    pub(super) r#type: &'a str,
    #[serde(borrow)]
    pub(super) object: &'a RawValue,
}

/// The events of a watch, one on each line.
pub(super) struct Lines {
    body: WatchBody,
    buffer: BytesMut,
}

impl Silences {
    pub(super) fn of(&self, input: Input) -> &watch::Sender<Silence> {
        match input {
            Input::Rbac(kind) => &self.rbac[kind as usize],
            Input::ServiceAccounts => &self.accounts,
        }
    }
}

impl RbacReader {
    /// Runs one watch to its end.
    pub(super) async fn watch(
        &self,
        input: Input,
        mut version: ResourceVersion,
        connection: &Connection,
    ) -> Result<ResumeVersion, ReadError> {
        let seconds = rand::random_range(MIN_WATCH_SECONDS..2 * MIN_WATCH_SECONDS);
        let mut lines = match Lines::open(connection, input, version, seconds).await {
            Err(ReadError::Status(StatusCode::GONE)) => return Ok(None),
            lines => lines?,
        };
        self.local().inputs_mut().set_state(input, InputState::Watched);
        self.has_been_on.fetch_or(input == Input::ServiceAccounts, Ordering::Relaxed);
        let silence = self.silences.of(input);
        silence.send_replace(Silence::after(version));
        let mut pause = PauseSchedule::new(PauseSchedule::PAUSE);
        loop {
            let line = tokio::select! {
                biased;
                line = lines.next() => line?,
                () = Box::pin(self.catch_up_in_pause(input, &mut pause, connection)) => continue,
                () = until_stopped(silence.subscribe()) => {
                    warn!(resource = input.resource(), "a watch for authorization has stopped without ending; opening it again");
                    None
                }
            };
            let Some(line) = line else { break };
            let event: Event<'_> = serde_json::from_slice(&line)?;
            let Some(resume_at) = self.apply_event(input, &event)? else { return Ok(None) };
            version = resume_at;
            silence.send_modify(|silence| silence.on_progress(version, Instant::now()));
            if event.r#type != "BOOKMARK" {
                pause.on_event(Instant::now());
                connection.object_counter(group_resource(input)).add_watched(1);
            }
            self.local().inputs_mut().freshness_mut(input).record_applied(version);
            if self.local().inputs().is_full(input) {
                return Ok(None);
            }
            // A backlog of one resource must not hold up the others, or the reauthorization of watches.
            yield_now().await;
        }
        self.local().inputs_mut().set_state(input, InputState::Renewing(Instant::now()));
        Ok(Some(version))
    }

    /// Applies an event and returns its resourceVersion. `None` for an ERROR event.
    fn apply_event(&self, input: Input, event: &Event<'_>) -> Result<ResumeVersion, ReadError> {
        if event.r#type == "ERROR" {
            return Ok(None);
        }
        let object: RbacObject<'_> = serde_json::from_str(event.object.get())?;
        let resume_at = object.metadata.revision().ok_or(ReadError::Revision)?;
        match event.r#type {
            "DELETED" => self.report(self.local().delete(input, &object.metadata.key(), Instant::now())),
            "ADDED" | "MODIFIED" => self.report(self.local().set(input, object, Instant::now())),
            _ => {}
        }
        Ok(Some(resume_at))
    }

    /// Makes the next catch-up of the schedule, when it is due. Cancel safe.
    async fn catch_up_in_pause(&self, input: Input, pause: &mut PauseSchedule, connection: &Connection) {
        let Some(due) = pause.due() else { return pending().await };
        sleep_until(due).await;
        let probed = self.probe(input, Probe::CatchUp, connection).await;
        let now = Instant::now();
        pause.on_catch_up(now);
        if probed.is_ok() && self.local().inputs().freshness(input).age(now) < PauseSchedule::PAUSE {
            pause.on_caught_up();
        }
    }
}

/// Resolves when the evidence shows that the watch has stopped.
async fn until_stopped(mut silence: watch::Receiver<Silence>) {
    loop {
        let deadline = silence.borrow_and_update().deadline();
        tokio::select! {
            Some(()) = OptionFuture::from(deadline.map(sleep_until)) => return,
            // The reader holds the sender, so the channel cannot close.
            _ = silence.changed() => {}
        }
    }
}

impl Lines {
    /// Opens a watch that upstream ends after `seconds`.
    pub(super) async fn open(
        connection: &Connection,
        input: Input,
        from: ResourceVersion,
        seconds: u64,
    ) -> Result<Self, ReadError> {
        let path = collection(input)
            .with_param("watch", 1)
            .with_param("allowWatchBookmarks", true)
            .with_param("resourceVersion", from)
            .with_param("timeoutSeconds", seconds)
            .to_string();
        let body = WatchBody::new(get(connection, &path, JSON).await?, Duration::from_secs(seconds));
        Ok(Self { body, buffer: BytesMut::new() })
    }

    /// The next complete line, or `None` at the end of the body. Cancel safe.
    pub(super) async fn next(&mut self) -> Result<Option<BytesMut>, ReadError> {
        let mut searched = 0;
        loop {
            if let Some(end) = self.buffer[searched..].iter().position(|byte| *byte == b'\n') {
                return Ok(Some(self.buffer.split_to(searched + end + 1)));
            }
            searched = self.buffer.len();
            if searched > MAX_BYTES {
                return Err(ReadError::TooLarge);
            }
            let data = self.body.next().await.map_err(|error| ReadError::Body(error.into()))?;
            let Some(data) = data else { return Ok(None) };
            self.buffer.extend_from_slice(&data);
        }
    }
}
