//! A KRaft node of Apache Kafka, as its own scripts would start it.

use std::fs;
use std::io::ErrorKind;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use clap::Subcommand;

use super::child::{child_command, choose_port, find_in_path};
use super::jars::{KAFKA_VERSION, kafka_jars};
use super::{Broker, Membership, wait_until_ready};
use crate::base::files::print;
use crate::base::security::{Certificates, ClientProperties};

/// An arbitrary cluster id: 16 bytes in Kafka's base64.
const CLUSTER_ID: &str = "dGhhbHdlZy1yaXZhbC0xMA";
const JAVA_NEEDED: &str = "Java is needed to run Kafka: install a Java 25 runtime";

/// The JVM flags of `kafka-run-class.sh`.
const JAVA_FLAGS: [&str; 6] = [
    "-server",
    "-XX:+UseG1GC",
    "-XX:MaxGCPauseMillis=20",
    "-XX:InitiatingHeapOccupancyPercent=35",
    "-XX:+ExplicitGCInvokesConcurrent",
    "-Djava.awt.headless=true",
];

#[derive(Subcommand)]
pub enum KafkaCommand {
    /// Downloads Kafka's jars with Maven and prints their directory
    Fetch,
    /// Starts one node, prints `ready HOST:PORT pid N`, and runs until stopped
    Start(Kafka),
}

impl KafkaCommand {
    pub fn run(self) -> Result<(), String> {
        match self {
            Self::Fetch => print(&format!("{}\n", kafka_jars(KAFKA_VERSION)?.display())),
            Self::Start(kafka) => {
                let broker = kafka.start()?;
                print(&format!("ready {} pid {}\n", broker.address, broker.pid()));
                return broker.wait();
            }
        }
        Ok(())
    }
}

/// One node of Apache Kafka, broker and controller in one process.
#[derive(clap::Args, Clone, Debug)]
pub struct Kafka {
    /// Directory for settings, log and data; created if missing and kept between starts
    #[arg(long, alias = "dir")]
    pub data_dir: PathBuf,
    /// Port on 127.0.0.1; a free one if not given
    #[arg(long)]
    pub port: Option<u16>,
    /// Acknowledge after a flush (flush.messages=1), as Thalweg does; Kafka's default never waits
    #[arg(long)]
    pub flush: bool,
    /// Kafka's version, downloaded with Maven if needed
    #[arg(long = "kafka-version", default_value = KAFKA_VERSION)]
    pub version: String,
    /// Java heap
    #[arg(long, default_value = "2g")]
    pub heap: String,
    /// The node.id of the broker and controller
    #[arg(long, default_value_t = 1)]
    pub node_id: u32,
    /// More lines for server.properties, as key=value
    #[arg(long = "set", value_name = "KEY=VALUE")]
    pub settings: Vec<String>,
    /// The node's cluster, or `None` for a standalone node
    #[arg(skip)]
    pub membership: Option<Membership>,
    /// The files of an SSL listener, or `None` for plaintext
    #[arg(skip)]
    pub tls: Option<Certificates>,
}

impl Kafka {
    pub const READY_WITHIN: Duration = Duration::from_secs(90);

    /// Downloads and formats as needed, starts the node, and waits until it is ready.
    pub fn start(&self) -> Result<Broker, String> {
        let mut broker = self.launch()?;
        let client = ClientProperties::of_started(self.tls.as_ref())?;
        wait_until_ready(&mut broker, &client.connector, 1, Self::READY_WITHIN)?;
        Ok(broker)
    }

    /// Starts the node without waiting until it is ready.
    pub fn launch(&self) -> Result<Broker, String> {
        let jars = kafka_jars(&self.version)?;
        if find_in_path("java").is_none() {
            return Err(JAVA_NEEDED.into());
        }
        let port = choose_port(self.port)?;
        let directory = &self.data_dir;
        fs::create_dir_all(directory).map_err(|e| format!("{}: {e}", directory.display()))?;
        let directory = directory
            .canonicalize()
            .map_err(|e| format!("{}: {e}", directory.display()))?;
        let properties = self
            .write_settings(&directory, port)
            .map_err(|e| e.to_string())?;
        let java = Java {
            jars,
            directory: directory.clone(),
            heap: self.heap.clone(),
        };
        if !directory.join("data/meta.properties").exists() {
            java.format(&properties)?;
        }

        let mut command = java.command("kafka.Kafka");
        command.arg(&properties);
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        Broker::start("kafka", address, command, directory.join("kafka.out")).map_err(explain_java)
    }

