//! The checks at the end of a run.

use std::collections::{BTreeMap, BTreeSet};

use super::super::clients::RequestState;
use super::admin::{FIRST_TOPIC, TEMPORARY_TOPIC};
use super::consumer::Consumer;
use super::features::Feature;
use super::ledger::{PartitionId, RecordId, Transaction, key_of};
use super::outline::DiskLoss;
use super::run::Run;
use super::scenario::SCRUB_INTERVAL;
use super::sim::Sim;
use super::tombstones::Tombstones;
use crate::broker::configs::{TOPIC, describe_of};
use crate::broker::{create_topic_request, name, text};
use crate::clients::order::{self, Disorder, Placed};
use thalweg_base::Span;
use thalweg_base::scale::Limit;
use thalweg_cluster::MIN_ISR_KEY;
use thalweg_shard::testing::EXIT_REMOVED;
use thalweg_wire::messages::*;

/// After this time without new faults, every node that is down has been fenced.
const SETTLING: Span = Span::seconds(7);

impl Run {
    /// Runs all end-of-run checks. The cluster must be healthy.
    pub fn check_all(&mut self) -> Option<()> {
        let before = self.progress();
        self.until("a client makes no progress", |run| {
            run.sim.keep_active();
            let now = run.progress();
            before
                .iter()
                .all(|(it, count)| now.get(it).is_none_or(|now| now > count))
        })?;
        self.check_assignments()?;
        self.is_writing = false;
        self.until("a client does not finish", |run| {
            let mut senders = run.producers.iter().flat_map(|it| &it.senders);
            senders.all(|it| it.queued() == 0) && run.transactors.iter().all(|it| it.is_idle())
        })?;
        self.until("a mirrored topic is not promoted, or not read", |run| {
            run.mirrored.iter().all(|it| it.is_done())
        })?;
        self.check_minimums();
        let ids: BTreeSet<_> = self.producers.iter().map(|it| it.id()).collect();
        assert_eq!(
            ids.len(),
            self.producers.len(),
            "a producer id was given twice"
        );
        self.read_everything()?;
        if self.sim.scenario.disk_loss == DiskLoss::RecordBits {
            // The first read may have caused a repair, which must change nothing.
            self.advance(Span::millis(500));
            self.read_everything()?;
        }
        // Consumers cannot see an open transaction whose records were deleted before their leader
        // got them.
        self.until("a transaction stays open on a replica", |run| {
            run.sim.cluster.nodes == 1 || !run.sim.cluster.has_open_transaction()
        })?;
        self.until("a former replica keeps its records", |run| {
            !run.sim.cluster.has_former_replica()
        })?;
        self.check_replicas();
        self.unclean.iter().for_each(|it| it.check(&mut self.sim));
        self.security.iter().for_each(|it| it.check(&mut self.sim));
        if let Some(tombstones) = &self.tombstones {
            tombstones.check(&mut self.sim);
            Tombstones::count_compacted(&mut self.sim);
        }
        self.check_lag();
        self.check_nothing_is_set_aside();
        Some(())
    }

    /// Checks that balancing ends in a healthy cluster while clients write, and turns it off.
    pub fn check_balancing_ends(&mut self) -> Option<()> {
        if self.balance.is_none() {
            return Some(());
        }
        self.until("balancing does not end", |run| {
            run.balance.iter_mut().all(|it| it.settle(&run.sim))
        })?;
        self.sim.tally.hit(super::balance::AT_REST);
        self.until("balancing cannot be turned off", |run| {
            run.balance.iter_mut().all(|it| it.turn_off(&mut run.sim))
        })?;
        self.heal()
    }

    /// Checks that the internal topics of a single node get more replicas once it has peers.
    pub fn check_internal_topics_grow(&mut self) -> Option<()> {
        if !self.sim.scenario.has(Feature::Growth) {
            return Some(());
        }
        self.until(
            "an internal topic of a grown cluster keeps one replica",
            |run| {
                let known = &run.sim.metadata;
                let topics = known.topics().filter(|it| it.is_internal());
                let mut sets = topics
                    .flat_map(|it| it.partitions())
                    .map(|it| known.set(it.set?));
                sets.all(|set| set.is_some_and(|it| it.nodes.len() > 1))
            },
        )
    }

    /// Checks that a removed node which starts again exits. The cluster must be healthy.
    pub fn check_removed_node(&mut self) -> Option<()> {
        let members = self.members.as_ref();
        let Some(node) = members.and_then(|it| it.restart_removed(&mut self.sim)) else {
            return Some(());
        };
        self.sim.tally.hit("check: removed node exits");
        self.until("a removed node keeps running", |run| {
            run.sim.cluster.exit_codes.get(&node) == Some(&EXIT_REMOVED)
        })
    }

