//! Decodes a frame's body into a typed request.

use bytes::Bytes;
use kafka_protocol::protocol::Decodable;

use super::guard::GuardError;
use super::messages::*;
use super::shares::{DescribeShareGroupOffsetsRequest, ShareAcknowledgeRequest, ShareFetchRequest};
use super::streams::{StreamsGroupDescribeRequest, StreamsGroupHeartbeatRequest};
use super::{ApiKey, RequestHeader, WireError, guard, versions};

macro_rules! requests {
    ($($api:ident($message:ty),)*) => {
        /// A decoded request.
        ///
        /// Strings and records are zero-copy slices of the frame and pin the receive buffer. Copy
        /// anything that outlives the request.
        #[derive(Clone, Debug)]
        pub enum Request {
            $($api($message),)*
        }

        impl Request {
            /// Returns the request's API key.
            pub fn api(&self) -> ApiKey {
                match self {
                    $(Request::$api(_) => ApiKey::$api,)*
                }
            }
        }

        fn decode_unguarded(key: ApiKey, version: i16, body: &mut Bytes) -> Option<Request> {
            match key {
                $(ApiKey::$api => {
                    <$message>::decode(body, version).ok().map(Request::$api)
                })*
                _ => None,
            }
        }
    };
}

requests! {
    Produce(ProduceRequest),
    Fetch(FetchRequest),
    ListOffsets(ListOffsetsRequest),
    Metadata(MetadataRequest),
    OffsetCommit(OffsetCommitRequest),
    OffsetFetch(OffsetFetchRequest),
    FindCoordinator(FindCoordinatorRequest),
    JoinGroup(JoinGroupRequest),
    Heartbeat(HeartbeatRequest),
    LeaveGroup(LeaveGroupRequest),
    SyncGroup(SyncGroupRequest),
    DescribeGroups(DescribeGroupsRequest),
    ListGroups(ListGroupsRequest),
    SaslHandshake(SaslHandshakeRequest),
    ApiVersions(ApiVersionsRequest),
    CreateTopics(CreateTopicsRequest),
    DeleteTopics(DeleteTopicsRequest),
    DeleteRecords(DeleteRecordsRequest),
    InitProducerId(InitProducerIdRequest),
    OffsetForLeaderEpoch(OffsetForLeaderEpochRequest),
    AddPartitionsToTxn(AddPartitionsToTxnRequest),
    AddOffsetsToTxn(AddOffsetsToTxnRequest),
    EndTxn(EndTxnRequest),
    WriteTxnMarkers(WriteTxnMarkersRequest),
    TxnOffsetCommit(TxnOffsetCommitRequest),
    DescribeConfigs(DescribeConfigsRequest),
    AlterConfigs(AlterConfigsRequest),
    SaslAuthenticate(SaslAuthenticateRequest),
    CreatePartitions(CreatePartitionsRequest),
    DeleteGroups(DeleteGroupsRequest),
    IncrementalAlterConfigs(IncrementalAlterConfigsRequest),
    OffsetDelete(OffsetDeleteRequest),
    DescribeCluster(DescribeClusterRequest),
    ElectLeaders(ElectLeadersRequest),
    AlterPartitionReassignments(AlterPartitionReassignmentsRequest),
    ListPartitionReassignments(ListPartitionReassignmentsRequest),
    DescribeClientQuotas(DescribeClientQuotasRequest),
    DescribeUserScramCredentials(DescribeUserScramCredentialsRequest),
    DescribeQuorum(DescribeQuorumRequest),
    UnregisterBroker(UnregisterBrokerRequest),
    AddRaftVoter(AddRaftVoterRequest),
    RemoveRaftVoter(RemoveRaftVoterRequest),
    UpdateFeatures(UpdateFeaturesRequest),
    DescribeProducers(DescribeProducersRequest),
    DescribeTransactions(DescribeTransactionsRequest),
    ListTransactions(ListTransactionsRequest),
    ListConfigResources(ListConfigResourcesRequest),
    DescribeTopicPartitions(DescribeTopicPartitionsRequest),
    DescribeAcls(DescribeAclsRequest),
    CreateAcls(CreateAclsRequest),
    DeleteAcls(DeleteAclsRequest),
    DescribeLogDirs(DescribeLogDirsRequest),
    ConsumerGroupHeartbeat(ConsumerGroupHeartbeatRequest),
    ShareGroupHeartbeat(ShareGroupHeartbeatRequest),
    ConsumerGroupDescribe(ConsumerGroupDescribeRequest),
    ShareGroupDescribe(ShareGroupDescribeRequest),
    ShareFetch(ShareFetchRequest),
    ShareAcknowledge(ShareAcknowledgeRequest),
    StreamsGroupHeartbeat(Box<StreamsGroupHeartbeatRequest>),
    StreamsGroupDescribe(StreamsGroupDescribeRequest),
    DescribeShareGroupOffsets(DescribeShareGroupOffsetsRequest),
    AlterShareGroupOffsets(AlterShareGroupOffsetsRequest),
    DeleteShareGroupOffsets(DeleteShareGroupOffsetsRequest),
    AlterClientQuotas(AlterClientQuotasRequest),
    AlterUserScramCredentials(AlterUserScramCredentialsRequest),
    CreateDelegationToken(CreateDelegationTokenRequest),
    RenewDelegationToken(RenewDelegationTokenRequest),
    ExpireDelegationToken(ExpireDelegationTokenRequest),
    DescribeDelegationToken(DescribeDelegationTokenRequest),
}

/// Validates a request body with the guard and decodes it.
pub fn decode(header: &RequestHeader, body: Bytes) -> Result<Request, WireError> {
    decode_within(header, body, guard::ELEMENTS_MAX)
}

/// Like `decode`, but returns `None` for a request with more than `elements_max` elements, to limit
/// decoding time.
#[inline]
pub fn decode_short(
    header: &RequestHeader,
    body: Bytes,
    elements_max: u32,
) -> Result<Option<Request>, WireError> {
    match decode_within(header, body, elements_max) {
        Err(WireError::Malformed(GuardError::TooManyElements)) => Ok(None),
        decoded => decoded.map(Some),
    }
}

fn decode_within(
    header: &RequestHeader,
    mut body: Bytes,
    elements_max: u32,
) -> Result<Request, WireError> {
    let key = header.api as i16;
    let api = versions::find(key).ok_or(WireError::UnknownApi { key })?;
    let checked = guard::check(api, header.version, &body, elements_max);
    let spare = checked.map_err(WireError::Malformed)?;
    let request = decode_unguarded(header.api, header.version, &mut body);
    // Any other number of bytes left over would mean that the guard and the decoder disagree.
    request
        .filter(|_| body.len() == spare)
        .ok_or(WireError::Undecodable)
}
