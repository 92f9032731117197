//! `thalweg doctor`: checks the machine, data directory and addresses against a broker's needs.
//!
//! Only `--accept-clock` changes anything; the temporary file and the object that probe the file
//! system and the bucket are removed at once. The checks are in `thalweg_server::doctor`.

use std::path::PathBuf;

use clap::Args;
use clap::builder::ArgPredicate;
use serde_json::json;
use thalweg_client::Connector;
use thalweg_runtime::probe;
use thalweg_server::doctor::config::{Addresses, ConfigFile};
use thalweg_server::doctor::finding::{Finding, State};
use thalweg_server::doctor::peers::{self, PeerOverrides};
use thalweg_server::doctor::{address, bucket, certificates, journals, machine, pacing, storage};
use thalweg_server::values::byte_count::parse_setting;
use thalweg_server::{data_dir, settings};

use super::arguments::Output;
use super::{Failure, has_colours, paths};

/// Flags of `doctor`. Flags shared with `serve` mean the same.
#[derive(Args, Clone, Debug)]
pub struct Doctor {
    /// The broker's current or planned data directory; separate several with commas. With --config,
    /// by default the file's log.dirs.
    #[arg(
        long,
        value_name = "DIR",
        default_value = "./thalweg-data",
        default_value_if("config", ArgPredicate::IsPresent, None),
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
    /// Metrics address of the running broker, to show its disk use and its flush rate limit.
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

/// The cluster flags of `doctor`, which mirror those of `serve`.
#[derive(Args, Clone, Debug)]
#[non_exhaustive]
pub struct PeerFlags {
    /// The cluster's nodes, as given to 'serve --peers'; each is resolved and contacted.
    #[arg(long, value_name = "HOST:PORT,...")]
    pub peers: Option<String>,
    /// This node's id in --peers; the node need not be running.
    #[arg(long, value_name = "N")]
    pub node_id: Option<u16>,
    /// File with the secret shared by the nodes in --peers.
    #[arg(long, value_name = "FILE", value_parser = paths::parser())]
    pub peer_secret_file: Option<PathBuf>,
    /// The broker's configuration file, for its listeners, peers, security and bucket. Flags
    /// override it.
    #[arg(long, value_name = "FILE", value_parser = paths::parser())]
    pub config: Option<PathBuf>,
    /// Also read configs from environment variables, as 'serve --config-from-env' does.
    #[arg(long)]
    pub config_from_env: bool,
    /// Set any broker config, such as remote.log.storage.url=s3://bucket; may be repeated.
    #[arg(long = "override", value_name = "KEY=VALUE", value_parser = parse_setting)]
    pub overrides: Vec<(String, String)>,
}

/// Runs all checks and prints the findings. Returns 1 if any is a problem, otherwise 0.
pub fn run(options: &Doctor, connector: &Connector) -> Result<u8, Failure> {
    let mut file = ConfigFile::read(options.cluster.config.as_deref())?;
    file.amend(options.cluster.config_from_env, &options.cluster.overrides)?;
    let options = &mut options.clone();
    if options.data_dir.is_empty() {
        options.data_dir = settings::directories(&file.broker)?;
    }
    if options.accept_clock {
        return accept_clock(options);
    }
    let mut findings = machine::check_all(options.cores);
    for directory in &options.data_dir {
        findings.extend(storage::check_all(directory));
    }
    findings.extend(storage::check_shards(&options.data_dir));
    let has_metrics = options.metrics.is_some();
    findings.extend(journals::check(&options.data_dir, has_metrics));
    if let Some(address) = &options.metrics {
        findings.extend(pacing::check(address)?);
    }
    let (listeners, ports) = (listeners(options, &file)?, ports(options, &file));
    for (listen, advertise) in &listeners {
        let advertise = advertise.as_deref();
        findings.extend(address::check(connector, listen, advertise, ports)?);
    }
    let first = listeners.first().map_or("", |(listen, _)| listen);
    let overrides = PeerOverrides {
        peers: options.cluster.peers.as_deref(),
        node_id: options.cluster.node_id,
        secret_file: options.cluster.peer_secret_file.as_deref(),
    };
    findings.extend(peers::check(connector, overrides, &file.broker, first)?);
    findings.extend(certificates::check(&file.broker)?);
    findings.extend(bucket::check(&file.broker)?);
    findings.extend(bucket::check_running(connector, first));
    match options.output {
        Output::Text => print_text(&findings),
        Output::Json => println!("{}", to_json(&findings)),
    }
    Ok(u8::from(count(&findings, State::Problem) > 0))
}

/// Resumes time-based retention after the wall clock jumped forward.
///
/// The current time is written to a stopped broker's manifest. The next startup trusts it as if the
/// broker had observed it. The operation is therefore idempotent, and a later jump pauses retention
/// again.
fn accept_clock(options: &Doctor) -> Result<u8, Failure> {
    let mut dir = data_dir::hold_all(&options.data_dir)?;
    let now = thalweg_tls::wall_time();
    if now.0 < 0 {
        return Err(Failure::failed("the clock is before 1970; set it first"));
    }
    let mut manifest = dir.manifest.clone();
    manifest.clock_accepted = Some(now);
    dir.rewrite(manifest)?;
    match options.output {
        Output::Text => println!(
            "The clock is accepted as of now ({} ms since 1970). From the next start on \
             retention uses it, and deletes what is older than the topics allow.",
            now.0
        ),
        Output::Json => println!("{}", json!({ "clock_accepted_ms": now.0 })),
    }
    Ok(0)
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
        println!("{}", to_text(finding, width, colours));
    }
    let problems = count(findings, State::Problem);
    let advice = count(findings, State::Advice);
    println!("Problems: {problems}. Advice: {advice}. Nothing was changed.");
}

fn to_text(finding: &Finding, width: usize, colours: bool) -> String {
    let name = format!("{:<7}", finding.state.name());
    let name = match finding.state {
        _ if !colours => name,
        State::Ok => format!("\x1b[32m{name}\x1b[0m"),
        State::Advice => format!("\x1b[33m{name}\x1b[0m"),
        State::Problem => format!("\x1b[1;31m{name}\x1b[0m"),
    };
    let mut text = format!("  {name}  {:<width$}  {}", finding.what, finding.found);
    for fix in &finding.fixes {
        text.push_str(&format!("\n           {:<width$}  $ {fix}", ""));
    }
    text
}

fn to_json(findings: &[Finding]) -> serde_json::Value {
    json!({
        "problems": count(findings, State::Problem),
        "advice": count(findings, State::Advice),
        "findings": findings,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_finding_shows_its_fixes_below_it_and_colours_only_if_enabled() {
        let finding = Finding::ok("machine", "swap", "/swap is in use").advice(["sudo swapoff -a"]);

        let plain = to_text(&finding, 6, false);
        assert_eq!(
            plain,
            "  advice   swap    /swap is in use\n                   $ sudo swapoff -a"
        );
        assert!(to_text(&finding, 6, true).contains("\x1b[33madvice"));
    }
}
