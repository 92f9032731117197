//! Removes the bare writers and servers that were slower than a broker.
//!
//! They are meant as a lower bound of latency. One above a broker's was disturbed, or writes in
//! a way that suits the device less, and bounds nothing.

use std::collections::BTreeSet;

use thalweg_load::Durability;

use crate::base::statistics::Percentiles;
use crate::base::statistics::Spread;
use crate::brokers::spec::{BrokerKind, RELAXED};
use crate::limits::{Baseline, FloorKind};
use crate::report::Report;

impl Baseline {
    /// Removes each floor whose p50 or p99 is above that of a broker with at least its durability.
    /// Returns how many were removed.
    pub fn remove_slow_floors(&mut self, reports: &[&Report]) -> usize {
        let is_floor = |flushes: bool, p50_us: f64, p99_us: f64| {
            let mut bounded = reports.to_vec();
            bounded.retain(|it| !flushes || may_flush(it));
            p50_us <= fastest(&bounded, |it| it.p50) && p99_us <= fastest(&bounded, |it| it.p99)
        };
        let count = self.floors.len() + self.bare_servers.len();
        self.floors.retain(|it| {
            let flushes = it.kind != FloorKind::PageCache;
            is_floor(flushes, it.latency_us.p50, it.latency_us.p99)
        });
        self.bare_servers
            .retain(|it| is_floor(it.flushes, it.p50_us, it.p99_us));
        count - self.floors.len() - self.bare_servers.len()
    }
}

/// Returns false if the broker is known to acknowledge from the page cache.
fn may_flush(report: &Report) -> bool {
    match &report.guarantees {
        Some(guarantees) => guarantees.durability != Durability::Unflushed,
        None => ![RELAXED, BrokerKind::Kafka.name()].contains(&report.broker_name.as_str()),
    }
}

/// Returns the lowest of the brokers' medians of one percentile of the produce latency.
fn fastest(reports: &[&Report], of: fn(&Percentiles) -> f64) -> f64 {
    let median = |broker: &String| {
        let runs = reports.iter().filter(|it| it.broker_name == *broker);
        let latencies = runs.filter_map(|it| it.produced.as_ref()?.latency_us.as_ref());
        Some(Spread::of(latencies.map(of).collect())?.median)
    };
    let brokers: BTreeSet<_> = reports.iter().map(|it| &it.broker_name).collect();
    brokers
        .into_iter()
        .filter_map(median)
        .fold(f64::INFINITY, f64::min)
}
