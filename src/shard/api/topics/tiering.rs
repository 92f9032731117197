//! Completes and checks a command that configures a tiered topic, as far as that needs the broker's
//! config or a random value. `cluster::tiers` has the rules that the controller applies.

use crate::api::error::ApiError;
use crate::config::ShardConfig;
use crate::metadata::MetadataCopy;
use thalweg_cluster::{Command, ConfigEdit, Edit, Topic, Uuid, edited, enables_tiering};
use thalweg_log::{ConfigError, Overrides, TIER_ID, TierId};

const POLICY: &str = "cleanup.policy";

/// Adds a tier id and the inherited cleanup policy to a command that enables tiered storage. For a
/// new topic, `random_id` must be the topic's id: that shows leaders that it was always tiered.
///
/// # Errors
/// INVALID_CONFIG if the broker has no store, or the local retention exceeds the total one.
pub(in crate::api) fn complete_tiering(
    command: &mut Command,
    config: &ShardConfig,
    metadata: &MetadataCopy,
    random_id: impl FnOnce() -> Uuid,
) -> Result<(), ApiError> {
    let refused = |why: &str| ApiError::from(&ConfigError::Tiering { why: why.into() });
    let (before, after) = match overrides_after(command, metadata) {
        Some(Ok((before, after))) if enables_tiering(&after) => (before, after),
        Some(Err(error)) => return Err(ApiError::from(&error)),
        Some(Ok(_)) | None => return Ok(()),
    };
    let effective = metadata.topic_configs.with(&after);
    let effective = effective.map_err(|error| ApiError::from(&error))?;
    let is_new = before.is_none_or(|topic| topic.config.tier.id.is_none());
    if is_new && !config.broker.is_on("remote.log.storage.system.enable") {
        return Err(refused(
            "this broker has no tiered storage: start it with remote.log.storage.url",
        ));
    }
    (effective.check_local_retention()).map_err(|why| refused(&why))?;
    if !is_new {
        return Ok(());
    }
    let id = TierId::from_bytes(random_id().into_bytes());
    add_override(command, TIER_ID, id.to_string());
    if !after.contains_key(POLICY) {
        let policy = match (effective.cleanup.compact, effective.cleanup.delete) {
            (true, _) => "compact",
            (false, true) => "delete",
            (false, false) => "",
        };
        add_override(command, POLICY, policy.to_owned());
    }
    Ok(())
}

/// Returns the topic that a command configures, unless it is new, and its overrides afterwards.
/// Returns `None` for any other command.
fn overrides_after<'a>(
    command: &Command,
    metadata: &'a MetadataCopy,
) -> Option<Result<(Option<&'a Topic>, Overrides), ConfigError>> {
    let topic = |id: &Uuid| Some(&**metadata.image()?.topic_by_id(*id)?);
    let (sets_id, result) = match command {
        Command::CreateTopic { configs, .. } => {
            (configs.contains_key(TIER_ID), Ok((None, configs.clone())))
        }
        Command::AlterConfig { id, configs, .. } => (
            configs.contains_key(TIER_ID),
            Ok((topic(id), configs.clone())),
        ),
        Command::EditConfig { id, edits, .. } => {
            let (topic, sets_id) = (topic(id)?, edits.iter().any(|it| it.name == TIER_ID));
            (
                sets_id,
                edited(&topic.overrides, edits).map(|it| (Some(topic), it)),
            )
        }
        _ => return None,
    };
    // A client that chose the id could make its topic read, and later delete, another's objects.
    let name = TIER_ID.to_owned();
    Some(if sets_id {
        Err(ConfigError::UnknownName { name })
    } else {
        result
    })
}

fn add_override(command: &mut Command, name: &str, value: String) {
    let name = name.to_owned();
    match command {
        Command::CreateTopic { configs, .. } | Command::AlterConfig { configs, .. } => {
            configs.insert(name, value);
        }
        Command::EditConfig { edits, .. } => edits.push(ConfigEdit {
            name,
            what: Edit::Set(value),
        }),
        _ => unreachable!("{command:?} configures no topic"),
    }
}
