//! Repository rules that the compiler does not check: dependencies between crates and modules, file headers, sizes,
//! licences, and references in documents. These tests are fast, offline, and read only the sources.

mod imports;

use serde_json::Value;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

/// Maximum lines of a file, excluding its tests.
const FILE_LINES: usize = 600;
const MAIN_LINES: usize = 80;
const HARNESS_LINES: usize = 1_350;

/// The workspace crates that each crate may depend on. ARCHITECTURE.md gives the reasons.
const ALLOWED_DEPENDENCIES: &[(&str, &[&str])] = &[
    ("stdx", &[]),
    ("mysql", &[]),
    ("proto", &["stdx"]),
    ("table", &["stdx"]),
    ("ddl", &["table", "mysql"]),
    ("rowset", &["table", "proto", "stdx"]),
    ("store", &["proto", "stdx"]),
    ("repo", &["store", "table", "stdx"]),
    ("broker", &["store", "proto", "stdx"]),
    ("be", &["repo", "store", "rowset", "table", "proto", "stdx"]),
    ("fe-meta", &["ddl", "table", "mysql", "proto", "stdx"]),
    ("fe-sql", &["fe-meta", "ddl", "table", "mysql", "proto", "stdx"]),
    ("fe-raft", &["fe-meta", "table", "proto", "stdx"]),
    ("fe-schema", &["fe-sql", "fe-meta", "ddl", "table", "mysql", "proto", "stdx"]),
    ("fe-cluster", &["fe-raft", "fe-meta", "repo", "store", "table", "mysql", "proto", "stdx"]),
    (
        "fe-backup",
        &["fe-cluster", "fe-schema", "fe-raft", "fe-sql", "fe-meta", "repo", "store", "table", "proto", "stdx"],
    ),
    ("fe-query", &["fe-cluster", "fe-raft", "fe-sql", "fe-meta", "ddl", "store", "table", "mysql", "proto", "stdx"]),
    ("fe-console", &["mysql", "stdx"]),
    (
        "fe",
        &[
            "fe-console",
            "fe-query",
            "fe-backup",
            "fe-cluster",
            "fe-schema",
            "fe-raft",
            "fe-sql",
            "fe-meta",
            "repo",
            "store",
            "ddl",
            "table",
            "mysql",
            "proto",
            "stdx",
        ],
    ),
    ("ctl", &["repo", "store", "rowset", "ddl", "table", "mysql", "proto", "stdx"]),
    ("bench", &["ctl", "ddl", "proto", "stdx", "store"]),
    ("tests", &["mysql", "stdx"]),
    ("test-servers", &["stdx"]),
    ("simulation", &["fe", "be", "broker", "ctl", "fe-raft", "fe-cluster", "fe-meta", "store", "stdx"]),
];

/// Crates with test support, which the tests of any crate may use.
const TEST_SUPPORT: [&str; 3] = ["stdx", "store", "test-servers"];

fn root() -> PathBuf {
    coffer_tests::crate_dir().join("..")
}

