//! Apache's Java producer and consumer as the client of a run at a fixed rate.
//!
//! Knows: how to start `FixedRate.java`, and its output.
//! Must not know: which broker it drives.
//! Start reading at `measure`.

mod report;

use std::fs;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use serde::Deserialize;
use thalweg_load::admin::Admin;
use thalweg_load::{Latencies, Length, Observer, Outcome, Plan, Side, Verdict};

pub use report::JavaReport;

use crate::brokers::{KAFKA_VERSION, child_command, kafka_jars};
use crate::observer::RunObserver;
use crate::process::ProcessSample;
use crate::report::Report;
use crate::security::ClientProperties;
use crate::timeline::interval_of;

/// The preset that uses this client.
pub const JAVA_PRESET: &str = "java-50k";

const SOURCE: &str = include_str!("FixedRate.java");
/// The flags of `kafka-run-class.sh` for the collector, and a heap that is never resized.
const JAVA_FLAGS: &str = "-Xms512m -Xmx512m -XX:+UseG1GC -XX:MaxGCPauseMillis=20";

/// One line of the client's output.
#[derive(Deserialize)]
#[serde(rename_all = "lowercase")]
enum Event {
    Begin,
    Second(Sample),
    End,
    /// The responses that arrived after the end of the schedule.
    Rest(Sample),
    Verdict(Verdict),
}

/// What the client measured since its previous sample.
#[derive(Default, Deserialize)]
struct Sample {
    /// The time from a record's due time until `send` returned, as (nanoseconds, count).
    sent: Vec<(u64, u64)>,
    /// The time until its acknowledgement.
    published: Vec<(u64, u64)>,
    /// The time until `poll` returned it.
    received: Vec<(u64, u64)>,
    gc_ms: f64,
    /// The producer's own metrics. They have no value in a second without requests.
    queue_ms: Option<f64>,
    request_ms: Option<f64>,
    request_ms_max: Option<f64>,
}

/// The output of a client so far.
#[derive(Default)]
struct Output {
    seconds: Vec<Sample>,
    rest: Sample,
    verdict: Option<Verdict>,
    /// The JVM's resource usage at the start and the end of the measurement.
    client: [Option<ProcessSample>; 2],
}

/// Runs the plan's rate, record size, batch size, linger and acks on a new topic. `properties` has
/// the settings for TLS and SASL.
pub fn measure(
    broker: &str,
    plan: &Plan,
    properties: &ClientProperties,
    mut observer: RunObserver<'_>,
) -> Result<(Report, Outcome), String> {
    let mut command = command(plan, properties.file.as_deref())?;
    let connect = || Admin::connect_as(plan.address, &properties.connector);
    let created = connect().and_then(|mut admin| admin.create_topics(plan));
    created.map_err(|it| it.to_string())?;
    observer.plan(plan.length);
    let source = std::env::temp_dir().join(format!("{}.java", plan.topic));
    let ran = fs::write(&source, SOURCE)
        .and_then(|()| command.arg(&source).spawn())
        .map_err(|error| format!("java: {error}"))
        .and_then(|child| read_output(child, &mut observer));
    let _ = fs::remove_file(&source);
    let deleted = connect().and_then(|mut admin| admin.delete_topics(plan));
    let output = ran?;
    deleted.map_err(|it| it.to_string())?;
    let outcome = output.outcome(plan)?;
    observer.replace_client(output.client);
    let interval = interval_of(plan.length).as_secs() as usize;
    let report = Report {
        java: (outcome.holds()).then(|| JavaReport::new(&output.seconds, interval)),
        ..observer.report(JAVA_PRESET, broker, &outcome)
    };
    Ok((report, outcome))
}

fn command(plan: &Plan, properties: Option<&Path>) -> Result<Command, String> {
    let (Some(rate), Length::Time(time), 1) = (plan.rate, plan.length, plan.topics) else {
        return Err("the Java client needs --rate, --seconds and a single topic".to_owned());
    };
    plan.check().map_err(|it| it.to_string())?;
    let whole_seconds = |time: Duration| time.as_secs_f64().ceil();
    let mut command = child_command("java");
    command
        .args(JAVA_FLAGS.split(' '))
        .arg("-cp")
        .arg(kafka_jars(KAFKA_VERSION)?.join("*"))
        .args([
            format!("-Dbootstrap.servers={}", plan.address),
            format!("-Dtopic={}", plan.topic),
            format!("-Drate={rate}"),
            format!("-Drecord.bytes={}", plan.record_bytes.least()),
            format!("-Dwarm.up.seconds={}", whole_seconds(plan.warm_up)),
            format!("-Dseconds={}", whole_seconds(time).max(1.0)),
            format!("-Dacks={}", plan.acks),
            format!("-Dlinger.ms={}", plan.linger.as_millis()),
            format!("-Dbatch.size={}", plan.batch_bytes.0),
        ])
        .args(properties.map(|it| format!("-Dcommand.config={}", it.display())))
        .stdin(Stdio::null())
        .stdout(Stdio::piped());
    Ok(command)
}

