//! The first step of a round: asks each leader which of its partitions have changed.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use crate::message::RequestId;
use crate::timers::Token;
use thalweg_base::limits::{LAG_CHANGES_MAX, LAG_QUERY_TIMEOUT};
use thalweg_base::{NodeId, ShardId, Ticks};
use thalweg_journal::{ChangedStreams, Generation, StreamId};

/// The node of a partition's leader, or `None` for this node, and the owning shard.
pub type Leader = (Option<NodeId>, ShardId);

/// What a leader has said in this round.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Answer {
    /// It has not responded, and is not queried: a second timeout would delay the round.
    Missing,
    /// Any of its partitions may have changed.
    #[default]
    Unlisted,
    /// Only the partitions that it has listed have changed.
    Listed,
}

/// The partitions that have changed between the last round and this one.
#[derive(Debug, Default)]
pub struct Changes {
    leaders: BTreeMap<Leader, LeaderState>,
    poll: Option<Poll>,
    /// The listed partitions, which are sorted when the poll ends.
    streams: Vec<StreamId>,
    /// Whether every leader's answer is `Listed`.
    is_complete: bool,
}

#[derive(Debug, Default)]
struct LeaderState {
    since: Generation,
    answer: Answer,
    /// Whether a group has needed the leader in this round. Set only if it is not `Listed`.
    is_needed: bool,
}

/// The requests in flight.
#[derive(Debug)]
struct Poll {
    token: Token,
    deadline: Ticks,
    /// The receiver of each request, until it has responded.
    awaited: Vec<Option<Leader>>,
}

impl Changes {
    /// Starts a poll. Returns its requests, which must have `token`, and their index as the part.
    pub fn begin(&mut self, token: Token, now: Ticks) -> Vec<(Leader, Generation)> {
        self.leaders.retain(|_, state| {
            let is_gone = state.answer == Answer::Missing && !state.is_needed;
            (state.answer, state.is_needed) = (Answer::Missing, false);
            !is_gone
        });
        self.streams.clear();
        self.poll = Some(Poll {
            token,
            deadline: now + LAG_QUERY_TIMEOUT,
            awaited: self.leaders.keys().copied().map(Some).collect(),
        });
        let leaders = self.leaders.iter();
        leaders.map(|(leader, it)| (*leader, it.since)).collect()
    }

    /// Stores a response. One that comes after its poll has ended is dropped.
    pub fn on_response(&mut self, id: RequestId, changes: Option<ChangedStreams>) {
        let poll = self.poll.as_mut().filter(|poll| poll.token == id.0);
        let leader = poll.and_then(|poll| poll.awaited.get_mut(id.1.0 as usize)?.take());
        let state = leader.and_then(|leader| self.leaders.get_mut(&leader));
        let Some((state, changes)) = state.zip(changes) else {
            return;
        };
        state.since = changes.next;
        state.answer = match changes.streams {
            Some(streams) if self.streams.len() + streams.len() <= LAG_CHANGES_MAX => {
                self.streams.extend(streams);
                Answer::Listed
            }
            Some(_) | None => Answer::Unlisted,
        };
    }

    /// Returns when the poll ends, or `None` if there is none.
    pub fn poll_ends_at(&self) -> Option<Ticks> {
        let poll = self.poll.as_ref()?;
        let is_answered = poll.awaited.iter().all(Option::is_none);
        Some(if is_answered { Ticks(0) } else { poll.deadline })
    }

    pub fn end_poll(&mut self) {
        self.poll = None;
        self.streams.sort();
        self.is_complete = self.leaders.values().all(|it| it.answer == Answer::Listed);
    }

    /// Includes a leader in the next poll.
    pub fn note_needed(&mut self, leader: Leader) {
        self.leaders.entry(leader).or_default().is_needed = true;
    }

    pub fn answer_of(&self, leader: Leader) -> Answer {
        let state = self.leaders.get(&leader);
        state.map_or(Answer::Unlisted, |state| state.answer)
    }

    /// Returns true if the list covers all leaders, so that an unlisted partition is unchanged.
    pub fn is_complete(&self) -> bool {
        self.is_complete
    }

    pub fn lists_any(&self, range: &RangeInclusive<StreamId>) -> bool {
        let next = self.streams.partition_point(|it| it < range.start());
        self.streams.get(next).is_some_and(|it| it <= range.end())
    }
}
