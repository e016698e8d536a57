//! Process readiness, as the conjunction of named conditions that components set.
//!
//! A new condition is false until it is set, even if the process was ready. Create it when the work is
//! accepted, not when it completes.

use std::{
    borrow::Cow,
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use tokio::time::Instant;

/// A probe of `/readyz?serving` that has not been repeated within this time has ended.
const PROBE_EXPIRY: Duration = Duration::from_secs(30);

/// The readiness conditions of a process. Clones share them.
#[derive(Clone, Debug)]
pub struct Readiness(Arc<Shared>);

/// A handle to one condition. Dropping it removes the condition.
#[derive(Debug)]
#[must_use = "dropping it removes the condition"]
pub struct Condition {
    shared: Arc<Shared>,
    id: u64,
}

/// The current state of a condition, or of the process's phase.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Check {
    /// The check's name.
    pub name: Cow<'static, str>,
    /// Whether the check passes.
    pub holds: bool,
}

#[derive(Debug)]
struct Shared {
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    phase: Phase,
    /// Keyed by sequence number, in creation order.
    conditions: BTreeMap<u64, Check>,
    next_id: u64,
    /// The checks that only `/readyz?serving` has, and its last request.
    serving: Vec<Check>,
    probed_at: Option<Instant>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// Components may not have added their conditions yet.
    Starting,
    Started,
    /// The final phase.
    Draining,
}

impl Readiness {
    /// Creates an empty set in the starting phase, which is not ready.
    pub fn new() -> Self {
        let state = State {
            phase: Phase::Starting,
            conditions: BTreeMap::new(),
            next_id: 0,
            serving: Vec::new(),
            probed_at: None,
        };
        Self(Arc::new(Shared { state: Mutex::new(state) }))
    }

    /// Adds a condition, initially false. The name is only for display and need not be unique.
    pub fn condition(&self, name: impl Into<Cow<'static, str>>) -> Condition {
        let id = self.0.change(|state| {
            let id = state.next_id;
            state.next_id += 1;
            state.conditions.insert(id, Check { name: name.into(), holds: false });
            id
        });
        Condition { shared: Arc::clone(&self.0), id }
    }

    /// Declares that all initial conditions have been added. The process is never ready before this call.
    pub fn started(&self) {
        self.0.change(|state| match state.phase {
            Phase::Starting => state.phase = Phase::Started,
            Phase::Started | Phase::Draining => {}
        });
    }

    /// Makes the process permanently not ready, so that it gets no new traffic before it stops.
    pub fn drain(&self) {
        self.0.change(|state| state.phase = Phase::Draining);
    }

    /// Whether the process is ready.
    pub fn is_ready(&self) -> bool {
        self.0.state().is_ready()
    }

    /// The names of the failing checks. Empty if the process is ready.
    pub fn failing_checks(&self) -> Vec<String> {
        let failing = self.checks().into_iter().filter(|check| !check.holds);
        failing.map(|check| check.name.into_owned()).collect()
    }

    /// All checks, starting with the one for the process's phase.
    pub(crate) fn checks(&self) -> Vec<Check> {
        let state = self.0.state();
        let phase = Check { name: state.phase.check_name().into(), holds: state.phase == Phase::Started };
        std::iter::once(phase).chain(state.conditions.values().cloned()).collect()
    }

    /// Replaces the checks that `/readyz?serving` adds to those of `/readyz`.
    pub fn set_serving_checks(&self, checks: Vec<Check>) {
        self.0.state().serving = checks;
    }

    /// Whether a kubelet or a load balancer follows `/readyz?serving`.
    pub fn is_serving_probed(&self) -> bool {
        self.0.state().probed_at.is_some_and(|at| at.elapsed() < PROBE_EXPIRY)
    }

    /// Records a request for `/readyz?serving`, and returns the checks that it adds.
    pub fn probe_serving(&self) -> Vec<Check> {
        let mut state = self.0.state();
        state.probed_at = Some(Instant::now());
        state.serving.clone()
    }
}

impl Default for Readiness {
    fn default() -> Self {
        Self::new()
    }
}

impl Condition {
    /// Sets the condition's value.
    pub fn set(&self, holds: bool) {
        self.shared.change(|state| {
            if let Some(check) = state.conditions.get_mut(&self.id) {
                check.holds = holds;
            }
        });
    }

    /// Makes the condition hold, and keeps it among the checks for the life of the process.
    pub fn complete(self) {
        self.set(true);
        std::mem::forget(self);
    }
}

impl Drop for Condition {
    fn drop(&mut self) {
        self.shared.change(|state| state.conditions.remove(&self.id));
    }
}

impl Shared {
    fn change<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        change(&mut self.state())
    }

    fn state(&self) -> MutexGuard<'_, State> {
        // Ignore poisoning: no code under this lock can leave the state inconsistent.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn is_ready(&self) -> bool {
        self.phase == Phase::Started && self.conditions.values().all(|check| check.holds)
    }
}

impl Phase {
    /// The name of the phase's check. It states the requirement, so it also explains a failure.
    fn check_name(self) -> &'static str {
        match self {
            Self::Starting | Self::Started => "started",
            Self::Draining => "not draining",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ready_when_started_and_all_conditions_hold() {
        let readiness = Readiness::new();
        assert_eq!(readiness.failing_checks(), ["started"]);
        let pods = readiness.condition("mirror pods");
        let nodes = readiness.condition(format!("mirror {}", "nodes"));
        readiness.started();
        assert_eq!(readiness.failing_checks(), ["mirror pods", "mirror nodes"]);
        nodes.set(true);
        assert!(!readiness.is_ready());
        pods.set(true);
        assert!(readiness.is_ready() && readiness.failing_checks().is_empty());
        pods.set(false);
        assert_eq!(readiness.clone().failing_checks(), ["mirror pods"]);
    }

    #[test]
    fn not_ready_before_started() {
        let readiness = Readiness::new();
        readiness.condition("a").set(true);
        assert!(!readiness.is_ready(), "not started");
        readiness.started();
        assert!(readiness.is_ready());
    }

    #[test]
    fn dropped_condition_is_removed() {
        let readiness = Readiness::new();
        let kept = readiness.condition("same name");
        let dropped = readiness.condition("same name");
        readiness.started();
        kept.set(true);
        assert_eq!(readiness.failing_checks(), ["same name"]);
        drop(dropped);
        assert!(readiness.is_ready());
        assert_eq!(readiness.checks().len(), 2, "the phase and the remaining condition");
    }

    #[test]
    fn completed_condition_holds_and_stays() {
        let readiness = Readiness::new();
        readiness.condition("loaded").complete();
        assert_eq!(readiness.checks()[1..], [Check { name: "loaded".into(), holds: true }]);
    }

    #[test]
    fn new_condition_makes_the_process_unready() {
        let readiness = Readiness::new();
        readiness.started();
        let late = readiness.condition("late");
        assert!(!readiness.is_ready());
        late.set(true);
        assert!(readiness.is_ready());
    }

    #[test]
    fn draining_is_permanent() {
        let readiness = Readiness::new();
        let condition = readiness.condition("a");
        readiness.drain();
        readiness.started();
        condition.set(true);
        assert_eq!(readiness.failing_checks(), ["not draining"]);
    }
}
