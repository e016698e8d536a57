//! Keeps the manual in step with the code: the generated references and the links.
//!
//! `WEIR_UPDATE_DOCS=1 cargo test --workspace --no-default-features --test command docs` rewrites the references.

mod flags;
mod links;
mod metrics;

use std::fs;
use std::path::{Path, PathBuf};

/// Separates the written part of a reference page from the generated part.
const MARKER: &str = "<!-- Generated from here on by cli/tests/command/docs.rs. Do not edit. -->\n";

/// Compares the generated part of a reference page with `generated`, or rewrites it.
fn check_generated(name: &str, generated: &str) {
    let path = root().join("docs/reference").join(name);
    let expected = format!("{}{MARKER}{generated}", written_part(name));
    let copy = Path::new(env!("CARGO_TARGET_TMPDIR")).join(name);
    fs::write(&copy, &expected).unwrap();
    if std::env::var_os("WEIR_UPDATE_DOCS").is_some() {
        fs::write(&path, &expected).unwrap();
    }
    assert!(
        fs::read_to_string(&path).unwrap() == expected,
        "docs/reference/{name} differs from {}; run this test with WEIR_UPDATE_DOCS=1",
        copy.display()
    );
}

fn written_part(name: &str) -> String {
    let page = fs::read_to_string(root().join("docs/reference").join(name)).unwrap();
    page.split_once(MARKER).unwrap_or_else(|| panic!("{name} lacks the line {MARKER}")).0.to_owned()
}

fn cell(text: &str) -> String {
    text.replace('|', "\\|")
}

/// The anchor of a heading with this text, by GitHub's rules.
fn anchor(heading: &str) -> String {
    let words = heading.to_lowercase().replace(' ', "-");
    words.replace(|c: char| !c.is_alphanumeric() && c != '-' && c != '_', "")
}

/// The files with this extension below `directory`, without build output and hidden directories.
fn files(directory: &Path, extension: &str) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(directory).unwrap().map(Result::unwrap) {
        let name = entry.file_name().to_string_lossy().into_owned();
        if entry.file_type().unwrap().is_dir() && name != "target" && !name.starts_with('.') {
            found.extend(files(&entry.path(), extension));
        } else if entry.path().extension().is_some_and(|found| found == extension) {
            found.push(entry.path());
        }
    }
    found
}

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap().to_owned()
}
