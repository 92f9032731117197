//! What the status could not see. A cluster is healthy only if all of it is known to be.

use super::Status;
use super::health::Finding;

const HIDDEN_REMEDY: &str = "This status leaves out their partitions. Allow the user Describe and \
    DescribeConfigs on the topic '*' with 'thalweg acl grant', and remove the ACLs that deny it a \
    topic.";

impl Status {
    /// Returns true if the user may not describe every topic, which no wait changes.
    pub fn has_hidden_topics(&self) -> bool {
        self.has_hidden_topics
    }

    /// Returns the status with only the problems that it has seen.
    pub fn without_unknowns(mut self) -> Self {
        (self.has_hidden_topics, self.is_quorum_unknown) = (false, false);
        self
    }

    pub(super) fn unknown_findings(&self) -> impl Iterator<Item = Finding> {
        let finding = |message: &str, remedy: &str| Finding {
            message: message.to_owned(),
            is_outage: false,
            remedy: Some(remedy.to_owned()),
        };
        let hidden = || finding("some topics may be hidden from this user", HIDDEN_REMEDY);
        let quorum = || {
            let remedy = "The node did not answer DescribeQuorum. Ask another one.";
            finding("it is unknown whether there is a controller", remedy)
        };
        let hidden = self.has_hidden_topics.then(hidden).into_iter();
        hidden.chain(self.is_quorum_unknown.then(quorum))
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::brokers;
    use super::*;

    #[test]
    fn a_status_that_has_not_seen_all_fails_the_check_and_lets_no_node_stop() {
        for (has_hidden_topics, words) in [(true, "may be hidden"), (false, "is a controller")] {
            let mut status = Status::of(&brokers(0), [].into_iter());
            status.has_hidden_topics = has_hidden_topics;
            status.is_quorum_unknown = !has_hidden_topics;

            let (text, json) = (status.to_string(), status.to_json());

            let failure = status.verdict().expect_err("it is not known to be healthy");
            assert!(failure.message.contains(words), "{failure:?}");
            assert!(text.contains(words), "{text}");
            assert!(text.ends_with("unknown whether a node may stop."), "{text}");
            assert_eq!(text.contains("no partitions yet"), !has_hidden_topics);
            assert_eq!(json["may_stop"], serde_json::json!([]));
            assert_eq!(json["is_replication_healthy"], false);
            assert!(status.without_unknowns().verdict().is_ok());
        }
    }
}
