//! Consumer groups (KIP-848): heartbeats and describe requests.

use std::collections::BTreeSet;

use kafka_protocol::messages::consumer_group_describe_response::{Assignment, DescribedGroup};
use kafka_protocol::messages::consumer_group_heartbeat_request::TopicPartitions;
use kafka_protocol::messages::leave_group_request::MemberIdentity;
use kafka_protocol::messages::{
    ConsumerGroupDescribeRequest, ConsumerGroupHeartbeatRequest, DeleteGroupsRequest,
    DescribeGroupsRequest, GroupId, HeartbeatRequest, LeaveGroupRequest, ListGroupsRequest,
};
use thalweg_wire::ApiKey;

use super::Case;
use super::groups::{group, joined, stable, wait_coordinator};
use crate::run::{Outcome, Run, Stop, Topic};

pub const CASES: &[Case] = &[
    Case::new(ApiKey::ConsumerGroupHeartbeat, "new", new_member),
    Case::new(ApiKey::ConsumerGroupHeartbeat, "two", two_members),
    Case::new(ApiKey::ConsumerGroupHeartbeat, "static", static_member),
    Case::new(ApiKey::ConsumerGroupHeartbeat, "bad", bad_heartbeats),
    Case::new(ApiKey::ConsumerGroupHeartbeat, "classic", to_classic_group),
    Case::new(ApiKey::ConsumerGroupHeartbeat, "expression", expressions).since(1),
    Case::new(ApiKey::ConsumerGroupHeartbeat, "assignor", another_assignor),
    Case::new(ApiKey::ConsumerGroupDescribe, "states", described),
    Case::new(ApiKey::ConsumerGroupDescribe, "revoking", revoking),
    Case::new(ApiKey::LeaveGroup, "consumer-protocol", removed).since(3),
];

/// Builds a joining heartbeat. Since version 1, the client chooses the member id.
pub fn join(group: &GroupId, member: &'static str) -> ConsumerGroupHeartbeatRequest {
    ConsumerGroupHeartbeatRequest::default()
        .with_group_id(group.clone())
        .with_member_id(member.into())
        .with_rebalance_timeout_ms(30_000)
        .with_subscribed_topic_names(Some(Vec::new()))
        .with_topic_partitions(Some(Vec::new()))
}

fn reads(group: &GroupId, member: &'static str, topic: &Topic) -> ConsumerGroupHeartbeatRequest {
    join(group, member).with_subscribed_topic_names(Some(vec![topic.name.clone()]))
}

fn owns(
    request: &ConsumerGroupHeartbeatRequest,
    epoch: i32,
    topic: &Topic,
    partitions: &[i32],
) -> ConsumerGroupHeartbeatRequest {
    let owned = TopicPartitions::default()
        .with_topic_id(topic.id)
        .with_partitions(partitions.to_vec());
    request
        .clone()
        .with_member_epoch(epoch)
        .with_topic_partitions(Some(vec![owned]))
}

/// Returns the script's group id once its coordinator has loaded.
fn coordinated(run: &mut Run) -> Result<GroupId, Stop> {
    let group = group(run);
    wait_coordinator(run, &group)?;
    run.wait("a loaded coordinator", |run| {
        let classic = HeartbeatRequest::default().with_group_id(group.clone());
        let request = join(&group, "nobody").with_member_epoch(7);
        let reply = run.unrecorded(&request, 1)?;
        run.unrecorded(&classic, 3)?;
        Ok((![14, 15, 16].contains(&reply.error_code)).then_some(()))
    })?;
    Ok(group)
}

fn new_member(run: &mut Run, version: i16) -> Outcome {
    let group = coordinated(run)?;
    let member = if version >= 1 { "golden-member" } else { "" };
    run.call("join", &join(&group, member), version)?;
    Ok(())
}

fn two_members(run: &mut Run, version: i16) -> Outcome {
    let group = coordinated(run)?;
    let topic = run.assignable_topic(2)?;
    let (one, two) = (reads(&group, "one", &topic), reads(&group, "two", &topic));
    let first = run.call("the first joins", &one, version)?.member_epoch;
    let second = run.call("the second joins", &two, version)?.member_epoch;
    let keeps = run.call(
        "the first is told",
        &owns(&one, first, &topic, &[0, 1]),
        version,
    )?;
    let kept = keeps
        .assignment
        .into_iter()
        .flat_map(|it| it.topic_partitions);
    let kept: Vec<i32> = kept.flat_map(|it| it.partitions).collect();
    run.call(
        "the second waits",
        &two.clone().with_member_epoch(second),
        version,
    )?;
    run.call(
        "the first has let go",
        &owns(&one, first, &topic, &kept),
        version,
    )?;
    run.call(
        "the second gets it",
        &two.clone().with_member_epoch(second),
        version,
    )?;
    let late = owns(&one, first, &topic, &[0, 1]);
    run.call("an old epoch", &late, version)?;
    run.call(
        "an epoch of the future",
        &owns(&one, 9, &topic, &kept),
        version,
    )?;
    let brief = ConsumerGroupHeartbeatRequest::default()
        .with_group_id(group.clone())
        .with_member_id("one".into())
        .with_rebalance_timeout_ms(-1)
        .with_member_epoch(second);
    run.call("nothing new", &brief, version)?;
    run.call("it leaves", &brief.clone().with_member_epoch(-1), version)?;
    run.call("it has left", &brief, version)?;
    run.call(
        "the second gets all",
        &two.with_member_epoch(second),
        version,
    )?;
    Ok(())
}

