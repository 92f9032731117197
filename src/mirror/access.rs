//! Copies ACLs and client quotas. Only those that the mirror has created are changed or removed.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::RunOptions;
use crate::client::{Client, Topology};
use crate::state::{Change, Key, State};
use crate::tasks::{check_code, is_unsupported, text};
use crate::topics::Round;
use thalweg_access::acl::{Acl, Operation, PatternType, Permission, ResourceType};
use thalweg_base::Quoted;
use thalweg_base::failure::Failure;
use thalweg_wire::ErrorCode;
use thalweg_wire::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use thalweg_wire::messages::create_acls_request::AclCreation;
use thalweg_wire::messages::delete_acls_request::DeleteAclsFilter;
use thalweg_wire::messages::{
    AlterClientQuotasRequest, CreateAclsRequest, DeleteAclsRequest, DescribeAclsRequest,
    DescribeClientQuotasRequest,
};

/// The code that matches every value in a filter of ACLs.
const ANY: i8 = 1;
/// The most ACLs in one request.
const ACLS_PER_REQUEST: usize = 1_000;

/// An ACL, or one key of a client quota.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Grant {
    Acl(Acl),
    Quota {
        /// The type and name of each part of the entity. No name stands for the default.
        entity: Vec<(String, Option<String>)>,
        key: String,
    },
}

/// Grants with their values. That of an ACL is 0.
pub type Grants = BTreeMap<Grant, f64>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Acls,
    Quotas,
}

/// The changes that make the target follow the source.
#[derive(Debug, Default, PartialEq)]
struct Plan {
    set: Grants,
    remove: Vec<Grant>,
    /// The quotas that someone else has set to another value on the target.
    conflicts: Vec<Grant>,
}

impl Grant {
    fn kind(&self) -> Kind {
        match self {
            Self::Acl(_) => Kind::Acls,
            Self::Quota { .. } => Kind::Quotas,
        }
    }

    fn acl(&self) -> Option<&Acl> {
        match self {
            Self::Acl(acl) => Some(acl),
            Self::Quota { .. } => None,
        }
    }

    /// Returns the topic, if this ACL has that permission for everyone on one topic.
    fn topic_for_everyone(
        &self,
        permission: Permission,
        operation: Operation,
    ) -> Option<&Arc<str>> {
        let acl = self.acl()?;
        let matches = (acl.resource, acl.pattern) == (ResourceType::Topic, PatternType::Literal)
            && (acl.permission, acl.operation) == (permission, operation)
            && (&*acl.principal, &*acl.host) == ("User:*", "*");
        matches.then_some(&acl.name)
    }

    /// Returns whether the grant is copied, given which topics are.
    pub fn is_copied(&self, is_selected: impl Fn(&str) -> bool) -> bool {
        let is_of_other_topic = self.acl().is_some_and(|acl| {
            (acl.resource, acl.pattern) == (ResourceType::Topic, PatternType::Literal)
                && &*acl.name != "*"
                && !is_selected(&acl.name)
        });
        !is_of_other_topic
    }

    /// Returns whether this is an ACL that applies to any of the named resources.
    fn covers<'a>(&self, resource: ResourceType, mut names: impl Iterator<Item = &'a str>) -> bool {
        let acl = self.acl().filter(|acl| acl.resource == resource);
        acl.is_some_and(|acl| match acl.pattern {
            PatternType::Literal => names.any(|it| it == &*acl.name || &*acl.name == "*"),
            PatternType::Prefixed => names.any(|it| it.starts_with(&*acl.name)),
        })
    }
}

fn plan(source: &Grants, target: &Grants, created: &BTreeSet<Grant>) -> Plan {
    let mut plan = Plan::default();
    for (grant, value) in source {
        match target.get(grant) {
            Some(present) if present == value => {}
            Some(_) if !created.contains(grant) => plan.conflicts.push(grant.clone()),
            _ => drop(plan.set.insert(grant.clone(), *value)),
        }
    }
    plan.remove.extend(
        created
            .iter()
            .filter(|it| !source.contains_key(it))
            .cloned(),
    );
    plan
}

