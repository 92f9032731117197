//! Seeded fuzzing of the `wire` decoders, consumer protocol payloads and group records.
//!
//! No input may cause a panic or use more memory than 64 times its length. Valid requests generated
//! from the guard's layouts must round-trip through `kafka-protocol` byte for byte.
//!
//! `THALWEG_FUZZ_SEED` repeats a run, and `THALWEG_FUZZ_RUNS` sets the iterations per test.

mod disabled;
mod specialized;

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;
use std::collections::BTreeSet;
use std::panic::{AssertUnwindSafe, catch_unwind};

use bytes::{Bytes, BytesMut};
use kafka_protocol::protocol::Encodable;
use thalweg_base::WallMs;
use thalweg_base::random::Random;
use thalweg_groups::records::{Change, Committed, GroupRecord, MemberRecord};
use thalweg_groups::subscription;
use thalweg_wire::batch::{self, BatchBuilder, BatchHeader, Codec, NewRecord};
use thalweg_wire::versions::{APIS, Api};
use thalweg_wire::{
    Request, RequestHeader, WireError, guard, membership, old_admin, old_produce, request, versions,
};

thread_local! {
    static LIVE: Cell<usize> = const { Cell::new(0) };
    static PEAK: Cell<usize> = const { Cell::new(0) };
}

/// An allocator that tracks each thread's live and peak bytes.
struct CountingAllocator;

#[global_allocator]
static COUNTING: CountingAllocator = CountingAllocator;

// SAFETY: every call goes to the system's allocator unchanged; the counters are plain cells
// that allocate nothing.
unsafe impl GlobalAlloc for CountingAllocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        let _ = LIVE.try_with(|live| {
            live.set(live.get().wrapping_add(layout.size()));
            let _ = PEAK.try_with(|peak| peak.set(peak.get().max(live.get())));
        });
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, place: *mut u8, layout: Layout) {
        let _ = LIVE.try_with(|live| live.set(live.get().wrapping_sub(layout.size())));
        unsafe { System.dealloc(place, layout) }
    }
}

/// Runs `work` and returns its result and its peak memory growth.
fn peak_growth<T>(work: impl FnOnce() -> T) -> (T, usize) {
    let before = LIVE.with(Cell::get);
    PEAK.with(|peak| peak.set(before));
    let result = work();
    (result, PEAK.with(Cell::get).saturating_sub(before))
}

fn runs(default: u64) -> u64 {
    std::env::var("THALWEG_FUZZ_RUNS").map_or(default, |runs| runs.parse().expect("a number"))
}

fn seeded(purpose: &str) -> Random {
    let given = std::env::var("THALWEG_FUZZ_SEED").ok();
    let seed = given.map_or(20_261_122, |seed| seed.parse().expect("a number"));
    println!("{purpose}: THALWEG_FUZZ_SEED={seed}");
    Random::with_seed(seed)
}

fn every_version() -> impl Iterator<Item = (&'static Api, i16)> {
    APIS.iter()
        .flat_map(|api| (api.accepted.min..=api.accepted.max).map(move |version| (api, version)))
}

fn header(api: &Api, version: i16) -> RequestHeader {
    RequestHeader {
        api: api.key,
        version,
        correlation_id: 1,
        client_id: None,
    }
}

macro_rules! encode_again {
    ($request:expr, $version:expr, $($api:ident)*) => {{
        let mut out = BytesMut::new();
        match $request {
            $(Request::$api(message) => message.encode(&mut out, $version).expect("encodes"),)*
        }
        out
    }};
}

