//! Extracts a [`Pod`] from a mirror's JSON or protobuf.

use serde::Deserialize;
use serde::de::IgnoredAny;
use weir_core::protobuf::{Fields, Value};

use super::Pod;
use super::Related::{ConfigMap, Secret};

/// Paths of protobuf field numbers, from a `Pod`.
const UID: &[u32] = &[1, 5];
const DELETION_TIMESTAMP: &[u32] = &[1, 9];
const ANNOTATION_KEYS: &[u32] = &[1, 12, 1];
const NODE_NAME: &[u32] = &[2, 10];
const CONFIG_MAP_NAMES: [&[u32]; 6] = [
    // spec.volumes.configMap and spec.volumes.projected.sources.configMap
    &[2, 1, 2, 19, 1, 1],
    &[2, 1, 2, 26, 1, 3, 1, 1],
    // envFrom.configMapRef and env.valueFrom.configMapKeyRef of spec.containers, then of spec.initContainers
    &[2, 2, 19, 2, 1, 1],
    &[2, 2, 7, 3, 3, 1, 1],
    &[2, 20, 19, 2, 1, 1],
    &[2, 20, 7, 3, 3, 1, 1],
];
const SECRET_NAMES: [&[u32]; 7] = [
    // spec.volumes.secret and spec.volumes.projected.sources.secret
    &[2, 1, 2, 6, 1],
    &[2, 1, 2, 26, 1, 1, 1, 1],
    // envFrom.secretRef and env.valueFrom.secretKeyRef of spec.containers, then of spec.initContainers
    &[2, 2, 19, 3, 1, 1],
    &[2, 2, 7, 3, 4, 1, 1],
    &[2, 20, 19, 3, 1, 1],
    &[2, 20, 7, 3, 4, 1, 1],
    // spec.imagePullSecrets
    &[2, 15, 1],
];

