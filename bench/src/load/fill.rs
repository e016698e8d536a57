//! Populates a cluster with realistic objects. Existing objects are left unchanged, so rerunning resumes an
//! interrupted fill.
//!
//! A fill is not a measurement: it is closed-loop, with a fixed number of requests in flight.

mod objects;
mod sizing;

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use http::StatusCode;
use tokio::sync::mpsc;
use tokio::time::Instant;
use weir_core::ObjectKey;

use self::objects::Made;
use super::client::{Ask, Client, RequestError};
use super::collection::{Kind, PREFIX};
use super::run::{Endpoint, RunError};

/// The objects to create.
#[derive(Clone, Copy, Debug)]
pub struct FillSettings {
    /// The resource.
    pub kind: Kind,
    /// Number of objects.
    pub count: usize,
    /// Approximate JSON size of each in bytes when read back, including server-added fields.
    pub size: usize,
    /// Number of namespaces to spread them over.
    pub namespaces: usize,
    /// Number of nodes to spread pods over.
    pub nodes: usize,
    /// Number of concurrent requests.
    pub under_way: usize,
}

/// Result of a fill.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Filled {
    /// Number of objects created.
    pub created: usize,
    /// Number of objects that already existed.
    pub existed: usize,
    /// How long it took.
    pub took: Duration,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Step {
    Created,
    Existed,
}

/// Backoff after a 429, for up to `TRIES` attempts.
const PAUSE: Duration = Duration::from_secs(1);
const TRIES: usize = 30;

/// Creates the missing objects.
pub async fn fill(endpoint: &Endpoint, settings: FillSettings) -> Result<Filled, RunError> {
    let (client, began) = (endpoint.writing_client(), Instant::now());
    if settings.kind.is_namespaced() {
        for number in 0..settings.namespaces.min(settings.count) {
            let name = namespace(number);
            let ask = Ask::create("/api/v1/namespaces", objects::namespace(&name));
            create(&client, &ask).await.map_err(|source| fault("create a namespace", source))?;
        }
    }
    let settings = FillSettings { size: sizing::sent(&client, settings).await?, ..settings };
    let (steps, mut made) = mpsc::channel(settings.under_way.max(1));
    let next = Arc::new(AtomicUsize::new(0));
    for _ in 0..settings.under_way.max(1) {
        let (client, steps, next) = (client.clone(), steps.clone(), next.clone());
        endpoint.lifecycle.spawn("fill", async move {
            loop {
                let number = next.fetch_add(1, Ordering::Relaxed);
                // The receiver is dropped after the first error.
                if number >= settings.count
                    || steps.send(make(&client, settings, number).await).await.is_err()
                {
                    return;
                }
            }
        });
    }
    drop(steps);
    let mut filled = Filled::default();
    while let Some(step) = made.recv().await {
        match step? {
            Step::Created => filled.created += 1,
            Step::Existed => filled.existed += 1,
        }
    }
    filled.took = began.elapsed();
    if endpoint.lifecycle.is_stopping() { Err(RunError::Stopped) } else { Ok(filled) }
}

/// Creates one object. The apiserver ignores status on create, so a pod's status is patched afterward.
async fn make(client: &Client, settings: FillSettings, number: usize) -> Result<Step, RunError> {
    let FillSettings { kind, .. } = settings;
    let key = key(settings, number);
    let Made { object, status } = Made::new(settings, &key, number);
    let ask = Ask::create(kind.collection(key.namespace()), object);
    let step = create(client, &ask).await.map_err(|source| fault("create an object", source))?;
    if let (Some(status), Step::Created) = (status, step) {
        let ask = Ask::patch(format!("{}/status", kind.object(&key)), status);
        patiently(client, &ask).await.map_err(|source| fault("set the status of an object", source))?;
    }
    Ok(step)
}

async fn create(client: &Client, ask: &Ask) -> Result<Step, RequestError> {
    match patiently(client, ask).await {
        Err(RequestError::Refused { status: StatusCode::CONFLICT, .. }) => Ok(Step::Existed),
        answered => answered.map(|()| Step::Created),
    }
}

async fn patiently(client: &Client, ask: &Ask) -> Result<(), RequestError> {
    let mut tried = 1;
    loop {
        match client.fetch(ask).await {
            Err(RequestError::Refused { status: StatusCode::TOO_MANY_REQUESTS, .. }) if tried < TRIES => {
                tried += 1;
                tokio::time::sleep(PAUSE).await;
            }
            answered => return answered.map(drop),
        }
    }
}

fn fault(what: &'static str, source: RequestError) -> RunError {
    RunError::Request { what, source }
}

/// The name of a namespace.
pub fn namespace(number: usize) -> String {
    format!("{PREFIX}{number:04}")
}

/// The name of a node.
pub fn node(number: usize) -> String {
    format!("{}{number:05}", Kind::Nodes.name_prefix())
}

fn key(settings: FillSettings, number: usize) -> ObjectKey {
    match settings.kind {
        Kind::Nodes => ObjectKey::new("", &node(number)),
        kind if !kind.is_namespaced() => ObjectKey::new("", &format!("{}{number:07}", kind.name_prefix())),
        kind => {
            let namespace = namespace(number % settings.namespaces.max(1));
            ObjectKey::new(&namespace, &format!("{}{number:07}", kind.name_prefix()))
        }
    }
}

#[cfg(test)]
mod tests;
