//! The stages of a shard's completed requests: histograms, and the slowest of the last minute.

use std::cmp::Reverse;
use std::collections::VecDeque;

use crate::connection::client_row::ChangedClients;
use crate::connection::slots::Slot;
use crate::connection::timings::{Timing, Timings};
use thalweg_base::client_activity::Count;
use thalweg_base::stages::{
    ByStage, SLOW_REQUESTS_MAX, SLOW_REQUESTS_WINDOW, SlowRequest, Stage, StageReport, TimedApi,
};
use thalweg_base::{Now, Span, SpanHistogram, Ticks, WallMs};
use thalweg_cluster::Uuid;
use thalweg_runtime::durations::StageDurations;
use thalweg_wire::ApiKey;

/// The slowest requests are kept for each interval of this length. With a single list, a burst
/// would displace the requests that are the slowest once the burst has expired.
const INTERVAL: Span = Span::seconds(5);

/// The maximum number of unused timings that are kept for reuse.
const SPARE_MAX: usize = 1_024;

/// The statistics of a shard. It exists only if metrics have a reader.
#[derive(Debug, Default)]
pub struct StageStats {
    pub clients: ChangedClients,
    /// The delays of each API's completed requests.
    totals: [SpanHistogram; TimedApi::ALL.len()],
    /// Stages that took no time are left out until the report.
    histograms: [ByStage<SpanHistogram>; TimedApi::ALL.len()],
    /// The same durations, for the console's percentiles.
    pub durations: StageDurations,
    /// The intervals of the last minute that had requests, oldest first.
    intervals: VecDeque<Interval>,
    /// The time from which the last report is out of date.
    report_at: Ticks,
    spare: VecDeque<Box<Timing>>,
}

/// The slowest requests that ended in one interval.
#[derive(Debug)]
struct Interval {
    end: Ticks,
    /// Each request with its client id, slowest first.
    slowest: Vec<(String, Box<Timing>)>,
}

impl StageStats {
    /// Starts to time a request that was just decoded, if it is a Produce or a Fetch.
    pub fn on_decoded(&mut self, timings: &mut Timings, slot: Slot, api: ApiKey, client_id: &str) {
        timings.client.on_request(client_id);
        let has_capacity = timings.on_decoded();
        let api = match api {
            ApiKey::Produce if has_capacity => TimedApi::Produce,
            ApiKey::Fetch if has_capacity => TimedApi::Fetch,
            ApiKey::InitProducerId => {
                return timings.client.activity.counts[Count::ProducerIds] += 1;
            }
            _ => return,
        };
        let timing = self.spare.pop_back().unwrap_or_default();
        timings.begin(slot, api, timing);
    }

    /// Counts the requests whose responses a completed send has finished.
    pub fn on_sent(&mut self, timings: &mut Timings, now: Ticks) {
        timings.on_send_completed();
        while let Some(timing) = timings.pop_sent() {
            self.record(timing, &timings.client.activity.client_id, now);
        }
    }

    /// Counts a completed request that gets no response (acks=0).
    pub fn on_appended(&mut self, timings: &mut Timings, slot: Slot, now: Ticks) {
        if let Some(timing) = timings.remove(slot) {
            self.record(timing, &timings.client.activity.client_id, now);
        }
    }

    /// Counts the requests whose responses were ready when their connection closed.
    pub fn on_closed(&mut self, timings: &mut Timings, now: Ticks) {
        while let Some(timing) = timings.pop_unsent() {
            self.record(timing, &timings.client.activity.client_id, now);
        }
    }

    fn record(&mut self, mut timing: Box<Timing>, client_id: &str, now: Ticks) {
        timing.enter(Stage::Socket, now);
        debug_assert_eq!(timing.spans.sum(), timing.total(), "{timing:?}");
        let api = timing.api as usize;
        self.totals[api].note(timing.delay());
        self.durations.totals[api].note(timing.delay());
        for (stage, span) in timing.spans.0.iter().enumerate() {
            if span.0 > 0 {
                self.histograms[api].0[stage].note(*span);
                self.durations.stages[api].0[stage].note(*span);
            }
        }
        self.report_at = now;
        if self.intervals.back().is_none_or(|last| last.end <= now) {
            self.begin_interval(now);
        }
        let interval = self.intervals.back_mut();
        let unused = interval.and_then(|it| it.keep_if_slow(timing, client_id));
        if let Some(unused) = unused.filter(|_| self.spare.len() < SPARE_MAX) {
            self.spare.push_back(unused);
        }
    }

    #[cold]
    fn begin_interval(&mut self, now: Ticks) {
        let is_recent = |it: &Interval| now < it.end + SLOW_REQUESTS_WINDOW;
        self.intervals.retain(is_recent);
        self.intervals.push_back(Interval {
            end: now + INTERVAL,
            slowest: Vec::with_capacity(SLOW_REQUESTS_MAX),
        });
    }

    /// Returns a report, unless it would equal the last one. `name_of` finds a topic by its id.
    pub fn take_report(
        &mut self,
        now: Now,
        name_of: impl Fn(Uuid) -> Option<String>,
    ) -> Option<Box<StageReport>> {
        if now.ticks < self.report_at {
            return None;
        }
        let mut histograms = self.histograms;
        for api in TimedApi::ALL {
            for stage in api.stages() {
                let histogram = &mut histograms[api as usize][*stage];
                histogram.counts[0] += self.totals[api as usize].count() - histogram.count();
            }
        }
        let expiry = |timing: &Timing| timing.until + SLOW_REQUESTS_WINDOW;
        let all = self.intervals.iter().flat_map(|it| &it.slowest);
        let mut slowest: Vec<_> = all.filter(|it| now.ticks < expiry(&it.1)).collect();
        slowest.sort_by_key(|it| Reverse(it.1.delay()));
        slowest.truncate(SLOW_REQUESTS_MAX);
        let first_expiry = slowest.iter().map(|it| expiry(&it.1)).min();
        self.report_at = first_expiry.unwrap_or(Ticks::MAX);
        let slowest = slowest.into_iter().map(|(client_id, timing)| SlowRequest {
            api: timing.api,
            ended: WallMs(now.wall.0 - (now.ticks.since(timing.until).0 / 1_000_000) as i64),
            client_id: client_id.clone(),
            topic: match &timing.topic {
                (name, id) if name.is_empty() => name_of(*id),
                (name, _) => Some(name.clone()),
            },
            total: timing.total(),
            stages: timing.spans,
        });
        Some(Box::new(StageReport {
            histograms,
            totals: self.totals,
            slowest: slowest.collect(),
        }))
    }
}

impl Interval {
    /// Keeps a request if it is among the slowest. Returns the timing that is no longer needed.
    fn keep_if_slow(&mut self, timing: Box<Timing>, client_id: &str) -> Option<Box<Timing>> {
        let delay = timing.delay();
        let (mut text, displaced) = match self.slowest.get(SLOW_REQUESTS_MAX - 1) {
            Some((_, last)) if delay <= last.delay() => return Some(timing),
            Some(_) => self.slowest.pop().map(|it| (it.0, Some(it.1)))?,
            None => (String::new(), None),
        };
        client_id.clone_into(&mut text);
        let index = self.slowest.partition_point(|it| it.1.delay() >= delay);
        self.slowest.insert(index, (text, timing));
        displaced
    }
}

#[cfg(test)]
mod tests;
