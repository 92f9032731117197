//! Runs README's Docker commands: builds the image, uses it through a published port, and stops it.
//!
//! Needs a container engine that has or can pull the base images of `tuning/Dockerfile`.
//! `CONTAINER_ENGINE` names a Docker-compatible program (docker if unset, none if empty).
//! `CONTAINER_BUILD_OPTIONS` adds build options, such as a network. The test uses unique names and
//! a free port, and cleans up.

use std::io::Write;
use std::path::Path;
use std::process::{Command, Output, Stdio};

use serde_json::Value;
use thalweg_runtime::probe::free_ports;

use super::image::{self, values};
use super::{ROOT, THALWEG};
use crate::support::{Scratch, system, wait_for};

/// Text that the broker prints once it is ready.
const READY_TEXT: &str = "started in";
const RING: [&str; 3] = ["io_uring_enter", "io_uring_register", "io_uring_setup"];

/// A working Docker-compatible container engine.
pub struct Engine {
    program: String,
}

impl Engine {
    /// Finds the engine and pulls missing base images. The error is the reason to skip the test.
    pub fn find(bases: &[String]) -> Result<Self, String> {
        let program = std::env::var("CONTAINER_ENGINE").unwrap_or("docker".to_owned());
        if program.is_empty() {
            return Err("CONTAINER_ENGINE is empty: no containers are wanted".to_owned());
        }
        let engine = Self { program };
        let response = engine.try_run(&["info"]);
        response.map_err(|why| format!("no container engine answers: {why}"))?;
        for base in bases {
            if engine.try_run(&["image", "inspect", base]).is_err() {
                let pulled = engine.try_run(&["pull", base]);
                pulled.map_err(|why| format!("the image {base} is not to be had: {why}"))?;
            }
        }
        Ok(engine)
    }

    /// Builds an engine command that runs in the repository root, as README assumes.
    fn command<'a>(&self, args: impl IntoIterator<Item = &'a str>) -> Command {
        let mut command = Command::new(&self.program);
        command.args(args).current_dir(ROOT).stdin(Stdio::null());
        // By default Podman keeps intermediate layers as images, whereas Docker uses a cache.
        command.env("BUILDAH_LAYERS", "false");
        system::die_with_parent(&mut command);
        command
    }

    /// Runs the engine and returns its stdout, or its last output line as the error.
    fn try_run(&self, args: &[&str]) -> Result<String, String> {
        let line = format!("{} {}", self.program, args.join(" "));
        let output = self.command(args.iter().copied()).output();
        let output = output.map_err(|error| format!("{line}: {error}"))?;
        if output.status.success() {
            return Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned());
        }
        let printed = combined_output(&output);
        let last = printed.lines().rfind(|line| !line.trim().is_empty());
        Err(format!("{line}: {}", last.unwrap_or("it says nothing")))
    }

    fn run(&self, args: &[&str]) -> String {
        self.try_run(args).unwrap_or_else(|why| panic!("{why}"))
    }
}

fn combined_output(output: &Output) -> String {
    String::from_utf8_lossy(&[&output.stdout[..], &output.stderr].concat()).into_owned()
}

/// The result of starting a container: the broker serves, or has exited with a code.
#[derive(Debug, PartialEq, Eq)]
enum Startup {
    Serving,
    Exited(i32),
}

/// README's build and run commands, with one unique name for the image, container and volume.
struct Container<'a> {
    engine: &'a Engine,
    name: String,
    build: Vec<&'a str>,
    run: Vec<&'a str>,
    port: u16,
}

impl<'a> Container<'a> {
    fn new(engine: &'a Engine, build: &'a str, run: &'a str) -> Self {
        Self {
            engine,
            name: format!("thalweg-test-{}", std::process::id()),
            build: build.split_whitespace().collect(),
            run: run.split_whitespace().collect(),
            port: free_ports(1).expect("one is free")[0].port(),
        }
    }

