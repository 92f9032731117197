//! Sends thousands of valid and mutated frames, pipelined and fragmented. Each must have exactly
//! the outcome that the broker's decoder predicts.

use std::collections::BTreeMap;
use std::io::Write;
use std::net::Shutdown;

use bytes::Bytes;
use thalweg_base::random::Random;
use thalweg_wire::ApiKey;
use thalweg_wire::batch::{BatchHeader, Codec, records};
use thalweg_wire::client::{correlation_id, decode};
use thalweg_wire::messages::*;
use thalweg_wire::shares::{
    DescribeShareGroupOffsetsRequest, ShareAcknowledgeRequest, ShareFetchRequest,
};
use thalweg_wire::streams::{StreamsGroupDescribeRequest, StreamsGroupHeartbeatRequest};

use super::mutate::{Outcome, PARTITIONS, TOPIC, api_versions, generate, predict};
use super::{Harness, MIB};
use crate::support::client::Received;
use crate::support::{Client, from_environment};

/// The maximum number of frames per connection.
const FRAMES_PER_CONNECTION: usize = 16;

/// Counts of frame outcomes, and of frames per API version.
#[derive(Default)]
struct Tally {
    frames: u64,
    replies: u64,
    closed: u64,
    unspecified: u64,
    connections: u64,
    rows: BTreeMap<(i16, i16), u64>,
}

struct Sent {
    outcome: Outcome,
    row: Option<(ApiKey, i16)>,
    frame: Vec<u8>,
}

#[test]
fn mutated_frames_have_the_predicted_outcome_and_affect_no_other_client() {
    let count = from_environment("THALWEG_HOSTILE_FRAMES", 20_000);
    let seed = from_environment("THALWEG_HOSTILE_SEED", 20_261_122);
    println!("THALWEG_HOSTILE_SEED={seed} THALWEG_HOSTILE_FRAMES={count}");
    let harness = Harness::start("hostile-mutated");
    harness.connect().create_topic(TOPIC, PARTITIONS);
    let mut random = Random::with_seed(seed);
    let all_rows = api_versions();
    let mut next = 0;
    let mut tally = Tally::default();

    while tally.frames < count {
        let mut sent: Vec<Sent> = Vec::new();
        while sent.len() < FRAMES_PER_CONNECTION {
            let (api, version) = all_rows[next % all_rows.len()];
            next += 1;
            let frame = generate(api, version, next as i32, &mut random);
            let (outcome, row) = predict(&frame);
            sent.push(Sent {
                outcome,
                row,
                frame,
            });
            if !matches!(outcome, Outcome::Reply(_)) {
                break;
            }
        }
        let mut client = harness.connect();
        deliver(&mut client, &sent, &mut random);
        check(&mut client, &sent, seed);
        tally.note(&sent);
    }

    tally.print();
    let missing: Vec<_> = all_rows
        .iter()
        .filter(|(api, version)| !tally.rows.contains_key(&(api.key as i16, *version)))
        .collect();
    assert!(missing.is_empty(), "rows without a frame: {missing:?}");
    check_target(&mut harness.connect());
    harness.finish(192 * MIB);
}

/// Sends all frames as one byte stream, in chunks of random size.
fn deliver(client: &mut Client, sent: &[Sent], random: &mut Random) {
    let all: Vec<u8> = sent.iter().flat_map(|sent| sent.frame.clone()).collect();
    let mut rest = &all[..];
    let usual = [3, 40, 500, 100_000][random.below(4) as usize];
    while !rest.is_empty() {
        let count = (1 + random.below(usual) as usize).min(rest.len());
        if client.stream.write_all(&rest[..count]).is_err() {
            // The broker closed during the last frame. Earlier responses can still be read.
            return;
        }
        rest = &rest[count..];
    }
}

