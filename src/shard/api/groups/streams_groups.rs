//! StreamsGroupHeartbeat 0-1 and StreamsGroupDescribe 0-1 (KIP-1071).

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::api::calls::Proposer;
use crate::api::fields::{Encoded, owned, text};
use crate::api::topics::create_topics::create_topic_command;
use crate::api::topics::memory::TopicMemory;
use crate::machine::Shard;
use crate::message::RequestContext;
use thalweg_base::limits::SUBTOPOLOGIES_MAX;
use thalweg_cluster::{INTERNAL_TOPICS, check_topic_name};
use thalweg_groups::streams::request::{
    DescribedMember, DescribedStreams, Endpoint, EndpointOf, Status, StreamsHeartbeat,
    StreamsHeartbeatResult, TaskSet,
};
use thalweg_groups::streams::topology::{
    Copartitioned, InternalTopic, Subtopology, Task, Tasks, Topology,
};
use thalweg_groups::{GroupError, GroupRequest, GroupResponse};
use thalweg_wire::messages::TopicName;
use thalweg_wire::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use thalweg_wire::streams::{
    self as wire, StreamsGroupDescribeRequest, StreamsGroupHeartbeatRequest,
};
use thalweg_wire::{ReplyTo, StrBytes, reply};

use super::{Described, ReplyKind, code, describe_error};

/// The values of `topology_description_status` on a broker that stores no descriptions.
const DESCRIPTION_NOT_REQUESTED: i8 = 0;
const DESCRIPTION_NOT_STORED: i8 = 1;

impl Shard {
    pub(in crate::api) fn streams_heartbeat(
        &mut self,
        context: RequestContext,
        request: StreamsGroupHeartbeatRequest,
        client_id: Option<StrBytes>,
    ) {
        let topology = request.topology.as_ref().map(topology).transpose();
        let topology = match topology {
            Ok(topology) => topology.map(Arc::new),
            Err(error) => {
                let refused = GroupResponse::StreamsBeaten(Err(error));
                let frame = heartbeat_reply(context.to, Some(refused));
                return self.send_frame(context, frame);
            }
        };
        let (active, standby) = (&request.active_tasks, &request.standby_tasks);
        let warmups = request.warmup_tasks.as_ref();
        let kinds = [active.is_some(), standby.is_some(), warmups.is_some()];
        let owned_tasks = match (active, standby, warmups) {
            (Some(active), Some(standby), Some(_)) => Some(TaskSet {
                active: tasks(active),
                standby: tasks(standby),
            }),
            _ => None,
        };
        let offsets = |list: &Vec<wire::TaskOffset>| {
            let list = list.iter();
            list.map(|it| ((owned(&it.subtopology_id), it.partition), it.offset))
                .collect()
        };
        let tags = request.client_tags.as_ref();
        let routed = StreamsHeartbeat {
            group: owned(&request.group_id),
            member: owned(&request.member_id),
            epoch: request.member_epoch,
            endpoints_epoch: request.endpoint_information_epoch,
            instance: request.instance_id.as_ref().map(owned),
            rack: request.rack_id.as_ref().map(owned),
            client_id: owned(&client_id.unwrap_or_default()),
            client_host: self.clients.client_host(context.connection),
            rebalance_timeout_ms: request.rebalance_timeout_ms,
            topology,
            owns_in_part: kinds.contains(&true) && kinds.contains(&false),
            owns_warmups: warmups.is_some_and(|it| !it.is_empty()),
            owned: owned_tasks,
            process: request.process_id.as_ref().map(owned),
            endpoint: request
                .user_endpoint
                .as_ref()
                .map(|it| (owned(&it.host), it.port)),
            tags: tags.map(|tags| pairs(tags).into_iter().collect()),
            offsets: request.task_offsets.as_ref().map(offsets),
            end_offsets: request.task_end_offsets.as_ref().map(offsets),
            shuts_down: request.shutdown_application,
        };
        let routed = GroupRequest::StreamsBeat(Box::new(routed));
        self.route_group_requests(context, ReplyKind::StreamsHeartbeat, vec![routed]);
    }

