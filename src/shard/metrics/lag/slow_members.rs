//! Finds the members of a group that fall behind while another keeps up.
//!
//! Fetches do not show them, because librdkafka fetches far ahead of the application. Commits do.
//! Times come from the end offsets of earlier rounds, so no producer's clock matters.
//!
//! So a member is judged once it has committed, and only in classic and consumer groups.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use crate::connection::client_row::cut;
use thalweg_base::activity::SlowMember;
use thalweg_base::limits::LAG_ROUND_WAIT;
use thalweg_base::{Span, Ticks};
use thalweg_cluster::Uuid;
use thalweg_groups::AssignedMember;
use thalweg_wire::membership::partitions_in;

/// The slow members that are named of a group, and the partitions that are searched for them.
const SLOW_MEMBERS_MAX: usize = 8;
pub const SLOW_MEMBER_PARTITIONS_MAX: usize = 2_048;
/// The rounds that a partition remembers.
const ROUNDS_MAX: usize = 8;
/// The shortest time over which a trend is judged: more than the default commit interval.
const TREND_WAIT: Span = Span::seconds(7);
/// The shortest delay of a slow member: twice the default commit interval.
const DELAY_MIN: Span = Span::seconds(10);
/// The longest commit interval that is allowed for.
const COMMIT_INTERVAL_MAX: Span = Span::seconds(60);
/// A commit that leaves less than this delay has caught up. A round may find it this much later.
const CAUGHT_UP: Span = Span(LAG_ROUND_WAIT.0 + Span::seconds(1).0);

/// A partition's last rounds since the group's last rebalance or rewind, oldest first.
#[derive(Debug, Default)]
pub struct Rounds {
    rounds: Vec<Round>,
    /// The time of that rebalance or rewind.
    since: Ticks,
    /// The delay from which the last commit has caught up: about the commit interval.
    recovered: Span,
}

#[derive(Clone, Copy, Debug)]
struct Round {
    at: Ticks,
    committed: i64,
    end: i64,
    delay: Span,
}

/// What has happened in one or more partitions during their `Rounds`.
#[derive(Clone, Copy, Debug, Default)]
pub struct Trend {
    produced: u64,
    consumed: u64,
    /// For how long the oldest uncommitted record has been readable, now and at worst.
    delay: Span,
    worst_delay: Span,
    /// Whether a backlog has had too few commits to show its pace, since one poll of it can take
    /// minutes, or the next commit is not due yet.
    is_unknown: bool,
}

#[derive(Debug)]
pub struct PartitionTrend {
    pub topic: Arc<str>,
    pub topic_id: Uuid,
    pub partition: i32,
    pub trend: Trend,
}

impl Rounds {
    pub fn clear(&mut self) {
        self.rounds = Vec::new();
    }

    /// Adds a round, and returns the trend once there is one.
    pub fn observe(
        &mut self,
        committed: i64,
        lag: u64,
        rebalanced_at: Ticks,
        at: Ticks,
    ) -> Option<Trend> {
        let is_rewound = self
            .rounds
            .last()
            .is_some_and(|it| committed < it.committed);
        let since = if is_rewound { at } else { rebalanced_at };
        if self.since < since {
            (self.since, self.rounds) = (since, Vec::new());
            // A partition without an offset has its first round after the first commit.
            self.note_recovery(at.since(since));
        }
        if self.rounds.len() == ROUNDS_MAX {
            self.rounds.remove(0);
        }
        let end = committed.saturating_add_unsigned(lag);
        let mut round = Round {
            at,
            committed,
            end,
            delay: Span(0),
        };
        round.delay = self.delay_in(round);
        if let Some(&last) = self.rounds.last() {
            // An estimate from the rate of arrivals would soar when the producers stop.
            if last.delay.0 > 0 && last.end > self.rounds[0].end {
                round.delay = round.delay.min(Span(last.delay.0 + at.since(last.at).0));
            }
            if last.committed < committed && round.delay < CAUGHT_UP {
                self.note_recovery(last.delay);
            }
        }
        self.rounds.push(round);
        let is_backlog = round.delay.0 > at.since(self.since).0 + DELAY_MIN.0;
        let is_awaited = round.delay >= DELAY_MIN && round.delay.0 < self.recovered.0 + CAUGHT_UP.0;
        let between_commits = self.between_commits().filter(|_| is_backlog);
        let (first, last) = between_commits.unwrap_or((self.rounds[0], round));
        (at.since(self.rounds[0].at) >= TREND_WAIT).then(|| Trend {
            produced: last.end.saturating_sub(first.end).max(0).unsigned_abs(),
            consumed: last.committed.abs_diff(first.committed),
            delay: round.delay,
            worst_delay: (self.rounds.iter()).fold(Span(0), |worst, it| it.delay.max(worst)),
            is_unknown: (is_backlog && between_commits.is_none()) || is_awaited,
        })
    }

