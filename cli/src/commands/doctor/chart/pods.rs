//! Judges the pods of one of the chart's workloads, and quotes why some are not ready.

use std::collections::BTreeMap;

use serde_json::Value;
use weir_routing::items;

use super::Workload;
use crate::cluster::objects::{self, labels, selects, some_of, text};
use crate::commands::doctor::report::Check;

/// The reasons for which a container waits in any start.
const STARTING: [&str; 2] = ["ContainerCreating", "PodInitializing"];

/// Fails if no pod is ready, or if one cannot start, as in a rollout that the old pods outlast. A pod that only stays
/// Pending beside the wanted ones is a warning. `warnings` are Events.
pub(super) fn check(workload: &Workload, pods: &[Value], warnings: &[Value]) -> Check {
    let check = Check::new(format!("the pods of {workload} are ready"));
    let object = &workload.object;
    let wanted = object["spec"]["replicas"].as_u64().unwrap_or(1);
    if wanted == 0 {
        return check.warn(format!("{workload} has no pods"), "it is scaled to 0").with_remedy("scale it up");
    }
    let own = pods
        .iter()
        .filter(|pod| objects::is_active(pod) && selects(&object["spec"]["selector"], labels(pod)));
    let (ready, unready): (Vec<_>, Vec<_>) = own.partition(|pod| objects::is_ready(pod));
    let count = format!("{} of {wanted}", ready.len());
    let stuck = unready.iter().copied().find(|pod| failure(pod).is_some());
    let rollout = rollout_failure(object);
    let is_stuck = stuck.is_some() || rollout.is_some();
    let has_all = ready.len() as u64 >= wanted;
    let pending = unready.iter().copied().find(|pod| stays_pending(pod, warnings));
    if has_all && !is_stuck && pending.is_none() {
        return check.found(count);
    }
    let mut reasons = reasons(&unready, warnings);
    reasons.extend(rollout);
    if reasons.is_empty() {
        reasons
            .push(last_warning(object, warnings).unwrap_or_else(|| "pods have not been created".to_owned()));
    }
    let detail = reasons.join("; ");
    let check = if ready.is_empty() {
        check.fail(format!("{workload} has no ready pod"), detail)
    } else if has_all && stuck.is_none() && pending.is_some() {
        check.warn(format!("an update of {workload} waits for a pod that stays Pending"), detail)
    } else if is_stuck {
        check.fail(format!("{workload} has pods that cannot start"), detail)
    } else {
        check.warn(format!("only {count} pods of {workload} are ready"), detail)
    };
    check.with_remedy(remedy(workload, stuck.or(pending).or(unready.first().copied())))
}

/// Whether the scheduler or the kubelet has given a reason. Every pod is Pending for a moment.
fn stays_pending(pod: &Value, warnings: &[Value]) -> bool {
    condition(pod, "PodScheduled", "False").is_some()
        || (pod["status"]["phase"] == "Pending" && last_warning(pod, warnings).is_some())
}

/// Each reason once, after the pods that have it.
fn reasons(unready: &[&Value], warnings: &[Value]) -> Vec<String> {
    let mut pods: BTreeMap<String, Vec<&str>> = BTreeMap::new();
    for pod in unready {
        let reason = failure(pod)
            .or_else(|| condition(pod, "PodScheduled", "False"))
            .or_else(|| last_warning(pod, warnings))
            .unwrap_or_else(|| "not ready yet".to_owned());
        pods.entry(reason).or_default().push(objects::name(pod));
    }
    pods.iter().map(|(reason, names)| format!("{}: {reason}", some_of(names))).collect()
}

/// The reason why a container of the pod cannot start, or has ended.
fn failure(pod: &Value) -> Option<String> {
    containers(pod).find_map(container_failure)
}

fn container_failure(container: &Value) -> Option<String> {
    let state = &container["state"];
    if let Some(ended) = state.get("terminated").filter(|ended| ended["exitCode"] != 0) {
        return Some(exit(ended));
    }
    let waiting = state.get("waiting").filter(|waiting| !STARTING.contains(&text(&waiting["reason"])))?;
    Some(match container["lastState"].get("terminated") {
        Some(ended) if waiting["reason"] == "CrashLoopBackOff" => {
            format!("CrashLoopBackOff after {}", exit(ended))
        }
        _ => quote(waiting),
    })
}

fn rollout_failure(workload: &Value) -> Option<String> {
    condition(workload, "ReplicaFailure", "True").or_else(|| condition(workload, "Progressing", "False"))
}

fn remedy(workload: &Workload, pod: Option<&Value>) -> String {
    let kubectl = format!("kubectl --namespace {}", objects::namespace(&workload.object));
    let Some(pod) = pod else {
        return format!(
            "{kubectl} describe {} {}",
            workload.kind.to_lowercase(),
            objects::name(&workload.object)
        );
    };
    let name = objects::name(pod);
    // If no container has failed, the last one matters: weir's own, which starts after that of its audit events.
    let failed = containers(pod).find(|container| container_failure(container).is_some());
    let Some(container) = failed.or_else(|| containers(pod).last()) else {
        return format!("{kubectl} describe pod {name}");
    };
    let waiting = &container["state"]["waiting"];
    if text(&waiting["reason"]).contains("Image") {
        "set image.repository and image.tag to an image that the nodes can pull, and image.pullSecrets for a login"
            .to_owned()
    } else if waiting.is_null() || container["restartCount"] != 0 {
        format!("{kubectl} logs {name} --container {}", text(&container["name"]))
    } else {
        format!("{kubectl} describe pod {name}")
    }
}

