//! The routes that describe a group and reset its offsets.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use thalweg_console::api::ApiError;

use super::api_error;
use super::body::{Body, exact, integer, invalid};
use crate::arguments::Broker;
use crate::group::{self, ALL_TOPICS, Reset};

pub(super) fn describe(name: &str, broker: &Broker) -> Result<Value, ApiError> {
    let (found, positions) = group::gather(name, broker).map_err(api_error)?;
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

pub(super) fn reset(body: &Body, broker: &Broker) -> Result<Value, ApiError> {
    let reset = parse_reset(body, broker)?;
    let done = reset.perform().map_err(api_error)?;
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

fn parse_reset(body: &Body, broker: &Broker) -> Result<Reset, ApiError> {
    body.allow_only(&["name", "topic", "to", "execute"])?;
    let execute = body.get("execute").map_or(Some(false), Value::as_bool);
    let topic = body.get("topic").map(|_| body.text("topic")).transpose()?;
    let to = body.get("to").unwrap_or(&Value::Null);
    let only = to.as_object().filter(|it| it.len() == 1);
    let number = |field| only?.get(field).and_then(integer::<i64>);
    let reset = Reset {
        group: body.text("name")?.to_owned(),
        topic: topic.unwrap_or(ALL_TOPICS).to_owned(),
        to_earliest: to == "earliest",
        to_latest: to == "latest",
        to_offset: number("offset").filter(|it| *it >= 0),
        // ListOffsets gives negative timestamps other meanings.
        to_datetime: number("timestamp_ms").filter(|it| *it >= 0),
        shift_by: number("shift"),
        to_current: false,
        execute: execute.ok_or_else(|| invalid("execute", "true or false"))?,
        broker: broker.clone(),
    };
    let has_number = reset.to_offset.or(reset.to_datetime).or(reset.shift_by);
    if reset.to_earliest || reset.to_latest || has_number.is_some() {
        return Ok(reset);
    }
    let expected = r#""earliest", "latest", {"offset": N}, {"timestamp_ms": N} or {"shift": N}"#;
    Err(invalid("to", expected))
}
