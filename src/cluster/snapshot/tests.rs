use super::super::encode::tests::{replicated_world, world};
use super::*;
use thalweg_base::random::Random;

/// Returns all parts of a snapshot, without their kind and format bytes.
fn parts(metadata: &Metadata) -> Vec<Vec<u8>> {
    let mut writer = Writer::new(metadata, Index(0));
    let mut parts = Vec::new();
    while !writer.is_complete() {
        let (part, last) = writer.part();
        assert_eq!((part[0], part[1]), (KIND_SNAPSHOT, FORMAT));
        writer.advance(part.len(), last);
        parts.push(part[2..].to_vec());
    }
    parts
}

fn restored(parts: &[Vec<u8>]) -> Result<Metadata, Unreadable> {
    let mut metadata = Metadata::default();
    for (number, bytes) in parts.iter().enumerate() {
        let part = Part::decode(bytes)?;
        assert_eq!(
            (part.number, part.last),
            (number as u32, number + 1 == parts.len())
        );
        part.restore(&mut metadata)?;
    }
    Ok(metadata)
}

#[test]
fn a_snapshot_with_many_parts_round_trips() {
    for topics in [0, 1, 340, 342, 4_000] {
        let (metadata, _) = world(topics, 3);

        let parts = parts(&metadata);

        let expected = metadata.topic_count().div_ceil(TOPICS_PER_PART).max(1);
        assert_eq!(parts.len(), expected);
        assert_eq!(restored(&parts), Ok(metadata));
    }
}

#[test]
fn a_snapshot_has_the_nodes_of_a_cluster_and_its_replica_sets() {
    let (metadata, _) = replicated_world();

    assert_eq!(restored(&parts(&metadata)), Ok(metadata));
}

#[test]
fn no_part_is_large() {
    let (metadata, _) = world(2_000, 3);

    assert!(parts(&metadata).iter().all(|part| part.len() < 64 << 10));
}

#[test]
fn parts_in_another_order_are_refused() {
    let (metadata, _) = world(1_000, 3);
    let parts = parts(&metadata);
    let mut state = Metadata::default();

    let second = Part {
        number: 0,
        ..Part::decode(&parts[1]).expect("a part")
    };
    assert!(second.restore(&mut state).is_err());
    let first = Part {
        number: 1,
        ..Part::decode(&parts[0]).expect("a part")
    };
    assert!(first.restore(&mut state).is_err());
    assert!(Part::decode(&[1, 0, 0]).is_err());
}

#[test]
fn restoring_corrupt_bytes_never_panics() {
    let (metadata, _) = world(20, 6);
    let mut random = Random::with_seed(3);
    let part = parts(&metadata).swap_remove(0);

    for _ in 0..3_000 {
        let mut bytes = part.clone();
        let place = random.below(bytes.len() as u64) as usize;
        bytes[place] ^= 1 << random.below(8);
        if let Ok(part) = Part::decode(&bytes) {
            let _ = part.restore(&mut Metadata::default());
        }
    }
}

#[test]
fn an_old_snapshot_without_election_times_is_restored() {
    let head = r#"{"head":{"version":9,"cluster_id":"c","nodes":[[1,[0]]],"leader_epoch":3,
        "next_stream":16,"next_producer_id":0,"retention_clock_ms":77},"topics":[]}"#;
    let bytes = [&[0, 0, 0, 0, 1], head.as_bytes()].concat();

    let metadata = restored(&[bytes]).expect("readable");

    assert_eq!(metadata.leader_epoch(), LeaderEpoch(3));
    assert_eq!(metadata.retention_clock(), Some(WallMs(77)));
    assert_eq!(metadata.old_epoch(WallMs(i64::MAX), 0), None);
}
