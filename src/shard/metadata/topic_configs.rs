//! The effective configuration of topics: a topic's own values over the broker's defaults.

use std::sync::Arc;

use thalweg_admin::InForce;
use thalweg_cluster::Topic;
use thalweg_log::{Conversion, Overrides, TopicConfig};
use thalweg_wire::batch::Codec;

/// The broker's defaults for topics (`log.retention.ms` and so on).
#[derive(Debug)]
pub struct TopicConfigs {
    defaults: Overrides,
    /// The config of a topic without overrides.
    plain: Arc<TopicConfig>,
}

impl TopicConfigs {
    /// Computes the topic defaults from the broker's static and dynamic config.
    pub fn new(broker: InForce<'_>) -> Self {
        let mut defaults = broker.topic_defaults();
        let plain = TopicConfig::from_overrides(&defaults).or_else(|error| {
            // Values are validated when they are set. One that an older version accepted, or two
            // concurrent changes that contradict each other, must not prevent a start.
            thalweg_base::error!(%error, "ignoring the dynamic topic defaults: they are invalid");
            defaults = InForce::fixed(broker.fixed).topic_defaults();
            TopicConfig::from_overrides(&defaults)
        });
        let plain = plain.unwrap_or_else(|error| {
            thalweg_base::error!(%error, "ignoring the static topic defaults: they are invalid");
            defaults.clear();
            TopicConfig::default()
        });
        Self {
            defaults,
            plain: Arc::new(plain),
        }
    }

    /// Returns whether a topic without configs of its own is relaxed.
    pub fn relax_by_default(&self) -> bool {
        self.plain.flush_within(0).is_some()
    }

    /// Returns the effective config of `topic`.
    pub fn of(&self, topic: &Topic) -> Arc<TopicConfig> {
        if self.defaults.is_empty() {
            return topic.config.clone();
        }
        if topic.overrides.is_empty() {
            return self.plain.clone();
        }
        match self.plain.with(&topic.overrides) {
            Ok(config) => Arc::new(config),
            // The topic's own values were valid together when they were set.
            Err(_) => topic.config.clone(),
        }
    }

    /// Returns the recompression that a batch of `topic` needs, if any. Runs for every batch, so it
    /// avoids building the effective config where possible.
    pub fn conversion(&self, topic: &Topic, codec: Codec) -> Option<Conversion> {
        let wanted = topic.config.compression.or(self.plain.compression)?;
        if wanted == codec {
            return None;
        }
        self.of(topic).conversion(codec)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use thalweg_admin::{BrokerConfig, BrokerKey};

    fn topic(overrides: &[(&str, &str)]) -> Topic {
        let pairs = overrides.iter();
        let pairs = pairs.map(|(name, value)| (name.to_string(), value.to_string()));
        Topic::for_test(pairs.collect())
    }

    #[test]
    fn a_topic_inherits_broker_defaults_unless_it_overrides_them() {
        let mut broker = BrokerConfig::default();
        for (name, value) in [("log.retention.hours", "2"), ("message.max.bytes", "7")] {
            let key = BrokerKey::find(name).expect("a key");
            broker.set(key, value).expect("a value");
        }
        let dynamic = Overrides::from([("log.retention.ms".to_owned(), "9".to_owned())]);
        let fixed = InForce::fixed(&broker);

        let initial = TopicConfigs::new(fixed);
        let changed = TopicConfigs::new(InForce {
            cluster: &dynamic,
            ..fixed
        });
        let custom = topic(&[("retention.ms", "5"), ("max.message.bytes", "6")]);

        assert_eq!(initial.of(&topic(&[])).retention_ms, Some(7_200_000));
        assert_eq!(changed.of(&topic(&[])).retention_ms, Some(9));
        assert_eq!(initial.of(&custom).retention_ms, Some(5));
        assert_eq!(initial.of(&topic(&[])).max_message_bytes, 7);
        assert_eq!(initial.of(&custom).max_message_bytes, 6);
        assert_eq!(
            initial.of(&topic(&[("flush.ms", "5")])).max_message_bytes,
            7
        );
    }
}
