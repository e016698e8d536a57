//! The columns and cells of each resource that has a Table: those in the catalog whose Tables weir mirrors.

use crate::catalog::ResourceInfo;
use crate::clock::wall_time;
use crate::json::Node;

const NONE: &str = "<none>";

/// Prints the objects of one resource.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Printer {
    Claims,
    ConfigMaps,
    Deployments,
    Namespaces,
    Nodes,
    Pods,
    Services,
}

pub(super) struct Column {
    pub(super) name: &'static str,
    pub(super) cell: fn(&Node) -> String,
}

const NAME: Column = column("Name", |item| text(item, &["metadata", "name"]));
const PHASE: Column = column("Status", |item| text(item, &["status", "phase"]));
const AGE: Column = column("Age", age);

const CLAIMS: &[Column] = &[
    NAME,
    PHASE,
    column("Volume", |claim| text(claim, &["spec", "volumeName"])),
    column("Capacity", |claim| text(claim, &["status", "capacity", "storage"])),
    column("Access Modes", |claim| each(claim, &["status", "accessModes"], &[])),
    column("StorageClass", |claim| text(claim, &["spec", "storageClassName"])),
    column("VolumeAttributesClass", |claim| text(claim, &["spec", "volumeAttributesClassName"])),
    AGE,
    column("VolumeMode", |claim| text(claim, &["spec", "volumeMode"])),
];

const CONFIG_MAPS: &[Column] = &[
    NAME,
    column("Data", |map| (pairs(map, &["data"]).len() + pairs(map, &["binaryData"]).len()).to_string()),
    AGE,
];

const DEPLOYMENTS: &[Column] = &[
    NAME,
    column("Ready", |deployment| {
        let ready = number(deployment, &["status", "readyReplicas"]);
        format!("{ready}/{}", number(deployment, &["spec", "replicas"]))
    }),
    column("Up-to-date", |deployment| number(deployment, &["status", "updatedReplicas"]).to_string()),
    column("Available", |deployment| number(deployment, &["status", "availableReplicas"]).to_string()),
    AGE,
    column("Containers", |deployment| each(deployment, TEMPLATE_CONTAINERS, &["name"])),
    column("Images", |deployment| each(deployment, TEMPLATE_CONTAINERS, &["image"])),
    column("Selector", |deployment| labels(deployment, &["spec", "selector", "matchLabels"])),
];
const TEMPLATE_CONTAINERS: &[&str] = &["spec", "template", "spec", "containers"];

const NAMESPACES: &[Column] = &[NAME, PHASE, AGE];

const NODES: &[Column] = &[
    NAME,
    column("Status", node_status),
    column("Roles", node_roles),
    AGE,
    column("Version", |node| text(node, &["status", "nodeInfo", "kubeletVersion"])),
    column("Internal-IP", |node| node_address(node, "InternalIP")),
    column("External-IP", |node| node_address(node, "ExternalIP")),
    column("OS-Image", |node| text(node, &["status", "nodeInfo", "osImage"])),
    column("Kernel-Version", |node| text(node, &["status", "nodeInfo", "kernelVersion"])),
    column("Container-Runtime", |node| text(node, &["status", "nodeInfo", "containerRuntimeVersion"])),
];

const PODS: &[Column] = &[
    NAME,
    column("Ready", ready_containers),
    PHASE,
    column("Restarts", restarts),
    AGE,
    column("IP", |pod| text(pod, &["status", "podIP"])),
    column("Node", |pod| text(pod, &["spec", "nodeName"])),
    column("Nominated Node", |pod| text(pod, &["status", "nominatedNodeName"])),
    column("Readiness Gates", |_| NONE.to_owned()),
];

const SERVICES: &[Column] = &[
    NAME,
    column("Type", |service| text(service, &["spec", "type"])),
    column("Cluster-IP", |service| text(service, &["spec", "clusterIP"])),
    column("External-IP", |service| each(service, &["spec", "externalIPs"], &[])),
    column("Port(s)", |service| {
        join(elements(service, &["spec", "ports"]).iter().map(|port| number(port, &["port"]).to_string()))
    }),
    AGE,
    column("Selector", |service| labels(service, &["spec", "selector"])),
];

impl Printer {
    /// `None` if the resource has no Table.
    pub(crate) fn of(info: &ResourceInfo) -> Option<Self> {
        match (&*info.gvr.group, &*info.gvr.resource) {
            ("", "configmaps") => Some(Self::ConfigMaps),
            ("", "namespaces") => Some(Self::Namespaces),
            ("", "nodes") => Some(Self::Nodes),
            ("", "persistentvolumeclaims") => Some(Self::Claims),
            ("", "pods") => Some(Self::Pods),
            ("", "services") => Some(Self::Services),
            ("apps", "deployments") => Some(Self::Deployments),
            _ => None,
        }
    }

