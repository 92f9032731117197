//! A member of a consumer group: joins, reads its partitions, sends heartbeats, commits, and joins
//! again when the members of the group change.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use super::LoadError;
use super::consumer::{self, Assignment, ConsumerResult, MemberHandle, PartitionCursor};
use super::consumer_group::ConsumerGroup;
use super::coordinator::{Coordinator, Joined};
use super::follow::response_timeout;
use super::ledger::ReadHistory;
use super::measure::{Phase, Side};
use super::route::{GlobalPartition, named};
use super::sender::Job;
use thalweg_client::member::{GroupMember, MemberStatus};

/// The heartbeat interval. Kafka's default of 3 s is too slow for rebalances in a short run.
const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(500);
/// The commit interval. Kafka's `auto.commit.interval.ms` is 5 s.
const COMMIT_INTERVAL: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The result of a finished member, with a read history for each generation in which it read.
#[derive(Default)]
pub struct MemberResult {
    pub side: Side,
    pub readings: Vec<(i32, ReadHistory)>,
    pub failure: Option<LoadError>,
}

/// Runs member `number` of `group` until the group is done.
pub fn run_member(
    job: &Job<'_>,
    group: &ConsumerGroup,
    number: u32,
    starts: &[PartitionCursor],
) -> MemberResult {
    let mut member = Member {
        job: *job,
        group,
        coordinator: Coordinator::new(
            job.plan,
            &job.route.brokers,
            &group.name,
            response_timeout(job.plan),
        ),
        identity: GroupMember::nobody(),
        number,
        starts,
        end: MemberResult::default(),
    };
    let ran = member.run();
    if ran.is_err() || member.end.failure.is_some() {
        job.shared.enter(Phase::Stop);
    }
    MemberResult {
        failure: member.end.failure.take().or(ran.err()),
        ..member.end
    }
}

struct Member<'a> {
    job: Job<'a>,
    group: &'a ConsumerGroup,
    coordinator: Coordinator<'a>,
    identity: GroupMember,
    number: u32,
    /// The start offsets for partitions without a committed offset.
    starts: &'a [PartitionCursor],
    end: MemberResult,
}

/// Why a generation ended for a member.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Ended {
    Over,
    Rebalance,
    /// The member leaves without committing, as in a crash, and rejoins.
    Churn,
}

impl Member<'_> {
    fn run(&mut self) -> Result<(), LoadError> {
        while !self.group.is_over() && self.end.failure.is_none() {
            let Some(joined) = self.coordinator.join(&mut self.identity)? else {
                continue;
            };
            self.group
                .joined(self.number, joined.generation, joined.members);
            match self.generation(&joined)? {
                Ended::Over => break,
                Ended::Rebalance => {}
                Ended::Churn => self.identity.leave(&mut self.coordinator),
            }
        }
        self.identity.leave(&mut self.coordinator);
        Ok(())
    }

    /// Consumes the assigned partitions until the group is done or rebalances.
    fn generation(&mut self, joined: &Joined) -> Result<Ended, LoadError> {
        while !self.group.is_open() {
            if self.identity.heartbeat(&mut self.coordinator)? == MemberStatus::Rebalance {
                return Ok(Ended::Rebalance);
            }
            if self.group.is_over() {
                return Ok(Ended::Over);
            }
            thread::sleep(POLL_INTERVAL);
        }
        let stop = AtomicBool::new(false);
        let handle = MemberHandle {
            stop: &stop,
            group: self.group,
        };
        let cursors = self.start_cursors(&joined.partitions)?;
        let job = self.job;
        let (ended, ends) = thread::scope(|scope| {
            let readers: Vec<_> = Assignment::distribute(job.route, &cursors, 1)
                .into_iter()
                .map(|share| scope.spawn(move || read(&job, share, handle)))
                .collect();
            let ended = self.keep_alive(&joined.partitions, || {
                readers.iter().any(|it| it.is_finished())
            });
            stop.store(true, Ordering::Relaxed);
            let ends = Vec::from_iter(readers.into_iter().map(ConsumerResult::join));
            (ended, ends)
        });
        for end in ends {
            self.end.side.absorb(&end.side);
            self.end.readings.push((joined.generation, end.reading));
            self.end.failure = self.end.failure.take().or(end.failure);
        }
        let ended = ended?;
        if ended != Ended::Churn {
            // If the generation is over the commit is rejected, and the next owner rereads some
            // records.
            self.commit(&joined.partitions)?;
        }
        Ok(ended)
    }

    /// Sends heartbeats and commits while other threads read.
    fn keep_alive(
        &mut self,
        partitions: &[GlobalPartition],
        stopped: impl Fn() -> bool,
    ) -> Result<Ended, LoadError> {
        let since = Instant::now();
        let (mut last_heartbeat, mut committed) = (since, since);
        loop {
            if self.group.is_over() || stopped() {
                return Ok(Ended::Over);
            }
            if self.should_churn(since.elapsed()) {
                return Ok(Ended::Churn);
            }
            let mut status = MemberStatus::Member;
            if last_heartbeat.elapsed() >= HEARTBEAT_INTERVAL {
                last_heartbeat = Instant::now();
                status = self.identity.heartbeat(&mut self.coordinator)?;
            }
            if status == MemberStatus::Member && committed.elapsed() >= COMMIT_INTERVAL {
                committed = Instant::now();
                status = self.commit(partitions)?;
            }
            if status == MemberStatus::Rebalance {
                return Ok(Ended::Rebalance);
            }
            thread::sleep(POLL_INTERVAL);
        }
    }

    /// Returns true if it is time to leave and rejoin. Only each group's first member does so.
    fn should_churn(&self, elapsed: Duration) -> bool {
        let every = self.job.plan.rejoin_every;
        self.number == 0 && !self.group.has_ends() && every.is_some_and(|every| elapsed >= every)
    }

    fn start_cursors(
        &mut self,
        partitions: &[GlobalPartition],
    ) -> Result<Vec<PartitionCursor>, LoadError> {
        let committed = self.coordinator.committed(partitions)?;
        let begins = partitions
            .iter()
            .filter_map(|it| self.starts.get(*it as usize).copied());
        let mut cursors: Vec<PartitionCursor> = begins.collect();
        for cursor in &mut cursors {
            let found = committed.iter().find(|it| it.0 == cursor.partition);
            cursor.next = found.map_or(cursor.next, |it| it.1);
            cursor.end = i64::MAX;
            self.group.set_position(cursor.partition, cursor.next);
        }
        Ok(cursors)
    }

    fn commit(&mut self, partitions: &[GlobalPartition]) -> Result<MemberStatus, LoadError> {
        let at = |it: &GlobalPartition| (named(self.job.plan, *it), self.group.position(*it));
        let offsets = partitions.iter().map(at);
        self.identity.commit(&mut self.coordinator, offsets)
    }
}

fn read(job: &Job<'_>, share: Assignment<'_>, handle: MemberHandle<'_>) -> ConsumerResult {
    // Pipeline fetches for existing records. When tailing, a second fetch would only queue behind
    // the first.
    let window = if handle.group.has_ends() || job.plan.backlog.0 > 0 {
        job.plan.in_flight
    } else {
        1
    };
    let assignment = Assignment {
        window,
        member: Some(handle),
        ..share
    };
    consumer::consume(job, assignment)
}