fn read(path: &Path) -> String {
    std::fs::read_to_string(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// Every Rust file of the workspace, relative to the root.
fn sources() -> Vec<PathBuf> {
    let mut found = Vec::new();
    let manifest: toml::Table = toml::from_str(&read(&root().join("Cargo.toml"))).expect("Cargo.toml is valid");
    for member in manifest["workspace"]["members"].as_array().expect("a list of members") {
        collect(&root().join(member.as_str().expect("a path")), &mut found);
    }
    found.sort();
    // Remove duplicates, because some workspace members are nested in others.
    found.dedup();
    found.iter().map(|path| path.strip_prefix(root()).expect("below the root").to_owned()).collect()
}

fn collect(dir: &Path, found: &mut Vec<PathBuf>) {
    for entry in std::fs::read_dir(dir).unwrap_or_else(|error| panic!("{}: {error}", dir.display())).flatten() {
        let path = entry.path();
        if path.is_dir() {
            if path.file_name().is_some_and(|name| name != "target") {
                collect(&path, found);
            }
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            found.push(path);
        }
    }
}

/// The part of a file before its inline tests.
fn without_tests(text: &str) -> &str {
    text.find("\n#[cfg(test)]\nmod tests {").map_or(text, |at| &text[..at])
}

fn is_test_file(path: &Path) -> bool {
    let name = path.file_stem().and_then(|name| name.to_str()).unwrap_or_default();
    name == "tests" || name.ends_with("_tests") || path.components().any(|part| part.as_os_str() == "tests")
}

/// The output of a cargo command, whose arguments are separated by spaces.
fn cargo(arguments: &str) -> String {
    let mut command = std::process::Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    command.args(arguments.split(' ')).args(["--locked", "--offline", "--color", "never"]);
    let output = command.current_dir(root()).output().expect("cargo runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).expect("cargo prints UTF-8")
}

fn metadata() -> Value {
    let host = format!("{}-unknown-linux-gnu", std::env::consts::ARCH);
    let json = cargo(&format!("metadata --format-version 1 --filter-platform {host}"));
    serde_json::from_str(&json).expect("cargo metadata prints JSON")
}

/// The crates that cargo compiles for a selection of packages, each as `name version:features`.
fn compiled(selection: &str) -> BTreeSet<String> {
    let tree = cargo(&format!("tree {selection} --prefix none --format {{p}}:{{f}}"));
    tree.lines().filter(|line| !line.is_empty()).map(|line| line.trim_end_matches(" (*)").to_owned()).collect()
}

fn none(faults: &[String]) {
    assert!(faults.is_empty(), "\n{}", faults.join("\n"));
}

#[test]
fn crates_use_only_what_the_architecture_allows() {
    let metadata = metadata();
    let mut faults = Vec::new();
    let mut seen = BTreeSet::new();
    for package in metadata["packages"].as_array().unwrap() {
        let Some(name) = package["name"].as_str().unwrap().strip_prefix("coffer-") else { continue };
        seen.insert(name.to_owned());
        let Some((_, allowed)) = ALLOWED_DEPENDENCIES.iter().find(|(known, _)| *known == name) else {
            faults.push(format!("crate {name} is not in the list of arrows"));
            continue;
        };
        for dependency in package["dependencies"].as_array().unwrap() {
            let used = dependency["name"].as_str().unwrap().strip_prefix("coffer-");
            let used = used.filter(|used| !TEST_SUPPORT.contains(used) || dependency["kind"] != "dev");
            if let Some(used) = used.filter(|used| !allowed.contains(used) && *used != name) {
                faults.push(format!("{name} must not use {used}"));
            }
        }
    }
    none(&faults);
    assert_eq!(seen.len(), ALLOWED_DEPENDENCIES.len(), "{seen:?}");
}

#[test]
fn testing_one_crate_selects_the_features_of_the_workspace() {
    let workspace = compiled("--workspace");
    let mut selections: Vec<String> =
        ALLOWED_DEPENDENCIES.iter().map(|(name, _)| format!("-p coffer-{name}")).collect();
    // Also check the package selection with which `cargo programs` builds the binaries.
    selections.push("--workspace --edges no-dev".to_owned());
    let mut faults = Vec::new();
    for selection in selections {
        for rebuilt in compiled(&selection).difference(&workspace) {
            let remedy = if rebuilt.starts_with("coffer-") {
                "make its test support a default feature, and set `default-features = true` in [dev-dependencies]"
            } else {
                "run `cargo hakari generate`"
            };
            faults.push(format!("`{selection}` rebuilds {rebuilt}; {remedy}"));
        }
    }
    none(&faults);
}

#[test]
fn no_profile_setting_compiles_a_dependency_twice() {
    let dev = |file: &str| toml::from_str::<toml::Table>(&read(&root().join(file))).unwrap()["profile"]["dev"].clone();
    assert_eq!(dev("Cargo.toml").get("lto"), None, "see the comment on the profile");
    let simulation = dev("tests/simulation/optimised.toml");
    let mut overridden = simulation["package"].as_table().unwrap().keys();
    assert_eq!(overridden.find(|name| !name.starts_with("coffer-")), None);
}

#[test]
fn deployed_programs_omit_test_support() {
    let mut crates =
        compiled("-p coffer-fe -p coffer-be -p coffer-broker -p coffer-ctl -p coffer-bench --edges no-dev");
    let has = |line: &str, wanted| line.split([':', ',']).any(|feature| feature == wanted);
    crates.retain(|line| {
        (line.starts_with("coffer-") && has(line, "testing")) || (line.starts_with("tokio ") && has(line, "test-util"))
    });
    assert!(crates.is_empty(), "{crates:?}");
}

#[test]
fn the_simulated_libraries_ban_the_calls_that_would_escape() {
    // These have no clock, thread or socket that a simulation needs, or implement its hooks.
    let exempt = ["stdx", "table", "ddl", "simulation"];
    let (simulated, metadata, mut faults) = (compiled("-p coffer-simulation"), metadata(), Vec::new());
    for package in metadata["packages"].as_array().unwrap() {
        let Some(name) = package["name"].as_str().unwrap().strip_prefix("coffer-") else { continue };
        if !exempt.contains(&name) && simulated.iter().any(|line| line.starts_with(&format!("coffer-{name} "))) {
            let simulated_part = if name == "ctl" { "src/migrate/mod.rs" } else { "src/lib.rs" };
            let root = Path::new(package["manifest_path"].as_str().unwrap()).with_file_name(simulated_part);
            if !read(&root).contains("#![cfg_attr(not(test), warn(clippy::disallowed_methods))]") {
                faults.push(format!("{} must turn on clippy::disallowed_methods", root.display()));
            }
        }
    }
    none(&faults);
}

#[test]
fn only_the_query_crate_and_the_server_depend_on_datafusion() {
    let mut users = Vec::new();
    for (name, _) in ALLOWED_DEPENDENCIES {
        if compiled(&format!("-p coffer-{name}")).iter().any(|line| line.starts_with("datafusion")) {
            users.push(*name);
        }
    }
    assert_eq!(users, ["fe-query", "fe", "simulation"]);
}

/// Cargo would silently skip some tests: the manifests set `test = false` on binaries that have a library, and `doctest
/// = false` on libraries.
#[test]
fn no_test_is_where_cargo_would_skip_it() {
    let mut faults = Vec::new();
    for path in sources() {
        let text = read(&root().join(&path));
        let has_library = root().join(&path).with_file_name("lib.rs").exists();
        if path.ends_with("src/main.rs") && has_library && (text.contains("#[cfg(test)]") || text.contains("#[test]")) {
            faults.push(format!("{}: move its tests to the library", path.display()));
        }
        let lines = text.lines().map(str::trim_start);
        let fences = lines.filter_map(|line| line.strip_prefix("/// ```").or_else(|| line.strip_prefix("//! ```")));
        if fences.step_by(2).any(|language| language.is_empty() || language.starts_with("rust")) {
            faults.push(format!("{}: doctests do not run; write a unit test", path.display()));
        }
    }
    none(&faults);
}

#[test]
fn every_end_to_end_file_is_part_of_its_program() {
    let mut faults = Vec::new();
    for path in sources() {
        let parts: Vec<&str> = path.iter().filter_map(|part| part.to_str()).collect();
        let ["tests", "tests", program, file, ..] = parts[..] else { continue };
        let main = format!("tests/tests/{program}/main.rs");
        let declaration = format!("mod {};", file.trim_end_matches(".rs"));
        if file != "main.rs" && !read(&root().join(&main)).contains(&declaration) {
            faults.push(format!("{main}: add `{declaration}`"));
        }
    }
    none(&faults);
}

#[test]
fn licences_and_sources_are_those_of_deny_toml() {
    let policy: toml::Table = toml::from_str(&read(&root().join("deny.toml"))).unwrap();
    let list = |section: &str, key: &str| -> Vec<String> {
        policy[section][key].as_array().unwrap().iter().map(|value| value.as_str().unwrap_or("").to_owned()).collect()
    };
    let (allowed, registries) = (list("licenses", "allow"), list("sources", "allow-registry"));
    let banned: Vec<String> = policy["bans"]["deny"]
        .as_array()
        .unwrap()
        .iter()
        .map(|entry| entry["crate"].as_str().unwrap().to_owned())
        .collect();
    let mut faults = Vec::new();
    for package in metadata()["packages"].as_array().unwrap() {
        let name = package["name"].as_str().unwrap();
        let licence = package["license"].as_str().unwrap_or("none");
        if !licence_allowed(licence, &allowed) {
            faults.push(format!("{name}: licence {licence}"));
        }
        if banned.iter().any(|banned| banned == name) {
            faults.push(format!("{name} is banned"));
        }
        if let Some(source) = package["source"].as_str()
            && !registries.iter().any(|registry| source == format!("registry+{registry}"))
        {
            faults.push(format!("{name} comes from {source}"));
        }
    }
    none(&faults);
}

/// Whether an SPDX expression can be satisfied with the allowed licences. `/` is the old way of writing OR.
fn licence_allowed(expression: &str, allowed: &[String]) -> bool {
    let spaced = expression.replace('(', " ( ").replace(')', " ) ").replace('/', " OR ");
    let tokens: Vec<&str> = spaced.split_whitespace().collect();
    let mut at = 0;
    let verdict = either(&tokens, &mut at, allowed);
    verdict && at == tokens.len()
}

fn either(tokens: &[&str], at: &mut usize, allowed: &[String]) -> bool {
    let mut verdict = both(tokens, at, allowed);
    while tokens.get(*at) == Some(&"OR") {
        *at += 1;
        verdict |= both(tokens, at, allowed);
    }
    verdict
}

fn both(tokens: &[&str], at: &mut usize, allowed: &[String]) -> bool {
    let mut verdict = one(tokens, at, allowed);
    while tokens.get(*at) == Some(&"AND") {
        *at += 1;
        verdict &= one(tokens, at, allowed);
    }
    verdict
}

fn one(tokens: &[&str], at: &mut usize, allowed: &[String]) -> bool {
    let Some(token) = tokens.get(*at) else { return false };
    *at += 1;
    if *token == "(" {
        let verdict = either(tokens, at, allowed);
        *at += 1;
        return verdict;
    }
    let mut licence = (*token).to_owned();
    if tokens.get(*at) == Some(&"WITH") {
        licence = format!("{licence} WITH {}", tokens.get(*at + 1).unwrap_or(&""));
        *at += 2;
    }
    allowed.contains(&licence)
}

#[test]
fn licence_expressions_are_understood() {
    let allowed = ["MIT".to_owned(), "Unicode-3.0".to_owned(), "Apache-2.0 WITH LLVM-exception".to_owned()];
    for good in
        ["MIT", "GPL-3.0 OR MIT", "GPL-3.0/MIT", "(MIT OR GPL-3.0) AND Unicode-3.0", "Apache-2.0 WITH LLVM-exception"]
    {
        assert!(licence_allowed(good, &allowed), "{good}");
    }
    for bad in ["GPL-3.0", "MIT AND GPL-3.0", "Apache-2.0", "none"] {
        assert!(!licence_allowed(bad, &allowed), "{bad}");
    }
}

#[test]
fn every_file_has_a_header_and_is_short() {
    let mut faults = Vec::new();
    for path in sources() {
        let text = read(&root().join(&path));
        let shown = path.display();
        if !text.starts_with("//!") {
            faults.push(format!("{shown}: no //! header"));
        }
        let lines = without_tests(&text).lines().count();
        let limit = if path.ends_with("src/main.rs") { MAIN_LINES } else { FILE_LINES };
        if !is_test_file(&path) && lines > limit {
            faults.push(format!("{shown}: {lines} lines, at most {limit}"));
        }
    }
    let harness: usize = sources()
        .iter()
        .filter(|path| path.starts_with("tests/src"))
        .map(|path| read(&root().join(path)).lines().count())
        .sum();
    if harness > HARNESS_LINES {
        faults.push(format!("tests/src: {harness} lines in all, at most {HARNESS_LINES}"));
    }
    none(&faults);
}

#[test]
fn documents_name_only_what_exists() {
    let tops: Vec<String> = std::fs::read_dir(root())
        .unwrap()
        .flatten()
        .filter(|entry| entry.path().is_dir())
        .filter_map(|entry| entry.file_name().into_string().ok())
        .collect();
    let mut faults = Vec::new();
    let mut documents = Vec::from(
        ["README.md", "ARCHITECTURE.md", "CHANGELOG.md", "CONTRIBUTING.md", "repo/FORMAT.md"].map(String::from),
    );
    for entry in std::fs::read_dir(root().join("docs/design")).unwrap() {
        documents.push(format!("docs/design/{}", entry.unwrap().file_name().to_string_lossy()));
    }
    for document in documents.iter().filter(|name| name.ends_with(".md")) {
        let text = read(&root().join(document));
        for quoted in text.split('`').skip(1).step_by(2) {
            let path = quoted.split_whitespace().next().unwrap_or_default().trim_start_matches("./");
            let top = path.split('/').next().unwrap_or_default();
            let literal = !path.contains(['<', '*', '{', '$', ':', '(']);
            let beside = root().join(document).with_file_name(path);
            let exists = root().join(path).exists() || beside.exists();
            if path.contains('/') && literal && tops.iter().any(|known| known == top) && !exists {
                faults.push(format!("{document}: `{path}` does not exist"));
            }
        }
    }
    none(&faults);
}

#[test]
fn example_configurations_list_every_option() {
    let mut faults = Vec::new();
    for (role, package) in [("fe", "fe/cluster"), ("be", "be"), ("broker", "broker")] {
        let source = read(&root().join(package).join("src/config.rs"));
        let body = source.split_once("pub struct Config {").and_then(|(_, rest)| rest.split_once("\n}")).unwrap().0;
        let fields: BTreeSet<&str> = body
            .lines()
            .filter_map(|line| line.strip_prefix("    pub ")?.split_once(':').map(|(name, _)| name))
            .collect();
        let example: toml::Table = toml::from_str(&read(&root().join(format!("deploy/config/{role}.toml")))).unwrap();
        let keys: BTreeSet<&str> = example.keys().map(String::as_str).collect();
        faults.extend(
            fields.symmetric_difference(&keys).map(|name| format!("{role}: option {name} is on one side only")),
        );
    }
    none(&faults);
}

/// A test names a cause when it waits for the problem whose advice it then follows.
#[test]
fn every_cause_of_health_has_a_test_of_its_advice() {
    let causes = read(&root().join("fe/backup/src/status/cause.rs"));
    let arms = causes.lines().filter(|line| line.trim_start().starts_with("Cause::"));
    let names =
        Vec::from_iter(arms.filter_map(|line| line.split_once("=> ")).map(|(_, name)| name.trim_end_matches(',')));
    assert!(names.contains(&"\"DAMAGED\""), "the causes have moved: {names:?}");
    let places = ["tests/tests", "fe/backup/src/status/problems/tests.rs"];
    let files = sources().into_iter().filter(|path| places.iter().any(|place| path.starts_with(place)));
    let tests = String::from_iter(files.map(|path| read(&root().join(path))));
    let calls = ["advice::reported(", "one_problem(cluster", "resolve(cluster", "problem.causes"];
    let is_tested =
        |name: &str| tests.lines().any(|line| line.contains(name) && calls.iter().any(|call| line.contains(call)));
    none(&Vec::from_iter(
        names.iter().filter(|name| !is_tested(name)).map(|name| format!("no test follows the advice for {name}")),
    ));
}
