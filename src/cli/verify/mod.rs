//! `thalweg cluster verify`: checks and compares the replicas of a running cluster.

mod report;

use clap::Args;

use super::arguments::Broker;
use super::{Failure, hint};
use report::Report;
use thalweg_client::Connector;
use thalweg_client::admin::verify::Verification;
use thalweg_server::values::byte_count::parse_byte_rate;

/// Flags of `cluster verify`.
#[derive(Args, Clone, Debug)]
pub struct Verify {
    /// Verify only this topic; may be repeated [default: all, including internal topics].
    #[arg(long = "topic", value_name = "NAME")]
    pub topics: Vec<String>,
    /// Maximum bytes to read per second, across all nodes, such as 100MiB or 100MiB/s.
    #[arg(long, value_name = "BYTES", default_value = "50MiB", value_parser = parse_rate)]
    pub rate: u64,
    #[command(flatten)]
    pub broker: Broker,
}

pub(crate) fn parse_rate(text: &str) -> Result<u64, String> {
    match parse_byte_rate(text)? {
        0 => Err("the rate must be above 0".to_owned()),
        rate => Ok(rate),
    }
}

pub fn run(options: &Verify, connector: &Connector) -> Result<u8, Failure> {
    let admin = options.broker.admin(connector);
    let verification = Verification::prepare(&admin, &options.topics, options.rate)?;
    let mut report = Report::new(verification.client.node_numbers());
    hint("Reading every replica; --rate sets how fast.");
    let _waiting = thalweg_client::Waiting::begin(|| "every replica is being read".to_owned());
    report.bytes_read =
        verification.run(&mut |topic, partition, outcome| report.add(topic, partition, outcome))?;
    options.broker.print(&report, report.to_json())?;
    Ok(report.exit_code())
}
