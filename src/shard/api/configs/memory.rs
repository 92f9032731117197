//! The limit that a node's memory sets on configs.

use crate::api::error::{ApiError, invalid_request};
use crate::metadata::proposed_growth::FreeMemory;
use crate::reservation::Reservation;
use crate::view::BrokerView;
use thalweg_cluster::{ChangeKind, Metadata};

/// The memory that is free for the configs of one request. The node that receives the request
/// applies its own limit.
#[derive(Debug)]
pub(in crate::api) struct ConfigMemory {
    free: FreeMemory,
    pub taken: Reservation,
}

impl ConfigMemory {
    pub fn of(view: &BrokerView<'_>) -> Self {
        let limit = view.config.defaults.memory.configs;
        let used = view.metadata.loaded().map_or(0, Metadata::config_bytes);
        Self {
            free: FreeMemory::new(limit, used + view.proposed.configs.bytes()),
            taken: view.proposed.configs.reserve(0),
        }
    }

    /// Takes the memory for the configs that `change` would add to `metadata`.
    pub fn take(&mut self, metadata: &Metadata, change: &ChangeKind) -> Result<(), ApiError> {
        let needed = metadata.added_config_bytes(change);
        let subject = "long configs and those of groups";
        let taken = self.free.take(needed, subject, "delete some");
        taken.map_err(invalid_request)?;
        self.taken.grow(needed as usize);
        Ok(())
    }
}
