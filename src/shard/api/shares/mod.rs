//! Share group APIs (KIP-932). `request`, `acks`, `fetch` and `responses` handle ShareFetch and
//! ShareAcknowledge. `groups`, `offsets` and `listing` handle membership and administration,
//! `dead_letters` writes the dead-letter topic, and `routing` routes to remote coordinators.

pub mod dead_letters;
pub mod fetch;
pub mod groups;
pub mod request;

mod acks;
mod group_ids;
mod listing;
mod memory;
mod offsets;
mod responses;
mod routing;

use std::collections::BTreeMap;

use crate::api::error::ApiError;
use crate::message::AcquireError;
use thalweg_cluster::Uuid;
use thalweg_shares::ShareError;
use thalweg_wire::ErrorCode;

impl From<ShareError> for ApiError {
    fn from(error: ShareError) -> Self {
        use ErrorCode as Code;
        let (code, message) = match error {
            ShareError::NotCoordinator => (
                Code::NotCoordinator,
                "another node coordinates the share group",
            ),
            ShareError::Loading => (
                Code::CoordinatorLoadInProgress,
                "the share group is being loaded; try again",
            ),
            ShareError::NotAvailable => (
                Code::CoordinatorNotAvailable,
                "the share group has no coordinator now; try again",
            ),
            ShareError::InvalidGroupId => (Code::InvalidGroupId, "the group id must not be empty"),
            ShareError::UnknownMember => (
                Code::UnknownMemberId,
                "the share group has no such member; it has to join again",
            ),
            ShareError::FencedMember => (
                Code::FencedMemberEpoch,
                "the member has another epoch; it has to join again",
            ),
            ShareError::GroupIsFull => (
                Code::GroupMaxSizeReached,
                "the share group can have no more members (group.share.max.size)",
            ),
            ShareError::GroupNotFound => (Code::GroupIdNotFound, "there is no such share group"),
            ShareError::NotEmpty => (Code::NonEmptyGroup, "the share group has members"),
            ShareError::Fenced => (
                Code::FencedStateEpoch,
                "another leader has taken over the share partition",
            ),
        };
        Self::new(code, message)
    }
}

impl From<AcquireError> for ApiError {
    fn from(error: AcquireError) -> Self {
        match error {
            AcquireError::NotHeld => Self::new(
                ErrorCode::InvalidRecordState,
                "the member holds no acquisition lock on these records",
            ),
            AcquireError::Coordinator(error) => error.into(),
            AcquireError::Log(error) => error.into(),
        }
    }
}

/// Groups items by topic id, in order of first appearance.
fn by_topic<T>(parts: impl IntoIterator<Item = (Uuid, T)>) -> Vec<(Uuid, Vec<T>)> {
    let mut indexes = BTreeMap::new();
    let mut topics: Vec<(Uuid, Vec<T>)> = Vec::new();
    for (id, part) in parts {
        let index = *indexes.entry(id).or_insert(topics.len());
        match topics.get_mut(index) {
            Some((_, parts)) => parts.push(part),
            None => topics.push((id, vec![part])),
        }
    }
    topics
}
