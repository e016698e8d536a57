//! Tests of what the local authorizer allows, and when it stops deciding.

use std::collections::HashSet;
use std::sync::Arc;

use serde_json::{Value, json};
use weir_core::{ObjectKey, ResourceVersion};

use super::*;
use crate::auth::identity::bound_token::BoundToken;
use crate::auth::local::pods::Pod;
use crate::auth::local::rbac::RbacKind::{self, ClusterRole, ClusterRoleBinding, Role, RoleBinding};

const PODS: &str = "/api/v1/namespaces/harbor/pods";
const SECOND: Duration = Duration::from_secs(1);

const INPUTS: [Input; 5] = [
    Input::Rbac(Role),
    Input::Rbac(RoleBinding),
    Input::Rbac(ClusterRole),
    Input::Rbac(ClusterRoleBinding),
    Input::ServiceAccounts,
];

/// An authorizer whose inputs are watched and current at `now`.
struct Fixture {
    local: LocalAuthorizer,
    now: Instant,
}

impl Fixture {
    fn new(authorizers: UpstreamAuthorizers) -> Self {
        let fixture = Self { local: LocalAuthorizer::new(authorizers), now: Instant::now() };
        for input in INPUTS {
            fixture.local.inputs_mut().set_state(input, InputState::Watched);
            fixture.set_age(input, Duration::ZERO);
        }
        fixture.local.pods_mut().is_current = true;
        fixture.set_pods_age(Duration::ZERO);
        fixture
    }

    fn set_age(&self, input: Input, age: Duration) {
        *self.local.inputs_mut().freshness_mut(input) =
            Freshness::of_list(ResourceVersion::ZERO, self.now - age);
    }

    fn set_pods_age(&self, age: Duration) {
        self.local.pods_mut().freshness = Freshness::of_list(ResourceVersion::ZERO, self.now - age);
    }

    /// With the ClusterRole `reader`, which allows all reads of pods.
    fn with_reader() -> Self {
        let fixture = Self::new(UpstreamAuthorizers::NodeRbac);
        fixture.role(ClusterRole, "reader", &rule("pods"));
        fixture
    }

    fn set(&self, input: Input, object: &Value) {
        self.local.set(input, serde_json::from_str(&object.to_string()).unwrap(), self.now);
    }

    fn delete(&self, input: Input, key: &str) {
        self.local.delete(input, &ObjectKey::parse(key).unwrap(), self.now);
    }

    fn role(&self, kind: RbacKind, key: &str, rule: &Value) {
        self.set(Input::Rbac(kind), &json!({"metadata": metadata(key), "rules": [rule]}));
    }

    /// Binds `role`, written as `KIND/NAME`. A key with a namespace makes a RoleBinding.
    fn bind(&self, key: &str, role: &str, subject: &Value) {
        let kind = if key.contains('/') { RoleBinding } else { ClusterRoleBinding };
        let (role_kind, name) = role.split_once('/').unwrap();
        let role = json!({"kind": role_kind, "name": name});
        self.set(
            Input::Rbac(kind),
            &json!({"metadata": metadata(key), "roleRef": role, "subjects": [subject]}),
        );
    }

    fn pod(&self, name: &str, pod: Option<Value>) {
        let pod = pod.map(|pod| Pod::from_json(pod.to_string().as_bytes()).unwrap());
        self.local.pods_mut().index.update(&ObjectKey::new("harbor", name), pod);
    }

    fn basis(&self, user: &Identity, target: &str) -> Option<Basis> {
        self.local.allows_request(user, &Attributes::parse(target).unwrap(), self.now)
    }

    fn allows(&self, user: &Identity, target: &str) -> bool {
        self.basis(user, target).is_some()
    }
}

fn metadata(key: &str) -> Value {
    let (namespace, name) = key.split_once('/').unwrap_or(("", key));
    json!({"namespace": namespace, "name": name})
}

