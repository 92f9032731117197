use super::*;
use thalweg_base::random::Random;

const TOPICS: [Uuid; 3] = [Uuid::from_u128(1), Uuid::from_u128(2), Uuid::from_u128(3)];

fn topics(wanted: &[usize]) -> Arc<BTreeSet<Uuid>> {
    Arc::new(wanted.iter().map(|topic| TOPICS[*topic]).collect())
}

fn assign(
    assignor: Assignor,
    wanted: &[Arc<BTreeSet<Uuid>>],
    previous: &[Partitions],
    counts: &BTreeMap<Uuid, u32>,
) -> Vec<Partitions> {
    let members = wanted
        .iter()
        .zip(previous)
        .map(|(topics, previous)| Subscriber {
            topics: topics.clone(),
            held: previous,
        });
    let members: Vec<_> = members.collect();
    assignor.assign(&members, counts)
}

fn size(assignment: &Partitions) -> usize {
    assignment.values().map(BTreeSet::len).sum()
}

fn moved(before: &[Partitions], after: &[Partitions]) -> usize {
    let pairs = before.iter().zip(after);
    let lost = pairs.map(|(before, after)| {
        let all = before
            .iter()
            .flat_map(|(topic, numbers)| numbers.iter().map(move |number| (topic, number)));
        let is_lost = |(topic, number): &(&Uuid, &i32)| {
            after.get(*topic).is_none_or(|set| !set.contains(*number))
        };
        all.filter(is_lost).count()
    });
    lost.sum()
}

#[test]
fn uniform_sizes_differ_by_at_most_one_and_a_join_moves_at_most_one_quota() {
    let counts = [(TOPICS[0], 7), (TOPICS[1], 4)].into();
    let mut previous: Vec<Partitions> = Vec::new();
    for members in 1..=12 {
        previous.push(Partitions::new());
        let wanted = vec![topics(&[0, 1]); members];

        let assignments = assign(Assignor::Uniform, &wanted, &previous, &counts);

        let sizes: Vec<usize> = assignments.iter().map(size).collect();
        assert_eq!(sizes.iter().sum::<usize>(), 11);
        let (min, max) = (sizes.iter().min(), sizes.iter().max());
        assert!(max <= min.map(|min| min + 1).as_ref(), "{sizes:?}");
        assert!(
            moved(&previous, &assignments) <= 11 / members,
            "{previous:?} {assignments:?}"
        );
        previous = assignments;
    }
}

#[test]
fn range_assigns_co_partitioned_topics_identically() {
    let counts = [(TOPICS[0], 5), (TOPICS[1], 5)].into();
    let wanted = vec![topics(&[0, 1]); 2];

    let assignments = assign(
        Assignor::Range,
        &wanted,
        &[Partitions::new(), Partitions::new()],
        &counts,
    );

    let first: BTreeSet<i32> = [0, 1, 2].into();
    let second: BTreeSet<i32> = [3, 4].into();
    let alike = |set: &BTreeSet<i32>| [(TOPICS[0], set.clone()), (TOPICS[1], set.clone())].into();
    assert_eq!(assignments, [alike(&first), alike(&second)]);
}

#[test]
fn every_subscribed_partition_is_assigned_to_exactly_one_subscriber() {
    let mut random = Random::for_fuzz("assignors");
    for _ in 0..2_000 {
        let members = 1 + random.below(6) as usize;
        let counts: BTreeMap<Uuid, u32> = TOPICS
            .iter()
            .map(|topic| (*topic, random.below(9) as u32))
            .collect();
        let draw = |random: &mut Random| {
            let wanted: Vec<usize> = (0..3).filter(|_| random.below(2) == 0).collect();
            topics(&wanted)
        };
        let mut previous = vec![Partitions::new(); members];
        for assignor in [Assignor::Uniform, Assignor::Range, Assignor::Uniform] {
            let wanted: Vec<_> = (0..members).map(|_| draw(&mut random)).collect();

            let assignments = assign(assignor, &wanted, &previous, &counts);

            let mut given = BTreeSet::new();
            for (assignment, wanted) in assignments.iter().zip(&wanted) {
                for (topic, numbers) in assignment {
                    assert!(
                        wanted.contains(topic) && !numbers.is_empty(),
                        "{assignments:?}"
                    );
                    for number in numbers {
                        assert!(
                            given.insert((*topic, *number)),
                            "given twice: {assignments:?}"
                        );
                    }
                }
            }
            let read: BTreeSet<Uuid> = wanted.iter().flat_map(|set| set.iter().copied()).collect();
            let all: u32 = read.iter().map(|topic| counts[topic]).sum();
            assert_eq!(given.len() as u32, all, "{wanted:?} {assignments:?}");
            previous = assignments;
        }
    }
}

/// Returns the minimum sum of squared assignment sizes, by exhaustive search.
fn most_even(wanted: &[Arc<BTreeSet<Uuid>>], counts: &BTreeMap<Uuid, u32>) -> Option<usize> {
    let mut possible = BTreeSet::from([vec![0; wanted.len()]]);
    for (topic, count) in counts {
        let subscribers = (0..wanted.len()).filter(|member| wanted[*member].contains(topic));
        let subscribers: Vec<usize> = subscribers.collect();
        for _ in (0..*count).filter(|_| !subscribers.is_empty()) {
            let mut next = BTreeSet::new();
            for sizes in &possible {
                for member in &subscribers {
                    let mut sizes = sizes.clone();
                    sizes[*member] += 1;
                    next.insert(sizes);
                }
            }
            possible = next;
        }
    }
    let squares = |sizes: &Vec<usize>| sizes.iter().map(|size| size * size).sum();
    possible.iter().map(squares).min()
}

#[test]
fn uniform_is_optimal_and_stable_with_heterogeneous_subscriptions() {
    let mut random = Random::for_fuzz("even assignments");
    let mut previous = vec![Partitions::new(); 4];
    for _ in 0..500 {
        let counts = TOPICS.map(|topic| (topic, random.below(5) as u32)).into();
        let mut draw = || topics(&[random.below(3) as usize, random.below(3) as usize]);
        let wanted = [draw(), draw(), draw(), draw()];

        previous = assign(Assignor::Uniform, &wanted, &previous, &counts);

        let squares = previous
            .iter()
            .map(|assignment| size(assignment).pow(2))
            .sum();
        assert_eq!(
            Some(squares),
            most_even(&wanted, &counts),
            "{wanted:?} {previous:?}"
        );
        assert_eq!(
            assign(Assignor::Uniform, &wanted, &previous, &counts),
            previous
        );
    }
}

#[test]
fn uniform_passes_partitions_on_between_members_that_share_no_topic() {
    let counts = [(TOPICS[0], 8), (TOPICS[1], 8), (TOPICS[2], 8)].into();
    let wanted = [topics(&[0]), topics(&[0, 1]), topics(&[1, 2]), topics(&[2])];
    let of = |topic: usize, numbers: std::ops::Range<i32>| (TOPICS[topic], numbers.collect());
    let previous = [
        [of(0, 0..7)].into(),
        [of(0, 7..8), of(1, 0..5)].into(),
        [of(1, 5..8), of(2, 0..3)].into(),
        [of(2, 3..8)].into(),
    ];

    let assignments = assign(Assignor::Uniform, &wanted, &previous, &counts);

    assert_eq!(assignments.iter().map(size).collect::<Vec<_>>(), [6; 4]);
    assert_eq!(moved(&previous, &assignments), 3);
}
