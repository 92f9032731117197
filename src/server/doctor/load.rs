//! Reports what the present load of a running broker writes, and which topics need more shards.

use std::time::Duration;

use super::finding::Finding;
use super::pacing::sum;

/// The time between the two scrapes. The metrics are published every second.
pub(super) const SAMPLE_TIME: Duration = Duration::from_secs(3);

const WRITTEN: &str = "thalweg_journal_written_bytes_total";
const STAGED: &str = "thalweg_journal_staged_bytes_total";
const BUSY: &str = "thalweg_topic_owners_busy{topic=\"";
const SECONDS_PER_DAY: f64 = 86_400.0;
/// Above this many bytes a day, padding takes a consumer SSD's endurance within two years.
const PADDING_PER_DAY_MAX: f64 = 1e12;

/// Estimates the bytes that the load between two scrapes writes in a day.
pub(super) fn check_writes(before: &str, after: &str, between: Duration) -> Option<Finding> {
    let per_day = |name| {
        let added = sum(after, name)?.checked_sub(sum(before, name)?)?;
        Some(added as f64 / between.as_secs_f64() * SECONDS_PER_DAY)
    };
    let (groups, staged) = (per_day(WRITTEN)?, per_day(STAGED)?);
    // The sorter writes in bursts, so its share is that since the start.
    let sorted = sum(after, "thalweg_journal_sort_written_bytes_total")? as f64;
    let sorting = staged * sorted / sum(after, STAGED)?.max(1) as f64;
    let all = groups + sorting + per_day("thalweg_journal_zeroed_bytes_total")?;
    let found = format!(
        "the load of the last {} s writes about {} a day, for {} of new or moved records",
        between.as_secs(),
        rounded(all),
        rounded(staged)
    );
    let finding = Finding::ok("data directory", "writes", found);
    let fix = "thalweg config set --all-brokers journal.flushes.per.second.max=2000    # fewer, \
               fuller flushes";
    let has_padding = groups - staged > PADDING_PER_DAY_MAX.max(staged);
    let is_limited =
        sum(after, super::pacing::BUDGET_LIMIT).is_some_and(|it| (1..=2_000).contains(&it));
    Some(match has_padding && !is_limited {
        true => finding.advice([fix]),
        false => finding,
    })
}

fn rounded(bytes: f64) -> String {
    match bytes {
        1e12.. => format!("{:.1} TB", bytes / 1e12),
        1e9.. => format!("{:.0} GB", bytes / 1e9),
        _ => format!("{:.0} MB", bytes / 1e6),
    }
}

/// Names the topics whose shards were busy in both scrapes.
pub(super) fn check_busy_topics(before: &str, after: &str) -> Option<Finding> {
    let lines = after.lines().filter(|line| before.contains(line));
    let names = lines.filter_map(|line| line.strip_prefix(BUSY)?.strip_suffix("\"} 1"));
    let names = Vec::from_iter(names);
    let first = names.first()?;
    let found = format!(
        "the shards of {} are busy, while others have time",
        names.join(", ")
    );
    let fix = format!("thalweg config set --topic {first} shard.count=N    # more than it has now");
    Some(Finding::ok("data directory", "busy topics", found).advice([fix]))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::doctor::finding::State;

    fn scrape(staged: u64, written: u64, sorted: u64) -> String {
        let values = [
            ("staged", staged),
            ("written", written),
            ("sort_written", sorted),
            ("zeroed", 7),
        ];
        let line = |(name, value)| format!("thalweg_journal_{name}_bytes_total{{}} {value}\n");
        values.map(line).concat()
    }

    #[test]
    fn a_days_writes_include_the_sorter_and_only_much_padding_gets_advice() {
        let after = |written| {
            let after = scrape(2_000_000, written, 2_400_000);
            check_writes(&scrape(0, 0, 2_400_000), &after, Duration::from_secs(2)).expect("whole")
        };

        let (padded, full) = (after(40_000_000), after(3_000_000));

        assert!(
            padded
                .found
                .contains("2 s writes about 1.8 TB a day, for 86 GB of")
        );
        assert!(padded.state == State::Advice && full.state != State::Advice);
        assert!(check_writes(&scrape(9, 9, 9), &scrape(0, 0, 0), SAMPLE_TIME).is_none());
    }

    #[test]
    fn a_topic_is_named_only_if_it_is_busy_in_both_scrapes() {
        let [one, other] = ["one", "other"].map(|it| format!("{BUSY}{it}\"}} 1\n"));

        let finding = check_busy_topics(&one, &format!("{one}{other}")).expect("one is busy");

        assert!(finding.found.starts_with("the shards of one are busy"));
        assert!(check_busy_topics(&one, &other).is_none());
    }
}
