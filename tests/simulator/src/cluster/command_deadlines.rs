//! Changes a config with a deadline, and reads whether the change took effect.

use super::scripted::TOPIC;
use super::{Cluster, Reply, SentRequest};
use thalweg_base::Span;
use thalweg_wire::messages::*;

pub const RETENTION: &str = "retention.ms";

impl Cluster {
    pub fn retention_after_healing(&mut self) -> Option<String> {
        self.net.heal();
        self.until_healthy();
        self.advance(Span::seconds(1));
        let topic = self.metadata(0)?.topic(TOPIC)?;
        topic.overrides.get(RETENTION).cloned()
    }

    pub fn code_of_config_change(&mut self, sent: SentRequest) -> i16 {
        let mut code = None;
        self.until("the change has a response", |cluster| {
            if let Reply::Received(it) = cluster.reply::<IncrementalAlterConfigsRequest>(sent) {
                code = Some(it.responses[0].error_code);
            }
            code.is_some()
        });
        code.expect("there is a response")
    }
}
