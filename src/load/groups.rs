//! Runs with consumer groups: all members join, then the run starts, and each group reads
//! everything that was produced.

use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use super::consumer::PartitionCursor;
use super::consumer_group::ConsumerGroup;
use super::driver::{RunDriver, join_producers, start_producers};
use super::follow::ends;
use super::group_setup::{group_names, prepare_groups};
use super::interrupt::{await_start, wait_until};
use super::ledger::{Deliveries, Ledger, ReadHistory, Verdict};
use super::measure::{Phase, Side};
use super::member::{MemberResult, run_member};
use super::observer::Observer;
use super::producer::ProducerResult;
use super::sender::Job;
use super::{GroupProtocol, LoadError};

/// How long all members may take to join. Kafka's initial rebalance delay alone is 3 s.
const JOIN_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a group may make no progress before its unread records count as lost.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(15);
/// The same for a share group on a cluster, where a failover may leave records locked for 30 s.
const LOCKED_PROGRESS_TIMEOUT: Duration = Duration::from_secs(45);
/// How long the groups may go on reading after an interruption.
const INTERRUPTED_TIMEOUT: Duration = Duration::from_secs(2);

/// The result of one group.
#[derive(Clone, Debug, Default)]
pub struct GroupOutcome {
    pub name: String,
    pub members: u32,
    /// The number of rebalances since the group first had all its members.
    pub rebalances: u64,
    /// The number of records read in the whole run.
    pub read: u64,
    /// The number of records read again after a rebalance or a redelivery, which is allowed.
    pub reread: u64,
    pub verdict: Verdict,
}

/// The records that the groups of a run consume.
#[derive(Clone, Copy)]
pub enum GroupTask<'a> {
    /// Read the existing records once: up to these end offsets, which are this many.
    ReadOnce(&'a [i64], u64),
    /// Tail new records from the start of the run.
    Follow,
    /// Read a backlog of this many records, plus new ones, until caught up.
    CatchUp(u64),
}

impl GroupTask<'_> {
    fn backlog(self) -> u64 {
        match self {
            Self::CatchUp(records) => records,
            Self::ReadOnce(..) | Self::Follow => 0,
        }
    }
}

/// The results of all producers and groups of a finished run.
pub struct GroupResults {
    pub produced: ProducerResult,
    pub consumed: Side,
    pub failure: Option<LoadError>,
    groups: Vec<GroupReads>,
}

/// What the members of one group have read.
struct GroupReads {
    outcome: GroupOutcome,
    /// The history of each reader, with its generation.
    readings: Vec<(i32, ReadHistory)>,
    deliveries: Deliveries,
    /// Whether an interruption stopped the group before it had read everything.
    is_cut_short: bool,
}

