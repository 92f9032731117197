//! Reports how many segments are sorted by partition, and how much is due.

use thalweg_base::ByteCount;

use super::finding::Finding;
use super::pacing::{per_shard, sum};
use crate::offline::inspection::Inspection;

const ENABLE: &str = "thalweg config set --all-brokers journal.sort.enable=true";
const SHOW_DISK_USE: &str = "thalweg cluster status    # shows what fills the disk";

/// Checks the directories of a stopped broker.
pub(super) fn check_inspected(inspection: &Inspection) -> Finding {
    let mut sorted = 0;
    let mut due = ByteCount(0);
    for shard in &inspection.shards {
        for segment in shard.journal.segments() {
            sorted += u64::from(segment.sorted);
            if shard.sort_due.contains(&segment.number) {
                due.0 += segment.live.0;
            }
        }
    }
    finding(sorted, due, "")
}

/// Checks the metrics of a running broker.
pub(super) fn check_running(metrics: &str) -> Option<Finding> {
    let sorted = sum(metrics, "thalweg_journal_sorted_segments")?;
    let due = ByteCount(sum(metrics, "thalweg_journal_sort_due_bytes")?);
    if !per_shard(metrics, "thalweg_journal_sorting").contains(&0) {
        return Some(finding(sorted, due, ""));
    }
    let (state, fix) = match sum(metrics, "thalweg_journal_sort_enabled") {
        Some(0) => ("; turned off", ENABLE),
        _ => (
            "; paused by low disk space or a failed write",
            SHOW_DISK_USE,
        ),
    };
    Some(finding(sorted, due, state).advice([fix]))
}

fn finding(sorted: u64, due: ByteCount, state: &str) -> Finding {
    let found = format!("sorted segments: {sorted}; due: {due}{state}");
    Finding::ok("data directory", "sorting", found)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::doctor::finding::State;

    fn shard(number: u8, is_sorting: bool) -> String {
        let values = [
            ("sorted_segments", 3),
            ("sort_due_bytes", 1 << 20),
            ("sorting", u32::from(is_sorting)),
        ];
        let line =
            |(name, value)| format!("thalweg_journal_{name}{{shard=\"{number}\"}} {value}\n");
        values.map(line).concat()
    }

    #[test]
    fn all_shards_are_added_up_and_one_that_does_not_sort_gets_advice() {
        let sorting = check_running(&(shard(0, true) + &shard(1, true))).expect("a finding");
        let paused = check_running(&(shard(0, true) + &shard(1, false))).expect("a finding");

        assert_eq!(
            sorting.found,
            format!("sorted segments: 6; due: {}", ByteCount::mib(2))
        );
        assert_eq!(paused.state, State::Advice);
    }

    #[test]
    fn only_sorting_that_is_turned_off_gets_the_advice_to_turn_it_on() {
        let fixes = [0, 1].map(|value| {
            let enabled = format!("thalweg_journal_sort_enabled{{shard=\"0\"}} {value}\n");
            let finding = check_running(&(shard(0, false) + &enabled));
            finding.expect("a finding").fixes
        });

        assert_eq!(fixes, [[ENABLE], [SHOW_DISK_USE]]);
    }
}