    fn read_everything(&mut self) -> Option<()> {
        let sim = &mut self.sim;
        let live = sim.ledger.live().into_iter();
        self.consumers = live.map(|id| Consumer::new(sim, id, true)).collect();
        self.until(
            "a transaction stays open, or records cannot be read",
            |run| run.consumers.iter().all(|it| it.is_at_end),
        )?;
        let mut read = BTreeSet::new();
        for consumer in std::mem::take(&mut self.consumers) {
            check_order(&mut self.sim, &consumer);
            read.extend(consumer.read.iter().map(|(_, record)| *record));
        }
        check_nothing_is_lost(&mut self.sim, &read);
        self.until("the cluster does not heal", |run| run.sim.is_healthy())
    }

    fn check_replicas(&mut self) {
        let sim = &mut self.sim;
        sim.count_mixed_sets();
        for node in 0..sim.cluster.nodes {
            for shard in sim.cluster.shards(node) {
                let machine = sim.cluster.net.world(node).machine(shard);
                let truncated = machine.map_or(0, |it| it.parts().replicas.partitions.truncated);
                sim.tally.add("event: records truncated", truncated);
            }
        }
        if sim.scenario.disk_loss == DiskLoss::RecordBits && !sim.suspects.is_empty() {
            // No client may have read the damaged replica, so the scrub must find and repair it.
            // If the list of damaged ranges holds only one, each may need a pass of its own.
            let flips = ["a record", "a compacted partition"]
                .map(|place| sim.tally.count(&format!("fault: bit flipped in {place}")));
            let passes = match Limit::DamagedRanges.has_overflowed() {
                true => 3 + flips.iter().sum::<u64>(),
                false => 3,
            };
            sim.cluster.advance(Span(passes * SCRUB_INTERVAL.0));
        }
        // A bit in the header of a write group is noticed only at the next start.
        let is_unscrubbed = matches!(sim.scenario.disk_loss, DiskLoss::AnyBits { .. });
        if sim.cluster.nodes > 1 && !is_unscrubbed {
            // A replica forgets a producer of which it truncates all five remembered batches, until
            // that producer writes again. None does in a topic whose deletion was requested.
            let live = sim.ledger.live().into_iter().map(|id| sim.ledger.name(id));
            let live: BTreeSet<String> = live.collect();
            let is_written = |name: &str| !name.starts_with(TEMPORARY_TOPIC) || live.contains(name);
            sim.cluster.check_replicas_of(is_written);
        }
    }

    /// Returns a progress counter for each client.
    fn progress(&self) -> BTreeMap<String, usize> {
        let mut all = BTreeMap::new();
        for (number, producer) in self.producers.iter().enumerate() {
            for sender in &producer.senders {
                let name = self.sim.ledger.name(sender.partition);
                all.insert(format!("producer {number} of {name}"), sender.acknowledged);
            }
        }
        for consumer in &self.consumers {
            let name = self.sim.ledger.name(consumer.partition);
            all.insert(format!("consumer of {name}"), consumer.read.len());
        }
        for (number, transactor) in self.transactors.iter().enumerate() {
            all.insert(format!("transactor {number}"), transactor.committed);
        }
        if let Some(unclean) = &self.unclean {
            all.insert("unclean partition".to_owned(), unclean.acknowledged);
        }
        all.extend(self.security.iter().flat_map(|it| it.progress()));
        if let Some(groups) = &self.groups {
            let counts = [
                ("committer", groups.committer.acked as usize),
                ("consumer group", groups.consumer_group.acked()),
                ("classic group", groups.classic.synced),
                ("streams group", groups.streams.heartbeats),
                ("share group", groups.share.accepted.len()),
            ];
            all.extend(counts.map(|(name, count)| (name.to_owned(), count)));
        }
        all
    }

    /// Names the clients that make no progress within the next five seconds.
    pub fn stalled(&mut self) -> String {
        let before = self.progress();
        // Without load, a healthy client may be idle, and one that the load stalls may recover.
        for _ in 0..50 {
            self.sim.keep_active();
            self.advance(Span::millis(100));
        }
        let mut after = self.progress();
        after.retain(|client, count| self.is_writing && before.get(client) == Some(count));
        let behind = self.consumers.iter().filter(|it| !it.is_at_end);
        let behind = behind.map(|it| (self.sim.ledger.name(it.partition), it.last_error));
        let behind: Vec<_> = behind.collect();
        let (stalled, busy) = (after.keys(), self.busy_operators());
        format!("stalled: {stalled:?}; busy: {busy:?}; not at the end: {behind:?}")
    }

