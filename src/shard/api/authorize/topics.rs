//! The rules for requests that describe, create or delete topics.

use super::check::{Check, Verdict, topic_name};
use crate::api::fields::WithError;
use crate::api::topics::create_partitions;
use crate::api::topics::delete_topics::topic_result as deletion_result;
use thalweg_access::acl::Operation::{
    Alter, ClusterAction, Create, Delete, Describe, DescribeConfigs,
};
use thalweg_cluster::Uuid;
use thalweg_wire::ErrorCode;
use thalweg_wire::messages::create_topics_response::CreatableTopicResult;
use thalweg_wire::messages::delete_topics_request::DeleteTopicState;
use thalweg_wire::messages::*;
use thalweg_wire::mirror::{MIRROR_STATE, MirrorState};

/// The first version of CreateTopics whose response describes the new topic (KIP-525).
const CONFIGS_SINCE: i16 = 5;

/// Reports the denials of a Metadata request, which the handler enforces.
pub fn metadata(check: &mut Check<'_>, request: &MetadataRequest) -> Verdict {
    let creates = check.creates_topics && request.allow_auto_topic_creation;
    for topic in request.topics.iter().flatten() {
        let name = topic.name.as_ref().map_or("", |name| name);
        if let Some(name) = topic_name(check.metadata, name, topic.topic_id)
            && check.denial(Describe.on_topic(name)).is_none()
            && creates
            && check.metadata.topic_named(name).is_err()
        {
            check.denial_unless(Create.on_cluster(), Create.on_topic(name));
        }
    }
    Verdict::Allow
}

/// Reports the denials of a DescribeTopicPartitions request, which the handler enforces.
pub fn describe_topic_partitions(
    check: &mut Check<'_>,
    request: &DescribeTopicPartitionsRequest,
) -> Verdict {
    for topic in &request.topics {
        check.denial(Describe.on_topic(&topic.name));
    }
    Verdict::Allow
}

pub fn create_topics(check: &mut Check<'_>, request: &mut CreateTopicsRequest) -> Verdict {
    let refused = check.remove_denied(&mut request.topics, |check, topic| {
        let states = topic
            .configs
            .iter()
            .filter(|it| it.name.as_str() == MIRROR_STATE);
        let mut states = states.filter_map(|it| it.value.as_ref());
        let is_mirrored = states.any(|state| state.trim() != MirrorState::None.name());
        let error = match check.denial_unless(Create.on_cluster(), Create.on_topic(&topic.name)) {
            None if is_mirrored => check.denial(ClusterAction.on_cluster()),
            denial => denial,
        }?;
        Some(CreatableTopicResult::of_error(error).with_name(topic.name.clone()))
    });
    let has_configs = check.version() >= CONFIGS_SINCE;
    check.amend(move |visible, response: &mut CreateTopicsResponse| {
        let created = response.topics.iter_mut().filter(|it| it.error_code == 0);
        for topic in created.filter(|_| has_configs) {
            if !visible.allows(DescribeConfigs.on_topic(&topic.name)) {
                topic.topic_config_error_code = ErrorCode::TopicAuthorizationFailed.code();
                (topic.num_partitions, topic.replication_factor) = (-1, -1);
                topic.configs = Some(Vec::new());
            }
        }
        response.topics.extend(refused);
    })
}

pub fn delete_topics(check: &mut Check<'_>, request: &mut DeleteTopicsRequest) -> Verdict {
    let by_name = |check: &mut Check<'_>, name: &TopicName| {
        let is_visible = check.may(Delete.on_cluster()) || check.may(Describe.on_topic(name));
        let error = match check.denial_unless(Delete.on_cluster(), Delete.on_topic(name)) {
            Some(error) if is_visible => check.metadata.topic_named(name).err().unwrap_or(error),
            Some(error) => error,
            // Delete implies Describe, but a deletion by name fails if Describe is denied.
            None if !is_visible => check.denial(Describe.on_topic(name))?,
            None => return None,
        };
        Some(deletion_result(Some(name.clone()), Uuid::nil(), error))
    };
    let mut refused = check.remove_denied(&mut request.topic_names, by_name);
    let by_either = |check: &mut Check<'_>, topic: &DeleteTopicState| {
        if topic.topic_id.is_nil() {
            return by_name(check, topic.name.as_ref()?);
        }
        let name = topic_name(check.metadata, "", topic.topic_id)?;
        let mut error = check.denial_unless(Delete.on_cluster(), Delete.on_topic(name))?;
        // The name of a topic id is known only to clients that may describe the topic.
        let is_visible = check.may(Describe.on_topic(name));
        error.message.take_if(|_| !is_visible);
        let name = is_visible.then(|| TopicName(name.to_owned().into()));
        Some(deletion_result(name, topic.topic_id, error))
    };
    refused.extend(check.remove_denied(&mut request.topics, by_either));
    check.append(refused, |it: &mut DeleteTopicsResponse| &mut it.responses)
}

pub fn create_partitions(check: &mut Check<'_>, request: &mut CreatePartitionsRequest) -> Verdict {
    let refused = check.remove_denied(&mut request.topics, |check, topic| {
        let error = check.denial(Alter.on_topic(&topic.name))?;
        Some(create_partitions::topic_result(topic.name.clone(), error))
    });
    check.append(refused, |it: &mut CreatePartitionsResponse| &mut it.results)
}
