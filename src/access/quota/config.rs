//! The configured quotas, and Kafka's order of precedence among them.

use std::collections::BTreeMap;
use std::fmt;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::meter::BucketId;
use thalweg_base::Quoted;

/// What a quota limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum QuotaKind {
    /// Bytes of Produce requests per second.
    ProducerByteRate,
    /// Bytes of Fetch and ShareFetch responses per second.
    ConsumerByteRate,
    /// Request processing time, in percent of one thread.
    RequestPercentage,
    /// Partitions created or deleted per second.
    ControllerMutationRate,
}

impl QuotaKind {
    pub const ALL: [Self; 4] = [
        Self::ProducerByteRate,
        Self::ConsumerByteRate,
        Self::RequestPercentage,
        Self::ControllerMutationRate,
    ];

    /// Returns Kafka's config key.
    pub fn key(self) -> &'static str {
        match self {
            Self::ProducerByteRate => "producer_byte_rate",
            Self::ConsumerByteRate => "consumer_byte_rate",
            Self::RequestPercentage => "request_percentage",
            Self::ControllerMutationRate => "controller_mutation_rate",
        }
    }

    pub fn of_key(key: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.key() == key)
    }

    /// Validates a value as Kafka does.
    ///
    /// # Errors
    /// The message for the client.
    pub fn validate(self, value: f64) -> Result<QuotaValue, String> {
        let is_byte_rate = matches!(self, Self::ProducerByteRate | Self::ConsumerByteRate);
        if !value.is_finite() || value <= 0.0 {
            return Err(format!("{} must be greater than 0", self.key()));
        }
        if is_byte_rate && (value.fract() != 0.0 || value > i64::MAX as f64) {
            return Err(format!("{} must be a whole number", self.key()));
        }
        Ok(QuotaValue(value.to_bits()))
    }
}

/// A positive, finite quota. It is stored as its bits, which compare and serialize exactly.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuotaValue(u64);

impl QuotaValue {
    pub fn get(self) -> f64 {
        f64::from_bits(self.0)
    }
}

pub type QuotaValues = BTreeMap<QuotaKind, QuotaValue>;

/// The user or client id that a quota is for.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum EntityName {
    /// Each one that has no quota under its name.
    Default,
    Named(Arc<str>),
}

/// The clients that a quota applies to. At least one part is set.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct QuotaEntity {
    pub user: Option<EntityName>,
    pub client_id: Option<EntityName>,
}

impl fmt::Display for QuotaEntity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let parts = [("user", &self.user), ("client id", &self.client_id)];
        let parts = parts
            .iter()
            .filter_map(|(kind, name)| match name.as_ref()? {
                EntityName::Default => Some(format!("the default {kind}")),
                EntityName::Named(name) => Some(format!("{kind} {}", Quoted(name))),
            });
        f.write_str(&parts.collect::<Vec<_>>().join(" with "))
    }
}

/// The quota that applies to one client.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Limit {
    pub kind: QuotaKind,
    /// The bucket that the client shares with others under the same quota.
    pub bucket: BucketId,
    /// The allowed bytes, nanoseconds or partitions per second.
    pub per_second: f64,
}

/// All quotas. No entity is without a value.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Quotas(BTreeMap<QuotaEntity, QuotaValues>);

impl Quotas {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn iter(&self) -> impl ExactSizeIterator<Item = (&QuotaEntity, &QuotaValues)> {
        self.0.iter()
    }

    pub fn get(&self, entity: &QuotaEntity) -> Option<&QuotaValues> {
        self.0.get(entity)
    }

    /// Replaces all quotas of an entity.
    pub fn set(&mut self, entity: QuotaEntity, values: QuotaValues) {
        if values.is_empty() {
            self.0.remove(&entity);
        } else {
            self.0.insert(entity, values);
        }
    }

