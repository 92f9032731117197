//! `thalweg doctor`: checks the machine, data directory and addresses against a broker's needs.
//!
//! Only `--accept-clock` changes anything; the temporary file that probes the file system is
//! removed at once. `machine` and `storage` evaluate the results of `runtime::probe`; `address`,
//! `pacing`, `peers` and `clocks` open connections.

mod address;
mod certificates;
mod clock;
mod clocks;
mod config;
mod finding;
mod machine;
mod pacing;
mod peer_lists;
mod peers;
mod storage;

use std::path::{Path, PathBuf};

use clap::Args;
use clap::builder::ArgPredicate;
use serde_json::json;

use self::config::{Addresses, ConfigFile};
use self::finding::{Finding, State};
use self::peers::PeerFlags;
use super::arguments::Output;
use super::{Failure, has_colours, paths};
use thalweg_runtime::probe;
use thalweg_server::data_dir;

/// Flags of `doctor`. Flags shared with `serve` mean the same.
#[derive(Args, Clone, Debug)]
pub struct Doctor {
    /// The broker's current or planned data directory; separate several with commas.
    #[arg(
        long,
        value_name = "DIR",
        default_value = "./thalweg-data",
        value_delimiter = ',',
        value_parser = paths::parser()
    )]
    pub data_dir: Vec<PathBuf>,
    /// The broker's current or planned listen address; with --config, by default each of the
    /// file's listeners.
    #[arg(
        long,
        value_name = "HOST:PORT",
        default_value = "localhost:9092",
        default_value_if("config", ArgPredicate::IsPresent, "")
    )]
    pub listen: String,
    /// Address advertised to clients, if it differs from the listen address.
    #[arg(long, value_name = "HOST:PORT")]
    pub advertise: Option<String>,
    /// Cores that the broker will run on [default: the CPUs this process may use].
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=256))]
    pub cores: Option<u16>,
    /// The broker's listener layout; with `ports`, each shard's port is checked.
    #[arg(long, value_name = "LAYOUT", value_parser = ["auto", "core", "node", "ports"])]
    pub listener_layout: Option<String>,
    /// Number of shards in a new data directory [default: one per core].
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=256))]
    pub shards: Option<u16>,
    /// Metrics address of the running broker, to show the flush rate limit that it has detected.
    #[arg(long, value_name = "HOST:PORT")]
    pub metrics: Option<String>,
    #[command(flatten)]
    pub cluster: PeerFlags,
    /// Trust the wall clock again after a forward jump has paused retention; the broker must be
    /// stopped.
    #[arg(long)]
    pub accept_clock: bool,
    /// Output format.
    #[arg(long, value_enum, value_name = "FORMAT", default_value = "text")]
    pub output: Output,
}

/// Runs all checks and prints the findings. Returns 1 if any is a problem, otherwise 0.
pub fn run(options: &Doctor) -> Result<u8, Failure> {
    if options.accept_clock {
        return clock::accept(options);
    }
    let mut findings = machine::check_all(options.cores);
    findings.extend(
        options
            .data_dir
            .iter()
            .flat_map(|it| storage::check_all(it)),
    );
    findings.extend(options.metrics.as_deref().map(pacing::check).transpose()?);
    let file = ConfigFile::read(options.cluster.config.as_deref())?;
    let (listeners, ports) = (listeners(options, &file)?, ports(options, &file));
    for (listen, advertise) in &listeners {
        findings.extend(address::check(listen, advertise.as_deref(), ports)?);
    }
    let first = listeners.first().map_or("", |(listen, _)| listen);
    findings.extend(peers::check(&options.cluster, first)?);
    findings.extend(file.check_guards());
    findings.extend(certificates::check(options.cluster.config.as_deref())?);
    match options.output {
        Output::Text => print_text(&findings),
        Output::Json => println!("{}", to_json(&findings)),
    }
    Ok(u8::from(count(&findings, State::Problem) > 0))
}

/// Returns the listeners to check: `--listen`, or else the file's. `--advertise` is for the first.
fn listeners(options: &Doctor, file: &ConfigFile) -> Result<Vec<Addresses>, Failure> {
    let mut listeners = match options.listen.is_empty() && options.cluster.config.is_some() {
        true => file.listeners()?,
        false => vec![(options.listen.clone(), None)],
    };
    if let Some((_, advertise)) = listeners.first_mut() {
        *advertise = options.advertise.clone().or(advertise.take());
    }
    Ok(listeners)
}

/// Returns the number of consecutive ports that the broker uses for each listener.
fn ports(options: &Doctor, file: &ConfigFile) -> usize {
    let layout = options.listener_layout.as_deref();
    if layout.or(file.broker.given("listener.layout")) != Some("ports") {
        return 1;
    }
    let count = |flag: Option<u16>, key: &str| {
        let in_file = file.broker.number(key).and_then(|it| it.try_into().ok());
        flag.or(in_file).map(usize::from)
    };
    let cores = count(options.cores, "cores");
    let cores = cores.unwrap_or_else(|| probe::processors().cores().len());
    let shards = data_dir::shards_to_be(&options.data_dir, count(options.shards, "shards"), cores);
    // `storage` reports an unreadable manifest.
    shards.unwrap_or(cores)
}

fn count(findings: &[Finding], state: State) -> usize {
    let alike = findings.iter().filter(|finding| finding.state == state);
    alike.count()
}

fn print_text(findings: &[Finding]) {
    let colours = has_colours(&std::io::stdout());
    let width = findings.iter().map(|finding| finding.what.len()).max();
    let width = width.unwrap_or(0);
    let mut area = "";
    for finding in findings {
        if finding.area != area {
            area = finding.area;
            println!("{area}");
        }
        println!("{}", finding.to_text(width, colours));
    }
    let (problems, advice) = (
        count(findings, State::Problem),
        count(findings, State::Advice),
    );
    println!("Problems: {problems}. Advice: {advice}. Nothing was changed.");
}

fn to_json(findings: &[Finding]) -> serde_json::Value {
    json!({
        "problems": count(findings, State::Problem),
        "advice": count(findings, State::Advice),
        "findings": findings.iter().map(Finding::to_json).collect::<Vec<_>>(),
    })
}

/// Returns `path` if it is a directory, or else its nearest existing ancestor.
fn nearest(path: &Path) -> PathBuf {
    let path = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    let there = path.ancestors().find(|above| above.is_dir());
    there.unwrap_or(Path::new("/")).to_owned()
}
