//! The stages of Produce and Fetch requests, over all shards.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use serde_json::{Map, Value, json};

use super::text::{add_header, add_histogram, labels};
use thalweg_base::stages::{
    SLOW_REQUESTS_MAX, SLOW_REQUESTS_WINDOW, SlowRequest, Stage, StageReport, TimedApi,
};
use thalweg_base::{Metric, ShardId, Span, SpanHistogram, WallMs};
use thalweg_runtime::durations::StageDurations;

static STAGE_SECONDS: Metric = Metric::histogram(
    "thalweg_request_stage_seconds",
    "Time that Produce and Fetch requests spent in each stage. A request counts in every stage of \
     its API, and the stages add up to its total.",
)
.by(&["api", "stage"]);

/// The last report of each shard.
#[derive(Default)]
pub(super) struct Stages {
    reports: BTreeMap<ShardId, StageReport>,
    pub durations: BTreeMap<ShardId, StageDurations>,
}

impl Stages {
    pub(super) fn update(&mut self, shard: ShardId, report: StageReport) {
        self.reports.insert(shard, report);
    }

    /// Returns the histogram of a stage, or of whole requests without the wait that they asked for.
    pub(super) fn sum(&self, api: TimedApi, stage: Option<Stage>) -> SpanHistogram {
        let mut sum = SpanHistogram::default();
        for report in self.reports.values() {
            let histogram = match stage {
                Some(stage) => &report.histograms[api as usize][stage],
                None => &report.totals[api as usize],
            };
            for (all, count) in sum.counts.iter_mut().zip(histogram.counts) {
                *all += count;
            }
            sum.sum_ns = sum.sum_ns.saturating_add(histogram.sum_ns);
        }
        sum
    }

    /// Returns the same durations as `sum`, in the buckets of a `FineHistogram`.
    pub(super) fn fine_counts(&self, api: TimedApi, stage: Option<Stage>) -> Vec<u64> {
        let (mut sum, mut requests) = (vec![0], 0);
        for durations in self.durations.values() {
            let totals = &durations.totals[api as usize];
            let counts = stage
                .map_or(totals, |it| &durations.stages[api as usize][it])
                .counts();
            sum.resize(sum.len().max(counts.len()), 0);
            sum.iter_mut()
                .zip(counts)
                .for_each(|(all, count)| *all += count);
            requests += totals.counts().iter().sum::<u64>();
        }
        // The other requests have spent no time in this stage.
        let counted: u64 = sum.iter().sum();
        sum[0] += requests - counted;
        while sum.pop_if(|it| *it == 0).is_some() {}
        sum
    }

    /// Appends the histograms, summed over the shards, in Prometheus' text format.
    pub(super) fn render(&self, out: &mut String) {
        add_header(out, &STAGE_SECONDS);
        for api in TimedApi::ALL {
            for stage in api.stages() {
                let sum = self.sum(api, Some(*stage));
                let labels = labels(&STAGE_SECONDS, &[Some(api.name()), Some(stage.name())]);
                add_histogram(out, STAGE_SECONDS.name, &labels, &sum);
            }
        }
    }

    /// Returns the slowest requests of the minute before `now` as JSON, slowest first.
    pub(super) fn slowest(&self, now: WallMs) -> Vec<Value> {
        // An idle shard may not report that its requests have expired.
        let oldest = WallMs(now.0 - (SLOW_REQUESTS_WINDOW.0 / 1_000_000) as i64);
        let mut requests = Vec::new();
        for (shard, report) in &self.reports {
            let recent = report.slowest.iter().filter(|it| it.ended > oldest);
            requests.extend(recent.map(|request| (*shard, request)));
        }
        requests.sort_by_key(|(_, request)| Reverse(request.delay()));
        let requests = requests.into_iter().take(SLOW_REQUESTS_MAX);
        requests.map(|(shard, it)| to_json(shard, it)).collect()
    }
}

fn to_json(shard: ShardId, request: &SlowRequest) -> Value {
    let seconds = |span: Span| Value::from(span.0 as f64 / 1e9);
    let stages = request.api.stages().iter();
    let stages = stages.map(|stage| (stage.name().to_owned(), seconds(request.stages[*stage])));
    let stages: Map<String, Value> = stages.collect();
    json!({
        "api": request.api.name(),
        "client_id": request.client_id,
        "topic": request.topic,
        "shard": shard.0,
        "ended_ms": request.ended.0,
        "total_seconds": seconds(request.total),
        "stage_seconds": stages,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the report of a shard whose Fetch requests each spent some milliseconds in a stage.
    fn report(client_id: &str, ended: i64, requests: &[(Stage, u64)]) -> StageReport {
        let mut report = StageReport::default();
        for (stage, millis) in requests {
            let mut request = SlowRequest {
                api: TimedApi::Fetch,
                ended: WallMs(ended),
                client_id: client_id.to_owned(),
                total: Span::millis(*millis),
                ..SlowRequest::default()
            };
            request.stages[*stage] = request.total;
            report.histograms[TimedApi::Fetch as usize][*stage].note(request.total);
            report.slowest.push(request);
        }
        report
    }

    #[test]
    fn the_histograms_are_the_sum_of_each_shards_last_report() {
        let (mut stages, mut text) = (Stages::default(), String::new());
        stages.update(ShardId(0), report("", 0, &[(Stage::Disk, 900)]));
        stages.update(ShardId(0), report("", 0, &[(Stage::Disk, 1)]));
        stages.update(ShardId(1), report("", 0, &[(Stage::Disk, 4)]));

        stages.render(&mut text);

        for line in [
            "_bucket{api=\"Fetch\",stage=\"disk\",le=\"0.001\"} 1\n",
            "_sum{api=\"Fetch\",stage=\"disk\"} 0.005\n",
            "_count{api=\"Fetch\",stage=\"disk\"} 2\n",
            "_count{api=\"Produce\",stage=\"replicas\"} 0\n",
        ] {
            assert!(text.contains(line), "{line}{text}");
        }
        assert!(!text.contains("api=\"Fetch\",stage=\"replicas\""), "{text}");
    }

    #[test]
    fn the_slowest_requests_are_ranked_over_all_shards_and_expire() {
        let (mut stages, markup) = (Stages::default(), "\"}<b>\n");
        stages.update(ShardId(0), report("old", 1_000, &[(Stage::Disk, 900)]));
        stages.update(ShardId(1), report("idle", 9_000, &[(Stage::Wait, 500); 32]));
        stages.update(ShardId(2), report(markup, 9_000, &[(Stage::Socket, 20)]));

        let requests = stages.slowest(WallMs(61_000));

        assert_eq!(requests.len(), SLOW_REQUESTS_MAX);
        assert!(requests[1..].iter().all(|it| it["client_id"] == "idle"));
        let expected = json!({
            "api": "Fetch", "client_id": markup, "topic": null, "shard": 2, "ended_ms": 9_000,
            "total_seconds": 0.02,
            "stage_seconds": {
                "throttle": 0.0, "queue": 0.0, "mesh": 0.0, "wait": 0.0, "disk": 0.0,
                "earlier_responses": 0.0, "socket": 0.02,
            },
        });
        assert_eq!(requests[0], expected);
    }
}
