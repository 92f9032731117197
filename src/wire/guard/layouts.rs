//! The layouts of all decoded requests, in every version.
//!
//! Source: Kafka 4.1's message definitions, as decoded by kafka-protocol 0.18. From
//! `versions::Api::flexible_since` on, lengths are compact and every struct ends with tagged
//! fields. A test encodes every message in every version with that crate and checks it against
//! these layouts.

use super::shape::*;
use crate::ApiKey;

pub(super) fn of(key: ApiKey) -> Option<&'static Shape> {
    Some(match key {
        ApiKey::Produce => &PRODUCE,
        ApiKey::Fetch => &FETCH,
        ApiKey::ListOffsets => &LIST_OFFSETS,
        ApiKey::Metadata => &METADATA,
        ApiKey::OffsetCommit => &OFFSET_COMMIT,
        ApiKey::OffsetFetch => &OFFSET_FETCH,
        ApiKey::FindCoordinator => &FIND_COORDINATOR,
        ApiKey::JoinGroup => &JOIN_GROUP,
        ApiKey::Heartbeat => &HEARTBEAT,
        ApiKey::LeaveGroup => &LEAVE_GROUP,
        ApiKey::SyncGroup => &SYNC_GROUP,
        ApiKey::DescribeGroups => &DESCRIBE_GROUPS,
        ApiKey::ListGroups => &LIST_GROUPS,
        ApiKey::SaslHandshake => &SASL_HANDSHAKE,
        ApiKey::ApiVersions => &API_VERSIONS,
        ApiKey::CreateTopics => &CREATE_TOPICS,
        ApiKey::DeleteTopics => &DELETE_TOPICS,
        ApiKey::DeleteRecords => &DELETE_RECORDS,
        ApiKey::InitProducerId => &INIT_PRODUCER_ID,
        ApiKey::OffsetForLeaderEpoch => &OFFSET_FOR_LEADER_EPOCH,
        ApiKey::AddPartitionsToTxn => &ADD_PARTITIONS_TO_TXN,
        ApiKey::AddOffsetsToTxn => &ADD_OFFSETS_TO_TXN,
        ApiKey::EndTxn => &END_TXN,
        ApiKey::WriteTxnMarkers => &WRITE_TXN_MARKERS,
        ApiKey::TxnOffsetCommit => &TXN_OFFSET_COMMIT,
        ApiKey::DescribeConfigs => &DESCRIBE_CONFIGS,
        ApiKey::AlterConfigs => &ALTER_CONFIGS,
        ApiKey::SaslAuthenticate => &SASL_AUTHENTICATE,
        ApiKey::CreatePartitions => &CREATE_PARTITIONS,
        ApiKey::DeleteGroups => &DELETE_GROUPS,
        ApiKey::IncrementalAlterConfigs => &INCREMENTAL_ALTER_CONFIGS,
        ApiKey::OffsetDelete => &OFFSET_DELETE,
        ApiKey::DescribeCluster => &DESCRIBE_CLUSTER,
        ApiKey::ElectLeaders => &ELECT_LEADERS,
        ApiKey::AlterPartitionReassignments => &ALTER_PARTITION_REASSIGNMENTS,
        ApiKey::ListPartitionReassignments => &LIST_PARTITION_REASSIGNMENTS,
        ApiKey::DescribeClientQuotas => &DESCRIBE_CLIENT_QUOTAS,
        ApiKey::DescribeUserScramCredentials => &DESCRIBE_USER_SCRAM_CREDENTIALS,
        ApiKey::DescribeQuorum => &DESCRIBE_QUORUM,
        ApiKey::UpdateFeatures => &UPDATE_FEATURES,
        ApiKey::DescribeProducers => &DESCRIBE_PRODUCERS,
        ApiKey::DescribeTransactions => &DESCRIBE_TRANSACTIONS,
        ApiKey::ListTransactions => &LIST_TRANSACTIONS,
        ApiKey::ListConfigResources => &LIST_CONFIG_RESOURCES,
        ApiKey::DescribeTopicPartitions => &DESCRIBE_TOPIC_PARTITIONS,
        ApiKey::DescribeAcls => &DESCRIBE_ACLS,
        ApiKey::CreateAcls => &CREATE_ACLS,
        ApiKey::DeleteAcls => &DELETE_ACLS,
        ApiKey::DescribeLogDirs => &DESCRIBE_LOG_DIRS,
        ApiKey::ConsumerGroupHeartbeat => &CONSUMER_GROUP_HEARTBEAT,
        ApiKey::ConsumerGroupDescribe => &CONSUMER_GROUP_DESCRIBE,
        other => return of_newer_groups(other),
    })
}