    /// Builds the image as README does, with the test's name and any extra build options.
    fn build(&self) {
        let more = std::env::var("CONTAINER_BUILD_OPTIONS").unwrap_or_default();
        let tag = values(&self.build, "-t")[0];
        let options = self.build[2..]
            .iter()
            .map(|word| if *word == tag { &self.name } else { *word });
        let args = ["build"].into_iter().chain(more.split_whitespace());

        let output = self.engine.command(args.chain(options)).output();

        let output = output.expect("it answered before");
        assert!(output.status.success(), "{}", combined_output(&output));
    }

    /// Starts the container as README does, but detached and advertising the published port.
    /// `profile` replaces the `--security-opt` value, and `None` omits the option.
    fn start(&self, profile: Option<&str>) -> Startup {
        let volume = values(&self.run, "-v")[0];
        let port = values(&self.run, "-p")[0];
        let (_, inside) = port.rsplit_once(':').expect("HOST:PORT:PORT");
        let published = format!("127.0.0.1:{}:{inside}", self.port);
        let (_, dir) = volume.split_once(':').expect("NAME:PATH");
        let mut args = vec!["run".to_owned(), "-d".to_owned()];
        args.extend(["--name".to_owned(), self.name.clone()]);
        let options = &self.run[2..self.run.len() - 1];
        assert_eq!(options.len() % 2, 0, "each option has a value: {options:?}");
        for pair in options.chunks(2) {
            let value = match pair[0] {
                "--security-opt" => profile.map(str::to_owned),
                "-v" => Some(format!("{}:{dir}", self.name)),
                "-p" => Some(published.clone()),
                _ => Some(pair[1].to_owned()),
            };
            args.extend(value.into_iter().flat_map(|it| [pair[0].to_owned(), it]));
        }
        let advertised = format!(
            "KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://localhost:{}",
            self.port
        );
        args.extend(["-e".to_owned(), advertised]);
        args.extend(["-e", "KAFKA_LISTENERS=PLAINTEXT://:9092"].map(str::to_owned));
        args.push(self.name.clone());

        let args: Vec<&str> = args.iter().map(String::as_str).collect();
        self.engine.run(&args);
        self.startup()
    }

    fn startup(&self) -> Startup {
        wait_for("a broker in a container", || {
            // Check the state first: an exited container logs nothing more.
            let code = self.exit_code();
            match code {
                Some(code) => Some(Startup::Exited(code)),
                None => self.logs().contains(READY_TEXT).then_some(Startup::Serving),
            }
        })
    }

    fn exit_code(&self) -> Option<i32> {
        let format = "{{.State.Status}} {{.State.ExitCode}}";
        let state = self
            .engine
            .run(&["inspect", "--format", format, &self.name]);
        let (status, code) = state.split_once(' ').expect("two words");
        // Podman reports either status.
        let has_exited = ["exited", "stopped"].contains(&status);
        has_exited.then(|| code.parse().expect("a number"))
    }

    /// Returns the stdout and stderr of all runs of the container.
    fn logs(&self) -> String {
        let output = self.engine.command(["logs", &self.name]).output();
        combined_output(&output.expect("it answered before"))
    }

    /// Runs a `thalweg` client command against the published port and returns its stdout.
    fn run_client(&self, args: &str, input: &str) -> String {
        let address = format!("localhost:{}", self.port);
        let mut command = Command::new(THALWEG);
        command.args(args.split(' '));
        command.args(["--bootstrap-server", &address]);
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        system::die_with_parent(&mut command);
        let mut child = command.spawn().expect("spawn failed");
        let mut stdin = child.stdin.take().expect("piped");
        stdin.write_all(input.as_bytes()).expect("it reads");
        drop(stdin);
        let output = child.wait_with_output().expect("ours");
        let logs = || self.logs();
        assert!(output.status.success(), "{args}: {output:?}\n{}", logs());
        String::from_utf8(output.stdout).expect("text")
    }