    /// Checks that the writability which `thalweg cluster status` derives from Metadata and
    /// DescribeConfigs matches what producers see. Some nodes may be down.
    pub fn check_status(&mut self) {
        self.advance(SETTLING);
        // A quota cannot be removed without a controller, and its throttling looks like an outage.
        if self.security.iter().any(|it| it.changes.has_quota()) {
            return;
        }
        let Some(before) = self.writable_by_status() else {
            return;
        };
        // Do not count acknowledgements that were already in flight.
        self.advance(Span::millis(100));
        let counts = self.progress();
        self.advance(Span::seconds(4));
        let now = self.progress();
        if self.writable_by_status().as_ref() != Some(&before) {
            return;
        }
        for (name, is_writable) in before {
            let producer = format!("producer 0 of {name}");
            let Some(count) = counts.get(&producer) else {
                continue;
            };
            self.sim.tally.hit("check: status against writes");
            if is_writable != (now[&producer] > *count) {
                let detail = format!("{name}: status says writable: {is_writable}");
                self.sim
                    .violate("the status disagrees with what can be written", detail);
            }
        }
    }

    /// Returns whether each partition is writable according to the status. Returns `None` if there
    /// is no controller, which the status reports instead.
    fn writable_by_status(&mut self) -> Option<BTreeMap<String, bool>> {
        let sim = &mut self.sim;
        let node = (0..sim.cluster.nodes).find(|node| {
            let machine = sim
                .cluster
                .net
                .world(*node)
                .machine(thalweg_base::ShardId::ZERO);
            let leader = machine.and_then(|it| it.parts().metadata.quorum.leader);
            leader.is_some_and(|leader| usize::from(leader.0) == *node)
        })?;
        self.producers[0].id()?;
        let request = MetadataRequest::default().with_topics(None);
        let response = sim
            .cluster
            .call_within(Span::seconds(1), node, &request, 12)?;
        let mut writable = BTreeMap::new();
        for topic in response.topics.iter().filter(|it| !it.is_internal) {
            let name = topic.name.as_ref()?.as_str();
            let minimum = described_minimum(sim, node, name)?;
            for it in &topic.partitions {
                let has_minimum = it.isr_nodes.len() >= minimum.min(it.replica_nodes.len());
                // The status takes the minimum of a reassignment from another request.
                let place = sim.metadata.partition(name, it.partition_index as u32)?;
                let set = place.set.and_then(|set| sim.metadata.set(set));
                if set.is_none_or(|set| !set.is_reassigning()) {
                    let name = format!("{name}-{}", it.partition_index);
                    writable.insert(name, it.leader_id.0 >= 0 && has_minimum);
                }
            }
        }
        Some(writable)
    }

    /// Checks that the described `min.insync.replicas` of each topic is the effective one.
    fn check_minimums(&mut self) {
        let sim = &mut self.sim;
        for id in sim.ledger.live() {
            let topic = sim.ledger.partitions[&id].topic.clone();
            let (Some(set), Some(described)) = (sim.set(id), described_minimum(sim, 0, &topic))
            else {
                continue;
            };
            if usize::from(set.kind.min_in_sync) != described.min(set.nodes.len()) {
                let detail = format!("{topic}: {described}, {set:?}");
                sim.violate("the described minimum is not in force", detail);
            }
        }
    }

    /// Checks that a new large topic is spread evenly, whichever nodes have been down. No client
    /// uses it.
    pub fn check_placement(&mut self) -> Option<()> {
        let sim = &mut self.sim;
        let nodes = Some(sim.cluster.nodes).filter(|nodes| *nodes > 3)?;
        let request = create_topic_request("large", 96 * nodes as i32, &[]).with_timeout_ms(30_000);
        assert_eq!(sim.cluster.call(0, &request, 7).topics[0].error_code, 0);
        if !sim.scenario.racks.is_empty() {
            // A node in a small rack has to get more replicas than others.
            return sim.check_racks_of("large");
        }
        let metadata = sim.cluster.metadata(0)?;
        if metadata.mixes_shards_of(&Vec::from_iter(metadata.brokers())) {
            return sim.check_leaders_per_shard("large");
        }
        let mut counts = vec![0; nodes];
        for place in metadata.topic("large")?.partitions() {
            for node in &metadata.set(place.set?)?.nodes {
                counts[usize::from(node.0)] += 1;
            }
        }
        counts.drain(..sim.scenario.controllers);
        sim.tally.hit("check: placement");
        if 4 * counts.iter().max()? > 5 * counts.iter().min()? {
            sim.violate("replicas are placed unevenly", format!("{counts:?}"));
        }
        Some(())
    }

