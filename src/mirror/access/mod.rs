//! Copies ACLs and client quotas. Only those that the mirror has created are changed or removed.

mod compare;
mod readers;
mod requests;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::RunOptions;
use crate::routing::{Client, Topology};
use crate::state::{Change, Key, State};
use crate::tasks::{fail_with_all, millis};
use crate::topics::Round;
use thalweg_access::acl::{Acl, Operation, PatternType, Permission, ResourceType};
use thalweg_base::Quoted;
use thalweg_base::failure::Failure;
use thalweg_client::nonblocking::access::Entity;

pub use compare::{check_access_copied, compare_access, exposures_in};
use readers::Readers;
pub use requests::{describe, set};

/// An ACL, or one key of a client quota.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Grant {
    Acl(Acl),
    Quota { entity: Entity, key: String },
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

impl Kind {
    /// Returns the kinds that `--skip` does not name.
    pub fn selected(options: &RunOptions) -> impl Iterator<Item = Self> {
        let acls = (!options.skips_acls).then_some(Self::Acls);
        let quotas = (!options.skips_quotas).then_some(Self::Quotas);
        acls.into_iter().chain(quotas)
    }
}

impl Grant {
    fn kind(&self) -> Kind {
        match self {
            Self::Acl(_) => Kind::Acls,
            Self::Quota { .. } => Kind::Quotas,
        }
    }