/// Reads the client's events until it exits, which it does by its own deadlines.
fn read_output(mut child: Child, observer: &mut RunObserver<'_>) -> Result<Output, String> {
    let mut output = Output::default();
    let stdout = child.stdout.take().map(BufReader::new);
    let lines = stdout.into_iter().flat_map(BufRead::lines);
    for line in lines.map_while(Result::ok) {
        match serde_json::from_str(&line) {
            Ok(event) => output.apply(event, child.id(), observer),
            // The client library logs its errors to standard output.
            Err(_) => eprintln!("{line}"),
        }
    }
    match child.wait().map_err(|error| format!("java: {error}"))? {
        status if status.success() => Ok(output),
        status => Err(format!(
            "the Java client, which needs a JDK 17, failed: {status}"
        )),
    }
}

impl Output {
    fn apply(&mut self, event: Event, pid: u32, observer: &mut dyn Observer) {
        match event {
            Event::Begin => {
                self.client[0] = ProcessSample::of(pid);
                observer.measuring_begins();
            }
            Event::Second(sample) => {
                let latencies = histogram(&sample.published);
                self.seconds.push(sample);
                if !latencies.is_empty() {
                    let at = Duration::from_secs(self.seconds.len() as u64);
                    observer.second_measured(at, &latencies);
                }
            }
            Event::End => {
                self.client[1] = ProcessSample::of(pid);
                observer.measuring_ends();
            }
            Event::Rest(sample) => self.rest = sample,
            Event::Verdict(verdict) => self.verdict = Some(verdict),
        }
    }

    fn outcome(&self, plan: &Plan) -> Result<Outcome, String> {
        let verdict = self.verdict.clone();
        let verdict = verdict.ok_or("the Java client did not verify its records")?;
        let record_bytes = plan.record_bytes.least() as u64;
        // Responses after the end do not count for the rate, but a final stall must not be hidden.
        let all = || self.seconds.iter().chain([&self.rest]);
        let side = |pairs: fn(&Sample) -> &Vec<(u64, u64)>| {
            let records = self.seconds.iter().flat_map(pairs).map(|it| it.1).sum();
            Side {
                records,
                bytes: records * record_bytes,
                latencies: histogram(all().flat_map(pairs)),
                ..Side::default()
            }
        };
        let mut produced = side(|it| &it.published);
        produced.slips = histogram(all().flat_map(|it| &it.sent));
        let seconds = self.seconds.len() as u64;
        let share = |rate: u64| (produced.records as f64 / (rate * seconds) as f64).min(1.0);
        Ok(Outcome {
            rate_wanted: plan.rate,
            rate_kept: plan.rate.map(share),
            produced,
            consumed: side(|it| &it.received),
            elapsed: Duration::from_secs(seconds),
            verdict,
            ..Outcome::default()
        })
    }
}

fn histogram<'a>(pairs: impl IntoIterator<Item = &'a (u64, u64)>) -> Latencies {
    let mut latencies = Side::default().latencies;
    for (ns, count) in pairs {
        latencies.saturating_record_n(*ns, *count);
    }
    latencies
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::observer::LocalBroker;

    /// Returns the report of a client whose last 100 of 300 records were acknowledged 5 s late.
    fn report(lost: u64) -> Report {
        let sample = |ns: u64| {
            let pairs = [(ns, 100)];
            serde_json::json!({ "sent": pairs, "published": pairs, "received": pairs, "gc_ms": 3 })
        };
        let verdict = Verdict {
            lost,
            ..Verdict::default()
        };
        let lines = serde_json::json!([
            { "begin": null },
            { "second": sample(2_000_000) },
            { "second": sample(2_000_000) },
            { "second": { "sent": [], "published": [], "received": [], "gc_ms": 0 } },
            { "end": null },
            { "rest": sample(5_000_000_000) },
            { "verdict": verdict },
        ]);
        let plan = Plan {
            rate: Some(100),
            ..Plan::new(([127, 0, 0, 1], 1).into(), "t")
        };
        let mut observer = RunObserver::new(LocalBroker::default(), None);
        observer.plan(plan.length);
        let mut output = Output::default();
        for event in serde_json::from_value::<Vec<Event>>(lines).unwrap() {
            output.apply(event, std::process::id(), &mut observer);
        }
        observer.report(JAVA_PRESET, "a", &output.outcome(&plan).unwrap())
    }

    #[test]
    fn a_stall_at_the_end_lowers_the_rate_and_counts_as_latency() {
        let report = report(0);

        assert_eq!(report.rate_kept, Some(2.0 / 3.0));
        assert_eq!(report.timeline.p99_us.len(), 2);
        assert!(report.produced.unwrap().latency_us.unwrap().p99 >= 5e6);
    }

    #[test]
    fn a_run_that_lost_a_record_has_no_latencies() {
        let report = report(1);

        assert!(!report.is_valid());
        assert!(report.latency().is_none() && report.timeline.is_empty());
    }
}
