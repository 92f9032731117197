//! Reads the metrics of some runs, and compares the groups' lag with what clients can find out. The
//! nodes of these runs also exchange summaries, and their other reports must match their state.

use std::collections::{BTreeMap, BTreeSet};

use super::super::group_lag::Observers;
use super::super::summaries::{read_summary, share, summary_of};
use super::run::Run;
use super::sim::Sim;
use crate::broker::group_lag::ACCURATE_WITHIN;
use crate::broker::share_lag::offsets_request;
use crate::broker::{LEADER_ONLY_FETCH, Message, fetch_of, name, text};
use thalweg_base::activity::TopicLag;
use thalweg_base::limits::LAG_TRAILING_ROWS_MAX;
use thalweg_base::{Span, Ticks};
use thalweg_cluster::PartitionLocation;
use thalweg_wire::batch::{BatchHeader, Marker};
use thalweg_wire::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use thalweg_wire::messages::{GroupId, ListGroupsRequest, ListOffsetsRequest, OffsetFetchRequest};

pub const CHECKED: &str = "check: lag of a group";
pub const WRONG_REPORT: &str = "a group is reported wrongly";

/// How often the check waits for the logs to be idle. A slow worker thread takes half a minute to
/// compact all partitions that are due, and the last of them may only become due after a backoff.
const WAITS_MAX: usize = 20;

/// The interval at which a driver takes the reports.
const READ_WAIT: Span = Span::millis(100);

/// The readers of a run's metrics.
pub struct Metrics {
    observers: Observers,
    next_read: Ticks,
    /// The number of reads so far. Every tenth is the number of the nodes' next summaries.
    reads: u32,
    /// The number of the last summary, by receiver and sender.
    summaries: BTreeMap<(usize, usize), u32>,
}

/// A group's position in a partition: topic, partition, offset, and the lag that
/// DescribeShareGroupOffsets gives for a share group.
type Position = (String, i32, i64, Option<i64>);

/// The lag in a topic according to its logs.
#[derive(Debug, Default)]
struct Expected {
    records: u64,
    /// How many of `records` a share group may have finished. Clients do not learn which.
    finished: u64,
    /// The offsets after the last record, if there are too many batches to step back over.
    trailing: u64,
    oldest: Option<i64>,
    /// The timestamps of last records whose own offsets a simple group has committed. Whether they
    /// count for `oldest` depends on what the coordinator has measured before.
    last_records: Vec<i64>,
}

impl Run {
    /// Checks the reports of groups, if the run's metrics are read. No client may be writing.
    ///
    /// The reports must be right once no log and no leader has changed for `ACCURATE_WITHIN`.
    pub fn check_lag(&mut self) {
        for waits in 1..=self.metrics.as_ref().map_or(0, |_| WAITS_MAX) {
            let before = idle_logs(&mut self.sim);
            self.advance(ACCURATE_WITHIN);
            // The nodes also report the sizes of internal topics, which `idle_logs` leaves out.
            let nodes = (self.metrics.iter()).try_for_each(|it| it.compare_nodes(&mut self.sim));
            if nodes.is_err() && waits < WAITS_MAX {
                continue;
            }
            let result = (self.metrics.iter()).try_for_each(|it| it.compare(&mut self.sim));
            let Err(detail) = result else {
                return;
            };
            if waits == WAITS_MAX || before.is_some() && before == idle_logs(&mut self.sim) {
                return self.sim.violate(WRONG_REPORT, detail);
            }
        }
    }
}

/// Describes each partition's leader epoch and log, or returns `None` while one is being compacted.
fn idle_logs(sim: &mut Sim) -> Option<Vec<impl PartialEq + use<>>> {
    let known = sim.cluster.metadata(0)?.clone();
    let logs = known.topics().flat_map(|topic| {
        let places = topic.partitions();
        places.map(|place| (topic.is_internal(), place))
    });
    let describe = |(is_internal, place): (bool, PartitionLocation)| {
        let leader = known.leader_of(place)?;
        let shard = sim.cluster.owner_of(leader.0.0.into(), place)?;
        let (replicas, stream) = (shard.parts().replicas, place.stream);
        let log = (
            replicas.journal.range(stream),
            replicas.journal.stream_bytes(stream),
        );
        let is_idle = is_internal || replicas.compacting() != Some(stream);
        is_idle.then_some((leader, (!is_internal).then_some(log)))
    };
    logs.map(describe).collect()
}

