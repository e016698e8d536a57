//! Reads manifests, finds their pod templates, and writes them again.

mod reader;
#[cfg(test)]
mod tests;
mod yaml;

use serde_json::Value;
use weir_daemon::text::{self, NotText};

use super::{LABEL, items};

/// The group and kind of each built-in workload, and the place of its pod template.
const WORKLOADS: [(&str, &str, &str); 9] = [
    ("", "Pod", ""),
    ("", "PodTemplate", "/template"),
    ("", "ReplicationController", "/spec/template"),
    ("apps", "DaemonSet", "/spec/template"),
    ("apps", "Deployment", "/spec/template"),
    ("apps", "ReplicaSet", "/spec/template"),
    ("apps", "StatefulSet", "/spec/template"),
    ("batch", "CronJob", "/spec/jobTemplate/spec/template"),
    ("batch", "Job", "/spec/template"),
];

/// One document of a file.
#[derive(Debug)]
pub struct Document {
    /// Null if the document has only comments.
    value: Value,
    /// The text and its value, if it was YAML. The text is printed again unless the value has changed.
    yaml: Option<(String, Value)>,
}

/// A pod, or the pod template of a workload.
#[derive(Debug)]
pub struct Workload<'a> {
    /// Such as `Deployment/web`.
    pub name: String,
    /// The namespace that the manifest names.
    pub namespace: Option<String>,
    /// The pod or its template.
    pub template: &'a mut Value,
}

/// The reason why a file of manifests cannot be parsed.
#[derive(Debug, thiserror::Error)]
pub enum ManifestError {
    /// The file is not text.
    #[error(transparent)]
    Encoding(#[from] NotText),
    /// The document at this line is neither YAML nor JSON.
    #[error("the document that starts at line {0} is not valid: {1}")]
    Syntax(usize, String),
    /// The document at this line is no Kubernetes object.
    #[error("the document that starts at line {0} is not an object with a kind")]
    NotAnObject(usize),
}

/// Parses YAML documents, or a sequence of JSON objects.
pub fn parse(bytes: &[u8]) -> Result<Vec<Document>, ManifestError> {
    let text = text::decode(bytes)?.replace("\r\n", "\n");
    let json: Result<Vec<Value>, _> = serde_json::Deserializer::from_str(&text).into_iter().collect();
    if let Some(values) = json.ok().filter(|values| values.iter().all(has_kind)) {
        return Ok(values.into_iter().map(|value| Document { value, yaml: None }).collect());
    }
    let mut parts = vec![(1, String::new())];
    for (index, line) in text.split_inclusive('\n').enumerate() {
        // Files that were concatenated have a byte order mark each.
        let line = line.trim_start_matches('\u{feff}');
        let rest = line
            .strip_prefix("---")
            .filter(|rest| rest.chars().next().is_none_or(|next| next.is_whitespace() || next == '#'));
        match (rest.map(str::trim_start), parts.last_mut()) {
            (Some(rest), _) => parts.push((index + 1 + usize::from(rest.is_empty()), rest.to_owned())),
            (None, Some((_, part))) => part.push_str(line),
            (None, None) => {}
        }
    }
    let parts = parts.into_iter().filter(|(_, part)| !part.trim().is_empty());
    parts.map(|(line, part)| parse_yaml(line, part)).collect()
}

fn parse_yaml(line: usize, text: String) -> Result<Document, ManifestError> {
    let value = reader::from_str(&text).map_err(|error| ManifestError::Syntax(line, error.to_string()))?;
    if !value.is_null() && !has_kind(&value) {
        return Err(ManifestError::NotAnObject(line));
    }
    Ok(Document { yaml: Some((text, value.clone())), value })
}

fn has_kind(value: &Value) -> bool {
    value["kind"].is_string()
}

/// Prints JSON if all documents were JSON, and otherwise YAML.
pub fn print(documents: &[Document]) -> String {
    if documents.iter().all(|document| document.yaml.is_none()) {
        return documents.iter().map(|document| format!("{:#}\n", document.value)).collect();
    }
    let mut output = String::new();
    for Document { value, yaml } in documents {
        let original = yaml.as_ref().filter(|(_, original)| original == value).map(|(text, _)| text);
        // A line break after a last line that had none would become part of a block scalar.
        let text = match original {
            Some(text) if text.ends_with('\n') || value.is_null() || is_same_with_line_break(text, value) => {
                text
            }
            _ => &yaml::to_string(value),
        };
        // kubectl takes a stream that starts with a brace for JSON.
        if !output.is_empty() || text.trim_start().starts_with('{') {
            output.push_str("---\n");
        }
        output.push_str(text);
        if !text.ends_with('\n') {
            output.push('\n');
        }
    }
    output
}

fn is_same_with_line_break(text: &str, value: &Value) -> bool {
    parse_yaml(1, format!("{text}\n")).is_ok_and(|document| document.value == *value)
}

impl Document {
    /// The pods and pod templates of the document.
    pub fn workloads(&mut self) -> Vec<Workload<'_>> {
        workloads(&mut self.value, ("", ""))
    }

    /// The name and the routing label of each Namespace.
    pub fn namespaces(&self) -> impl Iterator<Item = (&str, Option<&str>)> {
        let objects = items(&self.value["items"]).iter().chain([&self.value]);
        objects.filter(|object| object["kind"] == "Namespace").filter_map(|namespace| {
            let metadata = &namespace["metadata"];
            Some((metadata["name"].as_str()?, metadata["labels"][LABEL].as_str()))
        })
    }
}

/// `implied` is the API version and kind of an item of a typed list, which may leave them out.
fn workloads<'a>(object: &'a mut Value, implied: (&str, &str)) -> Vec<Workload<'a>> {
    let version = object["apiVersion"].as_str().unwrap_or(implied.0).to_owned();
    let kind = object["kind"].as_str().unwrap_or(implied.1).to_owned();
    if let Some(item_kind) = kind.strip_suffix("List") {
        let items = object.get_mut("items").and_then(Value::as_array_mut).into_iter().flatten();
        return items.flat_map(|item| workloads(item, (&version, item_kind))).collect();
    }
    let group = version.rsplit_once('/').map_or("", |(group, _)| group);
    let metadata = &object["metadata"];
    let name = metadata["name"].as_str().or(metadata["generateName"].as_str()).unwrap_or_default();
    let name = format!("{kind}/{}", name.escape_default());
    let namespace = metadata["namespace"].as_str().filter(|name| !name.is_empty()).map(str::to_owned);
    let known = WORKLOADS.iter().find(|known| known.0 == group && known.1 == kind);
    let Some((_, _, pointer)) = known else { return Vec::new() };
    object.pointer_mut(pointer).map(|template| Workload { name, namespace, template }).into_iter().collect()
}
