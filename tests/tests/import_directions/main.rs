//! Checks the direction of imports between crates and between modules, and that synchronous types stay
//! synchronous. The sources are read as text.

mod modules;

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

/// The workspace crates that each crate may depend on.
const CRATES: [(&str, &[&str]); 15] = [
    ("core", &[]),
    ("controllers/rust", &[]),
    ("proto", &["weir-core"]),
    ("daemon", &["weir-core"]),
    ("peer", &["weir-core", "weir-proto", "weir-daemon"]),
    ("upstream", &["weir-core", "weir-daemon"]),
    ("reads", &["weir-core", "weir-daemon"]),
    // Its tests use the simulated apiserver.
    (
        "shard-node",
        &["weir-core", "weir-proto", "weir-daemon", "weir-peer", "weir-upstream", "weir-reads", "weir-sim"],
    ),
    (
        "proxy",
        &[
            "weir-core",
            "weir-proto",
            "weir-daemon",
            "weir-peer",
            "weir-upstream",
            "weir-reads",
            "weir-shard-node",
        ],
    ),
    ("routing", &["weir-daemon", "weir-upstream"]),
    ("forecast", &["weir-core", "weir-daemon", "weir-upstream", "weir-reads", "weir-routing"]),
    ("sim", &["weir-core"]),
    ("bench", &["weir-core", "weir-daemon", "weir-upstream", "weir-sim"]),
    (
        "cli",
        &[
            "weir-core",
            "weir-proto",
            "weir-daemon",
            "weir-peer",
            "weir-upstream",
            "weir-shard-node",
            "weir-proxy",
            "weir-sim",
            "weir-bench",
            "weir-routing",
            "weir-forecast",
        ],
    ),
    (
        "tests",
        &[
            "weir-core",
            "weir-daemon",
            "weir-peer",
            "weir-upstream",
            "weir-shard-node",
            "weir-proxy",
            "weir-sim",
            "weir-sharding",
        ],
    ),
];

/// The synchronous types: messages and a time in, messages out.
const SYNCHRONOUS: [&str; 18] = [
    "core/src",
    "shard-node/src/store.rs",
    "shard-node/src/store",
    "shard-node/src/shard.rs",
    "shard-node/src/shard",
    "shard-node/src/feed/ring.rs",
    "shard-node/src/feed/ring",
    "shard-node/src/feed/plan.rs",
    "shard-node/src/follower/rule.rs",
    "shard-node/src/liveness/rule.rs",
    "shard-node/src/peers/liveness.rs",
    "proxy/src/merge.rs",
    "proxy/src/merge",
    "proxy/src/hub.rs",
    "proxy/src/replica_rule/lag.rs",
    "proxy/src/replica_rule/silence.rs",
    "proxy/src/peers/names.rs",
    "proxy/src/peers/names/set.rs",
];

/// The asynchronous files in those directories.
const TASK_SIDE: [&str; 3] = [
    "shard-node/src/shard/cell.rs",
    "shard-node/src/shard/cell/digest.rs",
    "shard-node/src/shard/cell/log.rs",
];

/// Paths that would give a synchronous type a clock, I/O or a runtime.
const IMPURE: [&str; 9] = [
    "tokio",
    "std::time::Instant",
    "std::time::{",
    "Instant::now",
    "SystemTime",
    "std::net",
    "std::fs",
    "std::thread",
    "std::env",
];

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("the crate lies in the workspace").to_owned()
}

fn read(path: &Path) -> String {
    fs::read_to_string(path).unwrap_or_else(|error| panic!("read {}: {error}", path.display()))
}

/// Every Rust file at or under `path`, without tests.
fn sources(path: &Path) -> Vec<PathBuf> {
    if path.is_file() {
        return vec![path.to_owned()];
    }
    let entries = fs::read_dir(path).unwrap_or_else(|error| panic!("read {}: {error}", path.display()));
    let entries = entries.map(|entry| entry.expect("an entry of the folder").path());
    let is_wanted = |path: &PathBuf| {
        let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        name != "tests.rs"
            && name != "tests"
            && !name.ends_with("_tests.rs")
            && !name.starts_with("testing")
            && (path.is_dir() || name.ends_with(".rs"))
    };
    entries.filter(is_wanted).flat_map(|path| sources(&path)).collect()
}

/// A file's code without its comments and its inline test module.
fn code(path: &Path) -> String {
    let text = read(path);
    let text = text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
    let lines = text.lines().map(|line| line.split("//").next().unwrap_or_default());
    lines.collect::<Vec<_>>().join("\n")
}

/// A manifest's dependencies, including those of its tests and build script.
fn dependencies(manifest: &str) -> BTreeSet<String> {
    let mut is_dependencies = false;
    let mut found = BTreeSet::new();
    for line in manifest.lines() {
        if line.starts_with('[') {
            is_dependencies = line.contains("dependencies");
        } else if let Some(end) = line.find(['.', ' ', '=']).filter(|_| is_dependencies) {
            found.insert(line[..end].to_owned());
        }
    }
    found
}

#[test]
fn crates_depend_one_way() {
    let manifest = read(&root().join("Cargo.toml"));
    let members =
        manifest.lines().find(|line| line.starts_with("members")).expect("the workspace has members");
    for member in members.split('"').skip(1).step_by(2) {
        let known = CRATES.iter().find(|(name, _)| *name == member);
        let (_, allowed) = known.unwrap_or_else(|| panic!("{member} is missing from CRATES"));
        let found = dependencies(&read(&root().join(member).join("Cargo.toml")));
        let is_wrong = |name: &&String| name.starts_with("weir-") && !allowed.contains(&name.as_str());
        let wrong: Vec<_> = found.iter().filter(is_wrong).collect();
        assert!(wrong.is_empty(), "{member} must not depend on {wrong:?}");
    }
}

#[test]
fn synchronous_types_read_no_clock_and_do_not_wait() {
    let task_side: Vec<_> = TASK_SIDE.iter().map(|path| root().join(path)).collect();
    let paths: Vec<_> = SYNCHRONOUS.iter().flat_map(|path| sources(&root().join(path))).collect();
    for path in paths.iter().filter(|path| !task_side.contains(path)) {
        let code = code(path);
        for word in IMPURE {
            assert!(!code.contains(word), "{} names {word}", path.display());
        }
        assert!(!code.contains("async "), "{} waits", path.display());
    }
}

/// The rules are given their time as Tokio's `Instant`, which a test can pause.
#[test]
fn the_decisions_about_a_read_use_no_clock_and_no_lock() {
    for path in sources(&root().join("reads/src")) {
        let code = code(&path).replace("use tokio::time::Instant;", "");
        for word in IMPURE.into_iter().chain([".elapsed()", "async ", "Mutex"]) {
            assert!(!code.contains(word), "{} names {word}", path.display());
        }
    }
}

#[test]
fn core_depends_on_no_runtime() {
    let found = dependencies(&read(&root().join("core/Cargo.toml")));
    for name in ["tokio", "hyper", "kube", "rand", "parking_lot"] {
        assert!(!found.contains(name), "core depends on {name}");
    }
}

#[test]
fn dependencies_include_those_of_tests() {
    let manifest = "[package]\nname = \"weir-x\"\n[dependencies]\nweir-core.workspace = true\n[dev-dependencies]\n\nbytes = \"1\"\nweir-sim = { path = \"\" }\n";
    assert_eq!(dependencies(manifest).into_iter().collect::<Vec<_>>(), ["bytes", "weir-core", "weir-sim"]);
}