    fn stop(&self) {
        self.engine.run(&["stop", &self.name]);
        assert_eq!(self.exit_code(), Some(0), "{}", self.logs());
    }

    /// Removes the container, keeping the image and volume.
    fn remove(&self) {
        self.engine.run(&["rm", "-f", &self.name]);
    }

    /// Removes the container, image and volume. Returns the ids of any that remain.
    fn clean(&self) -> String {
        for args in [["rm", "-f"], ["rmi", "-f"]] {
            let _ = self.engine.try_run(&[&args[..], &[&self.name]].concat());
        }
        let volume = ["volume", "rm", "-f", &self.name];
        let _ = self.engine.try_run(&volume);
        let name = format!("name={}", self.name);
        let left = [
            &["ps", "-a", "-q", "--filter", &name][..],
            &["volume", "ls", "-q", "--filter", &name],
            &["images", "-q", &self.name],
        ];
        left.map(|args| self.engine.run(args)).concat()
    }
}

impl Drop for Container<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            // A cleanup failure must not hide the original panic.
            let _ = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| self.clean()));
        }
    }
}

/// Builds README's image and runs it with and without the option that allows io_uring.
pub fn check(engine: &Engine, lines: &[String]) {
    let [build, _, run] = lines else {
        panic!("README builds an image once, and runs it plainly and fast: {lines:?}");
    };
    let scratch = Scratch::new("container");
    let container = Container::new(engine, build, run);
    let profile = values(&container.run, "--security-opt")[0];

    container.build();
    check_service(&container, profile);
    let refusing = profile_without_ring(&scratch.path("profile.json"));
    for refusing in [Some(format!("seccomp={refusing}")), None] {
        let startup = container.start(refusing.as_deref());
        assert_eq!(startup, Startup::Serving, "{}", container.logs());
        match refusing {
            None if container.logs().contains("driver       io_uring") => {
                println!("the engine's own profile allows io_uring");
            }
            _ => check_slower(&container, profile),
        }
        container.remove();
    }

    assert_eq!(container.clean(), "", "it is left behind");
}

/// Checks that records can be produced and consumed, and persist in the volume across runs.
fn check_service(container: &Container<'_>, profile: &str) {
    let consume = "consume t --from-beginning --max-messages 2 --partition 1";

    assert_eq!(
        container.start(Some(profile)),
        Startup::Serving,
        "{}",
        container.logs()
    );
    container.run_client("topic create t --partitions 2", "");
    container.run_client("produce t --partition 1", "one\ntwo\n");
    assert_eq!(container.run_client(consume, ""), "one\ntwo\n");
    container.stop();
    container.remove();

    assert_eq!(container.start(Some(profile)), Startup::Serving);
    assert_eq!(container.run_client(consume, ""), "one\ntwo\n");
    container.stop();
    container.remove();
}

/// Checks that the broker falls back to the threads driver and suggests README's option.
fn check_slower(container: &Container<'_>, profile: &str) {
    let logs = container.logs();
    assert!(logs.contains("driver       threads"), "{logs}");
    let option = format!("--security-opt {profile}");
    assert!(logs.contains(&option), "no {option}: {logs}");
}

/// Writes README's seccomp profile without the io_uring calls, like Docker's default, and returns
/// its path.
fn profile_without_ring(path: &Path) -> String {
    let mut profile: Value = serde_json::from_str(&image::profile()).expect("JSON");
    let rules = profile["syscalls"].as_array_mut().expect("rules");
    for rule in rules {
        let names = rule["names"].as_array_mut().expect("names");
        names.retain(|name| !RING.iter().any(|call| name == call));
    }
    // Engines reject a rule with an empty list of calls.
    let rules = profile["syscalls"].as_array_mut().expect("rules");
    rules.retain(|rule| rule["names"].as_array().is_some_and(|it| !it.is_empty()));
    std::fs::write(path, profile.to_string()).expect("a scratch file");
    path.display().to_string()
}
