use super::*;
use thalweg_base::random::Random;

fn run(first: u32, count: u32, stream: u64, shards: &[u16]) -> Run {
    Run {
        first,
        count,
        first_stream: StreamId(stream),
        shards: shards.iter().copied().map(ShardId).collect(),
        sets: Vec::new(),
    }
}

fn topic() -> Topic {
    Topic {
        name: "t".into(),
        id: Uuid::nil(),
        overrides: Overrides::new(),
        config: Arc::new(TopicConfig::default()),
        runs: vec![run(0, 5, 16, &[0, 1]), run(5, 2, 40, &[3])],
    }
}

#[test]
fn partitions_get_shards_round_robin_and_consecutive_streams() {
    let topic = topic();

    let found: Vec<_> = topic
        .partitions()
        .map(|location| (location.stream.0, location.shard.0))
        .collect();

    let expected = [
        (16, 0),
        (17, 1),
        (18, 0),
        (19, 1),
        (20, 0),
        (40, 3),
        (41, 3),
    ];
    assert_eq!(found, expected);
    assert!((0..7).all(|n| {
        topic
            .partition(n)
            .is_some_and(|location| location.partition == n)
    }));
    assert_eq!(topic.partition(7), None);
    assert_eq!(topic.partitions_from(6).count(), 1);
    assert_eq!(topic.streams_end(), 42);
}

#[test]
fn a_part_of_a_run_names_only_the_sets_of_its_partitions() {
    let mut whole = run(0, 4, 16, &[0, 1, 2]);
    whole.sets = [7, 8, 9].map(SetId).into();

    let part = whole.part(2, 4).expect("it has partitions");

    assert_eq!(part.sets, [9, 7].map(SetId));
    assert!((2..4).all(|it| part.location(it) == whole.location(it)));
}

#[test]
fn a_runs_counts_per_shard_add_up() {
    let counts: Vec<_> = run(0, 5, 16, &[0, 1]).counts().collect();

    assert_eq!(counts, [(ShardId(0), 3), (ShardId(1), 2)]);
}

/// Builds a topic whose partitions take turns in three sets.
fn large_topic(count: u32) -> Topic {
    let mut whole = run(0, count, 16, &[0, 0, 0]);
    whole.sets = [0, 1, 2].map(SetId).into();
    let runs = vec![whole];
    Topic { runs, ..topic() }
}

fn entries(topic: &Topic) -> usize {
    topic.runs.iter().map(|run| run.shards.len()).sum()
}

#[test]
fn the_period_of_a_list_with_one_late_difference_takes_a_linear_number_of_comparisons() {
    struct Counted<'a>(bool, &'a std::cell::Cell<usize>);
    impl PartialEq for Counted<'_> {
        fn eq(&self, other: &Self) -> bool {
            self.1.set(self.1.get() + 1);
            self.0 == other.0
        }
    }
    let comparisons = std::cell::Cell::new(0);
    let items = Vec::from_iter((0..10_000).map(|it| Counted(it == 9_999, &comparisons)));

    assert_eq!(shortest_period(&items), 10_000);

    assert!(comparisons.get() <= 40_000, "{comparisons:?}");
}

#[test]
fn a_partition_that_moves_and_returns_leaves_the_runs_as_they_were() {
    let before = large_topic(140_000);
    let place = before.partition(139_000).expect("it exists");
    let (mut topic, set) = (before.clone(), Some(SetId(9)));

    topic.reassign(&[PartitionLocation { set, ..place }]);
    let entries_meanwhile = entries(&topic);
    topic.reassign(&[place]);

    assert!(entries_meanwhile < 140, "{entries_meanwhile}");
    assert_eq!(topic, before);
}

#[test]
fn random_moves_change_only_the_named_partitions_and_keep_the_runs_few() {
    for seed in 0..20 {
        let mut random = Random::with_seed(seed);
        let mut topic = large_topic(1 + random.below(5_000) as u32);
        let count = topic.partition_count();
        let mut added = run(count, 700, 90_000, &[1]);
        added.sets = vec![SetId(3)];
        topic.runs.push(added);
        let mut expected = Vec::from_iter(topic.partitions());
        for _ in 0..15 {
            let (first, step) = (random.below(count.into()), 1 + random.below(3).pow(11));
            let chosen = expected.iter_mut().skip(first as usize);
            let chosen = chosen
                .step_by(step as usize)
                .take(random.below(3_000) as usize);
            let kinds = 1 + random.below(2);
            let mut places = Vec::new();
            for place in chosen {
                place.set = Some(SetId(random.below(kinds) as u32));
                places.push(*place);
            }
            let before = topic.clone();

            topic.reassign(&places);

            assert!(topic.partitions().eq(expected.clone()), "seed {seed}");
            assert!(
                topic.runs.len() as u32 <= count / BLOCK_PARTITIONS + 8,
                "seed {seed}"
            );
            let pairs = before.partitions().zip(topic.partitions());
            let moved = pairs.filter(|(former, present)| former != present);
            assert!(topic.moved_since(&before).eq(moved), "seed {seed}");
            let mut counts = topic.runs.iter().flat_map(Run::set_counts);
            assert!(counts.all(|(_, count)| count > 0), "seed {seed}");
        }
    }
}
