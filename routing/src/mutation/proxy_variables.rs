//! Keeps a container's calls to the API away from its HTTPS proxy, from which only addresses may be exempt so far.

use serde_json::{Value, json};

use super::{name_of, prepend};
use crate::{API_NAME, items};

const PROXY: [&str; 4] = ["HTTPS_PROXY", "https_proxy", "ALL_PROXY", "all_proxy"];
/// Clients differ in which of the two they prefer.
const NO_PROXY: [&str; 2] = ["NO_PROXY", "no_proxy"];

/// Adds [`API_NAME`] to `NO_PROXY` if the container may have a proxy. Fails if it has one and that is impossible.
pub(super) fn exempt_api_name(container: &mut Value) -> Result<(), String> {
    let variables = items(&container["env"]);
    let has_proxy = variables.iter().any(|variable| is_set(variable, &PROXY));
    let has_hidden_variables = !items(&container["envFrom"]).is_empty();
    let lists: Vec<&Value> = variables.iter().filter(|variable| is_set(variable, &NO_PROXY)).collect();
    // A new variable would replace one from `envFrom`.
    let is_hidden =
        lists.iter().any(|list| !list["valueFrom"].is_null()) || (lists.is_empty() && has_hidden_variables);
    if has_proxy && is_hidden {
        let name = name_of(container);
        return Err(format!("its container {name} has HTTPS_PROXY, and weir cannot extend its NO_PROXY"));
    }
    if has_proxy && lists.is_empty() {
        super::remove(container, "env", |variable| NO_PROXY.iter().any(|name| variable["name"] == *name));
        prepend(&mut container["env"], NO_PROXY.map(|name| json!({"name": name, "value": API_NAME})));
    } else if has_proxy || has_hidden_variables {
        let variables = container.get_mut("env").and_then(Value::as_array_mut).into_iter().flatten();
        variables.filter(|variable| is_set(variable, &NO_PROXY)).for_each(extend);
    }
    Ok(())
}

/// Whether the variable has one of the names, and a value that may be other than empty.
fn is_set(variable: &Value, names: &[&str]) -> bool {
    let has_value = variable["value"].as_str().is_some_and(|value| !value.is_empty());
    names.iter().any(|name| variable["name"] == *name) && (has_value || !variable["valueFrom"].is_null())
}

fn extend(variable: &mut Value) {
    let Some(Value::String(list)) = variable.get_mut("value") else { return };
    // Some clients understand `*` only on its own.
    if !["", "*"].contains(&list.trim()) && !list.split(',').any(|entry| entry.trim() == API_NAME) {
        *list = format!("{},{API_NAME}", list.trim_end_matches([',', ' ', '\n']));
    }
}
