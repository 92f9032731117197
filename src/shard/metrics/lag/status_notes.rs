//! The notes that qualify a group's status: why it is unknown, and where the group is stuck.
//!
//! `StatusNote` words those that the console parses.

use std::sync::Arc;

use thalweg_base::activity::TopicLag;
use thalweg_base::status_note::StatusNote;
use thalweg_base::{Span, WallMs};
use thalweg_log::Offset;

use super::warnings::{counted, rounded};

/// A group that is at most this far behind needs no history to be OK. Twice the default of
/// `auto.commit.interval.ms`.
const CURRENT_WITHIN_MS: u64 = 10_000;

/// How many stuck partitions are named.
const NAMED_MAX: usize = 5;

/// What is known of a group in which no fault was found.
#[derive(Clone, Copy, Debug)]
pub struct Evidence<'a> {
    pub lags: &'a [TopicLag],
    /// The number of topics with a committed offset, whether their lag is known or not.
    pub topics: usize,
    /// Whether the lag has been measured for long enough to find a stall or a trend.
    pub has_history: bool,
}

/// A partition in which records wait, and the group's offset does not advance.
#[derive(Debug)]
pub struct StuckPartition {
    pub topic: Arc<str>,
    pub partition: i32,
    pub offset: Offset,
    pub waited: Span,
}

/// The number of a group's stuck partitions, and those that have waited longest.
#[derive(Debug, Default)]
pub struct StuckPartitions {
    longest: Vec<StuckPartition>,
    count: usize,
}

impl Evidence<'_> {
    /// Returns why the group cannot be called OK, or `None` if it can.
    pub fn unknown_note(self, now: WallMs) -> Option<String> {
        let is_recent = |at: WallMs| now.0.abs_diff(at.0) <= CURRENT_WITHIN_MS;
        let is_read = |lag: &TopicLag| lag.oldest.is_some() && lag.measured_at == lag.oldest;
        let is_current =
            |lag: &TopicLag| lag.records == 0 || is_read(lag) || lag.oldest.is_some_and(is_recent);
        let why = if self.topics == 0 {
            "the group has no committed offsets"
        } else if self.lags.len() < self.topics {
            "the end offset of a partition is not available"
        } else if !self.has_history && !self.lags.iter().all(is_current) {
            "the coordinator has not yet measured the lag for 90 s"
        } else {
            return None;
        };
        Some(StatusNote::Unknown { why: why.into() }.to_string())
    }
}

impl StuckPartitions {
    pub fn add(&mut self, stuck: StuckPartition) {
        self.count += 1;
        let index = self.longest.partition_point(|it| it.waited >= stuck.waited);
        self.longest.insert(index, stuck);
        self.longest.truncate(NAMED_MAX);
    }

    /// Returns the note for a group that is busy with other partitions, if any wait.
    pub fn waiting_note(&self) -> Option<String> {
        (self.count > 0).then(|| {
            "It works through a backlog in some partitions, while others have waited for over a \
             minute."
                .to_owned()
        })
    }

    /// Names only topics of `lags`, because the console shows notes to who may describe those.
    pub fn notes(&self, lags: &[TopicLag]) -> Vec<String> {
        let is_listed = |it: &&StuckPartition| lags.iter().any(|lag| lag.topic == it.topic);
        let named = self.longest.iter().filter(is_listed).map(|it| {
            let note = StatusNote::Stuck {
                topic: it.topic.clone(),
                partition: it.partition,
                offset: it.offset.0,
                waited: rounded(it.waited.0 / Span::seconds(60).0),
            };
            note.to_string()
        });
        let mut notes: Vec<String> = named.collect();
        if notes.len() < self.count {
            let all = counted(self.count as u64, "partition");
            notes.push(format!("In all, it is stuck on {all}."));
        }
        notes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: WallMs = WallMs(1_000_000);

    fn lag(records: u64, age_seconds: Option<i64>) -> TopicLag {
        TopicLag {
            topic: "t".into(),
            records,
            oldest: age_seconds.map(|age| WallMs(NOW.0 - age * 1_000)),
            measured_at: None,
        }
    }

    fn is_unknown(lags: &[TopicLag], topics: usize, has_history: bool) -> bool {
        let evidence = Evidence {
            lags,
            topics,
            has_history,
        };
        evidence.unknown_note(NOW).is_some()
    }

    #[test]
    fn without_history_only_a_group_that_is_current_is_ok() {
        assert!(!is_unknown(&[lag(0, None), lag(9_000, Some(6))], 2, false));
        // A timestamp in the future says nothing about how long its record has waited.
        for age in [Some(720), Some(-720), None] {
            assert!(is_unknown(&[lag(0, None), lag(1, age)], 2, false));
            assert!(!is_unknown(&[lag(0, None), lag(1, age)], 2, true));
        }
    }

    #[test]
    fn a_group_without_offsets_or_with_an_unmeasured_topic_is_unknown() {
        assert!(is_unknown(&[], 0, true));
        assert!(is_unknown(&[lag(0, None)], 2, true));
    }

    #[test]
    fn the_longest_stalls_are_named_first_and_only_in_reported_topics() {
        let mut stuck = StuckPartitions::default();
        for partition in 1..=11 {
            stuck.add(StuckPartition {
                topic: "t".into(),
                partition,
                offset: Offset(20),
                waited: Span::seconds(60 * partition as u64),
            });
        }

        let notes = stuck.notes(&[lag(1, None)]);

        let total = "In all, it is stuck on 11 partitions.";
        let longest = StatusNote::Stuck {
            topic: "t".into(),
            partition: 11,
            offset: 20,
            waited: "11 minutes".to_owned(),
        };
        assert_eq!(notes[0], longest.to_string());
        assert_eq!(notes[NAMED_MAX..], [total]);
        assert_eq!(stuck.notes(&[]), [total]);
    }
}
