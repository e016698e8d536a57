//! Sets `WEIR_VERSION`, the text of `weir --version`, which has the commit if that is known.

use std::env;
use std::path::Path;
use std::process::Command;

const COMMIT_DIGITS: usize = 8;

fn main() {
    println!("cargo::rerun-if-env-changed=WEIR_COMMIT");
    let version = env!("CARGO_PKG_VERSION");
    let given = env::var_os("WEIR_COMMIT").map(|commit| commit.to_string_lossy().into_owned());
    let Some(commit) = given.filter(|commit| !commit.is_empty()).or_else(commit_of_cargos_checkout) else {
        println!("cargo::rustc-env=WEIR_VERSION={version}");
        return;
    };
    if commit.len() < COMMIT_DIGITS || !commit.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        println!("cargo::error=WEIR_COMMIT is {commit:?}; give {COMMIT_DIGITS} or more hexadecimal digits");
        return;
    }
    println!("cargo::rustc-env=WEIR_VERSION={version} ({})", &commit[..COMMIT_DIGITS]);
}

/// The checkout of `cargo install --git` never changes. In any other, each new commit would rebuild the binary, and
/// uncommitted changes would make the commit untrue.
fn commit_of_cargos_checkout() -> Option<String> {
    if !Path::new("../.cargo-ok").exists() {
        return None;
    }
    let output = Command::new("git").args(["--git-dir=../.git", "rev-parse", "HEAD"]).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}
