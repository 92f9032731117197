//! The API versions and the ports that the stub advertises.

use super::stub::Fault;
use thalweg_wire::messages::api_versions_response::ApiVersion;
use thalweg_wire::{ApiKey, ApiSet};

impl Fault {
    pub fn advertised_port(self, port: u16) -> i32 {
        if self == Self::WrongPort {
            0
        } else {
            port.into()
        }
    }

    /// Returns the API versions to advertise.
    pub fn offered(self) -> Vec<ApiVersion> {
        let mut all = ApiSet::ENGINE.advertised();
        if self == Self::OnlyClassicGroups {
            all.retain(|it| it.api_key < ApiKey::ConsumerGroupHeartbeat as i16);
        }
        let Self::Older { produce, fetch } = self else {
            return all;
        };
        // In the order of their keys: Produce is 0, Fetch 1.
        for (at, newest) in [produce, fetch].into_iter().enumerate() {
            all[at].max_version = newest;
        }
        all
    }

    /// Returns the versions for a client. One that negotiates gets none that uses topic ids.
    pub fn offered_to(self, software: &str) -> Vec<ApiVersion> {
        if software == "thalweg-loadgen" {
            return self.offered();
        }
        let version = |key| {
            let newest = if key == ApiKey::InitProducerId as i16 {
                4
            } else {
                7
            };
            ApiVersion::default()
                .with_api_key(key)
                .with_max_version(newest)
        };
        (0..=ApiKey::InitProducerId as i16).map(version).collect()
    }
}
