//! Tests of finding, merging and interpreting kubeconfigs. `tests/real/inputs` compares such files with kubectl.

use std::error::Error;

use secrecy::ExposeSecret;

use super::*;
use crate::saved_text::windows_forms;

const PLAIN: &str = "\
apiVersion: v1
kind: Config
current-context: main
clusters:
- name: main
  cluster:
    server: https://api.example:6443
users:
- name: me
  user:
    token: canary
contexts:
- name: main
  context: {cluster: main, user: me, namespace: team-a}
";

/// A temporary directory, removed on drop.
struct Directory(PathBuf);

impl Directory {
    fn new() -> Self {
        Self(std::env::temp_dir().join(format!("weir-kubeconfig-{:x}", rand::random::<u64>())))
    }

    fn write(&self, name: &str, content: impl AsRef<[u8]>) -> PathBuf {
        let path = self.0.join(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(&path, content).unwrap();
        path
    }
}

impl Drop for Directory {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.0);
    }
}

fn message(error: &LoadError) -> String {
    let chain = std::iter::successors(Some(error as &dyn Error), |&error| error.source());
    chain.map(ToString::to_string).collect::<Vec<_>>().join(": ")
}

fn read(content: impl AsRef<[u8]>) -> Result<Settings, String> {
    let directory = Directory::new();
    let result = read_files(&[directory.write("config", content)], true, None);
    result.map(|(_, settings)| settings).map_err(|error| message(&error))
}

fn token(settings: &Settings) -> Option<&str> {
    settings.user.token.as_ref().map(ExposeSecret::expose_secret)
}

fn with_cluster(fields: &str) -> String {
    PLAIN.replace("    server:", &format!("    {fields}\n    server:"))
}

fn with_user(fields: &str) -> String {
    PLAIN.replace("token: canary", fields)
}

