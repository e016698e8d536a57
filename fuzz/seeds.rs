//! Runs a fuzz check on its saved seeds in `fuzz/seeds`. The crates' regular tests call this, so every saved
//! input is a regression test.

use std::fs;
use std::path::Path;

/// Runs `check` on every file in `fuzz/seeds/<folder>`.
pub(crate) fn check(folder: &str, check: impl Fn(&[u8])) {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("../fuzz/seeds").join(folder);
    let mut count = 0;
    for file in fs::read_dir(&directory).unwrap() {
        let path = file.unwrap().path();
        println!("{}", path.display());
        check(&fs::read(path).unwrap());
        count += 1;
    }
    assert!(count > 0, "no seeds in {}", directory.display());
}
