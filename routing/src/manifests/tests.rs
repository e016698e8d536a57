//! Reading and writing manifests.

use serde_json::json;

use super::*;
use crate::saved_text::windows_forms;

const CONFIG_MAP: &str = "# kept\nkind: ConfigMap\ndata: {z: '1', a: b}\n";

/// Marks every pod template, and returns the names of the workloads and the output.
fn mark(input: &[u8]) -> (Vec<String>, String) {
    let mut documents = parse(input).unwrap();
    let mark = |workload: Workload<'_>| {
        workload.template["marked"] = true.into();
        workload.name
    };
    (documents.iter_mut().flat_map(Document::workloads).map(mark).collect(), print(&documents))
}

#[test]
fn other_documents_keep_their_text_in_any_encoding() {
    let input = format!("---\n# only a comment\n---\n{CONFIG_MAP}--- # a pod\nkind: Pod\nmode: 0644\n---\n");
    let expected = format!("# only a comment\n---\n{CONFIG_MAP}---\nkind: Pod\nmarked: true\nmode: 420\n");
    for input in windows_forms(&input).into_iter().chain([input.into_bytes()]) {
        assert_eq!(mark(&input).1, expected);
    }
    assert_eq!(mark(b""), (Vec::new(), String::new()));
}

#[test]
fn the_template_of_every_built_in_workload_is_found_also_in_lists() {
    let object = |version: &str, kind: &str| {
        let spec = json!({"template": {}, "jobTemplate": {"spec": {"template": {}}}});
        json!({"apiVersion": version, "kind": kind, "metadata": {"name": "a"}, "template": {}, "spec": spec})
    };
    let objects = [
        object("batch/v1", "CronJob"),
        object("example.com/v1", "Deployment"),
        object("v1", "Service"),
        object("v1", "PodTemplate"),
        json!(7),
    ];
    let list = json!({"kind": "List", "items": objects});
    let typed =
        json!({"apiVersion": "apps/v1", "kind": "DaemonSetList", "items": [{"spec": {"template": {}}}]});
    let (names, output) = mark(format!("{list}\n{typed}{}", object("apps/v1", "StatefulSet")).as_bytes());
    assert_eq!(names, ["CronJob/a", "PodTemplate/a", "DaemonSet/", "StatefulSet/a"]);
    let printed: Vec<Value> =
        serde_json::Deserializer::from_str(&output).into_iter().map(Result::unwrap).collect();
    assert_eq!(printed[0]["items"][0]["spec"]["jobTemplate"]["spec"]["template"]["marked"], true);
    assert_eq!(printed[0]["items"][1], objects[1]);
    assert_eq!(printed[2]["spec"]["template"]["marked"], true);
}

#[test]
fn invalid_input_names_its_document() {
    for (input, message) in [
        (&b"kind: Pod\n---\nkind: [\n"[..], "starts at line 3 is not valid"),
        (b"{\"kind\": \"Pod\"", "starts at line 1 is not valid"),
        (b"kind: Pod\n---\njust text\n", "starts at line 3 is not an object"),
        (b"[1]", "starts at line 1 is not an object"),
        (b"kind: \xff", "neither UTF-8"),
    ] {
        let error = parse(input).unwrap_err().to_string();
        assert!(error.contains(message), "{error}");
    }
}

#[test]
fn written_yaml_reads_back_as_the_same_value() {
    let texts = [
        "",
        "off",
        "No",
        "y",
        "null",
        "~",
        "0644",
        "1e3",
        "1:30",
        "2001-01-01",
        "a: b",
        "- a",
        "a #b",
        " a",
        "<<",
        "é\u{85}\u{7f}",
        "a\n",
        "a\n\n b\n",
        "a\n\n",
        " a\n",
        "\n",
        "a\nb",
        "---\n...\n",
        "a\n \n",
        "a\tb\n",
    ];
    for text in texts {
        let value =
            json!({"kind": "Pod", "field": text, "list": [text, [text], {text: text}, {}, [], null, 1.5]});
        let written = yaml::to_string(&value);
        let read = parse(written.as_bytes()).unwrap_or_else(|error| panic!("{error}: {written}"));
        assert!(read.len() == 1 && read[0].value == value, "{written}");
    }
}