fn rule(resource: &str) -> Value {
    json!({"verbs": ["get", "list", "watch"], "apiGroups": [""], "resources": [resource]})
}

fn subject(kind: &str, name: &str) -> Value {
    json!({"kind": kind, "name": name})
}

fn user(name: &str, group: &str) -> Identity {
    Identity { username: name.to_owned(), groups: vec![group.to_owned()], ..Identity::default() }
}

fn bob() -> Identity {
    user("bob", "devs")
}

fn kubelet() -> Identity {
    user("system:node:n1", "system:nodes")
}

#[test]
fn a_rule_must_cover_the_verb_group_resource_and_name() {
    let named = "/api/v1/namespaces/harbor/pods?watch=1&fieldSelector=metadata.name%3Dcrane";
    let legacy = "/api/v1/watch/namespaces/harbor/pods?fieldSelector=metadata.name%3Dcrane";
    for (change, target, expected) in [
        (json!({}), PODS, true),
        (json!({"verbs": ["*"], "apiGroups": ["*"], "resources": ["*"]}), "/apis/apps/v1/deployments", true),
        (json!({"verbs": ["get", "watch"]}), PODS, false),
        (json!({"verbs": ["LIST"]}), PODS, false),
        (json!({"apiGroups": ["apps"]}), PODS, false),
        (json!({"apiGroups": []}), PODS, false),
        (json!({"resources": ["pods/*", "*/status", "pods/log", "pod*"]}), PODS, false),
        (json!({"resourceNames": ["crane"]}), named, true),
        (json!({"resourceNames": ["crane"]}), "/api/v1/namespaces/harbor/pods/crane", true),
        (json!({"resourceNames": ["crane"]}), PODS, false),
        (json!({"resourceNames": ["crane"]}), legacy, false),
        (json!({"resourceNames": ["*"]}), named, false),
        (json!({"resourceNames": [""]}), PODS, true),
        (json!({"resourceNames": [""]}), named, false),
        (json!({"futureCondition": "false"}), PODS, false),
    ] {
        let fixture = Fixture::new(UpstreamAuthorizers::Rbac);
        let mut changed = rule("pods");
        changed.as_object_mut().unwrap().extend(change.as_object().unwrap().clone());
        fixture.role(ClusterRole, "reader", &changed);
        fixture.bind("b", "ClusterRole/reader", &subject("User", "bob"));
        assert_eq!(fixture.allows(&bob(), target), expected, "{change} {target}");
    }
}

#[test]
fn a_role_binding_applies_only_in_its_namespace() {
    let fixture = Fixture::with_reader();
    fixture.bind("harbor/b", "ClusterRole/reader", &subject("Group", "devs"));
    assert!(fixture.allows(&bob(), PODS));
    for other in [
        "/api/v1/pods",
        "/api/v1/namespaces/yard/pods",
        "/api/v1/pods?fieldSelector=metadata.namespace%3Dharbor",
    ] {
        assert!(!fixture.allows(&bob(), other), "{other}");
    }
    assert!(!fixture.allows(&user("devs", "other"), PODS), "a user is not the group of its name");
}

#[test]
fn a_binding_to_a_missing_role_grants_nothing() {
    let fixture = Fixture::with_reader();
    fixture.role(Role, "yard/reader", &rule("pods"));
    for (key, role) in [
        ("harbor/a", "Role/reader"),
        ("harbor/b", "Other/reader"),
        ("c", "Role/reader"),
        ("d", "ClusterRole/none"),
    ] {
        fixture.bind(key, role, &subject("User", "bob"));
        assert!(!fixture.allows(&bob(), PODS), "{key} {role}");
    }
    fixture.role(Role, "harbor/reader", &rule("pods"));
    assert!(fixture.allows(&bob(), PODS));
    fixture.delete(Input::Rbac(Role), "harbor/reader");
    assert!(!fixture.allows(&bob(), PODS));
}

