//! The mutation, rule by rule. [`apply`] checks for every case that a second call changes nothing.

use super::*;
use crate::install::tests::install;

const DIRECTORY: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
const ROUTED_PREFERRED: Outcome = Outcome::Routed(Mode::Preferred);

fn token() -> Value {
    json!({"serviceAccountToken": {"path": "token", "expirationSeconds": 3607}})
}

fn root_ca() -> Value {
    json!({"configMap": {"name": "kube-root-ca.crt", "items": [{"key": "ca.crt", "path": "ca.crt"}]}})
}

fn bundle(path: &str) -> Value {
    let field = json!({"apiVersion": "v1", "fieldPath": "metadata.annotations['weir.dev/ca-bundle']"});
    json!({"downwardAPI": {"items": [{"path": path, "fieldRef": field}]}})
}

fn container(name: &str) -> Value {
    json!({"name": name, "volumeMounts": [{"name": "kube-api-access-x", "mountPath": DIRECTORY}]})
}

/// A pod after ServiceAccount admission.
fn pod() -> Value {
    json!({"metadata": {"annotations": {"own": "1"}}, "spec": {
        "initContainers": [container("init")],
        "containers": [container("app")],
        "volumes": [{"name": "kube-api-access-x", "projected": {"sources": [token(), root_ca()]}}],
    }})
}

/// The pod with a field set. Each step of `path` is a key or an index, and the last may be `-` to append.
fn with(mut pod: Value, path: &str, value: Value) -> Value {
    let mut place = &mut pod;
    for step in path.split(' ') {
        place = match (step, step.parse::<usize>()) {
            ("-", _) => {
                let list = place.as_array_mut().unwrap();
                list.push(Value::Null);
                list.last_mut().unwrap()
            }
            (_, Ok(index)) => &mut place[index],
            _ => &mut place[step],
        };
    }
    *place = value;
    pod
}

fn labelled(pod: Value, value: &str) -> Value {
    with(pod, "metadata labels weir.dev/route", value.into())
}

/// The pod with a further container, which mounts `volume`.
fn mounting(pod: Value, path: &str, volume: Value) -> Value {
    let pod = with(pod, "spec volumes -", with(volume, "name", "own".into()));
    with(
        pod,
        "spec containers -",
        json!({"name": "side", "volumeMounts": [{"name": "own", "mountPath": path}]}),
    )
}

fn projected(sources: &[Value]) -> Value {
    json!({"projected": {"sources": sources}})
}

fn variables(pairs: &[(&str, &str)]) -> Value {
    pairs.iter().map(|(name, value)| json!({"name": name, "value": value})).collect()
}

fn context(install: &Install) -> Context<'_> {
    Context {
        install: Ok(install),
        has_fallback: true,
        namespace: "shop",
        namespace_mode: Some(Mode::Preferred),
        is_manifest: false,
    }
}

fn apply(mut pod: Value, context: &Context<'_>) -> (Outcome, Value) {
    let outcome = route(&mut pod, context);
    let mut again = pod.clone();
    assert_eq!(route(&mut again, context), outcome);
    assert_eq!(again, pod);
    (outcome, pod)
}

fn assert_left_alone(pod: &Value, context: &Context<'_>, reason: &str) {
    let (outcome, after) = apply(pod.clone(), context);
    let Outcome::LeftAlone(given) = outcome else { panic!("{outcome:?} instead of {reason}: {pod}") };
    assert!(given.contains(reason), "{given} instead of {reason}");
    assert_eq!(after, with(pod.clone(), "metadata annotations weir.dev/not-routed", given.into()));
}

#[test]
fn a_routed_pod_gets_the_name_the_aliases_and_both_cas() {
    let env = variables(&[("KUBERNETES_SERVICE_HOST", API_NAME), ("KUBERNETES_SERVICE_PORT", "443")]);
    let alias = |ip| json!({"ip": ip, "hostnames": [API_NAME, "kubernetes.default.svc.cluster.local"]});
    let own_alias = json!({"ip": "192.0.2.1", "hostnames": ["kubernetes.default.svcs"]});
    let annotations =
        json!({"own": "1", "weir.dev/ca-bundle": "cluster\nweir\n", "weir.dev/routed": "preferred"});
    let expected = json!({"metadata": {"annotations": annotations}, "spec": {
        "initContainers": [with(container("init"), "env", env.clone())],
        "containers": [with(container("app"), "env", env)],
        "volumes": [{"name": "kube-api-access-x", "projected": {"sources": [token(), bundle("ca.crt")]}}],
        "hostAliases": [alias("10.0.0.3"), alias("10.0.0.1"), own_alias],
    }});
    let install = install();
    let before = with(pod(), "spec hostAliases", json!([own_alias]));
    assert_eq!(apply(before, &context(&install)), (ROUTED_PREFERRED, expected));
    let (outcome, required) = apply(labelled(pod(), "required"), &context(&install));
    assert_eq!(outcome, Outcome::Routed(Mode::Required));
    assert_eq!(required["spec"]["hostAliases"], json!([alias("10.0.0.2")]));
}

