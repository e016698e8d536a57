//! Runs the cases that the Go library must pass too.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::Deserialize;
use serde_json::Value;

use crate::decide::{Action, State, Times};
use crate::slots::{Slots, slot_of};
use crate::table::{Lease, Members, Metadata, TABLE, encode_table, heartbeat_key};
use crate::wake::{Beat, Wake};

#[derive(Deserialize)]
struct Case {
    name: String,
    state: Given,
    reads: Vec<Read>,
    want: Outcome,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Given {
    former: Option<String>,
    joined: bool,
    leaving: bool,
    departing: bool,
    owned: Slots,
    draining: Slots,
    busy: Slots,
    renewed: f64,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Read {
    at: f64,
    uid: Option<String>,
    members: Option<Members>,
    frozen: BTreeMap<String, Option<String>>,
}

#[derive(Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
struct Outcome {
    action: String,
    draining: Slots,
    members: Option<Members>,
    evicted: Vec<String>,
    patch: Option<Value>,
}

fn section(name: &str) -> Vec<Value> {
    let vectors: Value = serde_json::from_str(include_str!("../../../vectors.json")).unwrap();
    let cases = vectors[name].as_array().unwrap().clone();
    assert!(!cases.is_empty(), "{name} is empty");
    cases
}

impl Read {
    fn lease(&self, index: usize) -> Option<Lease> {
        let members = self.members.as_ref()?;
        let mut annotations = BTreeMap::from([(TABLE.to_owned(), encode_table(7, members.clone()))]);
        for name in members.keys() {
            if let Some(value) =
                self.frozen.get(name).cloned().unwrap_or_else(|| Some((100 + index).to_string()))
            {
                annotations.insert(heartbeat_key(name), value);
            }
        }
        let uid = self.uid.as_deref().unwrap_or("lease").to_owned();
        Some(Lease::parse(Metadata { uid, annotations }).unwrap())
    }
}

#[test]
fn slots_and_tables() {
    for case in section("slots") {
        assert_eq!(case["slot"], slot_of(case["uid"].as_str().unwrap()), "{case}");
    }
    for case in section("sets") {
        let slots: Slots = serde_json::from_value(case["text"].clone()).unwrap();
        assert_eq!(case["text"].as_str(), Some(slots.to_string().as_str()));
        assert_eq!(case["count"], slots.len());
        assert_eq!(case["selector"], slots.selector("f"));
    }
    for case in section("badTables") {
        let annotations = BTreeMap::from([(TABLE.to_owned(), case["table"].as_str().unwrap().to_owned())]);
        let problem = Lease::parse(Metadata { uid: String::new(), annotations }).unwrap_err();
        assert!(problem.contains(case["error"].as_str().unwrap()), "{case}: {problem}");
    }
}

#[test]
fn wakes() {
    for text in section("beats") {
        assert_eq!(text.as_str(), Some(Beat::parse(text.as_str().unwrap()).to_string().as_str()));
    }
    for case in section("wakes") {
        let [last, current, suspect] =
            ["last", "current", "suspect"].map(|field| case[field].as_str().unwrap_or_default());
        let hashes = case["hashes"].as_array().into_iter().flatten().map(|hash| hash.as_u64().unwrap());
        let expected =
            Wake { hashes: hashes.collect(), ..Wake::of_suspect(suspect.to_owned().try_into().unwrap()) };
        assert_eq!(Wake::between(last, current), expected, "{case}");
    }
}

#[test]
fn a_wake_keeps_its_number_and_its_objects_until_a_patch_succeeds() {
    let mut beat = Beat::default();
    let mut unsent = Wake::default();
    let mut send = |hash, succeeds| {
        unsent.hashes.insert(hash);
        beat.advance(&mut unsent, 2);
        let text = beat.to_string();
        if succeeds {
            beat.wake = Wake::default();
        }
        text
    };
    assert_eq!([send(3, false), send(4, true), send(5, true)], ["1 1 - 3", "2 1 - 3", "3 2 - 4,5"]);
}

#[test]
fn decisions() {
    for case in section("decisions") {
        let Case { name, state: given, reads, want } = serde_json::from_value(case).unwrap();
        let mut state = State {
            name: "b",
            former: given.former.map(|name| &*name.leak()),
            joined: given.joined.then(|| "lease".to_owned()),
            renewed_at: Duration::from_secs_f64(given.renewed),
            leaving: given.leaving,
            departing: given.departing,
            owned: given.owned,
            draining: given.draining,
            busy: given.busy,
            ..State::default()
        };
        let mut lease = None;
        let mut now = Duration::ZERO;
        for (index, read) in reads.iter().enumerate() {
            now = Duration::from_secs_f64(read.at);
            lease = read.lease(index);
            if let Some(lease) = &lease {
                state.seen.observe(lease, now);
            }
        }
        let decision = state.decide(lease.as_ref(), &Times::scaled(1.0), now);
        let mut got = Outcome { draining: decision.draining, ..Outcome::default() };
        let action = match decision.action {
            Action::Wait => "wait",
            Action::Create => "create",
            Action::Finish => "finish",
            Action::Cancel => "cancel",
            Action::Rejoin(_) => "rejoin",
            Action::Exit(_) => "exit",
            Action::Patch(change) => {
                got.patch = want
                    .patch
                    .as_ref()
                    .and(lease)
                    .map(|lease| lease.patch("b", &Beat { count: 42, ..Beat::default() }, &change));
                got.members = change.members;
                got.evicted = change.evicted;
                "patch"
            }
        };
        got.action = action.to_owned();
        assert_eq!(got, want, "{name}");
    }
}
