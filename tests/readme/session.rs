//! Runs README's commands in order, against the broker that they start.

use std::net::SocketAddr;
use std::process::{Command, Output, Stdio};

use super::{INSTALLED, ROOT, Rule, THALWEG, loadgen, transcript};
use crate::support::{Broker, Scratch, skip, system};

/// The broker address used in README.
const LISTEN: &str = "localhost:9092";
/// The address of the listener that README adds at runtime.
const LATE: &str = "localhost:19092";
/// The ephemeral-port address that replaces README's addresses in the test.
const FREE: &str = "localhost:0";
/// Kafka's command-line scripts and their main classes.
pub const APACHE: [(&str, &str); 4] = [
    ("kafka-topics.sh", "org.apache.kafka.tools.TopicCommand"),
    (
        "kafka-console-producer.sh",
        "org.apache.kafka.tools.ConsoleProducer",
    ),
    (
        "kafka-console-consumer.sh",
        "org.apache.kafka.tools.consumer.ConsoleConsumer",
    ),
    ("kafka-configs.sh", "org.apache.kafka.tools.ConfigCommand"),
];

pub struct Session {
    /// The running broker. Declared before `scratch`, so that it stops before its directory is
    /// removed.
    broker: Option<Broker>,
    scratch: Scratch,
    /// README's most recent `serve` command, adapted for the test.
    serve: Option<String>,
    /// A hook applied to every command before it is spawned.
    prepare: fn(&mut Command),
    pub ran: usize,
}

impl Session {
    pub fn new(name: &str) -> Self {
        Self {
            broker: None,
            scratch: Scratch::new(name),
            serve: None,
            prepare: system::die_with_parent,
            ran: 0,
        }
    }

    /// Creates a session in which io_uring is blocked, as in a container.
    pub fn without_uring(name: &str) -> Self {
        Self {
            prepare: |command| {
                system::die_with_parent(command);
                system::refuse_call(command, libc::SYS_io_uring_setup, libc::EPERM);
            },
            ..Self::new(name)
        }
    }

    /// Returns the broker's startup banner.
    pub fn banner(&self) -> String {
        let broker = self.broker.as_ref();
        broker.map(Broker::banner).unwrap_or_default()
    }

    fn shell(&mut self, line: &str) -> Output {
        let mut command = Command::new("bash");
        command
            .args(["-o", "pipefail", "-c", line])
            .current_dir(self.scratch.path(""));
        (self.prepare)(&mut command);
        self.ran += 1;
        command.output().expect("there is a bash")
    }

