//! Compares the schedule with its table in the manual.

use super::*;

/// The latency of a probe in these tests, which the table calls "response".
const RESPONSE: Duration = Duration::from_secs(1);

fn situation(lag: Lag) -> Situation {
    Situation { lag, is_by_name: false, is_shared: false, timeout: Duration::from_secs(3) }
}

/// The start times of probe, comparison, catch-up and tick if none completes the proof, as cells of the table.
fn cells(situation: Situation, unavailable: &[Step]) -> String {
    let mut schedule = Schedule::new(situation);
    unavailable.iter().for_each(|step| schedule.on_failure(*step));
    let mut cells = ["-"; 4].map(String::from);
    let mut now = Duration::ZERO;
    loop {
        match schedule.poll(now) {
            Action::Start(step) => {
                schedule.on_response(step, now + RESPONSE);
                cells[step as usize] = match now.checked_sub(RESPONSE) {
                    Some(delay) => format!("response + {}", delay.as_millis()),
                    None => now.as_millis().to_string(),
                };
            }
            Action::Wait(Some(due)) => now = due,
            Action::Wait(None) | Action::GiveUp => break,
        }
    }
    [Step::Probe, Step::Compare, Step::CatchUp, Step::Tick].map(|step| &*cells[step as usize]).join(" | ")
}

#[test]
fn the_manual_gives_the_schedule() {
    let manual = include_str!("../../../../docs/design/consistency.md");
    let shared = |lag| Situation { is_shared: true, ..situation(lag) };
    let small = &[Step::Tick][..];
    let large = &[Step::Tick, Step::Compare][..];
    for (name, situation, unavailable) in [
        ("busy", situation(Lag::Busy), small),
        ("busy, with concurrent reads", shared(Lag::Busy), small),
        ("busy, too large to compare", situation(Lag::Busy), large),
        ("quiet", situation(Lag::Quiet), small),
        ("quiet and behind", situation(Lag::Behind), small),
        ("quiet and behind, with concurrent reads", shared(Lag::Behind), small),
        ("quiet, too large to compare", situation(Lag::Quiet), large),
        ("quiet, too large to compare, with ticks", situation(Lag::Quiet), &[Step::Compare]),
        ("one object, compared by name", Situation { is_by_name: true, ..situation(Lag::Busy) }, small),
        ("the read names a later revision", situation(Lag::Requested), small),
    ] {
        let row = format!("| {name} | {} |", cells(situation, unavailable));
        assert!(manual.contains(&row), "the manual lacks {row}");
    }
}

#[test]
fn a_short_timeout_leaves_time_for_the_second_step() {
    let timeout = Duration::from_millis(500);
    let situation = Situation { is_shared: true, timeout, ..situation(Lag::Behind) };
    assert_eq!(cells(situation, &[Step::Tick]), "- | 0 | 350 | -");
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