    /// Starts creating a streams group's missing internal topics. Validation failures are added to
    /// the response status; success shows in later heartbeats.
    pub(super) fn with_internal_topics(
        &mut self,
        context: RequestContext,
        mut response: GroupResponse,
    ) -> GroupResponse {
        let GroupResponse::StreamsBeaten(Ok(result)) = &mut response else {
            return response;
        };
        let (mut commands, mut failures) = (Vec::new(), Vec::new());
        let mut memory = TopicMemory::of(&self.view());
        for topic in std::mem::take(&mut result.missing) {
            if !self.authorize_creation(context, &topic.name) {
                failures.push(format!("{} (an ACL must allow Create on it)", topic.name));
                continue;
            }
            let id = self.turn.new_topic_id();
            let decided = create_topic_command(&self.view(), &creatable(&topic), id, &mut memory);
            match decided {
                Ok((command, created)) => {
                    if self.try_charge_mutation(context.connection, created.partitions()) {
                        self.audit_creation(Some(context), &topic.name);
                        commands.push(command);
                    } else {
                        let reason = "controller_mutation_rate is exceeded";
                        failures.push(format!("{} ({reason})", topic.name));
                    }
                }
                Err(error) => {
                    let reason = error.message.as_deref().unwrap_or_default();
                    failures.push(format!("{} ({reason})", topic.name));
                }
            }
        }
        if !commands.is_empty() {
            self.propose_placed(commands, Proposer::Detached);
        }
        let mut statuses = result.status.iter_mut();
        let missing = statuses.find(|(status, _)| *status == Status::MissingInternalTopics);
        if let Some((_, detail)) = missing.filter(|_| !failures.is_empty()) {
            detail.push_str("; Creation failed: ");
            detail.push_str(&failures.join(", "));
        }
        response
    }

    pub(crate) fn streams_group_describe(
        &mut self,
        context: RequestContext,
        request: StreamsGroupDescribeRequest,
    ) {
        let groups = request.group_ids.iter();
        let described = Described::new(groups, request.include_authorized_operations);
        let requests = described.requests(|group| GroupRequest::DescribeStreams { group });
        let kind = ReplyKind::DescribeStreams(described, request.include_topology_description);
        self.route_group_requests(context, kind, requests);
    }
}

fn topology(requested: &wire::Topology) -> Result<Topology, GroupError> {
    let mut subtopologies = BTreeMap::new();
    for sub in &requested.subtopologies {
        if !sub.source_topic_regex.is_empty() {
            let reason = "Regular expressions for source topics are not supported yet.";
            return Err(GroupError::InvalidRequest(reason));
        }
        let groups = sub.copartition_groups.iter().map(|group| Copartitioned {
            sources: group.source_topics.clone(),
            repartitions: group.repartition_source_topics.clone(),
        });
        let subtopology = Subtopology {
            sources: sub.source_topics.iter().map(owned).collect(),
            changelogs: sub.state_changelog_topics.iter().map(internal).collect(),
            sinks: sub.repartition_sink_topics.iter().map(owned).collect(),
            repartitions: sub.repartition_source_topics.iter().map(internal).collect(),
            copartitioned: groups.collect(),
        };
        subtopologies.insert(owned(&sub.subtopology_id), subtopology);
    }
    let topology = Topology {
        epoch: requested.epoch,
        subtopologies,
    };
    match topology_error(&topology, requested) {
        Some(reason) => Err(GroupError::InvalidTopology(reason)),
        None => Ok(topology),
    }
}

fn topology_error(topology: &Topology, requested: &wire::Topology) -> Option<&'static str> {
    let sinks = topology.subtopologies.values().flat_map(|it| &it.sinks);
    let mut topics = topology.topics().chain(sinks);
    match () {
        () if topology.subtopologies.len() != requested.subtopologies.len() => {
            Some("Two subtopologies have the same id.")
        }
        () if topology.subtopologies.len() > SUBTOPOLOGIES_MAX => Some("Too many subtopologies."),
        () if topology.epoch < 0 => Some("Topology epoch must be non-negative."),
        () if topics
            .clone()
            .any(|name| INTERNAL_TOPICS.contains(&&**name)) =>
        {
            Some("Use of Kafka internal topics in a Kafka Streams topology is prohibited.")
        }
        () if topics.any(|name| check_topic_name(name).is_err()) => {
            Some("A topic of the topology has no valid name.")
        }
        () => None,
    }
}

fn internal(topic: &wire::TopicInfo) -> InternalTopic {
    InternalTopic {
        name: owned(&topic.name),
        partitions: topic.partitions,
        replicas: topic.replication_factor,
        configs: pairs(&topic.topic_configs),
    }
}

