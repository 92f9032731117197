//! The limit that a node's memory sets on configs.

use crate::api::error::ApiError;
use crate::view::BrokerView;
use thalweg_base::ByteCount;
use thalweg_cluster::{ChangeKind, Metadata};
use thalweg_wire::ErrorCode;

/// The memory that is free for the configs of one request. The node that receives the request
/// applies its own limit.
#[derive(Debug)]
pub(in crate::api) struct ConfigMemory {
    limit: ByteCount,
    free: u64,
    pub taken: u64,
}

impl ConfigMemory {
    pub fn of(view: &BrokerView<'_>) -> Self {
        let limit = view.config.defaults.memory.configs;
        let used = view.metadata.loaded().map_or(0, Metadata::config_bytes);
        let free = limit.0.saturating_sub(used + view.proposed.config_bytes);
        Self {
            limit,
            free,
            taken: 0,
        }
    }

    /// Takes the memory for the configs that `change` would add to `metadata`.
    pub fn take(&mut self, metadata: &Metadata, change: &ChangeKind) -> Result<(), ApiError> {
        let needed = metadata.added_config_bytes(change);
        self.free = self.free.checked_sub(needed).ok_or_else(|| {
            let message = format!(
                "long configs and those of groups may take {} of this node's memory, of which {} \
                 are free and {} are needed: delete some, or raise the memory limit",
                self.limit,
                ByteCount(self.free),
                ByteCount(needed)
            );
            ApiError::new(ErrorCode::InvalidRequest, message)
        })?;
        self.taken += needed;
        Ok(())
    }
}
