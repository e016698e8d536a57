//! Judges the fallback of the `preferred` Service: its EndpointSlice, and the handshakes with the addresses in it.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use serde_json::Value;
use weir_routing::items;
use weir_upstream::ConnectError;

use crate::cluster::objects::{some_of, text};
use crate::commands::doctor::report::{Check, causes};

const REPAIR: &str = "weir rewrites the slice while it runs; check that it is ready, and read its log";

/// The addresses to which kube-proxy sends connections while no endpoint is ready.
pub(super) fn fallback_addresses(slice: &Value) -> BTreeSet<SocketAddr> {
    addresses(slice, |is| is["ready"] == false && is["serving"] == true && is["terminating"] == true)
}

/// The ready addresses in the slices of `default/kubernetes`, in the IP family of weir's Service.
pub(super) fn apiserver_addresses(slices: &[Value], is_ipv4: bool) -> BTreeSet<SocketAddr> {
    let ready = slices.iter().flat_map(|slice| addresses(slice, |is| is["ready"] != false));
    ready.filter(|address| address.is_ipv4() == is_ipv4).collect()
}

fn addresses(slice: &Value, has_conditions: impl Fn(&Value) -> bool) -> BTreeSet<SocketAddr> {
    let https = items(&slice["ports"]).iter().find(|port| port["name"] == "https");
    let port = https.and_then(|port| u16::try_from(port["port"].as_u64()?).ok());
    let endpoints =
        items(&slice["endpoints"]).iter().filter(|endpoint| has_conditions(&endpoint["conditions"]));
    endpoints
        .filter_map(|endpoint| Some(SocketAddr::new(text(&endpoint["addresses"][0]).parse().ok()?, port?)))
        .collect()
}

/// Compares the slice, if it exists, with the apiserver's addresses.
pub(super) fn check_slice(name: &str, slice: Option<&Value>, apiservers: &BTreeSet<SocketAddr>) -> Check {
    let check = Check::new(format!("the EndpointSlice {name} holds the apiserver's endpoints"));
    let Some(slice) = slice else {
        return check
            .warn(format!("the EndpointSlice {name} does not exist"), "nothing falls back")
            .with_remedy(REPAIR);
    };
    if items(&slice["endpoints"]).iter().any(|endpoint| endpoint["conditions"]["ready"] != false) {
        let detail = "an endpoint is ready, so connections go to the apiserver while weir runs";
        return check
            .warn(format!("the EndpointSlice {name} takes clients from weir"), detail)
            .with_remedy(REPAIR);
    }
    let held = fallback_addresses(slice);
    if held == *apiservers && !held.is_empty() {
        return check.found(list(&held));
    }
    let detail = format!("it falls back to {}, and default/kubernetes has {}", list(&held), list(apiservers));
    check
        .warn(format!("the EndpointSlice {name} does not match the apiserver's endpoints"), detail)
        .with_remedy(REPAIR)
}

/// Outside the cluster, it is no fault that all addresses are out of reach.
pub(super) fn check_handshakes(
    results: &[(SocketAddr, Result<(), ConnectError>)],
    is_in_cluster: bool,
) -> Vec<Check> {
    let is_unreachable =
        |error: &ConnectError| matches!(error, ConnectError::Tcp { .. } | ConnectError::Timeout { .. });
    let reaches_none = results.iter().all(|(_, result)| result.as_ref().is_err_and(is_unreachable));
    if reaches_none && !is_in_cluster && !results.is_empty() {
        let check = Check::new("the fallback's certificates are not checked")
            .found("its addresses cannot be reached from here");
        return vec![check.with_remedy("run `weir doctor --in-cluster` in a pod of weir")];
    }
    let check = |(address, result): &(SocketAddr, Result<(), ConnectError>)| {
        let check = Check::new(format!("{address} answers for kubernetes.default.svc"));
        let Err(error) = result else { return check };
        let problem = format!("{address} does not answer for kubernetes.default.svc");
        check.warn(problem, causes(error)).with_remedy(match is_unreachable(error) {
            true => "check that this apiserver runs, and that pods can reach it",
            false => "give the apiserver a certificate for that name from the cluster's CA",
        })
    };
    results.iter().map(check).collect()
}

fn list(addresses: &BTreeSet<SocketAddr>) -> String {
    match addresses.is_empty() {
        true => "no address".to_owned(),
        false => some_of(&addresses.iter().map(ToString::to_string).collect::<Vec<_>>()),
    }
}

#[cfg(test)]
mod tests {
    use std::io;

    use serde_json::json;

    use super::*;
    use crate::commands::doctor::report::Outcome;

    fn slice(address: &str, conditions: &Value) -> Value {
        json!({
            "ports": [{"name": "https", "port": 6443}],
            "endpoints": [{"addresses": [address], "conditions": conditions}],
        })
    }

    #[test]
    fn the_slice_must_hold_exactly_the_ready_apiservers_as_terminating_endpoints() {
        let real = [
            slice("2001:db8::1", &json!({})),
            slice("192.0.2.1", &json!({})),
            slice("192.0.2.2", &json!({"ready": false})),
        ];
        let judge =
            |slice: Option<&Value>| check_slice("s", slice, &apiserver_addresses(&real, true)).to_string();
        let good = slice("192.0.2.1", &json!({"ready": false, "serving": true, "terminating": true}));
        assert_eq!(
            judge(Some(&good)),
            "√ the EndpointSlice s holds the apiserver's endpoints: 192.0.2.1:6443\n"
        );
        assert!(judge(None).contains("does not exist"));
        for (field, value, expected) in [
            (
                "/endpoints/0/addresses/0",
                json!("192.0.2.2"),
                "to 192.0.2.2:6443, and default/kubernetes has 192.0.2.1",
            ),
            ("/ports/0/port", json!(443), "to 192.0.2.1:443,"),
            ("/ports/0/name", json!("other"), "to no address"),
            ("/endpoints/0/conditions/serving", json!(false), "to no address"),
            ("/endpoints/0/conditions/terminating", json!(false), "to no address"),
            ("/endpoints/0/conditions/ready", Value::Null, "an endpoint is ready"),
        ] {
            let mut changed = good.clone();
            *changed.pointer_mut(field).unwrap() = value;
            let text = judge(Some(&changed));
            assert!(text.starts_with('‼') && text.contains(expected), "{text}");
        }
        assert_eq!(check_slice("s", Some(&json!({})), &BTreeSet::new()).result, Outcome::Warning);
    }

    #[test]
    fn only_a_network_that_hides_every_apiserver_from_outside_is_excused() {
        use Outcome::{Success, Warning};
        let timeout = || Err(ConnectError::Timeout { instance: String::new() });
        let wrong_name =
            || Err(ConnectError::Tls { instance: String::new(), source: io::Error::other("name") });
        let judge = |results: Vec<Result<(), ConnectError>>, is_in_cluster| -> Vec<Outcome> {
            let results: Vec<_> =
                results.into_iter().map(|one| ("192.0.2.1:1".parse().unwrap(), one)).collect();
            check_handshakes(&results, is_in_cluster).iter().map(|check| check.result).collect()
        };
        assert_eq!(judge(vec![timeout(), timeout()], false), [Success]);
        assert_eq!(judge(vec![timeout()], true), [Warning]);
        assert_eq!(judge(vec![Ok(()), timeout()], false), [Success, Warning]);
        assert_eq!(judge(vec![wrong_name()], false), [Warning]);
    }
}
