//! Chooses the retention of a published round, so that the broker deletes while it is measured.
//!
//! The pipelines of small batches have none. Their users keep records for hours, and a retention of
//! seconds would spare Thalweg the sorting and Kafka the writing.
//!
//! Retention is by size. By time it would go on deleting after the round, and leave nothing to read
//! back. Kafka keeps its default segments, so it deletes only once a partition has filled one.

use std::net::Ipv4Addr;

use thalweg_load::Workload;

use crate::run::steady_state;
use crate::workload::settings::Settings;

/// The seconds of a fixed rate that are kept. Consumers get more, because a run fails if retention
/// overtakes them.
const KEPT_SECONDS: u64 = 5;
const KEPT_SECONDS_WITH_CONSUMERS: u64 = 10;
const RETENTION_BYTES_MIN: u64 = 1 << 20;
/// With more partitions, one retention pass of a Thalweg with default settings outlasts a round.
const PARTITIONS_MAX: u64 = 500;

/// Adds retention to the topic configs, unless the load needs all its records or sets its own.
pub fn with_retention(mut settings: Settings) -> Settings {
    let plan = settings.plan((Ipv4Addr::LOCALHOST, 0).into(), "");
    let is_read_later = plan.workload == Workload::Consume || plan.replays;
    let needs_records = is_read_later || plan.backlog.0 > 0 || steady_state::is_pipeline(&plan);
    let is_set = plan.expires() || plan.configs.iter().any(|it| it.0 == "segment.bytes");
    if needs_records || is_set || !(1..=PARTITIONS_MAX).contains(&plan.all_partitions()) {
        return settings;
    }
    let record_bytes = plan.record_bytes.least() as u64;
    // A closed loop's rate is not known in advance, but mostly depends on the size of a batch.
    let kept = match (plan.rate, plan.workload, plan.batch_bytes.0) {
        (Some(rate), Workload::Both, _) => rate * record_bytes * KEPT_SECONDS_WITH_CONSUMERS,
        (Some(rate), _, _) => rate * record_bytes * KEPT_SECONDS,
        (None, Workload::Both, _) => 4 << 30,
        (None, _, 16_384..) => 1 << 30,
        (None, _, 1_024..) => 256 << 20,
        (None, _, _) => 32 << 20,
    };
    let each = (kept / plan.all_partitions()).max(RETENTION_BYTES_MIN);
    let configs = settings.configs.get_or_insert_default();
    configs.push(format!("retention.bytes={each}"));
    settings
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::workload::presets::Preset;

    fn preset(name: &str) -> Settings {
        Preset::named(name).unwrap().settings(false)
    }

    #[test]
    fn a_fixed_rate_keeps_five_seconds_and_the_other_configs() {
        let settings = Settings {
            configs: Some(vec!["flush.ms=9".to_owned()]),
            partitions: Some(10),
            ..preset("steady-2m")
        };

        let configs = with_retention(settings).configs.unwrap();

        assert_eq!(configs, ["flush.ms=9", "retention.bytes=100000000"]);
    }

    #[test]
    fn loads_that_need_their_records_or_have_a_retention_are_unchanged() {
        for name in ["fetch-3", "backlog", "linkedin-peak", "soak", "drift"] {
            assert_eq!(with_retention(preset(name)).configs, preset(name).configs);
        }
    }
}
