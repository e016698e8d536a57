//! Interleaves several kinds of writes on one schedule. Separate schedules would all start at the same
//! instant, and one with few writes could not show whether its rate was sustained.

use tokio::time::Instant;
use weir_core::ObjectKey;

use crate::load::check::Truth;
use crate::load::run::{Outcome, RunError};
use crate::load::writer::{Patch, Writer};

/// One kind of write.
pub struct Flow {
    /// The writer.
    pub writer: Writer,
    /// The objects to write, round-robin.
    pub keys: Vec<ObjectKey>,
    /// The change to make.
    pub patch: Patch,
    /// Frequency relative to the other flows.
    pub weight: f64,
}

/// Weighted flows, each with its number of writes so far.
pub struct Mix(Vec<(Flow, usize)>);

// === impl Flow ===

impl Flow {
    /// A flow that patches the annotations of all the writer's objects.
    pub fn of_all(writer: &Writer) -> Self {
        let keys = writer.with_truth(Truth::keys);
        Self { writer: writer.clone(), keys, patch: Patch::Annotations, weight: 1.0 }
    }
}

// === impl Mix ===

impl Mix {
    /// Combines the flows that have objects. Fails if none has.
    pub fn new(flows: impl IntoIterator<Item = Flow>) -> Result<Self, RunError> {
        let flows = flows.into_iter().filter(|flow| !flow.keys.is_empty());
        let flows: Vec<_> = flows.map(|flow| (flow, 0)).collect();
        if flows.is_empty() {
            return Err(RunError::Unfit("there are no objects to write to".to_owned()));
        }
        Ok(Self(flows))
    }

    /// The sum of the weights.
    pub fn weight(&self) -> f64 {
        self.0.iter().map(|(flow, _)| flow.weight).sum()
    }

    /// Performs the next write, from the flow that is furthest behind its share.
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
