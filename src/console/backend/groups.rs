//! The routes that describe and delete a group, and reset its offsets.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use crate::api::ApiError;

use super::api_error;
use super::body::{Body, exact, integer, invalid};
use thalweg_client::Admin;
use thalweg_client::admin::groups::{ALL_TOPICS, OffsetReset, ResetTo};

pub(super) fn describe(name: &str, admin: &Admin) -> Result<Value, ApiError> {
    let (found, positions) = admin.describe_group(name).map_err(api_error)?;
    let mut owners = BTreeMap::new();
    for member in found.members.iter().rev() {
        owners.extend(member.partitions.iter().map(|at| (at, &member.id)));
    }
    let members = found.members.iter().map(|member| {
        let partitions = member.partitions.iter();
        let partitions = partitions.map(|at| json!({"topic": at.0, "partition": at.1}));
        json!({
            "member_id": member.id,
            "client_id": member.client,
            "host": member.host.trim_start_matches('/'),
            "partitions": partitions.collect::<Value>(),
        })
    });
    let offsets = positions.iter().map(|(at, position)| {
        json!({
            "topic": at.0,
            "partition": at.1,
            "committed": exact(position.offset),
            "end_offset": exact(position.end),
            "lag": exact(position.lag),
            "member_id": owners.get(at),
        })
    });
    Ok(json!({
        "name": name,
        "kind": found.kind,
        "state": found.state,
        "members": members.collect::<Value>(),
        "offsets": offsets.collect::<Value>(),
    }))
}

pub(super) fn delete(name: &str, body: &Body, admin: &Admin) -> Result<Value, ApiError> {
    body.allow_only(&["confirm"])?;
    body.check_confirmed(name, "this deletes the group and its committed offsets")?;
    admin.delete_group(name).map_err(api_error)?;
    Ok(json!({ "name": name }))
}

/// Resets the group that the path names, or else that of the field `name`.
pub(super) fn reset(name: Option<&str>, body: &Body, admin: &Admin) -> Result<Value, ApiError> {
    let reset = parse_reset(name, body)?;
    let done = admin.reset_offsets(&reset).map_err(api_error)?;
    let rows = done.targets.iter().map(|(at, offset)| {
        json!({
            "topic": at.0,
            "partition": at.1,
            "current": exact(done.current.get(at).copied()),
            "new": offset.to_string(),
        })
    });
    Ok(json!({"executed": reset.execute, "rows": rows.collect::<Value>()}))
}

fn parse_reset<'a>(name: Option<&'a str>, body: &'a Body) -> Result<OffsetReset<'a>, ApiError> {
    body.allow_only(match name {
        Some(_) => &["topic", "to", "execute"],
        None => &["name", "topic", "to", "execute"],
    })?;
    let execute = body.get("execute").map_or(Some(false), Value::as_bool);
    let topic = body.get("topic").map(|_| body.text("topic")).transpose()?;
    let to = body.get("to").unwrap_or(&Value::Null);
    let only = to.as_object().filter(|it| it.len() == 1);
    let number = |field| only?.get(field).and_then(integer::<i64>);
    let to = match (number("offset"), number("timestamp_ms")) {
        _ if to == "earliest" => Some(ResetTo::Earliest),
        _ if to == "latest" => Some(ResetTo::Latest),
        (Some(offset @ 0..), _) => Some(ResetTo::Offset(offset)),
        // ListOffsets gives negative timestamps other meanings.
        (_, Some(time @ 0..)) => Some(ResetTo::Timestamp(time)),
        _ => number("shift").map(ResetTo::Shift),
    };
    let expected = r#""earliest", "latest", {"offset": N}, {"timestamp_ms": N} or {"shift": N}"#;
    Ok(OffsetReset {
        group: name.map_or_else(|| body.text("name"), Ok)?,
        topic: topic.unwrap_or(ALL_TOPICS),
        topic_option: "the field topic",
        execute: execute.ok_or_else(|| invalid("execute", "true or false"))?,
        to: to.ok_or_else(|| invalid("to", expected))?,
    })
}
