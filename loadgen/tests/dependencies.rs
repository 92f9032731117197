//! The load generator builds without the broker.

use std::process::Command;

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