#[test]
fn a_service_account_without_a_namespace_has_that_of_its_binding() {
    let fixture = Fixture::with_reader();
    fixture.bind("harbor/b", "ClusterRole/reader", &subject("ServiceAccount", "agent"));
    fixture.bind("b", "ClusterRole/reader", &subject("ServiceAccount", "agent"));
    assert!(fixture.allows(&user("system:serviceaccount:harbor:agent", "g"), PODS));
    for other in ["system:serviceaccount:yard:agent", "system:serviceaccount::agent", "agent"] {
        assert!(!fixture.allows(&user(other, "g"), PODS), "{other}");
    }
}

#[test]
fn an_aggregated_role_has_only_its_stored_rules() {
    let fixture = Fixture::with_reader();
    let selectors = json!({"clusterRoleSelectors": [{}]});
    fixture.set(
        Input::Rbac(ClusterRole),
        &json!({"metadata": metadata("all"), "aggregationRule": selectors, "rules": null}),
    );
    fixture.bind("b", "ClusterRole/all", &subject("User", "bob"));
    assert!(!fixture.allows(&bob(), PODS));
}

#[test]
fn access_ends_with_the_last_binding_however_that_goes() {
    let removals: [fn(&Fixture); 4] = [
        |fixture| fixture.delete(Input::Rbac(ClusterRoleBinding), "b"),
        |fixture| fixture.bind("b", "ClusterRole/reader", &subject("User", "eve")),
        |fixture| fixture.role(ClusterRole, "reader", &rule("services")),
        |fixture| {
            let input = Input::Rbac(ClusterRoleBinding);
            for key in fixture.local.unlisted(input, &HashSet::new()) {
                fixture.local.delete(input, &key, fixture.now);
            }
        },
    ];
    for (index, remove) in removals.into_iter().enumerate() {
        let fixture = Fixture::with_reader();
        fixture.bind("a", "ClusterRole/reader", &subject("User", "bob"));
        let basis = fixture.basis(&bob(), PODS);
        for _ in 0..2 {
            fixture.bind("b", "ClusterRole/reader", &subject("User", "bob"));
        }
        fixture.delete(Input::Rbac(ClusterRoleBinding), "a");
        assert!(basis.is_some() && fixture.basis(&bob(), PODS) == basis, "{index}");
        remove(&fixture);
        assert!(!fixture.allows(&bob(), PODS), "{index}");
        fixture.role(ClusterRole, "reader", &rule("pods"));
        fixture.bind("b", "ClusterRole/reader", &subject("User", "bob"));
        assert!(fixture.basis(&bob(), PODS).is_some_and(|again| Some(again) != basis), "{index}");
    }
}

#[test]
fn a_decision_reads_only_so_many_rules_and_leaves_the_rest_to_a_review() {
    let fixture = Fixture::with_reader();
    fixture.bind("harbor/b", "ClusterRole/reader", &subject("Group", "devs"));
    let mut large = rule("services");
    large["resourceNames"] = (0..5_000).map(|index| format!("name-{index}")).collect();
    for (name, expected) in [("a", true), ("b", true), ("c", false)] {
        fixture.role(Role, &format!("harbor/{name}"), &large);
        fixture.bind(&format!("harbor/large-{name}"), &format!("Role/{name}"), &subject("User", "bob"));
        assert_eq!(fixture.allows(&bob(), PODS), expected, "{name}");
    }
    assert!(fixture.allows(&user("eve", "devs"), PODS));
}

#[test]
fn masters_are_allowed_but_no_user_with_an_unknown_extra() {
    let fixture = Fixture::with_reader();
    let mut admin = user("admin", "system:masters");
    admin.extra.insert("authentication.kubernetes.io/credential-id".to_owned(), Vec::new());
    assert!(fixture.allows(&admin, PODS));
    admin.extra.insert("example.com/scopes".to_owned(), Vec::new());
    assert!(!fixture.allows(&admin, PODS));
}

