//! Interleaves several kinds of writes on one schedule. Separate schedules would all start at the same
//! instant, and one with few writes could not show whether its rate was sustained.

use tokio::time::Instant;
use weir_core::ObjectKey;

use crate::check::ExpectedState;
use crate::run::{Outcome, RunError};
use crate::writer::{Patch, Writer};

/// One kind of write.
pub struct WriteFlow {
    /// The writer.
    pub(crate) writer: Writer,
    /// The objects to write, round-robin.
    pub(crate) keys: Vec<ObjectKey>,
    /// The change to make.
    pub(crate) patch: Patch,
    /// Frequency relative to the other flows.
    pub(crate) weight: f64,
}

/// Weighted flows.
pub struct WriteMix(Vec<FlowState>);

struct FlowState {
    flow: WriteFlow,
    /// Number of writes started.
    written: usize,
}

impl WriteFlow {
    /// A flow that patches the annotations of all the writer's objects.
    pub fn all_objects(writer: &Writer) -> Self {
        let keys = writer.with_expected(ExpectedState::keys);
        Self { writer: writer.clone(), keys, patch: Patch::Annotations, weight: 1.0 }
    }
}

impl WriteMix {
    /// Combines the flows that have objects. Fails if none has.
    pub fn new(flows: impl IntoIterator<Item = WriteFlow>) -> Result<Self, RunError> {
        let flows = flows.into_iter().filter(|flow| !flow.keys.is_empty());
        let flows: Vec<_> = flows.map(|flow| FlowState { flow, written: 0 }).collect();
        if flows.is_empty() {
            return Err(RunError::Unfit("there are no objects to write to".to_owned()));
        }
        Ok(Self(flows))
    }

    /// The sum of the weights.
    pub(crate) fn weight(&self) -> f64 {
        self.0.iter().map(|state| state.flow.weight).sum()
    }

    /// Performs the next write, from the flow that is furthest behind its share.
    pub(crate) fn write(
        &mut self,
        number: u64,
        since: Instant,
    ) -> impl Future<Output = Result<Outcome, RunError>> + use<> {
        let virtual_time = |state: &FlowState| (state.written as f64 + 0.5) / state.flow.weight;
        let next = self.0.iter_mut().min_by(|a, b| virtual_time(a).total_cmp(&virtual_time(b)));
        let FlowState { flow, written } = next.expect("a mix has at least one flow");
        let key = flow.keys[*written % flow.keys.len()].clone();
        let writer = flow.writer.clone();
        let patch = flow.patch;
        *written += 1;
        async move {
            let written = writer.patch_object(&key, patch, number, since).await;
            Ok(written.map_or_else(Outcome::Failed, |_| Outcome::answered(since, 0, 0)))
        }
    }
}