fn encoded(request: &Request, version: i16) -> BytesMut {
    encode_again!(
        request, version,
        Produce Fetch ListOffsets Metadata OffsetCommit OffsetFetch FindCoordinator JoinGroup
        Heartbeat LeaveGroup SyncGroup DescribeGroups ListGroups SaslHandshake ApiVersions
        CreateTopics DeleteTopics DeleteRecords InitProducerId OffsetForLeaderEpoch
        DescribeConfigs AlterConfigs SaslAuthenticate CreatePartitions DeleteGroups
        IncrementalAlterConfigs OffsetDelete DescribeCluster
        ElectLeaders AlterPartitionReassignments ListPartitionReassignments
        DescribeClientQuotas DescribeUserScramCredentials DescribeQuorum
        UnregisterBroker AddRaftVoter RemoveRaftVoter
        UpdateFeatures DescribeProducers DescribeTransactions
        ListTransactions ListConfigResources DescribeTopicPartitions
        DescribeAcls CreateAcls DeleteAcls
        DescribeLogDirs ConsumerGroupHeartbeat ShareGroupHeartbeat
        AddPartitionsToTxn AddOffsetsToTxn EndTxn TxnOffsetCommit WriteTxnMarkers
        ConsumerGroupDescribe ShareGroupDescribe ShareFetch ShareAcknowledge
        StreamsGroupHeartbeat StreamsGroupDescribe
        AlterClientQuotas AlterUserScramCredentials CreateDelegationToken
        RenewDelegationToken ExpireDelegationToken DescribeDelegationToken
        DescribeShareGroupOffsets AlterShareGroupOffsets DeleteShareGroupOffsets
    )
}

/// Decodes a request, asserting that memory use is proportional to its size even on failure.
fn decode_bounded(api: &Api, version: i16, body: &Bytes) -> Result<Request, WireError> {
    let header = header(api, version);
    let limit = guard::MEMORY_FLOOR_BYTES.max(body.len() * guard::MEMORY_PER_BYTE_MAX);
    let frame = body.clone();
    let outcome = catch_unwind(AssertUnwindSafe(|| {
        peak_growth(|| request::decode(&header, frame))
    }));
    let Ok((decoded, growth)) = outcome else {
        panic!("{:?} {version} panicked on {:02x?}", api.key, &body[..]);
    };
    let key = api.key;
    assert!(
        growth <= limit,
        "{key:?} {version}: {growth} bytes for {:02x?}",
        &body[..]
    );
    decoded
}

#[test]
fn guard_and_decoder_agree_on_every_api_and_version_to_the_last_byte() {
    let mut random = seeded("agreement");
    for (api, version) in every_version() {
        for _ in 0..runs(40) {
            let body: Bytes = guard::sample(api, version, &mut random).into();

            let request = decode_bounded(api, version, &body)
                .unwrap_or_else(|error| panic!("{:?} {version}: {error}: {body:?}", api.key));

            assert_eq!(request.api(), api.key);
            assert_eq!(encoded(&request, version), body, "{:?} {version}", api.key);
        }
    }
}

#[test]
fn trailing_bytes_after_a_request_are_ignored() {
    let mut random = seeded("spare");
    for (api, version) in every_version() {
        let body = guard::sample(api, version, &mut random);
        let mut noise = vec![0; 1 + random.below(20) as usize];
        random.fill(&mut noise);
        let longer = Bytes::from([&body[..], &noise].concat());

        let request = decode_bounded(api, version, &longer)
            .unwrap_or_else(|error| panic!("{:?} {version}: {error}: {longer:?}", api.key));

        assert_eq!(encoded(&request, version), body, "{:?} {version}", api.key);
    }
}

#[test]
fn truncated_requests_are_refused_at_every_length() {
    let mut random = seeded("truncation");
    for (api, version) in every_version() {
        let body: Bytes = guard::sample(api, version, &mut random).into();
        for end in 0..body.len() {
            let refused = decode_bounded(api, version, &body.slice(..end)).is_err();

            assert!(refused, "{:?} {version} cut to {end} of {body:?}", api.key);
        }
    }
}

