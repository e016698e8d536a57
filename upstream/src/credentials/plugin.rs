//! Runs the exec credential plugin of a kubeconfig. kube can run one too, but without a timeout, once for each request in a
//! token's last minute, and with errors that quote its arguments, environment and output. Errors here name only the program
//! and how it ended.

use std::{
    io::{self, IsTerminal},
    os::unix::process::CommandExt,
    process::{Child, Command, ExitStatus, Stdio},
    time::Duration,
};

use base64::{Engine, engine::general_purpose::STANDARD};
use k8s_openapi::jiff::Timestamp;
use kube::config::{AuthInfo, ExecConfig, ExecInteractiveMode};
use rustix::process::{Pid, Signal, kill_process_group};
use serde::Deserialize;
use serde_json::json;
use tokio::{io::AsyncReadExt, net::unix::pipe};

use crate::error::LoadError;

/// A plugin that takes longer is killed.
const TIMEOUT: Duration = Duration::from_secs(30);

/// The timeout of a plugin that may prompt a person at the terminal.
const INTERACTIVE_TIMEOUT: Duration = Duration::from_secs(300);

/// A credential has a few KiB. Longer output is cut off, and so is invalid.
const MAX_OUTPUT_BYTES: u64 = 1 << 20;

/// How often a plugin that has closed its output is checked for its exit.
const EXIT_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// How long before its expiry a credential is replaced.
const EXPIRY_MARGIN: Duration = Duration::from_secs(60);

/// The credential that a plugin printed.
#[derive(Clone, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct PluginCredential {
    token: Option<String>,
    client_certificate_data: Option<String>,
    client_key_data: Option<String>,
    expiration_timestamp: Option<Timestamp>,
}

#[derive(Deserialize)]
struct ExecCredential {
    status: PluginCredential,
}

