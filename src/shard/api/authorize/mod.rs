//! Authorizes every request, once, at the shard that holds its connection.
//!
//! `decide` matches all variants of `Request`, so a new API does not compile until it has a rule.
//! A rule removes the denied resources from the request, so that handlers never see them, and an
//! `Amendment` adds their errors to the response. Fetch, ShareFetch, Metadata and
//! DescribeTopicPartitions find topics that their requests do not name, so these handlers apply the
//! connection's `Permissions` themselves; their rules here only report the denials.

mod admin;
mod check;
mod groups;
mod offsets;
mod records;
mod topics;
mod transactions;

use std::net::Ipv4Addr;

use crate::api::security::refusal;
use crate::machine::Shard;
use crate::message::RequestContext;
use thalweg_access::acl::Operation::{
    Alter, AlterConfigs, Create, Describe, DescribeConfigs, Read,
};
use thalweg_access::audit::{AuditEvent, AuditKind};
use thalweg_wire::messages::*;
use thalweg_wire::{ApiKey, Request};

pub use check::{Amendment, RefusedTopics, Visibility};
use check::{Check, Verdict};

/// Denies a request as a whole unless `$action` is allowed, with a response that has a top-level
/// error code and, after `+`, a message.
macro_rules! whole {
    ($check:ident, $action:expr, $response:ty) => {
        $check.whole($action, |error| {
            <$response>::default().with_error_code(error.code.code())
        })
    };
    ($check:ident, $action:expr, $response:ty, +) => {
        $check.whole($action, |error| {
            let response = <$response>::default().with_error_code(error.code.code());
            response.with_error_message(error.message)
        })
    };
}

impl Shard {
    /// Authorizes a request, and removes from it what is denied. Returns `None` if the request has
    /// been answered. The result lists the topics of a Produce request that must fail.
    pub(super) fn authorize(
        &mut self,
        context: RequestContext,
        request: &mut Request,
    ) -> Option<RefusedTopics> {
        let connection = self.clients.connections.get_mut(context.connection)?;
        let is_audited = self.config.security.audit.is_some() && is_admin(context.to.api);
        if connection.access.caller.is_none() && !is_audited {
            return Some(RefusedTopics::default());
        }
        let state = (&self.metadata, self.access.version);
        let mut check = Check::new(context, connection, state, is_audited);
        check.creates_topics = self.config.defaults.auto_create_topics;
        let verdict = decide(&mut check, request);
        let events = check.into_events();
        self.report_decisions(events);
        match verdict {
            Verdict::Allow => {}
            Verdict::Produce(refused) => return Some(refused),
            Verdict::Amend(amendment) => {
                let key = (context.connection, context.slot?);
                self.requests.amendments.insert(key, amendment);
            }
            Verdict::Respond(frame) => {
                self.send_frame(context, frame);
                return None;
            }
        }
        Some(RefusedTopics::default())
    }

    /// Returns whether a client may create a topic that only the handling of its request has named,
    /// and reports a denial.
    pub(super) fn authorize_creation(&mut self, context: RequestContext, topic: &str) -> bool {
        let Some(connection) = self.clients.connections.get_mut(context.connection) else {
            return false;
        };
        let state = (&self.metadata, self.access.version);
        let mut check = Check::new(context, connection, state, false);
        let denial = check.denial_unless(Create.on_cluster(), Create.on_topic(topic));
        let events = check.into_events();
        self.report_decisions(events);
        denial.is_none()
    }

    /// Audits a topic's creation other than by CreateTopics. Without a request, the broker creates
    /// the topic for itself.
    pub(super) fn audit_creation(&self, request: Option<RequestContext>, topic: &str) {
        let client = request.and_then(|it| self.clients.connections.get(it.connection));
        self.audit(|| AuditEvent {
            event: AuditKind::Admin,
            principal: client.map(|it| it.access.principal.to_string()),
            host: client.map_or(Ipv4Addr::UNSPECIFIED.into(), |it| it.host()),
            via: request.map_or("broker".to_owned(), |it| format!("{:?}", it.to.api)),
            operation: Some(Create.name()),
            resource: Some(format!("Topic:{topic}")),
            detail: None,
        });
    }

    /// Counts, logs and audits the result of `Check::into_events`.
    fn report_decisions(&mut self, (events, omitted): (Vec<AuditEvent>, u64)) {
        self.access.counts.denials += omitted;
        if let Some(sink) = self.config.security.audit.as_ref().filter(|_| omitted > 0) {
            sink.record_lost(omitted);
        }
        for event in events {
            let prefix = match event.event {
                AuditKind::Denied => Some("denied"),
                AuditKind::WouldDeny => Some("without authorizer.log.only, would deny"),
                _ => None,
            };
            self.access.counts.denials += u64::from(prefix.is_some());
            if let Some((prefix, why)) = prefix.zip(event.detail.as_ref()) {
                if let Some(recent) = &mut self.access.recent_denials {
                    recent.note(&event, self.turn.now);
                }
                let message = format!("{prefix} {}: {why}", event.via);
                self.access.warn(event.host, &message, self.turn.now.ticks);
            }
            self.audit(|| event);
        }
    }
}

/// Returns whether the audit log records the allowed requests of this API. Changes of users, ACLs
/// and quotas are recorded when they are committed instead.
fn is_admin(api: ApiKey) -> bool {
    use ApiKey::*;
    matches!(
        api,
        CreateTopics
            | DeleteTopics
            | CreatePartitions
            | DeleteRecords
            | AlterConfigs
            | IncrementalAlterConfigs
            | DeleteGroups
            | OffsetDelete
            | AlterShareGroupOffsets
            | DeleteShareGroupOffsets
            | ElectLeaders
            | AlterPartitionReassignments
            | UpdateFeatures
            | UnregisterBroker
            | AddRaftVoter
            | RemoveRaftVoter
            | WriteTxnMarkers
    )
}

