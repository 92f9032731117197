//! Locates the load generator, a separate package that cargo does not build for these tests.

use std::path::Path;
use std::process::Command;

const THALWEG: &str = env!("CARGO_BIN_EXE_thalweg");

/// Returns the path in THALWEG_LOADGEN, or builds the load generator and returns its path.
pub fn program() -> String {
    if let Ok(built) = std::env::var("THALWEG_LOADGEN") {
        return built;
    }
    let profile = Path::new(THALWEG).parent().expect("a folder");
    let target = profile.parent().expect("a folder");
    let mut build = Command::new(env!("CARGO"));
    build.args(["build", "--locked", "--quiet", "--package", "loadgen"]);
    let output = build.arg("--target-dir").arg(target).output();
    let output = output.expect("there is a cargo");
    let printed = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{printed}");
    target.join("debug/loadgen").display().to_string()
}
