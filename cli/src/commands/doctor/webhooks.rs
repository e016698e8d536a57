//! Finds admission webhooks that are called for weir's reviews, which a direct client never sends.

use serde_json::Value;
use weir_routing::items;

use super::report::Check;
use crate::cluster::Cluster;
use crate::cluster::objects::{name, text};

const COLLECTIONS: [&str; 2] = [
    "/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations",
    "/apis/admissionregistration.k8s.io/v1/mutatingwebhookconfigurations",
];
/// The groups and resources of weir's reviews.
const REVIEWS: [(&str, &str); 3] = [
    ("authorization.k8s.io", "selfsubjectaccessreviews"),
    ("authorization.k8s.io", "subjectaccessreviews"),
    ("authentication.k8s.io", "selfsubjectreviews"),
];
/// From this minor version on, no webhook is called for a review.
const FIRST_EXEMPT_MINOR: u32 = 37;

/// A warning that names such webhooks. `None` if there are none, or the doctor may not list them.
pub(super) async fn check(cluster: &Cluster<'_>) -> Option<Check> {
    let version = cluster.get("/version".to_owned()).await.ok()?;
    let minor = version.get("emulationMinor").unwrap_or(&version["minor"]);
    if text(minor).trim_end_matches('+').parse().is_ok_and(|minor: u32| minor >= FIRST_EXEMPT_MINOR) {
        return None;
    }
    let mut found = Vec::new();
    for collection in COLLECTIONS {
        for configuration in cluster.list(collection, "").await.ok()? {
            let webhooks = items(&configuration["webhooks"]).iter().filter(|webhook| sees_reviews(webhook));
            found.extend(
                webhooks.map(|webhook| format!("{} of {}", text(&webhook["name"]), name(&configuration))),
            );
        }
    }
    if found.is_empty() {
        return None;
    }
    let detail = format!(
        "{}; while one of them is slow, reviewed reads wait a second and are passed through",
        found.join(", ")
    );
    let check = Check::new("no admission webhook is called for reviews")
        .warn("admission webhooks are called for reviews", detail);
    Some(check.with_remedy(
        "exclude the groups authorization.k8s.io and authentication.k8s.io with matchConditions",
    ))
}

fn sees_reviews(webhook: &Value) -> bool {
    let conditions = items(&webhook["matchConditions"]);
    let is_excluded =
        |group: &str| conditions.iter().any(|condition| text(&condition["expression"]).contains(group));
    let needs_label =
        webhook["objectSelector"]["matchLabels"].as_object().is_some_and(|labels| !labels.is_empty());
    !needs_label
        && !REVIEWS.iter().all(|(group, _)| is_excluded(group))
        && items(&webhook["rules"]).iter().any(matches_review)
}

fn matches_review(rule: &Value) -> bool {
    let has = |field: &str, wanted: &str| {
        items(&rule[field]).iter().any(|value| ["*", "*/*", wanted].contains(&text(value)))
    };
    rule["scope"] != "Namespaced"
        && has("operations", "CREATE")
        && REVIEWS.iter().any(|(group, resource)| has("apiGroups", group) && has("resources", resource))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_webhook_for_all_resources_sees_reviews_unless_it_excludes_them() {
        let all = json!({"operations": ["CREATE", "UPDATE"], "apiGroups": ["*"], "resources": ["*"]});
        let pods = json!({"operations": ["*"], "apiGroups": ["*"], "resources": ["pods"]});
        let namespaced =
            json!({"operations": ["*"], "apiGroups": ["*"], "resources": ["*"], "scope": "Namespaced"});
        let exclusion = json!({"expression": "!(request.resource.group in ['authorization.k8s.io', 'authentication.k8s.io'])"});
        for (webhook, expected) in [
            (json!({"rules": [pods, all]}), true),
            (json!({"rules": [pods, namespaced]}), false),
            (json!({"rules": [all], "matchConditions": [exclusion]}), false),
            (json!({"rules": [all], "objectSelector": {"matchLabels": {"a": "b"}}}), false),
        ] {
            assert_eq!(sees_reviews(&webhook), expected, "{webhook}");
        }
    }
}