/// Declares `decide` from one rule per API. There is deliberately no default rule.
macro_rules! rules {
    ($check:ident, $request:ident; $($($api:ident)|+ => $rule:expr,)*) => {
        #[allow(unused_variables, reason = "some rules do not depend on the request")]
        fn decide($check: &mut Check<'_>, request: &mut Request) -> Verdict {
            match request {
                $($(Request::$api($request) => $rule,)+)*
            }
        }
    };
}

rules! {
    check, it;
    ApiVersions | SaslHandshake | SaslAuthenticate => Verdict::Allow,
    CreateDelegationToken | RenewDelegationToken => Verdict::Allow,
    ExpireDelegationToken | DescribeDelegationToken => Verdict::Allow,

    Produce => records::produce(check, it),
    Fetch => records::fetch(check, it),
    ShareFetch => records::share_fetch(check, it),
    ShareAcknowledge => records::share_acknowledge(check, it),
    ListOffsets => records::list_offsets(check, it),
    OffsetForLeaderEpoch => records::offset_for_leader_epoch(check, it),
    DeleteRecords => records::delete_records(check, it),
    DescribeProducers => records::describe_producers(check, it),

    Metadata => topics::metadata(check, it),
    DescribeTopicPartitions => topics::describe_topic_partitions(check, it),
    CreateTopics => topics::create_topics(check, it),
    DeleteTopics => topics::delete_topics(check, it),
    CreatePartitions => topics::create_partitions(check, it),

    FindCoordinator => groups::find_coordinator(check, it),
    JoinGroup => whole!(check, Read.on_group(&it.group_id), JoinGroupResponse),
    SyncGroup => whole!(check, Read.on_group(&it.group_id), SyncGroupResponse),
    Heartbeat => whole!(check, Read.on_group(&it.group_id), HeartbeatResponse),
    LeaveGroup => whole!(check, Read.on_group(&it.group_id), LeaveGroupResponse),
    ConsumerGroupHeartbeat => groups::consumer_heartbeat(check, it),
    ShareGroupHeartbeat => groups::share_heartbeat(check, it),
    StreamsGroupHeartbeat => groups::streams_heartbeat(check, it),
    DescribeGroups => groups::describe_groups(check, it),
    ConsumerGroupDescribe => groups::describe_consumer_groups(check, it),
    ShareGroupDescribe => groups::describe_share_groups(check, it),
    StreamsGroupDescribe => groups::describe_streams_groups(check, it),
    ListGroups => groups::list_groups(check),
    DeleteGroups => groups::delete_groups(check, it),

    OffsetCommit => offsets::offset_commit(check, it),
    TxnOffsetCommit => offsets::txn_offset_commit(check, it),
    OffsetFetch => offsets::offset_fetch(check, it),
    OffsetDelete => offsets::offset_delete(check, it),
    DescribeShareGroupOffsets => offsets::describe_share_offsets(check, it),
    AlterShareGroupOffsets => offsets::alter_share_offsets(check, it),
    DeleteShareGroupOffsets => offsets::delete_share_offsets(check, it),

    InitProducerId => transactions::init_producer_id(check, it),
    AddPartitionsToTxn => transactions::add_partitions(check, it),
    AddOffsetsToTxn => transactions::add_offsets(check, it),
    EndTxn => transactions::end_txn(check, it),
    WriteTxnMarkers => transactions::write_markers(check, it),
    DescribeTransactions => transactions::describe(check, it),
    ListTransactions => transactions::list(check),

    DescribeCluster => admin::describe_cluster(check, it),
    DescribeConfigs => admin::describe_configs(check, it),
    AlterConfigs => admin::alter_configs(check, it),
    IncrementalAlterConfigs => admin::incremental_alter_configs(check, it),
    ListConfigResources => whole!(check, DescribeConfigs.on_cluster(), ListConfigResourcesResponse),
    DescribeLogDirs => admin::describe_log_dirs(check),
    DescribeQuorum => whole!(check, Describe.on_cluster(), DescribeQuorumResponse, +),
    UnregisterBroker => whole!(check, Alter.on_cluster(), UnregisterBrokerResponse, +),
    AddRaftVoter => whole!(check, Alter.on_cluster(), AddRaftVoterResponse, +),
    RemoveRaftVoter => whole!(check, Alter.on_cluster(), RemoveRaftVoterResponse, +),
    ElectLeaders => admin::elect_leaders(check, it),
    UpdateFeatures => whole!(check, Alter.on_cluster(), UpdateFeaturesResponse, +),
    AlterPartitionReassignments => admin::alter_reassignments(check, it),
    ListPartitionReassignments =>
        whole!(check, Describe.on_cluster(), ListPartitionReassignmentsResponse, +),

    DescribeAcls => whole!(check, Describe.on_cluster(), DescribeAclsResponse, +),
    CreateAcls => check.whole(Alter.on_cluster(), |error| refusal::create_acls(it, &error)),
    DeleteAcls => check.whole(Alter.on_cluster(), |error| refusal::delete_acls(it, &error)),
    DescribeUserScramCredentials =>
        check.whole(Describe.on_cluster(), |error| refusal::describe_users(it, error)),
    AlterUserScramCredentials =>
        check.whole(Alter.on_cluster(), |error| refusal::alter_users(it, &error)),
    DescribeClientQuotas => check.whole(DescribeConfigs.on_cluster(), refusal::describe_quotas),
    AlterClientQuotas =>
        check.whole(AlterConfigs.on_cluster(), |error| refusal::alter_quotas(it, &error)),
}
