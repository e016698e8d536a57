//! Tests of the states that events and time lead to. Times are in milliseconds.

use super::*;

const TOKENS: ClientKind = ClientKind::Tokens;

struct Timeline {
    health: Health,
    start: Instant,
}

impl Timeline {
    fn new() -> Self {
        Self { health: Health::default(), start: Instant::now() }
    }

    fn at(&self, millis: u64) -> Instant {
        self.start + Duration::from_millis(millis)
    }

    fn record(&mut self, millis: u64, event: Event<'_>) {
        self.health.record(event, self.at(millis));
    }

    fn refuse(&mut self, started: u64, ended: u64) {
        self.record(ended, Event::DialFailed(FailedDial { started: self.at(started), is_refusal: true }));
    }

    fn snapshot(&self, millis: u64) -> Snapshot {
        self.health.snapshot(self.at(millis))
    }

    fn probe(&mut self, millis: u64, kind: Option<ClientKind>) -> bool {
        self.health.start_probe(kind, self.at(millis))
    }

    fn state(&self, millis: u64) -> State {
        self.snapshot(millis).state
    }

    fn tokens(&self, millis: u64) -> Passthrough {
        self.snapshot(millis).passthrough(TOKENS)
    }
}

#[test]
fn an_instance_is_silent_from_a_second_after_its_probe_until_any_response() {
    let mut line = Timeline::new();
    line.record(0, Event::Responded(None));
    assert!(!line.probe(499, None), "it has just responded");
    assert_eq!(line.state(5_000), State::Up, "an idle instance is not silent");
    assert!(line.probe(5_000, None) && !line.probe(5_999, None));
    assert_eq!(line.state(5_999), State::Up);
    assert!(line.probe(6_000, None));
    assert_eq!(line.state(6_000), State::Silent { since: line.at(0) });
    line.record(6_100, Event::Responded(Some(TOKENS)));
    assert_eq!(line.state(6_100), State::Up);
}

#[test]
fn an_old_probe_says_nothing_about_the_present() {
    let mut line = Timeline::new();
    assert!(line.probe(0, None) && line.probe(0, Some(TOKENS)));
    assert_eq!(line.state(9_999), State::Silent { since: line.at(0) });
    assert_eq!((line.state(10_000), line.tokens(10_000)), (State::Up, Passthrough::Failing));
    assert!(line.probe(10_000, None));
    assert_eq!(line.state(10_999), State::Up);
    assert_eq!(line.state(11_000), State::Silent { since: line.at(10_000) });
}

#[test]
fn each_failed_dial_makes_an_instance_unreachable_for_longer_up_to_a_limit() {
    let mut line = Timeline::new();
    let mut now = 0;
    for seconds in [1, 2, 4, 8, 16].into_iter().chain([30; 40]) {
        line.refuse(now, now);
        now += seconds * 1_000;
        assert_eq!([line.state(now - 1), line.state(now)], [State::Unreachable, State::Up], "{seconds}");
    }
    line.refuse(now, now);
    line.record(now, Event::Connected);
    assert_eq!(line.state(now), State::Up);
}

#[test]
fn an_instance_keeps_refusing_from_a_repeated_refusal_until_any_other_result() {
    let mut line = Timeline::new();
    let timeout = Event::DialFailed(FailedDial { started: line.at(0), is_refusal: false });
    for other in [Event::Connected, timeout] {
        line.refuse(0, 80);
        line.refuse(10, 90);
        assert!(!line.snapshot(90).keeps_refusing(), "neither dial was a second attempt");
        line.refuse(100, 180);
        line.refuse(95, 185);
        assert_eq!([99, 100].map(|time| line.snapshot(185).has_refused_since(line.at(time))), [true, false]);
        line.record(5_000, other);
        assert!(!line.snapshot(5_000).keeps_refusing(), "{other:?}");
    }
}

#[test]
fn a_restart_passes_through_all_states() {
    let mut line = Timeline::new();
    let readyz = |status: u16| Response::builder().status(status).body(Bytes::new()).unwrap();
    line.record(0, Event::Responded(None));
    line.record(0, Event::Readyz(Some(&readyz(503))));
    assert_eq!(line.state(0), State::Starting);
    line.refuse(1_000, 1_000);
    assert!(line.probe(1_000, None));
    assert_eq!(line.state(1_000), State::Unreachable);
    line.refuse(2_000, 2_000);
    assert_eq!(line.state(2_000), State::Silent { since: line.at(0) });
    for event in [Event::Connected, Event::Responded(None), Event::Readyz(Some(&readyz(403)))] {
        line.record(3_000, event);
    }
    assert_eq!(line.state(3_000), State::Starting);
    line.record(4_000, Event::Readyz(Some(&readyz(200))));
    assert_eq!(line.state(4_000), State::Up);
}

#[test]
fn only_a_new_connection_makes_up_for_a_request_that_found_none() {
    let mut line = Timeline::new();
    line.record(0, Event::Responded(Some(TOKENS)));
    line.record(0, Event::NoConnection(TOKENS));
    line.record(5_000, Event::Responded(Some(TOKENS)));
    line.record(5_000, Event::FrontProxyChecked { is_rejected: false });
    assert_eq!([line.tokens(9_999), line.tokens(10_000)], [Passthrough::Failing, Passthrough::Lost]);
    assert_eq!(line.state(10_000), State::Up);
    assert!(line.probe(10_000, Some(TOKENS)));
    assert_eq!(line.tokens(60_000), Passthrough::Lost, "unlike a probe, a failed request does not expire");
    line.record(60_000, Event::Reached(TOKENS));
    assert_eq!(line.tokens(60_000), Passthrough::Works);
}

#[test]
fn a_passed_request_makes_up_for_unanswered_probes() {
    let mut line = Timeline::new();
    assert_eq!(line.tokens(0), Passthrough::Unknown, "an idle instance is not out of reach");
    for second in 0..=10 {
        assert!(line.probe(second * 1_000, Some(TOKENS)) && !line.probe(second * 1_000, Some(TOKENS)));
    }
    line.record(10_000, Event::Responded(None));
    assert_eq!(line.tokens(10_000), Passthrough::Lost, "weir's own requests show nothing");
    line.record(10_000, Event::Responded(Some(TOKENS)));
    assert_eq!([line.tokens(19_999), line.tokens(20_000)], [Passthrough::Works, Passthrough::Unknown]);
}
