use uuid::Uuid;

use super::*;
use crate::streams::topology::Copartitioned;

fn topics(all: &[(&str, u32)]) -> Topics {
    let mut topics = Topics::default();
    for (index, (name, partitions)) in all.iter().enumerate() {
        topics.put(&(*name).into(), Uuid::from_u128(index as u128), *partitions);
    }
    topics
}

fn internal(name: &str, partitions: i32) -> InternalTopic {
    InternalTopic {
        name: name.into(),
        partitions,
        ..InternalTopic::default()
    }
}

fn names(names: &[&str]) -> Vec<Arc<str>> {
    names.iter().map(|name| (*name).into()).collect()
}

/// Returns a word count topology with a repartition topic and a changelog.
fn counting() -> Topology {
    let splits = Subtopology {
        sources: names(&["lines"]),
        sinks: names(&["words"]),
        ..Subtopology::default()
    };
    let counts = Subtopology {
        repartitions: vec![internal("words", 0)],
        changelogs: vec![internal("counts", 0)],
        ..Subtopology::default()
    };
    Topology {
        epoch: 0,
        subtopologies: [("0".into(), splits), ("1".into(), counts)].into(),
    }
}

#[track_caller]
fn check_status(topology: &Topology, existing: &[(&str, u32)], expected: (Status, &str)) {
    let configured = configure(topology, &topics(existing)).expect("other topics would fit");
    let (status, detail) = configured.status.expect("a status");
    assert_eq!((status, &*detail), expected);
}

#[test]
fn internal_topics_inherit_the_partition_count_of_their_sources() {
    let configured = configure(&counting(), &topics(&[("lines", 3)])).expect("it fits");

    assert_eq!(
        configured.missing,
        [internal("counts", 3), internal("words", 3)]
    );
    assert_eq!(configured.tasks, [("0".into(), 3), ("1".into(), 3)].into());
    let (status, detail) = configured.status.expect("they are missing");
    let expected = (
        Status::MissingInternalTopics,
        "Internal topics are missing: counts, words",
    );
    assert_eq!((status, &*detail), expected);
}

#[test]
fn a_topology_is_ready_once_all_its_topics_exist() {
    let existing = topics(&[("lines", 3), ("words", 3), ("counts", 3)]);
    let configured = configure(&counting(), &existing).expect("it fits");

    assert!(configured.is_ready() && configured.missing.is_empty());
    assert!(configured.has_task(&("1".into(), 2)));
    for unknown in [("1", 3), ("1", -1), ("2", 0)] {
        assert!(!configured.has_task(&(unknown.0.into(), unknown.1)));
    }
}

#[test]
fn missing_and_incorrectly_partitioned_topics_are_reported_by_name() {
    let missing = (
        Status::MissingSourceTopics,
        "Source topics lines are missing.",
    );
    check_status(&counting(), &[], missing);
    let others = "Existing topic counts has different number of partitions: expected 3, found 2";
    check_status(
        &counting(),
        &[("lines", 3), ("words", 3), ("counts", 2)],
        (Status::IncorrectlyPartitionedTopics, others),
    );
}

/// Returns a topology that joins `a`, `b` and a repartition topic.
fn joining(fixed: i32) -> Topology {
    let mut topology = counting();
    let joins = Subtopology {
        sources: names(&["a", "b"]),
        repartitions: vec![internal("words", fixed)],
        copartitioned: vec![Copartitioned {
            sources: vec![0, 1],
            repartitions: vec![0],
        }],
        ..Subtopology::default()
    };
    topology.subtopologies.insert("1".into(), joins);
    topology
}

#[test]
fn topics_that_are_joined_have_equal_numbers_of_partitions() {
    let configured = configure(&joining(0), &topics(&[("lines", 3), ("a", 4), ("b", 4)]));
    assert_eq!(configured.expect("it fits").missing, [internal("words", 4)]);

    let uneven = "Following topics do not have the same number of partitions: [{a=4, b=5}]";
    check_status(
        &joining(0),
        &[("lines", 3), ("a", 4), ("b", 5)],
        (Status::IncorrectlyPartitionedTopics, uneven),
    );
    let fixed = "Following topics do not have the same number of partitions: [{a=4, b=4, words=6}]";
    check_status(
        &joining(6),
        &[("lines", 3), ("a", 4), ("b", 4)],
        (Status::IncorrectlyPartitionedTopics, fixed),
    );
}

#[test]
fn inherently_invalid_topologies_are_rejected() {
    let existing = topics(&[("lines", 3), ("a", 1), ("b", 1)]);
    let mut unwritten = counting();
    unwritten.subtopologies.remove("0");
    let mut circular = counting();
    let sub = circular.subtopologies.get_mut("0").expect("it is there");
    sub.sources.clear();
    sub.repartitions.push(internal("words", 0));
    let mut misplaced = joining(0);
    let sub = misplaced.subtopologies.get_mut("1").expect("it is there");
    sub.copartitioned[0].sources.push(2);
    let mut idle = counting();
    idle.subtopologies
        .insert("2".into(), Subtopology::default());

    for topology in [unwritten, circular, misplaced, idle] {
        let refused = configure(&topology, &existing);
        assert!(
            matches!(refused, Err(GroupError::InvalidTopology(_))),
            "{refused:?}"
        );
    }
}
