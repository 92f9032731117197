//! The effective configuration of topics: a topic's own values over the broker's defaults.

use std::sync::Arc;

use crate::admin::InForce;
use crate::cluster::Topic;
use crate::log::{Conversion, Overrides, TopicConfig};
use crate::wire::batch::Codec;

/// The broker's defaults for topics (`log.retention.ms` and so on).
#[derive(Debug)]
pub struct TopicConfigs {
    defaults: Overrides,
    /// The configuration of a topic without values of its own.
    plain: Arc<TopicConfig>,
}

impl TopicConfigs {
    /// From the broker's static and dynamic configuration.
    pub fn new(broker: InForce<'_>) -> Self {
        let mut defaults = broker.topic_defaults();
        let plain = TopicConfig::from_overrides(&defaults).or_else(|error| {
            // Values are validated when they are set. One that an older version accepted, or two
            // concurrent changes that contradict each other, must not prevent a start.
            tracing::error!(%error, "ignoring the dynamic topic defaults: they are invalid");
            defaults = InForce::fixed(broker.fixed).topic_defaults();
            TopicConfig::from_overrides(&defaults)
        });
        let plain = plain.unwrap_or_else(|error| {
            tracing::error!(%error, "ignoring the static topic defaults: they are invalid");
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

    /// The effective configuration of `topic`.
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

    /// What is to be done with a batch of `topic` before it is appended. Asked for every batch, and
    /// so without the effective configuration, if the answer can be told by less.
    pub fn conversion(&self, topic: &Topic, came_in: Codec) -> Option<Conversion> {
        let wanted = topic.config.compression.or(self.plain.compression)?;
        if wanted == came_in {
            return None;
        }
        self.of(topic).conversion(came_in)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admin::{BrokerConfig, BrokerKey};

    fn topic(overrides: &[(&str, &str)]) -> Topic {
        let own = overrides.iter();
        let own = own.map(|(name, value)| (name.to_string(), value.to_string()));
        Topic::for_test(own.collect())
    }

    #[test]
    fn a_topic_follows_the_broker_but_for_what_was_set_for_it() {
        let mut broker = BrokerConfig::default();
        for (name, value) in [("log.retention.hours", "2"), ("message.max.bytes", "7")] {
            let key = BrokerKey::find(name).expect("a key");
            broker.set(key, value).expect("a value");
        }
        let dynamic = Overrides::from([("log.retention.ms".to_owned(), "9".to_owned())]);
        let fixed = InForce::fixed(&broker);

        let told = TopicConfigs::new(fixed);
        let changed = TopicConfigs::new(InForce {
            cluster: &dynamic,
            ..fixed
        });
        let own = topic(&[("retention.ms", "5"), ("max.message.bytes", "6")]);

        assert_eq!(told.of(&topic(&[])).retention_ms, Some(7_200_000));
        assert_eq!(changed.of(&topic(&[])).retention_ms, Some(9));
        assert_eq!(told.of(&own).retention_ms, Some(5));
        assert_eq!(told.of(&topic(&[])).max_message_bytes, 7);
        assert_eq!(told.of(&own).max_message_bytes, 6);
        assert_eq!(told.of(&topic(&[("flush.ms", "5")])).max_message_bytes, 7);
    }
}
