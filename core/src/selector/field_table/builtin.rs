//! The selectable fields of built-in resources, other than name and namespace. Unlisted resources have none.
//!
//! The paths refer to the serialized object, not to kube-apiserver's internal types, so a path can differ
//! from its label: `status.successful` is read from `status.succeeded`.

use super::FieldValue;

/// The selectable fields of one built-in resource. They are the same in all served versions.
pub(crate) struct BuiltIn {
    pub(crate) group: &'static str,
    pub(crate) resource: &'static str,
    pub(crate) has_namespace: bool,
    pub(crate) fields: &'static [BuiltInField],
}

/// A field label and the JSON path of its value. The path is `None` if kube-apiserver never sets the field.
pub(crate) struct BuiltInField {
    pub(crate) label: &'static str,
    pub(crate) path: Option<&'static [&'static str]>,
    /// The path as protobuf field numbers.
    pub(crate) numbers: &'static [u32],
    pub(crate) value: FieldValue,
}

/// Looks up a resource. Returns `None` if it supports only name and namespace.
pub(crate) fn find(group: &str, resource: &str) -> Option<&'static BuiltIn> {
    BUILT_IN.iter().find(|entry| entry.group == group && entry.resource == resource)
}

/// The only field without a single path: an Event that has no `source` is selected by its `reportingComponent`.
pub(super) const FALLBACK: (&str, &str) = ("source", "reportingComponent");

const fn text(label: &'static str, path: &'static [&'static str], numbers: &'static [u32]) -> BuiltInField {
    BuiltInField { label, path: Some(path), numbers, value: FieldValue::Written }
}

const fn boolean(
    label: &'static str,
    path: &'static [&'static str],
    numbers: &'static [u32],
) -> BuiltInField {
    BuiltInField { label, path: Some(path), numbers, value: FieldValue::Boolean }
}

const NODE: &[&str] = &["spec", "nodeName"];
const SIGNER: &[&str] = &["spec", "signerName"];

const BUILT_IN: &[BuiltIn] = &[
    BuiltIn {
        group: "",
        resource: "pods",
        has_namespace: true,
        fields: &[
            text("spec.nodeName", NODE, &[2, 10]),
            text("spec.host", NODE, &[2, 10]),
            text("spec.restartPolicy", &["spec", "restartPolicy"], &[2, 3]),
            text("spec.schedulerName", &["spec", "schedulerName"], &[2, 19]),
            text("spec.serviceAccountName", &["spec", "serviceAccountName"], &[2, 8]),
            boolean("spec.hostNetwork", &["spec", "hostNetwork"], &[2, 11]),
            text("status.phase", &["status", "phase"], &[3, 1]),
            text("status.podIP", &["status", "podIP"], &[3, 6]),
            BuiltInField { label: "status.podIPs", path: None, numbers: &[], value: FieldValue::Written },
            text("status.nominatedNodeName", &["status", "nominatedNodeName"], &[3, 11]),
        ],
    },
    BuiltIn {
        group: "",
        resource: "nodes",
        has_namespace: false,
        fields: &[boolean("spec.unschedulable", &["spec", "unschedulable"], &[2, 4])],
    },
    BuiltIn {
        group: "",
        resource: "namespaces",
        has_namespace: false,
        fields: &[text("status.phase", &["status", "phase"], &[3, 1])],
    },
    BuiltIn { group: "", resource: "secrets", has_namespace: true, fields: &[text("type", &["type"], &[3])] },
    BuiltIn {
        group: "",
        resource: "services",
        has_namespace: true,
        fields: &[
            text("spec.clusterIP", &["spec", "clusterIP"], &[2, 3]),
            text("spec.type", &["spec", "type"], &[2, 4]),
        ],
    },
    BuiltIn {
        group: "",
        resource: "replicationcontrollers",
        has_namespace: true,
        fields: &[text("status.replicas", &["status", "replicas"], &[3, 1])],
    },
    BuiltIn {
        group: "",
        resource: "events",
        has_namespace: true,
        fields: &[
            text("involvedObject.kind", &["involvedObject", "kind"], &[2, 1]),
            text("involvedObject.namespace", &["involvedObject", "namespace"], &[2, 2]),
            text("involvedObject.name", &["involvedObject", "name"], &[2, 3]),
            text("involvedObject.uid", &["involvedObject", "uid"], &[2, 4]),
            text("involvedObject.apiVersion", &["involvedObject", "apiVersion"], &[2, 5]),
            text("involvedObject.resourceVersion", &["involvedObject", "resourceVersion"], &[2, 6]),
            text("involvedObject.fieldPath", &["involvedObject", "fieldPath"], &[2, 7]),
            text("reason", &["reason"], &[3]),
            text("type", &["type"], &[9]),
            text("source", &["source", "component"], &[5, 1]),
            text("reportingComponent", &["reportingComponent"], &[14]),
        ],
    },
    BuiltIn {
        group: "events.k8s.io",
        resource: "events",
        has_namespace: true,
        fields: &[
            text("regarding.kind", &["regarding", "kind"], &[8, 1]),
            text("regarding.namespace", &["regarding", "namespace"], &[8, 2]),
            text("regarding.name", &["regarding", "name"], &[8, 3]),
            text("regarding.uid", &["regarding", "uid"], &[8, 4]),
            text("regarding.apiVersion", &["regarding", "apiVersion"], &[8, 5]),
            text("regarding.resourceVersion", &["regarding", "resourceVersion"], &[8, 6]),
            text("regarding.fieldPath", &["regarding", "fieldPath"], &[8, 7]),
            text("reason", &["reason"], &[7]),
            text("type", &["type"], &[11]),
            text("reportingController", &["reportingController"], &[4]),
        ],
    },
    BuiltIn {
        group: "batch",
        resource: "jobs",
        has_namespace: true,
        fields: &[BuiltInField {
            label: "status.successful",
            path: Some(&["status", "succeeded"]),
            numbers: &[3, 5],
            value: FieldValue::NonZero,
        }],
    },
    BuiltIn {
        group: "certificates.k8s.io",
        resource: "certificatesigningrequests",
        has_namespace: false,
        fields: &[text("spec.signerName", SIGNER, &[2, 7])],
    },
    BuiltIn {
        group: "certificates.k8s.io",
        resource: "clustertrustbundles",
        has_namespace: false,
        fields: &[text("spec.signerName", SIGNER, &[2, 1])],
    },
    BuiltIn {
        group: "certificates.k8s.io",
        resource: "podcertificaterequests",
        has_namespace: false,
        fields: &[
            text("spec.signerName", SIGNER, &[2, 1]),
            text("spec.podName", &["spec", "podName"], &[2, 2]),
            text("spec.nodeName", NODE, &[2, 6]),
        ],
    },
    BuiltIn {
        group: "resource.k8s.io",
        resource: "resourceslices",
        has_namespace: false,
        fields: &[
            text("spec.nodeName", NODE, &[2, 3]),
            text("spec.driver", &["spec", "driver"], &[2, 1]),
            text("spec.pool.name", &["spec", "pool", "name"], &[2, 2, 1]),
        ],
    },
];
