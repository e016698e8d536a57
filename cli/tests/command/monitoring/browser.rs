//! Renders a page in headless Chromium.

use std::path::Path;

use crate::dev::LIMIT;

/// A name that the browser resolves to 127.0.0.1, as it would after DNS rebinding. It resolves no other name.
pub(super) const OTHER_NAME: &str = "rebound.test";

const PROGRAMS: [&str; 3] = ["chromium", "chromium-browser", "google-chrome"];

/// A document after its scripts have run.
pub(super) struct Page {
    pub(super) html: String,
    /// Its text nodes, separated by spaces.
    pub(super) text: String,
}

/// Loads `url` and waits for its first requests. Fails if the console shows a script error or a violation of the
/// content security policy. The browser's files go into `directory`.
pub(super) fn render(url: &str, directory: &Path) -> Page {
    let exists = |program: &&str| std::process::Command::new(program).arg("--version").output().is_ok();
    let program = PROGRAMS.into_iter().find(exists).expect("this test needs chromium on PATH");
    let mut browser = assert_cmd::Command::new(program);
    browser.args(["--headless", "--disable-gpu", "--disable-quic", "--no-first-run", "--no-proxy-server"]);
    browser.args(["--disable-background-networking", "--disable-component-update", "--disable-sync"]);
    browser
        .arg(format!("--host-resolver-rules=MAP {OTHER_NAME} 127.0.0.1, MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"));
    browser.arg(format!("--user-data-dir={}", directory.join("browser").display()));
    if rustix::process::geteuid().is_root() {
        // Chromium refuses to start as root with its sandbox.
        browser.arg("--no-sandbox");
    }
    // Virtual time stands still while a request is in flight, so the budget does not depend on the machine.
    browser.args(["--virtual-time-budget=1000", "--enable-logging=stderr", "--dump-dom", url]);
    let output = browser.timeout(LIMIT).output().unwrap();
    let log = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success() && !log.contains(":CONSOLE"), "{}\n{log}", output.status);

    let html = String::from_utf8(output.stdout).unwrap();
    let nodes: Vec<_> = html.split('<').filter_map(|tag| Some(tag.split_once('>')?.1)).collect();
    let text = nodes.join(" ").replace("&lt;", "<").replace("&gt;", ">").replace("&amp;", "&");
    Page { html, text }
}
