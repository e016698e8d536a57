//! Writes of several sorts under one schedule. A schedule for each would start them all at the same moment, and one of a few
//! writes would say nothing about whether its rate was held.

use tokio::time::Instant;
use weir_core::ObjectKey;

use crate::load::check::Truth;
use crate::load::run::{Outcome, RunError};
use crate::load::writer::{Patch, Writer};

/// Writes of one sort.
pub struct Flow {
    /// Who writes.
    pub writer: Writer,
    /// The objects that are written, in turn.
    pub keys: Vec<ObjectKey>,
    /// What is changed.
    pub patch: Patch,
    /// How often, relative to the other flows.
    pub weight: f64,
}

/// Flows that take turns, each with the number of its writes so far.
pub struct Mix(Vec<(Flow, usize)>);

// === impl Flow ===

impl Flow {
    /// Changes the annotations of all objects that a writer knows.
    pub fn of_all(writer: &Writer) -> Self {
        let keys = writer.with_truth(Truth::keys);
        Self { writer: writer.clone(), keys, patch: Patch::Annotations, weight: 1.0 }
    }
}

// === impl Mix ===

impl Mix {
    /// Of those flows that have objects.
    pub fn new(flows: impl IntoIterator<Item = Flow>) -> Result<Self, RunError> {
        let flows = flows.into_iter().filter(|flow| !flow.keys.is_empty());
        let flows: Vec<_> = flows.map(|flow| (flow, 0)).collect();
        if flows.is_empty() {
            return Err(RunError::Unfit("there is nothing to write to".to_owned()));
        }
        Ok(Self(flows))
    }

    /// The sum of the weights.
    pub fn weight(&self) -> f64 {
        self.0.iter().map(|(flow, _)| flow.weight).sum()
    }

    /// The next write, of the flow that is furthest behind its share.
    pub(super) fn write(
        &mut self,
        number: u64,
        since: Instant,
    ) -> impl Future<Output = Result<Outcome, RunError>> + use<> {
        let turn = |(flow, written): &(Flow, usize)| (*written as f64 + 0.5) / flow.weight;
        let next = self.0.iter_mut().min_by(|a, b| turn(a).total_cmp(&turn(b)));
        let (flow, written) = next.expect("a mix has at least one flow");
        let key = flow.keys[*written % flow.keys.len()].clone();
        let (writer, patch) = (flow.writer.clone(), flow.patch);
        *written += 1;
        async move {
            if let Err(error) = writer.write_to((&key, patch), number, since).await {
                return Ok(Outcome::Failed(error));
            }
            let at = Instant::now();
            Ok(Outcome::Answered {
                latency: at.saturating_duration_since(since),
                at,
                bytes: 0,
                wire_bytes: 0,
            })
        }
    }
}