#[test]
fn without_a_label_or_with_off_nothing_changes() {
    let install = install();
    let unlabelled = Context { namespace_mode: None, ..context(&install) };
    assert_eq!(apply(pod(), &unlabelled), (Outcome::Unlabelled, pod()));
    assert_eq!(apply(labelled(pod(), "off"), &context(&install)), (Outcome::Off, labelled(pod(), "off")));
    assert_eq!(apply(labelled(pod(), "preferred"), &unlabelled).0, ROUTED_PREFERRED);
}

#[test]
fn a_pod_that_would_break_is_left_alone() {
    let set = |path, value| with(pod(), path, value);
    let proxy = json!({"name": "https_proxy", "value": "http://proxy"});
    let hidden = json!({"name": "NO_PROXY", "valueFrom": {"configMapKeyRef": {"name": "c", "key": "k"}}});
    let from_root = json!({"name": "CA", "valueFrom": {"configMapKeyRef": {"name": "kube-root-ca.crt"}}});
    let hiding = json!({"name": "side", "env": [proxy], "envFrom": [{"secretRef": {"name": "s"}}]});
    let windows = json!({"key": "kubernetes.io/os", "operator": "In", "values": ["windows"]});
    let affinity =
        "spec affinity nodeAffinity requiredDuringSchedulingIgnoredDuringExecution nodeSelectorTerms";
    let secret = json!({"secret": {"name": "s", "secretName": "s"}});
    let trust_bundle = json!({"clusterTrustBundle": {"path": "ca.crt"}});
    let cases = [
        (labelled(pod(), "Preferred"), "none of"),
        (set("metadata annotations kubernetes.io/config.mirror", "hash".into()), "static pod"),
        (set("spec hostNetwork", true.into()), "hostNetwork"),
        (
            set("spec initContainers 0 env", variables(&[(HOST_VARIABLE, API_NAME)])),
            "init sets KUBERNETES_SERVICE_HOST",
        ),
        (
            set("spec containers 0 env", variables(&[(PORT_VARIABLE, "6443")])),
            "app sets KUBERNETES_SERVICE_PORT",
        ),
        (set("spec hostAliases", json!([{"ip": "192.0.2.1", "hostnames": ["a", API_NAME]}])), "own alias"),
        (
            set("spec hostAliases", json!([{"ip": "192.0.2.1", "hostnames": ["kubernetes.default.svc.a"]}])),
            "own alias",
        ),
        (set("spec containers 0 env", json!([proxy, hidden])), "NO_PROXY"),
        (set("spec containers -", hiding), "NO_PROXY"),
        (mounting(pod(), DIRECTORY, secret.clone()), "cannot replace"),
        (
            mounting(pod(), "/run/secrets/kubernetes.io/serviceaccount/ca.crt", secret.clone()),
            "cannot replace",
        ),
        (mounting(pod(), &format!("{DIRECTORY}/"), projected(&[token()])), "cannot replace"),
        (mounting(pod(), "/own", projected(&[token(), secret])), "cannot replace"),
        (mounting(pod(), "/own", projected(&[token(), trust_bundle.clone()])), "cannot replace"),
        (set("spec volumes 0 projected sources 1", trust_bundle), "has a ClusterTrustBundle"),
        (mounting(pod(), "/own", root_ca()), "apart from a token"),
        (mounting(pod(), "/own", projected(&[root_ca()])), "apart from a token"),
        (set("spec containers 0 env", json!([from_root])), "from a variable"),
        (set("spec os name", "windows".into()), "Windows"),
        (set("spec nodeSelector kubernetes.io/os", "windows".into()), "Windows"),
        (set(affinity, json!([{"matchExpressions": [windows]}])), "Windows"),
        (set("spec", json!({"containers": [{"name": "app"}]})), NO_TOKEN),
        (set("metadata annotations big", "x".repeat(MAX_ANNOTATION_BYTES - 35).into()), ""),
    ];
    let install = install();
    let usual = context(&install);
    for (pod, reason) in cases {
        match reason {
            "" => assert_eq!(apply(pod.clone(), &usual).1, pod, "no room for any annotation"),
            _ => assert_left_alone(&pod, &usual, reason),
        }
    }
    assert_left_alone(&labelled(pod(), "required"), &Context { namespace: "weir", ..usual }, "own namespace");
    assert_left_alone(&pod(), &Context { namespace: "kube-system", ..usual }, "kube-system");
    assert_left_alone(&pod(), &Context { install: Err("no name"), ..usual }, "no name");
    assert_left_alone(&pod(), &Context { has_fallback: false, ..usual }, "fallback");
}

