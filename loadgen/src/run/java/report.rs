//! What the Java client measures about itself, which separates its share of a latency from the
//! broker's.

use std::fmt::Write;

use serde::{Deserialize, Serialize};

use super::protocol::{Output, Sample, histogram};

#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct JavaReport {
    pub whole: ClientTimes,
    pub intervals: Vec<ClientTimes>,
    /// The JIT compiler's share of the client's CPU time, which is small once the client is warm.
    pub compiler_share: Option<f64>,
}

/// The times of a part of the run, in milliseconds.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct ClientTimes {
    pub end_seconds: usize,
    /// The p99 from a record's due time until its acknowledgement.
    pub publish_p99: Option<f64>,
    /// The p99 from a record's due time until the consumer has it.
    pub end_to_end_p99: Option<f64>,
    /// The p99 from a record's due time until `send` returned. The broker adds to it only if the
    /// producer's buffer is full.
    pub send_p99: Option<f64>,
    /// The mean of `record-queue-time-avg`: linger, and the wait for the sender thread.
    pub queue_mean: Option<f64>,
    /// The mean of `request-latency-avg`: the broker's time, and the wait for the sender thread.
    pub request_mean: Option<f64>,
    pub request_max: Option<f64>,
    /// The total time of garbage collection.
    pub gc: f64,
}

impl JavaReport {
    pub(super) fn new(output: &Output, interval: usize) -> Self {
        let seconds = &output.seconds;
        let times = |(at, part): (usize, &[Sample])| ClientTimes::new(at * interval, part);
        Self {
            whole: ClientTimes::new(0, seconds),
            intervals: seconds.chunks(interval).enumerate().map(times).collect(),
            compiler_share: output.compiler_share(),
        }
    }

    pub fn write(&self, out: &mut String) {
        out.push_str(
            "  the Java client, in ms\n   until publish p99 end-to-end p99 send() p99 queue mean \
             request mean request max      GC\n",
        );
        for it in &self.intervals {
            let _ = write!(out, "{:>6} s", it.end_seconds);
            for (value, width) in [
                (it.publish_p99, 12),
                (it.end_to_end_p99, 15),
                (it.send_p99, 11),
                (it.queue_mean, 11),
                (it.request_mean, 13),
                (it.request_max, 12),
                (Some(it.gc), 8),
            ] {
                let text = value.map_or("-".to_owned(), |ms| format!("{ms:.2}"));
                let _ = write!(out, "{text:>width$}");
            }
            out.push('\n');
        }
    }
}

impl ClientTimes {
    fn new(start_seconds: usize, seconds: &[Sample]) -> Self {
        let p99 = |pairs: fn(&Sample) -> &Vec<(u64, u64)>| {
            let latencies = histogram(seconds.iter().flat_map(pairs));
            (!latencies.is_empty()).then(|| latencies.value_at_quantile(0.99) as f64 / 1e6)
        };
        let mean = |metric: fn(&Sample) -> Option<f64>| {
            let values: Vec<f64> = seconds.iter().filter_map(metric).collect();
            (!values.is_empty()).then(|| values.iter().sum::<f64>() / values.len() as f64)
        };
        let maxima = seconds.iter().filter_map(|it| it.request_ms_max);
        Self {
            end_seconds: start_seconds + seconds.len(),
            publish_p99: p99(|it| &it.published),
            end_to_end_p99: p99(|it| &it.received),
            send_p99: p99(|it| &it.sent),
            queue_mean: mean(|it| it.queue_ms),
            request_mean: mean(|it| it.request_ms),
            request_max: maxima.reduce(f64::max),
            gc: seconds.iter().map(|it| it.gc_ms).sum(),
        }
    }
}
