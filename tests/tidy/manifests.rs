//! Checks the manifests: dependencies, the features that each build selects, and the profiles.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::process::Command;

use toml::{Table, Value};

use super::check;
use super::source::{all_rust_files, files, has_word, root};

/// The crate whose dependencies only select features.
const FEATURES_CRATE: &str = "thalweg-features";

/// The crates that `dist` need not optimise, because only commands and the start use them.
const SERVE_NO_REQUEST: &[&str] = &[
    "clap_builder",
    "clap_complete",
    "clap_mangen",
    "console",
    "indicatif",
    "toml",
    "toml_parser",
];

#[test]
fn the_broker_the_load_generator_and_the_benchmarks_share_their_dependencies() {
    let together = "-p thalweg -p loadgen";

    check_shared("-p thalweg --edges no-dev", together);
    check_shared("-p loadgen --edges no-dev", together);
}

#[test]
fn the_simulator_and_the_integration_tests_share_the_build_of_all_tests() {
    let all_tests = "--workspace --exclude protobuf-build --features thalweg/faults";

    check_shared("-p simulator", all_tests);
    check_shared("-p thalweg --features faults", all_tests);
}

/// Checks that the build `part` needs no crate with other features than the build `whole`.
fn check_shared(part: &str, whole: &str) {
    // A crate can be compiled twice, for the build's own tools and for the program. The second
    // listing has only the latter, so that the former cannot hide a difference.
    for edges in ["", "--edges no-build,no-proc-macro"] {
        let needed = crates_of(&format!("{part} {edges}"));
        let built = crates_of(&format!("{whole} {edges}"));
        let describe = |(name, features): &(String, String)| {
            let others = built.iter().filter(|it| it.0 == *name).map(|it| &it.1);
            format!("{name}: {features:?}, not {:?}", Vec::from_iter(others))
        };
        check(
            &format!("`{part}` has other features than `{whole}`; add them to src/features"),
            needed.difference(&built).map(describe).collect(),
        );
    }
}

/// Returns the crates of a build, each with its features.
fn crates_of(selection: &str) -> BTreeSet<(String, String)> {
    let output = Command::new(env!("CARGO"))
        .args(["tree", "--locked", "--prefix=none", "--format={p}|{f}|"])
        .args(selection.split_whitespace())
        .current_dir(root())
        .output()
        .expect("there is a cargo");
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{errors}");
    let listing = String::from_utf8_lossy(&output.stdout);
    let crates = BTreeSet::from_iter(listing.lines().filter_map(|line| {
        let mut fields = line.split('|').map(str::to_owned);
        fields.next().zip(fields.next())
    }));
    assert!(!crates.is_empty(), "no crates in: {listing}");
    crates
}

#[test]
fn every_dependency_is_used() {
    let manifests = manifests();
    let mut code: BTreeMap<&String, String> = BTreeMap::new();
    for source in all_rust_files() {
        let innermost = manifests.keys().rfind(|it| source.path.starts_with(*it));
        let folder = innermost.expect("the root has a manifest");
        code.entry(folder).or_default().push_str(&source.code);
    }

    let mut violations = Vec::new();
    code.retain(|folder, _| manifests[*folder]["package"]["name"].as_str() != Some(FEATURES_CRATE));
    for (folder, code) in code {
        for (name, _) in dependencies(&manifests[folder]) {
            let in_code = name.replace('-', "_");
            let is_used = code.contains(&format!("{in_code}::"))
                || has_word(&code, &format!("use {in_code}"));
            if !is_used && name != FEATURES_CRATE {
                violations.push(format!("{folder}Cargo.toml: {name}"));
            }
        }
    }
    for (name, _) in entries(manifests[""]["workspace"].get("dependencies")) {
        let mut all = manifests.values().flat_map(dependencies);
        if !all.any(|(it, source)| it == name && source.get("workspace").is_some()) {
            violations.push(format!("[workspace.dependencies]: {name}"));
        }
    }
    check("an unused dependency", violations);
}