impl Metrics {
    pub fn new(nodes: usize) -> Self {
        Self {
            observers: Observers::new(nodes),
            next_read: Ticks(0),
            reads: 0,
            summaries: BTreeMap::new(),
        }
    }

    pub fn step(&mut self, sim: &mut Sim) {
        if sim.now() >= self.next_read {
            self.next_read = sim.now() + READ_WAIT;
            self.observers.read(&mut sim.cluster);
            self.exchange_summaries(sim);
        }
    }

    fn exchange_summaries(&mut self, sim: &mut Sim) {
        self.reads += 1;
        for (node, observer) in self.observers.0.iter_mut().enumerate() {
            for (sender, number) in observer.others.summaries.iter().map(read_summary) {
                let last = self.summaries.insert((node, sender), number);
                assert!(last < Some(number), "summary {number} after {last:?}");
            }
            observer.others.summaries.clear();
            if self.reads.is_multiple_of(10) {
                // Some are sent in fragments.
                let length = 5 + self.reads as usize * 37 % 3_000;
                share(&mut sim.cluster, node, summary_of(node, self.reads, length));
            }
        }
    }

    /// Checks each node's reports of topics and connections, and that it has recent summaries.
    fn compare_nodes(&self, sim: &mut Sim) -> Result<(), String> {
        // The other machines have not joined, or were removed.
        let members = self.observers.0.iter().take(sim.cluster.nodes);
        for (node, observer) in members.enumerate() {
            let compared = observer.others.compare(sim.cluster.net.world(node));
            compared.map_err(|why| format!("node {node}: {why}"))?;
            for sender in (0..sim.cluster.nodes).filter(|it| *it != node) {
                let last = self.summaries.get(&(node, sender));
                if last.is_none_or(|number| number + 30 < self.reads) {
                    return Err(format!("node {node} has summary {last:?} of node {sender}"));
                }
            }
        }
        Ok(())
    }

    /// Checks that exactly the listed groups are reported, each once and by its coordinator.
    pub fn compare(&self, sim: &mut Sim) -> Result<(), String> {
        self.compare_nodes(sim)?;
        let (mut listed, mut simple) = (Vec::new(), BTreeSet::new());
        for node in 0..sim.cluster.nodes {
            let response = call(sim, node, &ListGroupsRequest::default(), 5)?;
            for it in response.groups {
                if it.protocol_type.is_empty() {
                    simple.insert(it.group_id.to_string());
                }
                listed.push((node, it.group_id.to_string(), it.group_type));
            }
        }
        listed.sort();
        let mut reported = self.observers.groups();
        reported.sort_by_key(|(node, group)| (*node, &group.name));
        let names = reported.iter().map(|(node, group)| (*node, &*group.name));
        if !names.eq(listed.iter().map(|(node, name, _)| (*node, name.as_str()))) {
            return Err(format!("listed: {listed:?}, reported: {reported:?}"));
        }
        for ((node, name, kind), (_, group)) in listed.into_iter().zip(reported) {
            let positions = match kind.as_str() {
                "share" => start_offsets(sim, node, &name)?,
                _ => committed_offsets(sim, node, &name)?,
            };
            let mut expected = BTreeMap::<String, Expected>::new();
            for position in positions.into_iter().filter(|it| it.2 >= 0) {
                let topic = expected.entry(position.0.clone()).or_default();
                topic.add(sim, position, simple.contains(&name))?;
            }
            let is_right = |(lag, (topic, expected)): (&TopicLag, (&String, &Expected))| {
                *lag.topic == **topic && expected.allows(lag)
            };
            let has_all = group.kind == kind.as_str() && group.lags.len() == expected.len();
            if !has_all || !group.lags.iter().zip(&expected).all(is_right) {
                return Err(format!("expected: {expected:?}, reported: {group:?}"));
            }
            let lagging = group.lags.iter().filter(|it| it.records > 0);
            sim.tally.add(CHECKED, lagging.count() as u64);
        }
        Ok(())
    }
}

