//! Reads a topic's configs, and adds partitions to it.

use super::configs::TOPIC;
use super::*;
use thalweg_wire::messages::create_partitions_request::CreatePartitionsTopic;
use thalweg_wire::messages::metadata_request::MetadataRequestTopic;

pub fn create_partitions_request(topic: &str, count: i32) -> CreatePartitionsRequest {
    let topic = CreatePartitionsTopic::default()
        .with_name(name(topic))
        .with_count(count)
        .with_assignments(None);
    CreatePartitionsRequest::default().with_topics(vec![topic])
}

impl Broker {
    /// Returns the value and source of a topic config.
    pub fn config(&mut self, topic: &str, key: &str) -> (String, i8) {
        let described = self.described(TOPIC, topic);
        let mut configs = described.iter();
        let found = configs.find(|config| config.name.as_str() == key);
        let found = found.expect("every key is described");
        let value = found.value.as_ref().expect("a value");
        (value.to_string(), found.config_source)
    }

    pub fn grow(&mut self, topic: &str, count: i32) -> (i16, String) {
        let socket = self.connect();
        let response = self.call(socket, &create_partitions_request(topic, count), 3);
        let result = &response.results[0];
        let message = result.error_message.clone().unwrap_or_default();
        (result.error_code, message.to_string())
    }

    pub fn partitions_of(&mut self, topic: &str) -> usize {
        let socket = self.connect();
        let named = MetadataRequestTopic::default().with_name(Some(name(topic)));
        let request = MetadataRequest::default().with_topics(Some(vec![named]));
        self.call(socket, &request, 9).topics[0].partitions.len()
    }
}
