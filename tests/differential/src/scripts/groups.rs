//! Classic groups: JoinGroup to LeaveGroup, and the admin requests for groups.

use bytes::Bytes;
use kafka_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use kafka_protocol::messages::leave_group_request::MemberIdentity;
use kafka_protocol::messages::sync_group_request::SyncGroupRequestAssignment;
use kafka_protocol::messages::{
    DeleteGroupsRequest, DescribeGroupsRequest, FindCoordinatorRequest, GroupId, HeartbeatRequest,
    JoinGroupRequest, LeaveGroupRequest, ListGroupsRequest, SyncGroupRequest,
};
use kafka_protocol::protocol::StrBytes;
use thalweg_wire::ApiKey;

use super::Case;
use crate::run::{Outcome, Run, Stop};

pub const CASES: &[Case] = &[
    Case::new(ApiKey::JoinGroup, "alone", alone),
    Case::new(ApiKey::JoinGroup, "bad", bad_joins),
    Case::new(ApiKey::JoinGroup, "static", static_member).since(5),
    Case::new(ApiKey::JoinGroup, "two", two_members),
    Case::new(ApiKey::SyncGroup, "bad", bad_syncs),
    Case::new(ApiKey::Heartbeat, "heartbeats", heartbeats),
    Case::new(ApiKey::LeaveGroup, "leaves", leaves),
    Case::new(ApiKey::DescribeGroups, "states", described),
    Case::new(ApiKey::ListGroups, "filters", listed),
    Case::new(ApiKey::DeleteGroups, "states", deleted),
];

/// Returns the script's group id. Scripts avoid depending on the empty group id, which becomes an
/// ordinary group once another script commits an offset to it.
pub fn group(run: &Run) -> GroupId {
    GroupId(run.name("group"))
}

/// A version 0 subscription without topics or user data. Kafka never responds to the second
/// JoinGroup of a member whose subscription it cannot parse.
const EMPTY_SUBSCRIPTION: &[u8] = &[0, 0, 0, 0, 0, 0, 0xff, 0xff, 0xff, 0xff];

/// A member that has joined a group.
pub struct Member {
    pub id: StrBytes,
    pub generation: i32,
}

/// Waits for the group's coordinator. Kafka creates the offsets topic on the first lookup.
pub fn wait_coordinator(run: &Run, group: &GroupId) -> Outcome {
    let request = FindCoordinatorRequest::default().with_key(group.0.clone());
    run.wait("a coordinator", |run| {
        let reply = run.unrecorded(&request, 3)?;
        Ok((reply.error_code == 0).then_some(()))
    })
}

pub fn join(version: i16, group: &GroupId, member: &str) -> JoinGroupRequest {
    let protocol = JoinGroupRequestProtocol::default()
        .with_name("range".into())
        .with_metadata(Bytes::from_static(EMPTY_SUBSCRIPTION));
    let request = JoinGroupRequest::default()
        .with_group_id(group.clone())
        .with_session_timeout_ms(30_000)
        .with_member_id(StrBytes::from_string(member.to_string()))
        .with_protocol_type("consumer".into())
        .with_protocols(vec![protocol]);
    match version {
        ..1 => request,
        _ => request.with_rebalance_timeout_ms(30_000),
    }
}

/// Joins the group, retrying with the assigned member id until the coordinator accepts.
pub fn joined(run: &mut Run, group: &GroupId) -> Result<Member, Stop> {
    wait_coordinator(run, group)?;
    let mut id = StrBytes::default();
    let (id, generation) = run.wait("a member", |run| {
        let reply = run.unrecorded(&join(5, group, &id), 5)?;
        id = reply.member_id.clone();
        Ok((reply.error_code == 0).then_some((reply.member_id, reply.generation_id)))
    })?;
    run.alias(id.as_str(), "member");
    Ok(Member { id, generation })
}

/// Joins and syncs, which creates a stable group with one member.
pub fn stable(run: &mut Run, group: &GroupId) -> Result<Member, Stop> {
    let member = joined(run, group)?;
    let reply = run.unrecorded(&sync(3, group, &member), 3)?;
    match reply.error_code {
        0 => Ok(member),
        code => Err(Stop::Failed(format!("syncing {group:?}: error {code}"))),
    }
}

