//! Fields shared by several APIs, and detection of duplicate resources in a request.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;

use crate::api::error::ApiError;
use thalweg_access::acl::{Acls, Permissions, ResourceType};
use thalweg_log::{Isolation, LeaderEpoch};
use thalweg_wire::{StrBytes, WireError, messages};

/// The frame of a response.
pub type Encoded = Result<Bytes, WireError>;

/// A response, or an entry of one, that has an error code and an error message.
pub trait WithError: Default {
    fn set_error(&mut self, error: ApiError);

    fn with_error(mut self, error: ApiError) -> Self {
        self.set_error(error);
        self
    }

    fn of_error(error: ApiError) -> Self {
        Self::default().with_error(error)
    }
}

macro_rules! impl_with_error {
    ($($response:ty,)*) => {
        $(impl WithError for $response {
            fn set_error(&mut self, error: ApiError) {
                self.error_code = error.code.code();
                self.error_message = error.message;
            }
        })*
    };
}

impl_with_error! {
    messages::AddRaftVoterResponse,
    messages::AlterPartitionReassignmentsResponse,
    messages::AlterShareGroupOffsetsResponse,
    messages::ConsumerGroupHeartbeatResponse,
    messages::DeleteShareGroupOffsetsResponse,
    messages::DescribeAclsResponse,
    messages::DescribeClientQuotasResponse,
    messages::DescribeQuorumResponse,
    messages::ListPartitionReassignmentsResponse,
    messages::RemoveRaftVoterResponse,
    messages::SaslAuthenticateResponse,
    messages::ShareGroupHeartbeatResponse,
    messages::UnregisterBrokerResponse,
    messages::UpdateFeaturesResponse,
    messages::alter_partition_reassignments_response::ReassignablePartitionResponse,
    messages::alter_user_scram_credentials_response::AlterUserScramCredentialsResult,
    messages::create_acls_response::AclCreationResult,
    messages::create_partitions_response::CreatePartitionsTopicResult,
    messages::create_topics_response::CreatableTopicResult,
    messages::delete_acls_response::DeleteAclsFilterResult,
    messages::delete_share_group_offsets_response::DeleteShareGroupOffsetsResponseTopic,
    messages::describe_producers_response::PartitionResponse,
    messages::elect_leaders_response::PartitionResult,
    messages::find_coordinator_response::Coordinator,
    thalweg_wire::shares::ShareAcknowledgeResponse,
    thalweg_wire::shares::ShareFetchResponse,
}

/// Returns a request's resources in order, with one entry per name and whether it was
/// repeated. A reply has one result per name, as in Kafka.
pub fn dedup_by_name<T>(resources: Vec<T>, name: impl Fn(&T) -> StrBytes) -> Vec<(T, bool)> {
    let mut times = BTreeMap::<StrBytes, u32>::new();
    for resource in &resources {
        *times.entry(name(resource)).or_default() += 1;
    }
    let unique = resources.into_iter().filter_map(|resource| {
        let is_repeated = times.remove(&name(&resource))? > 1;
        Some((resource, is_repeated))
    });
    unique.collect()
}

/// Parses a request's `isolation_level`.
pub fn isolation(level: i8) -> Isolation {
    match level {
        1 => Isolation::ReadCommitted,
        _ => Isolation::ReadUncommitted,
    }
}

/// Parses a request's `current_leader_epoch`: -1 is absent, lower values precede any epoch.
pub fn leader_epoch(epoch: i32) -> Option<LeaderEpoch> {
    (epoch != -1).then_some(LeaderEpoch(epoch))
}

/// Copies a string of a request, so that long-lived state does not keep the receive buffer alive.
pub fn owned(text: &StrBytes) -> Arc<str> {
    text.as_str().into()
}

/// Copies a string for a response.
pub fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

pub fn text_of(name: Cow<'static, str>) -> StrBytes {
    match name {
        Cow::Borrowed(name) => StrBytes::from_static_str(name),
        Cow::Owned(name) => StrBytes::from_string(name),
    }
}

/// Returns `authorized_operations` (KIP-430) with all operations of a resource type. `authorize`
/// replaces them in the responses to restricted clients.
pub fn all_operations(resource: ResourceType) -> i32 {
    Permissions::Everything.operations(&Acls::default(), resource, "")
}

/// Returns the `authorized_operations` of a group, or the value for an omitted field.
pub fn group_operations(is_requested: bool) -> i32 {
    if is_requested {
        all_operations(ResourceType::Group)
    } else {
        i32::MIN
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duplicate_name_gets_one_result_at_its_first_position() {
        let found = dedup_by_name(vec!["a", "b", "a", "c", "a"], |name| {
            StrBytes::from_static_str(name)
        });

        assert_eq!(found, [("a", true), ("b", false), ("c", false)]);
    }
}