    fn note_recovery(&mut self, delay: Span) {
        self.recovered = if delay <= COMMIT_INTERVAL_MAX {
            delay
        } else {
            Span(0)
        };
    }

    /// Returns the first and the last round that have found a new commit, if they are far apart.
    fn between_commits(&self) -> Option<(Round, Round)> {
        let pairs = self.rounds.array_windows();
        let mut commits = pairs.filter(|[before, after]| before.committed < after.committed);
        let ([_, first], [_, last]) = (commits.next()?, commits.next_back()?);
        (last.at.since(first.at) >= TREND_WAIT).then_some((*first, *last))
    }

    /// Estimates for how long the record at the committed offset has been readable.
    fn delay_in(&self, now: Round) -> Span {
        let Some(first) = self.rounds.first().filter(|_| now.committed < now.end) else {
            return Span(0);
        };
        let index = self.rounds.partition_point(|it| it.end <= now.committed);
        let found = self.rounds.get(index).unwrap_or(&now);
        let (span, records) = match index.checked_sub(1).map(|it| self.rounds[it]) {
            // Rounds skip a group while nothing changes.
            Some(before) => (
                found.at.since(before.at).min(LAG_ROUND_WAIT),
                found.end - before.end,
            ),
            // The record is older than all rounds, and is taken to have arrived at the same rate.
            None => (now.at.since(first.at), now.end - first.end),
        };
        let earlier = match records {
            ..=0 => 0.0,
            _ => span.0 as f64 * (found.end - now.committed) as f64 / records as f64,
        };
        Span(now.at.since(found.at).0.saturating_add(earlier as u64))
    }
}

impl Trend {
    fn plus(self, other: Self) -> Self {
        Self {
            produced: self.produced.saturating_add(other.produced),
            consumed: self.consumed.saturating_add(other.consumed),
            delay: self.delay.max(other.delay),
            worst_delay: self.worst_delay.max(other.worst_delay),
            is_unknown: self.is_unknown || other.is_unknown,
        }
    }

    /// Returns false for a replay, which takes records faster than they arrive.
    fn falls_behind(self) -> bool {
        let is_slower = self.consumed < self.produced - self.produced / 10;
        self.delay >= DELAY_MIN && is_slower && !self.is_unknown
    }
}

/// Returns the slowest members. `members` is called only if a partition is delayed.
pub fn find(
    partitions: &[PartitionTrend],
    members: impl FnOnce() -> Vec<AssignedMember>,
) -> Vec<SlowMember> {
    if !partitions.iter().any(|it| it.trend.falls_behind()) {
        return Vec::new();
    }
    let by_name = BTreeMap::from_iter(partitions.iter().map(|it| ((&*it.topic, it.partition), it)));
    let by_id = BTreeMap::from_iter(
        partitions
            .iter()
            .map(|it| ((it.topic_id, it.partition), it)),
    );
    let members = members().into_iter().filter_map(|member| {
        let named = partitions_in(&member.assignment).unwrap_or_default();
        let named = (named.iter()).filter_map(|it| by_name.get(&(&*it.0, it.1)).copied());
        let owned = member.owned.iter().filter_map(|it| by_id.get(it).copied());
        let all = Vec::from_iter(named.chain(owned));
        let slowest = all.iter().max_by_key(|it| it.trend.delay)?;
        let slowest = (slowest.topic.clone(), slowest.partition);
        let sum = all.iter().map(|it| it.trend).reduce(Trend::plus)?;
        Some((member, sum, slowest))
    });
    let mut members = Vec::from_iter(members);
    // A long commit interval delays the commits of all members alike.
    let active = members.iter().filter(|(_, sum, _)| sum.consumed > 0);
    let Some(usual) = active.map(|(_, sum, _)| sum.worst_delay).min() else {
        return Vec::new();
    };
    members.retain(|(_, sum, _)| sum.falls_behind() && sum.delay.0 / 2 >= usual.0);
    members.sort_by_key(|(_, sum, _)| Reverse(sum.delay));
    let slow = members.into_iter().take(SLOW_MEMBERS_MAX);
    Vec::from_iter(slow.map(|(member, sum, (topic, partition))| SlowMember {
        member_id: cut_member_id(&member.id).into(),
        client_id: cut(&member.client_id).into(),
        host: member.host.trim_start_matches('/').into(),
        topic,
        partition,
        delay_ms: sum.delay.0 / 1_000_000,
    }))
}