/// Returns the layout of a share group or streams group request.
fn of_newer_groups(key: ApiKey) -> Option<&'static Shape> {
    Some(match key {
        ApiKey::ShareGroupHeartbeat => &SHARE_GROUP_HEARTBEAT,
        ApiKey::ShareGroupDescribe => &SHARE_GROUP_DESCRIBE,
        ApiKey::ShareFetch => &SHARE_FETCH,
        ApiKey::ShareAcknowledge => &SHARE_ACKNOWLEDGE,
        ApiKey::StreamsGroupHeartbeat => &STREAMS_GROUP_HEARTBEAT,
        ApiKey::StreamsGroupDescribe => &STREAMS_GROUP_DESCRIBE,
        ApiKey::DescribeShareGroupOffsets => &DESCRIBE_SHARE_GROUP_OFFSETS,
        ApiKey::AlterShareGroupOffsets => &ALTER_SHARE_GROUP_OFFSETS,
        ApiKey::DeleteShareGroupOffsets => &DELETE_SHARE_GROUP_OFFSETS,
        other => return of_security(other),
    })
}

/// Returns the layout of a request that changes quotas or credentials, or uses delegation tokens.
fn of_security(key: ApiKey) -> Option<&'static Shape> {
    Some(match key {
        ApiKey::AlterClientQuotas => &ALTER_CLIENT_QUOTAS,
        ApiKey::AlterUserScramCredentials => &ALTER_USER_SCRAM_CREDENTIALS,
        ApiKey::CreateDelegationToken => &CREATE_DELEGATION_TOKEN,
        ApiKey::RenewDelegationToken | ApiKey::ExpireDelegationToken => &ALTER_DELEGATION_TOKEN,
        ApiKey::DescribeDelegationToken => &DESCRIBE_DELEGATION_TOKEN,
        other => return of_membership(other),
    })
}

/// Returns the layout of a request that removes a node, or changes the voters.
fn of_membership(key: ApiKey) -> Option<&'static Shape> {
    Some(match key {
        ApiKey::UnregisterBroker => &UNREGISTER_BROKER,
        ApiKey::AddRaftVoter => &ADD_RAFT_VOTER,
        ApiKey::RemoveRaftVoter => &REMOVE_RAFT_VOTER,
        _ => return None,
    })
}

static UNREGISTER_BROKER: Shape = shape(&[I32]);
static ADD_RAFT_VOTER: Shape = shape(&[TEXT.or_null(), I32, I32, UUID, list(&VOTER_LISTENER)]);
static VOTER_LISTENER: Shape = shape(&[TEXT, TEXT, I16]);
static REMOVE_RAFT_VOTER: Shape = shape(&[TEXT.or_null(), I32, UUID]);

static ALTER_CLIENT_QUOTAS: Shape = shape(&[list(&QUOTA_ENTRY), BOOL]);
static QUOTA_ENTRY: Shape = shape(&[list(&QUOTA_ENTITY), list(&QUOTA_OPERATION)]);
static QUOTA_ENTITY: Shape = shape(&[TEXT, TEXT.or_null()]);
static QUOTA_OPERATION: Shape = shape(&[TEXT, I64, BOOL]);

static ALTER_USER_SCRAM_CREDENTIALS: Shape =
    shape(&[list(&SCRAM_DELETION), list(&SCRAM_UPSERTION)]);
static SCRAM_DELETION: Shape = shape(&[TEXT, I8]);
static SCRAM_UPSERTION: Shape = shape(&[TEXT, I8, I32, BYTES, BYTES]);

static CREATE_DELEGATION_TOKEN: Shape = shape(&[
    TEXT.or_null().since(3),
    TEXT.or_null().since(3),
    list(&TOKEN_PRINCIPAL),
    I64,
]);
static ALTER_DELEGATION_TOKEN: Shape = shape(&[BYTES, I64]);
static DESCRIBE_DELEGATION_TOKEN: Shape = shape(&[list(&TOKEN_PRINCIPAL).or_null()]);
static TOKEN_PRINCIPAL: Shape = shape(&[TEXT, TEXT]);

