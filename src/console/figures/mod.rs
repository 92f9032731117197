//! The figures in memory: this node's metrics, and rates, lag and history of the whole cluster.
//!
//! A thread of its own collects the shards' reports once a second, updates the `Model`, and shares
//! a summary with the other nodes. A scrape or a list reads memory only. All but this file is free
//! of I/O and clocks.

mod busy_owners;
pub(crate) mod changes;
mod client_list;
mod client_table;
mod cluster;
mod findings;
mod history;
mod latency;
mod lists;
mod meter;
mod model;
mod node;
pub(crate) mod page;
mod routes;
mod rows;
mod summary;
mod sums;
mod topic_table;
mod topic_traffic;
mod window;

use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::time::{Duration, SystemTime};

use serde_json::{Value, json};

use thalweg_base::{Metric, NodeId, Reading, ShardId, WallMs};
use thalweg_runtime::real::Stats;

use crate::api::{ApiError, ApiRequest, Visibility};
use crate::collector::Collector;
use crate::{health, lock, text};
use model::{Model, Sample};

static HISTORY_BYTES: Metric = Metric::gauge(
    "thalweg_console_history_bytes",
    "Memory of the history of rates, latencies and lag, which is at most 32 MiB.",
);

/// When in each second the model is updated: just after the shards have reported an earlier one.
const UPDATE_AT_NS: u64 = 200_000_000;

/// The figures that the metrics server and the web console share.
pub struct Figures {
    stats: Arc<Stats>,
    of_process: Box<dyn Fn() -> Vec<Reading> + Send + Sync>,
    /// To avoid a deadlock, a thread that needs both mutexes locks this one before `model`.
    collector: Mutex<Collector>,
    model: Mutex<Model>,
}

impl Figures {
    /// Makes the shards report, and starts the thread that collects their reports until the result
    /// is dropped. The readings `of_process` are reported as the first shard's.
    ///
    /// # Errors
    /// The thread cannot be spawned.
    pub fn start(
        stats: Arc<Stats>,
        node: NodeId,
        of_process: impl Fn() -> Vec<Reading> + Send + Sync + 'static,
    ) -> std::io::Result<Arc<Self>> {
        stats.will_be_read();
        let figures = Arc::new(Self {
            stats,
            of_process: Box::new(of_process),
            collector: Mutex::default(),
            model: Mutex::new(Model::new(node, Stats::now(), now())),
        });
        let weak = Arc::downgrade(&figures);
        let thread = std::thread::Builder::new().name("figures".to_owned());
        thread.spawn(move || update_each_second(&weak))?;
        Ok(figures)
    }

    /// Lowers the memory of the history from its default of 32 MiB.
    pub fn limit_history(&self, bytes: usize) {
        lock(&self.model).history.bytes_max = bytes.min(history::HISTORY_BYTES_MAX);
    }

    /// Answers a request for figures in memory. Returns `None` if it is for another route.
    pub fn get(
        &self,
        request: &ApiRequest,
        visibility: &Visibility,
    ) -> Option<Result<Value, ApiError>> {
        routes::respond(&mut lock(&self.model), request, visibility, now())
    }

    /// Returns this node's metrics in Prometheus' text format.
    pub(crate) fn metrics(&self) -> String {
        let mut shards = self.readings();
        if let Some((_, readings)) = shards.first_mut() {
            let bytes = lock(&self.model).history.bytes();
            readings.push(Reading::whole(&HISTORY_BYTES, bytes as u64));
        }
        let mut text = text::render(&shards);
        self.collected().render(now(), &mut text);
        text
    }

    /// Returns this node's slowest requests as JSON.
    pub(crate) fn slowest(&self) -> String {
        let requests = self.collected().stages.slowest(now());
        format!("{:#}\n", json!({ "requests": requests }))
    }

    /// Returns a reason for each shard that is not ready.
    pub(crate) fn not_ready_reasons(&self) -> Vec<String> {
        let shards = self.stats.all();
        let shards = shards.map(|(id, it)| (id, it.phase(), it.readings()));
        [self.not_live_reasons(), health::not_ready_reasons(shards)].concat()
    }

    /// Returns a reason for each shard whose core is stalled. `update` makes the regular calls that
    /// `Stats::stalled` needs.
    pub(crate) fn not_live_reasons(&self) -> Vec<String> {
        health::not_live_reasons(&self.stats.stalled())
    }

    fn readings(&self) -> Vec<(ShardId, Vec<Reading>)> {
        let shards = self.stats.all().map(|(id, stats)| (id, stats.readings()));
        let mut shards: Vec<_> = shards.collect();
        if let Some((_, readings)) = shards.first_mut() {
            readings.extend((self.of_process)());
        }
        shards
    }

    /// Applies the shards' queued reports, and returns the collector.
    fn collected(&self) -> MutexGuard<'_, Collector> {
        let mut collector = lock(&self.collector);
        collector.collect(&self.stats, now());
        collector
    }

    fn update(&self) {
        let sample = Sample {
            shards: self.readings(),
            is_ready: self.not_ready_reasons().is_empty(),
            ticks: Stats::now(),
            wall: now(),
        };
        let mut collector = self.collected();
        if let Some(summary) = lock(&self.model).update(&mut collector, &sample) {
            self.stats.share_summary(summary.into());
        }
    }
}

fn update_each_second(figures: &Weak<Figures>) {
    const SECOND_NS: u64 = 1_000_000_000;
    loop {
        let since_due = (Stats::now().0 + SECOND_NS - UPDATE_AT_NS) % SECOND_NS;
        std::thread::sleep(Duration::from_nanos(SECOND_NS - since_due));
        match figures.upgrade() {
            Some(figures) => figures.update(),
            None => return,
        }
    }
}

fn now() -> WallMs {
    let since_1970 = SystemTime::UNIX_EPOCH.elapsed();
    WallMs(since_1970.map_or(0, |it| it.as_millis() as i64))
}

#[cfg(test)]
mod tests;
