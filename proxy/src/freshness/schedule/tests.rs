//! The times at which a proof starts its steps.

use super::*;

/// The latency of a probe in these tests, which the expected times call "response".
const RESPONSE: Duration = Duration::from_secs(1);

fn situation(lag: Lag) -> Situation {
    Situation { lag, is_by_name: false, is_shared: false, timeout: Duration::from_secs(3) }
}

/// The start times of probe, comparison, catch-up and tick in milliseconds, if none completes the proof.
fn start_times(situation: Situation, unavailable: &[Step]) -> String {
    let mut schedule = Schedule::new(situation);
    unavailable.iter().for_each(|step| schedule.on_failure(*step));
    let mut times = ["-"; 4].map(String::from);
    let mut now = Duration::ZERO;
    loop {
        match schedule.poll(now) {
            Action::Start(step) => {
                schedule.on_response(step, now + RESPONSE);
                times[step as usize] = match now.checked_sub(RESPONSE) {
                    Some(delay) => format!("response + {}", delay.as_millis()),
                    None => now.as_millis().to_string(),
                };
            }
            Action::Wait(Some(due)) => now = due,
            Action::Wait(None) | Action::GiveUp => break,
        }
    }
    [Step::Probe, Step::Compare, Step::CatchUp, Step::Tick].map(|step| &*times[step as usize]).join(" | ")
}

#[test]
fn each_situation_has_its_start_times() {
    let shared = |lag| Situation { is_shared: true, ..situation(lag) };
    let small = &[Step::Tick][..];
    let large = &[Step::Tick, Step::Compare][..];
    for (situation, unavailable, expected) in [
        (situation(Lag::Busy), small, "0 | 20 | response + 170 | -"),
        (shared(Lag::Busy), small, "0 | response + 20 | response + 170 | -"),
        (situation(Lag::Busy), large, "0 | - | response + 20 | -"),
        (situation(Lag::Quiet), small, "0 | 4 | response + 154 | -"),
        (situation(Lag::Behind), small, "- | 0 | 250 | -"),
        (shared(Lag::Behind), small, "- | 0 | 750 | -"),
        (situation(Lag::Quiet), large, "- | - | 0 | -"),
        (situation(Lag::Quiet), &[Step::Compare], "0 | - | response + 254 | 10"),
        (Situation { is_by_name: true, ..situation(Lag::Busy) }, small, "- | 0 | 250 | -"),
        (situation(Lag::Requested), small, "- | 0 | 0 | -"),
    ] {
        assert_eq!(start_times(situation, unavailable), expected, "{situation:?} without {unavailable:?}");
    }
}

#[test]
fn a_short_timeout_leaves_time_for_the_second_step() {
    let timeout = Duration::from_millis(500);
    let situation = Situation { is_shared: true, timeout, ..situation(Lag::Behind) };
    assert_eq!(start_times(situation, &[Step::Tick]), "- | 0 | 350 | -");
}

#[test]
fn a_probe_in_flight_delays_the_comparison_for_a_while_and_the_catch_up_until_its_response() {
    let mut busy = Schedule::new(Situation { is_shared: true, ..situation(Lag::Busy) });
    let mut quiet = Schedule::new(situation(Lag::Quiet));
    for schedule in [&mut busy, &mut quiet] {
        schedule.on_failure(Step::Tick);
        assert_eq!(schedule.poll(Duration::ZERO), Action::Start(Step::Probe));
    }
    assert_eq!(busy.poll(Duration::ZERO), Action::Wait(Some(Duration::from_millis(750))));
    quiet.on_failure(Step::Compare);
    assert_eq!(quiet.poll(RESPONSE), Action::Wait(None));
}

#[test]
fn a_failure_starts_the_next_step_and_the_last_one_ends_the_proof() {
    let mut schedule = Schedule::new(situation(Lag::Behind));
    schedule.on_failure(Step::Tick);
    for step in [Step::Compare, Step::CatchUp] {
        assert_eq!(schedule.poll(Duration::ZERO), Action::Start(step));
        assert!(matches!(schedule.poll(Duration::ZERO), Action::Wait(_)));
        schedule.on_failure(step);
    }
    assert_eq!(schedule.poll(Duration::ZERO), Action::GiveUp);
}