#[test]
fn a_kubelet_reads_its_own_node_its_pods_and_three_cluster_wide_resources() {
    let fixture = Fixture::with_reader();
    for (target, expected) in [
        ("/api/v1/services?watch=1", true),
        ("/apis/storage.k8s.io/v1/csidrivers", true),
        ("/apis/node.k8s.io/v1/runtimeclasses", true),
        ("/apis/example.com/v1/services", false),
        ("/api/v1/nodes/n1", true),
        ("/api/v1/nodes?watch=1&fieldSelector=metadata.name%3Dn1", true),
        ("/api/v1/nodes/n2", false),
        ("/api/v1/nodes", false),
        ("/api/v1/pods?watch=1&fieldSelector=spec.nodeName%3Dn1", true),
        ("/api/v1/pods?fieldSelector=status.phase%3DRunning,spec.nodeName%3D%3Dn1", true),
        ("/api/v1/pods?fieldSelector=spec.nodeName%3Dn2", false),
        ("/api/v1/pods?fieldSelector=spec.nodeName!%3Dn1", false),
        ("/api/v1/watch/pods?fieldSelector=spec.nodeName%3Dn1", false),
        ("/api/v1/namespaces/harbor/pods/crane?fieldSelector=spec.nodeName%3Dn1", false),
        ("/api/v1/pods", false),
        ("/api/v1/secrets", false),
        ("/api/v1/configmaps", false),
    ] {
        assert_eq!(fixture.allows(&kubelet(), target), expected, "{target}");
    }
    for other in
        [user("system:node:n1", "devs"), user("n1", "system:nodes"), user("system:node:", "system:nodes")]
    {
        assert!(
            !fixture.allows(&other, "/api/v1/services") && !fixture.allows(&other, "/api/v1/pods"),
            "{other:?}"
        );
    }
}

#[test]
fn a_kubelet_watches_its_certificate_requests_only_if_upstream_serves_them() {
    let fixture = Fixture::with_reader();
    let own = "/apis/certificates.k8s.io/v1/podcertificaterequests?watch=1&fieldSelector=spec.nodeName%3Dn1";
    let served = |group| GroupVersionResource::new(group, "v1", "podcertificaterequests");
    fixture.local.record_served(&served("example.com"));
    assert!(!fixture.allows(&kubelet(), own));
    fixture.local.record_served(&served("certificates.k8s.io"));
    assert!(fixture.allows(&kubelet(), own) && !fixture.allows(&kubelet(), &own.replace("n1", "n2")));
    let chain = fixture.local.chain();
    fixture.local.set_chain(Chain::none(Reason::Unread));
    fixture.local.set_chain(chain);
    assert!(!fixture.allows(&kubelet(), own));
}

#[test]
fn a_kubelet_reads_a_config_map_while_one_of_its_pods_refers_to_it() {
    const SETTINGS: &str =
        "/api/v1/namespaces/harbor/configmaps?watch=1&fieldSelector=metadata.name%3Dsettings";
    let fixture = Fixture::with_reader();
    let pod = |node: &str, annotations: Value| {
        let volumes = json!([{"configMap": {"name": "settings"}}, {"secret": {"secretName": "key"}}]);
        Some(
            json!({"metadata": {"annotations": annotations}, "spec": {"nodeName": node, "volumes": volumes}}),
        )
    };
    fixture.pod("elsewhere", pod("n2", json!({})));
    fixture.pod("static", pod("n1", json!({"kubernetes.io/config.mirror": ""})));
    assert!(!fixture.allows(&kubelet(), SETTINGS));
    fixture.pod("a", pod("n1", json!({})));
    fixture.pod("b", pod("n1", json!({})));
    fixture.pod("a", None);
    assert!(fixture.allows(&kubelet(), SETTINGS));
    for (object, expected) in [
        ("secrets/key", true),
        ("configmaps/key", false),
        ("pods/b", true),
        ("pods/static", true),
        ("pods/a", false),
        ("pods/elsewhere", false),
        ("secrets/b", false),
    ] {
        assert_eq!(
            fixture.allows(&kubelet(), &format!("/api/v1/namespaces/harbor/{object}")),
            expected,
            "{object}"
        );
    }
    for (from, to) in
        [("harbor", "yard"), ("/namespaces/harbor", ""), ("configmaps", "secrets"), ("settings", "other")]
    {
        assert!(!fixture.allows(&kubelet(), &SETTINGS.replace(from, to)), "{to}");
    }
    fixture.local.pods_mut().is_current = false;
    assert!(!fixture.allows(&kubelet(), SETTINGS));
    fixture.local.pods_mut().is_current = true;
    let read = Attributes::parse(SETTINGS).unwrap();
    for (seconds, request, watch) in [(15, false, true), (150, false, false), (0, true, true)] {
        fixture.set_pods_age(seconds * SECOND);
        assert_eq!(fixture.allows(&kubelet(), SETTINGS), request, "{seconds}");
        assert_eq!(fixture.local.allows_watches(&kubelet(), &[&read], fixture.now), [watch], "{seconds}");
    }
    fixture.pod("b", None);
    assert!(!fixture.allows(&kubelet(), SETTINGS));
}