    fn write_settings(&self, directory: &Path, port: u16) -> std::io::Result<PathBuf> {
        let membership = match &self.membership {
            Some(membership) => membership.clone(),
            None => Membership::standalone(self.node_id)?,
        };
        let controller = membership.local_address().port();
        let replicas = membership.addresses.len().min(3);
        let min_isr = replicas.div_ceil(2);
        let protocol = self.tls.as_ref().map_or("PLAINTEXT", |_| "SSL");
        let mut lines = vec![
            "process.roles=broker,controller".to_string(),
            format!("node.id={}", membership.node),
            format!("controller.quorum.voters={}", membership.voters()),
            format!("listeners={protocol}://127.0.0.1:{port},CONTROLLER://127.0.0.1:{controller}"),
            format!("advertised.listeners={protocol}://127.0.0.1:{port}"),
            "controller.listener.names=CONTROLLER".into(),
            format!("log.dirs={}", directory.join("data").display()),
            format!("offsets.topic.replication.factor={replicas}"),
            format!("transaction.state.log.replication.factor={replicas}"),
            format!("transaction.state.log.min.isr={min_isr}"),
            format!("share.coordinator.state.topic.replication.factor={replicas}"),
            format!("share.coordinator.state.topic.min.isr={min_isr}"),
            "group.initial.rebalance.delay.ms=0".into(),
            "socket.request.max.bytes=104857600".into(),
            "message.max.bytes=10485760".into(),
        ];
        if self.flush {
            lines.push("log.flush.interval.messages=1".into());
        }
        if let Some(tls) = &self.tls {
            lines.push("inter.broker.listener.name=SSL".into());
            lines.push("listener.security.protocol.map=SSL:SSL,CONTROLLER:PLAINTEXT".into());
            lines.extend(tls.broker_configs());
        }
        lines.extend(self.settings.iter().cloned());
        fs::write(directory.join("log4j2.properties"), LOG_SETTINGS)?;
        let file = directory.join("server.properties");
        fs::write(&file, lines.join("\n") + "\n")?;
        Ok(file)
    }
}

struct Java {
    jars: PathBuf,
    directory: PathBuf,
    heap: String,
}

impl Java {
    fn command(&self, class: &str) -> Command {
        let mut command = child_command("java");
        command
            .args(JAVA_FLAGS)
            .arg(format!("-Xms{0}", self.heap))
            .arg(format!("-Xmx{0}", self.heap))
            .arg(format!(
                "-Dlog4j2.configurationFile={}/log4j2.properties",
                self.directory.display()
            ))
            .arg("-cp")
            .arg(format!("{}/*", self.jars.display()))
            .arg(class)
            .current_dir(&self.directory)
            .stdin(Stdio::null());
        command
    }

    fn format(&self, properties: &Path) -> Result<(), String> {
        let output = self
            .command("kafka.tools.StorageTool")
            .args(["format", "-t", CLUSTER_ID, "-c"])
            .arg(properties)
            .output()
            .map_err(explain_java)?;
        if output.status.success() {
            return Ok(());
        }
        let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
        Err(format!(
            "Kafka could not format {}: {stderr}",
            self.directory.display()
        ))
    }
}

fn explain_java(error: std::io::Error) -> String {
    match error.kind() {
        ErrorKind::NotFound => JAVA_NEEDED.into(),
        _ => format!("java: {error}"),
    }
}

const LOG_SETTINGS: &str = "\
appender.out.type=Console
appender.out.name=OUT
appender.out.layout.type=PatternLayout
appender.out.layout.pattern=[%d] %p %m (%c)%n
rootLogger.level=WARN
rootLogger.appenderRefs=out
rootLogger.appenderRef.out.ref=OUT
";
