//! Keeps the EndpointSlice through which `preferred` pods reach the apiserver while no pod of weir is ready.
//!
//! Its endpoints are serving and terminating, but not ready. kube-proxy uses such endpoints only as a last resort.
//!
//! The slice is not part of the chart, because Helm would reset it.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use tracing::info;
use weir_upstream::Connection;

use super::client::{self, RequestError};
use super::install::{PORT, ServiceName, cluster_ip};
use super::items;

const APISERVER_SLICES: &str = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices\
                                ?labelSelector=kubernetes.io%2Fservice-name%3Dkubernetes";

#[derive(Debug, thiserror::Error)]
pub(super) enum FallbackError {
    #[error(transparent)]
    Request(#[from] RequestError),
    #[error("the Service of preferred pods has no cluster IP, or no port {PORT}")]
    Service,
    #[error("default/kubernetes has no ready {0} endpoint")]
    NoEndpoint(&'static str),
}

/// Applies the slice of the `preferred` Service if it is missing or differs. `exists` follows what is learned of the
/// slice, also if a later step fails.
pub(super) async fn reconcile(
    connection: &Connection,
    service: &ServiceName,
    exists: &mut bool,
) -> Result<(), FallbackError> {
    let name = format!("{}-apiserver", service.name);
    let path = format!("/apis/discovery.k8s.io/v1/namespaces/{}/endpointslices/{name}", service.namespace);
    let current = match client::get(connection, &path).await {
        Err(error) if error.is_not_found() => Value::Null,
        current => current?,
    };
    *exists = !current.is_null();
    let service = client::get(connection, &service.path()).await?;
    let apiservers = client::get(connection, APISERVER_SLICES).await?;
    let desired = slice(&name, &service, items(&apiservers["items"]))?;
    if !contains(&current, &desired) {
        client::apply(connection, &path, &desired).await?;
        *exists = true;
        info!(name, endpoints = items(&desired["endpoints"]).len(), "applied the fallback EndpointSlice");
    }
    Ok(())
}

/// The slice for `service`, from those of `default/kubernetes`. Without an endpoint the old slice is the best guess.
fn slice(name: &str, service: &Value, apiservers: &[Value]) -> Result<Value, FallbackError> {
    let address = cluster_ip(service).ok_or(FallbackError::Service)?;
    let family = if address.is_ipv4() { "IPv4" } else { "IPv6" };
    let service_port = items(&service["spec"]["ports"]).iter().find(|port| port["port"] == PORT);
    let port_name = service_port.ok_or(FallbackError::Service)?["name"].as_str().unwrap_or_default();
    let mut ready = BTreeSet::new();
    for slice in apiservers.iter().filter(|slice| slice["addressType"] == family) {
        let endpoints = items(&slice["endpoints"]).iter().filter(|one| one["conditions"]["ready"] != false);
        let port = slice["ports"][0]["port"].as_u64();
        ready.extend(endpoints.filter_map(|endpoint| port.zip(endpoint["addresses"][0].as_str())));
    }
    // The endpoints of a slice share their port.
    let &(port, _) = ready.first().ok_or(FallbackError::NoEndpoint(family))?;
    let conditions = json!({"ready": false, "serving": true, "terminating": true});
    let endpoints = ready.iter().filter(|(own, _)| *own == port);
    let endpoints = endpoints.map(|(_, address)| json!({"addresses": [address], "conditions": conditions}));
    let owner = &service["metadata"];
    Ok(json!({
        "apiVersion": "discovery.k8s.io/v1",
        "kind": "EndpointSlice",
        "metadata": {
            "name": name,
            "labels": {
                "kubernetes.io/service-name": owner["name"],
                "endpointslice.kubernetes.io/managed-by": "weir.dev",
            },
            "ownerReferences": [{"apiVersion": "v1", "kind": "Service", "name": owner["name"], "uid": owner["uid"]}],
        },
        "addressType": family,
        "ports": [{"name": port_name, "port": port, "protocol": "TCP"}],
        "endpoints": endpoints.collect::<Value>(),
    }))
}

/// Whether `current` has every field of `desired`. Others may add labels, and the apiserver adds metadata.
fn contains(current: &Value, desired: &Value) -> bool {
    match desired {
        Value::Object(fields) => fields.iter().all(|(key, value)| contains(&current[key], value)),
        _ => current == desired,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn service(address: &str) -> Value {
        let ports = json!([{"name": "other", "port": 1}, {"name": "https", "port": 443}]);
        json!({"metadata": {"name": "weir-preferred", "uid": "u"}, "spec": {"clusterIP": address, "ports": ports}})
    }

    fn apiservers() -> [Value; 2] {
        let endpoints = json!([
            {"addresses": ["192.0.2.2"], "conditions": {"ready": true}},
            {"addresses": ["192.0.2.3"], "conditions": {"ready": false}},
            {"addresses": ["192.0.2.1"]},
        ]);
        [
            json!({"addressType": "IPv4", "ports": [{"port": 6443}], "endpoints": endpoints}),
            json!({"addressType": "IPv6", "ports": [{"port": 443}], "endpoints": [{"addresses": ["2001:db8::1"]}]}),
        ]
    }

    #[test]
    fn the_slice_has_the_ready_apiservers_of_the_services_family_as_a_last_resort() {
        let conditions = json!({"ready": false, "serving": true, "terminating": true});
        let endpoint = |address| json!({"addresses": [address], "conditions": conditions});
        let four = slice("s", &service("10.0.0.3"), &apiservers()).unwrap();
        assert_eq!(four["endpoints"], json!([endpoint("192.0.2.1"), endpoint("192.0.2.2")]));
        assert_eq!(four["ports"], json!([{"name": "https", "port": 6443, "protocol": "TCP"}]));
        let six = slice("s", &service("fd00::3"), &apiservers()).unwrap();
        assert!(six["addressType"] == "IPv6" && six["endpoints"] == json!([endpoint("2001:db8::1")]));
        let none = slice("s", &service("fd00::3"), &apiservers()[..1]);
        assert!(matches!(none, Err(FallbackError::NoEndpoint("IPv6"))));
        assert!(matches!(slice("s", &service("None"), &apiservers()), Err(FallbackError::Service)));
    }

    #[test]
    fn a_slice_is_applied_again_only_if_one_of_its_own_fields_differs() {
        let desired = slice("s", &service("10.0.0.3"), &apiservers()).unwrap();
        let mut current = desired.clone();
        current["metadata"]["labels"]["team"] = "a".into();
        assert!(contains(&current, &desired));
        current["endpoints"][1]["conditions"]["ready"] = true.into();
        assert!(!contains(&current, &desired) && !contains(&Value::Null, &desired));
    }
}
