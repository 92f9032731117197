//! Group coordinator errors.

/// A group coordinator error. `shard` maps each variant to its Kafka error code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GroupError {
    /// The group id is required but empty (INVALID_GROUP_ID).
    InvalidGroupId,
    /// UNKNOWN_MEMBER_ID
    UnknownMember,
    /// ILLEGAL_GENERATION
    IllegalGeneration,
    /// REBALANCE_IN_PROGRESS: the member must join again.
    RebalanceInProgress,
    /// A newer member has this `group.instance.id` (FENCED_INSTANCE_ID).
    FencedInstance,
    /// The member's protocols do not match the group's (INCONSISTENT_GROUP_PROTOCOL).
    InconsistentProtocol,
    /// The session timeout is outside the configured range (INVALID_SESSION_TIMEOUT).
    InvalidSessionTimeout,
    /// The member must rejoin with the id in the response (MEMBER_ID_REQUIRED, KIP-394).
    MemberIdRequired,
    /// `group.max.size` or the coordinator's memory limit is reached (GROUP_MAX_SIZE_REACHED).
    GroupFull,
    /// GROUP_ID_NOT_FOUND
    GroupNotFound,
    /// NON_EMPTY_GROUP
    NonEmptyGroup,
    /// GROUP_SUBSCRIBED_TO_TOPIC
    SubscribedToTopic,
    /// The metadata exceeds `offset.metadata.max.bytes` (OFFSET_METADATA_TOO_LARGE).
    MetadataTooLarge,
    /// The commit exceeds the batch size or the memory limit (INVALID_COMMIT_OFFSET_SIZE).
    CommitTooLarge,
    /// The group metadata exceeds the topic's size limit (UNKNOWN_SERVER_ERROR, as in Kafka).
    RecordTooLarge,
    /// The commit's transaction has ended or was never started (INVALID_TXN_STATE).
    InvalidTxnState,
    /// The transactional producer was fenced (INVALID_PRODUCER_EPOCH).
    InvalidProducerEpoch,
    /// The producer id does not match the transactional id (INVALID_PRODUCER_ID_MAPPING).
    InvalidProducerIdMapping,
    /// The request is inconsistent or incomplete (INVALID_REQUEST).
    InvalidRequest(&'static str),
    /// The topology is invalid regardless of which topics exist (STREAMS_INVALID_TOPOLOGY).
    InvalidTopology(&'static str),
    /// The member epoch is wrong: the member must drop its assignment and rejoin
    /// (FENCED_MEMBER_EPOCH).
    FencedMemberEpoch,
    /// An offset commit or fetch has an old member epoch and should be retried with the new one
    /// (STALE_MEMBER_EPOCH).
    StaleMemberEpoch,
    /// Another member has this `group.instance.id` and has not left (UNRELEASED_INSTANCE_ID).
    UnreleasedInstance,
    /// UNSUPPORTED_ASSIGNOR
    UnsupportedAssignor,
    /// INVALID_REGULAR_EXPRESSION
    InvalidPattern,
    /// The request version is too old for consumer and streams groups (UNSUPPORTED_VERSION).
    TooOldForConsumers,
    /// The group exists but has a different type (GROUP_ID_NOT_FOUND, as in Kafka).
    OtherKind,
    /// The group's partition is being loaded (COORDINATOR_LOAD_IN_PROGRESS).
    Loading,
    /// This node does not lead the group's partition (NOT_COORDINATOR).
    NotCoordinator,
    /// The group is being deleted, or its partition is not writable (COORDINATOR_NOT_AVAILABLE).
    NotAvailable,
}

impl GroupError {
    /// Returns the error message for responses and logs.
    pub fn message(self) -> &'static str {
        match self {
            Self::InvalidGroupId => "a group must have a name",
            Self::UnknownMember => "the group has no such member; it may have been removed",
            Self::IllegalGeneration => "the group has rebalanced since",
            Self::RebalanceInProgress => "the group is rebalancing; join again",
            Self::FencedInstance => "a later member has this group.instance.id",
            Self::InconsistentProtocol => "no protocol is common to all members of the group",
            Self::InvalidSessionTimeout => {
                "the session timeout is outside group.min.session.timeout.ms and \
                 group.max.session.timeout.ms"
            }
            Self::MemberIdRequired => "rejoin with the member id in this response",
            Self::GroupFull => {
                "the group has group.max.size members, or the coordinator's memory is full"
            }
            Self::GroupNotFound => "there is no such group",
            Self::NonEmptyGroup => "the group has members",
            Self::SubscribedToTopic => "members of the group are subscribed to the topic",
            Self::MetadataTooLarge => "longer than offset.metadata.max.bytes",
            Self::CommitTooLarge => "more offsets than one batch or the coordinator can take",
            Self::RecordTooLarge => "the group's record is larger than __consumer_offsets takes",
            Self::InvalidTxnState => "the transaction has ended, or does not include the group",
            Self::InvalidProducerEpoch => "a later producer has the transactional id",
            Self::InvalidProducerIdMapping => {
                "the transactional id has another producer id, or none"
            }
            Self::InvalidRequest(reason) | Self::InvalidTopology(reason) => reason,
            Self::FencedMemberEpoch => {
                "the member's epoch is not the coordinator's; it must abandon its partitions and \
                 join again"
            }
            Self::StaleMemberEpoch => "the member's epoch has changed since",
            Self::UnreleasedInstance => {
                "another member has this group.instance.id and has not left"
            }
            Self::UnsupportedAssignor => {
                "no such assignor, or not in group.consumer.assignors; there are uniform and range"
            }
            Self::InvalidPattern => "the regular expression is invalid, or too large",
            Self::TooOldForConsumers => {
                "members of such a group commit with version 9 of OffsetCommit or a later one"
            }
            Self::OtherKind => "the group has a different type and cannot be converted now",
            Self::Loading => "the coordinator is still loading the group's partition; retry",
            Self::NotCoordinator => {
                "the group's partition of __consumer_offsets is not here; FindCoordinator \
                 locates it, and creates the topic if needed"
            }
            Self::NotAvailable => {
                "the group is being deleted, or the disk of its partition has failed"
            }
        }
    }
}