/// The values are those that `kubectl label --local --output json` 1.33 prints.
#[test]
fn yaml_means_what_it_means_to_kubectl() {
    let cases = [
        (
            "[12e4567, infinity, nan, -inf, .iNf, -.nan]",
            json!(["12e4567", "infinity", "nan", "-inf", ".iNf", "-.nan"]),
        ),
        ("[tRUE, nULL, oN, y, Off, ~]", json!(["tRUE", "nULL", "oN", true, false, null])),
        ("[0644, 0o17, 0X1f, -0b11, 1__0_, 089, +1, -0]", json!([420, 15, 31, -3, 10, 89, 1, 0])),
        (
            "[0-5, 0x, 0x-1, _1, ._5, 1e, --1, 1:30]",
            json!(["0-5", "0x", "0x-1", "_1", "._5", "1e", "--1", "1:30"]),
        ),
        ("[1e3, 1., .5, 1_0.5, 2001-01-01, =, <<]", json!([1000, 1, 0.5, 10.5, "2001-01-01", "=", "<<"])),
        ("[!!str 1, !!int \"1\", !own 1, !!binary aGk=]", json!(["1", 1, "1", "hi"])),
        ("{on: a, 010: b, 1.0: c, 1.50: d}", json!({"1": "c", "1.5": "d", "8": "b", "true": "a"})),
        ("{a: 1, <<: [{a: 2, b: 2}, {b: 3, c: 3}], c: 4}", json!({"a": 2, "b": 2, "c": 4})),
        ("{\"<<\": {a: 1}, b: 1, b: 2}", json!({"<<": {"a": 1}, "b": 2})),
        ("[&a {b: &c 1}, *a, *c, &c 2, *c]", json!([{"b": 1}, {"b": 1}, 1, 2, 2])),
        ("[é, -, a, -]", json!(["é", "-", "a", "-"])),
        ("\"é\\'b\\\\'\\'\"", json!("é'b\\''")),
        ("\"a\"#b", json!("a")),
        ("[a]#b", json!(["a"])),
        ("|#b\n  a", json!("a\n")),
        ("|\n  a", json!("a\n")),
        ("\n  a:\tb", json!({"a": "b"})),
        ("[\na,\n]", json!(["a"])),
        ("\"a\nb\"", json!("a b")),
        ("{a: -}", json!({"a": "-"})),
        ("{a:1}", json!({"a:1": null})),
        ("a\n...\nb: c", json!("a")),
        ("a\n---#b\n", json!("a")),
        ("|\n\nw: 1", json!("")),
        ("|\n", json!("")),
        ("\n  - &a b\n  - *a: c", json!(["b", {"b": "c"}])),
        ("[a,\n\tb]", json!(["a", "b"])),
        ("\"a\n\tb\"", json!("a b")),
        ("[a\nb]", json!(["a b"])),
        ("! 1", json!("1")),
    ];
    let difference = |(text, expected): (&str, Value)| match parse(format!("kind: A\nv: {text}").as_bytes()) {
        Ok(read) if read[0].value["v"] == expected => None,
        read => Some(format!("{text:?}: {read:?}\n")),
    };
    let differences: String = cases.into_iter().filter_map(difference).collect();
    assert!(differences.is_empty(), "{differences}");
}

#[test]
fn yaml_without_a_json_value_of_bounded_size_is_refused() {
    let large = format!("[&a {}, {}]", "x".repeat(1 << 16), "*a,".repeat(1 << 12));
    for text in [".inf", "&a [*a]", "{~: a}", "{<<: 1}", "!!int a", r#""\q\'""#, &large] {
        assert!(parse(format!("kind: A\nv: {text}").as_bytes()).is_err(), "{text:.20}");
    }
}

#[test]
fn one_anchor_may_have_many_aliases() {
    let read = parse(format!("kind: A\nv: [&a 1, {}]", "*a,".repeat(500)).as_bytes()).unwrap();
    assert_eq!(read[0].value["v"][500], 1);
}
