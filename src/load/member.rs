//! A member of a consumer group: joins, reads its partitions, sends heartbeats, commits, and joins
//! again when the members of the group change.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use super::assignee::Assignee;
use super::consumer::{self, Assignment, ConsumerResult, MemberHandle, PartitionCursor};
use super::consumer_group::ConsumerGroup;
use super::coordinator::{Coordinator, Joined};
use super::follow::{response_timeout, with_current_leaders};
use super::interrupt::POLL_INTERVAL;
use super::ledger::ReadHistory;
use super::measure::{Phase, Side};
use super::route::{GlobalPartition, named};
use super::sender::Job;
use super::share_consumer::{ShareAssignment, consume_shared};
use super::{GroupProtocol, LoadError};
use thalweg_client::member::{GroupMember, MemberStatus};

/// The heartbeat interval. Kafka's default of 3 s is too slow for rebalances in a short run.
const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(500);
/// The commit interval. Kafka's `auto.commit.interval.ms` is 5 s.
const COMMIT_INTERVAL: Duration = Duration::from_secs(1);
/// The heartbeat interval until the group may read.
const JOINING_INTERVAL: Duration = Duration::from_millis(100);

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
        identity: match job.plan.group_protocol {
            GroupProtocol::Classic => Identity::Classic(GroupMember::nobody()),
            GroupProtocol::Consumer | GroupProtocol::Share => {
                Identity::Assigned(Assignee::new(job.plan, group, number))
            }
        },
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
    identity: Identity<'a>,
    number: u32,
    /// The start offsets for partitions without a committed offset.
    starts: &'a [PartitionCursor],
    end: MemberResult,
}

/// A member as its coordinator knows it.
enum Identity<'a> {
    Classic(GroupMember),
    Assigned(Assignee<'a>),
}

/// Why a generation ended for a member.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Ended {
    Over,
    Rebalance,
    /// The member leaves without committing, as in a crash, and rejoins.
    Churn,
}

/// The work of a thread that reads some of a member's partitions at one leader.
type Reader<'a> = Box<dyn FnOnce() -> ConsumerResult + Send + 'a>;

impl<'a> Member<'a> {
    fn run(&mut self) -> Result<(), LoadError> {
        while !self.group.is_over() && self.end.failure.is_none() {
            let Some(joined) = self.join()? else {
                continue;
            };
            match self.generation(&joined)? {
                Ended::Over => break,
                Ended::Rebalance => {}
                Ended::Churn => self.leave(),
            }
        }
        self.leave();
        Ok(())
    }

    /// Consumes the assigned partitions until the group is done or rebalances.
    fn generation(&mut self, joined: &Joined) -> Result<Ended, LoadError> {
        if let Some(ended) = self.await_open()? {
            return Ok(ended);
        }
        let (stop, is_crashing) = (&AtomicBool::new(false), &AtomicBool::new(false));
        let handle = MemberHandle {
            stop,
            is_crashing,
            group: self.group,
        };
        let readers = self.readers(&joined.partitions, handle)?;
        let (ended, ends) = thread::scope(|scope| {
            let readers = Vec::from_iter(readers.into_iter().map(|it| scope.spawn(it)));
            let ended = self.keep_alive(&joined.partitions, || {
                readers.iter().any(|it| it.is_finished())
            });
            is_crashing.store(matches!(ended, Ok(Ended::Churn)), Ordering::Relaxed);
            stop.store(true, Ordering::Release);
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

    /// Sends heartbeats until the group may read. Returns why the generation has ended before.
    fn await_open(&mut self) -> Result<Option<Ended>, LoadError> {
        let mut last_heartbeat = Instant::now();
        while !self.group.is_open() {
            if last_heartbeat.elapsed() >= JOINING_INTERVAL {
                last_heartbeat = Instant::now();
                if self.heartbeat()? == MemberStatus::Rebalance {
                    return Ok(Some(Ended::Rebalance));
                }
            }
            if self.group.is_over() {
                return Ok(Some(Ended::Over));
            }
            thread::sleep(POLL_INTERVAL);
        }
        Ok(None)
    }

    /// Returns a reader for each leader of `partitions`.
    fn readers<'b>(
        &mut self,
        partitions: &[GlobalPartition],
        handle: MemberHandle<'b>,
    ) -> Result<Vec<Reader<'b>>, LoadError>
    where
        'a: 'b,
    {
        let job = self.job;
        let member_id = match (&self.identity, job.plan.group_protocol) {
            (Identity::Assigned(member), GroupProtocol::Share) => &member.identity.member_id,
            _ => {
                let cursors = self.start_cursors(partitions)?;
                let shares = Assignment::distribute(job.route, &cursors, 1).into_iter();
                let reader = |share| Box::new(move || read(&job, share, handle)) as Reader<'b>;
                return Ok(shares.map(reader).collect());
            }
        };
        let cursors = PartitionCursor::select(self.starts, partitions);
        with_current_leaders(job.plan, job.route, |route| {
            let reader = |share: Assignment<'_>| {
                let assignment = ShareAssignment {
                    member_id: member_id.clone(),
                    handle,
                    leader: route.leaders[share.leader as usize].address(),
                    partitions: share.partitions.iter().map(|it| it.partition).collect(),
                };
                Box::new(move || consume_shared(&job, assignment)) as Reader<'b>
            };
            Ok(Assignment::distribute(route, &cursors, 1)
                .into_iter()
                .map(reader)
                .collect())
        })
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
            if self.group.is_over() {
                return Ok(Ended::Over);
            }
            // A reader has failed, which ends the member, or must find its leader again.
            if stopped() {
                return Ok(Ended::Rebalance);
            }
            if self.should_churn(since.elapsed()) {
                return Ok(Ended::Churn);
            }
            let mut status = MemberStatus::Member;
            if last_heartbeat.elapsed() >= HEARTBEAT_INTERVAL {
                last_heartbeat = Instant::now();
                status = self.heartbeat()?;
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
        let mut cursors = PartitionCursor::select(self.starts, partitions);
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
        match &mut self.identity {
            Identity::Classic(member) => member.commit(&mut self.coordinator, offsets),
            Identity::Assigned(member) => member.commit(&mut self.coordinator, partitions),
        }
    }

    fn join(&mut self) -> Result<Option<Joined>, LoadError> {
        match &mut self.identity {
            Identity::Classic(member) => {
                Ok(self.coordinator.join(member)?.map(|(joined, members)| {
                    self.group.joined(self.number, joined.generation, members);
                    joined
                }))
            }
            Identity::Assigned(member) => member.join(&mut self.coordinator),
        }
    }

    fn heartbeat(&mut self) -> Result<MemberStatus, LoadError> {
        match &mut self.identity {
            Identity::Classic(member) => member.heartbeat(&mut self.coordinator),
            Identity::Assigned(member) => member.heartbeat(&mut self.coordinator),
        }
    }

    fn leave(&mut self) {
        match &mut self.identity {
            Identity::Classic(member) => member.leave(&mut self.coordinator),
            Identity::Assigned(member) => member.leave(&mut self.coordinator),
        }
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