/// Copies ACLs and quotas once, and adds what has failed to the round.
pub async fn follow(
    [source, target]: [&mut Client<'_>; 2],
    topologies: [&Topology; 2],
    state: &mut State,
    options: &RunOptions,
    round: &mut Round,
) {
    let kinds = [
        (Kind::Acls, options.skips_acls),
        (Kind::Quotas, options.skips_quotas),
    ];
    for (kind, _) in kinds.into_iter().filter(|(_, is_skipped)| !is_skipped) {
        let clients = [&mut *source, &mut *target];
        let result = follow_kind(kind, clients, topologies, state, options, round).await;
        round.errors.extend(result.err().map(|it| it.message));
    }
}

async fn follow_kind(
    kind: Kind,
    [source, target]: [&mut Client<'_>; 2],
    [source_view, target_view]: [&Topology; 2],
    state: &mut State,
    options: &RunOptions,
    round: &mut Round,
) -> Result<(), Failure> {
    let Some(mut all) = describe(source, kind).await? else {
        return Ok(());
    };
    round.remarks.extend(remove_fences(&mut all));
    let mut wanted = all.clone();
    wanted.retain(|it, _| it.is_copied(|topic| options.topics.contains(topic)));
    let Some(present) = describe(target, kind).await? else {
        round
            .remarks
            .extend((!wanted.is_empty()).then(no_authorizer));
        return Ok(());
    };
    let cluster = &source_view.cluster_id;
    let created = state
        .grants
        .iter()
        .filter(|it| it.0 == *cluster && it.1.kind() == kind);
    let created = BTreeSet::from_iter(created.map(|it| it.1.clone()));
    let mut plan = plan(&wanted, &present, &created);
    plan.remove.retain(|it| !all.contains_key(it));
    leave_moved_alone(&mut plan, &created, state, target_view);
    let conflict = |it: &Grant| format!("{it} has another value on the target, which is kept");
    round.remarks.extend(plan.conflicts.iter().map(conflict));
    // A grant is noted before it is created, so that a kill cannot make it look like the target's.
    let key = |grant: &Grant| Key::Grant(cluster.clone(), grant.clone());
    let new = plan.set.keys().filter(|it| !created.contains(it));
    let noted = new.map(|it| Change::set(key(it), &true)).collect();
    state.write(target, noted).await?;
    round.errors.extend(set(target, &plan.set, false).await?);
    remove(target, &plan.remove).await?;
    let removed = plan.remove.iter().map(|it| Change::remove(key(it)));
    state.write(target, removed.collect()).await
}

/// Drops the changes to the ACLs of promoted topics and moved groups, which belong to the target.
fn leave_moved_alone(plan: &mut Plan, created: &BTreeSet<Grant>, state: &State, target: &Topology) {
    let promoted = target
        .topics
        .iter()
        .filter(|it| state.promotions.contains_key(&it.1.id));
    let promoted = Vec::from_iter(promoted.map(|(name, _)| &**name));
    let has_moved = |grant: &Grant| {
        let groups = state.moved_groups.keys().map(String::as_str);
        grant.covers(ResourceType::Topic, promoted.iter().copied())
            || grant.covers(ResourceType::Group, groups)
    };
    plan.remove.retain(|it| !has_moved(it));
    plan.set
        .retain(|it, _| !created.contains(it) || !has_moved(it));
}

/// Removes the ACLs with which the operator stops the source's producers during a cutover, and
/// returns a remark for each. On the target, the denial would lock the producers out. The
/// permission that keeps such a topic readable would open it to everyone.
pub fn remove_fences(grants: &mut Grants) -> Vec<String> {
    let fenced = |it: &Grant| {
        it.topic_for_everyone(Permission::Deny, Operation::Write)
            .cloned()
    };
    let topics = BTreeSet::from_iter(grants.keys().filter_map(fenced));
    let removed = grants.extract_if(.., |grant, _| {
        let opened = grant.topic_for_everyone(Permission::Allow, Operation::All);
        fenced(grant).is_some() || opened.is_some_and(|it| topics.contains(it))
    });
    let remark =
        |(it, _)| format!("{it} is not copied, because it serves to stop the source's producers");
    removed.map(remark).collect()
}

pub fn no_authorizer() -> String {
    "the source's ACLs are not copied, because the target has no authorizer".to_owned()
}

/// Returns all grants of one kind, or `None` if the cluster does not have that kind.
pub async fn describe(client: &mut Client<'_>, kind: Kind) -> Result<Option<Grants>, Failure> {
    let described = match kind {
        Kind::Acls => describe_acls(client).await,
        Kind::Quotas => describe_quotas(client).await.map(Some),
    };
    described.or_else(|failure| {
        if is_unsupported(&failure) {
            Ok(None)
        } else {
            Err(failure)
        }
    })
}

async fn describe_acls(client: &mut Client<'_>) -> Result<Option<Grants>, Failure> {
    let request = DescribeAclsRequest::default()
        .with_resource_type_filter(ANY)
        .with_resource_name_filter(None)
        .with_pattern_type_filter(ANY)
        .with_principal_filter(None)
        .with_host_filter(None)
        .with_operation(ANY)
        .with_permission_type(ANY);
    let (side, response) = (client.side, client.call(1..=3, request).await?);
    if response.error_code == ErrorCode::SecurityDisabled.code() {
        return Ok(None);
    }
    let message = response.error_message.as_deref();
    check_code(
        response.error_code,
        message,
        format_args!("listing the ACLs of {side}"),
    )?;
    let mut grants = Grants::new();
    for (on, it) in response
        .resources
        .iter()
        .flat_map(|on| on.acls.iter().map(move |it| (on, it)))
    {
        let acl = || {
            Some(Acl {
                resource: ResourceType::of_code(on.resource_type)?,
                pattern: PatternType::of_code(on.pattern_type)?,
                name: on.resource_name.as_str().into(),
                principal: it.principal.as_str().into(),
                host: it.host.as_str().into(),
                operation: Operation::of_code(it.operation)?,
                permission: Permission::of_code(it.permission_type)?,
            })
        };
        let unknown = || Failure::failed(format!("{side} has an ACL of a kind that is not known"));
        grants.insert(Grant::Acl(acl().ok_or_else(unknown)?), 0.0);
    }
    Ok(Some(grants))
}

async fn describe_quotas(client: &mut Client<'_>) -> Result<Grants, Failure> {
    let response = client
        .call(0..=1, DescribeClientQuotasRequest::default())
        .await?;
    let what = format_args!("listing the quotas of {}", client.side);
    check_code(response.error_code, response.error_message.as_deref(), what)?;
    let mut grants = Grants::new();
    for entry in response.entries.iter().flatten() {
        let mut entity = Vec::from_iter(entry.entity.iter().map(|part| {
            (
                part.entity_type.to_string(),
                part.entity_name.as_deref().map(str::to_owned),
            )
        }));
        entity.sort_unstable();
        for value in &entry.values {
            let (entity, key) = (entity.clone(), value.key.to_string());
            grants.insert(Grant::Quota { entity, key }, value.value);
        }
    }
    Ok(grants)
}

/// Creates grants, and returns a message for each that is refused. With `validate_only`, ACLs are
/// left out, because their request cannot be validated.
pub async fn set(
    client: &mut Client<'_>,
    grants: &Grants,
    validate_only: bool,
) -> Result<Vec<String>, Failure> {
    let mut errors = Vec::new();
    let acls = Vec::from_iter(
        grants
            .keys()
            .filter_map(Grant::acl)
            .filter(|_| !validate_only),
    );
    for acls in acls.chunks(ACLS_PER_REQUEST) {
        let creations = acls.iter().map(|acl| {
            AclCreation::default()
                .with_resource_type(acl.resource.code())
                .with_resource_name(text(&acl.name))
                .with_resource_pattern_type(acl.pattern.code())
                .with_principal(text(&acl.principal))
                .with_host(text(&acl.host))
                .with_operation(acl.operation.code())
                .with_permission_type(acl.permission.code())
        });
        let request = CreateAclsRequest::default().with_creations(creations.collect());
        let response = client.call(1..=3, request).await?;
        for (acl, it) in acls.iter().zip(&response.results) {
            let what = format_args!("creating the ACL {acl}");
            errors.extend(check_code(it.error_code, it.error_message.as_deref(), what).err());
        }
    }
    for (grant, value) in grants {
        match alter_quota(client, grant, Some(*value), validate_only).await {
            Err(failure) if failure.is_retriable() => return Err(failure),
            result => errors.extend(result.err()),
        }
    }
    Ok(errors.into_iter().map(|it| it.message).collect())
}

async fn remove(client: &mut Client<'_>, grants: &[Grant]) -> Result<(), Failure> {
    for acls in Vec::from_iter(grants.iter().filter_map(Grant::acl)).chunks(ACLS_PER_REQUEST) {
        let filters = acls.iter().map(|acl| {
            DeleteAclsFilter::default()
                .with_resource_type_filter(acl.resource.code())
                .with_resource_name_filter(Some(text(&acl.name)))
                .with_pattern_type_filter(acl.pattern.code())
                .with_principal_filter(Some(text(&acl.principal)))
                .with_host_filter(Some(text(&acl.host)))
                .with_operation(acl.operation.code())
                .with_permission_type(acl.permission.code())
        });
        let request = DeleteAclsRequest::default().with_filters(filters.collect());
        let response = client.call(1..=3, request).await?;
        for (acl, it) in acls.iter().zip(&response.filter_results) {
            let code = it
                .matching_acls
                .iter()
                .fold(it.error_code, |code, it| match code {
                    0 => it.error_code,
                    _ => code,
                });
            let what = format_args!("removing the ACL {acl}");
            check_code(code, it.error_message.as_deref(), what)?;
        }
    }
    for grant in grants {
        alter_quota(client, grant, None, false).await?;
    }
    Ok(())
}

/// Sets or removes a quota. Each has its own request, so that a refused key affects no other.
async fn alter_quota(
    client: &mut Client<'_>,
    grant: &Grant,
    value: Option<f64>,
    validate_only: bool,
) -> Result<(), Failure> {
    let Grant::Quota { entity, key } = grant else {
        return Ok(());
    };
    let entity = entity.iter().map(|(kind, name)| {
        EntityData::default()
            .with_entity_type(text(kind))
            .with_entity_name(name.as_deref().map(text))
    });
    let operation = OpData::default()
        .with_key(text(key))
        .with_value(value.unwrap_or_default())
        .with_remove(value.is_none());
    let entry = EntryData::default()
        .with_entity(entity.collect())
        .with_ops(vec![operation]);
    let request = AlterClientQuotasRequest::default()
        .with_entries(vec![entry])
        .with_validate_only(validate_only);
    let response = client.call(0..=1, request).await?;
    response.entries.iter().try_for_each(|it| {
        check_code(
            it.error_code,
            it.error_message.as_deref(),
            format_args!("changing {grant}"),
        )
    })
}

impl fmt::Display for Grant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (entity, key) = match self {
            Self::Acl(acl) => return write!(f, "the ACL {acl}"),
            Self::Quota { entity, key } => (entity, key),
        };
        write!(f, "the quota {key} of")?;
        entity.iter().try_for_each(|(kind, name)| match name {
            Some(name) => write!(f, " {kind} {}", Quoted(name)),
            None => write!(f, " the default {kind}"),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn quota(user: &str) -> Grant {
        Grant::Quota {
            entity: vec![("user".to_owned(), Some(user.to_owned()))],
            key: "producer_byte_rate".to_owned(),
        }
    }

    fn for_everyone(topic: &str, permission: Permission, operation: Operation) -> (Grant, f64) {
        let acl = Acl {
            resource: ResourceType::Topic,
            pattern: PatternType::Literal,
            name: topic.into(),
            principal: "User:*".into(),
            host: "*".into(),
            operation,
            permission,
        };
        (Grant::Acl(acl), 0.0)
    }

    #[test]
    fn a_permission_for_everyone_is_copied_unless_its_topic_is_fenced() {
        let open = |topic| for_everyone(topic, Permission::Allow, Operation::All);
        let fence = for_everyone("fenced", Permission::Deny, Operation::Write);
        let mut grants = Grants::from([open("public"), open("fenced"), fence]);

        let remarks = remove_fences(&mut grants);

        assert_eq!((grants, remarks.len()), (Grants::from([open("public")]), 2));
    }

    fn grants(values: &[(&str, f64)]) -> Grants {
        values.iter().map(|(user, it)| (quota(user), *it)).collect()
    }

    #[test]
    fn only_what_the_mirror_has_created_is_changed_or_removed() {
        let source = grants(&[("new", 1.0), ("ours", 2.0), ("theirs", 3.0)]);
        let target = grants(&[
            ("ours", 9.0),
            ("theirs", 9.0),
            ("gone", 9.0),
            ("local", 9.0),
        ]);

        let plan = plan(
            &source,
            &target,
            &BTreeSet::from(["ours", "gone"].map(quota)),
        );

        assert_eq!(plan.set, grants(&[("new", 1.0), ("ours", 2.0)]));
        assert_eq!(
            (plan.remove, plan.conflicts),
            (vec![quota("gone")], vec![quota("theirs")])
        );
    }
}