fn creatable(topic: &InternalTopic) -> CreatableTopic {
    let configs = topic.configs.iter().map(|(key, value)| {
        CreatableTopicConfig::default()
            .with_name(text(key))
            .with_value(Some(text(value)))
    });
    CreatableTopic::default()
        .with_name(TopicName(text(&topic.name)))
        .with_num_partitions(topic.partitions)
        .with_replication_factor(if topic.replicas == 0 {
            -1
        } else {
            topic.replicas
        })
        .with_configs(configs.collect())
}

fn pairs(pairs: &[wire::KeyValue]) -> Vec<(Arc<str>, Arc<str>)> {
    let pairs = pairs.iter();
    pairs.map(|it| (owned(&it.key), owned(&it.value))).collect()
}

fn tasks(requested: &[wire::TaskIds]) -> Tasks {
    let tasks = requested.iter().flat_map(|it| {
        let subtopology = owned(&it.subtopology_id);
        let numbers = it.partitions.iter();
        numbers.map(move |number| (subtopology.clone(), *number))
    });
    tasks.collect()
}

fn task_ids(tasks: &Tasks) -> Vec<wire::TaskIds> {
    let mut grouped = BTreeMap::<&Arc<str>, Vec<i32>>::new();
    for (subtopology, number) in tasks {
        grouped.entry(subtopology).or_default().push(*number);
    }
    let grouped = grouped
        .into_iter()
        .map(|(subtopology, partitions)| wire::TaskIds {
            subtopology_id: text(subtopology),
            partitions,
            ..Default::default()
        });
    grouped.collect()
}

fn endpoint(endpoint: &Endpoint) -> wire::Endpoint {
    let (host, port) = endpoint;
    wire::Endpoint {
        host: text(host),
        port: *port,
        ..Default::default()
    }
}

pub(super) fn heartbeat_reply(to: ReplyTo, response: Option<GroupResponse>) -> Encoded {
    let result = match response {
        Some(GroupResponse::StreamsBeaten(result)) => result,
        _ => Err(GroupError::NotAvailable),
    };
    let response = match result {
        Ok(found) => to_response(*found),
        Err(error) => wire::StreamsGroupHeartbeatResponse {
            error_code: code(error),
            error_message: Some(StrBytes::from_static_str(error.message())),
            acceptable_recovery_lag: -1,
            status: Some(Vec::new()),
            ..wire::StreamsGroupHeartbeatResponse::default()
        },
    };
    reply::encode(to, &response)
}

fn to_response(found: StreamsHeartbeatResult) -> wire::StreamsGroupHeartbeatResponse {
    let status = found
        .status
        .into_iter()
        .map(|(status, detail)| wire::Status {
            status_code: status as i8,
            status_detail: StrBytes::from_string(detail),
            ..Default::default()
        });
    let partitions = |it: BTreeMap<Arc<str>, Vec<i32>>| {
        let it = it.into_iter();
        let it = it.map(|(topic, partitions)| wire::TopicPartition {
            topic: text(&topic),
            partitions,
            ..Default::default()
        });
        it.collect()
    };
    let to_wire = |it: EndpointOf| wire::EndpointToPartitions {
        user_endpoint: endpoint(&it.endpoint),
        active_partitions: partitions(it.active),
        standby_partitions: partitions(it.standby),
        ..Default::default()
    };
    let endpoints = found
        .endpoints
        .map(|all| all.into_iter().map(to_wire).collect());
    let assigned = found.assigned.as_ref();
    wire::StreamsGroupHeartbeatResponse {
        member_id: text(&found.member),
        member_epoch: found.epoch,
        heartbeat_interval_ms: found.interval_ms,
        acceptable_recovery_lag: found.acceptable_lag,
        task_offset_interval_ms: found.offsets_interval_ms,
        status: Some(status.collect()),
        active_tasks: assigned.map(|it| task_ids(&it.active)),
        standby_tasks: assigned.map(|it| task_ids(&it.standby)),
        warmup_tasks: assigned.map(|_| Vec::new()),
        endpoint_information_epoch: found.endpoints_epoch,
        partitions_by_user_endpoint: endpoints,
        ..wire::StreamsGroupHeartbeatResponse::default()
    }
}

