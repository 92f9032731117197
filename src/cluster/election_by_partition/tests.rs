use super::*;
use crate::test_world::World;
use crate::timeouts::Timeouts;
use crate::{Change, NoCandidate, Recovery, Replicas, snapshot};
use thalweg_base::{ShardId, Span, Ticks, WallMs};
use thalweg_log::Offset;

const A: NodeId = NodeId(1);
const B: NodeId = NodeId(2);
const C: NodeId = NodeId(3);
const D: NodeId = NodeId(4);

/// The last epoch and the end offset of each partition of the topic `t`, on each node.
type Logs = BTreeMap<NodeId, Vec<(i32, i64)>>;

/// C has one newer record of the small partition, and B has most of the large one.
fn crossed_logs() -> Logs {
    Logs::from([(B, vec![(1, 0), (1, 200)]), (C, vec![(2, 1), (1, 5)])])
}

/// Builds one set of four replicas in which A was the last in the ISR. All nodes are fenced.
fn stopped(partitions: u32, minimum: u16) -> World {
    let mut world = World::new(4, 1);
    world.create(
        "t",
        partitions,
        Replicas::Listed(vec![vec![A, B, C, D]]),
        minimum,
    );
    [D, C, B, A]
        .into_iter()
        .for_each(|node| world.fence(&[node]));
    world
}

impl World {
    fn place(&self, partition: u32) -> PartitionLocation {
        self.metadata.partition("t", partition).expect("it exists")
    }

    fn leaders(&self) -> Vec<Option<NodeId>> {
        let count = self.metadata.partition_count();
        (0..count).map(|it| self.set("t", it).leader).collect()
    }

    /// Sends one round of the reports that are due, as the shards do.
    fn report_logs(&mut self, logs: &Logs) {
        let sets = Vec::from_iter(self.metadata.sets_with_partitions().cloned());
        for (set, (node, ends)) in sets
            .iter()
            .flat_map(|set| logs.iter().map(move |it| (set, it)))
        {
            let places = (0..).zip(ends).map(|(at, end)| (self.place(at), end));
            let places = places.filter(|(place, _)| place.set == Some(set.id));
            let logs = Vec::from_iter(places.map(|(place, (epoch, end))| History {
                stream: place.stream,
                start: Offset(0),
                end: Offset(*end),
                epochs: Vec::from_iter((*end > 0).then_some((LeaderEpoch(*epoch), Offset(0)))),
            }));
            let positions = LogPositions::of(&logs);
            let detail = LogDetail {
                digest: positions.digest(),
                positions: (self.metadata.awaits_positions(set, *node)).then_some(positions),
            };
            let end = LogEnd::of(logs.len() as u32, &logs);
            self.report_with(*node, set, end, Some(detail));
        }
    }

    /// Runs the shards' reports and the controller's elections for ten seconds.
    fn run_elections(&mut self, logs: &Logs) {
        let mut timeouts = Timeouts::default();
        for second in 0..10 {
            self.report_logs(logs);
            let overdue =
                timeouts.overdue_election(&self.metadata, Ticks(0) + Span::seconds(second));
            let divided = self.metadata.partition_elections(overdue.as_ref());
            for command in overdue.iter().chain(&divided) {
                let _ = self.metadata.apply(command);
            }
        }
    }

    fn elect_unclean(&mut self, partitions: Vec<u32>) {
        let id = self.id("t");
        self.apply(&Command::ElectUnclean { id, partitions });
    }

    fn recover(&mut self, survivors: &[NodeId]) {
        let recovery = Recovery {
            to: "new".to_owned(),
            survivors: survivors[1..].to_vec(),
            ..Recovery::default()
        };
        for kind in (self.metadata).recovery_changes(survivors[0], &recovery, WallMs(0)) {
            let version = self.metadata.version() + 1;
            self.metadata.apply_change(&Change { version, kind });
        }
    }
}

#[test]
fn an_unclean_election_takes_the_longest_log_of_each_partition() {
    let mut world = stopped(2, 1);
    [B, C].into_iter().for_each(|node| world.start(node));
    world.report_logs(&crossed_logs());
    let by_sums = world.metadata.unclean_candidate(world.place(1));
    world.report_logs(&crossed_logs());
    let copy = snapshot::from_bytes(&snapshot::to_bytes(&world.metadata));
    assert_eq!(copy.as_ref(), Ok(&world.metadata));

    world.elect_unclean(vec![0]);
    let _ = world.metadata.apply(&Command::PreferLeaders { of: None });
    world.elect_unclean(vec![1]);

    assert_eq!(by_sums, Err(NoCandidate::ReportMissing));
    assert_eq!(world.leaders(), [Some(C), Some(B)]);
}