/// Applies a few random mutations: bit flip, overwrite, insertion, truncation or repetition.
fn mutate(bytes: &mut Vec<u8>, random: &mut Random) {
    const NASTY: [&[u8]; 6] = [
        b"\x7f\xff\xff\xff",
        b"\xff\xff\xff\xff\x0f",
        b"\x80\x80\x80\x80\x80\x01",
        b"\xff\xff\xff\xfe",
        b"\x00\x00\xff\xff",
        b"\x81\x00",
    ];
    for _ in 0..=random.below(4) {
        let at = random.below(bytes.len() as u64 + 1) as usize;
        match random.below(5) {
            0 if at < bytes.len() => bytes[at] ^= 1 << random.below(8),
            1 if at < bytes.len() => bytes[at] = random.below(256) as u8,
            2 => {
                let nasty = NASTY[random.below(6) as usize];
                bytes.splice(at..at, nasty.iter().copied());
            }
            3 => bytes.truncate(at),
            _ => {
                let tail = bytes[at..].to_vec();
                bytes.extend(tail);
            }
        }
    }
}

#[test]
fn mutated_requests_never_panic_or_exceed_the_memory_limit() {
    let mut random = seeded("mutation");
    let (mut accepted, mut total) = (0u64, 0u64);
    for (api, version) in every_version() {
        for _ in 0..runs(150) {
            let mut body = guard::sample(api, version, &mut random);
            mutate(&mut body, &mut random);

            let decoded = decode_bounded(api, version, &body.into());

            // Every request that passes the guard must decode.
            assert_ne!(
                decoded.as_ref().err(),
                Some(&WireError::Undecodable),
                "{:?}",
                api.key
            );
            accepted += u64::from(decoded.is_ok());
            total += 1;
        }
    }
    println!("mutation: {accepted} of {total} still accepted");
    assert!(accepted > 0 && accepted < total);
}

#[test]
fn mutated_headers_never_panic() {
    let mut random = seeded("headers");
    for (api, version) in every_version() {
        for _ in 0..runs(20) {
            let mut frame = (api.key as i16).to_be_bytes().to_vec();
            frame.extend(version.to_be_bytes());
            frame.extend(b"\x00\x00\x00\x01\x00\x03abc\x00");
            mutate(&mut frame, &mut random);
            let mut frame = Bytes::from(frame);

            let (_, growth) = peak_growth(|| RequestHeader::parse(&mut frame));

            assert!(growth <= 64, "{growth}");
        }
    }
}

#[test]
fn mutated_old_produce_requests_never_panic_and_get_bounded_responses() {
    let mut random = seeded("old produce");
    for _ in 0..runs(3_000) {
        let mut frame = b"\0\0\0\x01\0\0\0\x05\0\x01c\0\x01\0\0\0\x09".to_vec();
        frame.extend(b"\0\0\0\x01\0\x01t\0\0\0\x02");
        frame.extend(b"\0\0\0\x03\0\0\0\x02xy\0\0\0\x04\xff\xff\xff\xff");
        let mut tail = frame.split_off(4);
        mutate(&mut tail, &mut random);
        frame.extend(tail);

        let (_, growth) = peak_growth(|| old_produce::refusal(&frame));

        assert!(growth <= 256 + 8 * frame.len(), "{growth} for {frame:02x?}");
    }
}

/// Returns the key, version and frame of each request that only old admin tools send.
fn old_admin_requests() -> [(i16, i16, Vec<u8>); 4] {
    let head = |key: i16, version: i16, body: &[u8]| {
        let mut frame = [key.to_be_bytes(), version.to_be_bytes()].concat();
        frame.extend(b"\0\0\0\x05\0\x01c");
        frame.extend(body);
        (key, version, frame)
    };
    let create = b"\0\0\0\x01\0\x01t\0\0\0\x02\0\x01\0\0\0\0\0\0\0\x01\0\x01k\0\x01v\0\0\0\x09";
    let validated = [&create[..], &[1]].concat();
    [
        head(19, 0, create),
        head(19, 1, &validated),
        head(20, 0, b"\0\0\0\x01\0\x01t\0\0\0\x09"),
        head(32, 0, b"\0\0\0\x01\x02\0\x01t\0\0\0\x01\0\x01k"),
    ]
}

/// Upgrades an old request to a supported version and decodes it, as the broker does.
fn decode_old(frame: &[u8]) -> Result<Request, WireError> {
    let mut newer = old_admin::newer(frame)?;
    let header = RequestHeader::parse(&mut newer)?;
    let api = versions::find(header.api as i16).expect("it was parsed");
    decode_bounded(api, header.version, &newer)
}