impl GroupResults {
    /// Verifies each group's reads against the ledger. Unread records at the end count as lost only
    /// if the run `is_complete`.
    pub fn verify(self, ledger: &Ledger, is_complete: bool) -> Vec<GroupOutcome> {
        let verified = self.groups.into_iter().map(|group| {
            let is_complete = is_complete && !group.is_cut_short;
            let (mut reading, reread) = ReadHistory::of_group(group.readings);
            let reread = reread + group.deliveries.repeated;
            reading.add_deliveries(group.deliveries, is_complete);
            let verdict = reading.verify(ledger, is_complete);
            GroupOutcome {
                read: verdict.read,
                reread,
                verdict,
                ..group.outcome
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
    ) -> Result<GroupResults, LoadError> {
        let job = self.job;
        let groups = create_groups(&job, cursors)?;
        if let GroupTask::ReadOnce(ends, records) = task {
            groups
                .iter()
                .for_each(|group| group.finish_at(ends, records));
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
            let mut failure = await_members(&job, &groups, observer).err();
            await_start(&job, observer);
            if !matches!(task, GroupTask::CatchUp(_)) {
                open();
            }
            let count = match task {
                GroupTask::ReadOnce(..) => 0,
                GroupTask::Follow | GroupTask::CatchUp(_) => job.plan.producers,
            };
            let producers = start_producers(scope, job, 0..count);
            self.run_phases(observer, open, || match task {
                GroupTask::ReadOnce(..) => members.iter().all(|it| it.is_finished()),
                GroupTask::CatchUp(filled) if caught_up(&job, filled) => true,
                GroupTask::Follow | GroupTask::CatchUp(_) => {
                    producers.iter().all(|it| it.is_finished())
                }
            });
            let produced = join_producers(producers);
            if matches!(task, GroupTask::ReadOnce(..)) {
                let in_time = groups.iter().all(ConsumerGroup::is_done);
                let late = LoadError::Reply("the groups did not read everything in that time");
                let is_late = !in_time && !job.shared.is_interrupted();
                failure = failure.or(is_late.then_some(late));
            } else if produced.failure.is_none() {
                observer.stage("the groups read to the end");
                let records = task.backlog() + produced.readable();
                failure = failure.or(drain(&job, &groups, records, observer).err());
            }
            groups.iter().for_each(ConsumerGroup::release);
            let ends = members.into_iter().map(|it| it.join().unwrap_or_default());
            Ok(collect(&job, &groups, produced, ends.collect(), failure))
        })
    }
}

/// Returns true if the groups lag by at most a tenth of a second's worth of records.
fn caught_up(job: &Job<'_>, filled: u64) -> bool {
    let shared = job.shared;
    let slack = job.plan.rate.unwrap_or_default() / 10;
    let total = (filled + shared.produced.records()).saturating_sub(shared.produced.aborted());
    shared.phase() == Phase::Measure
        && shared.consumed.records() + slack >= total * u64::from(job.plan.groups)
}

fn create_groups(
    job: &Job<'_>,
    cursors: &[PartitionCursor],
) -> Result<Vec<ConsumerGroup>, LoadError> {
    let topics = Arc::new(prepare_groups(job, cursors)?);
    let create = |name| ConsumerGroup::new(name, job.plan, Arc::clone(&topics), cursors);
    Ok(group_names(job.plan, job.batches.writer)
        .into_iter()
        .map(create)
        .collect())
}

/// Waits until every group has all its members.
fn await_members(
    job: &Job<'_>,
    groups: &[ConsumerGroup],
    observer: &mut dyn Observer,
) -> Result<(), LoadError> {
    let started = Instant::now();
    let is_over =
        || groups.iter().all(ConsumerGroup::is_settled) || job.shared.phase() == Phase::Stop;
    let is_late = || started.elapsed() > JOIN_TIMEOUT;
    if wait_until(job.shared, observer, Duration::ZERO, || {
        is_over() || is_late()
    }) && !is_over()
    {
        job.shared.enter(Phase::Stop);
        return Err(LoadError::Reply("a group did not get all its members"));
    }
    Ok(())
}

/// Gives the groups the final end offsets and `records`, and waits until they reach them or stall.
fn drain(
    job: &Job<'_>,
    groups: &[ConsumerGroup],
    records: u64,
    observer: &mut dyn Observer,
) -> Result<(), LoadError> {
    let ends = ends(job.plan, job.route)?;
    groups.iter().for_each(|it| it.finish_at(&ends, records));
    let timeout = match job.plan.group_protocol {
        GroupProtocol::Share if job.plan.is_replicated() => LOCKED_PROGRESS_TIMEOUT,
        _ => PROGRESS_TIMEOUT,
    };
    let progress = || {
        groups
            .iter()
            .map(ConsumerGroup::progress)
            .fold(0, u64::wrapping_add)
    };
    let (mut seen, mut since) = (progress(), Instant::now());
    wait_until(job.shared, observer, INTERRUPTED_TIMEOUT, || {
        let now = progress();
        if now != seen {
            (seen, since) = (now, Instant::now());
        }
        groups.iter().all(ConsumerGroup::is_over) || since.elapsed() >= timeout
    });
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
        results.groups.push(GroupReads {
            outcome,
            readings,
            is_cut_short: job.shared.is_interrupted() && !group.is_done(),
            deliveries: group.take_deliveries(),
        });
    }
    results
}