#[test]
fn its_own_label_routes_a_system_pod_and_required_needs_no_fallback() {
    let install = install();
    let context = Context { namespace: "kube-system", has_fallback: false, ..context(&install) };
    let pod = labelled(with(pod(), "spec hostNetwork", true.into()), "required");
    assert_eq!(apply(pod, &context).0, Outcome::Routed(Mode::Required));
}

#[test]
fn a_token_volume_of_the_pod_gets_the_bundle_unless_it_is_for_another_server() {
    let renamed = json!({"configMap": {"name": "kube-root-ca.crt", "items": [{"key": "ca.crt", "path": "p", "mode": 256}]}});
    let vault = [
        json!({"serviceAccountToken": {"path": "t", "audience": "vault"}}),
        json!({"secret": {"name": "s"}}),
    ];
    let install = install();
    for (sources, expected) in [
        ([token(), renamed], [token(), with(bundle("p"), "downwardAPI items 0 mode", 256.into())]),
        ([json!({"configMap": {"name": "kube-root-ca.crt"}}), token()], [bundle("ca.crt"), token()]),
        (vault.clone(), vault),
    ] {
        let (outcome, after) = apply(mounting(pod(), "/own", projected(&sources)), &context(&install));
        assert_eq!(outcome, ROUTED_PREFERRED);
        assert_eq!(after["spec"]["volumes"][1]["projected"]["sources"], json!(expected));
    }
}

#[test]
fn the_name_is_exempt_from_a_proxy() {
    let proxy = ("HTTPS_PROXY", "http://proxy");
    let extended = "10.0.0.0/8,kubernetes.default.svc";
    let install = install();
    for (before, after) in [
        (vec![proxy, ("NO_PROXY", "10.0.0.0/8")], vec![proxy, ("NO_PROXY", extended)]),
        (
            vec![proxy, ("NO_PROXY", ""), ("no_proxy", "10.0.0.0/8,")],
            vec![proxy, ("NO_PROXY", ""), ("no_proxy", extended)],
        ),
        (vec![proxy, ("NO_PROXY", "")], vec![("NO_PROXY", API_NAME), ("no_proxy", API_NAME), proxy]),
        (vec![proxy, ("NO_PROXY", "*")], vec![proxy, ("NO_PROXY", "*")]),
        (vec![("HTTPS_PROXY", ""), ("NO_PROXY", "a")], vec![("HTTPS_PROXY", ""), ("NO_PROXY", "a")]),
    ] {
        let (_, routed) = apply(with(pod(), "spec containers 0 env", variables(&before)), &context(&install));
        assert_eq!(items(&routed["spec"]["containers"][0]["env"])[2..], *items(&variables(&after)));
    }
}

#[test]
fn an_earlier_change_is_replaced_or_taken_back() {
    let mut old = Install { preferred: [10, 9, 9, 9].into(), ca_bundle: "old\n".into(), ..install() };
    old.settings.cluster_domain = "old.example".into();
    let (_, stale) = apply(pod(), &context(&old));
    let install = install();
    let context = context(&install);
    let fresh = apply(pod(), &context);
    assert_eq!(apply(stale.clone(), &context), fresh, "a restored pod");
    let copy = with(stale.clone(), "metadata annotations", json!({"own": "1"}));
    assert_eq!(apply(copy, &context), fresh, "a copy without the annotations");
    assert_eq!(apply(labelled(stale.clone(), "off"), &context).1, labelled(pod(), "off"));
    let add_sidecar = |pod| with(pod, "spec containers -", container("side"));
    assert_eq!(apply(add_sidecar(stale.clone()), &context), apply(add_sidecar(pod()), &context));
    let add_breaking = |pod| mounting(pod, "/own", root_ca());
    assert_eq!(apply(add_breaking(stale), &context), apply(add_breaking(pod()), &context));
    let (_, refused) = apply(pod(), &Context { install: Err("starting"), ..context });
    assert_eq!(apply(refused, &context), fresh);
}