#[derive(Deserialize)]
struct JsonPod {
    metadata: Metadata,
    spec: Spec,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Metadata {
    uid: Box<str>,
    deletion_timestamp: Option<IgnoredAny>,
    annotations: Annotations,
}

#[derive(Default, Deserialize)]
struct Annotations {
    #[serde(rename = "kubernetes.io/config.mirror")]
    mirror: Option<IgnoredAny>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Spec {
    node_name: Box<str>,
    volumes: Vec<Volume>,
    containers: Vec<Container>,
    init_containers: Vec<Container>,
    image_pull_secrets: Vec<Reference>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Volume {
    config_map: Option<Reference>,
    secret: Option<SecretVolume>,
    projected: Option<Projected>,
}

#[derive(Deserialize)]
struct SecretVolume {
    #[serde(default, rename = "secretName")]
    name: Box<str>,
}

#[derive(Deserialize)]
struct Projected {
    sources: Option<Vec<Projection>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Projection {
    config_map: Option<Reference>,
    secret: Option<Reference>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Container {
    env_from: Vec<EnvFrom>,
    env: Vec<EnvVar>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct EnvFrom {
    config_map_ref: Option<Reference>,
    secret_ref: Option<Reference>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct EnvVar {
    value_from: Option<ValueFrom>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ValueFrom {
    config_map_key_ref: Option<Reference>,
    secret_key_ref: Option<Reference>,
}

#[derive(Deserialize)]
struct Reference {
    #[serde(default)]
    name: Box<str>,
}

impl Pod {
    /// `None` if the pod cannot be decoded. It then gives no access.
    pub(in crate::auth) fn from_json(bytes: &[u8]) -> Option<Self> {
        let JsonPod { metadata, spec } = serde_json::from_slice(bytes).ok()?;
        let mut references = Vec::new();
        let mut add = |config_map: Option<Reference>, secret: Option<Reference>| {
            references.extend(config_map.map(|reference| (ConfigMap, reference.name)));
            references.extend(secret.map(|reference| (Secret, reference.name)));
        };
        for Volume { config_map, secret, projected } in spec.volumes {
            add(config_map, secret.map(|SecretVolume { name }| Reference { name }));
            for source in projected.and_then(|projected| projected.sources).unwrap_or_default() {
                add(source.config_map, source.secret);
            }
        }
        for Container { env_from, env } in spec.containers.into_iter().chain(spec.init_containers) {
            for source in env_from {
                add(source.config_map_ref, source.secret_ref);
            }
            for source in env.into_iter().filter_map(|variable| variable.value_from) {
                add(source.config_map_key_ref, source.secret_key_ref);
            }
        }
        for secret in spec.image_pull_secrets {
            add(None, Some(secret));
        }
        Some(Self {
            uid: metadata.uid,
            is_terminating: metadata.deletion_timestamp.is_some(),
            is_mirror_pod: metadata.annotations.mirror.is_some(),
            node: spec.node_name,
            references,
        })
    }

    /// Like [`Self::from_json`], for a message without an envelope.
    pub(in crate::auth) fn from_protobuf(bytes: &[u8]) -> Option<Self> {
        let texts = |path: &[u32]| -> Option<Vec<Box<str>>> {
            values(bytes, path)?.into_iter().map(|value| str::from_utf8(value).ok().map(Box::from)).collect()
        };
        let mut references = Vec::new();
        for (kind, paths) in [(ConfigMap, CONFIG_MAP_NAMES.as_slice()), (Secret, SECRET_NAMES.as_slice())] {
            for path in paths {
                references.extend(texts(path)?.into_iter().map(|name| (kind, name)));
            }
        }
        Some(Self {
            uid: texts(UID)?.pop()?,
            is_terminating: !values(bytes, DELETION_TIMESTAMP)?.is_empty(),
            is_mirror_pod: values(bytes, ANNOTATION_KEYS)?
                .contains(&b"kubernetes.io/config.mirror".as_slice()),
            node: texts(NODE_NAME)?.pop().unwrap_or_default(),
            references,
        })
    }
}

/// All strings or messages at `path`. `None` if a message on the way is malformed.
fn values<'a>(message: &'a [u8], path: &[u32]) -> Option<Vec<&'a [u8]>> {
    let Some((number, rest)) = path.split_first() else { return Some(vec![message]) };
    let mut found = Vec::new();
    for field in Fields::new(message).ok()? {
        let field = field.ok()?;
        if field.number == *number {
            let Value::Bytes(span) = field.value else { return None };
            found.extend(values(span.of(message), rest)?);
        }
    }
    Some(found)
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use weir_core::protobuf::Message;

    use super::*;

    /// A message that has only `text`, at `path`. Concatenated messages merge.
    fn nested(path: &[u32], text: &str) -> Vec<u8> {
        let wrap = |inner: Vec<u8>, number: &u32| Message::default().bytes(*number, &inner).into_bytes();
        path.iter().rev().fold(text.as_bytes().to_vec(), wrap)
    }

    #[test]
    fn both_encodings_give_the_config_maps_and_secrets() {
        let container = |from: &str, key: &str| {
            json!({
                "envFrom": [{"configMapRef": {"name": from}}, {"secretRef": {"name": from.to_uppercase()}}],
                "env": [{"name": "A", "value": "a"}, {"valueFrom": {"configMapKeyRef": {"name": key}}},
                    {"valueFrom": {"secretKeyRef": {"name": key.to_uppercase()}}}],
            })
        };
        let json = json!({
            "metadata": {
                "uid": "p1",
                "deletionTimestamp": "2026-01-01T00:00:00Z",
                "annotations": {"kubernetes.io/config.mirror": ""},
            },
            "spec": {
                "nodeName": "n1",
                "volumes": [
                    {"configMap": {"name": "a"}},
                    {"secret": {"secretName": "A"}},
                    {"projected": {"sources": [{"configMap": {"name": "b"}}, {"secret": {"name": "B"}}]}},
                    {"projected": {"sources": null}},
                ],
                "containers": [container("c", "d")],
                "initContainers": [container("e", "f")],
                "imagePullSecrets": [{"name": "G"}],
            },
        });
        let maps = ["a", "b", "c", "d", "e", "f"];
        let secrets = ["A", "B", "C", "D", "E", "F", "G"];
        let mut protobuf = [
            nested(UID, "p1"),
            nested(DELETION_TIMESTAMP, ""),
            nested(ANNOTATION_KEYS, "kubernetes.io/config.mirror"),
            nested(NODE_NAME, "n1"),
        ]
        .concat();
        protobuf.extend(CONFIG_MAP_NAMES.iter().zip(maps).flat_map(|(path, name)| nested(path, name)));
        protobuf.extend(SECRET_NAMES.iter().zip(secrets).flat_map(|(path, name)| nested(path, name)));
        let maps = maps.into_iter().map(|name| (ConfigMap, name.into()));
        let expected = Some(Pod {
            uid: "p1".into(),
            is_terminating: true,
            is_mirror_pod: true,
            node: "n1".into(),
            references: maps.chain(secrets.map(|name| (Secret, name.into()))).collect(),
        });
        assert_eq!(Pod::from_json(json.to_string().as_bytes()).map(Pod::bounded), expected);
        assert_eq!(Pod::from_protobuf(&protobuf), expected);
        assert_eq!(Pod::from_protobuf(&protobuf[..protobuf.len() - 1]), None);
    }
}
