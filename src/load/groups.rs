//! Runs with consumer groups: all members join, then the run starts, and each group reads
//! everything that was produced.

use std::thread;
use std::time::{Duration, Instant};

use super::LoadError;
use super::consumer::PartitionCursor;
use super::consumer_group::ConsumerGroup;
use super::driver::{RunDriver, join_producers, start_producers};
use super::follow::ends;
use super::ledger::{Ledger, ReadHistory, Verdict};
use super::measure::{Phase, Side};
use super::member::{MemberResult, run_member};
use super::observer::Observer;
use super::producer::ProducerResult;
use super::sender::Job;

/// How long all members may take to join. Kafka's initial rebalance delay alone is 3 s.
const JOIN_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a group may make no progress before its unread records count as lost.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(15);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The result of one group.
#[derive(Clone, Debug, Default)]
pub struct GroupOutcome {
    pub name: String,
    pub members: u32,
    /// The number of rebalances since the group first had all its members.
    pub rebalances: u64,
    /// The number of records read in the whole run.
    pub read: u64,
    /// The number of records read again after a rebalance, which is allowed.
    pub reread: u64,
    pub verdict: Verdict,
}

/// The records that the groups of a run consume.
#[derive(Clone, Copy)]
pub enum GroupTask<'a> {
    /// Read the existing records once, up to these end offsets.
    ReadOnce(&'a [i64]),
    /// Tail new records from the start of the run.
    Follow,
    /// Read a backlog of this many records, plus new ones, until caught up.
    CatchUp(u64),
}

/// The results of all producers and groups of a finished run.
pub struct GroupResults {
    pub produced: ProducerResult,
    pub consumed: Side,
    pub failure: Option<LoadError>,
    groups: Vec<(GroupOutcome, Vec<(i32, ReadHistory)>)>,
}

impl GroupResults {
    /// Verifies each group's reads against the ledger. Unread records at the end count as lost only
    /// if the run `is_complete`.
    pub fn verify(self, ledger: &Ledger, is_complete: bool) -> Vec<GroupOutcome> {
        let verified = self.groups.into_iter().map(|(group, parts)| {
            let (reading, reread) = ReadHistory::of_group(parts);
            let verdict = reading.verify(ledger, is_complete);
            GroupOutcome {
                read: verdict.read,
                reread,
                verdict,
                ..group
            }
        });
        verified.collect()
    }
}

impl RunDriver<'_> {
    pub fn with_groups(
        &mut self,
        cursors: &[PartitionCursor],
        task: GroupTask<'_>,
        observer: &mut dyn Observer,
    ) -> GroupResults {
        let job = self.job;
        let groups = create_groups(&job, cursors);
        if let GroupTask::ReadOnce(ends) = task {
            groups.iter().for_each(|group| group.finish_at(ends));
        }
        let open = || groups.iter().for_each(ConsumerGroup::open);
        thread::scope(|scope| {
            let members: Vec<_> = groups
                .iter()
                .flat_map(|group| (0..job.plan.consumers).map(move |member| (group, member)))
                .map(|(group, member)| {
                    scope.spawn(move || run_member(&job, group, member, cursors))
                })
                .collect();
            observer.stage("waiting for the groups");
            let mut failure = await_members(&job, &groups).err();
            if !matches!(task, GroupTask::CatchUp(_)) {
                open();
            }
            let count = match task {
                GroupTask::ReadOnce(_) => 0,
                GroupTask::Follow | GroupTask::CatchUp(_) => job.plan.producers,
            };
            let producers = start_producers(scope, job, 0..count);
            self.run_phases(observer, open, || match task {
                GroupTask::ReadOnce(_) => members.iter().all(|it| it.is_finished()),
                GroupTask::CatchUp(filled) if caught_up(&job, filled) => true,
                GroupTask::Follow | GroupTask::CatchUp(_) => {
                    producers.iter().all(|it| it.is_finished())
                }
            });
            let produced = join_producers(producers);
            if matches!(task, GroupTask::ReadOnce(_)) {
                let in_time = groups.iter().all(ConsumerGroup::is_done);
                let late = LoadError::Reply("the groups did not read everything in that time");
                failure = failure.or((!in_time).then_some(late));
            } else if produced.failure.is_none() {
                observer.stage("the groups read to the end");
                failure = failure.or(drain(&job, &groups).err());
            }
            groups.iter().for_each(ConsumerGroup::release);
            let ends = members.into_iter().map(|it| it.join().unwrap_or_default());
            collect(&job, &groups, produced, ends.collect(), failure)
        })
    }
}

/// Returns true if the groups lag by at most a tenth of a second's worth of records.
fn caught_up(job: &Job<'_>, filled: u64) -> bool {
    let shared = job.shared;
    let slack = job.plan.rate.unwrap_or_default() / 10;
    let total = filled + shared.produced.records();
    shared.phase() == Phase::Measure
        && shared.consumed.records() + slack >= total * u64::from(job.plan.groups)
}

fn create_groups(job: &Job<'_>, cursors: &[PartitionCursor]) -> Vec<ConsumerGroup> {
    let plan = job.plan;
    let create = |index| {
        ConsumerGroup::new(
            format!("{}-group-{index}", plan.topic),
            plan.consumers,
            cursors,
        )
    };
    (0..plan.groups).map(create).collect()
}

/// Waits until every group has all its members.
fn await_members(job: &Job<'_>, groups: &[ConsumerGroup]) -> Result<(), LoadError> {
    let started = Instant::now();
    while !groups.iter().all(ConsumerGroup::is_settled) {
        if started.elapsed() > JOIN_TIMEOUT {
            job.shared.enter(Phase::Stop);
            return Err(LoadError::Reply("a group did not get all its members"));
        }
        if job.shared.phase() == Phase::Stop {
            break;
        }
        thread::sleep(POLL_INTERVAL);
    }
    Ok(())
}

/// Gives the groups the final end offsets, and waits until they reach them or stall.
fn drain(job: &Job<'_>, groups: &[ConsumerGroup]) -> Result<(), LoadError> {
    let ends = ends(job.plan, job.route)?;
    groups.iter().for_each(|it| it.finish_at(&ends));
    let progress = || groups.iter().map(ConsumerGroup::progress).sum::<i64>();
    let (mut seen, mut since) = (progress(), Instant::now());
    while !groups.iter().all(ConsumerGroup::is_over) && since.elapsed() < PROGRESS_TIMEOUT {
        thread::sleep(POLL_INTERVAL);
        let now = progress();
        if now != seen {
            (seen, since) = (now, Instant::now());
        }
    }
    Ok(())
}

fn collect(
    job: &Job<'_>,
    groups: &[ConsumerGroup],
    produced: ProducerResult,
    ends: Vec<MemberResult>,
    failure: Option<LoadError>,
) -> GroupResults {
    let mut ends = ends.into_iter();
    let mut results = GroupResults {
        produced,
        consumed: Side::default(),
        failure,
        groups: Vec::new(),
    };
    for group in groups {
        let mut readings = Vec::new();
        for end in ends.by_ref().take(job.plan.consumers as usize) {
            results.consumed.absorb(&end.side);
            results.failure = results.failure.take().or(end.failure);
            readings.extend(end.readings);
        }
        let outcome = GroupOutcome {
            name: group.name.clone(),
            members: job.plan.consumers,
            rebalances: group.rebalances(),
            ..GroupOutcome::default()
        };
        results.groups.push((outcome, readings));
    }
    results
}
