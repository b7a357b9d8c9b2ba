//! Checks that sibling modules have no cyclic imports, at any level of any crate.
//!
//! A module may use the items of its ancestors, and `compat` may use anything.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

/// A module or item: the crate's directory, then the path inside the crate.
type ItemPath = Vec<String>;
/// For each module, the sibling modules that it or its descendants use.
type Graph = BTreeMap<ItemPath, BTreeSet<ItemPath>>;

/// Read the modules in and below `dir`, without their tests.
fn read_modules(dir: &Path, parent: &[String], modules: &mut BTreeMap<ItemPath, String>) -> std::io::Result<()> {
    for entry in std::fs::read_dir(dir)? {
        let file = entry?.path();
        let name = file.file_stem().unwrap_or_default().to_string_lossy().into_owned();
        if name == "compat" || name == "tests" || name.ends_with("_tests") {
            continue;
        }
        let mut module = parent.to_vec();
        if !["lib", "main", "mod"].contains(&name.as_str()) {
            module.push(name);
        }
        if file.is_dir() {
            read_modules(&file, &module, modules)?;
        } else if file.extension().is_some_and(|extension| extension == "rs") {
            let text = std::fs::read_to_string(&file)?;
            modules.entry(module).or_default().extend(text.split("\n#[cfg(test)]\nmod tests {").next());
        }
    }
    Ok(())
}

/// Splits `text` into identifiers, `::` and single characters, skipping comment lines.
fn tokens(text: &str) -> Vec<&str> {
    let mut tokens = Vec::new();
    for mut rest in text.lines().map(str::trim).filter(|line| !line.starts_with("//")) {
        while let Some(first) = rest.chars().next() {
            let word = rest.find(|c: char| !c.is_alphanumeric() && c != '_').unwrap_or(rest.len());
            let (token, after) = rest.split_at(if rest.starts_with("::") { 2 } else { word.max(first.len_utf8()) });
            tokens.push(token);
            rest = after.trim_start();
        }
    }
    tokens
}

/// The absolute paths that the text of `module` names through `crate::` or `super::`, with `use` groups expanded.
fn used_paths(module: &[String], text: &str) -> Vec<ItemPath> {
    let tokens = tokens(text);
    let mut paths = Vec::new();
    for start in 1..tokens.len() {
        if tokens[start - 1] == "::" || !matches!(tokens[start..], ["crate" | "super", "::", ..]) {
            continue;
        }
        let mut path = module.to_vec();
        let mut groups: Vec<ItemPath> = Vec::new();
        for pair in tokens[start..].windows(2) {
            match pair[0] {
                "::" | "self" => {}
                "crate" => path.truncate(1),
                "super" => drop(path.pop()),
                "{" => groups.push(path.clone()),
                "}" => drop(groups.pop()),
                "," => path = groups.last().cloned().unwrap_or_default(),
                name => path.push(name.to_owned()),
            }
            if pair[0] != "::" && pair[1] != "::" {
                paths.push(path.clone());
                if groups.is_empty() {
                    break;
                }
            }
        }
    }
    paths
}

fn reaches(graph: &Graph, from: &ItemPath, to: &ItemPath) -> bool {
    let mut seen = BTreeSet::new();
    let mut pending = vec![from];
    while let Some(module) = pending.pop() {
        pending.extend(graph.get(module).into_iter().flatten().filter(|used| seen.insert(*used)));
    }
    seen.contains(to)
}

/// Every import between siblings that is part of a cycle.
fn cycles(modules: &BTreeMap<ItemPath, String>) -> Vec<String> {
    let mut graph = Graph::new();
    for (module, text) in modules {
        for path in used_paths(module, text) {
            let common = module.iter().zip(&path).take_while(|(left, right)| left == right).count();
            if let (Some(user), Some(used)) = (module.get(..=common), path.get(..=common)) {
                graph.entry(user.to_vec()).or_default().insert(used.to_vec());
            }
        }
    }
    let edges = graph.iter().flat_map(|(user, used)| used.iter().map(move |used| (user, used)));
    let cyclic = edges.filter(|(user, used)| reaches(&graph, used, user));
    cyclic.map(|(user, used)| format!("{} uses {}", user.join("::"), used.join("::"))).collect()
}

#[test]
fn sibling_modules_form_no_cycle() -> coffer_tests::Outcome {
    let root = coffer_tests::crate_dir().join("..");
    let manifest: toml::Table = toml::from_str(&std::fs::read_to_string(root.join("Cargo.toml"))?)?;
    let mut modules = BTreeMap::new();
    for member in manifest["workspace"]["members"].as_array().unwrap() {
        let member = member.as_str().unwrap();
        read_modules(&root.join(member).join("src"), &[member.to_owned()], &mut modules)?;
    }
    assert!(modules.keys().any(|module| module.len() > 3), "no nested module was read");
    let cycles = cycles(&modules);
    assert!(cycles.is_empty(), "these imports form cycles:\n{}", cycles.join("\n"));
    Ok(())
}

#[test]
fn cycles_are_found_in_nested_modules_and_use_groups() {
    let sources = [
        ("x::a::b", "use super::{\n    Parent,\n    c::{self, C},\n};"),
        ("x::a::c::deep", "fn f() { crate::a::b::g() }"),
        ("x::a::d", "use super::b::B;\n// use super::super::e;"),
        ("x::e", "use crate::a::d::D;"),
    ];
    let modules = sources.map(|(module, text)| (module.split("::").map(str::to_owned).collect(), text.to_owned()));
    assert_eq!(cycles(&modules.into()), ["x::a::b uses x::a::c", "x::a::c uses x::a::b"]);
}