#[test]
fn every_dependency_of_the_workspace_has_a_reason() {
    let text = fs::read_to_string(root().join("Cargo.toml")).expect("it is there");
    let (_, section) = text
        .split_once("[workspace.dependencies]")
        .expect("it is there");
    let lines = Vec::from_iter(section.lines().take_while(|it| !it.starts_with('[')));

    let violations = lines
        .windows(2)
        .filter(|pair| pair[1].starts_with(char::is_alphabetic))
        .filter(|pair| !pair[1].starts_with("thalweg-") && !pair[0].starts_with("# "))
        .map(|pair| pair[1].to_owned());
    check("a dependency without a comment", violations.collect());
}

#[test]
fn a_release_optimises_all_of_our_crates() {
    let manifests = manifests();
    let release = &manifests[""]["profile"]["release"];

    let violations = manifests
        .values()
        .map(|it| it["package"]["name"].as_str().expect("a name"))
        .filter(|name| level_of(name, &[release]) == Value::Integer(0))
        .map(str::to_owned);
    check("a crate at level 0 in `release`", violations.collect());
}

#[test]
fn dist_optimises_everything_that_serves_a_request_for_speed() {
    let profiles = &manifests()[""]["profile"];
    let chain = [&profiles["dist"], &profiles["release"]];
    let overridden = chain.iter().flat_map(|it| entries(it.get("package")));

    let violations = overridden
        .map(|(name, _)| name.as_str())
        .chain(["any other crate"])
        .filter(|name| !SERVE_NO_REQUEST.contains(name))
        .filter(|name| !matches!(level_of(name, &chain), Value::Integer(2 | 3)))
        .map(str::to_owned);
    check("a crate below level 2 in `dist`", violations.collect());
}

/// Cargo does not look for tests in the root package, so a file that is not listed would never run.
#[test]
fn every_integration_test_is_a_module_of_the_one_program() {
    let program = fs::read_to_string(root().join("tests/all.rs")).expect("it is there");

    let mut violations = Vec::new();
    for source in all_rust_files() {
        let name = source.path.trim_start_matches("tests/");
        let name = name.trim_end_matches(".rs");
        if !name.contains('/') && name != "all" && !program.contains(&format!("\nmod {name};")) {
            violations.push(format!("{}: not in tests/all.rs", source.path));
        }
        // The models of loom must compile the runtime's own files with other atomics.
        let may_name_paths = ["loadgen/", "tests/loom/"].map(|it| source.path.starts_with(it));
        if !may_name_paths.contains(&true) && source.code.contains("#[path") {
            violations.push(format!("{}: a module with a path", source.path));
        }
        if source.path.starts_with("tests/simulator/src/") && source.code.contains("#[test]") {
            violations.push(format!("{}: not in tests/simulator/tests", source.path));
        }
    }
    check("a misplaced test", violations);
}

/// Returns a package's level of optimisation. Each profile in `chain` inherits from the next.
fn level_of(package: &str, chain: &[&Value]) -> Value {
    let overrides = chain
        .iter()
        .filter_map(|it| it.get("package")?.get(package));
    let mut settings = overrides.chain(chain.iter().copied());
    let level = settings.find_map(|it| it.get("opt-level"));
    level.cloned().unwrap_or(Value::Integer(3))
}

/// Returns each manifest by its folder, which is empty or ends in a slash.
fn manifests() -> BTreeMap<String, Table> {
    let read = |path: String| {
        let folder = path.strip_suffix("Cargo.toml")?.to_owned();
        let text = fs::read_to_string(root().join(path)).expect("a manifest is text");
        Some((folder, text.parse().expect("a manifest is TOML")))
    };
    files("").into_iter().filter_map(read).collect()
}

fn dependencies(manifest: &Table) -> impl Iterator<Item = (&String, &Value)> {
    ["dependencies", "dev-dependencies", "build-dependencies"]
        .into_iter()
        .flat_map(|kind| entries(manifest.get(kind)))
}

fn entries(table: Option<&Value>) -> impl Iterator<Item = (&String, &Value)> {
    table.and_then(Value::as_table).into_iter().flatten()
}