/// Keeps the end of a long member id. It begins with the client id, which members may share.
fn cut_member_id(id: &str) -> &str {
    &id[id.ceil_char_boundary(id.len() - cut(id).len())..]
}

#[cfg(test)]
mod tests {
    use std::ops::RangeInclusive;

    use super::*;

    /// Runs a round each 4 s for 28 s, while two partitions get 100 records a second. `committed`
    /// gives the offset of member 0 or 1 at a second. Returns the members ever found, with the last
    /// delay in seconds.
    fn check(committed: impl Fn(i32, i64) -> i64) -> BTreeMap<String, u64> {
        check_during(100..=128, |second| second * 100, committed)
    }

    fn check_during(
        seconds: RangeInclusive<i64>,
        end: fn(i64) -> i64,
        committed: impl Fn(i32, i64) -> i64,
    ) -> BTreeMap<String, u64> {
        let (mut rounds, mut found) = (<[Rounds; 2]>::default(), BTreeMap::new());
        let member = |partition: i32| AssignedMember {
            id: format!("m{partition}").into(),
            owned: vec![(Uuid::nil(), partition)],
            ..AssignedMember::default()
        };
        let joined = Ticks(0) + Span::seconds(99);
        for second in seconds.step_by(4) {
            let trends = (0..).zip(&mut rounds).filter_map(|(partition, rounds)| {
                let offset = committed(partition, second);
                let at = Ticks(0) + Span::seconds(second as u64);
                Some(PartitionTrend {
                    topic: "t".into(),
                    topic_id: Uuid::nil(),
                    partition,
                    trend: rounds.observe(offset, (end(second) - offset) as u64, joined, at)?,
                })
            });
            let slow = find(&Vec::from_iter(trends), || vec![member(0), member(1)]);
            found.extend((slow.iter()).map(|it| (it.member_id.to_string(), it.delay_ms / 1_000)));
        }
        found
    }

    fn keeping_up(second: i64, interval: i64) -> i64 {
        second / interval * interval * 100
    }

    #[test]
    fn a_member_that_takes_a_quarter_of_its_records_is_found_with_its_delay() {
        let found = check(|member, second| match member {
            0 => keeping_up(second, 5),
            _ => 9_800 + (second - 100) * 25,
        });

        assert_eq!(found, [("m1".to_owned(), 23)].into());
    }

    #[test]
    fn a_member_with_an_old_backlog_is_judged_only_from_one_commit_to_another() {
        let with_backlog = |committed: fn(i64) -> i64| {
            check(|member, second| match member {
                0 => keeping_up(second, 5),
                _ => committed(second),
            })
        };

        assert_eq!(with_backlog(|_| 500).len(), 0);
        assert_eq!(with_backlog(|second| keeping_up(second, 5) / 4).len(), 1);
    }

    #[test]
    fn a_member_that_commits_less_often_than_another_is_not_slow() {
        let committed = |member, second| keeping_up(second, [5, 20][member as usize]);

        let found = check_during(120..=300, |second| second * 100, committed);

        assert_eq!(found, BTreeMap::new());
    }

    #[test]
    fn a_delay_grows_no_faster_than_time_when_the_producers_stop() {
        let end = |second: i64| second.min(141) * 100;

        let found = check_during(100..=200, end, |member, second| match member {
            0 => keeping_up(second, 5).min(end(second)),
            _ => 10_000,
        });

        assert!((40..=70).contains(&found["m1"]), "{found:?}");
    }

    #[test]
    fn a_replay_a_long_commit_interval_and_a_slow_group_have_no_slow_member() {
        let replay = check(|member, second| match member {
            0 => keeping_up(second, 5),
            _ => (second / 5 * 5 - 100) * 300,
        });
        let rare = check(|member, second| {
            let phase = i64::from(member) * 15;
            keeping_up(second - phase, 30) + phase * 100
        });
        let all_slow = check(|_, second| 9_800 + (second - 100) * 25);

        assert_eq!([replay, rare, all_slow], [const { BTreeMap::new() }; 3]);
    }
}