#[test]
fn only_authorizers_at_the_start_of_the_chain_are_evaluated() {
    let fixture = Fixture::with_reader();
    fixture.bind("b", "ClusterRole/reader", &subject("User", "bob"));
    for (has_node, has_rbac) in [(false, false), (true, false), (false, true)] {
        fixture.local.set_chain(Chain { has_node, has_rbac, reason: Reason::Flagz });
        assert_eq!(fixture.allows(&kubelet(), "/api/v1/services"), has_node);
        assert_eq!(fixture.allows(&bob(), PODS), has_rbac);
        assert_eq!(fixture.allows(&user("admin", "system:masters"), PODS), has_node || has_rbac);
    }
    fixture.local.set_chain(Chain::none(Reason::CrossCheck));
    fixture.local.set_chain(Chain::configured(UpstreamAuthorizers::Rbac));
    assert!(!fixture.allows(&bob(), PODS), "a cross-check turns the authorizer off for good");
}

#[test]
fn decisions_need_each_rbac_resource_to_be_recent() {
    let read = Attributes::parse(PODS).unwrap();
    for kind in RbacKind::ALL {
        let fixture = Fixture::with_reader();
        fixture.bind("b", "ClusterRole/reader", &subject("User", "bob"));
        let probes = fixture.local.probe_requests();
        for (seconds, request, watch, probe) in [
            (14, true, true, false),
            (15, false, true, false),
            (75, false, true, true),
            (150, false, false, true),
        ] {
            fixture.set_age(Input::Rbac(kind), seconds * SECOND);
            // Its watch has not reached this probe.
            let ahead = ResourceVersion::new(7);
            fixture.local.inputs_mut().freshness_mut(Input::Rbac(kind)).record_probe(ahead, fixture.now);
            assert_eq!(fixture.allows(&bob(), PODS), request, "{kind:?} {seconds}");
            assert_eq!(
                fixture.local.allows_watches(&bob(), &[&read], fixture.now),
                [watch],
                "{kind:?} {seconds}"
            );
            assert_eq!(probes.has_changed().unwrap(), probe, "{kind:?} {seconds}");
        }
    }
}

#[test]
fn decisions_need_all_watches() {
    let fixture = Fixture::with_reader();
    fixture.bind("b", "ClusterRole/reader", &subject("User", "bob"));
    let read = Attributes::parse(PODS).unwrap();
    for (state, expected) in [
        (InputState::Renewing(fixture.now), true),
        (InputState::Renewing(fixture.now - SECOND), false),
        (InputState::Loading, false),
        (InputState::Unavailable, false),
    ] {
        fixture.local.inputs_mut().set_state(Input::Rbac(Role), state);
        assert_eq!(fixture.allows(&bob(), PODS), expected, "{state:?}");
        assert_eq!(fixture.local.allows_watches(&bob(), &[&read], fixture.now), [expected], "{state:?}");
    }
}

