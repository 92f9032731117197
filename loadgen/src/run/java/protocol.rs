//! What loadgen and a client program say to each other.
//!
//! loadgen creates the topic and starts the program with the `KEY=VALUE` words of [`arguments`].
//! The program joins a group, and runs two phases: the warm-up and the measurement. Record n of a
//! phase is due n / rate after its start, and all its latencies count from then, so a stall shows
//! in every record that it delayed. Records that are unsent shortly after the end are dropped. A
//! phase is over when all others are acknowledged and consumed, so the measurement starts with
//! empty queues. The program prints one line of JSON for each [`Event`] of the measurement.

use std::path::Path;
use std::time::Duration;

use serde::Deserialize;
use thalweg_load::{
    GroupProtocol, Keys, Latencies, Length, Observer, Outcome, Plan, Side, Verdict,
};

use thalweg_load::process::ProcessSample;

use crate::run::observer::JvmSample;

/// One line of the client's output.
#[derive(Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Event {
    Begin,
    Second(Sample),
    End,
    /// The responses that arrived after the end of the schedule.
    Rest(Sample),
    /// The clients compare offsets by a checksum, so `misplaced` is at most 1.
    Verdict(Verdict),
}

/// What the client measured since its previous sample.
#[derive(Default, Deserialize)]
pub struct Sample {
    /// The time from a record's due time until `send` returned, as (nanoseconds, count).
    pub sent: Vec<(u64, u64)>,
    /// The time until its acknowledgement.
    pub published: Vec<(u64, u64)>,
    /// The time until `poll` returned it.
    pub received: Vec<(u64, u64)>,
    /// The number of Produce requests that were answered.
    requests: u64,
    /// The same for Fetch. Only the Java client reports this field and the following ones.
    #[serde(default)]
    fetches: u64,
    #[serde(default)]
    pub gc_ms: f64,
    /// The producers' own metrics. They have no value in a second without requests.
    pub queue_ms: Option<f64>,
    pub request_ms: Option<f64>,
    pub request_ms_max: Option<f64>,
}

/// The output of a client so far.
#[derive(Default)]
pub struct Output {
    pub seconds: Vec<Sample>,
    rest: Sample,
    verdict: Option<Verdict>,
    /// The client's resource usage at the start and the end of the measurement.
    pub client: [Option<ProcessSample>; 2],
    /// The same for its JIT compiler, if it is a JVM.
    jvm: [Option<JvmSample>; 2],
}

/// Returns the program's arguments. `properties` is a file with the settings for TLS and SASL.
pub fn arguments(plan: &Plan, properties: Option<&Path>) -> Result<Vec<String>, String> {
    let (Some(rate), Length::Time(time), 1) = (plan.rate, plan.length, plan.topics) else {
        return Err("this client needs --rate, --seconds and a single topic".to_owned());
    };
    plan.check().map_err(|it| it.to_string())?;
    let is_classic = plan.group_protocol == GroupProtocol::Classic && plan.transaction.is_none();
    if plan.burst.is_some() || plan.payloads.is_some() || !is_classic {
        let why = "this client has no bursts, payload files, transactions or newer group protocols";
        return Err(why.to_owned());
    }
    let warm_up = plan.warm_up.as_secs_f64().ceil();
    let seconds = time.as_secs_f64().ceil().max(1.0);
    if rate as f64 * (warm_up + seconds) > f64::from(i32::MAX) {
        return Err("this client sends at most 2^31 records: lower --rate or --seconds".to_owned());
    }
    let keys = match plan.keys {
        Keys::None => 0,
        Keys::Uniform(count) | Keys::Zipf(count, _) => count.min(i32::MAX.unsigned_abs()),
    };
    // Kafka's clients refuse idempotence without acks=all.
    let is_idempotent = plan.idempotent && plan.acks == -1;
    let mut arguments = vec![
        format!("bootstrap.servers={}", plan.address),
        format!("topic={}", plan.topic),
        format!("partitions={}", plan.partitions),
        format!("producers={}", plan.producers),
        format!("keys={keys}"),
        format!("rate={rate}"),
        format!("record.bytes={}", plan.record_bytes.least()),
        format!("warm.up.seconds={warm_up}"),
        format!("seconds={seconds}"),
        format!("acks={}", plan.acks),
        format!("enable.idempotence={is_idempotent}"),
        format!("linger.ms={}", plan.linger.as_millis()),
        format!("batch.size={}", plan.batch_bytes.0),
        format!("fetch.max.bytes={}", plan.fetch_bytes.0),
        format!("max.partition.fetch.bytes={}", plan.fetch_partition_bytes.0),
    ];
    arguments.extend(properties.map(|it| format!("command.config={}", it.display())));
    Ok(arguments)
}