impl Expected {
    /// Adds a partition's lag, from the batches that a consumer would fetch.
    fn add(&mut self, sim: &mut Sim, position: Position, is_simple: bool) -> Result<(), String> {
        let (topic, partition, offset, share_lag) = position;
        let leader = sim.cluster.leader(0, &topic, partition as u32);
        let leader = leader.ok_or_else(|| format!("{topic}-{partition} has no leader"))?;
        let [log_start, high_watermark] = [-2, -1].map(|time| {
            let part = ListOffsetsPartition::default().with_partition_index(partition);
            let of_topic = ListOffsetsTopic::default().with_name(name(&topic));
            let of_topic = of_topic.with_partitions(vec![part.with_timestamp(time)]);
            let request = ListOffsetsRequest::default().with_replica_id((-1).into());
            let response = call(sim, leader, &request.with_topics(vec![of_topic]), 7);
            response.map(|it| it.topics[0].partitions[0].offset)
        });
        let (start, high_watermark) = (offset.max(log_start?), high_watermark?);
        let (mut next, mut log) = (start, Vec::new());
        while next < high_watermark {
            let request = fetch_of(&[(&topic, partition, next)], 0, 0);
            let mut fetched = call(sim, leader, &request, LEADER_ONLY_FETCH)?
                .responses
                .remove(0);
            let mut batches = fetched.partitions.remove(0).records.unwrap_or_default();
            if batches.is_empty() {
                return Err(format!("{topic}-{partition} has no batch at {next}"));
            }
            while let Ok(header) = BatchHeader::parse(&batches) {
                let batch = batches.split_to(12 + header.batch_length as usize);
                next = header.last_offset() + 1;
                log.push((header, Marker::read(&batch)));
            }
        }
        let (end, oldest) = self.find_records(&log).unzip();
        self.records += end.map_or(0, |end| end.abs_diff(start));
        self.finished += share_lag.map_or(0, |lag| (high_watermark - offset - lag).max(0) as u64);
        if is_simple && start == offset && end == Some(offset + 1) {
            self.last_records.extend(oldest);
        } else {
            self.oldest = self.oldest.into_iter().chain(oldest).min();
        }
        Ok(())
    }

    /// Returns the end of the last batch with records that are not aborted, and the timestamp of
    /// the first.
    fn find_records(&mut self, log: &[(BatchHeader, Option<Marker>)]) -> Option<(i64, i64)> {
        let has_records = |(index, (header, _)): &(usize, &(BatchHeader, _))| {
            let mut markers = log[*index..].iter().filter_map(|it| it.1);
            let marker = markers.find(|it| it.producer_id == header.producer_id);
            let is_aborted = header.is_transactional() && marker.is_some_and(|it| !it.commits);
            header.count > 0 && !header.is_control() && !is_aborted
        };
        let (_, (first, _)) = log.iter().enumerate().find(has_records)?;
        let (index, (last, _)) = log.iter().enumerate().rfind(has_records)?;
        if log.len() - index > LAG_TRAILING_ROWS_MAX {
            self.trailing += log.last()?.0.last_offset().abs_diff(last.last_offset());
        }
        Some((last.last_offset() + 1, first.max_timestamp))
    }

    fn allows(&self, lag: &TopicLag) -> bool {
        let records = self.records.saturating_sub(self.finished)..=self.records + self.trailing;
        let is_oldest = |time| {
            let is_earlier = self.oldest.is_none_or(|oldest| time < oldest);
            self.oldest == Some(time) || (is_earlier && self.last_records.contains(&time))
        };
        let has_time = lag.records > 0 && (self.oldest.is_some() || !self.last_records.is_empty());
        let is_right = lag
            .oldest
            .map_or(!has_time, |time| has_time && is_oldest(time.0));
        records.contains(&lag.records) && is_right
    }
}

fn call<R: Message>(
    sim: &mut Sim,
    node: usize,
    request: &R,
    version: i16,
) -> Result<R::Response, String> {
    let response = (sim.cluster).call_within(Span::seconds(5), node, request, version);
    response.ok_or_else(|| format!("node {node} does not answer request {}", R::KEY))
}

fn committed_offsets(sim: &mut Sim, node: usize, group: &str) -> Result<Vec<Position>, String> {
    let request = OffsetFetchRequest::default()
        .with_group_id(GroupId(text(group)))
        .with_topics(None);
    let mut positions = Vec::new();
    for topic in call(sim, node, &request, 5)?.topics {
        let name = topic.name.to_string();
        for it in topic.partitions {
            positions.push((name.clone(), it.partition_index, it.committed_offset, None));
        }
    }
    Ok(positions)
}

fn start_offsets(sim: &mut Sim, node: usize, group: &str) -> Result<Vec<Position>, String> {
    let mut request = offsets_request();
    request.groups[0].group_id = text(group);
    let mut positions = Vec::new();
    for topic in call(sim, node, &request, 1)?.groups.remove(0).topics {
        let name = topic.topic_name.to_string();
        for part in topic.partitions {
            let lag = Some(part.lag.0);
            positions.push((name.clone(), part.partition_index, part.start_offset, lag));
        }
    }
    Ok(positions)
}
