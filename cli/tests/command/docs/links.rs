//! Checks that the links in all Markdown files lead to files, headings and items that exist.

use std::fs;
use std::path::Path;

use super::{anchor, files, root};

#[test]
fn the_architecture_names_functions_and_constants_that_exist() {
    let directory = root();
    let page = fs::read_to_string(directory.join("ARCHITECTURE.md")).unwrap();
    let links: Vec<_> = page.split("[`").skip(1).map(|link| link.split_once("`](").unwrap()).collect();
    assert!(!links.is_empty(), "the page links to no item");
    for (name, rest) in links {
        let (file, _) = rest.split_once(')').unwrap();
        let source = fs::read_to_string(directory.join(file)).expect(file);
        let definitions = [format!("fn {name}("), format!("fn {name}<"), format!("const {name}:")];
        assert!(
            definitions.iter().any(|text| source.contains(text.as_str())),
            "{file} does not define {name}"
        );
    }
}

#[test]
fn relative_links_resolve() {
    let mut checked = 0;
    for file in files(&root(), "md") {
        let text = fs::read_to_string(&file).unwrap();
        let links = text.split("](").skip(1).filter_map(|rest| Some(rest.split_once(')')?.0));
        for link in links.filter(|link| !link.contains("://")) {
            let (path, fragment) = link.split_once('#').unwrap_or((link, ""));
            let target = if path.is_empty() { file.clone() } else { file.parent().unwrap().join(path) };
            assert!(target.exists(), "{}: no such file: {link}", file.display());
            assert!(
                fragment.is_empty() || has_heading(&target, fragment),
                "{}: no heading: {link}",
                file.display()
            );
            checked += 1;
        }
    }
    assert!(checked > 0, "no link was found");
}

fn has_heading(file: &Path, fragment: &str) -> bool {
    let text = fs::read_to_string(file).unwrap();
    let mut headings = text.lines().filter(|line| line.starts_with('#'));
    headings.any(|heading| anchor(heading.trim_start_matches('#').trim()) == fragment)
}