#[test]
fn the_forms_of_real_files_give_the_same_settings() {
    let json =
        serde_json::to_string_pretty(&serde_saphyr::from_str::<serde_json::Value>(PLAIN).unwrap()).unwrap();
    let unfinished = "users:\n- name: old\n  user: {auth-provider: {name: gcp, config: null}}\n- name: new\n  user:\n\
                      - user: {exec: {args: null, env: [{name: A}], provideClusterInfo: null}}\n-\n";
    let texts = [
        format!("# production\n---\n{PLAIN}---\n"),
        json.replace("  ", "\t").replace('/', "\\/"),
        PLAIN.replace("apiVersion: v1\nkind: Config\n", "preferences: {}\nextensions: null\nunknown: [1]\n"),
        format!("current-context: old\n{PLAIN}"),
        format!("{PLAIN}- name: empty\n  context: {{}}\n- name: none\n  context: {{cluster: null}}\n"),
        PLAIN.replace("users:\n", unfinished),
        format!("shared: &shared {{token: canary}}\n{}", with_user("<<: *shared")),
        with_cluster("certificate-authority: ''\n    certificate-authority-data: \"\"\n    proxy-url: ''"),
        with_cluster("tls-server-name: ''\n    insecure-skip-tls-verify: no\n    extensions: [{name: x}]"),
        with_user("token: canary\n    tokenFile: ''\n    as: ''\n    client-key: unused.key\n    exec: null"),
    ];
    for content in texts.into_iter().map(String::into_bytes).chain(windows_forms(PLAIN)) {
        let shown = String::from_utf8_lossy(&content);
        let settings = read(&content).unwrap_or_else(|error| panic!("{error}\n{shown}"));
        assert_eq!(settings.server, "https://api.example:6443/", "{shown}");
        assert_eq!(settings.namespace.as_deref(), Some("team-a"), "{shown}");
        assert_eq!(serde_json::to_string(&settings.user).unwrap(), r#"{"token":"canary"}"#, "{shown}");
        assert!(settings.ca.is_none() && !settings.is_insecure, "{shown}");
        assert_eq!((settings.tls_server_name, settings.proxy_url), (None, None), "{shown}");
    }
}

#[test]
fn a_value_that_looks_like_a_number_keeps_its_spelling() {
    assert_eq!(token(&read(with_user("token: 007e10")).unwrap()), Some("007e10"));
}

#[test]
fn embedded_data_may_be_wrapped() {
    let settings = read(with_cluster("certificate-authority-data: |\n      UEVN\n      IHRleHQ=")).unwrap();
    assert_eq!(settings.ca.unwrap().bytes, b"PEM text");
}

#[test]
fn the_server_is_read_as_kubectl_reads_it() {
    for (server, url, lacks_scheme) in [
        ("HTTPS://api.example", "https://api.example/", false),
        ("https://api.example:/k8s/c-1/?timeout=32s#x", "https://api.example/k8s/c-1/", false),
        ("https://[fd00::1]:6443", "https://[fd00::1]:6443/", false),
        ("localhost:8001", "http://localhost:8001/", true),
    ] {
        let settings = read(PLAIN.replace("https://api.example:6443", server)).unwrap();
        assert_eq!((settings.server.to_string().as_str(), settings.lacks_scheme), (url, lacks_scheme));
    }
    let settings = read(with_user("as: bob").replace("https://", "https://me:p%40ss@")).unwrap();
    assert_eq!(settings.server, "https://api.example:6443/");
    assert_eq!(
        serde_json::to_string(&settings.user).unwrap(),
        r#"{"username":"me","password":"p@ss","as":"bob"}"#
    );
}

#[test]
fn the_list_skips_empty_entries_and_defaults_to_the_home_directory() {
    let search = |list: Option<&str>| search_path(list.map(OsString::from), Some("/home/me".into()));
    assert_eq!(search(Some(":a::/b:")), [Path::new("a"), Path::new("/b")]);
    for list in [None, Some("")] {
        assert_eq!(search(list), [Path::new("/home/me/.kube/config")]);
    }
}

#[test]
fn the_first_file_to_define_an_entry_wins_and_its_paths_are_relative_to_it() {
    let directory = Directory::new();
    let ca = directory.write("pki/ca.crt", "PEM text");
    let user = "{tokenFile: ./token, exec: {command: bin/login, args: ['', bin/x]}}";
    let files = [
        directory.0.join("missing"),
        directory.write("empty", ""),
        directory.write("a/config", format!("current-context: ''\nusers: [{{name: me, user: {user}}}]")),
        directory.write("b/config", with_cluster("certificate-authority: ../pki/ca.crt")),
        directory
            .write("c/config", "current-context: other\nclusters: [{name: main, cluster: {proxy-url: p}}]"),
    ];
    let (context, settings) = read_files(&files, false, None).unwrap();
    assert_eq!((context.as_str(), token(&settings), settings.proxy_url.as_deref()), ("main", None, None));
    let referred = vec![ca, directory.0.join("a/token"), directory.0.join("a/bin/login")];
    assert_eq!(settings.files, [files.to_vec(), referred].concat());
    let exec = settings.user.exec.unwrap();
    assert_eq!(exec.args.unwrap(), ["", "bin/x"]);
}

#[test]
fn a_plugin_that_asks_for_it_gets_the_cluster() {
    let extensions = "extensions: [{name: client.authentication.k8s.io/exec, extension: {audience: a}}]";
    let text =
        with_cluster(extensions).replace("token: canary", "exec: {command: login, provideClusterInfo: true}");
    let exec = read(text).unwrap().user.exec.unwrap();
    assert_eq!(exec.command.as_deref(), Some("login"));
    let expected = serde_json::json!({"server": "https://api.example:6443", "config": {"audience": "a"}});
    assert_eq!(serde_json::to_value(exec.cluster).unwrap(), expected);
}

#[test]
fn a_mistake_is_named_with_its_remedy_and_without_secrets() {
    for (content, expected) in [
        (String::new(), "it has no context; check the path"),
        (
            PLAIN.replace("current-context: main", ""),
            r#"no current-context; choose one of "main" with --context"#,
        ),
        (PLAIN.replace("context: main", "context: prod"), r#"no context "prod"; choose one of "main""#),
        (PLAIN.replace("cluster: main", "cluster: gone"), r#"cluster "gone" of the context is not defined"#),
        (PLAIN.replace(":6443", ":64430000"), "is not a valid URL; expected https://"),
        (PLAIN.replace("https://", "ftp://me:canary@"), "is not a valid URL; expected https://"),
        (with_cluster("certificate-authority: gone.crt"), r#"/gone.crt": No such file"#),
        (
            with_cluster("certificate-authority-data: canary!"),
            "certificate-authority-data is not valid base64",
        ),
        (
            with_cluster("certificate-authority-data: Y2E=\n    insecure-skip-tls-verify: true"),
            "has both a certificate-authority and insecure-skip-tls-verify",
        ),
        (with_cluster("insecure-skip-tls-verify: canary"), " at line 7, column "),
        (with_user("token: [canary]"), " at line 11, column "),
        (with_user("token: \"canary"), "; correct the file"),
        (with_user("exec: {command: login, interactiveMode: never}"), "use Never, IfAvailable or Always"),
    ] {
        let message = read(&content).err().unwrap_or_default();
        assert!(message.starts_with("cannot use the kubeconfig /"), "{message}\n{content}");
        assert!(message.contains(expected), "{expected} in {message}");
        assert!(!message.contains("canary") && !message.contains('\n'), "{message}");
    }
    assert!(read([0xff, 0xfe, b'a']).err().unwrap().contains("not text in UTF-8 or UTF-16"));
    for (path, is_required, expected) in [
        ("/nonexistent", true, "/nonexistent: the file does not exist; check the path"),
        ("~/nonexistent", true, "use $HOME"),
        ("/nonexistent:/b", true, "list them in $KUBECONFIG"),
        ("/nonexistent", false, r#"there is none at ["/nonexistent"]; name one with --kubeconfig"#),
    ] {
        let message = message(&read_files(&[path.into()], is_required, None).err().unwrap());
        assert!(message.contains(expected), "{expected} in {message}");
    }
}