fn sync(version: i16, group: &GroupId, member: &Member) -> SyncGroupRequest {
    let assignment = SyncGroupRequestAssignment::default()
        .with_member_id(member.id.clone())
        .with_assignment(Bytes::from_static(b"what the member gets"));
    let request = SyncGroupRequest::default()
        .with_group_id(group.clone())
        .with_generation_id(member.generation)
        .with_member_id(member.id.clone())
        .with_assignments(vec![assignment]);
    match version {
        ..5 => request,
        _ => request
            .with_protocol_type(Some("consumer".into()))
            .with_protocol_name(Some("range".into())),
    }
}

fn heartbeat(group: &GroupId, member: &Member) -> HeartbeatRequest {
    HeartbeatRequest::default()
        .with_group_id(group.clone())
        .with_generation_id(member.generation)
        .with_member_id(member.id.clone())
}

fn leave(version: i16, group: &GroupId, member: &StrBytes) -> LeaveGroupRequest {
    let request = LeaveGroupRequest::default().with_group_id(group.clone());
    match version {
        ..3 => request.with_member_id(member.clone()),
        _ => {
            let identity = MemberIdentity::default().with_member_id(member.clone());
            request.with_members(vec![identity])
        }
    }
}

fn alone(run: &mut Run, version: i16) -> Outcome {
    let group = group(run);
    wait_coordinator(run, &group)?;
    // The coordinator may still be loading.
    run.wait("a loaded coordinator", |run| {
        let reply = run.unrecorded(&join(5, &GroupId("another".into()), "nobody"), 5)?;
        Ok((![14, 15, 16].contains(&reply.error_code)).then_some(()))
    })?;
    // Member ids are random after the client id prefix, so they need an alias.
    run.send_on(0, &join(version, &group, ""), version)?;
    let first = run.receive_aliased::<JoinGroupRequest>(0, "join", version, |reply| {
        vec![(reply.member_id.to_string(), "member")]
    })?;
    let mut member = Member {
        id: first.member_id,
        generation: first.generation_id,
    };
    if version >= 4 {
        let again = run.call(
            "join with the id",
            &join(version, &group, &member.id),
            version,
        )?;
        member.generation = again.generation_id;
    }
    let reply = run.call("sync", &sync(3, &group, &member), 3)?;
    drop(reply);
    run.call("heartbeat", &heartbeat(&group, &member), 3)?;
    let again = run.call("join again", &join(version, &group, &member.id), version)?;
    member.generation = again.generation_id;
    run.call("sync again", &sync(3, &group, &member), 3)?;
    run.call(
        "leave",
        &leave(version.min(5), &group, &member.id),
        version.min(5),
    )?;
    Ok(())
}

fn bad_joins(run: &mut Run, version: i16) -> Outcome {
    let group = group(run);
    let member = stable(run, &group)?;
    let base = join(version, &group, "");
    run.call(
        "no group",
        &base.clone().with_group_id(GroupId("".into())),
        version,
    )?;
    run.call(
        "an unknown member",
        &join(version, &group, "nobody"),
        version,
    )?;
    for timeout in [0, 1, 5_999, 1_800_001, -1] {
        let request = base.clone().with_session_timeout_ms(timeout);
        run.call(&format!("session {timeout}"), &request, version)?;
    }
    run.call(
        "no protocols",
        &base.clone().with_protocols(Vec::new()),
        version,
    )?;
    run.call(
        "no protocol type",
        &base.clone().with_protocol_type("".into()),
        version,
    )?;
    let other = join(version, &group, &member.id).with_protocol_type("connect".into());
    run.call("another protocol type", &other, version)?;
    let protocol = JoinGroupRequestProtocol::default().with_name("roundrobin".into());
    let incompatible = base.with_protocols(vec![protocol]);
    run.call("another protocol", &incompatible, version)?;
    Ok(())
}