pub(super) fn describe_reply(
    to: ReplyTo,
    described: Described,
    with_description: bool,
    responses: impl Iterator<Item = GroupResponse>,
) -> Encoded {
    let Described { groups, operations } = described;
    let topology_description_status = match with_description {
        true => DESCRIPTION_NOT_STORED,
        false => DESCRIPTION_NOT_REQUESTED,
    };
    let groups = groups.iter().zip(responses).map(|(id, response)| {
        let result = match response {
            GroupResponse::DescribedStreams(result) => result,
            _ => Err(GroupError::NotAvailable),
        };
        let entry = wire::DescribedGroup {
            group_id: text(id),
            authorized_operations: i32::MIN,
            ..wire::DescribedGroup::default()
        };
        match result {
            Ok(group) => wire::DescribedGroup {
                authorized_operations: operations,
                topology_description_status,
                ..described_group(entry, group)
            },
            Err(error) => wire::DescribedGroup {
                error_code: code(error),
                error_message: Some(describe_error(id, "streams", error)),
                ..entry
            },
        }
    });
    let response = wire::StreamsGroupDescribeResponse {
        throttle_time_ms: 0,
        groups: groups.collect(),
        ..Default::default()
    };
    reply::encode(to, &response)
}

fn described_group(entry: wire::DescribedGroup, group: DescribedStreams) -> wire::DescribedGroup {
    let internal = |topics: &[InternalTopic]| {
        let topics = topics.iter().map(|topic| wire::TopicInfo {
            name: text(&topic.name),
            partitions: topic.partitions,
            replication_factor: topic.replicas,
            topic_configs: key_values(topic.configs.iter().map(|(key, value)| (key, value))),
            ..Default::default()
        });
        topics.collect()
    };
    let subtopologies = group.topology.subtopologies.iter();
    let subtopologies = subtopologies.map(|(id, sub)| wire::DescribedSubtopology {
        subtopology_id: text(id),
        source_topics: sub.sources.iter().map(|it| text(it)).collect(),
        repartition_sink_topics: sub.sinks.iter().map(|it| text(it)).collect(),
        state_changelog_topics: internal(&sub.changelogs),
        repartition_source_topics: internal(&sub.repartitions),
        ..Default::default()
    });
    wire::DescribedGroup {
        group_state: StrBytes::from_static_str(group.state),
        group_epoch: group.epoch,
        assignment_epoch: group.target_epoch,
        topology: Some(wire::DescribedTopology {
            epoch: group.topology.epoch,
            subtopologies: Some(subtopologies.collect()),
            ..Default::default()
        }),
        members: group.members.iter().map(member).collect(),
        assignor_name: Some(StrBytes::from_static_str(group.assignor)),
        ..entry
    }
}

fn key_values<'a>(
    pairs: impl Iterator<Item = (&'a Arc<str>, &'a Arc<str>)>,
) -> Vec<wire::KeyValue> {
    let pairs = pairs.map(|(key, value)| wire::KeyValue {
        key: text(key),
        value: text(value),
        ..Default::default()
    });
    pairs.collect()
}

fn member(member: &DescribedMember) -> wire::DescribedMember {
    let profile = &member.profile;
    let offsets = |offsets: &BTreeMap<Task, i64>| {
        let offsets = offsets.iter();
        let offsets = offsets.map(|((subtopology, partition), offset)| wire::TaskOffset {
            subtopology_id: text(subtopology),
            partition: *partition,
            offset: *offset,
            ..Default::default()
        });
        offsets.collect()
    };
    let assignment = |active: &Tasks, standby: &Tasks| wire::Assignment {
        active_tasks: task_ids(active),
        standby_tasks: task_ids(standby),
        warmup_tasks: Vec::new(),
        ..Default::default()
    };
    wire::DescribedMember {
        member_id: text(&member.member),
        member_epoch: member.epoch,
        instance_id: profile.instance.as_deref().map(text),
        rack_id: profile.rack.as_deref().map(text),
        client_id: text(&profile.client_id),
        client_host: text(&profile.client_host),
        topology_epoch: profile.topology_epoch,
        process_id: text(&profile.process),
        user_endpoint: profile.endpoint.as_ref().map(endpoint),
        client_tags: key_values(profile.tags.iter()),
        task_offsets: offsets(&member.offsets),
        task_end_offsets: offsets(&member.end_offsets),
        assignment: assignment(&member.active, &member.standby),
        target_assignment: assignment(&member.target.active, &member.target.standby),
        is_classic: false,
        ..Default::default()
    }
}
