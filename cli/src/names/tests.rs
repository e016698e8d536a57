//! Tests of the names that resolve without a cluster. `tests/real/names` compares all forms with kubectl.

use super::*;

async fn resolve(name: &str) -> Result<Vec<String>, UnknownName> {
    let matches = Resolver::without_cluster("no kubeconfig").resolve(name).await?;
    let text = |found: Match| match found.named.version {
        Some(version) => format!("{}@{version}", found.named.resource),
        None => found.named.resource.to_string(),
    };
    Ok(matches.into_iter().map(text).collect())
}

#[tokio::test]
async fn built_in_names_need_no_cluster_in_any_form() {
    for (expected, names) in [
        ("pods", &["pods", "pod", "po", "Pod", "PODS", "pods."][..]),
        ("pods@v1", &["pods.v1.", "Pod.v1."]),
        ("deployments.apps", &["deployments", "deploy", "Deployment.apps", "deploy.app"]),
        ("horizontalpodautoscalers.autoscaling@v1", &["hpa.v1.autoscaling"]),
        ("ingresses.networking.k8s.io", &["ing", "ingress.networking", "Ingresses.networking.k8s.io"]),
        ("events", &["events", "ev", "Event"]),
        ("events.events.k8s.io", &["events.events.k8s.io", "ev.events"]),
        ("servicecidrs.networking.k8s.io", &["servicecidr.networking"]),
    ] {
        for name in names {
            assert_eq!(resolve(name).await.unwrap(), [expected], "{name}");
            assert!(!needs_cluster(name), "{name}");
        }
    }
}

#[tokio::test]
async fn a_name_that_a_custom_resource_may_have_falls_back_on_the_table() {
    assert!(["workloads", "ip", "all"].into_iter().all(needs_cluster));
    assert_eq!(resolve("ip").await.unwrap(), ["ipaddresses.networking.k8s.io"]);
    assert!(resolve("all").await.unwrap().contains(&"cronjobs.batch".to_owned()));
}

#[tokio::test]
async fn a_misspelled_name_is_an_error_with_a_suggestion() {
    for (name, suggestion) in [
        ("podz", "pods"),
        ("Secrest", "secrets"),
        ("deploymnts.apps", "deployments.apps"),
        ("deploymnts.v1.apps", "deployments.apps"),
        ("deployments.extensions", "deployments.apps"),
        ("ingreses.networking.k8s.io", "ingresses.networking.k8s.io"),
        ("pods.v1", "pods"),
    ] {
        let error = resolve(name).await.unwrap_err().assumed_or_error("--audit").unwrap_err().to_string();
        assert!(error.starts_with(&format!("--audit: {name:?} ")), "{error}");
        assert!(error.ends_with(&format!("did you mean {suggestion:?}?")), "{error}");
    }
}

#[tokio::test]
async fn only_a_name_that_may_be_defined_later_is_taken_as_it_is() {
    for name in ["gauges.metering.test", "pods.metrics.k8s.io", "tanks.v1.farm.test", "novelties.apps"] {
        assert_eq!(resolve(name).await.unwrap_err().assumed, Some(GroupResource::parse(name)));
    }
    for name in ["gauges", "gauges.metering", "pods/log", "a\"b: *.x.test", "gauges..test", "\u{1b}[2J", "."]
    {
        let unknown = resolve(name).await.unwrap_err();
        assert!(unknown.assumed.is_none() && !unknown.to_string().contains('\u{1b}'), "{unknown}");
    }
}

#[tokio::test]
async fn mirror_merges_spellings_and_refuses_what_cannot_be_watched() {
    let mut resolver = Resolver::without_cluster("no kubeconfig");
    let mirrored = resolver.mirrored(&["po", " Pod", ""].map(str::to_owned)).await.unwrap();
    assert_eq!(mirrored.named, [NamedResource::from(GroupResource::parse("pods"))]);
    let error = resolver.mirrored(&["cs".to_owned()]).await.unwrap_err().to_string();
    assert!(error.contains("componentstatuses cannot be listed and watched"), "{error}");
}