fn static_member(run: &mut Run, version: i16) -> Outcome {
    let group = group(run);
    wait_coordinator(run, &group)?;
    let instance: Option<StrBytes> = Some("an instance".into());
    let request = join(version, &group, "").with_group_instance_id(instance.clone());
    run.send_on(0, &request, version)?;
    let first = run.receive_aliased::<JoinGroupRequest>(0, "join", version, |reply| {
        vec![(reply.member_id.to_string(), "first")]
    })?;
    let mut member = Member {
        id: first.member_id,
        generation: first.generation_id,
    };
    run.call(
        "sync",
        &sync(3, &group, &member).with_group_instance_id(instance.clone()),
        3,
    )?;
    run.send_on(0, &request, version)?;
    let second =
        run.receive_aliased::<JoinGroupRequest>(0, "the same instance", version, |reply| {
            vec![(reply.member_id.to_string(), "second")]
        })?;
    let fenced = heartbeat(&group, &member).with_group_instance_id(instance.clone());
    run.call("the first is fenced", &fenced, 3)?;
    member = Member {
        id: second.member_id,
        generation: second.generation_id,
    };
    run.call(
        "the second heartbeats",
        &heartbeat(&group, &member).with_group_instance_id(instance),
        3,
    )?;
    let unknown = heartbeat(&group, &member).with_group_instance_id(Some("nobody".into()));
    run.call("an unknown instance", &unknown, 3)?;
    Ok(())
}

fn two_members(run: &mut Run, version: i16) -> Outcome {
    let group = group(run);
    let one = stable(run, &group)?;
    let mut second = StrBytes::default();
    if version >= 4 {
        let reply = run.unrecorded(&join(version, &group, ""), version)?;
        second = reply.member_id;
        run.alias(second.as_str(), "second");
    }
    run.send_on(1, &join(version, &group, &second), version)?;
    run.wait("a rebalance", |run| {
        let reply = run.unrecorded(&heartbeat(&group, &one), 3)?;
        Ok((reply.error_code == 27).then_some(()))
    })?;
    run.call("the first is told", &heartbeat(&group, &one), 3)?;
    run.send_on(0, &join(version, &group, &one.id), version)?;
    let first =
        run.receive_aliased::<JoinGroupRequest>(0, "the first joins again", version, |reply| {
            let members = reply
                .members
                .iter()
                .map(|member| member.member_id.to_string());
            let second = members.filter(|id| *id != one.id.as_str());
            second.map(|id| (id, "second")).collect()
        })?;
    let joined = run.receive_on::<JoinGroupRequest>(1, "the second has joined", version)?;
    let one = Member {
        generation: first.generation_id,
        ..one
    };
    let two = Member {
        id: joined.member_id,
        generation: joined.generation_id,
    };
    run.send_on(1, &sync(3, &group, &two).with_assignments(Vec::new()), 3)?;
    run.call("the first syncs", &sync(3, &group, &one), 3)?;
    run.receive_on::<SyncGroupRequest>(1, "the second is given nothing", 3)?;
    run.call("the second leaves", &leave(1, &group, &two.id), 1)?;
    run.call("the first is told again", &heartbeat(&group, &one), 3)?;
    Ok(())
}

fn bad_syncs(run: &mut Run, version: i16) -> Outcome {
    let group = group(run);
    let member = joined(run, &group)?;
    let request = sync(version, &group, &member);
    run.call(
        "stale",
        &request.clone().with_generation_id(member.generation - 1),
        version,
    )?;
    run.call(
        "from the future",
        &request.clone().with_generation_id(99),
        version,
    )?;
    run.call(
        "unknown member",
        &request.clone().with_member_id("nobody".into()),
        version,
    )?;
    let nowhere = GroupId(run.name("nowhere"));
    run.call(
        "no such group",
        &request.clone().with_group_id(nowhere),
        version,
    )?;
    run.call(
        "no group",
        &request.clone().with_group_id(GroupId("".into())),
        version,
    )?;
    if version >= 5 {
        let other = request
            .clone()
            .with_protocol_name(Some("roundrobin".into()));
        run.call("another protocol", &other, version)?;
        run.call(
            "no protocol",
            &request.clone().with_protocol_type(None),
            version,
        )?;
    }
    run.call("good", &request, version)?;
    run.call("again", &request, version)?;
    Ok(())
}

