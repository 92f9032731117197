//! Consumer lag: measures the groups that this shard coordinates, for `Activity::Group`.
//!
//! A round first asks the partitions' leaders what has changed (`changes`). It then visits the
//! groups in the order of their names, one `Slice` per turn. It skips a group if neither its
//! offsets nor its partitions have changed, and queries a leader only for what earlier answers do
//! not tell. Slices are sent without waiting for earlier ones, and applied in order when they are
//! answered or have timed out. Leaders keep no state for a coordinator, and answer at once. If
//! one has to read from its disk, the query is repeated shortly. After a lost message the lag is
//! partial, and is queried again.
//!
//! Start reading at `LagMonitor`, then `slice`, then `group_state` and `partition_lag`. `status`,
//! `status_notes`, `warnings` and `slow_members` assess a group. `requests` carries the queries to
//! the leaders.

mod changes;
mod group_state;
mod partition_lag;
mod requests;
mod slice;
mod slow_members;
mod status;
mod status_notes;
mod warnings;

use std::collections::VecDeque;

use crate::coordinator::Coordinators;
use crate::coordinator::alarm::Alarm;
use crate::message::RequestId;
use crate::timers::{Timer, Token};
use crate::turn::Turn;
use crate::view::BrokerView;
use thalweg_base::activity::Activity;
use thalweg_base::limits::{LAG_QUERY_TIMEOUT, LAG_ROUND_WAIT, LAG_SLICE_WAIT};
use thalweg_base::{Now, Span, Ticks};
use thalweg_journal::{ChangedStreams, Generation};
use thalweg_log::{Backlog, BacklogQuery};

use changes::{Changes, Leader};
use group_state::TrackedGroups;
use slice::{Cursor, Slice};

/// The pause before a query is repeated whose leader had to read from its disk.
const RETRY_WAIT: Span = Span::millis(100);

/// The lag of one shard's groups. It is created when metrics first have a reader.
#[derive(Debug)]
pub struct LagMonitor {
    alarm: Alarm,
    /// The earliest start of the next round.
    next_round: Ticks,
    /// The start of the next slice, or `None` if the round has none left.
    cursor: Option<Cursor>,
    /// The slices that are not applied yet, oldest first.
    in_flight: VecDeque<SentSlice>,
    changes: Changes,
    groups: TrackedGroups,
    /// The groups that were measured and the offsets that were queried, since the start.
    #[cfg(feature = "testing")]
    pub work: (usize, usize),
}

#[derive(Debug)]
struct SentSlice {
    /// The token of its last requests.
    token: Token,
    sent_at: Ticks,
    deadline: Ticks,
    slice: Slice,
}

impl SentSlice {
    /// Returns when the slice can be applied, unless a response comes earlier.
    fn finished_at(&self) -> Ticks {
        match self.slice.is_answered() && self.repeats_at().is_none() {
            true => Ticks(0),
            false => self.deadline,
        }
    }

    fn repeats_at(&self) -> Option<Ticks> {
        let at = self.sent_at + RETRY_WAIT;
        let is_useful = self.slice.is_answered() && self.slice.is_loading();
        (is_useful && at < self.deadline).then_some(at)
    }
}

impl LagMonitor {
    /// Creates a monitor whose first round starts in the next turn.
    pub fn start(turn: &mut Turn) -> Self {
        let mut monitor = Self {
            alarm: Alarm::new(Timer::Lag),
            next_round: Ticks(0),
            cursor: None,
            in_flight: VecDeque::new(),
            changes: Changes::default(),
            groups: TrackedGroups::default(),
            #[cfg(feature = "testing")]
            work: (0, 0),
        };
        monitor.set_alarm(turn);
        monitor
    }

    /// Starts the next round early, so that groups which have moved away are not reported twice.
    pub fn on_coordinator_moved(&mut self, turn: &mut Turn) {
        self.next_round = turn.now.ticks;
        self.set_alarm(turn);
    }