static PRODUCE: Shape = shape(&[TEXT.or_null(), I16, I32, list(&PRODUCE_TOPIC)]);
static PRODUCE_TOPIC: Shape = shape(&[TEXT.until(12), UUID.since(13), list(&PRODUCE_PARTITION)]);
static PRODUCE_PARTITION: Shape = shape(&[I32, BYTES.or_null()]);

static FETCH: Shape = tagged(
    &[
        I32.until(14),
        I32,
        I32,
        I32,
        I8,
        I32.since(7),
        I32.since(7),
        list(&FETCH_TOPIC),
        list(&FORGOTTEN_TOPIC).since(7),
        TEXT.since(11),
    ],
    &[TEXT.or_null(), inner(&REPLICA_STATE).since(15)],
);
static FETCH_TOPIC: Shape = shape(&[TEXT.until(12), UUID.since(13), list(&FETCH_PARTITION)]);
static FETCH_PARTITION: Shape = tagged(
    &[I32, I32.since(9), I64, I32.since(12), I64.since(5), I32],
    &[UUID.since(17), I64.since(18)],
);
static FORGOTTEN_TOPIC: Shape = shape(&[TEXT.until(12), UUID.since(13), LIST_I32]);
static REPLICA_STATE: Shape = shape(&[I32, I64]);

static LIST_OFFSETS: Shape = shape(&[I32, I8.since(2), list(&LIST_OFFSETS_TOPIC), I32.since(10)]);
static LIST_OFFSETS_TOPIC: Shape = shape(&[TEXT, list(&LIST_OFFSETS_PARTITION)]);
// Only version 0, which is no longer supported, had `max_num_offsets`.
static LIST_OFFSETS_PARTITION: Shape = shape(&[I32, I32.since(4), I64]);

static METADATA: Shape = shape(&[
    list(&METADATA_TOPIC).or_null(),
    BOOL.since(4),
    BOOL.since(8).until(10),
    BOOL.since(8),
]);
static METADATA_TOPIC: Shape = shape(&[UUID.since(10), TEXT.or_null()]);

static OFFSET_COMMIT: Shape = shape(&[
    TEXT,
    I32,
    TEXT,
    TEXT.or_null().since(7),
    I64.until(4),
    list(&OFFSET_COMMIT_TOPIC),
]);
static OFFSET_COMMIT_TOPIC: Shape = shape(&[TEXT, list(&OFFSET_COMMIT_PARTITION)]);
static OFFSET_COMMIT_PARTITION: Shape = shape(&[I32, I64, I32.since(6), TEXT.or_null()]);

static OFFSET_FETCH: Shape = shape(&[
    TEXT.until(7),
    list(&OFFSET_FETCH_TOPIC).or_null().until(7),
    list(&OFFSET_FETCH_GROUP).since(8),
    BOOL.since(7),
]);
static OFFSET_FETCH_TOPIC: Shape = shape(&[TEXT, LIST_I32]);
static OFFSET_FETCH_GROUP: Shape = shape(&[
    TEXT,
    TEXT.or_null().since(9),
    I32.since(9),
    list(&OFFSET_FETCH_TOPIC).or_null(),
]);

static FIND_COORDINATOR: Shape = shape(&[TEXT.until(3), I8.since(1), LIST_TEXT.since(4)]);

static JOIN_GROUP: Shape = shape(&[
    TEXT,
    I32,
    I32.since(1),
    TEXT,
    TEXT.or_null().since(5),
    TEXT,
    list(&JOIN_GROUP_PROTOCOL),
    TEXT.or_null().since(8),
]);
static JOIN_GROUP_PROTOCOL: Shape = shape(&[TEXT, BYTES]);

static HEARTBEAT: Shape = shape(&[TEXT, I32, TEXT, TEXT.or_null().since(3)]);

static LEAVE_GROUP: Shape = shape(&[TEXT, TEXT.until(2), list(&LEAVE_GROUP_MEMBER).since(3)]);
static LEAVE_GROUP_MEMBER: Shape = shape(&[TEXT, TEXT.or_null(), TEXT.or_null().since(5)]);

static SYNC_GROUP: Shape = shape(&[
    TEXT,
    I32,
    TEXT,
    TEXT.or_null().since(3),
    TEXT.or_null().since(5),
    TEXT.or_null().since(5),
    list(&SYNC_GROUP_ASSIGNMENT),
]);
static SYNC_GROUP_ASSIGNMENT: Shape = shape(&[TEXT, BYTES]);