/// The reason why a plugin returned no credential.
#[derive(Debug, thiserror::Error)]
enum PluginError {
    #[error("is not installed; {0}")]
    Missing(String),
    #[error("cannot be run: {0}")]
    Run(#[from] io::Error),
    #[error("failed with {0}; run it by hand, or kubectl with this kubeconfig, to see its message")]
    Exit(ExitStatus),
    #[error("did not finish within {} s; if it waits for a login, run it by hand first", .0.as_secs())]
    Timeout(Duration),
    #[error("printed no ExecCredential with a token or a client certificate; check its args")]
    Output,
}

/// A plugin's process. Dropping it kills a process that has not exited.
struct Process {
    child: Child,
    has_own_group: bool,
}

/// The plugin that authenticates this user. As in client-go, every other kind of credential takes precedence.
pub(super) fn configured(user: &AuthInfo) -> Option<&ExecConfig> {
    let has_other = user.auth_provider.is_some()
        || user.token.is_some()
        || user.token_file.is_some()
        || user.client_certificate.is_some()
        || user.client_certificate_data.is_some()
        || (user.username.is_some() && user.password.is_some());
    user.exec.as_ref().filter(|_| !has_other)
}

/// Runs the plugin once.
pub(super) async fn run(plugin: &ExecConfig) -> Result<PluginCredential, LoadError> {
    let program = plugin.command.as_deref();
    let program = program.ok_or_else(|| LoadError::credentials("the user's exec has no command; add it"))?;
    let credential = output(program, plugin).await.and_then(|output| PluginCredential::parse(&output));
    credential.map_err(|error| LoadError::credentials(format!("the plugin {program:?} {error}")))
}

async fn output(program: &str, plugin: &ExecConfig) -> Result<Vec<u8>, PluginError> {
    // Without a terminal stderr is the log, and the plugin must not write there.
    let is_interactive = plugin.interactive_mode != Some(ExecInteractiveMode::Never)
        && io::stdin().is_terminal()
        && io::stderr().is_terminal();
    let child = command(program, plugin, is_interactive).spawn().map_err(|error| match error.kind() {
        io::ErrorKind::NotFound => PluginError::Missing(install_hint(plugin)),
        _ => PluginError::Run(error),
    })?;
    let mut process = Process { child, has_own_group: !is_interactive };
    let timeout = if is_interactive { INTERACTIVE_TIMEOUT } else { TIMEOUT };
    tokio::time::timeout(timeout, process.output()).await.map_err(|_| PluginError::Timeout(timeout))?
}

/// The kubeconfig's `installHint` on one line.
fn install_hint(plugin: &ExecConfig) -> String {
    let hint = plugin.install_hint.as_deref().unwrap_or("install it, or correct the command or PATH");
    let words = hint.split(|c: char| c.is_whitespace() || c.is_control()).filter(|word| !word.is_empty());
    words.collect::<Vec<_>>().join(" ")
}

fn command(program: &str, plugin: &ExecConfig, is_interactive: bool) -> Command {
    let mut info = json!({
        "kind": "ExecCredential",
        "apiVersion": plugin.api_version,
        "spec": {"interactive": is_interactive},
    });
    if let Some(cluster) = &plugin.cluster {
        info["spec"]["cluster"] = json!(cluster);
    }
    let variables = plugin.env.iter().flatten().filter_map(|entry| entry.get("name").zip(entry.get("value")));
    let mut command = Command::new(program);
    command.args(plugin.args.iter().flatten()).envs(variables).env("KUBERNETES_EXEC_INFO", info.to_string());
    command.stdout(Stdio::piped());
    if !is_interactive {
        // A group of its own lets a timeout kill the children of a script too.
        command.stdin(Stdio::null()).stderr(Stdio::null()).process_group(0);
    }
    command
}

impl Process {
    async fn output(&mut self) -> Result<Vec<u8>, PluginError> {
        let stdout = self.child.stdout.take().ok_or(PluginError::Output)?;
        let mut output = Vec::new();
        pipe::Receiver::from_owned_fd(stdout.into())?.take(MAX_OUTPUT_BYTES).read_to_end(&mut output).await?;
        loop {
            match self.child.try_wait()? {
                Some(status) if status.success() => return Ok(output),
                Some(status) => return Err(PluginError::Exit(status)),
                None => tokio::time::sleep(EXIT_POLL_INTERVAL).await,
            }
        }
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        if !matches!(self.child.try_wait(), Ok(None)) {
            return;
        }
        if self.has_own_group {
            let _ = kill_process_group(Pid::from_child(&self.child), Signal::KILL);
        }
        if self.child.kill().is_ok() {
            let _ = self.child.wait();
        }
    }
}

impl PluginCredential {
    /// Accepts JSON and YAML, as client-go does. The parser's error is dropped because it quotes the input.
    fn parse(output: &[u8]) -> Result<Self, PluginError> {
        let output = weir_daemon::text::decode(output).map_err(|_| PluginError::Output)?;
        let ExecCredential { mut status } =
            serde_saphyr::from_str(&output).map_err(|_| PluginError::Output)?;
        for field in [&mut status.token, &mut status.client_certificate_data, &mut status.client_key_data] {
            field.take_if(|text| text.is_empty());
        }
        if status.token.is_none() && status.certificate_and_key().is_none() {
            return Err(PluginError::Output);
        }
        Ok(status)
    }

    fn certificate_and_key(&self) -> Option<(&String, &String)> {
        self.client_certificate_data.as_ref().zip(self.client_key_data.as_ref())
    }

    /// Puts the credential into a kubeconfig's user.
    pub(super) fn apply(&self, user: &mut AuthInfo) {
        user.token = self.token.clone().map(Into::into);
        if let Some((certificate, key)) = self.certificate_and_key() {
            user.client_certificate_data = Some(STANDARD.encode(certificate));
            user.client_key_data = Some(STANDARD.encode(key).into());
        }
    }

    /// The time until the plugin should run again; `None` for a token without an expiry, which lasts until a 401. Many plugins
    /// return a cached credential until it expires, so within the margin each run waits for half of the remaining time.
    pub(super) fn refresh_after(&self, now: Timestamp) -> Option<Duration> {
        let Some(expiry) = self.expiration_timestamp else {
            // A certificate expires whether or not the plugin says when.
            return self.certificate_and_key().map(|_| EXPIRY_MARGIN);
        };
        let remaining = Duration::try_from(expiry.duration_since(now)).unwrap_or_default();
        Some(remaining.saturating_sub(EXPIRY_MARGIN).max(remaining / 2))
    }
}

#[cfg(test)]
mod tests {
    use std::error::Error;