#[test]
fn a_manifest_gets_the_volume_that_admission_will_mount() {
    let install = install();
    let webhook = context(&install);
    let manifest = Context { is_manifest: true, ..webhook };
    let template = json!({"spec": {"containers": [{"name": "app"}]}});
    let (outcome, routed) = apply(template.clone(), &manifest);
    assert_eq!(outcome, ROUTED_PREFERRED);
    let volume = &routed["spec"]["volumes"][0];
    assert_eq!(volume["name"], "kube-api-access-weir");
    assert_eq!(items(&volume["projected"]["sources"])[..2], [token(), bundle("ca.crt")]);
    let mount = json!([{"name": "kube-api-access-weir", "mountPath": DIRECTORY}]);
    let admitted = with(routed.clone(), "spec containers 0 volumeMounts", mount);
    assert_eq!(apply(admitted.clone(), &webhook), (ROUTED_PREFERRED, admitted));
    assert_eq!(apply(labelled(routed, "off"), &manifest).1["spec"], template["spec"]);
    assert_left_alone(
        &with(template.clone(), "spec automountServiceAccountToken", false.into()),
        &manifest,
        NO_TOKEN,
    );
    let own = json!([{"name": "kube-api-access-own", "secret": {}}]);
    assert_left_alone(&with(template, "spec volumes", own), &manifest, "cannot replace");
}

/// The JSON pointers of all values within `value`.
fn pointers(value: &Value, own: &str) -> Vec<String> {
    let fields = value.as_object().into_iter().flatten().map(|(key, value)| (key.replace('/', "~1"), value));
    let elements = items(value).iter().enumerate().map(|(index, value)| (index.to_string(), value));
    let within = fields.chain(elements).flat_map(|(step, value)| pointers(value, &format!("{own}/{step}")));
    within.chain([own.to_owned()]).collect()
}

#[test]
fn no_value_of_the_wrong_type_causes_a_panic() {
    let install = install();
    let proxied = variables(&[("HTTPS_PROXY", "p"), ("NO_PROXY", "a")]);
    let (_, routed) =
        apply(labelled(with(pod(), "spec containers 0 env", proxied), "required"), &context(&install));
    let mut not_understood = 0;
    for pointer in pointers(&routed, "") {
        for wrong in [json!(null), json!(1), json!("a"), json!([]), json!([1]), json!({})] {
            let mut before = routed.clone();
            *before.pointer_mut(&pointer).unwrap() = wrong;
            for is_manifest in [false, true] {
                let mut after = before.clone();
                if route(&mut after, &Context { is_manifest, ..context(&install) }) == Outcome::NotUnderstood
                {
                    assert_eq!(after, before);
                    not_understood += 1;
                }
            }
        }
    }
    assert!(not_understood > 0);
}

#[test]
fn a_pod_that_can_write_to_cni_directories_needs_its_own_label() {
    let install = install();
    let context = context(&install);
    let host = |path: &str| mounting(pod(), "/host", json!({"hostPath": {"path": path}}));
    let set = |path, field: &str, value| {
        with(host(path), &format!("spec containers 1 volumeMounts 0 {field}"), value)
    };
    let paths = "/ /etc //opt/./ /var/lib /etc/cni/net.d/a.conf /etc/kubernetes /var/run/multus /data/k3s/etc/cni \
        /home/kubernetes/bin /var/lib/rancher/k3s/data/current/bin/ /var/snap/microk8s/71/args /run/istio-cni";
    let init = json!({"name": "own", "mountPath": "/host"});
    for plugin in paths.split(' ').map(host).chain([
        set("/data", "subPath", json!("net.d")),
        set("/etc", "subPathExpr", json!("$(DIRECTORY)")),
        set("/data", "mountPath", json!("/host/opt/cni/bin")),
        with(set("/opt/cni", "readOnly", json!(true)), "spec initContainers 0 volumeMounts -", init),
    ]) {
        assert_left_alone(&plugin, &context, "CNI");
        assert_eq!(apply(labelled(plugin, "preferred"), &context).0, ROUTED_PREFERRED);
    }
    let paths = "/var/log /var/log/calico/cni /var/lib/docker/containers /var/lib/vector /run/promtail \
        /etc/machine-id /opt/picnic /var/lib/rancher/rke2/agent/logs /var/snap/microk8s/common/var/log";
    for other in paths.split(' ').map(host).chain([
        set("/", "readOnly", json!(true)),
        set("/var", "subPath", json!("log")),
        mounting(pod(), "/etc/cni/net.d", json!({"emptyDir": {}})),
    ]) {
        assert_eq!(apply(other.clone(), &context).0, ROUTED_PREFERRED, "{other}");
    }
}
