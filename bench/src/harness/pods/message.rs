//! Protobuf encoding of the benchmark pods, with Kubernetes' field numbers.

use serde_json::Value;
use weir_core::protobuf::Message;

/// Converts a pod's JSON to protobuf.
pub(super) fn from_json(json: &str) -> Vec<u8> {
    let pod: Value = serde_json::from_str(json).expect("a generated pod is valid JSON");
    let metadata = &pod["metadata"];
    let spec = &pod["spec"];
    let status = &pod["status"];
    let message = Message::default().nested(1, &encode_metadata(metadata));
    message.nested(2, &encode_spec(spec)).nested(3, &encode_status(status)).into_bytes()
}

fn text(message: Message, number: u32, value: &Value) -> Message {
    message.text(number, value.as_str().expect("the field is a string"))
}

fn each(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn encode_metadata(metadata: &Value) -> Message {
    let message = text(Message::default(), 1, &metadata["name"]).text(2, "");
    let message = text(text(message, 3, &metadata["namespace"]).text(4, ""), 5, &metadata["uid"]);
    let created = Message::default().number(1, 1_796_025_600).number(2, 0);
    let message = text(message, 6, &metadata["resourceVersion"]).number(7, 0).nested(8, &created);
    metadata["labels"].as_object().into_iter().flatten().fold(message, |message, (key, value)| {
        message.nested(11, &text(Message::default().text(1, key), 2, value))
    })
}

fn encode_spec(spec: &Value) -> Message {
    let container = |container: &Value| {
        let message = text(text(Message::default(), 1, &container["name"]), 2, &container["image"]);
        each(&container["env"]).fold(message, |message, setting| {
            message.nested(7, &text(text(Message::default(), 1, &setting["name"]), 2, &setting["value"]))
        })
    };
    let containers = each(&spec["containers"]).map(container);
    let message = containers.fold(Message::default(), |message, container| message.nested(2, &container));
    let message = text(text(message, 3, &spec["restartPolicy"]), 8, &spec["serviceAccountName"]);
    text(text(message, 10, &spec["nodeName"]), 19, &spec["schedulerName"])
}

fn encode_status(status: &Value) -> Message {
    let message = text(text(Message::default(), 1, &status["phase"]), 6, &status["podIP"]);
    each(&status["podIPs"])
        .fold(message, |message, address| message.nested(12, &text(Message::default(), 1, &address["ip"])))
}