#[test]
fn mutated_old_admin_requests_never_panic() {
    let mut random = seeded("old admin");
    for (key, version, frame) in old_admin_requests() {
        assert!(old_admin::is_served(key, version));
        decode_old(&frame).unwrap_or_else(|error| panic!("{key} {version}: {error:?}"));
        let mut refused = 0;
        for _ in 0..runs(1_000) {
            let mut mutated = frame[4..].to_vec();
            mutate(&mut mutated, &mut random);
            let mutated = [&frame[..4], &mutated].concat();

            refused += u64::from(decode_old(&mutated).is_err());
        }
        assert!(refused > 0, "{key} {version}: no mutation was rejected");
    }
}

#[test]
fn large_arrays_of_small_elements_stay_within_64_times_their_size() {
    for (api, version) in every_version() {
        // The smallest flexible elements: zeros are empty strings, no tags, nulls.
        let mut body = vec![0; 60_000];
        for place in 0..12 {
            body[place..place + 2].copy_from_slice(b"\xd1\x0f");
            let _ = decode_bounded(api, version, &Bytes::copy_from_slice(&body));
            body[place..place + 2].copy_from_slice(b"\0\0");
        }
    }
}

/// Feeds mutations of `whole` to `read`, which returns whether it accepts them, and checks its
/// memory use.
fn check_member_bytes(purpose: &str, whole: &[u8], read: impl Fn(&Bytes) -> bool) {
    // Worst case: each 4-byte partition copies a topic name of up to 249 bytes, and the list
    // doubles. The constant covers the first node of a set.
    let limit = |length: usize| 1_024 + 128 * length;
    let mut random = seeded(purpose);
    assert!(read(&Bytes::copy_from_slice(whole)), "{purpose}: sound");
    let mut refused = 0;
    for _ in 0..runs(3_000) {
        let mut bytes = whole.to_vec();
        mutate(&mut bytes, &mut random);
        let bytes = Bytes::from(bytes);

        let (taken, growth) = peak_growth(|| read(&bytes));

        refused += u64::from(!taken);
        assert!(
            growth <= limit(bytes.len()),
            "{purpose}: {growth} bytes of memory for {bytes:02x?}"
        );
    }
    assert!(refused > 0, "{purpose}: no mutation was rejected");
}

#[test]
fn mutated_subscriptions_never_panic_and_are_read_in_bounded_memory() {
    let whole = membership::subscription(&["a", "bb", "orders"]).expect("it encodes");

    check_member_bytes("subscription, by a member", &whole, |bytes| {
        !membership::topics_in(bytes).is_empty()
    });
    check_member_bytes("subscription, by the broker", &whole, |bytes| {
        subscription::topics(bytes, &mut BTreeSet::new())
    });
}

#[test]
fn mutated_assignments_never_panic_and_are_read_in_bounded_memory() {
    let long = "n".repeat(249);
    let given = [("a".to_string(), vec![0, 2]), (long, (0..64).collect())];
    let note = Some(Bytes::from_static(b"hm"));
    let whole = membership::assignment(&given, note).expect("it encodes");

    check_member_bytes("assignment", &whole, |bytes| {
        membership::partitions_in(bytes).is_some()
    });
    check_member_bytes("note", &whole, |bytes| membership::note_in(bytes).is_some());
}

