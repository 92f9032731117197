//! Seeded tests of the keys, the format and the index. The simulator runs the state machine.

use thalweg_base::random::Random;
use thalweg_log::{Aborted, LeaderEpoch, Offset, TierId};

use super::*;

const OFFSETS: u64 = 24;

fn random_object(random: &mut Random) -> Object {
    let first = random.below(OFFSETS);
    let end = Offset((first + 1 + random.below(8)).cast_signed());
    let rank = Rank {
        generation: random.below(3) as u32,
        epoch: LeaderEpoch(random.below(2) as i32),
    };
    if random.one_in(5) {
        return Object::Marker(StartMarker { end, rank });
    }
    Object::Data(DataObject {
        first: Offset(first.cast_signed()),
        end,
        rank,
        time_max: (random.next_u64() >> 1).cast_signed(),
        trailing: random.below(3) as u32,
        bytes: random.below(1_000) as u32,
    })
}

fn footer_of(chunk_count: u32) -> Footer {
    let chunks = (0..chunk_count).map(|number| Chunk {
        position: 100 * number,
        bytes: 100,
        first: Offset(10 * i64::from(number)),
        end: Offset(10 * i64::from(number) + 8),
        time_max: 5,
        crc: number,
    });
    Footer {
        topic: "a-topic".to_owned(),
        key: "a-key".to_owned(),
        chunks: chunks.collect(),
        gaps: vec![Offset(8)..Offset(9), Offset(18)..Offset(20)],
        aborted: vec![Aborted {
            producer: 3,
            first: Offset(1),
            last: Offset(4),
        }],
    }
}

#[test]
fn a_key_is_parsed_only_as_a_broker_has_written_it() {
    let (mut random, id) = (Random::with_seed(1), TierId::from_bytes([7; 16]));
    for _ in 0..2_000 {
        let object = random_object(&mut random);
        let key = object.key(&partition_prefix(id, 12));
        let bytes = match object {
            Object::Data(data) => data.bytes.into(),
            Object::Marker(_) => 0,
        };
        assert_eq!(Object::parse(&key, bytes), Some((id, 12, object)));

        let mut edited = key.into_bytes();
        let at = random.below(edited.len() as u64) as usize;
        edited.insert(at, b"09-+/.x"[random.below(7) as usize]);
        let edited = String::from_utf8(edited).unwrap();
        if let Some((id, partition, other)) = Object::parse(&edited, bytes) {
            assert_eq!(other.key(&partition_prefix(id, partition)), edited);
        }
    }
}

#[test]
fn a_footer_is_read_back_only_under_its_own_key_and_size() {
    let footer = footer_of(3);
    let encoded = footer.encode();
    let size = 300 + encoded.len() as u64;
    let damaged = Err(FooterError::Damaged);

    assert_eq!(Footer::parse(&encoded, "a-key", size), Ok(footer));
    assert_eq!(Footer::parse(&encoded, "another", size), damaged);
    assert_eq!(Footer::parse(&encoded, "a-key", size + 1), damaged);
    let longer = Err(FooterError::Longer(encoded.len() as u32));
    assert_eq!(Footer::parse(&encoded[1..], "a-key", size), longer);
}

/// Replaces the checksum of an encoded footer with the right one.
fn seal(footer: &mut [u8]) {
    let (covered, trailer) = footer.split_at_mut(footer.len() - 8);
    trailer[..4].copy_from_slice(&thalweg_base::crc::crc32c(covered).to_be_bytes());
}

#[test]
fn a_newer_format_is_named_and_not_called_damaged() {
    let mut encoded = footer_of(0).encode().to_vec();
    let size = encoded.len();
    encoded[size - 9] = 2;
    seal(&mut encoded);

    let parsed = Footer::parse(&encoded, "a-key", size as u64);

    assert_eq!(parsed, Err(FooterError::Version(2)));
}

#[test]
fn every_flipped_bit_is_noticed_and_no_content_makes_the_parser_panic() {
    let encoded = footer_of(3).encode();
    let size = 300 + encoded.len() as u64;
    for bit in 0..8 * encoded.len() {
        let mut flipped = encoded.to_vec();
        flipped[bit / 8] ^= 1 << (bit % 8);
        assert!(Footer::parse(&flipped, "a-key", size).is_err(), "{bit}");

        seal(&mut flipped);
        if let Ok(footer) = Footer::parse(&flipped, "a-key", size) {
            assert_eq!(footer.encode(), flipped);
        }
    }
}

#[test]
fn the_index_agrees_with_a_decision_for_each_offset() {
    let mut random = Random::with_seed(2);
    for _ in 0..3_000 {
        let objects = Vec::from_iter((0..random.below(9)).map(|_| random_object(&mut random)));
        let local_start = random.below(OFFSETS).cast_signed();
        let decider = |offset: &i64| {
            let covers = |it: &&Object| match it {
                Object::Data(data) => (data.first..data.end).contains(&Offset(*offset)),
                Object::Marker(marker) => Offset(*offset) < marker.end,
            };
            let covering = objects.iter().filter(covers).filter(|it| !it.is_inferred());
            covering.max_by_key(|it| (it.rank(), matches!(it, Object::Marker(_)), **it))
        };

        let index = RemoteIndex::resolve(objects.clone(), Offset(local_start));

        let deleted = (0..local_start).rfind(|it| matches!(decider(it), Some(Object::Marker(_))));
        let is_inferred = |offset: &i64| {
            let mut markers = objects.iter().filter(|it| it.is_inferred()).peekable();
            let has_record = |it: &Object| matches!(it, Object::Data(it) if it.first.0 <= *offset);
            markers.peek().is_some()
                && markers.all(|it| *offset < it.end().0)
                && !objects.iter().any(has_record)
        };
        let deleted = deleted.max((0..local_start).rfind(is_inferred));
        assert_eq!(index.start(), Offset(deleted.map_or(0, |it| it + 1)));
        let again = RemoteIndex::resolve(index.deciding_objects(), Offset(local_start));
        assert!(again.spans_from(Offset(0)).eq(index.spans_from(Offset(0))));
        assert_eq!(again.start(), index.start());
        for offset in index.start().0..local_start {
            let span = index.spans_from(Offset(offset)).next();
            let found = span.filter(|it| it.first.0 <= offset);
            assert_eq!(
                found.map(|it| Object::Data(it.object)),
                decider(&offset).copied()
            );
            let is_uncovered = index.uncovered().any(|it| it.contains(&Offset(offset)));
            assert_eq!(is_uncovered, found.is_none());
        }
        assert_eq!(index.spans_from(Offset(local_start)).count(), 0);
    }
}