    /// Handles `Timer::Lag`: applies the oldest slice if it is finished, or ends the poll of the
    /// leaders. Returns false for a superseded timer. Otherwise the caller continues with
    /// `repeat_if_due`, or else `next_slice`, or else `begin_if_due`, and with `set_alarm`.
    pub fn wake(&mut self, now: Now, coordinators: &Coordinators) -> bool {
        if !self.alarm.take_due(now.ticks) {
            return false;
        }
        if (self.changes.poll_ends_at()).is_some_and(|end| end <= now.ticks) {
            self.changes.end_poll();
            self.cursor = Some(Cursor::Start);
        }
        if let Some(sent) = (self.in_flight).pop_front_if(|it| it.finished_at() <= now.ticks) {
            for part in sent.slice.parts {
                #[cfg(feature = "testing")]
                {
                    self.work.0 += 1;
                    self.work.1 += part.commits.iter().filter(|it| it.is_queried).count();
                }
                (self.groups).apply(part, &coordinators.groups.state.groups, now);
            }
        }
        true
    }

    /// Returns the requests that repeat one slice's incomplete queries, if any are due. They must
    /// have `token`, and their index as the part.
    pub fn repeat_if_due(
        &mut self,
        token: Token,
        now: Ticks,
    ) -> Option<Vec<(Leader, Vec<BacklogQuery>)>> {
        let is_due = |it: &&mut SentSlice| it.repeats_at().is_some_and(|at| at <= now);
        let sent = self.in_flight.iter_mut().find(is_due)?;
        (sent.token, sent.sent_at) = (token, now);
        Some(sent.slice.repeat())
    }

    /// Starts a round if one is due. Returns the requests for `on_changes`, which must have
    /// `token`, and their index as the part.
    pub fn begin_if_due(&mut self, token: Token, now: Ticks) -> Vec<(Leader, Generation)> {
        let is_running = self.changes.poll_ends_at().is_some() || !self.in_flight.is_empty();
        if is_running || now < self.next_round {
            return Vec::new();
        }
        self.next_round = now + LAG_ROUND_WAIT;
        if thalweg_base::is_planted("lag is measured late") {
            self.next_round = now + thalweg_base::Span::seconds(40);
        }
        self.groups.begin_round();
        self.changes.begin(token, now)
    }

    /// Handles a leader's list of changed partitions.
    pub fn on_changes(&mut self, id: RequestId, changes: Option<ChangedStreams>, turn: &mut Turn) {
        self.changes.on_response(id, changes);
        self.set_alarm(turn);
    }

    /// Collects the round's next slice, if it has one. The caller passes it to `on_sent`.
    pub fn next_slice(&self, view: &BrokerView<'_>, coordinators: &Coordinators) -> Option<Slice> {
        let cursor = self.cursor.clone()?;
        let (groups, changes) = (&self.groups, &self.changes);
        Some(Slice::collect(cursor, view, coordinators, groups, changes))
    }

    /// Keeps a slice until it is applied. Its requests have `token`, and their index as the part.
    pub fn on_sent(&mut self, token: Token, mut slice: Slice, now: Ticks) {
        self.cursor = slice.next.take();
        for leader in std::mem::take(&mut slice.unlisted) {
            self.changes.note_needed(leader);
        }
        self.in_flight.push_back(SentSlice {
            token,
            sent_at: now,
            deadline: now + LAG_QUERY_TIMEOUT,
            slice,
        });
    }

    /// Handles a leader's response. One that comes after its deadline is dropped.
    pub fn on_response(&mut self, id: RequestId, backlogs: Vec<Option<Backlog>>, turn: &mut Turn) {
        let (token, request) = id;
        if let Some(sent) = self.in_flight.iter_mut().rfind(|it| it.token == token) {
            sent.slice.on_response(request, backlogs);
            self.set_alarm(turn);
        }
    }

    /// Schedules the next `wake`.
    pub fn set_alarm(&mut self, turn: &mut Turn) {
        let soon = turn.now.ticks + LAG_SLICE_WAIT;
        let at = match self.in_flight.front() {
            _ if self.cursor.is_some() => soon,
            Some(first) => {
                let repeats = self.in_flight.iter().filter_map(SentSlice::repeats_at);
                repeats.fold(first.finished_at(), Ticks::min)
            }
            None => self.changes.poll_ends_at().unwrap_or(self.next_round),
        };
        self.alarm.set(Some(at.max(soon)), turn);
    }

    /// Appends the reports of groups that have changed, and returns whether more remain.
    pub fn take_activity(&mut self, out: &mut Vec<Activity>) -> bool {
        self.groups.take_changes(out)
    }

    /// Returns the number of partitions that are tracked, summed over the groups.
    #[cfg(feature = "testing")]
    pub fn tracked_partitions(&self) -> usize {
        self.groups.partition_count()
    }
}