    pub(super) fn columns(self) -> &'static [Column] {
        match self {
            Self::Claims => CLAIMS,
            Self::ConfigMaps => CONFIG_MAPS,
            Self::Deployments => DEPLOYMENTS,
            Self::Namespaces => NAMESPACES,
            Self::Nodes => NODES,
            Self::Pods => PODS,
            Self::Services => SERVICES,
        }
    }

    /// The number of columns that `kubectl get` shows without `-o wide`.
    pub(super) fn narrow_columns(self) -> usize {
        match self {
            Self::ConfigMaps | Self::Namespaces => 3,
            Self::Deployments | Self::Nodes | Self::Pods => 5,
            Self::Services => 6,
            Self::Claims => 8,
        }
    }
}

const fn column(name: &'static str, cell: fn(&Node) -> String) -> Column {
    Column { name, cell }
}

fn age(item: &Node) -> String {
    let created = item.text_at(&["metadata", "creationTimestamp"]);
    let age = created.and_then(|created| weir_core::age(created, wall_time()));
    age.unwrap_or_else(|| "<unknown>".to_owned())
}

fn ready_containers(pod: &Node) -> String {
    let statuses = elements(pod, &["status", "containerStatuses"]);
    let ready = statuses.iter().filter(|status| status.get("ready") == Some(&Node::Bool(true))).count();
    format!("{ready}/{}", elements(pod, &["spec", "containers"]).len())
}

fn restarts(pod: &Node) -> String {
    let statuses = elements(pod, &["status", "containerStatuses"]);
    statuses.iter().map(|status| number(status, &["restartCount"])).fold(0, u64::saturating_add).to_string()
}

fn node_status(node: &Node) -> String {
    let ready = of_type(elements(node, &["status", "conditions"]), "Ready");
    let status = match ready.and_then(|condition| condition.text_at(&["status"])) {
        Some("True") => "Ready",
        Some(_) => "NotReady",
        None => "Unknown",
    };
    status.to_owned()
}

fn node_roles(node: &Node) -> String {
    let labels = pairs(node, &["metadata", "labels"]).iter();
    join(labels.filter_map(|(key, _)| key.strip_prefix("node-role.kubernetes.io/")).map(str::to_owned))
}

fn node_address(node: &Node, kind: &str) -> String {
    let address = of_type(elements(node, &["status", "addresses"]), kind);
    address.map_or_else(|| NONE.to_owned(), |address| text(address, &["address"]))
}

fn of_type<'a>(elements: &'a [Node], kind: &str) -> Option<&'a Node> {
    elements.iter().find(|element| element.text_at(&["type"]) == Some(kind))
}

fn text(item: &Node, path: &[&str]) -> String {
    item.text_at(path).unwrap_or(NONE).to_owned()
}

fn number(item: &Node, path: &[&str]) -> u64 {
    match item.at(path) {
        Some(Node::Number(number)) => number.as_u64().unwrap_or_default(),
        _ => 0,
    }
}

fn elements<'a>(item: &'a Node, path: &[&str]) -> &'a [Node] {
    item.at(path).map_or_default(Node::elements)
}

fn pairs<'a>(item: &'a Node, path: &[&str]) -> &'a [(String, Node)] {
    item.at(path).map_or_default(Node::pairs)
}

/// The text at `field` in each element of the array at `path`.
fn each(item: &Node, path: &[&str], field: &[&str]) -> String {
    join(elements(item, path).iter().map(|element| text(element, field)))
}

fn labels(item: &Node, path: &[&str]) -> String {
    join(pairs(item, path).iter().map(|(key, value)| format!("{key}={}", text(value, &[]))))
}

fn join(parts: impl Iterator<Item = String>) -> String {
    parts.reduce(|joined, part| format!("{joined},{part}")).unwrap_or_else(|| NONE.to_owned())
}

#[cfg(test)]
mod tests {
    use weir_core::table::{EmptyTable, mirror_of};

    use super::*;
    use crate::catalog::Catalog;
    use crate::http::table::table;

    #[test]
    fn every_table_that_weir_mirrors_has_the_columns_that_it_knows() {
        for (_, info) in Catalog::built_in().all() {
            let Some(mirror) = mirror_of(&info.gvr) else { continue };
            let printer = Printer::of(info).unwrap_or_else(|| panic!("{info} has no Table"));
            let empty = table(printer, Node::object(), Vec::new(), false).to_text();
            assert!(
                serde_json::from_str::<EmptyTable>(&empty).unwrap().has_known_columns(&mirror),
                "{empty}"
            );
        }
    }
}
