//! DescribeClientQuotas and AlterClientQuotas 0-1 (KIP-546).

use std::collections::BTreeSet;

use super::{error_of, refusal};
use crate::api::error::{ApiError, invalid_request};
use crate::api::fields::text;
use crate::machine::Shard;
use crate::message::RequestContext;
use thalweg_access::AccessCommand;
use thalweg_access::quota::{EntityName, QuotaEntity, QuotaKind, Quotas};
use thalweg_base::Quoted;
use thalweg_wire::messages::alter_client_quotas_request as alter;
use thalweg_wire::messages::describe_client_quotas_request::ComponentData;
use thalweg_wire::messages::describe_client_quotas_response::{EntityData, EntryData, ValueData};
use thalweg_wire::messages::*;
use thalweg_wire::{ErrorCode, StrBytes};

/// `match_type` of a filter.
const EXACT: i8 = 0;
const DEFAULT: i8 = 1;
const ANY: i8 = 2;

const USER: &str = "user";
const CLIENT_ID: &str = "client-id";

pub fn describe(
    quotas: &Quotas,
    request: &DescribeClientQuotasRequest,
) -> DescribeClientQuotasResponse {
    if let Err(error) = check_filter(&request.components) {
        return refusal::describe_quotas(error);
    }
    let matching = quotas.iter().filter(|(entity, _)| matches(request, entity));
    let entries = matching.map(|(entity, values)| {
        let entity = parts_of(entity).map(|(kind, name)| {
            let name = match name {
                EntityName::Default => None,
                EntityName::Named(name) => Some(text(name)),
            };
            (EntityData::default().with_entity_type(kind.into())).with_entity_name(name)
        });
        let values = values.iter().map(|(kind, value)| {
            (ValueData::default().with_key(kind.key().into())).with_value(value.get())
        });
        (EntryData::default().with_entity(entity.collect())).with_values(values.collect())
    });
    DescribeClientQuotasResponse::default()
        .with_error_message(Some(StrBytes::default()))
        .with_entries(Some(entries.collect()))
}

fn parts_of(entity: &QuotaEntity) -> impl Iterator<Item = (&'static str, &EntityName)> {
    let parts = [(USER, &entity.user), (CLIENT_ID, &entity.client_id)].into_iter();
    parts.filter_map(|(kind, name)| Some((kind, name.as_ref()?)))
}

/// Returns whether an entity has every component of the filter and, if it is strict, no others.
fn matches(filter: &DescribeClientQuotasRequest, entity: &QuotaEntity) -> bool {
    let has = |component: &ComponentData| {
        let part = parts_of(entity).find(|(kind, _)| *kind == component.entity_type.as_str());
        part.is_some_and(|(_, name)| match name {
            _ if component.match_type == ANY => true,
            EntityName::Default => component.match_type == DEFAULT,
            EntityName::Named(name) => component._match.as_deref() == Some(name),
        })
    };
    let has_others = parts_of(entity).count() > filter.components.len();
    filter.components.iter().all(has) && !(filter.strict && has_others)
}

impl Shard {
    pub(crate) fn alter_quotas(
        &mut self,
        context: RequestContext,
        request: &AlterClientQuotasRequest,
    ) {
        let (mut entities, mut commands) = (BTreeSet::new(), Vec::new());
        let checked = request.entries.iter().map(|entry| {
            let command = entity_of(entry).and_then(|entity| {
                if !entities.insert(entity.clone()) {
                    return Err(ApiError::duplicate(entity));
                }
                command_of(entity, &entry.ops)
            });
            let error = command.map(|command| commands.push(command)).err();
            (entry.clone(), error)
        });
        let checked: Vec<_> = checked.collect();
        if request.validate_only {
            commands.clear();
        }
        self.propose_access(context, commands, move |outcomes| {
            let mut outcomes = outcomes.iter();
            let entries = checked.into_iter().map(|(entry, error)| {
                let error = error.unwrap_or_else(|| error_of(outcomes.next()));
                refusal::quota_result(&entry, &error)
            });
            AlterClientQuotasResponse::default().with_entries(entries.collect())
        });
    }
}

fn entity_of(entry: &alter::EntryData) -> Result<QuotaEntity, ApiError> {
    let mut entity = QuotaEntity::default();
    for part in &entry.entity {
        let slot = match part.entity_type.as_str() {
            USER => &mut entity.user,
            CLIENT_ID => &mut entity.client_id,
            "ip" => {
                return Err(invalid_request(
                    "quotas by IP address are not supported; see max.connections.per.ip and \
                     max.connection.creation.rate",
                ));
            }
            other => {
                let kind = Quoted(other);
                let message = format!("unknown entity type {kind}: it can be user or client-id");
                return Err(invalid_request(message));
            }
        };
        let name = part.entity_name.as_deref();
        if name == Some("") {
            return Err(invalid_request(format!(
                "the {} is empty",
                part.entity_type
            )));
        }
        let name = name.map_or(EntityName::Default, |name| EntityName::Named(name.into()));
        if slot.replace(name).is_some() {
            return Err(ApiError::duplicate(format!("type {}", part.entity_type)));
        }
    }
    if entry.entity.is_empty() {
        return Err(invalid_request(
            "a quota needs a user, a client id, or both",
        ));
    }
    Ok(entity)
}

fn command_of(entity: QuotaEntity, ops: &[alter::OpData]) -> Result<AccessCommand, ApiError> {
    let mut edits = Vec::new();
    for op in ops {
        let Some(kind) = QuotaKind::of_key(&op.key) else {
            let keys = QuotaKind::ALL.map(QuotaKind::key).join(", ");
            let key = Quoted(&op.key);
            return Err(invalid_request(format!(
                "unknown quota {key}: it can be {keys}"
            )));
        };
        if edits.iter().any(|(other, _)| *other == kind) {
            return Err(ApiError::duplicate(kind.key()));
        }
        let value = (!op.remove).then(|| kind.validate(op.value).map_err(invalid_request));
        edits.push((kind, value.transpose()?));
    }
    Ok(AccessCommand::AlterQuotas(entity, edits))
}

/// Validates a filter as Kafka does.
fn check_filter(components: &[ComponentData]) -> Result<(), ApiError> {
    let mut seen = BTreeSet::new();
    for component in components {
        let kind = component.entity_type.as_str();
        match kind {
            "" => return Err(invalid_request("an entity type of the filter is empty")),
            "user" | "client-id" | "ip" => {}
            _ => {
                let kind = Quoted(kind);
                let message =
                    format!("unknown entity type {kind}: it can be user, client-id or ip");
                return Err(ApiError::new(ErrorCode::UnsupportedVersion, message));
            }
        }
        if !seen.insert(kind) {
            return Err(invalid_request(format!(
                "the filter names entity type {kind} more than once"
            )));
        }
        match (component.match_type, component._match.is_some()) {
            (EXACT, true) | (DEFAULT | ANY, false) => {}
            (EXACT, false) => return Err(invalid_request("an exact match needs a name")),
            (DEFAULT | ANY, true) => {
                return Err(invalid_request("only an exact match can have a name"));
            }
            (other, _) => {
                return Err(invalid_request(format!(
                    "unknown match type {other}: it can be 0, 1 or 2"
                )));
            }
        }
    }
    if seen.contains("ip") && seen.len() > 1 {
        return Err(invalid_request(
            "ip cannot be combined with user or client-id",
        ));
    }
    Ok(())
}
