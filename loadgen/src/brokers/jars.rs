//! Downloads Apache Kafka's jars with Maven into a cache directory.

use std::env;
use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use tempfile::TempDir;

/// The default Kafka version.
pub const KAFKA_VERSION: &str = "4.4.0";

/// The version of the logging backend that Kafka's distribution adds to `kafka_2.13`.
const LOG4J_VERSION: &str = "2.24.3";

const CLIENTS: &str = "kafka-clients";
/// `FixedRate.java` needs this library, which only the broker depends on.
const HISTOGRAM_VERSION: &str = "2.2.2";

/// Returns the directory with Kafka's jars, downloading them if needed.
///
/// The cache is `THALWEG_CACHE`, or else `thalweg` in the user's cache directory.
pub fn kafka_jars(version: &str) -> Result<PathBuf, String> {
    jars("kafka", "kafka_2.13", version)
}

/// Returns the directory with the jars of Kafka's command-line tools, downloading them if needed.
pub fn tool_jars() -> Result<PathBuf, String> {
    jars("kafka-perf", "kafka-tools", KAFKA_VERSION)
}

/// Returns the directory with the jars of an earlier Java client, downloading them if needed.
pub fn client_jars(version: &str) -> Result<PathBuf, String> {
    jars("kafka-clients", CLIENTS, version)
}

fn jars(directory: &str, artifact: &str, version: &str) -> Result<PathBuf, String> {
    let home = cache_directory()?.join(format!("{directory}-{version}"));
    let libs = home.join("libs");
    if !libs.is_dir() {
        fetch(artifact, version, &home, &libs)?;
    }
    Ok(libs)
}

fn cache_directory() -> Result<PathBuf, String> {
    if let Some(directory) = env::var_os("THALWEG_CACHE") {
        return Ok(directory.into());
    }
    if let Some(directory) = env::var_os("XDG_CACHE_HOME") {
        return Ok(PathBuf::from(directory).join("thalweg"));
    }
    match env::var_os("HOME") {
        Some(home) => Ok(PathBuf::from(home).join(".cache/thalweg")),
        None => Err("no HOME: name a cache folder in THALWEG_CACHE".into()),
    }
}

/// Downloads into a temporary directory and renames it, so that partial or concurrent downloads are
/// never used.
fn fetch(artifact: &str, version: &str, home: &Path, libs: &Path) -> Result<(), String> {
    let scratch =
        fs::create_dir_all(home).and_then(|()| TempDir::with_prefix_in("fetching-", home));
    let scratch = scratch.map_err(|e| format!("{}: {e}", home.display()))?;
    fetch_by(artifact, version, scratch.path(), libs)
}

fn fetch_by(artifact: &str, version: &str, scratch: &Path, libs: &Path) -> Result<(), String> {
    let pom = scratch.join("pom.xml");
    fs::write(&pom, pom_text(artifact, version)).map_err(|e| format!("{}: {e}", pom.display()))?;
    eprintln!(
        "fetching Apache Kafka {version} by Maven into {}",
        libs.display()
    );

    let fetched = scratch.join("libs");
    let output = Command::new("mvn")
        .args(["-q", "-B", "-f"])
        .arg(&pom)
        .args(["dependency:copy-dependencies", "-DincludeScope=runtime"])
        .arg(format!("-DoutputDirectory={}", fetched.display()))
        .stdin(Stdio::null())
        .output()
        .map_err(|e| match e.kind() {
            ErrorKind::NotFound => "Maven is needed to fetch Kafka: install `maven`".to_string(),
            _ => format!("mvn: {e}"),
        })?;
    if !output.status.success() {
        let stdout = String::from_utf8_lossy(&output.stdout);
        let last: Vec<&str> = stdout
            .lines()
            .filter(|l| l.contains("ERROR"))
            .take(5)
            .collect();
        return Err(format!("Maven could not fetch Kafka: {}", last.join("\n")));
    }

    match fs::rename(&fetched, libs) {
        Err(e) if !libs.is_dir() => Err(format!("{}: {e}", libs.display())),
        _ => Ok(()),
    }
}

fn pom_text(artifact: &str, version: &str) -> String {
    let dependency = |group: &str, artifact: &str, version: &str| {
        format!(
            "<dependency><groupId>{group}</groupId><artifactId>{artifact}</artifactId>\
             <version>{version}</version></dependency>\n"
        )
    };
    let mut dependencies = dependency("org.apache.kafka", artifact, version);
    dependencies += &dependency(
        "org.apache.logging.log4j",
        "log4j-slf4j-impl",
        LOG4J_VERSION,
    );
    if artifact == CLIENTS {
        dependencies += &dependency("org.hdrhistogram", "HdrHistogram", HISTOGRAM_VERSION);
    }
    format!(
        "<project xmlns=\"http://maven.apache.org/POM/4.0.0\">\n\
         <modelVersion>4.0.0</modelVersion>\n\
         <groupId>thalweg.loadgen</groupId><artifactId>kafka</artifactId><version>1</version>\n\
         <packaging>pom</packaging>\n\
         <dependencies>\n{dependencies}</dependencies>\n</project>\n"
    )
}
