//! The part of a topic's configuration that concerns tiered storage (KIP-405).

use std::fmt;

use super::config::TopicConfig;

/// The topic config that turns tiered storage on.
pub const REMOTE_STORAGE_ENABLE: &str = "remote.storage.enable";
/// The override in which the metadata stores a topic's `TierId`. Clients can neither set nor see
/// it, and releases without tiered storage refuse metadata that has it.
pub const TIER_ID: &str = "remote.storage.id";

/// The value of `local.retention.ms` and `local.retention.bytes` that means the total retention.
const AS_RETENTION: i64 = -2;
/// The local retention of a topic without either limit, which would otherwise upload nothing.
const DEFAULT_LOCAL_MS: i64 = 3_600_000;

/// A random name in an object store. A topic gets a new one whenever tiering is enabled.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, serde::Serialize, serde::Deserialize,
)]
#[serde(try_from = "String", into = "String")]
pub struct TierId([u8; 16]);

/// A topic's configs of tiered storage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TierConfig {
    /// The prefix of the topic's objects, or `None` unless it is tiered.
    pub id: Option<TierId>,
    /// `local.retention.ms`, with Kafka's special values.
    pub(super) local_ms: i64,
    /// `local.retention.bytes`, with Kafka's special values.
    pub(super) local_bytes: i64,
    /// `remote.log.copy.disable`.
    pub is_copy_disabled: bool,
}

impl TierId {
    pub fn from_bytes(bytes: [u8; 16]) -> Self {
        Self(bytes)
    }

    /// Parses the 32 hexadecimal digits that `Display` writes.
    pub fn parse(text: &str) -> Option<Self> {
        let id = Self(u128::from_str_radix(text, 16).ok()?.to_be_bytes());
        (id.to_string() == text).then_some(id)
    }
}

impl fmt::Display for TierId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", u128::from_be_bytes(self.0))
    }
}

impl From<TierId> for String {
    fn from(id: TierId) -> Self {
        id.to_string()
    }
}

impl TryFrom<String> for TierId {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        Self::parse(&text).ok_or("a tier id is malformed")
    }
}

impl Default for TierConfig {
    fn default() -> Self {
        Self {
            id: None,
            local_ms: AS_RETENTION,
            local_bytes: AS_RETENTION,
            is_copy_disabled: false,
        }
    }
}

impl TopicConfig {
    /// Returns the age at which records move to the object store, or `None` if they expire first.
    pub fn local_retention_ms(&self) -> Option<i64> {
        let local = match (self.tier.local_ms, self.tier.local_bytes) {
            (AS_RETENTION, AS_RETENTION) => DEFAULT_LOCAL_MS,
            (ms, _) => ms,
        };
        let total = self.retention_ms.filter(|_| self.cleanup.delete);
        Some(local).filter(|local| *local >= 0 && total.is_none_or(|total| *local < total))
    }

    /// Returns the bytes that stay local, or `None` if records expire before there are more.
    pub fn local_retention_bytes(&self) -> Option<u64> {
        let total = self.retention_bytes.filter(|_| self.cleanup.delete);
        let local = u64::try_from(self.tier.local_bytes).ok();
        local.filter(|local| total.is_none_or(|total| *local < total))
    }

    /// Checks the local limits of a tiered topic against its total ones, as Kafka does.
    ///
    /// # Errors
    /// A message for the client.
    pub fn check_local_retention(&self) -> Result<(), String> {
        let total_bytes = self.retention_bytes.map_or(-1, u64::cast_signed);
        for (unit, local, total) in [
            ("bytes", self.tier.local_bytes, total_bytes),
            ("ms", self.tier.local_ms, self.retention_ms.unwrap_or(-1)),
        ] {
            if local == AS_RETENTION || local == total {
                continue;
            }
            if total >= 0 && !(0..=total).contains(&local) {
                return Err(format!(
                    "local.retention.{unit} is {local}, and must not exceed retention.{unit}, \
                     which is {total}"
                ));
            }
            if self.tier.is_copy_disabled {
                return Err(format!(
                    "with remote.log.copy.disable=true no record leaves the disk before it \
                     expires: set local.retention.{unit} to -2 or to retention.{unit}"
                ));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(pairs: &[(&str, &str)]) -> TopicConfig {
        let owned = pairs.iter().map(|it| (it.0.to_owned(), it.1.to_owned()));
        TopicConfig::from_overrides(&owned.collect()).expect("valid")
    }

    #[test]
    fn records_move_after_an_hour_unless_a_local_limit_is_set_or_they_expire_first() {
        let limits = |pairs| {
            let config = config(pairs);
            (config.local_retention_ms(), config.local_retention_bytes())
        };

        assert_eq!(limits(&[]), (Some(3_600_000), None));
        assert_eq!(limits(&[("local.retention.ms", "5")]), (Some(5), None));
        assert_eq!(limits(&[("local.retention.bytes", "7")]), (None, Some(7)));
        assert_eq!(limits(&[("retention.ms", "60000")]), (None, None));
        let keeps_all = [("retention.ms", "60000"), ("cleanup.policy", "")];
        assert_eq!(limits(&keeps_all), (Some(3_600_000), None));
    }

    #[test]
    fn only_the_written_form_of_a_tier_id_parses() {
        let id = TierId::from_bytes([0x0A; 16]);

        assert_eq!(TierId::parse(&id.to_string()), Some(id));
        for other in ["", "a", &id.to_string().to_uppercase(), &format!("+{id}")] {
            assert_eq!(TierId::parse(other), None, "{other}");
        }
    }
}