#[test]
fn the_survivors_of_a_recovery_lead_the_partitions_of_which_they_have_most() {
    let mut world = stopped(2, 2);
    world.recover(&[C, D]);
    [C, D].into_iter().for_each(|node| world.start(node));
    let logs = crossed_logs();

    world.run_elections(&Logs::from([(C, logs[&C].clone()), (D, logs[&B].clone())]));

    assert_eq!(world.leaders(), [Some(C), Some(D)]);
    assert!(
        !world.set("t", 0).may_lead(D),
        "it would refuse to truncate"
    );
}

#[test]
fn a_survivor_that_stays_away_delays_the_division_of_a_set_only_until_the_timeout() {
    let mut world = stopped(2, 1);
    world.recover(&[B, C, D]);
    [B, C].into_iter().for_each(|node| world.start(node));
    (0..2).for_each(|_| world.report_logs(&crossed_logs()));
    assert_eq!(world.metadata.partition_elections(None), []);

    world.run_elections(&crossed_logs());

    assert_eq!(world.leaders(), [Some(C), Some(B)]);
}

#[test]
fn complete_replicas_and_equal_logs_report_no_positions() {
    let equal = Logs::from([B, C].map(|node| (node, vec![(1, 3), (1, 4)])));
    for (minimum, logs) in [(4, crossed_logs()), (1, equal)] {
        let mut world = stopped(2, minimum);
        [B, C].into_iter().for_each(|node| world.start(node));

        (0..2).for_each(|_| world.report_logs(&logs));

        let set = world.set("t", 0);
        assert_eq!(set.candidates.logs.len(), 2);
        assert_eq!([B, C].map(|node| set.positions_of(node)), [None; 2]);
        assert!(world.metadata.unclean_candidate(world.place(0)).is_ok());
    }
}

/// Covers unclean elections, recoveries, rolled-back disks and relaxed sets.
#[test]
fn no_election_chooses_a_shorter_log_than_a_running_replica_has() {
    let mut divided = [0; 4];
    for seed in 0..400 {
        let (mut random, case) = (Random::with_seed(seed), seed as usize % 4);
        let count = 1 + random.below(6) as u32;
        let mut world = stopped(count, if case == 3 { 4 } else { 1 });
        let running = if case < 2 {
            &[B, C, D][..]
        } else {
            &[A, B, C, D]
        };
        match case {
            1 => world.recover(running),
            2 => (world.metadata.members.flushed).extend([((A, ShardId::ZERO), flushed_by(A))]),
            3 => (world.metadata.members.sets.values_mut())
                .for_each(|set| Arc::make_mut(set).is_relaxed = true),
            _ => {}
        }
        running.iter().for_each(|node| world.start(*node));
        let mut log = |_| match random.below(4) as i64 {
            0 => (0, 0),
            end => (1 + random.below(2) as i32, end),
        };
        let logs = running
            .iter()
            .map(|it| (*it, (0..count).map(&mut log).collect()));
        let logs = Logs::from_iter(logs);

        world.run_elections(&logs);
        if case == 0 {
            assert!(world.leaders().iter().all(Option::is_none), "seed {seed}");
            (0..count).for_each(|it| world.elect_unclean(vec![it]));
        }

        let leaders = world.leaders();
        for (at, leader) in leaders.iter().enumerate() {
            let longest = logs.values().map(|ends| ends[at]).max();
            assert_eq!(
                leader.map(|it| logs[&it][at]),
                longest,
                "seed {seed}: {logs:?}"
            );
        }
        divided[case] += usize::from(leaders.iter().any(|it| *it != leaders[0]));
    }
    assert!(divided.iter().all(|count| *count > 10), "{divided:?}");
}

/// Returns a flushed position that the node's next process will not find on its disk.
fn flushed_by(node: NodeId) -> crate::FlushMark {
    crate::FlushMark {
        node,
        shard: ShardId::ZERO,
        process: 0,
        journal: 1,
        group: 9,
    }
}