static CONSUMER_GROUP_HEARTBEAT: Shape = shape(&[
    TEXT,
    TEXT,
    I32,
    TEXT.or_null(),
    TEXT.or_null(),
    I32,
    LIST_TEXT.or_null(),
    TEXT.or_null().since(1),
    TEXT.or_null(),
    list(&OWNED_PARTITIONS).or_null(),
]);
static OWNED_PARTITIONS: Shape = shape(&[UUID, LIST_I32]);
static SHARE_GROUP_HEARTBEAT: Shape =
    shape(&[TEXT, TEXT, I32, TEXT.or_null(), LIST_TEXT.or_null()]);
static CONSUMER_GROUP_DESCRIBE: Shape = shape(&[LIST_TEXT, BOOL]);
static SHARE_GROUP_DESCRIBE: Shape = shape(&[LIST_TEXT, BOOL]);

static SHARE_FETCH: Shape = shape(&[
    TEXT.or_null(),
    TEXT.or_null(),
    I32,
    I32,
    I32,
    I32,
    I32,
    I32,
    I8.since(2),
    BOOL.since(2),
    list(&SHARE_FETCH_TOPIC),
    list(&OWNED_PARTITIONS),
]);
static SHARE_FETCH_TOPIC: Shape = shape(&[UUID, list(&SHARE_FETCH_PARTITION)]);
static SHARE_FETCH_PARTITION: Shape = shape(&[I32, list(&ACKNOWLEDGED_BATCH)]);
static ACKNOWLEDGED_BATCH: Shape = shape(&[I64, I64, LIST_I8]);
static SHARE_ACKNOWLEDGE: Shape = shape(&[
    TEXT.or_null(),
    TEXT.or_null(),
    I32,
    BOOL.since(2),
    list(&SHARE_ACKNOWLEDGE_TOPIC),
]);
static SHARE_ACKNOWLEDGE_TOPIC: Shape = shape(&[UUID, list(&SHARE_ACKNOWLEDGE_PARTITION)]);
static SHARE_ACKNOWLEDGE_PARTITION: Shape = shape(&[I32, list(&ACKNOWLEDGED_BATCH)]);

static DESCRIBE_SHARE_GROUP_OFFSETS: Shape = shape(&[list(&SHARE_OFFSETS_GROUP)]);
static SHARE_OFFSETS_GROUP: Shape = shape(&[TEXT, list(&PARTITIONS_OF_TOPIC).or_null()]);
static ALTER_SHARE_GROUP_OFFSETS: Shape = shape(&[TEXT, list(&ALTERED_SHARE_TOPIC)]);
static ALTERED_SHARE_TOPIC: Shape = shape(&[TEXT, list(&ALTERED_SHARE_PARTITION)]);
static ALTERED_SHARE_PARTITION: Shape = shape(&[I32, I64]);
static DELETE_SHARE_GROUP_OFFSETS: Shape = shape(&[TEXT, list(&NAMED)]);

static STREAMS_GROUP_HEARTBEAT: Shape = shape(&[
    TEXT,
    TEXT,
    I32,
    I32,
    TEXT.or_null(),
    TEXT.or_null(),
    I32,
    inner(&TOPOLOGY).or_null(),
    list(&TASK_IDS).or_null(),
    list(&TASK_IDS).or_null(),
    list(&TASK_IDS).or_null(),
    TEXT.or_null(),
    inner(&ENDPOINT).or_null(),
    list(&KEY_VALUE).or_null(),
    list(&TASK_OFFSET).or_null(),
    list(&TASK_OFFSET).or_null(),
    BOOL,
]);
static TOPOLOGY: Shape = shape(&[I32, list(&SUBTOPOLOGY)]);
static SUBTOPOLOGY: Shape = shape(&[
    TEXT,
    LIST_TEXT,
    LIST_TEXT,
    list(&TOPIC_INFO),
    LIST_TEXT,
    list(&TOPIC_INFO),
    list(&COPARTITION_GROUP),
]);
static TOPIC_INFO: Shape = shape(&[TEXT, I32, I16, list(&KEY_VALUE)]);
static COPARTITION_GROUP: Shape = shape(&[LIST_I16, LIST_I16, LIST_I16]);
static TASK_IDS: Shape = shape(&[TEXT, LIST_I32]);
static ENDPOINT: Shape = shape(&[TEXT, I16]);
static KEY_VALUE: Shape = shape(&[TEXT, TEXT]);
static TASK_OFFSET: Shape = shape(&[TEXT, I32, I64]);
static STREAMS_GROUP_DESCRIBE: Shape = shape(&[LIST_TEXT, BOOL, BOOL.since(1)]);

