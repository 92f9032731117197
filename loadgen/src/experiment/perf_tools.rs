//! Apache's `kafka-producer-perf-test` and `kafka-consumer-perf-test` as the client of a run.
//!
//! Their records carry no stamps, so they are only counted: the consumer must read them all.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use thalweg_load::Plan;
use thalweg_load::admin::Admin;

use crate::base::security::ClientProperties;
use crate::brokers::{child_command, tool_jars};
use crate::report::{Report, SideReport};
use crate::workload::settings::Settings;
use crate::workload::topic::fresh_topic;

/// The name of these runs and of their files.
pub const APACHE_TOOLS: &str = "apache-tools";

pub struct PerfTools {
    jars: PathBuf,
    /// The run's settings, of which only the topic settings are used.
    settings: Settings,
    records: u64,
}

impl PerfTools {
    /// Fetches the tools by Maven if they are not there yet.
    pub fn new(settings: Settings, records: u64) -> Result<Self, String> {
        Ok(Self {
            jars: tool_jars()?,
            settings,
            records,
        })
    }

    /// Returns the producer's arguments, except broker and topic. Half of the records warm up its
    /// JVM.
    pub fn producer_arguments(&self) -> String {
        format!(
            "--num-records {} --warmup-records {} --record-size 100 --throughput -1 \
             --command-property batch.size=65536",
            self.records,
            self.records / 2
        )
    }

    /// Returns the consumer's arguments. It commits no offsets, so that no group is left behind.
    pub fn consumer_arguments(&self) -> String {
        format!(
            "--num-records {} --command-property enable.auto.commit=false",
            self.records
        )
    }

    /// Writes and reads a new topic. Returns the rates, and the producer's own summary.
    pub fn run(
        &self,
        address: SocketAddr,
        client: &ClientProperties,
    ) -> Result<(Report, String), String> {
        let (connector, properties) = (&client.connector, client.file.as_deref());
        let topic = fresh_topic(APACHE_TOOLS);
        let plan = self
            .settings
            .clone()
            .on_cluster(address, connector, &topic)?
            .plan(address, &topic);
        let mut admin = Admin::connect(address, connector).map_err(|it| it.to_string())?;
        admin.create_topics(&plan).map_err(|it| it.to_string())?;
        let java = |class, arguments: String| self.java(class, &arguments, &plan, properties);
        let produced = java("ProducerPerformance", self.producer_arguments());
        let ran = produced.and_then(|produced| {
            let consumed = java("ConsumerPerformance", self.consumer_arguments())?;
            parse(&produced, &consumed, self.records).ok_or_else(|| {
                format!(
                    "the tools did not move {} records:\n{produced}{consumed}",
                    self.records
                )
            })
        });
        let deleted = admin.delete_topics(&plan).map_err(|it| it.to_string());
        ran.and_then(|ran| deleted.map(|()| ran))
    }

    fn java(
        &self,
        class: &str,
        arguments: &str,
        plan: &Plan,
        properties: Option<&Path>,
    ) -> Result<String, String> {
        let flag = properties.map(|file| ["--command-config".as_ref(), file.as_os_str()]);
        let output = child_command("java")
            .args(["-Xmx512m", "-cp"])
            .arg(self.jars.join("*"))
            .arg(format!("org.apache.kafka.tools.{class}"))
            .args(["--bootstrap-server", &plan.address.to_string()])
            .args(["--topic", &plan.topic])
            .args(arguments.split(' '))
            .args(flag.into_iter().flatten())
            .stdin(Stdio::null())
            .output()
            .map_err(|error| format!("java: {error}"))?;
        if output.status.success() {
            Ok(String::from_utf8_lossy(&output.stdout).into_owned())
        } else {
            Err(format!(
                "{class}: {}",
                String::from_utf8_lossy(&output.stderr)
            ))
        }
    }
}

/// Takes the producer's rate after its warm-up, and the consumer's after it has joined its group.
fn parse(produced: &str, consumed: &str, records: u64) -> Option<(Report, String)> {
    let summary = produced
        .lines()
        .rfind(|it| it.contains("steady state records sent"))?;
    let produce_rate = summary.split_once(" records/sec")?.0.rsplit(' ').next()?;
    let names = consumed.lines().find(|it| it.starts_with("start.time"))?;
    let column = |name| {
        let at = names.split(", ").position(|it| it == name)?;
        consumed.lines().last()?.split(", ").nth(at)
    };
    let side = |rate: &str| {
        Some(SideReport {
            records,
            // Java prints the decimal separator of the user's locale.
            records_per_second: Some(rate.replace(',', ".").parse().ok()?),
            ..SideReport::default()
        })
    };
    let mut report = Report {
        name: APACHE_TOOLS.to_owned(),
        produced: Some(side(produce_rate)?),
        consumed: Some(side(column("fetch.nMsg.sec")?)?),
        ..Report::default()
    };
    report.ledger.holds = column("data.consumed.in.nMsg")?.parse() == Ok(records);
    report.is_valid().then(|| (report, summary.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    const PRODUCED: &str = "\
        2000 records sent, 100.5 records/sec (0.01 MB/sec), 9.00 ms avg latency\n\
        1000 steady state records sent, 300.5 records/sec (0.03 MB/sec), 2.00 ms avg latency\n";
    const CONSUMED: &str = "\
        start.time, end.time, data.consumed.in.MB, MB.sec, data.consumed.in.nMsg, nMsg.sec, \
        rebalance.time.ms, fetch.time.ms, fetch.MB.sec, fetch.nMsg.sec\n\
        10:00:00:000, 10:00:04:000, 0.2, 0.05, 2000, 500.0, 2000, 2000, 0.1, 1000.0\n";

    #[test]
    fn rates_leave_out_the_warm_up_and_the_rebalance() {
        let (report, _) = parse(PRODUCED, CONSUMED, 2_000).unwrap();

        assert_eq!(report.produced_rate(), Ok(300.5));
        assert_eq!(report.consumed.unwrap().records_per_second, Some(1e3));
    }

    #[test]
    fn a_run_with_a_missing_record_has_no_rates() {
        assert!(parse(PRODUCED, CONSUMED, 2_001).is_none());
    }
}
