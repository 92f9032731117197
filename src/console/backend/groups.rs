//! The routes that describe and delete a group, and reset its offsets.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use crate::api::ApiError;

use super::api_error;
use super::body::{Body, checked_name, exact, integer, invalid};
use thalweg_base::failure::{Cause, Failure};
use thalweg_client::Admin;
use thalweg_client::admin::groups::{ALL_TOPICS, OffsetReset, Outdated, ResetOffsets, ResetTo};
use thalweg_wire::ErrorCode;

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
    body.allow_only(match name {
        Some(_) => &["topic", "to", "rows", "execute"],
        None => &["name", "topic", "to", "rows", "execute"],
    })?;
    let group = name.map_or_else(|| body.text("name"), Ok)?;
    let execute = body.get("execute").map_or(Some(false), Value::as_bool);
    let execute = execute.ok_or_else(|| invalid("execute", "true or false"))?;
    let done = match body.get("rows") {
        None => (admin.reset_offsets(&parse_reset(group, execute, body)?)).map_err(reset_error)?,
        Some(_) if !execute || body.get("to").or(body.get("topic")).is_some() => {
            return Err(invalid(
                "rows",
                "sent with execute, and without to and topic",
            ));
        }
        Some(rows) => {
            let preview = parse_rows(rows).ok_or_else(|| invalid("rows", "those of a preview"))?;
            let done = (admin.commit_previewed(group, preview)).map_err(reset_error)?;
            done.map_err(|Outdated(why)| {
                let message = format!("nothing was changed: {why}; preview the reset again");
                ApiError::new(409, "preview_outdated", message)
            })?
        }
    };
    let rows = done.targets.iter().map(|(at, offset)| {
        json!({
            "topic": at.0,
            "partition": at.1,
            "current": exact(done.current.get(at).copied()),
            "new": offset.to_string(),
        })
    });
    Ok(json!({"executed": execute, "rows": rows.collect::<Value>()}))
}

/// Words the error with which a coordinator refuses a commit from outside a group that has members.
fn reset_error(mut failure: Failure) -> ApiError {
    let refusals = [ErrorCode::UnknownMemberId, ErrorCode::NonEmptyGroup];
    if (refusals.map(|it| Cause::Broker(it.code()))).contains(&failure.cause) {
        failure.message = "nothing was changed: the group has members; stop them first".to_owned();
    }
    api_error(failure)
}

fn parse_rows(rows: &Value) -> Option<ResetOffsets> {
    let mut preview = ResetOffsets::default();
    for row in rows.as_array()? {
        let topic = checked_name(row["topic"].as_str()?).ok()?.to_owned();
        let current = match row.get("current")? {
            Value::Null => None,
            offset => Some(integer(offset)?),
        };
        let at = (topic, integer(&row["partition"])?);
        preview.add(at, current, integer(&row["new"])?);
    }
    Some(preview)
}

fn parse_reset<'a>(
    group: &'a str,
    execute: bool,
    body: &'a Body,
) -> Result<OffsetReset<'a>, ApiError> {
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
        group,
        topic: topic.unwrap_or(ALL_TOPICS),
        topic_option: "the field topic",
        execute,
        to: to.ok_or_else(|| invalid("to", expected))?,
    })
}
