//! Where requests spent their time in the broker, from `thalweg_request_stage_seconds`.

use std::fmt::Write;

use serde::{Deserialize, Serialize};

use super::label;
use crate::base::text::{counted, time};

/// The cumulative time of every API and stage, in the broker's order.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct StageTotals(Vec<StageTotal>);

#[derive(Clone, Debug, Default, PartialEq)]
struct StageTotal {
    api: String,
    stage: String,
    seconds: f64,
    requests: f64,
}

/// The mean time per stage of one API's requests in the measured phase.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
pub struct StageMeans {
    pub api: String,
    pub requests: u64,
    /// Each stage with its mean in microseconds. They add up to the mean time in the broker.
    pub mean_us: Vec<(String, f64)>,
}

impl StageTotals {
    /// Adds a sample, if it is the sum or the count of a stage. The count follows the sum.
    pub fn add(&mut self, name: &str, labels: &str, value: f64) {
        let owned = |name| label(labels, name).unwrap_or_default().to_owned();
        match (name, self.0.last_mut()) {
            ("thalweg_request_stage_seconds_sum", _) => self.0.push(StageTotal {
                api: owned("api"),
                stage: owned("stage"),
                seconds: value,
                requests: 0.0,
            }),
            ("thalweg_request_stage_seconds_count", Some(last)) => last.requests = value,
            _ => {}
        }
    }

    /// Adds the totals of another node.
    pub fn absorb(&mut self, other: Self) {
        for more in other.0 {
            let is_same = |it: &&mut StageTotal| it.api == more.api && it.stage == more.stage;
            match self.0.iter_mut().find(is_same) {
                Some(sum) => {
                    sum.seconds += more.seconds;
                    sum.requests += more.requests;
                }
                None => self.0.push(more),
            }
        }
    }

    /// Returns the means of the APIs that had requests since `before`.
    pub fn means_since(&self, before: &Self) -> Vec<StageMeans> {
        let grown = |after: &StageTotal| {
            let mut earlier = before.0.iter();
            let earlier = earlier.find(|it| it.api == after.api && it.stage == after.stage);
            let (seconds, requests) = earlier.map_or((0.0, 0.0), |it| (it.seconds, it.requests));
            (after.seconds - seconds, after.requests - requests)
        };
        let apis = self.0.chunk_by(|one, next| one.api == next.api);
        let means = apis.filter_map(|stages| {
            let (_, requests) = grown(&stages[0]);
            let mean = |it: &StageTotal| (it.stage.clone(), grown(it).0 * 1e6 / requests);
            // The difference can be negative if the broker has restarted.
            let is_valid = requests > 0.0 && stages.iter().all(|it| grown(it).0 >= 0.0);
            is_valid.then(|| StageMeans {
                api: stages[0].api.clone(),
                requests: requests as u64,
                mean_us: stages.iter().map(mean).collect(),
            })
        });
        means.collect()
    }
}

impl StageMeans {
    /// Writes the total, and a line for each stage that took time.
    pub fn write(&self, out: &mut String) {
        let total: f64 = self.mean_us.iter().map(|(_, mean)| mean).sum();
        let (api, requests) = (&self.api, counted(self.requests, "request"));
        let _ = writeln!(
            out,
            "    {api:<12} {} in the broker, by the mean of {requests}",
            time(total)
        );
        for (stage, mean) in self.mean_us.iter().filter(|(_, mean)| *mean >= 0.5) {
            let (stage, share) = (stage.replace('_', " "), 100.0 * mean / total);
            let _ = writeln!(out, "      {stage:<17} {:>10} {share:>5.1} %", time(*mean));
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::brokers::metrics::{MetricsSample, ShardsReport};

    /// Returns the metrics after `count` Produce requests of 2 ms, and one earlier Fetch.
    fn sample(count: u32) -> MetricsSample {
        let seconds = f64::from(count) / 1e3;
        let series = [
            ("Produce", "throttle", 0.0, count),
            ("Produce", "write_group", 0.5 * seconds, count),
            ("Produce", "disk", 7.0 + 1.5 * seconds, count),
            ("Fetch", "disk", 1.0, 1),
        ];
        let lines = series.map(|(api, stage, sum, count)| {
            let name = "thalweg_request_stage_seconds";
            let labels = format!("api=\"{api}\",stage=\"{stage}\"");
            format!(
                "{name}_bucket{{{labels},le=\"+Inf\"}} {count}\n\
                 {name}_sum{{{labels}}} {sum}\n{name}_count{{{labels}}} {count}\n"
            )
        });
        MetricsSample::parse(&lines.concat())
    }

    #[test]
    fn the_report_has_the_mean_of_each_stage_in_the_measured_phase() {
        let report = ShardsReport::between(&sample(1_000), &sample(3_000), 0.0);

        let mut text = String::new();
        report.write(&mut text);
        let expected = [
            "    Produce      2.00 ms in the broker, by the mean of 2,000 requests",
            "      write group           500 us  25.0 %",
            "      disk                 1.50 ms  75.0 %",
        ];
        assert_eq!(text.lines().skip(1).collect::<Vec<_>>(), expected);
        let json = serde_json::to_string(&report).unwrap();
        assert_eq!(serde_json::from_str(&json).ok(), Some(report));
    }

    #[test]
    fn a_broker_that_has_restarted_has_no_stages() {
        let report = ShardsReport::between(&sample(3_000), &sample(1_000), 0.0);

        assert_eq!(report.stages, []);
    }

    #[test]
    fn a_report_from_before_the_stages_still_loads() {
        let old = r#"{"longest_stalls":[],"steered_share":1.0,"connections_moved":0}"#;

        let report: ShardsReport = serde_json::from_str(old).unwrap();

        assert_eq!((report.steered_share, report.stages), (Some(1.0), vec![]));
    }
}