static ADD_PARTITIONS_TO_TXN: Shape = shape(&[
    list(&TXN_ADDITION).since(4),
    TEXT.until(3),
    I64.until(3),
    I16.until(3),
    list(&TXN_TOPIC).until(3),
]);
static TXN_ADDITION: Shape = shape(&[TEXT, I64, I16, BOOL, list(&TXN_TOPIC)]);
static TXN_TOPIC: Shape = shape(&[TEXT, LIST_I32]);
static ADD_OFFSETS_TO_TXN: Shape = shape(&[TEXT, I64, I16, TEXT]);
static END_TXN: Shape = shape(&[TEXT, I64, I16, BOOL]);
static WRITE_TXN_MARKERS: Shape = shape(&[list(&TXN_MARKER)]);
static TXN_MARKER: Shape = shape(&[I64, I16, BOOL, list(&TXN_TOPIC), I32]);
static TXN_OFFSET_COMMIT: Shape = shape(&[
    TEXT,
    TEXT,
    I64,
    I16,
    I32.since(3),
    TEXT.since(3),
    TEXT.or_null().since(3),
    list(&TXN_OFFSET_COMMIT_TOPIC),
]);
static TXN_OFFSET_COMMIT_TOPIC: Shape = shape(&[TEXT, list(&TXN_OFFSET_COMMIT_PARTITION)]);
static TXN_OFFSET_COMMIT_PARTITION: Shape = shape(&[I32, I64, I32.since(2), TEXT.or_null()]);

static DESCRIBE_GROUPS: Shape = shape(&[LIST_TEXT, BOOL.since(3)]);
static LIST_GROUPS: Shape = shape(&[LIST_TEXT.since(4), LIST_TEXT.since(5)]);
static DELETE_GROUPS: Shape = shape(&[LIST_TEXT]);

static OFFSET_DELETE: Shape = shape(&[TEXT, list(&OFFSET_DELETE_TOPIC)]);
static OFFSET_DELETE_TOPIC: Shape = shape(&[TEXT, list(&OFFSET_DELETE_PARTITION)]);
static OFFSET_DELETE_PARTITION: Shape = shape(&[I32]);

static SASL_HANDSHAKE: Shape = shape(&[TEXT]);
static SASL_AUTHENTICATE: Shape = shape(&[BYTES]);

static API_VERSIONS: Shape = shape(&[TEXT.since(3), TEXT.since(3)]);

static CREATE_TOPICS: Shape = shape(&[list(&CREATE_TOPIC), I32, BOOL]);
static CREATE_TOPIC: Shape = shape(&[
    TEXT,
    I32,
    I16,
    list(&REPLICA_ASSIGNMENT),
    list(&CONFIG_VALUE),
]);
static REPLICA_ASSIGNMENT: Shape = shape(&[I32, LIST_I32]);
static CONFIG_VALUE: Shape = shape(&[TEXT, TEXT.or_null()]);

static DELETE_TOPICS: Shape = shape(&[list(&DELETE_TOPIC).since(6), LIST_TEXT.until(5), I32]);
static DELETE_TOPIC: Shape = shape(&[TEXT.or_null(), UUID]);

static DELETE_RECORDS: Shape = shape(&[list(&DELETE_RECORDS_TOPIC), I32]);
static DELETE_RECORDS_TOPIC: Shape = shape(&[TEXT, list(&DELETE_RECORDS_PARTITION)]);
static DELETE_RECORDS_PARTITION: Shape = shape(&[I32, I64]);

static CREATE_PARTITIONS: Shape = shape(&[list(&CREATE_PARTITIONS_TOPIC), I32, BOOL]);
static CREATE_PARTITIONS_TOPIC: Shape =
    shape(&[TEXT, I32, list(&CREATE_PARTITIONS_ASSIGNMENT).or_null()]);
static CREATE_PARTITIONS_ASSIGNMENT: Shape = shape(&[LIST_I32]);

static INIT_PRODUCER_ID: Shape = shape(&[TEXT.or_null(), I32, I64.since(3), I16.since(3)]);

static OFFSET_FOR_LEADER_EPOCH: Shape = shape(&[I32.since(3), list(&EPOCH_TOPIC)]);
static EPOCH_TOPIC: Shape = shape(&[TEXT, list(&EPOCH_PARTITION)]);
static EPOCH_PARTITION: Shape = shape(&[I32, I32, I32]);