    use super::*;
    use crate::testing::TestFile;

    fn script(script: &str) -> ExecConfig {
        let config = json!({
            "apiVersion": "client.authentication.k8s.io/v1", "command": "sh", "interactiveMode": "Never",
            "args": ["-c", script, "canary-argument"], "env": [{"name": "SECRET", "value": "canary-variable"}],
        });
        serde_json::from_value(config).unwrap()
    }

    /// Every way in which the error could reach a log.
    async fn failure(plugin: &ExecConfig) -> String {
        let error = run(plugin).await.err().expect("the plugin fails");
        let chain = std::iter::successors(Some(&error as &dyn Error), |&error| error.source());
        chain.map(|error| format!("{error} {error:?} ")).collect()
    }

    #[tokio::test]
    async fn a_failure_names_the_program_and_its_status_and_no_secret() {
        for (text, expected) in [
            ("echo canary-output; echo canary-error >&2; exit 3", r#""sh" failed with exit status: 3"#),
            (r#"echo '{"status": {"token": "canary-output"'"#, "printed no ExecCredential"),
            (r#"echo '{"status": {"token": "t", "expirationTimestamp": "canary"}}'"#, "printed no"),
            (r#"echo '{"status": {}}'"#, "printed no ExecCredential"),
            (r#"echo '{"status": {"token": ""}}'"#, "printed no ExecCredential"),
        ] {
            let message = failure(&script(text)).await;
            assert!(message.contains(expected) && !message.contains("canary"), "{message}");
        }
    }

    #[tokio::test]
    async fn a_missing_plugin_is_reported_with_its_install_hint() {
        let config =
            json!({"command": "/nonexistent/login", "installHint": "Run:\n\n  brew install login\n"});
        let message = failure(&serde_json::from_value(config).unwrap()).await;
        assert!(
            message.contains(r#""/nonexistent/login" is not installed; Run: brew install login"#),
            "{message}"
        );
    }

    #[tokio::test]
    async fn a_plugin_gets_its_arguments_and_environment_and_may_print_yaml() {
        let plugin = script(
            r#"case "$KUBERNETES_EXEC_INFO" in *'"interactive":false'*) printf 'status:\n  token: %s\n' "$0,$SECRET";; esac"#,
        );
        assert_eq!(run(&plugin).await.unwrap().token.as_deref(), Some("canary-argument,canary-variable"));
    }

    #[tokio::test]
    async fn a_plugin_that_hangs_is_killed_at_the_timeout() {
        let file = TestFile::new("");
        let plugin = script(&format!("echo $$ > {}; exec sleep 120", file.path.display()));
        let started = async {
            loop {
                if let Ok(pid) = tokio::fs::read_to_string(&file.path).await.unwrap().trim().parse() {
                    tokio::time::pause();
                    return Pid::from_raw(pid).unwrap();
                }
            }
        };
        let (message, pid) = tokio::join!(failure(&plugin), started);
        assert!(message.contains("did not finish within 30 s"), "{message}");
        assert!(rustix::process::test_kill_process(pid).is_err(), "the process is gone");
    }

    #[test]
    fn a_credential_is_refreshed_a_minute_before_it_expires_and_then_at_halving_intervals() {
        let now: Timestamp = "2030-01-01T00:00:00Z".parse().unwrap();
        let after = |expiry: Option<&str>| {
            let output = json!({"status": {"token": "t", "expirationTimestamp": expiry}}).to_string();
            PluginCredential::parse(output.as_bytes()).unwrap().refresh_after(now).map(|wait| wait.as_secs())
        };
        assert_eq!(after(None), None);
        assert_eq!(after(Some("2030-01-01T00:15:00Z")), Some(840));
        assert_eq!(after(Some("2030-01-01T00:00:40Z")), Some(20));
        assert_eq!(after(Some("2029-01-01T00:00:00Z")), Some(0));
    }

    #[test]
    fn output_may_be_text_from_windows() {
        for output in crate::saved_text::windows_forms(
            "{\"status\": {\"token\": \"abc\"}}
",
        ) {
            assert!(PluginCredential::parse(&output).is_ok(), "{output:?}");
        }
    }
}