fn static_member(run: &mut Run, version: i16) -> Outcome {
    let group = coordinated(run)?;
    let topic = run.assignable_topic(2)?;
    let of = |member| reads(&group, member, &topic).with_instance_id(Some("an instance".into()));
    run.call("join", &of("one"), version)?;
    run.call("another of the same name", &of("two"), version)?;
    let away = ConsumerGroupHeartbeatRequest::default()
        .with_group_id(group.clone())
        .with_member_id("one".into())
        .with_instance_id(Some("an instance".into()))
        .with_rebalance_timeout_ms(-1)
        .with_member_epoch(-2);
    run.call("it will be back", &away, version)?;
    run.call("it is back", &of("two"), version)?;
    run.call(
        "the first is fenced",
        &owns(&of("one"), 1, &topic, &[0]),
        version,
    )?;
    run.call("the first leaves", &away, version)?;
    let unknown = away.with_instance_id(Some("nobody".into()));
    run.call("an unknown instance", &unknown, version)?;
    Ok(())
}

fn bad_heartbeats(run: &mut Run, version: i16) -> Outcome {
    let group = coordinated(run)?;
    let good = join(&group, "one");
    for (label, request) in [
        ("no group", good.clone().with_group_id(GroupId("".into()))),
        (
            "no instance",
            good.clone().with_instance_id(Some("".into())),
        ),
        ("no rack", good.clone().with_rack_id(Some("".into()))),
        ("no time", good.clone().with_rebalance_timeout_ms(-1)),
        (
            "no subscription",
            good.clone().with_subscribed_topic_names(None),
        ),
        ("no partitions", good.clone().with_topic_partitions(None)),
        (
            "no such assignor",
            good.clone().with_server_assignor(Some("sticky".into())),
        ),
        ("no such group", good.clone().with_member_epoch(1)),
        (
            "no member leaves",
            good.clone().with_member_id("".into()).with_member_epoch(-1),
        ),
        ("static without a name", good.clone().with_member_epoch(-2)),
        ("epoch -3", good.clone().with_member_epoch(-3)),
        (
            "good",
            good.clone().with_server_assignor(Some("range".into())),
        ),
        ("unknown member", join(&group, "two").with_member_epoch(1)),
        (
            "unknown member leaves",
            join(&group, "two").with_member_epoch(-1),
        ),
    ] {
        run.call(label, &request, version)?;
    }
    Ok(())
}

fn to_classic_group(run: &mut Run, version: i16) -> Outcome {
    let group = coordinated(run)?;
    let old = joined(run, &group)?;
    let heartbeat = HeartbeatRequest::default()
        .with_group_id(group.clone())
        .with_generation_id(old.generation)
        .with_member_id(old.id.clone());
    run.call("join", &join(&group, "new"), version)?;
    run.call("the classic member joins again", &heartbeat, 3)?;
    let all = ConsumerGroupDescribeRequest::default().with_group_ids(vec![group]);
    run.call("both", &all, version)?;
    Ok(())
}

fn expressions(run: &mut Run, version: i16) -> Outcome {
    let group = coordinated(run)?;
    let of = |text: &'static str| {
        let request = join(&group, "one").with_subscribed_topic_names(None);
        request.with_subscribed_topic_regex(Some(text.into()))
    };
    run.call("none", &of(""), version)?;
    run.call("broken", &of("(").with_member_epoch(1), version)?;
    run.call("look-ahead", &of("(?=a)").with_member_epoch(1), version)?;
    Ok(())
}

fn described(run: &mut Run, version: i16) -> Outcome {
    let group = coordinated(run)?;
    let topic = run.assignable_topic(1)?;
    let of = |groups: Vec<GroupId>| ConsumerGroupDescribeRequest::default().with_group_ids(groups);
    run.call("unknown", &of(vec![group.clone()]), version)?;
    run.call("none", &of(Vec::new()), version)?;
    let member = reads(&group, "one", &topic);
    run.unrecorded(&member, 1)?;
    run.call("stable", &of(vec![group.clone()]), version)?;
    let operations = of(vec![group.clone()]).with_include_authorized_operations(true);
    run.call("operations", &operations, version)?;
    let older = DescribeGroupsRequest::default().with_groups(vec![group.clone()]);
    run.call("by the older question", &older, 5)?;
    let reply = run.unrecorded(&ListGroupsRequest::default(), 5)?;
    let row = reply.groups.iter().find(|row| row.group_id == group);
    let row = row.ok_or_else(|| Stop::Failed("a stable group is not listed".into()))?;
    run.record_part("its row among all", row);
    let delete = DeleteGroupsRequest::default().with_groups_names(vec![group.clone()]);
    run.call("not empty", &delete, 2)?;
    run.unrecorded(&member.with_member_epoch(-1).with_topic_partitions(None), 1)?;
    run.call("empty", &of(vec![group.clone()]), version)?;
    run.call("deleted", &delete, 2)?;
    let classic = GroupId(run.name("classic"));
    stable(run, &classic)?;
    run.call("a classic group", &of(vec![classic]), version)?;
    Ok(())
}