    /// Checks that new consumer groups are assigned all partitions, whichever node coordinates
    /// them.
    fn check_assignments(&mut self) -> Option<()> {
        let live = self.sim.ledger.live();
        let topics = live.iter().map(|id| &self.sim.ledger.partitions[id].topic);
        let topics: BTreeSet<String> = topics.cloned().chain([FIRST_TOPIC.to_owned()]).collect();
        for number in 0..6 {
            let (group, mut client) = (format!("last-{number}"), self.sim.client());
            let request = ConsumerGroupHeartbeatRequest::default()
                .with_group_id(GroupId(text(&group)))
                .with_member_id(text("a"))
                .with_rebalance_timeout_ms(60_000)
                .with_subscribed_topic_names(Some(topics.iter().map(|it| name(it)).collect()))
                .with_topic_partitions(Some(Vec::new()));
            self.until("a group is not assigned all partitions", |run| {
                let cluster = &mut run.sim.cluster;
                if client.node.is_none() {
                    client.find_coordinator(cluster, &group, 0);
                    return false;
                }
                let result = client.poll_request(cluster, || request.clone(), 1);
                let RequestState::Received(response) = result else {
                    return false;
                };
                client.disconnect(cluster);
                let topics = response
                    .assignment
                    .iter()
                    .flat_map(|it| &it.topic_partitions);
                topics.map(|it| it.partitions.len()).sum::<usize>() >= live.len()
            })?;
        }
        Some(())
    }
}

fn described_minimum(sim: &mut Sim, node: usize, topic: &str) -> Option<usize> {
    let request = describe_of(TOPIC, topic, Some(&[MIN_ISR_KEY]));
    let response = sim
        .cluster
        .call_within(Span::seconds(1), node, &request, 4)?;
    response.results[0]
        .configs
        .first()?
        .value
        .as_ref()?
        .parse()
        .ok()
}

/// Checks that each producer's records are in the log once, in the order in which they were sent.
fn check_order(sim: &mut Sim, consumer: &Consumer) {
    let (ledger, name) = (&sim.ledger, sim.ledger.name(consumer.partition));
    // Every record that was ever seen counts, also one that is deleted or compacted by now.
    let log = ledger.partitions[&consumer.partition].records.clone();
    let placed = log.iter().map(|(offset, id)| {
        let record = &ledger.records[*id];
        assert_eq!(record.partition, consumer.partition, "{name} at {offset}");
        // A batch of an aborted transaction may arrive late.
        let is_aborted = |it: usize| ledger.transactions[it] == Transaction::NotCommitted;
        Placed {
            offset: *offset,
            id: *id,
            lane: (!record.transaction.is_some_and(is_aborted)).then_some(record.producer),
            created: record.created,
            acknowledged: record.acknowledged_at,
        }
    });
    for (disorder, first, second) in order::violations(placed) {
        let check = match disorder {
            Disorder::Duplicate => "a record is written twice",
            Disorder::ProducerOrder => "records are out of order",
            Disorder::RealTimeOrder => "a record precedes one that was acknowledged before",
        };
        let (one, other) = (log[&first], log[&second]);
        sim.violate(
            check,
            format!("{name}: record {one} at {first}, {other} at {second}"),
        );
    }
}

/// Checks that every acknowledged record was read, unless it was aborted, deleted or compacted. A
/// transaction whose commit got no response must be entirely present or absent.
fn check_nothing_is_lost(sim: &mut Sim, read: &BTreeSet<RecordId>) {
    let records = sim.ledger.records.clone();
    let visible = read.iter().filter_map(|it| records[*it].transaction);
    let visible: BTreeSet<usize> = visible.collect();
    let mut newest = BTreeMap::<(PartitionId, u8), i64>::new();
    for (id, partition) in &sim.ledger.partitions {
        let all = partition.records.iter().filter(|(_, it)| read.contains(it));
        newest.extend(all.map(|(offset, record)| ((*id, key_of(*record)), *offset)));
    }
    for (id, record) in records
        .iter()
        .enumerate()
        .filter(|it| !read.contains(&it.0))
    {
        let partition = &sim.ledger.partitions[&record.partition];
        let is_committed = |it: usize| {
            sim.ledger.transactions[it] == Transaction::Committed || visible.contains(&it)
        };
        let Some(offset) = record.acknowledged else {
            continue;
        };
        if partition.may_be_deleted
            || offset < partition.deletion_requested
            || !record.transaction.is_none_or(is_committed)
        {
            continue;
        }
        let newest = newest.get(&(record.partition, key_of(id)));
        if partition.is_compacted && newest.is_some_and(|newest| *newest > offset) {
            sim.tally.hit("event: record compacted away");
            continue;
        }
        let name = sim.ledger.name(record.partition);
        let detail = format!(
            "{name}: record {id} at {offset}, of {:?}",
            record.transaction
        );
        sim.violate("an acknowledged record is lost", detail);
    }
}
