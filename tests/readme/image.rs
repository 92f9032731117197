//! Static checks of README's Docker commands, which need no container engine. `container.rs` runs
//! the commands.

use std::fs;
use std::path::{Path, PathBuf};

use serde_json::Value;

const DOCKERFILE: &str = "tuning/Dockerfile";
const PROFILE: &str = "tuning/seccomp.json";

fn file(name: &str) -> PathBuf {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(name);
    assert!(
        path.is_file(),
        "README names {name}, and there is no such file"
    );
    path
}

fn read(name: &str) -> String {
    fs::read_to_string(file(name)).expect("text")
}

/// Returns the argument after each occurrence of `flag`.
pub fn values<'a>(words: &[&'a str], flag: &str) -> Vec<&'a str> {
    let pairs = words.windows(2).filter(|pair| pair[0] == flag);
    pairs.map(|pair| pair[1]).collect()
}

/// Returns the arguments of each Dockerfile instruction named `word`.
fn instructions<'a>(dockerfile: &'a str, word: &str) -> Vec<&'a str> {
    let lines = dockerfile.lines();
    let rests = lines.filter_map(|line| line.strip_prefix(word)?.strip_prefix(' '));
    rests.collect()
}

/// Returns the Dockerfile's base images.
pub fn bases() -> Vec<String> {
    let dockerfile = read(DOCKERFILE);
    let froms = instructions(&dockerfile, "FROM").into_iter();
    let names = froms.filter_map(|rest| rest.split(' ').next().map(str::to_owned));
    names.collect()
}

/// Reads the seccomp profile that README refers to.
pub fn profile() -> String {
    read(PROFILE)
}

/// Checks that `docker build` and `docker run` refer to existing files and agree with each other
/// and the Dockerfile.
pub fn check(lines: &[String]) {
    let [build, plain, run] = lines else {
        panic!("README builds an image once, and runs it plainly and fast: {lines:?}");
    };
    let [build, plain, run] = [build, plain, run].map(|line| line.split_whitespace().collect());
    let (build, plain, run): (Vec<&str>, Vec<&str>, Vec<&str>) = (build, plain, run);
    assert_eq!(build[..2], ["docker", "build"]);
    assert_eq!(plain[..2], ["docker", "run"]);
    assert_eq!(run[..2], ["docker", "run"]);
    assert_eq!(values(&plain, "-p"), values(&run, "-p"));
    let dockerfile = read(DOCKERFILE);

    assert_eq!(values(&build, "-f"), [DOCKERFILE]);
    assert_eq!(build.last(), Some(&"."), "it copies the top of the tree");
    assert_eq!(
        values(&build, "-t"),
        run[run.len() - 1..],
        "the image's name"
    );
    check_head(&dockerfile, &[&build, &plain, &run]);
    check_limits(&run);
    check_volume_and_port(&dockerfile, &run);
    let rust = instructions(&dockerfile, "FROM")[0];
    let version = concat!("rust:", env!("CARGO_PKG_RUST_VERSION"), "-");
    assert!(
        rust.starts_with(version),
        "{rust}: not the Rust of Cargo.toml"
    );
}

/// Checks that the Dockerfile's header comment shows the same commands.
fn check_head(dockerfile: &str, commands: &[&[&str]]) {
    let comments = dockerfile.lines().map_while(|line| line.strip_prefix('#'));
    let head = comments.collect::<Vec<_>>().join("\n").replace("\\\n", " ");
    let head: Vec<Vec<&str>> = head
        .lines()
        .map(|it| it.split_whitespace().collect())
        .collect();
    for command in commands {
        assert!(
            head.iter().any(|line| line == command),
            "{DOCKERFILE} lacks {command:?}"
        );
    }
}

fn check_limits(run: &[&str]) {
    let profile = values(run, "--security-opt");
    let profile = profile.iter().find_map(|it| it.strip_prefix("seccomp="));
    assert_eq!(profile, Some(PROFILE));
    let profile: Value = serde_json::from_str(&read(PROFILE)).expect("JSON");
    assert!(profile["syscalls"].is_array(), "no profile of Docker's");
    // A container does not start if a limit is above the engine's own.
    assert!(!run.contains(&"--ulimit"), "{run:?}");
}

/// Checks that the volume and port match the image and the broker's defaults.
fn check_volume_and_port(dockerfile: &str, run: &[&str]) {
    let volume = values(run, "-v");
    let (_, inside) = volume[0].split_once(':').expect("NAME:PATH");
    let ports = values(run, "-p");
    let (outside, port) = ports[0].rsplit_once(':').expect("HOST:PORT:PORT");
    let (host, outside) = outside.split_once(':').expect("HOST:PORT:PORT");
    assert_eq!(host, "127.0.0.1", "a broker without authentication");

    assert_eq!(instructions(dockerfile, "VOLUME"), [inside]);
    assert_eq!(instructions(dockerfile, "EXPOSE"), [port]);
    let data = format!("THALWEG_DEFAULT_DATA_DIR={inside}");
    assert_eq!(instructions(dockerfile, "ENV"), [data]);
    // By default the broker listens on port 9092 and advertises localhost:9092.
    assert_eq!([outside, port], ["9092", "9092"]);
}
