//! Tests field selectors: their grammar, each resource's selectable fields, and matching on serialized
//! values.

use proptest::prelude::*;
use weir_core::GroupVersionResource;
use weir_core::options::{InvalidOption, ListOptions};
use weir_core::query::Query;
use weir_core::selector::{CustomFields, FieldLabelError, FieldSelector, FieldTable, FieldTarget, FieldTerm};

fn table(group: &str, version: &str, resource: &str) -> FieldTable {
    let resource = GroupVersionResource::new(group, version, resource);
    FieldTable::of(&resource, None)
}

fn resolve(table: &FieldTable, text: &str) -> Result<Vec<FieldTerm>, FieldLabelError> {
    let selector = FieldSelector::parse(text).expect("the selector parses");
    table.resolve(&selector)
}

fn term(target: FieldTarget, is_negated: bool, value: &str) -> FieldTerm {
    FieldTerm { target, is_negated, value: value.into() }
}

/// Whether the selector `text` matches an object whose field is serialized as `written`, or is missing if
/// that is empty.
fn selector_matches(table: &FieldTable, text: &str, written: &str) -> bool {
    let terms = resolve(table, text).expect("the labels are known");
    terms.iter().all(|term| {
        let value = if term.target == FieldTarget::NeverSet { "" } else { written };
        (value == &*term.value) != term.is_negated
    })
}

#[test]
fn terms_are_split_and_unescaped() {
    let terms = |text: &str| -> Vec<(String, String, String)> {
        let selector = FieldSelector::parse(text).unwrap();
        selector
            .requirements()
            .iter()
            .map(|term| (term.label.clone(), term.operator.to_string(), term.value.clone()))
            .collect()
    };
    let term = |label: &str, sign: &str, value: &str| (label.to_owned(), sign.to_owned(), value.to_owned());
    assert_eq!(terms(",,b==x,a!=,"), [term("a", "!=", ""), term("b", "=", "x")]);
    assert_eq!(terms("a = b"), [term("a ", "=", " b")]);
    assert_eq!(terms(r"a=\\\,\=b"), [term("a", "=", r"\,=b")]);
    assert_eq!(terms("a!b=c"), [term("a!b", "=", "c")]);
    assert_eq!(terms(r"a\,b=c"), [term(r"a\,b", "=", "c")]);
    assert_eq!(terms("=,!=,==,=b"), [term("", "=", "b")]);
    assert!(FieldSelector::parse(",").unwrap().is_everything());
}

#[test]
fn selectable_labels_depend_on_resource() {
    for (group, resource, label) in [
        ("", "pods", "spec.foo"),
        ("", "pods", ""),
        ("", "nodes", "metadata.namespace"),
        ("", "namespaces", "name"),
        ("", "secrets", "Type"),
        ("", "configmaps", "data"),
        ("", "persistentvolumes", "name"),
        ("apps", "replicasets", "status.replicas"),
        ("batch", "cronjobs", "status.successful"),
        ("resource.k8s.io", "resourceslices", "metadata.namespace"),
        ("certificates.k8s.io", "podcertificaterequests", "metadata.namespace"),
    ] {
        let error = resolve(&table(group, "v1", resource), &format!("{label}=x")).expect_err(resource);
        assert!(error.to_string().contains(&format!("{label:?} is not a selectable field")), "{error}");
    }
}

#[test]
fn field_paths_match_serialized_objects() {
    for (group, resource, fields) in [
        (
            "",
            "pods",
            &[
                "spec.nodeName",
                "spec.restartPolicy",
                "spec.schedulerName",
                "spec.serviceAccountName",
                "spec.hostNetwork",
                "status.phase",
                "status.podIP",
                "status.nominatedNodeName",
            ][..],
        ),
        ("", "nodes", &["spec.unschedulable"]),
        ("", "namespaces", &["status.phase"]),
        ("", "secrets", &["type"]),
        ("", "services", &["spec.clusterIP", "spec.type"]),
        ("", "replicationcontrollers", &["status.replicas"]),
        ("", "configmaps", &[]),
        ("batch", "jobs", &["status.succeeded"]),
        ("certificates.k8s.io", "certificatesigningrequests", &["spec.signerName"]),
        ("certificates.k8s.io", "clustertrustbundles", &["spec.signerName"]),
        (
            "certificates.k8s.io",
            "podcertificaterequests",
            &["spec.signerName", "spec.podName", "spec.nodeName"],
        ),
        ("resource.k8s.io", "resourceslices", &["spec.nodeName", "spec.driver", "spec.pool.name"]),
    ] {
        let table = table(group, "v1", resource);
        let paths: Vec<String> = table.fields().iter().map(|field| field.path.join(".")).collect();
        assert_eq!(paths, fields, "{resource}");
    }
}