#[test]
fn mutated_group_records_never_panic_and_are_read_in_bounded_memory() {
    let member = |name: &str| MemberRecord {
        member: name.into(),
        instance: Some("one".into()),
        client_id: "client".into(),
        client_host: "/127.0.0.1".into(),
        rebalance_timeout_ms: 5,
        session_timeout_ms: 6,
        subscription: Bytes::from_static(b"what it wants"),
        assignment: Bytes::from_static(b"what it got"),
    };
    let group = GroupRecord {
        protocol: Some("range".into()),
        members: vec![member("a"), member("b")],
        ..GroupRecord::default()
    };
    let committed = Committed {
        offset: 7,
        leader_epoch: 1,
        metadata: Some("a note".into()),
        at: WallMs(9),
        expires: None,
    };
    let offset = Change::Offset {
        group: "g".into(),
        place: ("orders".into(), 3),
        value: Some(committed),
    };
    let offset = offset.encode();

    check_member_bytes("group", &group.encode(), |bytes| {
        GroupRecord::decode(bytes).is_some()
    });
    check_member_bytes("key", &offset.key, |key| {
        Change::decode(key, None).is_some()
    });
    check_member_bytes("offset", &offset.value.expect("it is there"), |value| {
        Change::decode(&offset.key, Some(value.clone())).is_some()
    });
}

#[test]
fn mutated_batches_never_panic_and_are_read_in_bounded_memory() {
    const RECORDS_BYTES_MAX: usize = 1 << 20;
    // The decompressed data, doubled by buffer growth, plus small tables.
    const PLAIN_CODEC_BYTES_MAX: usize = 3 << 20;
    // Additionally three 4 MiB lz4 blocks, or an 8 MiB zstd window and its tables.
    const CODEC_BYTES_MAX: usize = 16 << 20;
    // The read buffer used to validate unusual records.
    const WALK_BYTES: usize = 20 << 10;
    // Worst case without compression: a 2-byte record header takes 64 bytes when decoded.
    let limit = |bytes: &Bytes| match BatchHeader::parse(bytes).map(|header| header.codec()) {
        Ok(Some(Codec::Gzip | Codec::Snappy)) => PLAIN_CODEC_BYTES_MAX,
        Ok(Some(Codec::Lz4 | Codec::Zstd)) => CODEC_BYTES_MAX,
        Ok(Some(Codec::None) | None) | Err(_) => 1_024 + 32 * bytes.len(),
    };
    let mut random = seeded("batches");
    for run in 0..runs(2_000) {
        let bytes = mutated_batch(Codec::ALL[run as usize % 5], &mut random);

        let (_, checked) = peak_growth(|| batch::check_produced(&bytes).map(drop));
        let (_, read) = peak_growth(|| {
            let records = batch::records(&bytes, RECORDS_BYTES_MAX)?;
            records
                .take(100_000)
                .try_for_each(|record| record.map(drop))
        });
        let step = 1 + random.below(5_000) as usize;
        let (_, marked) = peak_growth(|| walk_marks(&bytes, RECORDS_BYTES_MAX, step));

        let (_, walked) = peak_growth(|| walk(&bytes, RECORDS_BYTES_MAX, step));

        assert!(
            read.max(checked).max(marked) <= limit(&bytes),
            "{read}, {checked} and {marked} bytes of memory for {bytes:?}"
        );
        assert!(
            walked <= WALK_BYTES + limit(&bytes),
            "{walked} for {bytes:?}"
        );
    }
}

/// Builds a batch of up to 19 records, mutated anywhere or only in its records.
fn mutated_batch(codec: Codec, random: &mut Random) -> Bytes {
    let mut builder = BatchBuilder::new().codec(codec);
    for _ in 0..random.below(20) {
        let value = vec![random.below(3) as u8; random.below(300) as usize];
        builder.push(NewRecord {
            value: Some(&value),
            ..NewRecord::default()
        });
    }
    let mut bytes = builder.build().to_vec();
    if random.one_in(2) {
        let mut tail = bytes.split_off(61);
        mutate(&mut tail, random);
        bytes.extend(tail);
        let length = (bytes.len() as i32 - 12).to_be_bytes();
        bytes[8..12].copy_from_slice(&length);
    } else {
        mutate(&mut bytes, random);
    }
    Bytes::from(bytes)
}

/// Runs the record validation that precedes an append, skipping the header checks.
fn walk(bytes: &Bytes, bytes_max: usize, step: usize) -> Result<(), batch::BatchError> {
    let header = BatchHeader::parse(bytes)?;
    let codec = header.codec().ok_or(batch::BatchError::Decompression)?;
    let batch = batch::CheckedBatch {
        header,
        codec,
        bytes: bytes.clone(),
        validated: None,
    };
    let wanted = batch::Wanted {
        key: true,
        times: [0, i64::MAX],
    };
    let mut walk = batch::Walk::new(&batch, wanted, bytes_max)?;
    while walk.walk_until(&batch, walk.cost() + step) == Ok(false) {}
    Ok(())
}