    pub fn acl(&self) -> Option<&Acl> {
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

    /// Returns whether the grant is copied whichever topics are.
    pub fn is_shared(&self) -> bool {
        self.is_copied(|_| false)
    }

    /// Returns whether this is an ACL that applies to a resource.
    pub fn covers(&self, resource: ResourceType, name: &str) -> bool {
        let acl = self.acl().filter(|acl| acl.resource == resource);
        acl.is_some_and(|acl| match acl.pattern {
            PatternType::Literal => [name, "*"].contains(&&*acl.name),
            PatternType::Prefixed => name.starts_with(&*acl.name),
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

/// The ACLs that the target lacks after a round, without which no record may be copied.
#[derive(Debug)]
pub struct MissingAcls {
    /// `None` if it is not known which they are.
    acls: Option<Vec<Grant>>,
    failure: Failure,
}

impl MissingAcls {
    /// Returns why a topic must not be copied, if so.
    pub fn obstacle_to(&self, topic: &str) -> Option<Failure> {
        let covers = |it: &Grant| it.covers(ResourceType::Topic, topic);
        let is_affected = self.acls.as_ref().is_none_or(|it| it.iter().any(covers));
        is_affected.then(|| Failure {
            message: format!(
                "its ACLs must be copied first, unless you use --skip acls: {}",
                self.failure.message
            ),
            ..self.failure
        })
    }
}

/// Fails if none of `topics` may be copied, so that a `run` ends before it has created any. Other
/// failures are left to `follow`.
pub async fn check_any_protected(
    clients: [&mut Client<'_>; 2],
    topologies: [&Topology; 2],
    state: &State,
    topics: &[&str],
) -> Result<(), Failure> {
    let [source, _] = topologies;
    let created = created_for(state, &source.cluster_id, Kind::Acls);
    let Ok(Some(readers)) = Readers::read(clients, topologies, &created).await else {
        return Ok(());
    };
    match topics.iter().all(|it| readers.obstacle_to(it).is_some()) {
        true => fail_with_all(&readers.obstacles(topics.iter().copied())),
        false => Ok(()),
    }
}

/// Copies ACLs and quotas once, and adds what has failed to the round. The copies that more users
/// could read than their originals become obstacles.
pub async fn follow(
    [source, target]: [&mut Client<'_>; 2],
    topologies: [&Topology; 2],
    state: &mut State,
    options: &RunOptions,
    round: &mut Round,
) -> Option<MissingAcls> {
    let mut missing = None;
    for kind in Kind::selected(options) {
        let clients = [&mut *source, &mut *target];
        let result = follow_kind(kind, clients, topologies, state, options, round).await;
        let lacking = result.unwrap_or_else(|failure| {
            round.errors.push(failure.clone());
            Some(MissingAcls {
                acls: None,
                failure,
            })
        });
        missing = missing.or(lacking.filter(|_| kind == Kind::Acls));
    }
    missing
}

async fn follow_kind(
    kind: Kind,
    [source, target]: [&mut Client<'_>; 2],
    [source_view, target_view]: [&Topology; 2],
    state: &mut State,
    options: &RunOptions,
    round: &mut Round,
) -> Result<Option<MissingAcls>, Failure> {
    let cluster = &source_view.cluster_id;
    let created = created_for(state, cluster, kind);
    let mut readers = None;
    let sides = match kind {
        Kind::Acls => {
            let (clients, views) = ([source, &mut *target], [source_view, target_view]);
            readers = Readers::read(clients, views, &created).await?;
            readers.iter().for_each(|it| hold_exposed(it, round));
            (readers.as_ref()).and_then(|it| Some(it.acls()?.map(Grants::clone)))
        }
        Kind::Quotas => match describe(source, kind).await? {
            Some(all) => describe(target, kind).await?.map(|present| [all, present]),
            None => None,
        },
    };
    let Some([mut all, present]) = sides else {
        return Ok(None);
    };
    round.remarks.extend(remove_uncopied(&mut all, &created));
    let mut wanted = all.clone();
    wanted.retain(|it, _| it.is_copied(|topic| options.topics.contains(topic)));
    let mut plan = plan(&wanted, &present, &created);
    plan.remove.retain(|it| !all.contains_key(it));
    let resources = Resources::of(state, target_view);
    if let Some(readers) = &readers {
        // Without its last ACL, such a copy would be open to everyone.
        let exposed = Vec::from_iter(resources.exposed_topics(readers));
        let protects = |it: &Grant| {
            exposed
                .iter()
                .any(|name| it.covers(ResourceType::Topic, name))
        };
        plan.remove.retain(|it| !protects(it));
    }
    plan.set
        .retain(|it, _| !created.contains(it) || !resources.has_moved(it));
    let kept = plan
        .remove
        .extract_if(.., |it| present.contains_key(it) && resources.has_moved(it));
    let remark = |it| format!("{it} is kept on the target, because all that it covers has moved");
    round.remarks.extend(kept.map(remark));
    let conflict = |it: &Grant| format!("{it} has another value on the target, which is kept");
    round.remarks.extend(plan.conflicts.iter().map(conflict));
    // A grant is noted before it is created, so that a kill cannot make it look like the target's.
    let key = |grant: &Grant| Key::Grant(cluster.clone(), grant.clone());
    let now_ms = target.context.net.wall_ms();
    let noted = plan.set.keys().map(|it| Change::set(key(it), &now_ms));
    state.write(target, noted.collect()).await?;
    let missing = set_all(target, kind, &plan.set, round).await?;
    requests::remove(target, &plan.remove).await?;
    // The note stays for as long as a request that has timed out may still create its grant.
    let delay_max_ms = 2 * millis(options.timing.request);
    let removed = plan.remove.iter().filter(|&it| {
        let set_ms = state.grants.get(&(cluster.clone(), it.clone()));
        set_ms.is_some_and(|it| now_ms.abs_diff(*it) > delay_max_ms)
    });
    let changes = removed.map(|it| Change::remove(key(it))).collect();
    state.write(target, changes).await.map(|()| missing)
}

/// Turns the copies that more users could read than their originals into obstacles.
fn hold_exposed(readers: &Readers, round: &mut Round) {
    round.copies.retain(|copy| {
        let obstacle = readers.obstacle_to(&copy.name);
        let is_kept = obstacle.is_none();
        (round.obstacles).extend(obstacle.map(|it| (copy.name.clone(), it)));
        is_kept
    });
}

/// Creates grants, and adds the refusals to the round. Returns those that the target then lacks.
async fn set_all(
    target: &mut Client<'_>,
    kind: Kind,
    grants: &Grants,
    round: &mut Round,
) -> Result<Option<MissingAcls>, Failure> {
    let refusals = set(target, grants, false).await?;
    let first = refusals.first().cloned();
    round.errors.extend(refusals);
    let Some(failure) = first.filter(|_| kind == Kind::Acls) else {
        return Ok(None);
    };
    let present = describe(target, kind).await?.unwrap_or_default();
    let lacking = grants.keys().filter(|it| !present.contains_key(it));
    Ok(Some(MissingAcls {
        acls: Some(lacking.cloned().collect()),
        failure,
    }))
}

/// Returns the grants that mirrors have copied from a cluster.
fn created_for(state: &State, cluster_id: &str, kind: Kind) -> BTreeSet<Grant> {
    let created = state
        .grants
        .keys()
        .filter(|it| it.0 == cluster_id && it.1.kind() == kind);
    created.map(|it| it.1.clone()).collect()
}

/// The copied topics and groups, and whether each has been promoted or moved.
struct Resources<'a>(Vec<(ResourceType, &'a str, bool)>);

impl<'a> Resources<'a> {
    fn of(state: &'a State, target: &'a Topology) -> Self {
        let topics = target
            .topics
            .iter()
            .filter(|it| state.bindings.contains_key(&it.1.id));
        let topics = topics.map(|(name, it)| {
            (
                ResourceType::Topic,
                &**name,
                state.promotions.contains_key(&it.id),
            )
        });
        let groups = state.copied_groups.keys().chain(state.moved_groups.keys());
        let groups = groups.map(|it| {
            (
                ResourceType::Group,
                it.as_str(),
                state.moved_groups.contains_key(it),
            )
        });
        Self(topics.chain(groups).collect())
    }

    fn exposed_topics(&self, readers: &Readers) -> impl Iterator<Item = &str> {
        let topics = (self.0.iter()).filter(|(kind, ..)| *kind == ResourceType::Topic);
        let names = topics.map(|(_, name, _)| *name);
        names.filter(|name| readers.obstacle_to(name).is_some())
    }

    /// Returns whether an ACL covers only resources that have moved, and so belongs to the target.
    fn has_moved(&self, grant: &Grant) -> bool {
        let mut covered = self
            .0
            .iter()
            .filter(|it| grant.covers(it.0, it.1))
            .peekable();
        covered.peek().is_some() && covered.all(|it| it.2)
    }
}

/// Removes the ACLs with which the operator stops the source's producers during a cutover, and
/// returns a remark for each. On the target, the denial would lock the producers out. The
/// permission that keeps such a topic readable would open it to everyone. But if that was copied
/// before the denial, and so is in `created`, clients may depend on it.
/// Also removes the quotas by IP address, which Thalweg lacks.
pub fn remove_uncopied(grants: &mut Grants, created: &BTreeSet<Grant>) -> Vec<String> {
    let fenced = |it: &Grant| {
        it.topic_for_everyone(Permission::Deny, Operation::Write)
            .cloned()
    };
    let topics = BTreeSet::from_iter(grants.keys().filter_map(fenced));
    let removed = grants.extract_if(.., |grant, _| {
        let opened = grant.topic_for_everyone(Permission::Allow, Operation::All);
        fenced(grant).is_some()
            || opened.is_some_and(|it| topics.contains(it) && !created.contains(grant))
    });
    let remark =
        |(it, _)| format!("{it} is not copied, because it serves to stop the source's producers");
    let mut remarks = Vec::from_iter(removed.map(remark));
    let by_address = grants.extract_if(.., |grant, _| match grant {
        Grant::Quota { entity, .. } => entity.iter().any(|it| it.0 == "ip"),
        Grant::Acl(_) => false,
    });
    let remark = |(it, _)| format!("{it} is not copied: Thalweg has no quotas by IP address");
    remarks.extend(by_address.map(remark));
    remarks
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

    pub(super) fn for_everyone(
        topic: &str,
        permission: Permission,
        operation: Operation,
    ) -> (Grant, f64) {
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

        let remarks = remove_uncopied(&mut grants, &BTreeSet::new());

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