#[test]
fn frequent_requests_cause_a_catch_up_if_any_input_is_due() {
    type Age = fn(&Fixture);
    let cases: [(Age, Readiness, Readiness); 3] = [
        (
            |fixture| fixture.set_age(Input::Rbac(Role), 20 * SECOND),
            Readiness::Outdated,
            Readiness::CatchingUp,
        ),
        (
            |fixture| fixture.set_age(Input::ServiceAccounts, 12 * SECOND),
            Readiness::Current,
            Readiness::Current,
        ),
        (|fixture| fixture.set_pods_age(12 * SECOND), Readiness::Current, Readiness::Current),
    ];
    for (age, if_rare, if_frequent) in cases {
        let fixture = Fixture::with_reader();
        age(&fixture);
        let probes = fixture.local.probe_requests();
        for _ in 0..11 {
            assert_eq!(fixture.local.on_request(fixture.now), if_rare);
        }
        assert!(!probes.has_changed().unwrap());
        assert_eq!(fixture.local.on_request(fixture.now), if_frequent);
        assert_eq!(*probes.borrow(), Probe::CatchUp);
    }
}

#[test]
fn a_token_stays_bound_until_its_account_or_pod_changes_or_it_expires() {
    fn account(uid: &str, deleted: Option<&str>) -> Value {
        json!({"metadata": {"namespace": "harbor", "name": "agent", "uid": uid, "deletionTimestamp": deleted}})
    }
    fn pod(uid: &str, deleted: Option<&str>) -> Value {
        json!({"metadata": {"uid": uid, "deletionTimestamp": deleted}, "spec": {}})
    }
    let ends: [fn(&mut Fixture); 11] = [
        |fixture| fixture.now += 30 * SECOND,
        |fixture| fixture.delete(Input::ServiceAccounts, "harbor/agent"),
        |fixture| fixture.set(Input::ServiceAccounts, &account("a2", None)),
        |fixture| fixture.set(Input::ServiceAccounts, &account("a1", Some("2026-01-01T00:00:00Z"))),
        |fixture| fixture.local.inputs_mut().set_state(Input::ServiceAccounts, InputState::Loading),
        |fixture| fixture.pod("crane", None),
        |fixture| fixture.pod("crane", Some(pod("p2", None))),
        |fixture| fixture.pod("crane", Some(pod("p1", Some("2026-01-01T00:00:00Z")))),
        |fixture| fixture.local.pods_mut().is_current = false,
        |fixture| fixture.set_age(Input::ServiceAccounts, WATCH_LIMIT),
        |fixture| fixture.set_pods_age(WATCH_LIMIT),
    ];
    for (index, end) in ends.into_iter().enumerate() {
        let mut fixture = Fixture::with_reader();
        fixture.set(Input::ServiceAccounts, &account("a1", None));
        fixture.pod("crane", Some(pod("p1", None)));
        let token = BoundToken {
            account: ObjectKey::new("harbor", "agent"),
            account_uid: "a1".to_owned(),
            pod: ObjectKey::new("harbor", "crane"),
            pod_uid: "p1".to_owned(),
            expires_at: fixture.now + 30 * SECOND,
        };
        let authentication =
            Authentication { identity: Some(Arc::new(bob())), sent_at: fixture.now, bound: Some(token) };
        assert!(
            fixture.local.is_still_bound(&authentication, WATCH_LIMIT, fixture.now + 29 * SECOND),
            "{index}"
        );
        end(&mut fixture);
        assert!(!fixture.local.is_still_bound(&authentication, WATCH_LIMIT, fixture.now), "{index}");
    }
}

