//! Checks the import graph of the modules inside each crate.

use std::collections::{BTreeMap, BTreeSet};

use super::{CRATES, code, root, sources};

/// The layers of the request path, outermost first. Each may import only those after it.
const PROXY_LAYERS: [&str; 6] = ["server", "handler", "response", "freshness", "flow_control", "audit"];

/// A module's path from the crate root.
type Module = Vec<String>;
/// For each module, the siblings that it or one of its descendants imports.
type Graph = BTreeMap<Module, BTreeSet<Module>>;

/// The paths in `code` that have more than one segment, with `use` groups expanded.
fn paths(code: &str) -> Vec<Vec<String>> {
    let spaced = code.replace("::", " :: ").replace('{', " { ").replace('}', " } ");
    let is_token = |c: char| c.is_alphanumeric() || "_:{}".contains(c);
    let tokens: Vec<_> = spaced.split(|c| !is_token(c)).filter(|token| !token.is_empty()).collect();
    let mut found = Vec::new();
    let mut groups: Vec<Vec<String>> = Vec::new();
    let mut path = Vec::new();
    for (index, &token) in tokens.iter().enumerate() {
        let is_continued = index > 0 && tokens[index - 1] == "::";
        match token {
            "::" => {}
            "{" if is_continued => groups.push(std::mem::take(&mut path)),
            _ if is_continued => path.push(token.to_owned()),
            _ => {
                found.push(std::mem::take(&mut path));
                if token == "}" {
                    groups.pop();
                } else {
                    path.extend(groups.last().into_iter().flatten().cloned().chain([token.to_owned()]));
                }
            }
        }
    }
    found.into_iter().chain([path]).filter(|path| path.len() > 1).collect()
}

/// The absolute form of a path that starts with `crate` or `super`.
fn resolve(module: &[String], path: &[String]) -> Option<Module> {
    if path[0] == "crate" {
        return Some(path[1..].to_vec());
    }
    let levels = path.iter().take_while(|segment| *segment == "super").count();
    let base = module.get(..module.len().checked_sub(levels)?)?;
    (levels > 0).then(|| [base, &path[levels..]].concat())
}

/// Builds the graph from each module's code. An import between a module and its ancestor is no edge.
fn graph(modules: &BTreeMap<Module, String>) -> Graph {
    let mut graph = Graph::new();
    for (module, code) in modules {
        for target in paths(code).iter().filter_map(|path| resolve(module, path)) {
            let common = module.iter().zip(&target).take_while(|(a, b)| a == b).count();
            if let (Some(from), Some(to)) = (module.get(..=common), target.get(..=common))
                && modules.contains_key(to)
            {
                graph.entry(from.to_vec()).or_default().insert(to.to_vec());
            }
        }
    }
    graph
}

fn modules_of(member: &str) -> BTreeMap<Module, String> {
    let source = root().join(member).join("src");
    let files = sources(&source).into_iter().map(|path| {
        let relative = path.strip_prefix(&source).expect("the file is in src").with_extension("");
        let module = relative.iter().map(|name| name.to_string_lossy().into_owned());
        (module.filter(|name| name != "lib" && name != "main").collect(), code(&path))
    });
    files.collect()
}

fn reaches(graph: &Graph, from: &Module, to: &Module) -> bool {
    let mut seen = BTreeSet::new();
    let mut pending = vec![from];
    while let Some(module) = pending.pop() {
        pending.extend(graph.get(module).into_iter().flatten().filter(|next| seen.insert(*next)));
    }
    seen.contains(to)
}

/// The imports that are part of a cycle.
fn cycles(graph: &Graph) -> Vec<String> {
    let edges = graph.iter().flat_map(|(from, targets)| targets.iter().map(move |to| (from, to)));
    let in_cycle = edges.filter(|(from, to)| reaches(graph, to, from));
    in_cycle.map(|(from, to)| format!("{} -> {}", from.join("::"), to.join("::"))).collect()
}

#[test]
fn modules_have_no_import_cycle() {
    let mut found = Vec::new();
    for (member, _) in CRATES {
        found.extend(cycles(&graph(&modules_of(member))).iter().map(|edge| format!("{member}: {edge}")));
    }
    assert!(found.is_empty(), "these imports are part of a cycle:\n{}", found.join("\n"));
}

#[test]
fn the_request_path_imports_only_inner_layers() {
    let graph = graph(&modules_of("proxy"));
    for (index, inner) in PROXY_LAYERS.iter().enumerate() {
        let inner_module = vec![(*inner).to_owned()];
        assert!(graph.contains_key(&inner_module), "{inner} is not a module of proxy");
        for outer in &PROXY_LAYERS[..index] {
            assert!(!reaches(&graph, &inner_module, &vec![(*outer).to_owned()]), "{inner} imports {outer}");
        }
    }
}

#[test]
fn proxy_uses_shard_node_only_for_its_shards() {
    for (module, code) in modules_of("proxy") {
        let is_allowed =
            module.first().is_some_and(|name| ["link", "shards", "mirror"].contains(&name.as_str()));
        assert!(is_allowed || !code.contains("weir_shard_node"), "{} imports shard-node", module.join("::"));
    }
}

#[test]
fn cycles_are_found_at_every_level_and_through_every_form_of_import() {
    let modules = [
        ("a", "use crate::{b::{x::X, y}, c};"),
        ("b", "use self::x::X;"),
        ("b/x", "use super::{B, y};"),
        ("b/y", "fn f() { super::super::a::f(); crate::b::x::f() }"),
        ("c", "use std::fmt; use crate::C;"),
    ];
    let modules = modules.map(|(path, code)| (path.split('/').map(str::to_owned).collect(), code.to_owned()));
    assert_eq!(cycles(&graph(&modules.into())), ["a -> b", "b -> a", "b::x -> b::y", "b::y -> b::x"]);
}
