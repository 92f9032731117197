//! Compares the specialized decoders of Produce and Fetch with the guard and `kafka-protocol`.

use super::*;
use thalweg_wire::ApiKey;
use thalweg_wire::codes::SET_ASIDE;
use thalweg_wire::fetch_request::FetchBody;
use thalweg_wire::guard::{ELEMENTS_MAX, GuardError};
use thalweg_wire::messages::{FetchRequest, ProduceRequest};
use thalweg_wire::mirror::MIRROR_APPEND;
use thalweg_wire::produce_request::ProduceBody;

/// Returns a valid request. In flexible versions, some partitions have Thalweg's tagged fields.
fn sample(api: &Api, version: i16, random: &mut Random) -> Vec<u8> {
    let body = guard::sample(api, version, random);
    if !api.is_flexible(version) {
        return body;
    }
    let mut request = decode_bounded(api, version, &body.into()).expect("it is valid");
    let all_tags: Vec<_> = match &mut request {
        Request::Produce(it) => {
            let partitions = it
                .topic_data
                .iter_mut()
                .flat_map(|it| &mut it.partition_data);
            partitions.map(|it| &mut it.unknown_tagged_fields).collect()
        }
        Request::Fetch(it) => {
            let partitions = it.topics.iter_mut().flat_map(|it| &mut it.partitions);
            partitions.map(|it| &mut it.unknown_tagged_fields).collect()
        }
        _ => unreachable!("it has no specialized decoder"),
    };
    for tags in all_tags {
        if let Some(tag) = [SET_ASIDE, MIRROR_APPEND].get(random.below(6) as usize) {
            tags.insert(*tag, vec![7; random.below(20) as usize].into());
        }
    }
    encoded(&request, version).into()
}

fn assert_same_produce(found: &ProduceBody, expected: &ProduceRequest) {
    let id = expected.transactional_id.as_ref().map(|it| it.as_str());
    assert_eq!(found.transactional_id(), id);
    assert_eq!(found.acks, expected.acks);
    assert_eq!(found.timeout_ms, expected.timeout_ms);
    assert_eq!(found.topics.len(), expected.topic_data.len());
    let mut end = 0;
    for (position, topic) in expected.topic_data.iter().enumerate() {
        assert_eq!(found.topic(position), (topic.name.as_str(), topic.topic_id));
        let range = end..end + topic.partition_data.len();
        end = range.end;
        assert_eq!(found.topics[position].partitions, range);
        for (one, expected) in found.partitions[range].iter().zip(&topic.partition_data) {
            assert_eq!((one.topic, one.index), (position, expected.index));
            let records = expected.records.clone().unwrap_or_default();
            assert_eq!(found.shared_records(one), records);
            let field = expected.unknown_tagged_fields.get(&MIRROR_APPEND);
            assert_eq!(found.mirror_append(one), field.map(|it| &it[..]));
        }
    }
    assert_eq!(found.partitions.len(), end);
}

fn assert_same_fetch(found: &FetchBody, expected: &FetchRequest) {
    let ids = [expected.replica_id.0, expected.replica_state.replica_id.0];
    assert_eq!(found.replica_id, ids[0]);
    assert_eq!(found.is_from_replica, ids.iter().any(|id| *id >= 0));
    assert_eq!(found.max_wait_ms, expected.max_wait_ms);
    assert_eq!(found.min_bytes, expected.min_bytes);
    assert_eq!(found.max_bytes, expected.max_bytes);
    assert_eq!(found.isolation_level, expected.isolation_level);
    assert_eq!(found.session_id, expected.session_id);
    assert_eq!(found.session_epoch, expected.session_epoch);
    assert_eq!(found.rack_id, expected.rack_id.as_str());
    assert_eq!(found.topics.len(), expected.topics.len());
    for (found, expected) in found.topics.iter().zip(&expected.topics) {
        assert_eq!(found.topic, expected.topic);
        assert_eq!(found.topic_id, expected.topic_id);
        assert_eq!(found.partitions.len(), expected.partitions.len());
        for (found, expected) in found.partitions.iter().zip(&expected.partitions) {
            assert_eq!(found.partition, expected.partition);
            assert_eq!(found.current_leader_epoch, expected.current_leader_epoch);
            assert_eq!(found.fetch_offset, expected.fetch_offset);
            assert_eq!(found.partition_max_bytes, expected.partition_max_bytes);
            let field = expected.unknown_tagged_fields.get(&SET_ASIDE);
            assert_eq!(found.set_aside.as_deref(), field);
        }
    }
    let found = found.forgotten_topics.iter();
    let expected = expected.forgotten_topics_data.iter();
    assert_eq!(
        Vec::from_iter(found.map(|it| (&it.topic, it.topic_id, &it.partitions))),
        Vec::from_iter(expected.map(|it| (&it.topic, it.topic_id, &it.partitions)))
    );
}

/// Decodes `body` in both ways, and returns whether it is valid.
fn check(
    header: &RequestHeader,
    body: &Bytes,
    elements_max: u32,
    produce: &mut ProduceBody,
) -> bool {
    let expected = request::decode_short(header, body.clone(), elements_max);
    let (found, growth) = peak_growth(|| match header.api {
        ApiKey::Fetch => FetchBody::decode(header, body, elements_max).map(Some),
        _ => produce
            .decode(header, body.clone(), elements_max)
            .map(|()| None),
    });
    let limit = guard::MEMORY_FLOOR_BYTES.max(body.len() * guard::MEMORY_PER_BYTE_MAX);
    assert!(growth <= limit, "{growth} bytes for {header:?} {body:?}");
    match (found, expected) {
        (Ok(None), Ok(Some(Request::Produce(it)))) => assert_same_produce(produce, &it),
        (Ok(Some(found)), Ok(Some(Request::Fetch(it)))) => assert_same_fetch(&found, &it),
        // Only `kafka-protocol` needs memory for unknown tagged fields.
        (_, Err(WireError::Malformed(GuardError::TooMuchMemory))) => return false,
        (Err(_), Err(_) | Ok(None)) => return false,
        different => panic!("{different:?} for {header:?} {body:?}"),
    }
    true
}

#[test]
fn both_decoders_accept_the_same_requests_and_find_the_same_fields() {
    let mut random = seeded("specialized");
    // As in the broker, one instance is reused, also after an error.
    let mut produce = ProduceBody::default();
    for (api, version) in every_version() {
        if !matches!(api.key, ApiKey::Produce | ApiKey::Fetch) {
            continue;
        }
        let mut verdicts = BTreeSet::new();
        for _ in 0..runs(2_000) {
            let mut body = sample(api, version, &mut random);
            if !random.one_in(4) {
                mutate(&mut body, &mut random);
            }
            let few = random.below(12) as u32;
            let elements_max = if random.one_in(4) { few } else { ELEMENTS_MAX };

            verdicts.insert(check(
                &header(api, version),
                &body.into(),
                elements_max,
                &mut produce,
            ));
        }
        assert_eq!(verdicts.len(), 2, "{:?} {version}", api.key);
    }
}

#[test]
fn a_reused_produce_decoder_allocates_nothing() {
    let mut random = seeded("reuse");
    for (api, version) in every_version().filter(|(api, _)| api.key == ApiKey::Produce) {
        let body = Bytes::from(guard::sample(api, version, &mut random));
        let mut produce = ProduceBody::default();
        let mut decode = || produce.decode(&header(api, version), body.clone(), ELEMENTS_MAX);
        decode().expect("it is valid");

        assert_eq!(peak_growth(decode), (Ok(()), 0));
    }
}