fn heartbeats(run: &mut Run, version: i16) -> Outcome {
    let group = group(run);
    let member = stable(run, &group)?;
    let request = heartbeat(&group, &member);
    run.call("good", &request, version)?;
    for generation in [member.generation + 1, 0, -1] {
        let request = request.clone().with_generation_id(generation);
        run.call(&format!("generation {generation}"), &request, version)?;
    }
    run.call(
        "unknown member",
        &request.clone().with_member_id("nobody".into()),
        version,
    )?;
    run.call(
        "nobody",
        &request.clone().with_member_id("".into()),
        version,
    )?;
    let nowhere = GroupId(run.name("nowhere"));
    run.call(
        "no such group",
        &request.clone().with_group_id(nowhere),
        version,
    )?;
    run.call(
        "no group",
        &request.with_group_id(GroupId("".into())),
        version,
    )?;
    Ok(())
}

fn leaves(run: &mut Run, version: i16) -> Outcome {
    let group = group(run);
    let member = stable(run, &group)?;
    run.call(
        "unknown member",
        &leave(version, &group, &"nobody".into()),
        version,
    )?;
    let nowhere = GroupId(run.name("nowhere"));
    run.call(
        "no such group",
        &leave(version, &nowhere, &member.id),
        version,
    )?;
    run.call(
        "no group",
        &leave(version, &GroupId("".into()), &member.id),
        version,
    )?;
    if version >= 3 {
        let mut both = leave(version, &group, &member.id);
        both.members
            .push(MemberIdentity::default().with_member_id("nobody".into()));
        run.call("one known", &both, version)?;
        run.call("nobody", &both.with_members(Vec::new()), version)?;
    }
    run.call("known", &leave(version, &group, &member.id), version)?;
    run.call("a heartbeat after", &heartbeat(&group, &member), 3)?;
    Ok(())
}

fn described(run: &mut Run, version: i16) -> Outcome {
    let group = group(run);
    let of = |groups: Vec<GroupId>| DescribeGroupsRequest::default().with_groups(groups);
    let member = stable(run, &group)?;
    run.call("stable", &of(vec![group.clone()]), version)?;
    let nowhere = GroupId(run.name("nowhere"));
    run.call("two", &of(vec![group.clone(), nowhere]), version)?;
    run.call("none", &of(Vec::new()), version)?;
    if version >= 3 {
        let operations = of(vec![group.clone()]).with_include_authorized_operations(true);
        run.call("operations", &operations, version)?;
    }
    run.unrecorded(&leave(1, &group, &member.id), 1)?;
    run.call("empty", &of(vec![group]), version)?;
    Ok(())
}

/// Lists groups, with filters that exclude the groups of other scripts.
fn listed(run: &mut Run, version: i16) -> Outcome {
    let group = group(run);
    stable(run, &group)?;
    if version >= 4 {
        let states = ListGroupsRequest::default().with_states_filter(vec!["Dead".into()]);
        run.call("dead", &states, version)?;
        let states = ListGroupsRequest::default().with_states_filter(vec!["Nonsense".into()]);
        run.call("nonsense", &states, version)?;
    }
    if version >= 5 {
        let types = ListGroupsRequest::default().with_types_filter(vec!["share".into()]);
        run.call("share groups", &types, version)?;
        let types = ListGroupsRequest::default().with_types_filter(vec!["nonsense".into()]);
        run.call("groups of nonsense", &types, version)?;
    }
    let reply = run.unrecorded(&ListGroupsRequest::default(), version)?;
    let row = reply.groups.iter().find(|row| row.group_id == group);
    let row = row.ok_or_else(|| Stop::Failed("a stable group is not listed".into()))?;
    run.record_part("its row among all", row);
    Ok(())
}

fn deleted(run: &mut Run, version: i16) -> Outcome {
    let group = group(run);
    let member = stable(run, &group)?;
    let of = |groups: Vec<GroupId>| DeleteGroupsRequest::default().with_groups_names(groups);
    let nowhere = GroupId(run.name("nowhere"));
    run.call("not empty", &of(vec![group.clone()]), version)?;
    run.call("unknown", &of(vec![nowhere]), version)?;
    run.call("none", &of(Vec::new()), version)?;
    run.unrecorded(&leave(1, &group, &member.id), 1)?;
    run.call("empty", &of(vec![group.clone()]), version)?;
    run.call("gone", &of(vec![group]), version)?;
    Ok(())
}