/// Describes a group without recording it, with the members in the order of their ids.
fn description(run: &Run, group: &GroupId, version: i16) -> Result<DescribedGroup, Stop> {
    let request = ConsumerGroupDescribeRequest::default().with_group_ids(vec![group.clone()]);
    let found = run.unrecorded(&request, version)?.groups.pop();
    let mut found = found.ok_or_else(|| Stop::Failed("no group is described".into()))?;
    found.members.sort_by_key(|it| it.member_id.clone());
    Ok(found)
}

/// Returns the partition numbers of each topic of an assignment.
fn numbers(assignment: &Assignment) -> Vec<BTreeSet<i32>> {
    let topics = assignment.topic_partitions.iter();
    let numbers = topics.map(|it| it.partitions.iter().copied().collect());
    numbers.collect()
}

/// Describes a member that was told to revoke two of four partitions, and has not confirmed it.
fn revoking(run: &mut Run, version: i16) -> Outcome {
    let group = coordinated(run)?;
    let topic = run.assignable_topic(4)?;
    let one = reads(&group, "one", &topic);
    let epoch = run.unrecorded(&one, 1)?.member_epoch;
    run.unrecorded(&reads(&group, "two", &topic), 1)?;
    run.unrecorded(&owns(&one, epoch, &topic, &[0, 1, 2, 3]), 1)?;
    for member in description(run, &group, version)?.members {
        let count = |it| numbers(it).iter().map(BTreeSet::len).sum::<usize>();
        let counts = [count(&member.assignment), count(&member.target_assignment)];
        let label = format!("{} owns and is to own", member.member_id.as_str());
        run.record_part(&label, &counts);
    }
    Ok(())
}

/// Restarts two static members with the assignor `range`, which pairs the partitions of two topics.
fn another_assignor(run: &mut Run, version: i16) -> Outcome {
    let group = coordinated(run)?;
    let topics = [run.topic_with("first", 3, &[])?, run.assignable_topic(3)?];
    let of = |member, instance: &'static str, assignor: &'static str| {
        join(&group, member)
            .with_subscribed_topic_names(Some(topics.iter().map(|it| it.name.clone()).collect()))
            .with_instance_id(Some(instance.into()))
            .with_server_assignor(Some(assignor.into()))
    };
    let members = [("a", "c", "one"), ("b", "d", "two")];
    for (old, _, instance) in members {
        run.unrecorded(&of(old, instance, "uniform"), version)?;
    }
    let before = description(run, &group, 1)?.assignment_epoch;
    for (old, new, instance) in members {
        let away = of(old, instance, "uniform").with_member_epoch(-2);
        run.unrecorded(&away, version)?;
        run.unrecorded(&of(new, instance, "range"), version)?;
    }
    let after = description(run, &group, 1)?;
    let targets = after
        .members
        .iter()
        .map(|it| numbers(&it.target_assignment));
    let are_paired = Vec::from_iter(targets.map(|it| matches!(&it[..], [a, b] if a == b)));
    run.record_part("its assignor", &after.assignor_name);
    run.record_part("assigned again", &(after.assignment_epoch > before));
    run.record_part("paired partitions", &are_paired);
    Ok(())
}

/// Removes members of the consumer protocol by their ids, as an admin client does.
fn removed(run: &mut Run, version: i16) -> Outcome {
    let group = coordinated(run)?;
    let instance = || Some("an instance".into());
    run.unrecorded(&join(&group, "dynamic"), 1)?;
    run.unrecorded(&join(&group, "static").with_instance_id(instance()), 1)?;
    for (label, member, instance) in [
        ("unknown", "nobody", None),
        ("the instance of another", "dynamic", instance()),
        ("dynamic", "dynamic", None),
        ("static", "static", instance()),
    ] {
        let leaver = MemberIdentity::default().with_member_id(member.into());
        let request = LeaveGroupRequest::default()
            .with_group_id(group.clone())
            .with_members(vec![leaver.with_group_instance_id(instance)]);
        run.call(label, &request, version)?;
        let left = description(run, &group, 1)?.members.len();
        run.record_part(&format!("members after {label}"), &left);
    }
    Ok(())
}
