//! Copies the configs that decide which records a share group gets (KIP-932). For a consumer group
//! these are settings of its clients, which move with them.

use super::Group;
use crate::configs::{Configs, describe_keys};
use crate::tasks::{Context, check_code};
use thalweg_base::Quoted;
use thalweg_base::failure::Failure;
use thalweg_client::requests::alteration;
use thalweg_wire::messages::IncrementalAlterConfigsRequest;

const GROUP_RESOURCE: i8 = 32;
/// With the defaults, a group would skip the records of a partition in which it has no start offset
/// yet, and would get aborted ones.
const KEYS: [&str; 2] = ["share.auto.offset.reset", "share.isolation.level"];

/// Gives `to` the configs of `from`, if that is a share group.
pub async fn copy_share_configs(
    context: &Context<'_>,
    from: &Group,
    to: &Group,
) -> Result<(), Failure> {
    if !from.is_share_group {
        return Ok(());
    }
    let (mut changed, present) = (describe(context, from).await?, describe(context, to).await?);
    changed.retain(|key, value| present.get(key) != Some(value));
    if changed.is_empty() {
        return Ok(());
    }
    let resource = alteration(GROUP_RESOURCE, &to.name, &changed, &[]);
    let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
    let results = context
        .call(&to.coordinator, 0..=1, request)
        .await?
        .responses;
    let (name, side) = (Quoted(&to.name), to.coordinator.side);
    let what = format_args!("changing the configs of the group {name} on {side}");
    results
        .iter()
        .try_for_each(|it| check_code(it.error_code, it.error_message.as_deref(), what))
}

async fn describe(context: &Context<'_>, group: &Group) -> Result<Configs, Failure> {
    describe_keys(
        context,
        &group.coordinator,
        (GROUP_RESOURCE, &group.name),
        &KEYS,
    )
    .await
}