    /// Returns the client's limit of each kind that has one. The most specific entity wins, and the
    /// user counts before the client id.
    pub fn resolve(&self, user: &str, client_id: &str) -> Vec<Limit> {
        let choices = |name: &str| {
            let named = EntityName::Named(name.into());
            [Some(named), Some(EntityName::Default), None]
        };
        let mut limits: Vec<Limit> = Vec::new();
        let (users, client_ids) = (choices(user), choices(client_id));
        let pairs = (users.iter()).flat_map(|user| client_ids.iter().map(move |id| (user, id)));
        for (of_user, of_client_id) in pairs {
            let entity = QuotaEntity {
                user: of_user.clone(),
                client_id: of_client_id.clone(),
            };
            for (&kind, value) in self.get(&entity).into_iter().flatten() {
                if limits.iter().any(|limit| limit.kind == kind) {
                    continue;
                }
                let mut hasher = DefaultHasher::new();
                let user = of_user.as_ref().map(|_| user);
                (kind, user, of_client_id.as_ref().map(|_| client_id)).hash(&mut hasher);
                // A token bucket keeps its debt as a time, which must not outlast its quota.
                value.0.hash(&mut hasher);
                // One percent of a thread is 10 ms per second.
                let is_time = kind == QuotaKind::RequestPercentage;
                limits.push(Limit {
                    kind,
                    bucket: BucketId(hasher.finish()),
                    per_second: value.get() * if is_time { 1e7 } else { 1.0 },
                });
            }
        }
        limits
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KIND: QuotaKind = QuotaKind::ProducerByteRate;

    /// Builds an entity. `?` is the default, and an empty name is absent.
    fn entity(user: &str, client_id: &str) -> QuotaEntity {
        let name = |name: &str| match name {
            "" => None,
            "?" => Some(EntityName::Default),
            name => Some(EntityName::Named(name.into())),
        };
        QuotaEntity {
            user: name(user),
            client_id: name(client_id),
        }
    }

    fn values(rate: usize) -> QuotaValues {
        [(KIND, KIND.validate(rate as f64).unwrap())].into()
    }

    #[test]
    fn quotas_apply_in_kafkas_order_of_precedence() {
        let users = ["u", "u", "u", "?", "?", "?", "", ""];
        let order = users
            .into_iter()
            .zip(["c", "?", "", "c", "?", "", "c", "?"]);
        let mut quotas = Quotas::default();
        for (rank, (user, client_id)) in order.clone().enumerate() {
            quotas.set(entity(user, client_id), values(rank + 1));
        }

        for (rank, (user, client_id)) in order.enumerate() {
            assert_eq!(quotas.resolve("u", "c")[0].per_second, (rank + 1) as f64);
            quotas.set(entity(user, client_id), QuotaValues::new());
        }

        assert!(quotas.is_empty() && quotas.resolve("u", "c").is_empty());
    }

    #[test]
    fn a_bucket_is_shared_by_the_clients_that_its_entity_does_not_distinguish() {
        let shares = |of: QuotaEntity, user, client_id| {
            let mut quotas = Quotas::default();
            quotas.set(of, values(1));
            quotas.resolve("u", "c")[0].bucket == quotas.resolve(user, client_id)[0].bucket
        };

        assert!(shares(entity("?", ""), "u", "d") && !shares(entity("?", ""), "v", "c"));
        assert!(shares(entity("", "?"), "v", "c") && !shares(entity("", "?"), "u", "d"));
        assert!(!shares(entity("?", "?"), "u", "d"));
    }

    #[test]
    fn a_changed_mutation_quota_has_another_bucket() {
        let bucket = |rate| {
            let (kind, mut quotas) = (QuotaKind::ControllerMutationRate, Quotas::default());
            let values = [(kind, kind.validate(rate).unwrap())];
            quotas.set(entity("u", ""), values.into());
            quotas.resolve("u", "c")[0].bucket
        };

        assert_ne!(bucket(0.001), bucket(100.0));
    }

    #[test]
    fn invalid_values_are_rejected() {
        for value in [0.0, -1.0, 1.5, f64::NAN, f64::INFINITY] {
            assert!(KIND.validate(value).is_err(), "{value}");
        }
        assert!(QuotaKind::RequestPercentage.validate(1.5).is_ok());
    }
}
