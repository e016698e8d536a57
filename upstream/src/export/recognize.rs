//! Tells a kubeconfig that weir has exported from all others, whose credentials may have no other copy.
//!
//! The content decides, and not the layout, since kubectl rewrites the file as YAML when it changes the namespace or
//! refreshes a token.

use std::net::SocketAddr;

use serde_json::{Value, json};

use super::{NAME, PLUGIN_EXTENSION};

/// Whether `text` holds nothing but what [`Upstream::export_listener_kubeconfig`](crate::Upstream) returns.
pub fn is_exported_kubeconfig(text: &str) -> bool {
    let Ok(config) = serde_saphyr::from_str::<Value>(text) else { return false };
    let fields = ["apiVersion", "kind", "current-context", "clusters", "contexts", "users"];
    has_only(&config, &fields)
        && config["current-context"] == NAME
        && only_entry(&config["clusters"], NAME, "cluster").is_some_and(is_listener)
        && only_entry(&config["contexts"], NAME, "context").is_some_and(is_own_context)
        && only_entry(&config["users"], NAME, "user").is_some()
}

fn is_listener(cluster: &Value) -> bool {
    let address = cluster["server"].as_str().and_then(|server| server.strip_prefix("https://"));
    let extensions = &cluster["extensions"];
    has_only(cluster, &["server", "certificate-authority-data", "tls-server-name", "extensions"])
        && address.is_some_and(|address| address.parse::<SocketAddr>().is_ok())
        && cluster["certificate-authority-data"].is_string()
        && (extensions.is_null() || only_entry(extensions, PLUGIN_EXTENSION, "extension").is_some())
}

fn is_own_context(context: &Value) -> bool {
    has_only(context, &["cluster", "user", "namespace"])
        && context["cluster"] == NAME
        && context["user"] == NAME
}

/// The `field` of a list's entry, if that is the only entry and has this name.
fn only_entry<'a>(list: &'a Value, name: &str, field: &str) -> Option<&'a Value> {
    let [entry] = list.as_array()?.as_slice() else { return None };
    (entry["name"] == name && has_only(entry, &["name", field])).then(|| &entry[field])
}

/// Whether all other fields of an object are empty, like the `preferences` that kubectl adds.
fn has_only(object: &Value, names: &[&str]) -> bool {
    let is_expected = |(name, value): (&String, &Value)| {
        names.contains(&name.as_str()) || value.is_null() || *value == json!({})
    };
    object.as_object().is_some_and(|fields| fields.iter().all(is_expected))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An exported file after `kubectl config set-context --current --namespace shop`.
    const REWRITTEN: &str = "\
apiVersion: v1
clusters:
- cluster:
    certificate-authority-data: Y2E=
    server: https://127.0.0.1:6543
  name: weir
contexts:
- context:
    cluster: weir
    namespace: shop
    user: weir
  name: weir
current-context: weir
kind: Config
preferences: {}
users:
- name: weir
  user:
    token: t
";

    #[test]
    fn any_addition_or_other_cluster_makes_a_file_foreign() {
        assert!(is_exported_kubeconfig(REWRITTEN));
        for (old, new) in [
            ("users:\n", "users:\n- {name: admin, user: {token: t}}\n"),
            ("users:\n", "users:\n- {name: weir, user: {token: t}}\n"),
            ("clusters:\n", "clusters:\n- {name: other, cluster: {}}\n"),
            ("contexts:\n", "contexts:\n- {name: other, context: {}}\n"),
            ("- name: weir", "- name: admin"),
            ("cluster: weir", "cluster: other"),
            ("127.0.0.1", "api.example"),
            ("certificate-authority-data: Y2E=", "certificate-authority: ca.crt"),
            ("    server:", "    proxy-url: http://proxy\n    server:"),
            ("    server:", "    extensions: [{name: minikube, extension: {}}]\n    server:"),
            ("preferences: {}", "preferences: {colors: true}"),
            ("token: t\n", "token: t\n---\nusers: [{name: admin}]\n"),
            ("token: t\n", "token: t\nusers: [{name: weir}]\n"),
            (REWRITTEN, "a note"),
        ] {
            assert!(!is_exported_kubeconfig(&REWRITTEN.replace(old, new)), "{new}");
        }
    }
}
