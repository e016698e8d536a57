//! Consistent reads: the real schedule of a proof, whose steps are delayed and rejected at random while the data
//! path runs. A schedule must not repeat a step, stall or give up early, and its list must be exact and fresh.

use std::time::Duration;

use rand::RngExt;
use weir_core::message::SnapshotRequest;
use weir_core::{History, ResourceVersion};
use weir_proxy::{Action, Lag, Schedule, Situation, Step};
use weir_tests::checker::{ObservedList, Version, check_list};
use weir_tests::model::{ModelInterest, version};

use crate::settings::pick;
use crate::world::World;

const TIMEOUT: Duration = Duration::from_secs(3);

/// A consistent list that waits for its proof.
pub(crate) struct ConsistentRead {
    schedule: Schedule,
    elapsed: Duration,
    proxy: usize,
    history: History,
    /// Upstream's revision when the read arrived.
    acknowledged: ResourceVersion,
    in_flight: Vec<Step>,
    failed: Vec<Step>,
    responses: Vec<(Step, ResourceVersion)>,
}

impl ConsistentRead {
    fn has_started(&self, step: Step) -> bool {
        self.in_flight.contains(&step)
            || self.failed.contains(&step)
            || self.responses.iter().any(|(done, _)| *done == step)
    }

    /// Starts the steps that are due. Returns false if the schedule gives up.
    fn start_steps(&mut self) -> bool {
        let has_failed = |read: &Self, step| read.failed.contains(&step);
        let can_probe = !has_failed(self, Step::Probe) && !has_failed(self, Step::CatchUp);
        loop {
            match self.schedule.poll(self.elapsed) {
                Action::Start(step) => {
                    assert!(!self.has_started(step), "{step:?} is repeated: {:?}", self.schedule);
                    self.in_flight.push(step);
                }
                Action::Wait(None) if self.in_flight.is_empty() => {
                    // Only a catch-up is sure to advance a quiet mirror.
                    let will_advance = self.has_started(Step::CatchUp) || !can_probe;
                    assert!(will_advance && !self.responses.is_empty(), "stalled: {:?}", self.schedule);
                    return true;
                }
                Action::Wait(_) => return true,
                Action::GiveUp => {
                    let has_tried_all =
                        !can_probe && has_failed(self, Step::Compare) && has_failed(self, Step::Tick);
                    assert!(has_tried_all, "gave up early: {:?}", self.schedule);
                    return false;
                }
            }
        }
    }
}

impl World {
    /// Advances the current consistent read, or starts one.
    pub(crate) fn step_proof(&mut self) {
        let mut read = self.read.take().unwrap_or_else(|| self.new_read());
        if !read.start_steps() || read.elapsed > TIMEOUT {
            self.coverage.proofs_failed += 1;
            return;
        }
        read.elapsed += Duration::from_millis(pick(&mut self.rng, &[1, 10, 100, 400]));
        if !read.in_flight.is_empty() && self.rng.random_bool(0.6) {
            let step = read.in_flight.swap_remove(self.rng.random_range(0..read.in_flight.len()));
            self.respond(&mut read, step);
        }
        if !self.try_list(&read) {
            self.read = Some(read);
        }
    }

    fn new_read(&mut self) -> ConsistentRead {
        let proxy = self.rng.random_range(0..self.proxies.len());
        let situation = Situation {
            lag: pick(&mut self.rng, &[Lag::Busy, Lag::Quiet, Lag::Behind]),
            is_by_name: self.rng.random_bool(0.2),
            is_shared: self.rng.random_bool(0.5),
            timeout: TIMEOUT,
        };
        let mut schedule = Schedule::new(situation);
        let failed: Vec<Step> =
            [Step::Compare, Step::Tick].into_iter().filter(|_| self.rng.random_bool(0.5)).collect();
        failed.iter().for_each(|step| schedule.on_failure(*step));
        ConsistentRead {
            schedule,
            elapsed: Duration::ZERO,
            proxy,
            history: self.proxies[proxy].merges.history(),
            acknowledged: self.histories[self.histories.len() - 1].revision(),
            in_flight: Vec::new(),
            failed,
            responses: Vec::new(),
        }
    }

    /// Answers a step, unless upstream rejects it or is in another history.
    fn respond(&mut self, read: &mut ConsistentRead, step: Step) {
        let latest = self.histories.len() - 1;
        if read.history.get() == latest as u64 && self.rng.random_bool(0.7) {
            read.schedule.on_response(step, read.elapsed);
            read.responses.push((step, self.histories[latest].revision()));
        } else {
            read.schedule.on_failure(step);
            read.failed.push(step);
        }
    }

    /// Checks the read's list and returns true, if the mirror satisfies a response.
    fn try_list(&mut self, read: &ConsistentRead) -> bool {
        let at = self.proxies[read.proxy].merges.frontier();
        let upstream = self.histories[read.history.get() as usize].history();
        let is_satisfied = |(step, revision): &&(Step, ResourceVersion)| {
            let is_comparable = *step == Step::Compare && at >= upstream.start();
            at >= *revision || (is_comparable && upstream.between(at, *revision).is_empty())
        };
        let Some((_, revision)) = read.responses.iter().find(is_satisfied) else { return false };
        let Some(items) = self.snapshot(read.history, at) else { return false };
        let list = ObservedList { at: at.max(*revision), items, left: 0, not_older_than: read.acknowledged };
        assert_eq!(check_list(upstream, &|_| true, &list), Ok(()), "{:?}", read.schedule);
        self.coverage.proofs += 1;
        true
    }

    /// All objects at a revision, from the first replica of each shard that has it.
    fn snapshot(&self, history: History, at: ResourceVersion) -> Option<Vec<Version>> {
        let mut items = Vec::new();
        for slots in &self.slots {
            let interest = ModelInterest::everything().interest;
            let request =
                SnapshotRequest { history, interest, slots: *slots, at, from: None, max_objects: 100 };
            let chunk = self.shards.iter().find_map(|shard| shard.node.store().snapshot(&request).ok())?;
            items.extend(chunk.objects.iter().map(|object| version(object)));
        }
        items.sort_by(|a, b| a.key.cmp(&b.key));
        Some(items)
    }
}