#[test]
fn an_rbac_change_ends_the_grace_of_earlier_allows_that_no_rule_still_gives() {
    let fixture = Fixture::with_reader();
    fixture.bind("harbor/b", "ClusterRole/reader", &subject("Group", "devs"));
    fixture.bind("harbor/other", "ClusterRole/reader", &subject("User", "eve"));
    let has_lost = |user: Option<&Identity>, target: &str, seconds: u32| {
        let read = Attributes::parse(target).unwrap();
        fixture.local.may_have_lost(user, Some(&read), read.namespace(), fixture.now + seconds * SECOND)
    };
    assert!(!has_lost(None, PODS, 0));
    fixture.delete(Input::Rbac(RoleBinding), "harbor/b");
    assert!(has_lost(Some(&bob()), PODS, 2) && has_lost(None, PODS, 2));
    assert!(!has_lost(Some(&bob()), PODS, 3), "upstream has allowed it since");
    assert!(!has_lost(Some(&user("eve", "devs")), PODS, 0), "another binding allows it");
    assert!(!has_lost(Some(&user("ann", "ops")), PODS, 0), "the change does not affect her");
    assert!(!has_lost(None, "/api/v1/namespaces/yard/pods", 0));
}

#[test]
fn a_deleted_pod_ends_the_grace_of_its_kubelet_in_its_namespace() {
    let fixture = Fixture::with_reader();
    let pod = Pod::from_json(br#"{"metadata":{"uid":"p1"},"spec":{"nodeName":"n1"}}"#);
    fixture.local.update_pod(&ObjectKey::new("harbor", "crane"), pod, false, fixture.now);
    fixture.local.set_chain(Chain::none(Reason::Unread));
    for (node, target, expected) in [
        ("n1", "/api/v1/namespaces/harbor/secrets/key", true),
        ("n2", "/api/v1/namespaces/harbor/secrets/key", false),
        ("n1", "/api/v1/namespaces/yard/secrets/key", false),
        ("n1", "/api/v1/namespaces/harbor/pods?fieldSelector=spec.nodeName%3Dn1", false),
    ] {
        let read = Attributes::parse(target).unwrap();
        let kubelet = user(&format!("system:node:{node}"), "system:nodes");
        let has_lost =
            fixture.local.may_have_lost(Some(&kubelet), Some(&read), read.namespace(), fixture.now);
        assert_eq!(has_lost, expected, "{node} {target}");
    }
}

#[test]
fn a_pod_that_is_missing_from_a_new_index_ends_the_grace_of_its_kubelet() {
    let fixture = Fixture::with_reader();
    fixture.local.load_pods(PodIndex::default(), fixture.now);
    let spec = json!({"nodeName": "n1", "volumes": [{"secret": {"secretName": "kept"}}]});
    fixture.pod("crane", Some(json!({"metadata": {"uid": "p1"}, "spec": spec})));
    let kubelet = user("system:node:n1", "system:nodes");
    for (name, seconds, has_lost) in [("gone", 0, true), ("kept", 0, false), ("reviewed-later", 3, false)] {
        let read = Attributes::parse(&format!("/api/v1/namespaces/harbor/secrets/{name}")).unwrap();
        let allowed_at = fixture.now + seconds * SECOND;
        assert_eq!(
            fixture.local.may_have_lost(Some(&kubelet), Some(&read), "harbor", allowed_at),
            has_lost,
            "{name}"
        );
    }
}

#[test]
fn a_kubelet_keeps_the_grace_for_a_config_map_that_another_pod_mounts() {
    let fixture = Fixture::with_reader();
    let volumes = json!([{"configMap": {"name": "settings"}}]);
    let pod = json!({"metadata": {"uid": "p1"}, "spec": {"nodeName": "n1", "volumes": volumes}});
    let delete = |name| {
        let last = Pod::from_json(pod.to_string().as_bytes());
        fixture.local.update_pod(&ObjectKey::new("harbor", name), last, false, fixture.now);
    };
    let read = Attributes::parse("/api/v1/namespaces/harbor/configmaps/settings").unwrap();
    let kubelet = user("system:node:n1", "system:nodes");
    for name in ["crane", "winch"] {
        fixture.pod(name, Some(pod.clone()));
    }
    for (name, has_lost) in [("crane", false), ("winch", true)] {
        delete(name);
        assert_eq!(fixture.local.may_have_lost(Some(&kubelet), Some(&read), "harbor", fixture.now), has_lost);
    }
}

#[test]
fn an_allow_in_the_minute_after_an_account_began_to_terminate_gets_no_grace() {
    let fixture = Fixture::with_reader();
    for deleted in [None, Some("2026-01-01T00:00:00Z")] {
        let metadata =
            json!({"namespace": "harbor", "name": "agent", "uid": "a1", "deletionTimestamp": deleted});
        fixture.set(Input::ServiceAccounts, &json!({"metadata": metadata}));
    }
    assert!(fixture.local.revocations().follows(&Revoked::Uid("a1"), fixture.now + 59 * SECOND));
}

/// A benchmark, which `make bench-all` runs. It is a test because the authorizer is private.
#[test]
#[ignore = "measures time"]
fn decision_time_by_number_of_bindings() {
    const DECISIONS: u32 = 200_000;
    let read = Attributes::parse(PODS).unwrap();
    for bindings in [10_000, 100_000] {
        let fixture = Fixture::with_reader();
        // Half of the bindings name one group of every caller, each in another namespace.
        for index in 0..bindings / 2 {
            fixture.bind(&format!("n{index}/b"), "ClusterRole/reader", &subject("Group", "devs"));
            fixture.bind(&format!("b{index}"), "ClusterRole/reader", &subject("User", &format!("u{index}")));
        }
        let users: Vec<_> =
            (0..bindings).step_by(bindings / 1_000).map(|index| user(&format!("u{index}"), "devs")).collect();
        let started_at = Instant::now();
        let callers = users.iter().cycle().take(DECISIONS as usize);
        let allowed =
            callers.filter_map(|user| fixture.local.allows_request(user, &read, fixture.now)).count();
        let each = started_at.elapsed() / DECISIONS;
        println!("{bindings} bindings: {each:?} a decision");
        assert_eq!(allowed, DECISIONS as usize / 2);
    }
}

#[test]
fn a_kubelets_version_changes_with_each_of_its_inputs_but_not_with_other_nodes() {
    fn on(node: &str) -> Option<Value> {
        Some(json!({"metadata": {"uid": "1"}, "spec": {"nodeName": node}}))
    }
    let changes: [fn(&Fixture); 12] = [
        |fixture| fixture.role(ClusterRole, "reader", &rule("services")),
        |fixture| fixture.delete(Input::Rbac(ClusterRole), "reader"),
        |fixture| fixture.local.forget(Input::Rbac(ClusterRole), &ObjectKey::new("", "reader")),
        |fixture| fixture.local.inputs_mut().set_state(Input::Rbac(Role), InputState::Loading),
        |fixture| fixture.set_age(Input::Rbac(Role), WATCH_LIMIT),
        |fixture| fixture.local.set_chain(Chain::none(Reason::CrossCheck)),
        |fixture| fixture.local.has_pod_certificates.store(true, Ordering::Relaxed),
        |fixture| fixture.pod("a", None),
        |fixture| fixture.pod("a", on("n2")),
        |fixture| fixture.set_pods_age(WATCH_LIMIT),
        |fixture| fixture.local.pods_mut().is_current = false,
        |fixture| {
            fixture.local.load_pods(PodIndex::default(), fixture.now);
            fixture.pod("another", on("n1"));
        },
    ];
    for (number, change) in changes.into_iter().enumerate() {
        let fixture = Fixture::with_reader();
        fixture.pod("a", on("n1"));
        let version = || fixture.local.version_for(&kubelet(), fixture.now);
        let before = version().unwrap();
        fixture.pod("b", on("n2"));
        assert_eq!(version(), Some(before));
        change(&fixture);
        assert_ne!(version(), Some(before), "change {number}");
    }
}
