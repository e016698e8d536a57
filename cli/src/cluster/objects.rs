//! Reads fields of Kubernetes objects in JSON. A field that is missing, or of another type, counts as empty.

use serde_json::Value;
use weir_routing::install::is_label;
use weir_routing::items;

use crate::output::first_of;

pub(crate) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

pub(crate) fn name(object: &Value) -> &str {
    text(&object["metadata"]["name"])
}

pub(crate) fn namespace(object: &Value) -> &str {
    text(&object["metadata"]["namespace"])
}

pub(crate) fn labels(object: &Value) -> &Value {
    &object["metadata"]["labels"]
}

/// The part of weir that an object belongs to, such as `proxy`.
pub(crate) fn component(object: &Value) -> &str {
    text(&labels(object)["app.kubernetes.io/component"])
}

/// The command that upgrades the release of an object. `None` if Helm has not installed the chart itself.
pub(crate) fn helm_upgrade(object: &Value, namespace: &str) -> Option<String> {
    let name = text(&object["metadata"]["annotations"]["meta.helm.sh/release-name"]);
    is_name(name).then(|| format!("helm upgrade {name} deploy/chart --namespace {namespace} --reuse-values"))
}

/// Whether the text is a DNS name, and so is safe in a command that the doctor suggests.
pub(crate) fn is_name(text: &str) -> bool {
    text.split('.').all(is_label)
}

/// Whether a pod has not ended and is not being deleted.
pub(crate) fn is_active(pod: &Value) -> bool {
    pod["metadata"]["deletionTimestamp"].is_null()
        && !matches!(text(&pod["status"]["phase"]), "Succeeded" | "Failed")
}

pub(crate) fn is_ready(pod: &Value) -> bool {
    items(&pod["status"]["conditions"]).iter().any(|is| is["type"] == "Ready" && is["status"] == "True")
}

/// Whether a `LabelSelector` matches. An empty or missing one matches everything.
pub(crate) fn selects(selector: &Value, labels: &Value) -> bool {
    let holds = |expression: &Value| {
        let value = &labels[text(&expression["key"])];
        match text(&expression["operator"]) {
            "In" => items(&expression["values"]).contains(value),
            "NotIn" => !items(&expression["values"]).contains(value),
            "Exists" => !value.is_null(),
            _ => value.is_null(),
        }
    };
    selector["matchLabels"].as_object().into_iter().flatten().all(|(key, value)| labels[key] == *value)
        && items(&selector["matchExpressions"]).iter().all(holds)
}

/// The first few names, and how many more there are.
pub(crate) fn some_of<T: AsRef<str>>(names: &[T]) -> String {
    first_of(names, 3)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_selector_needs_all_of_its_requirements() {
        let labels = json!({"app": "web"});
        for (key, operator, expected) in [
            ("app", "In", true),
            ("tier", "In", false),
            ("app", "NotIn", false),
            ("tier", "NotIn", true),
            ("app", "Exists", true),
            ("tier", "Exists", false),
            ("app", "DoesNotExist", false),
            ("tier", "DoesNotExist", true),
        ] {
            let expressions = json!([{"key": key, "operator": operator, "values": ["web"]}]);
            let with = |app| json!({"matchLabels": {"app": app}, "matchExpressions": expressions});
            assert_eq!(selects(&with("web"), &labels), expected, "{key} {operator}");
            assert!(!selects(&with("db"), &labels));
        }
        assert!(selects(&json!({}), &Value::Null));
    }
}