impl Output {
    pub fn apply(&mut self, event: Event, pid: u32, observer: &mut dyn Observer) {
        match event {
            Event::Begin => {
                self.client[0] = ProcessSample::of(pid);
                self.jvm[0] = JvmSample::of(&[pid]);
                observer.measuring_begins();
            }
            Event::Second(sample) => {
                let [published, received] = [&sample.published, &sample.received].map(histogram);
                self.seconds.push(sample);
                let at = Duration::from_secs(self.seconds.len() as u64);
                observer.second_measured(at, &published, &received);
            }
            Event::End => {
                self.client[1] = ProcessSample::of(pid);
                self.jvm[1] = JvmSample::of(&[pid]);
                observer.measuring_ends();
            }
            Event::Rest(sample) => self.rest = sample,
            Event::Verdict(verdict) => self.verdict = Some(verdict),
        }
    }

    /// Returns the JIT compiler's share of the client's CPU time in the measurement.
    pub fn compiler_share(&self) -> Option<f64> {
        let [before, after] = &self.jvm;
        after.as_ref()?.compiler_share_since(before.as_ref()?)
    }

    pub fn outcome(&self, plan: &Plan) -> Result<Outcome, String> {
        let verdict = self.verdict.clone();
        let verdict = verdict.ok_or("the client did not verify its records")?;
        let record_bytes = plan.record_bytes.least() as u64;
        // Responses after the end do not count for the rate, but a final stall must not be hidden.
        let all = || self.seconds.iter().chain([&self.rest]);
        let seconds = self.seconds.len() as u64;
        let rate = plan.rate.unwrap_or_default();
        let due = rate * seconds;
        if due == 0 {
            return Err("the client measured nothing".to_owned());
        }
        let slips = histogram(all().flat_map(|it| &it.sent));
        let unsent = due.saturating_sub(slips.len());
        let side = |pairs: fn(&Sample) -> &Vec<(u64, u64)>| {
            let records = self.seconds.iter().flat_map(pairs).map(|it| it.1).sum();
            let mut latencies = histogram(all().flat_map(pairs));
            // The unsent records are the last ones due. They have waited until the end at least.
            for from_end in 1..=unsent {
                latencies.saturating_record(from_end * 1_000_000_000 / rate);
            }
            Side {
                records,
                bytes: records * record_bytes,
                latencies,
                ..Side::default()
            }
        };
        let produced = Side {
            requests: self.seconds.iter().map(|it| it.requests).sum(),
            overdue: unsent,
            slips,
            ..side(|it| &it.published)
        };
        let consumed = Side {
            requests: self.seconds.iter().map(|it| it.fetches).sum(),
            ..side(|it| &it.received)
        };
        // If only the consumer falls behind, the end-to-end latency is still that of a queue.
        let kept = produced.records.min(consumed.records);
        Ok(Outcome {
            rate_wanted: plan.rate,
            rate_kept: Some(kept as f64 / due as f64),
            produced,
            consumed,
            elapsed: Duration::from_secs(seconds),
            verdict,
            ..Outcome::default()
        })
    }
}

pub fn histogram<'a>(pairs: impl IntoIterator<Item = &'a (u64, u64)>) -> Latencies {
    let mut latencies = Side::default().latencies;
    for (ns, count) in pairs {
        latencies.saturating_record_n(*ns, *count);
    }
    latencies
}