    /// Runs a shell line, asserts that it succeeds, and returns its stdout.
    fn check(&mut self, line: &str) -> String {
        let output = self.shell(line);
        let printed =
            String::from_utf8_lossy(&[&output.stdout[..], &output.stderr].concat()).into_owned();
        assert!(
            output.status.success(),
            "{line}: {}\n{printed}",
            output.status
        );
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    /// Starts a broker on free ports with a README config file, and checks its advertised
    /// addresses.
    pub fn serve_file(&mut self, text: &str) {
        let value = |key: &str| {
            let mut lines = text.lines().filter_map(|line| line.split_once('='));
            let (_, value) = lines.find(|(name, _)| *name == key).expect(key);
            value.split(',').filter_map(|one| one.split_once("://"))
        };
        let free = value("listeners").map(|(name, _)| format!("{name}://127.0.0.1:0"));
        let free = free.collect::<Vec<_>>().join(",");
        let advertised = value("advertised.listeners").map(|(name, at)| format!("{at} ({name})"));
        let advertised: Vec<_> = advertised.collect();
        let (file, data_dir) = (
            self.scratch.path("server.properties"),
            self.scratch.path("by-file"),
        );
        let (before, rest) = text.split_once("listeners=").expect("listeners first");
        let (_, rest) = rest.split_once('\n').expect("lines after it");
        std::fs::write(&file, format!("{before}listeners={free}\n{rest}")).expect("a file");
        let mut command = Command::new(THALWEG);
        command.args(["serve", "--allow-buffered", "--config"]);
        command.arg(&file).arg("--data-dir").arg(&data_dir);
        system::die_with_parent(&mut command);

        let broker = Broker::start_with_parser(&data_dir, command, |printed| {
            let (_, listens) = printed.split_once("listens on")?;
            listens.split_once(" and ")?.0.trim().parse().ok()
        });

        let printed = broker.banner();
        let expected = format!("clients use  {}\n", advertised.join(" and "));
        assert!(printed.contains(&expected), "{printed}");
        assert_eq!(broker.stop().0, Some(0));
        self.ran += 1;
    }

    /// Starts a broker with a TOML file, but on free local ports and in the scratch directory.
    /// Returns the description of its configs.
    pub fn configs_from_toml(&mut self, text: &str) -> String {
        std::fs::write(self.scratch.path("thalweg.toml"), text).expect("a file");
        self.serve(&format!(
            "{THALWEG} serve --config thalweg.toml --data-dir thalweg-data --listen {LISTEN} \
             --metrics {FREE} --console off"
        ));
        let address = self.address();
        self.check(&format!(
            "{THALWEG} config describe --broker-id 1 --output json --bootstrap-server {address}"
        ))
    }

    pub fn run(&mut self, line: &str, rule: Rule) {
        let ours = line.replacen(INSTALLED, &format!("{THALWEG} "), 1);
        match rule {
            Rule::Build => drop(self.check(&format!("cd {ROOT} && {line} -h"))),
            Rule::Demo => {
                let (_, demo) = line.split_once("-- ").expect("the rule says so");
                let printed = self.check(&format!("{THALWEG} {demo} --quick"));
                // There is no transcript of the cluster demo.
                let is_of_one = !demo.contains("--nodes");
                let difference = transcript::difference(include_str!("demo.txt"), &printed);
                assert_eq!(difference.filter(|_| is_of_one), None, "{printed}");
            }
            Rule::TestRun => drop(self.check(&format!("{ROOT}/{line} --list"))),
            Rule::Docker => {}
            Rule::Loadgen => self.versus(line),
            Rule::Serve => self.serve(&ours),
            Rule::Client => {
                let address = self.address();
                // In a listener list, the first must match the broker's startup address. The others
                // may use any port.
                let ours = ours.replace(LATE, FREE).replace(LISTEN, FREE);
                self.check(&format!("{ours} --bootstrap-server {address}"));
            }
            Rule::Doctor => self.local(&ours),
            Rule::Inspect => {
                if let Some(broker) = self.broker.take() {
                    assert_eq!(broker.stop().0, Some(0));
                }
                self.check(&ours);
            }
            Rule::Kcat => self.run_external(line, "kcat", "command -v kcat"),
            Rule::Apache => self.apache(line),
        }
    }

    /// Runs a `serve` command as written, but on a free port and with buffered I/O allowed.
    fn serve(&mut self, line: &str) {
        assert!(
            line.contains(LISTEN),
            "its clients look for it there: {line}"
        );
        let line = line.replace(LISTEN, FREE);
        self.serve = Some(format!("exec {line} --allow-buffered"));
        self.broker = None;
        self.address();
        self.ran += 1;
    }

    /// Returns the broker's address, restarting the broker if it was stopped.
    fn address(&mut self) -> String {
        if self.broker.is_none() {
            let line = self.serve.as_ref().expect("a `serve` stands before");
            let mut command = Command::new("bash");
            command.args(["-c", line]).stdin(Stdio::null());
            command.current_dir(self.scratch.path(""));
            (self.prepare)(&mut command);
            let data_dir = self.scratch.path("thalweg-data");
            self.broker = Some(Broker::start_with_parser(&data_dir, command, listens_on));
            assert!(data_dir.is_dir(), "README's --data-dir was obeyed");
        }
        let port = self.broker.as_ref().map(|broker| broker.address.port());
        format!("localhost:{}", port.expect("it runs"))
    }

    /// Runs a line with README's address replaced by the broker's.
    fn local(&mut self, line: &str) {
        let address = self.address();
        self.check(&line.replace(LISTEN, &address));
    }

    /// Runs one of README's example clients against the broker.
    pub fn program(&mut self, language: &str, text: &str) {
        assert!(text.contains(LISTEN), "it asks the broker: {text}");
        let cache = "${THALWEG_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/thalweg}";
        let (file, line, probe) = match language {
            "python" => {
                let python = format!("{cache}/venv/bin/python");
                (
                    "first.py",
                    format!("{python} first.py"),
                    format!("{python} -c 'import confluent_kafka'"),
                )
            }
            "java" => {
                let jars = format!("{cache}/kafka-tools-4.4.0");
                (
                    "First.java",
                    format!("java -cp \"{jars}/*\" First.java"),
                    format!("command -v java && [ -d \"{jars}\" ]"),
                )
            }
            other => panic!("nobody knows how to run {other}"),
        };
        let text = text.replace(LISTEN, &self.address());
        std::fs::write(self.scratch.path(file), text).expect("a file");
        self.run_external(&line, language, &probe);
    }

    fn apache(&mut self, line: &str) {
        let mut scripts = APACHE.iter();
        let found = scripts.find(|(script, _)| line.contains(script));
        let (script, class) = found.expect("the rule says so");
        let jars = "${THALWEG_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/thalweg}/kafka-tools-4.4.0";
        let java = format!("java -Xmx256m -cp \"{jars}/*\" {class}");
        let probe = format!("command -v java && [ -d \"{jars}\" ]");
        self.run_external(&line.replace(script, &java), script, &probe);
    }

    /// Runs a line that needs a third-party tool, or skips it if `probe` fails. `tests/run`
    /// installs all tools, so there a missing one is a failure.
    fn run_external(&mut self, line: &str, tool: &str, probe: &str) {
        if !self.shell(probe).status.success() {
            return skip::lacks(&format!("`{line}`"), &format!("there is no {tool}"));
        }
        self.local(line);
    }

    /// Runs a `loadgen versus` line once, at smoke-test size.
    fn versus(&mut self, line: &str) {
        let program = loadgen::program();
        let dir = self.scratch.path("versus");
        let line = line.replacen("loadgen", &program, 1);
        let line = line.replace("DIR", &dir.display().to_string());
        let printed = self.check(&format!(
            "{line} --smoke --repeats 1 --no-limits --thalweg-bin {THALWEG}"
        ));
        assert!(printed.contains("thalweg-ports"), "{printed}");
    }
}

/// Parses the first address of the banner's "listens on" line.
fn listens_on(banner: &str) -> Option<SocketAddr> {
    // The line is complete once the next one has started.
    let (before, _) = banner.split_once("clients use")?;
    let (_, addresses) = before.split_once("listens on")?;
    addresses.split_whitespace().next()?.parse().ok()
}
