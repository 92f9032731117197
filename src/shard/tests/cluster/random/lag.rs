//! Reads the metrics of some runs, and compares the groups' lag with what clients can find out.

use std::collections::BTreeMap;

use super::super::group_lag::Observers;
use super::scenario::keeps_its_run;
use super::sim::Sim;
use crate::tests::share_lag::offsets_request;
use crate::tests::{Message, fetch_of, name, text};
use thalweg_base::activity::TopicLag;
use thalweg_base::{Span, Ticks};
use thalweg_wire::batch::BatchHeader;
use thalweg_wire::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use thalweg_wire::messages::{GroupId, ListGroupsRequest, ListOffsetsRequest, OffsetFetchRequest};

pub const CHECKED: &str = "check: lag of a group";

/// The interval at which a driver takes the reports.
const READ_WAIT: Span = Span::millis(100);

/// The readers of a run's metrics.
pub struct Metrics {
    observers: Observers,
    next_read: Ticks,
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
    oldest: Option<i64>,
}

impl Metrics {
    /// Returns readers for one seed in three. Their messages change a run's course.
    pub fn of(seed: u64, nodes: usize) -> Option<Self> {
        (seed.is_multiple_of(3) && !keeps_its_run(seed)).then(|| Self {
            observers: Observers::new(nodes),
            next_read: Ticks(0),
        })
    }

    pub fn step(&mut self, sim: &mut Sim) {
        if sim.now() >= self.next_read {
            self.next_read = sim.now() + READ_WAIT;
            self.observers.read(&mut sim.cluster);
        }
    }

    /// Checks that exactly the listed groups are reported, each once and by its coordinator.
    pub fn compare(&self, sim: &mut Sim) -> Result<(), String> {
        let mut listed = Vec::new();
        for node in 0..sim.cluster.nodes {
            let response = call(sim, node, &ListGroupsRequest::default(), 5)?;
            let groups = response.groups.into_iter();
            listed.extend(groups.map(|it| (node, it.group_id.to_string(), it.group_type)));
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
                topic.add(sim, position)?;
            }
            let is_right = |(lag, (topic, expected)): (&TopicLag, (&String, &Expected))| {
                *lag.topic == **topic && expected.allows(lag)
            };
            if group.lags.len() != expected.len() || !group.lags.iter().zip(&expected).all(is_right)
            {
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
    fn add(&mut self, sim: &mut Sim, position: Position) -> Result<(), String> {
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
        let (mut next, mut end, mut oldest) = (start, start, None);
        while next < high_watermark {
            let request = fetch_of(&[(&topic, partition, next)], 0, 0);
            let mut fetched = call(sim, leader, &request, 11)?.responses.remove(0);
            let mut batches = fetched.partitions.remove(0).records.unwrap_or_default();
            if batches.is_empty() {
                return Err(format!("{topic}-{partition} has no batch at {next}"));
            }
            while let Ok(header) = BatchHeader::parse(&batches) {
                batches = batches.slice(12 + header.batch_length as usize..);
                next = header.last_offset() + 1;
                if header.count > 0 && !header.is_control() {
                    (end, oldest) = (next, oldest.or(Some(header.max_timestamp)));
                }
            }
        }
        self.records += end.abs_diff(start);
        self.finished += share_lag.map_or(0, |lag| (high_watermark - offset - lag).max(0) as u64);
        self.oldest = self.oldest.into_iter().chain(oldest).min();
        Ok(())
    }

    fn allows(&self, lag: &TopicLag) -> bool {
        let records = self.records.saturating_sub(self.finished)..=self.records;
        let oldest = self.oldest.filter(|_| lag.records > 0);
        records.contains(&lag.records) && lag.oldest.map(|time| time.0) == oldest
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