#[test]
fn an_event_without_a_source_is_selected_by_its_reporting_component() {
    let events = table("", "v1", "events");
    let index = events.fields().iter().position(|field| field.label == "source").unwrap();
    let schema = weir_core::object::ObjectSchema::new(events).unwrap();
    for (source, expected) in
        [(r#"{"component":"kubelet"}"#, "kubelet"), (r#"{"component":""}"#, "other"), ("{}", "other")]
    {
        let event = format!(
            r#"{{"metadata":{{"name":"a","resourceVersion":"1"}},"source":{source},"reportingComponent":"other"}}"#
        );
        assert_eq!(
            weir_core::Object::parse(event.as_bytes(), &schema).unwrap().field(index),
            expected.as_bytes()
        );
    }
}

#[test]
fn labels_resolve_to_targets() {
    let pods = table("", "v1", "pods");
    assert_eq!(
        resolve(
            &pods,
            "spec.nodeName=n,metadata.namespace!=kube-system,metadata.name=p,status.podIPs=,spec.host=n"
        ),
        Ok(vec![
            term(FieldTarget::Name, false, "p"),
            term(FieldTarget::Namespace, true, "kube-system"),
            term(FieldTarget::Field(0), false, "n"),
            term(FieldTarget::NeverSet, false, ""),
        ])
    );
}

#[test]
fn omitted_fields_match_false_and_zero() {
    let pods = table("", "v1", "pods");
    for (text, missing, yes, no) in [
        ("spec.hostNetwork=false", true, false, true),
        ("spec.hostNetwork!=false", false, true, false),
        ("spec.hostNetwork=true", false, true, false),
        ("spec.hostNetwork!=true", true, false, true),
        ("spec.hostNetwork=", false, false, false),
        ("spec.hostNetwork!=", true, true, true),
        ("spec.hostNetwork=yes", false, false, false),
    ] {
        let found = ["", "true", "false"].map(|written| selector_matches(&pods, text, written));
        assert_eq!(found, [missing, yes, no], "{text}");
    }
    let jobs = table("batch", "v1", "jobs");
    for (text, missing, one) in [
        ("status.successful=0", true, false),
        ("status.successful!=0", false, true),
        ("status.successful=1", false, true),
        ("status.successful=", false, false),
        ("status.successful!=", true, true),
    ] {
        assert_eq!(["", "1"].map(|written| selector_matches(&jobs, text, written)), [missing, one], "{text}");
    }
}

#[test]
fn custom_resources_use_their_selectable_fields() {
    let resource = GroupVersionResource::new("metering.weir.test", "v1", "gauges");
    let custom = |is_namespaced| CustomFields {
        is_namespaced,
        json_paths: vec![".spec.color".into(), ".spec.size".into()],
    };
    let namespaced = FieldTable::of(&resource, Some(&custom(true)));
    assert_eq!(
        resolve(&namespaced, "spec.size=5,metadata.namespace=a"),
        Ok(vec![term(FieldTarget::Namespace, false, "a"), term(FieldTarget::Field(1), false, "5")])
    );
    resolve(&namespaced, ".spec.size=5").unwrap_err();
    let cluster = FieldTable::of(&resource, Some(&custom(false)));
    resolve(&cluster, "metadata.namespace=").unwrap_err();
    assert_eq!(cluster.fields()[0].path, ["spec", "color"]);
}

#[test]
fn name_in_url_restricts_the_selector() {
    let pods = table("", "v1", "pods");
    let terms = |query: &str, name: Option<&str>| {
        ListOptions::decode(&Query::parse(query)).unwrap().field_terms(&pods, name)
    };
    let named = term(FieldTarget::Name, false, "p");
    assert_eq!(terms("", None), Ok(vec![]));
    assert_eq!(terms("", Some("p")), Ok(vec![named.clone()]));
    assert_eq!(
        terms("fieldSelector=metadata.name%3Dp,spec.host%3Dn", Some("p")),
        Ok(vec![named, term(FieldTarget::Field(0), false, "n")])
    );
    for selector in ["metadata.name%3Dq", "spec.host%3Dn", "metadata.name!%3Dp"] {
        let terms = terms(&format!("fieldSelector={selector}"), Some("p"));
        assert!(matches!(terms, Err(InvalidOption::Combination(_))), "{selector}");
    }
    assert!(matches!(terms("fieldSelector=a%3Db", Some("p")), Err(InvalidOption::FieldLabel(_))));
}

proptest! {

    #[test]
    fn escaped_values_round_trip(value in any::<String>()) {
        let selector = FieldSelector::equals("a", &value);
        prop_assert_eq!(FieldSelector::parse(&selector.to_string()), Ok(selector));
    }
}