fn containers(pod: &Value) -> impl Iterator<Item = &Value> {
    items(&pod["status"]["initContainerStatuses"]).iter().chain(items(&pod["status"]["containerStatuses"]))
}

fn condition(object: &Value, kind: &str, status: &str) -> Option<String> {
    items(&object["status"]["conditions"])
        .iter()
        .find(|is| is["type"] == kind && is["status"] == status)
        .map(quote)
}

fn last_warning(object: &Value, warnings: &[Value]) -> Option<String> {
    let own = warnings.iter().filter(|event| event["involvedObject"]["uid"] == object["metadata"]["uid"]);
    own.max_by_key(|&event| text(&event["lastTimestamp"]).max(text(&event["eventTime"]))).map(quote)
}

fn exit(terminated: &Value) -> String {
    format!("{} with exit code {}", quote(terminated), terminated["exitCode"])
}

/// The reason and message of a container's state, a condition or an Event.
fn quote(status: &Value) -> String {
    match text(&status["message"]) {
        "" => text(&status["reason"]).to_owned(),
        message => format!("{} ({message})", text(&status["reason"])),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn judge(statuses: &[&Value], conditions: &Value) -> String {
        let object = json!({
            "metadata": {"name": "weir", "namespace": "gate", "uid": "own"},
            "spec": {"replicas": 2},
            "status": {"conditions": conditions},
        });
        let pod = |(index, status)| json!({"metadata": {"name": format!("p{index}"), "uid": index}, "status": status});
        let pods: Vec<_> = statuses.iter().enumerate().map(pod).collect();
        let warnings = [("FailedMount", "2"), ("FailedScheduling", "1")].map(
            |(reason, time)| json!({"involvedObject": {"uid": 1}, "reason": reason, "lastTimestamp": time}),
        );
        check(&Workload { kind: "Deployment", object }, &pods, &warnings).to_string()
    }

    #[test]
    fn a_workload_fails_without_a_ready_pod_or_with_a_stuck_one_and_quotes_the_reason() {
        let waiting = |reason: &str, last: Value| {
            let restarts = u8::from(!last.is_null());
            let state = json!({"waiting": {"reason": reason, "message": "why"}});
            json!({"containerStatuses": [{"name": "weir", "state": state, "lastState": last, "restartCount": restarts}]})
        };
        let ready = &json!({"conditions": [{"type": "Ready", "status": "True"}]});
        let pulling = &waiting("ImagePullBackOff", Value::Null);
        let creating = &waiting("ContainerCreating", Value::Null);
        let killed = json!({"terminated": {"reason": "OOMKilled", "exitCode": 137}});
        let crashing = &waiting("CrashLoopBackOff", killed);
        let running = json!({"running": {}});
        let ended = json!({"terminated": {"reason": "Error", "exitCode": 1}});
        let beside = |status: &Value, state: &Value| {
            let audit = json!({"name": "audit", "state": state, "restartCount": 0});
            json!({"initContainerStatuses": [audit], "containerStatuses": status["containerStatuses"]})
        };
        let pending =
            &json!({"conditions": [{"type": "PodScheduled", "status": "False", "reason": "Unschedulable"}]});
        for (pods, start, part) in [
            (vec![ready, ready, creating], "√", "are ready: 2 of 2\n"),
            (
                vec![pulling, pulling],
                "×",
                "no ready pod\n    p0, p1: ImagePullBackOff (why)\n    remedy: set image.",
            ),
            (vec![ready, ready, pulling], "×", "cannot start\n    p2: ImagePullBackOff"),
            (
                vec![ready, crashing],
                "×",
                "after OOMKilled with exit code 137\n    remedy: kubectl --namespace gate logs p1 --container weir",
            ),
            (vec![&beside(creating, &running)], "×", "remedy: kubectl --namespace gate describe pod p0"),
            (vec![&beside(creating, &ended)], "×", "gate logs p0 --container audit"),
            (
                vec![ready, creating],
                "‼ only 1 of 2",
                "p1: FailedMount\n    remedy: kubectl --namespace gate describe pod p1",
            ),
            (
                vec![ready, ready, pending],
                "‼",
                "stays Pending\n    p2: Unschedulable\n    remedy: kubectl --namespace gate describe pod p2",
            ),
            (vec![ready, &json!({"phase": "Pending"}), ready], "‼", "stays Pending\n    p1: FailedMount"),
            (vec![pending], "×", "p0: Unschedulable"),
            (vec![], "×", "pods have not been created"),
        ] {
            let text = judge(&pods, &Value::Null);
            assert!(text.starts_with(start) && text.contains(part), "{text}");
        }
        let quota = json!([{"type": "ReplicaFailure", "status": "True", "reason": "FailedCreate", "message": "quota"}]);
        assert!(judge(&[ready, ready], &quota).contains("cannot start\n    FailedCreate (quota)"));
    }
}
