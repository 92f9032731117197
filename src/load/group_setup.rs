//! Prepares the groups of a run at the broker, and removes them afterwards.

use std::collections::HashMap;

use uuid::Uuid;

use super::admin::{Admin, chunks};
use super::consumer::PartitionCursor;
use super::coordinator::Coordinator;
use super::error::check_message;
use super::follow::Brokers;
use super::route::{Numbering, named};
use super::sender::{Job, RESPONSE_TIMEOUT};
use super::share_consumer::SHARE_VERSION;
use super::stamp::Writer;
use super::{GroupProtocol, LoadError, Plan};
use thalweg_client::admin::name_of;
use thalweg_client::member::GroupCoordinator;
use thalweg_client::{Connection, metadata_request, requests};
use thalweg_wire::ApiKey;
use thalweg_wire::messages::IncrementalAlterConfigsRequest;

/// The first Metadata version that has topic ids.
const METADATA_WITH_IDS: i16 = 10;
/// The resource type of a group's configs.
const GROUP_RESOURCE: i8 = 32;
const OFFSET_RESET: &str = "share.auto.offset.reset";
const ISOLATION_LEVEL: &str = "share.isolation.level";

/// The ids of a plan's topics, by which the newer group protocols name them.
#[derive(Default)]
pub struct TopicIds {
    ids: Vec<Uuid>,
    indices: HashMap<Uuid, u32>,
}

impl TopicIds {
    pub fn id(&self, topic: u32) -> Uuid {
        self.ids[topic as usize]
    }

    /// Returns the index of the topic `id`, or `u32::MAX` if it is not part of the plan.
    pub fn index(&self, id: Uuid) -> u32 {
        self.indices.get(&id).copied().unwrap_or(u32::MAX)
    }
}

/// Fails if the broker lacks the plan's group protocol.
pub fn check_protocol(plan: &Plan, connection: &Connection) -> Result<(), LoadError> {
    let (api, version, what) = match plan.group_protocol {
        GroupProtocol::Classic => return Ok(()),
        GroupProtocol::Consumer => (
            ApiKey::ConsumerGroupHeartbeat,
            0,
            "the consumer group protocol (KIP-848)",
        ),
        GroupProtocol::Share => (ApiKey::ShareFetch, SHARE_VERSION, "share groups (KIP-932)"),
    };
    connection
        .require(api as i16, version)
        .map_err(|_| LoadError::Unsupported(what))
}

/// Returns the names of the groups that a run joins. Other generators may use a kept topic too, so
/// its groups are named after the writer.
pub fn group_names(plan: &Plan, writer: Writer) -> Vec<String> {
    let name = |index| match plan.keep_topic || plan.part.is_some() {
        true => format!("{}-{writer}-group-{index}", plan.topic),
        false => format!("{}-group-{index}", plan.topic),
    };
    (0..plan.groups).filter(|_| plan.joins).map(name).collect()
}

/// Makes share groups begin at `cursors`, and returns the topic ids if the protocol needs them.
pub fn prepare_groups(job: &Job<'_>, cursors: &[PartitionCursor]) -> Result<TopicIds, LoadError> {
    let (plan, brokers) = (job.plan, &job.route.brokers);
    if plan.group_protocol == GroupProtocol::Classic {
        return Ok(TopicIds::default());
    }
    let names = group_names(plan, job.batches.writer);
    for name in names
        .iter()
        .filter(|_| plan.group_protocol == GroupProtocol::Share)
    {
        let mut configs = vec![(OFFSET_RESET.to_owned(), "earliest".to_owned())];
        if plan.transaction.is_some() {
            configs.push((ISOLATION_LEVEL.to_owned(), "read_committed".to_owned()));
        }
        brokers.with_admin(plan, |admin| admin.alter_group(name, &configs, &[]))?;
        if cursors.iter().any(|it| it.next > 0) {
            let mut coordinator = Coordinator::new(plan, brokers, name, RESPONSE_TIMEOUT);
            let starts = cursors
                .iter()
                .map(|it| (named(plan, it.partition), it.next));
            let request = requests::alter_share_offsets(coordinator.group_id(), starts);
            // If this is refused, the group reads the older records too, and skips them.
            let _ = coordinator.call(&request, 0, |it| it.error_code);
        }
    }
    brokers.with_admin(plan, |admin| admin.topic_ids(plan))
}

/// Deletes the run's groups, and the configs of share groups, which would outlast them.
pub fn delete_groups(plan: &Plan, brokers: &Brokers, writer: Writer) -> Result<(), LoadError> {
    for name in group_names(plan, writer) {
        Coordinator::new(plan, brokers, &name, RESPONSE_TIMEOUT).delete()?;
        if plan.group_protocol == GroupProtocol::Share {
            let keys = [OFFSET_RESET, ISOLATION_LEVEL].map(str::to_owned);
            brokers.with_admin(plan, |admin| admin.alter_group(&name, &[], &keys))?;
        }
    }
    Ok(())
}

impl Admin {
    fn alter_group(
        &mut self,
        group: &str,
        set: &[(String, String)],
        unset: &[String],
    ) -> Result<(), LoadError> {
        let set = set.iter().map(|it| (&it.0, &it.1));
        let resource = requests::alteration(GROUP_RESOURCE, group, set, unset);
        let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
        self.call(&request, 1)?.responses.iter().try_for_each(|it| {
            check_message(
                "the share group's configs",
                it.error_code,
                it.error_message.as_deref(),
            )
        })
    }

    fn topic_ids(&mut self, plan: &Plan) -> Result<TopicIds, LoadError> {
        let mut ids = vec![Uuid::nil(); plan.topics as usize];
        for chunk in chunks(0..plan.topics) {
            let request = metadata_request(chunk.map(|it| plan.topic_name(it)));
            for topic in &self.call(&request, METADATA_WITH_IDS)?.topics {
                check_message("Metadata", topic.error_code, None)?;
                let name = name_of(topic).unwrap_or_default().as_bytes();
                if let Some(id) = ids.get_mut(Numbering::of(plan).topic_named(name) as usize) {
                    *id = topic.topic_id;
                }
            }
        }
        let indices = ids.iter().copied().zip(0..).collect();
        Ok(TopicIds { ids, indices })
    }
}
