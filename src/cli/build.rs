//! Build script: finds the git commit that `--version` reports.

use std::fs;
use std::path::Path;
use std::process::Command;

/// Environment variable that names the commit in builds without a repository, such as containers.
const COMMIT_VARIABLE: &str = "THALWEG_COMMIT";
/// The file in which `cargo package` records the commit.
const VCS_INFO_FILE: &str = ".cargo_vcs_info.json";
const SHOWN_DIGITS: usize = 10;

fn main() {
    println!("cargo::rerun-if-env-changed={COMMIT_VARIABLE}");
    println!("cargo::rerun-if-changed=build.rs");
    let given = std::env::var(COMMIT_VARIABLE)
        .ok()
        .filter(|commit| !commit.is_empty());
    // Release builds only: otherwise every commit would force developers to rebuild the crate.
    let is_release = std::env::var("PROFILE").is_ok_and(|profile| profile == "release");
    let detect = || packaged().or_else(checked_out);
    let commit = given.or_else(|| is_release.then(detect).flatten());
    let shown =
        commit.map(|commit| format!(" ({})", commit.get(..SHOWN_DIGITS).unwrap_or(&commit)));
    println!(
        "cargo::rustc-env=THALWEG_BUILT_FROM={}",
        shown.unwrap_or_default()
    );
}

fn packaged() -> Option<String> {
    let text = fs::read_to_string(VCS_INFO_FILE).ok()?;
    let (_, rest) = text.split_once("\"sha1\"")?;
    rest.split('"').nth(1).map(str::to_owned)
}

fn checked_out() -> Option<String> {
    // A copy of the source within another repository has no commit of its own.
    git(&["ls-files", "--error-unmatch", "build.rs"])?;
    let log = git(&["rev-parse", "--git-path", "logs/HEAD"])?;
    // Cargo treats a missing file as changed, and would rerun this script on every build.
    if Path::new(&log).exists() {
        println!("cargo::rerun-if-changed={log}");
    }
    git(&["rev-parse", "HEAD"])
}

fn git(args: &[&str]) -> Option<String> {
    let output = Command::new("git").args(args).output().ok()?;
    let stdout = String::from_utf8(output.stdout).ok()?;
    output.status.success().then(|| stdout.trim().to_owned())
}
