//! `thalweg metrics`: prints a Grafana dashboard and Prometheus alert rules for the metrics of
//! `serve --metrics`. `tests/nodes/prometheus.py` runs both in a real Prometheus.

mod dashboard;
mod panels;
mod promql;

use clap::Subcommand;

use super::{Failure, print_line};

const RULES: &str = include_str!("rules.yml");

#[derive(Clone, Copy, Debug, Subcommand)]
pub enum Metrics {
    /// Print a Grafana dashboard, as JSON.
    #[command(after_help = "Example:\n  thalweg metrics dashboard > thalweg-dashboard.json")]
    Dashboard,
    /// Print alert rules for Prometheus, as YAML.
    #[command(after_help = "Example:\n  thalweg metrics rules > thalweg-rules.yml")]
    Rules,
}

/// Runs a `metrics` subcommand.
pub fn run(command: Metrics) -> Result<u8, Failure> {
    match command {
        Metrics::Dashboard => print_line(format_args!("{:#}", dashboard::build())),
        Metrics::Rules => print_line(RULES.trim_end()),
    }
    .map(|()| 0)
}