/// Scans records as the broker does, `step` bytes per turn.
fn walk_marks(bytes: &Bytes, bytes_max: usize, step: usize) -> Result<(), batch::BatchError> {
    let mut marks = batch::marks(bytes, bytes_max)?;
    let mut until = step;
    for _ in 0..100_000 {
        while !marks.walk_until(until)? {
            until += step;
        }
        if marks.next().transpose()?.is_none() {
            break;
        }
    }
    Ok(())
}

/// A record of 8 MiB that is nothing but headers of two bytes each.
#[test]
fn a_huge_record_of_headers_is_skipped_cheaply_and_never_fully_decoded() {
    let count = 4 << 20;
    let mut record = vec![0, 0, 0, 1, 1];
    push_varint(&mut record, count);
    record.resize(record.len() + 2 * count as usize, 0);
    let mut body = Vec::new();
    push_varint(&mut body, record.len() as i32);
    body.extend(record);
    let mut packed = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    std::io::Write::write_all(&mut packed, &body).expect("packed");
    let batch = packed_batch(Codec::Gzip, &packed.finish().expect("packed"));

    let (mark, grown) = peak_growth(|| batch::marks(&batch, 64 << 20).expect("a batch").last());
    assert!(matches!(mark, Some(Ok(_))), "{mark:?}");
    assert!(grown < 1 << 20, "{grown} bytes");

    let (record, grown) = peak_growth(|| batch::records(&batch, 64 << 20).expect("a batch").next());
    let limit = 64 << 20;
    assert_eq!(record, Some(Err(batch::BatchError::TooLarge { limit })));
    assert!(grown < 64 << 20, "{grown} bytes");
}

#[test]
fn a_block_that_claims_far_more_than_allowed_is_refused_in_the_memory_of_a_window() {
    // The Snappy header declares 4 GiB.
    let snappy = [&b"\xff\xff\xff\xff\x0f"[..], &[0; 1 << 20][..]].concat();
    // One block with 10,000 matches of 64 KiB: no literals, one shared code each for lengths and
    // offsets, and 16 extra bits per length. 64 zeros precede it; the window is 8 MiB.
    let matches = [&b"\0\xa7\x10\x54\0\0\x34"[..], &[0; 20_000][..], b"\x01"].concat();
    let header = (matches.len() as u32 * 8 + 0b101).to_le_bytes();
    let begin = &b"\x28\xb5\x2f\xfd\0\x68\x02\x02\0\0"[..];
    let zstd = [begin, &header[..3], &matches[..]].concat();

    for (codec, packed) in [(Codec::Snappy, snappy), (Codec::Zstd, zstd)] {
        let batch = packed_batch(codec, &packed);

        let (mark, grown) = peak_growth(|| batch::marks(&batch, 1 << 20).expect("a batch").next());

        let refused = Some(Err(batch::BatchError::Decompression));
        assert_eq!(mark, refused, "{codec:?}");
        assert!(grown < 10 << 20, "{codec:?}: {grown} bytes");
    }
}

/// Builds a batch that declares one record and has `packed` as its compressed payload.
fn packed_batch(codec: Codec, packed: &[u8]) -> Bytes {
    let mut batch = BatchBuilder::new().value(1, b"x").build().to_vec();
    batch.truncate(61);
    batch.extend(packed);
    let length = batch.len() as u32 - 12;
    batch[8..12].copy_from_slice(&length.to_be_bytes());
    batch[22] |= codec.bits() as u8;
    Bytes::from(batch)
}

fn push_varint(out: &mut Vec<u8>, value: i32) {
    let mut left = (value as u32) << 1;
    while left >= 0x80 {
        out.push(left as u8 | 0x80);
        left >>= 7;
    }
    out.push(left as u8);
}
