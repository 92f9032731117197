//! Whether a list of all topics is complete. Metadata omits the topics that the user may not
//! describe, without an error, so a command that judges all topics must ask first.

use crate::{Client, Failure, NodeNumbers};
use thalweg_wire::ErrorCode;
use thalweg_wire::codes::HIDDEN_TOPICS;

impl Client {
    /// Returns true if the ACLs may hide a topic from this client.
    pub(crate) fn may_miss_topics(&mut self) -> Result<bool, Failure> {
        if self.node_numbers() == NodeNumbers::OfThalweg {
            let tags = self
                .describe_cluster(&[HIDDEN_TOPICS])?
                .unknown_tagged_fields;
            if let Some(field) = tags.get(&HIDDEN_TOPICS) {
                return Ok(field[..] != [0]);
            }
        }
        // Kafka and release 0.6.0 lack that field. No topic can have the name `*`, so only an ACL
        // for all topics matches it. This does not find an ACL that denies a single topic.
        let topics = self.metadata(Some("*"))?.topics;
        let denied = ErrorCode::TopicAuthorizationFailed.code();
        Ok(topics.iter().any(|topic| topic.error_code == denied))
    }

    /// Fails if the ACLs may hide a topic. `consequence` says what that means for the command.
    pub fn check_sees_all_topics(&mut self, consequence: &str) -> Result<(), Failure> {
        if !self.may_miss_topics()? {
            return Ok(());
        }
        Err(Failure::usage(format!(
            "some topics may be hidden, so {consequence}; get ACLs for the topic '*': {}",
            self.connector().missing_acl()
        )))
    }
}
