//! Streams groups (KIP-1071): invalid requests and the lifecycle of a member.

use std::collections::BTreeSet;

use kafka_protocol::protocol::StrBytes;
use thalweg_wire::ApiKey;
use thalweg_wire::streams::{
    StreamsGroupDescribeRequest, StreamsGroupHeartbeatRequest, Subtopology, TaskIds, Topology,
};

use super::Case;
use super::groups::{group, wait_coordinator};
use crate::run::{Outcome, Run, Stop, Topic};

pub const CASES: &[Case] = &[
    Case::new(ApiKey::StreamsGroupHeartbeat, "bad", refused),
    Case::new(ApiKey::StreamsGroupHeartbeat, "works", works),
    Case::new(ApiKey::StreamsGroupDescribe, "unknown", unknown),
    Case::new(ApiKey::StreamsGroupDescribe, "stable", described),
];

/// Builds a joining heartbeat with a topology that reads `topic`.
fn join(group: &StrBytes, topic: &StrBytes) -> StreamsGroupHeartbeatRequest {
    StreamsGroupHeartbeatRequest {
        group_id: group.clone(),
        member_id: "one".into(),
        rebalance_timeout_ms: 30_000,
        process_id: Some("a-process".into()),
        topology: Some(Topology {
            epoch: 0,
            subtopologies: vec![Subtopology {
                subtopology_id: "0".into(),
                source_topics: vec![topic.clone()],
                ..Subtopology::default()
            }],
            ..Topology::default()
        }),
        active_tasks: Some(Vec::new()),
        standby_tasks: Some(Vec::new()),
        warmup_tasks: Some(Vec::new()),
        ..StreamsGroupHeartbeatRequest::default()
    }
}

fn refused(run: &mut Run, version: i16) -> Outcome {
    let group = group(run);
    wait_coordinator(run, &group)?;
    let good = join(&group.0, &"not-there".into());
    let mut call = |label: &str, change: fn(&mut StreamsGroupHeartbeatRequest)| {
        let mut request = good.clone();
        change(&mut request);
        run.call(label, &request, version).map(drop)
    };
    call("no group", |it| it.group_id = "".into())?;
    call("no member", |it| it.member_id = "".into())?;
    call("an invalid epoch", |it| it.member_epoch = -5)?;
    call("no timeout", |it| it.rebalance_timeout_ms = -1)?;
    call("no topology", |it| it.topology = None)?;
    call("unknown member", |it| {
        it.member_epoch = 3;
        it.topology = None;
    })
}

/// Builds a heartbeat that reports no changes.
fn heartbeat(group: &StrBytes, member_epoch: i32) -> StreamsGroupHeartbeatRequest {
    StreamsGroupHeartbeatRequest {
        group_id: group.clone(),
        member_id: "one".into(),
        member_epoch,
        rebalance_timeout_ms: -1,
        ..StreamsGroupHeartbeatRequest::default()
    }
}

/// Joins the group, acknowledges all tasks of the topic, and returns the member epoch.
fn start_member(run: &mut Run, group: &StrBytes, topic: &Topic, version: i16) -> Result<i32, Stop> {
    let joined = run.call("it joins", &join(group, &topic.name.0), version)?;
    let mut epoch = joined.member_epoch;
    // A new group waits for the initial rebalance delay.
    let given = run.wait("tasks", |run| {
        let reply = run.unrecorded(&heartbeat(group, epoch), version)?;
        epoch = reply.member_epoch;
        let has_tasks = reply.active_tasks.as_ref().is_some_and(|it| !it.is_empty());
        Ok(has_tasks.then_some(reply))
    })?;
    run.record_part("its tasks", &given);
    let mut has = heartbeat(group, given.member_epoch);
    has.active_tasks = given.active_tasks;
    has.standby_tasks = Some(Vec::new());
    has.warmup_tasks = Some(Vec::new());
    run.call("it has them", &has, version)?;
    Ok(given.member_epoch)
}

fn works(run: &mut Run, version: i16) -> Outcome {
    let group = group(run);
    wait_coordinator(run, &group)?;
    let topic = run.assignable_topic(2)?;
    let epoch = start_member(run, &group.0, &topic, version)?;
    let mut strange = heartbeat(&group.0, epoch);
    strange.active_tasks = Some(vec![TaskIds {
        subtopology_id: "7".into(),
        partitions: vec![0],
        ..TaskIds::default()
    }]);
    strange.standby_tasks = Some(Vec::new());
    strange.warmup_tasks = Some(Vec::new());
    run.call("a task that is not there", &strange, version)?;
    run.call("an epoch of the future", &heartbeat(&group.0, 99), version)?;
    run.call("it leaves", &heartbeat(&group.0, -1), version)?;
    run.call("it has left", &heartbeat(&group.0, epoch), version)?;
    Ok(())
}

fn described(run: &mut Run, version: i16) -> Outcome {
    let group = group(run);
    wait_coordinator(run, &group)?;
    let topic = run.assignable_topic(2)?;
    start_member(run, &group.0, &topic, version)?;
    let request = StreamsGroupDescribeRequest {
        group_ids: vec![group.0.clone()],
        ..StreamsGroupDescribeRequest::default()
    };
    run.call("at work", &request, version)?;
    if version >= 1 {
        let mut with_description = request.clone();
        with_description.group_ids.push(run.name("unknown"));
        with_description.include_topology_description = true;
        let reply = run.unrecorded(&with_description, version)?;
        let statuses = reply.groups.iter();
        let statuses = statuses.map(|it| (it.error_code, it.topology_description_status));
        run.record_part(
            "with its description",
            &format!("{:?}", BTreeSet::from_iter(statuses)),
        );
    }
    run.unrecorded(&heartbeat(&group.0, -1), version)?;
    run.call("left", &request, version)?;
    Ok(())
}

fn unknown(run: &mut Run, version: i16) -> Outcome {
    let group = group(run);
    wait_coordinator(run, &group)?;
    let request = StreamsGroupDescribeRequest {
        group_ids: vec![group.0, "".into()],
        ..StreamsGroupDescribeRequest::default()
    };
    run.call("no such group", &request, version).map(drop)
}
