//! The protobuf field numbers of the objects that kubectl builds for `kubectl create` and `kubectl auth can-i`.

use self::FieldType::{
    Binary, IntOrString, Integer, Map, Message, OptionalBool, OptionalInteger, Repeated, Text,
};

/// The fields of a message: number, JSON name and type.
pub(super) type Schema = &'static [(u32, &'static str, FieldType)];

/// The type of a field. An optional one is a pointer in Go, so its zero is a value.
#[derive(Clone, Copy)]
pub(super) enum FieldType {
    Text,
    /// Bytes, which are base64 in JSON.
    Binary,
    Integer,
    OptionalInteger,
    OptionalBool,
    IntOrString,
    Message(Schema),
    Repeated(&'static FieldType),
    /// A map with string keys.
    Map(&'static FieldType),
}

pub(super) const TYPE_META: Schema = &[(1, "apiVersion", Text), (2, "kind", Text)];
pub(super) const INT_OR_STRING: Schema = &[(1, "type", Integer), (2, "intVal", Integer), (3, "strVal", Text)];

/// The schema of a top-level object.
pub(super) fn of_kind(kind: &str) -> Option<Schema> {
    Some(match kind {
        "ClusterRole" | "Role" => ROLE,
        "ConfigMap" => CONFIG_MAP,
        "DeleteOptions" => DELETE_OPTIONS,
        "Deployment" => DEPLOYMENT,
        "Job" => JOB,
        "Namespace" => NAMESPACE,
        "Secret" => SECRET,
        "SelfSubjectAccessReview" => ACCESS_REVIEW,
        "Service" => SERVICE,
        "ServiceAccount" => SERVICE_ACCOUNT,
        _ => return None,
    })
}

const TEXTS: FieldType = Repeated(&Text);
const TEXT_MAP: FieldType = Map(&Text);

const METADATA: (u32, &str, FieldType) = (1, "metadata", Message(OBJECT_META));
const OBJECT_META: Schema = &[
    (1, "name", Text),
    (2, "generateName", Text),
    (3, "namespace", Text),
    (5, "uid", Text),
    (6, "resourceVersion", Text),
    (11, "labels", TEXT_MAP),
    (12, "annotations", TEXT_MAP),
    (14, "finalizers", TEXTS),
];

const CONFIG_MAP: Schema =
    &[METADATA, (2, "data", TEXT_MAP), (3, "binaryData", Map(&Binary)), (4, "immutable", OptionalBool)];
const SECRET: Schema =
    &[METADATA, (2, "data", Map(&Binary)), (3, "type", Text), (5, "immutable", OptionalBool)];
const NAMESPACE: Schema = &[METADATA];
const SERVICE_ACCOUNT: Schema = &[METADATA, (4, "automountServiceAccountToken", OptionalBool)];

const SERVICE: Schema = &[METADATA, (2, "spec", Message(SERVICE_SPEC))];
const SERVICE_SPEC: Schema = &[
    (1, "ports", Repeated(&Message(SERVICE_PORT))),
    (2, "selector", TEXT_MAP),
    (3, "clusterIP", Text),
    (4, "type", Text),
    (10, "externalName", Text),
];
const SERVICE_PORT: Schema = &[
    (1, "name", Text),
    (2, "protocol", Text),
    (3, "port", Integer),
    (4, "targetPort", IntOrString),
    (5, "nodePort", Integer),
];

const DEPLOYMENT: Schema = &[METADATA, (2, "spec", Message(DEPLOYMENT_SPEC))];
const DEPLOYMENT_SPEC: Schema = &[
    (1, "replicas", OptionalInteger),
    (2, "selector", Message(&[(1, "matchLabels", TEXT_MAP)])),
    (3, "template", Message(POD_TEMPLATE)),
];
const JOB: Schema = &[METADATA, (2, "spec", Message(&[(6, "template", Message(POD_TEMPLATE))]))];
const POD_TEMPLATE: Schema = &[METADATA, (2, "spec", Message(POD_SPEC))];
const POD_SPEC: Schema = &[(2, "containers", Repeated(&Message(CONTAINER))), (3, "restartPolicy", Text)];
const CONTAINER: Schema = &[
    (1, "name", Text),
    (2, "image", Text),
    (3, "command", TEXTS),
    (4, "args", TEXTS),
    (6, "ports", Repeated(&Message(&[(3, "containerPort", Integer)]))),
];

const ROLE: Schema = &[METADATA, (2, "rules", Repeated(&Message(POLICY_RULE)))];
const POLICY_RULE: Schema = &[
    (1, "verbs", TEXTS),
    (2, "apiGroups", TEXTS),
    (3, "resources", TEXTS),
    (4, "resourceNames", TEXTS),
    (5, "nonResourceURLs", TEXTS),
];

const ACCESS_REVIEW: Schema = &[METADATA, (2, "spec", Message(ACCESS_REVIEW_SPEC))];
const ACCESS_REVIEW_SPEC: Schema = &[
    (1, "resourceAttributes", Message(RESOURCE_ATTRIBUTES)),
    (2, "nonResourceAttributes", Message(&[(1, "path", Text), (2, "verb", Text)])),
];
const RESOURCE_ATTRIBUTES: Schema = &[
    (1, "namespace", Text),
    (2, "verb", Text),
    (3, "group", Text),
    (4, "version", Text),
    (5, "resource", Text),
    (6, "subresource", Text),
    (7, "name", Text),
];

const DELETE_OPTIONS: Schema = &[
    (1, "gracePeriodSeconds", OptionalInteger),
    (2, "preconditions", Message(&[(1, "uid", Text), (2, "resourceVersion", Text)])),
    (4, "propagationPolicy", Text),
];
