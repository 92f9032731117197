//! Seeded random fault scenarios. THALWEG_SIM_SEEDS sets their number.

use super::long_histories::RELEASED;
use super::*;
use thalweg_base::plant::plant;
use thalweg_base::scale::scale_down;
use thalweg_log::test_world::{marker, transactional};

#[test]
fn acknowledged_records_reach_all_replicas_despite_random_faults() {
    let seeds = std::env::var("THALWEG_SIM_SEEDS").map(|seeds| seeds.parse());
    let seeds = seeds.map_or(24, |seeds| seeds.expect("a number"));
    let fails = |seed: &u64| {
        let run = || run(*seed);
        std::panic::catch_unwind(run).is_err()
    };
    let failed: Vec<u64> = (0..seeds).filter(fails).collect();
    assert!(failed.is_empty(), "seeds {failed:?}");
}

#[test]
fn random_runs_notice_a_leader_that_has_forgotten_epochs() {
    let _planted = plant("only 32 epochs are kept + epochs are not restored");

    assert!((0..24).any(|seed| std::panic::catch_unwind(|| run(seed)).is_err()));
}

/// Runs three nodes under random faults for a few seconds, then heals and checks them.
fn run(seed: u64) {
    let mut cluster = Cluster::new(seed);
    scale_down(cluster.random.one_in(2).then_some(true));
    cluster.checks_truncations = true;
    let mut down = None;
    for round in 0..2_500 {
        cluster.pass();
        if round % 2 == 0 {
            cluster.produce();
        }
        if round % 8 == 0 {
            cluster.check_visible();
        }
        let any = cluster.random.below(3) as usize;
        match (cluster.random.below(250), down) {
            (0..=1, None) => {
                // A disk may only be wiped if the other replicas have all its records.
                let is_spare = cluster.has_converged();
                cluster.crash(any);
                if is_spare && cluster.random.one_in(2) {
                    cluster.wipe(any);
                }
                down = Some(any);
            }
            (0..=9, Some(victim)) => {
                cluster.start(victim);
                down = None;
            }
            (10..=13, _) => {
                let (one, other) = (NODES[any], NODES[cluster.random.below(3) as usize]);
                if one != other {
                    cluster.cut(one, other);
                }
            }
            (14..=25, _) => cluster.heal(),
            // All nodes lose power in quick succession.
            (31..=32, None) => {
                (any..any + 3).for_each(|index| cluster.crash(index % 3));
                (0..3).for_each(|index| cluster.start(index));
            }
            // The node restarts before it is fenced.
            (33, None) => {
                cluster.cut_power(any);
                cluster.start(any);
            }
            (34, None) => cluster.fence(any),
            (35..=44, _) => cluster.unfence(any),
            (45, None) | (45..=60, Some(_)) => cluster.delete_records(),
            (61, _) => cluster.delete_topic(),
            (62, None) | (62..=70, Some(_)) => cluster.age_a_partition(),
            (30, _) => cluster.create(&format!("topic-{round}"), 2),
            _ => {}
        }
    }
    cluster.heal_and_check();
    cluster.end_transactions();
    let count = cluster.acked.len();
    assert!(count > 100, "only {count} records in all that time");
}

impl Cluster {
    /// Produces to a random partition on a random node, which accepts only if it is the leader.
    fn produce(&mut self) {
        let streams = self.streams();
        let stream = streams[self.random.below(streams.len() as u64) as usize];
        let index = self.random.below(3) as usize;
        match self.random.below(6) {
            0 => self.begin_transaction(index, stream),
            1 => {
                let mut begun = self.transactions.iter();
                let found = begun.rposition(|one| one.stream == stream && one.markers.is_empty());
                found.is_some_and(|found| self.end_transaction(index, found))
            }
            _ => self.append(index, stream),
        };
    }

    fn begin_transaction(&mut self, index: usize, stream: StreamId) -> bool {
        if !self.can_append(index, stream) {
            return false;
        }
        self.next_record += 1;
        let record = self.next_record;
        let batch = transactional(record, record);
        self.transactions.push(Transaction {
            stream,
            producer: record,
            markers: Vec::new(),
        });
        self.append_batch(index, stream, record, &batch)
    }

    fn end_transaction(&mut self, index: usize, begun: usize) -> bool {
        let stream = self.transactions[begun].stream;
        if !self.can_append(index, stream) {
            return false;
        }
        self.next_record += 1;
        let record = self.next_record;
        let commits = self.random.one_in(2);
        let marker = marker(self.transactions[begun].producer, commits, record);
        self.transactions[begun].markers.push(record);
        self.append_batch(index, stream, record, &marker)
    }

    /// Ends all transactions, and asserts that the last stable offset reaches the log end on each
    /// node. Like a coordinator, it rewrites a marker only if none was acknowledged.
    fn end_transactions(&mut self) {
        let streams = self.streams();
        let acked: BTreeSet<i64> = self.acked.values().copied().collect();
        for at in 0..self.transactions.len() {
            let begun = &self.transactions[at];
            let has_ended = begun.markers.iter().any(|marker| acked.contains(marker));
            if streams.contains(&begun.stream) && !has_ended {
                self.until("it leads", |cluster| {
                    (0..3).any(|index| cluster.end_transaction(index, at))
                });
            }
        }
        self.until("the replicas converge", Self::has_converged);
        for node in &self.nodes {
            for stream in &streams {
                let (shown, end) = (node.world.stable_end(*stream), node.world.end(*stream));
                assert_eq!(shown, end, "{stream:?} on {:?}", node.id);
            }
        }
    }

    /// Deletes records of a random partition up to a random offset, which may be within a batch.
    fn delete_records(&mut self) {
        let streams = self.streams();
        let stream = streams[self.random.below(streams.len() as u64) as usize];
        for node in &mut self.nodes {
            if node.replicator.is_some() && node.world.partitions.contains(stream) {
                let end = node.world.facts(stream).high_watermark.0;
                let before = if self.random.one_in(2) {
                    end
                } else {
                    self.random.below(end as u64 + 1) as i64
                };
                // This succeeds only on the leader.
                let _ = node.world.trim_of(stream, Some(before));
            }
        }
    }

    /// Gives a random partition many leader epochs, at times as an earlier release stores them.
    fn age_a_partition(&mut self) {
        let streams = self.streams();
        let stream = streams[self.random.below(streams.len() as u64) as usize];
        let is_released = self.random.one_in(3) && !is_planted(RELEASED);
        let _planted = is_released.then(|| plant(RELEASED));
        self.write_many_epochs(stream);
    }

    fn delete_topic(&mut self) {
        let topics = self.latest().topics();
        let last = topics.filter(|topic| &*topic.name != "first").last();
        if let Some(id) = last.map(|topic| topic.id) {
            self.decide(&Command::DeleteTopic { id })
                .expect("it is there");
        }
    }
}
