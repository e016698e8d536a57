//! Renders a page in headless Chromium, once or for as long as a test needs it.

use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, sync_channel};

use serde_json::{Value, json};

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

/// An open page, which is driven through the browser's debugging protocol.
pub(super) struct Tab {
    browser: Child,
    messages: Receiver<Value>,
    session: Option<String>,
    last_id: u64,
}

/// The browser's program and flags. Its files go into `directory`.
fn command_line(directory: &Path) -> Vec<String> {
    let exists = |program: &&str| Command::new(program).arg("--version").output().is_ok();
    let program = PROGRAMS.into_iter().find(exists).expect("this test needs chromium on PATH");
    let mut words = vec![program, "--headless", "--disable-gpu", "--disable-quic", "--no-first-run"];
    words.extend(["--no-proxy-server", "--disable-background-networking"]);
    words.extend(["--disable-component-update", "--disable-sync"]);
    if rustix::process::geteuid().is_root() {
        // Chromium refuses to start as root with its sandbox.
        words.push("--no-sandbox");
    }
    let rules =
        format!("--host-resolver-rules=MAP {OTHER_NAME} 127.0.0.1, MAP * ~NOTFOUND, EXCLUDE 127.0.0.1");
    let profile = format!("--user-data-dir={}", directory.join("browser").display());
    words.into_iter().map(str::to_owned).chain([rules, profile]).collect()
}

/// Loads `url` and waits for its first requests. Fails if the console shows a script error or a violation of the
/// content security policy.
pub(super) fn render(url: &str, directory: &Path) -> Page {
    let words = command_line(directory);
    let mut browser = assert_cmd::Command::new(&words[0]);
    browser.args(&words[1..]);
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

impl Tab {
    /// Starts a browser with an empty page.
    pub(super) fn start(directory: &Path) -> Self {
        // The protocol uses the descriptors 3 and 4, and ends each message with a zero byte.
        let mut shell = Command::new("sh");
        shell.args(["-c", r#"exec "$@" --remote-debugging-pipe 3<&0 4>&1 </dev/null >/dev/null 2>&1"#, "sh"]);
        shell.args(command_line(directory)).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut browser = shell.spawn().unwrap();
        let output = BufReader::new(browser.stdout.take().unwrap());
        let (sender, messages) = sync_channel(64);
        std::thread::spawn(move || {
            let mut received = output.split(0).map_while(|bytes| serde_json::from_slice(&bytes.ok()?).ok());
            received.try_for_each(|message: Value| sender.send(message))
        });
        let mut tab = Self { browser, messages, session: None, last_id: 0 };
        let target = tab.call("Target.createTarget", &json!({"url": "about:blank"}));
        let attached =
            tab.call("Target.attachToTarget", &json!({"targetId": target["targetId"], "flatten": true}));
        tab.session = attached["sessionId"].as_str().map(str::to_owned);
        tab
    }

    /// Begins to load `url` in a window that is `width` pixels wide.
    pub(super) fn open(&mut self, url: &str, width: u32) {
        let window = json!({"width": width, "height": 900, "deviceScaleFactor": 1, "mobile": false});
        self.call("Emulation.setDeviceMetricsOverride", &window);
        self.call("Page.navigate", &json!({"url": url}));
    }

    /// The value of a JavaScript expression, or of the promise that it returns.
    pub(super) fn evaluate(&mut self, expression: &str) -> Value {
        let outcome = self.call(
            "Runtime.evaluate",
            &json!({"expression": expression, "returnByValue": true, "awaitPromise": true}),
        );
        assert!(outcome["exceptionDetails"].is_null(), "{expression}: {outcome}");
        outcome["result"]["value"].clone()
    }

    /// The visible text of the first element that `selector` matches; empty if there is none.
    pub(super) fn text(&mut self, selector: &str) -> String {
        let find = format!("document.querySelector({selector:?})");
        let text = self.evaluate(&format!("{find}?.checkVisibility() ? {find}.innerText : ''"));
        text.as_str().unwrap().to_owned()
    }

    fn call(&mut self, method: &str, parameters: &Value) -> Value {
        self.last_id += 1;
        let mut request = json!({"id": self.last_id, "method": method, "params": parameters});
        if let Some(session) = &self.session {
            request["sessionId"] = session.as_str().into();
        }
        self.browser.stdin.as_mut().unwrap().write_all(format!("{request}\0").as_bytes()).unwrap();
        loop {
            let message = self.messages.recv_timeout(LIMIT).unwrap();
            if message["id"] == self.last_id {
                assert!(message["error"].is_null(), "{method}: {message}");
                return message["result"].clone();
            }
        }
    }
}

impl Drop for Tab {
    fn drop(&mut self) {
        // The browser ends with its pipe, which `wait` closes.
        drop(self.browser.wait());
    }
}