fn check(client: &mut Client, sent: &[Sent], seed: u64) {
    for (index, frame) in sent.iter().enumerate() {
        let about = || {
            let before = sent[..index].iter().map(|sent| sent.row);
            format!(
                "seed {seed}: {:?} {:02x?} after {:?}",
                frame.row,
                frame.frame,
                before.collect::<Vec<_>>()
            )
        };
        match frame.outcome {
            Outcome::Reply(id) => match client.receive() {
                Received::Frame(reply) => {
                    assert_eq!(correlation_id(&reply), Some(id), "{}", about());
                    check_reply(frame.row, reply, &about);
                }
                Received::Closed => panic!("closed instead of a reply: {}", about()),
            },
            Outcome::Closed => assert_eq!(client.receive(), Received::Closed, "{}", about()),
            Outcome::Unspecified => {
                // Close the connection without waiting for a fetch that may be pending.
                let _ = client.stream.shutdown(Shutdown::Both);
            }
        }
    }
}

/// Evaluates to whether a response decodes, for each of the listed APIs.
macro_rules! decodes {
    ($key:expr, $version:expr, $reply:expr; $($api:ident($request:ident))*) => {
        match $key {
            $(ApiKey::$api => decode::<$request>($version, $reply).is_ok(),)*
            other => panic!("{other:?} is served and its reply is not checked here"),
        }
    };
}

/// Asserts that a response decodes at the version of its request.
fn check_reply(row: Option<(ApiKey, i16)>, reply: Bytes, about: &dyn Fn() -> String) {
    let Some((key, version)) = row else {
        return;
    };
    let decodes = decodes!(key, version, reply;
        Produce(ProduceRequest) Fetch(FetchRequest) ListOffsets(ListOffsetsRequest)
        Metadata(MetadataRequest) FindCoordinator(FindCoordinatorRequest)
        ApiVersions(ApiVersionsRequest) CreateTopics(CreateTopicsRequest)
        DeleteTopics(DeleteTopicsRequest) InitProducerId(InitProducerIdRequest)
        DescribeCluster(DescribeClusterRequest) DescribeConfigs(DescribeConfigsRequest)
        AlterConfigs(AlterConfigsRequest)
        IncrementalAlterConfigs(IncrementalAlterConfigsRequest)
        ListConfigResources(ListConfigResourcesRequest)
        CreatePartitions(CreatePartitionsRequest) DeleteRecords(DeleteRecordsRequest)
        OffsetForLeaderEpoch(OffsetForLeaderEpochRequest)
        AddPartitionsToTxn(AddPartitionsToTxnRequest) AddOffsetsToTxn(AddOffsetsToTxnRequest)
        EndTxn(EndTxnRequest) TxnOffsetCommit(TxnOffsetCommitRequest)
        WriteTxnMarkers(WriteTxnMarkersRequest)
        DescribeTopicPartitions(DescribeTopicPartitionsRequest)
        DescribeProducers(DescribeProducersRequest)
        DescribeTransactions(DescribeTransactionsRequest)
        ListTransactions(ListTransactionsRequest) DescribeLogDirs(DescribeLogDirsRequest)
        DescribeQuorum(DescribeQuorumRequest) ElectLeaders(ElectLeadersRequest)
        AlterPartitionReassignments(AlterPartitionReassignmentsRequest)
        ListPartitionReassignments(ListPartitionReassignmentsRequest)
        UnregisterBroker(UnregisterBrokerRequest) AddRaftVoter(AddRaftVoterRequest)
        RemoveRaftVoter(RemoveRaftVoterRequest)
        UpdateFeatures(UpdateFeaturesRequest) DescribeAcls(DescribeAclsRequest)
        CreateAcls(CreateAclsRequest) DeleteAcls(DeleteAclsRequest)
        DescribeClientQuotas(DescribeClientQuotasRequest)
        DescribeUserScramCredentials(DescribeUserScramCredentialsRequest)
        AlterClientQuotas(AlterClientQuotasRequest)
        AlterUserScramCredentials(AlterUserScramCredentialsRequest)
        CreateDelegationToken(CreateDelegationTokenRequest)
        RenewDelegationToken(RenewDelegationTokenRequest)
        ExpireDelegationToken(ExpireDelegationTokenRequest)
        DescribeDelegationToken(DescribeDelegationTokenRequest)
        SaslHandshake(SaslHandshakeRequest)
        SaslAuthenticate(SaslAuthenticateRequest)
        OffsetCommit(OffsetCommitRequest) OffsetFetch(OffsetFetchRequest)
        JoinGroup(JoinGroupRequest) Heartbeat(HeartbeatRequest) LeaveGroup(LeaveGroupRequest)
        SyncGroup(SyncGroupRequest) DescribeGroups(DescribeGroupsRequest)
        ListGroups(ListGroupsRequest) DeleteGroups(DeleteGroupsRequest)
        OffsetDelete(OffsetDeleteRequest)
        ConsumerGroupHeartbeat(ConsumerGroupHeartbeatRequest)
        ShareGroupHeartbeat(ShareGroupHeartbeatRequest)
        ConsumerGroupDescribe(ConsumerGroupDescribeRequest)
        ShareGroupDescribe(ShareGroupDescribeRequest)
        ShareFetch(ShareFetchRequest)
        ShareAcknowledge(ShareAcknowledgeRequest)
        StreamsGroupHeartbeat(StreamsGroupHeartbeatRequest)
        StreamsGroupDescribe(StreamsGroupDescribeRequest)
        DescribeShareGroupOffsets(DescribeShareGroupOffsetsRequest)
        AlterShareGroupOffsets(AlterShareGroupOffsetsRequest)
        DeleteShareGroupOffsets(DeleteShareGroupOffsetsRequest)
    );
    assert!(decodes, "a reply that cannot be read: {}", about());
}

