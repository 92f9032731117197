//! The load generator builds without the broker, and its folders depend in one direction.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Returns the Rust files below `folder`, without those of tests.
fn sources(folder: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(folder).unwrap().map(|it| it.unwrap().path());
    let paths = paths.flat_map(|it| if it.is_dir() { sources(&it) } else { vec![it] });
    let is_source = |it: &PathBuf| it.extension().is_some_and(|it| it == "rs");
    paths
        .filter(|it| is_source(it) && !it.ends_with("tests.rs"))
        .collect()
}

#[test]
fn each_folder_uses_only_those_before_it() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    let main = fs::read_to_string(root.join("main.rs")).unwrap();
    let folders = main
        .lines()
        .filter_map(|it| it.strip_prefix("mod ")?.strip_suffix(';'));
    let folders = Vec::from_iter(folders);
    let direction = ["workload", "run", "report", "render"];
    let places = direction.map(|name| folders.iter().position(|it| *it == name).unwrap());
    assert!(places.is_sorted(), "{folders:?}");

    for (at, folder) in folders.iter().enumerate() {
        for file in sources(&root.join(folder)) {
            let text = fs::read_to_string(&file).unwrap();
            let code = text.split("#[cfg(test)]\nmod tests {").next().unwrap();
            for later in &folders[at + 1..] {
                assert!(
                    !code.contains(&format!("crate::{later}")),
                    "{file:?} uses {later}"
                );
            }
        }
    }
}

#[test]
fn no_crate_of_the_broker_is_a_dependency() {
    let output = Command::new(env!("CARGO"))
        .args(["tree", "--frozen", "-p", "loadgen", "--prefix", "none"])
        .output()
        .expect("cargo runs");

    let tree = String::from_utf8_lossy(&output.stdout);
    let has = |name: &str| tree.lines().any(|it| it.split(' ').next() == Some(name));
    assert!(has("thalweg-load"), "{output:?}");
    for name in ["thalweg", "thalweg-shard", "thalweg-journal", "thalweg-cli"] {
        assert!(!has(name), "{name} in\n{tree}");
    }
}