static DESCRIBE_CONFIGS: Shape = shape(&[list(&DESCRIBE_RESOURCE), BOOL, BOOL.since(3)]);
static DESCRIBE_RESOURCE: Shape = shape(&[I8, TEXT, LIST_TEXT.or_null()]);

static ALTER_CONFIGS: Shape = shape(&[list(&ALTER_RESOURCE), BOOL]);
static ALTER_RESOURCE: Shape = shape(&[I8, TEXT, list(&CONFIG_VALUE)]);

static INCREMENTAL_ALTER_CONFIGS: Shape = shape(&[list(&INCREMENTAL_RESOURCE), BOOL]);
static INCREMENTAL_RESOURCE: Shape = shape(&[I8, TEXT, list(&CONFIG_OPERATION)]);
static CONFIG_OPERATION: Shape = shape(&[TEXT, I8, TEXT.or_null()]);

static DESCRIBE_CLUSTER: Shape = shape(&[BOOL, I8.since(1), BOOL.since(2)]);

static DESCRIBE_TOPIC_PARTITIONS: Shape =
    shape(&[list(&NAMED), I32, inner(&PARTITION_CURSOR).or_null()]);
static NAMED: Shape = shape(&[TEXT]);
static PARTITION_CURSOR: Shape = shape(&[TEXT, I32]);

/// A topic name with a list of partition indexes.
static PARTITIONS_OF_TOPIC: Shape = shape(&[TEXT, LIST_I32]);

static DESCRIBE_PRODUCERS: Shape = shape(&[list(&PARTITIONS_OF_TOPIC)]);
static DESCRIBE_TRANSACTIONS: Shape = shape(&[LIST_TEXT]);
static LIST_TRANSACTIONS: Shape =
    shape(&[LIST_TEXT, LIST_I64, I64.since(1), TEXT.or_null().since(2)]);

static DESCRIBE_LOG_DIRS: Shape = shape(&[list(&PARTITIONS_OF_TOPIC).or_null()]);

static DESCRIBE_QUORUM: Shape = shape(&[list(&QUORUM_TOPIC)]);
static QUORUM_TOPIC: Shape = shape(&[TEXT, list(&QUORUM_PARTITION)]);
static QUORUM_PARTITION: Shape = shape(&[I32]);

static ELECT_LEADERS: Shape = shape(&[I8.since(1), list(&PARTITIONS_OF_TOPIC).or_null(), I32]);

static ALTER_PARTITION_REASSIGNMENTS: Shape = shape(&[I32, BOOL.since(1), list(&REASSIGNED_TOPIC)]);
static REASSIGNED_TOPIC: Shape = shape(&[TEXT, list(&REASSIGNED_PARTITION)]);
static REASSIGNED_PARTITION: Shape = shape(&[I32, LIST_I32.or_null()]);
static LIST_PARTITION_REASSIGNMENTS: Shape = shape(&[I32, list(&PARTITIONS_OF_TOPIC).or_null()]);

static UPDATE_FEATURES: Shape = shape(&[I32, list(&FEATURE_UPDATE), BOOL.since(1)]);
static FEATURE_UPDATE: Shape = shape(&[TEXT, I16, BOOL.until(0), I8.since(1)]);

static DESCRIBE_ACLS: Shape = shape(ACL_FILTER);
static CREATE_ACLS: Shape = shape(&[list(&ACL_CREATION)]);
static ACL_CREATION: Shape = shape(&[I8, TEXT, I8, TEXT, TEXT, I8, I8]);
static DELETE_ACLS: Shape = shape(&[list(&ACL_DELETION)]);
static ACL_DELETION: Shape = shape(ACL_FILTER);
const ACL_FILTER: &[Field] = &[
    I8,
    TEXT.or_null(),
    I8,
    TEXT.or_null(),
    TEXT.or_null(),
    I8,
    I8,
];

static DESCRIBE_CLIENT_QUOTAS: Shape = shape(&[list(&QUOTA_COMPONENT), BOOL]);
static QUOTA_COMPONENT: Shape = shape(&[TEXT, I8, TEXT.or_null()]);
static DESCRIBE_USER_SCRAM_CREDENTIALS: Shape = shape(&[list(&NAMED).or_null()]);

static LIST_CONFIG_RESOURCES: Shape = shape(&[LIST_I8.since(1)]);