/// Checks the log: complete batches, valid CRCs, no offset gaps, and readable uncompressed records.
fn check_target(client: &mut Client) {
    for partition in 0..PARTITIONS {
        let (_, mut next) = client.list_offset(TOPIC, partition, -2);
        let (_, end) = client.list_offset(TOPIC, partition, -1);
        let mut batches = 0;
        while next < end {
            let fetched = client.fetch(TOPIC, partition, next);
            assert_eq!(fetched.code, 0, "partition {partition} at {next}");
            let mut bytes = fetched.records;
            assert!(
                !bytes.is_empty(),
                "partition {partition}: nothing at {next} below {end}"
            );
            while let Ok(header) = BatchHeader::parse(&bytes) {
                let size = header.size().expect("a size");
                if size > bytes.len() {
                    break;
                }
                let batch = bytes.split_to(size);
                assert_eq!(crc32c::crc32c(&batch[21..]), header.crc, "at {next}");
                assert_eq!(header.base_offset, next, "partition {partition} has a hole");
                if header.codec() == Some(Codec::None) {
                    let read = records(&batch, batch.len()).expect("a batch");
                    let read = read.filter(Result::is_ok).count();
                    assert_eq!(read, header.count as usize, "records at {next}");
                }
                next = header.last_offset() + 1;
                batches += 1;
            }
        }
        println!("partition {partition}: {batches} batches were accepted, {end} records");
        assert!(batches > 0, "no produce got through");
    }
}

impl Tally {
    fn note(&mut self, sent: &[Sent]) {
        self.connections += 1;
        for sent in sent {
            match sent.outcome {
                Outcome::Reply(_) => self.replies += 1,
                Outcome::Closed => self.closed += 1,
                Outcome::Unspecified => self.unspecified += 1,
            }
            // Count only frames with a valid header.
            if let Some((key, version)) = sent.row {
                self.frames += 1;
                *self.rows.entry((key as i16, version)).or_default() += 1;
            }
        }
    }

    fn print(&self) {
        println!(
            "{} frames passed their headers on {} connections; {} were answered, {} closed \
             theirs, {} could do either; {} rows, the least with {} frames",
            self.frames,
            self.connections,
            self.replies,
            self.closed,
            self.unspecified,
            self.rows.len(),
            self.rows.values().min().copied().unwrap_or(0)
        );
    }
}
