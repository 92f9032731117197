//! What a command hands over to be written.

use thalweg_load::Outcome;

use crate::analysis::comparison::Comparison;
use crate::analysis::requirement::Checked;
use crate::analysis::scale::{Curve, Point};
use crate::analysis::search::Finding;
use crate::analysis::sweep::LatencyCurve;
use crate::analysis::variants::Variants;
use crate::limits::Baseline;
use crate::report::Report;
use crate::workload::settings::Entries;

/// The results of a series of runs.
#[derive(Default)]
pub struct Session<'a> {
    /// The Kafka version, if loadgen started one.
    pub kafka_version: Option<&'a str>,
    pub reports: &'a [Report],
    /// The raw outcomes, in the same order as `reports`.
    pub outcomes: &'a [Outcome],
    /// The machine's limits, if they were measured.
    pub machine: Option<&'a Baseline>,
    /// The points of the partition scaling curves, if any.
    pub points: &'a [Point],
    /// Error messages of the runs that could not be executed.
    pub failures: &'a [String],
    pub requirements: &'a [Checked],
}

/// What a command has derived from its runs.
#[derive(Clone, Copy)]
pub enum Subject<'a> {
    /// One or more rounds of one load, on one or more brokers.
    Rounds(&'a Comparison),
    Variants(&'a Variants<'a>),
    Search(&'a Finding),
    Sweep {
        curves: &'a [LatencyCurve],
        caption: &'a str,
    },
    Scale(&'a [Curve]),
}

impl Session<'_> {
    /// Returns the effective settings that all runs had.
    pub fn common_settings(&self) -> Entries {
        let first = self.reports.first().map(|it| it.settings.clone());
        let mut common = first.unwrap_or_default();
        let has = |key: &str, value: &_| {
            self.reports
                .iter()
                .all(|it| it.settings.get(key) == Some(value))
        };
        common.retain(|key, value| has(key, value));
        common
    }
}
