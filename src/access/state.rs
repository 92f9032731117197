//! The users, ACLs and quotas in the cluster metadata, and the commands that change them.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::acl::{Acl, AclFilter, Acls};
use crate::quota::{QuotaEntity, QuotaKind, QuotaValue, QuotaValues, Quotas};
use crate::sasl::{Mechanism, PasswordScope, ScramCredential, ScramMechanism, Users};
use thalweg_base::Quoted;

/// The most ACLs that one request adds or removes, as in Kafka.
pub const ACLS_PER_CHANGE_MAX: usize = 10_000;
/// The most names and ACLs that the filters of one command may visit. The controller is blocked
/// meanwhile. A single filter visits each name and each ACL at most once, and so always passes.
const ACL_VISITS_MAX: usize = 4 * ENTRIES_MAX;
/// The largest change in the metadata log.
const CHANGE_BYTES_MAX: usize = 4 << 20;
/// The most ACLs, users, and entities with quotas, each. A listing or a snapshot encodes all in one
/// turn, which must stay well below the time after which a silent node is fenced.
const ENTRIES_MAX: usize = 250_000;
/// ACLs, credentials or quotas per part of a snapshot.
const ENTRIES_PER_PART: usize = 256;

/// A request to change the users, ACLs or quotas. The proposer has validated its values.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AccessCommand {
    CreateAcls(Vec<Acl>),
    DeleteAcls(Vec<AclFilter>),
    /// Sets or deletes credentials, all or none.
    AlterCredentials(Vec<CredentialChange>),
    /// Adds the users of `sasl.initial.users.file` that do not exist, once per cluster.
    AddInitialUsers(Vec<CredentialChange>),
    /// Sets an entity's quotas, or removes those without a value.
    AlterQuotas(QuotaEntity, Vec<(QuotaKind, Option<QuotaValue>)>),
}

/// The new state of one credential; `None` deletes it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CredentialChange {
    pub user: Arc<str>,
    pub mechanism: ScramMechanism,
    pub credential: Option<Arc<ScramCredential>>,
}

/// The result of a command, as the metadata log stores it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AccessChange {
    AclsAdded(Vec<Acl>),
    AclsRemoved(Vec<Acl>),
    Credentials(Vec<CredentialChange>),
    InitialUsers(Vec<CredentialChange>),
    /// The complete new quotas of these entities.
    Quotas(Vec<(QuotaEntity, QuotaValues)>),
}

/// The reason why a command changes nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AccessRefusal {
    Unchanged,
    /// The command or its result exceeds a limit, which the message names.
    TooLarge(&'static str),
}

/// The users, ACLs and quotas. Clones share their content until one changes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AccessState {
    pub acls: Arc<Acls>,
    pub users: Arc<Users>,
    pub quotas: Arc<Quotas>,
    /// Whether the initial users were added. They do not return after they are removed.
    pub has_initial_users: bool,
}

impl AccessState {
    /// Returns the change that `command` makes, without applying it.
    pub fn decide(&self, command: &AccessCommand) -> Result<AccessChange, AccessRefusal> {
        let full = AccessRefusal::TooLarge("a cluster has at most 250,000 entries of this kind");
        match command {
            AccessCommand::CreateAcls(acls) if self.acls.len() + acls.len() > ENTRIES_MAX => {
                Err(full)
            }
            AccessCommand::CreateAcls(acls) => {
                let new = acls.iter().filter(|acl| !self.acls.contains(acl));
                one_change(new).map(AccessChange::AclsAdded)
            }
            AccessCommand::DeleteAcls(filters) => {
                if self.acls.visits_more_than(filters, ACL_VISITS_MAX) {
                    let why = "the request has too many filters without both a name and a \
                               principal; split it";
                    return Err(AccessRefusal::TooLarge(why));
                }
                let matching = filters.iter().flat_map(|filter| self.acls.matching(filter));
                one_change(matching).map(AccessChange::AclsRemoved)
            }
            AccessCommand::AlterCredentials(changes) => {
                let is_new = |it: &CredentialChange| !self.users.contains_key(&it.user);
                if self.users.len() >= ENTRIES_MAX && changes.iter().any(is_new) {
                    return Err(full);
                }
                Ok(AccessChange::Credentials(effects_of(changes, &self.users)))
            }
            AccessCommand::AddInitialUsers(_) if self.has_initial_users => {
                Err(AccessRefusal::Unchanged)
            }
            AccessCommand::AddInitialUsers(all) => {
                let new = all.iter().filter(|it| !self.users.contains_key(&it.user));
                Ok(AccessChange::InitialUsers(new.cloned().collect()))
            }
            AccessCommand::AlterQuotas(entity, edits) => {
                let before = self.quotas.get(entity).cloned().unwrap_or_default();
                let mut after = before.clone();
                for (kind, value) in edits {
                    match value {
                        Some(value) => after.insert(*kind, *value),
                        None => after.remove(kind),
                    };
                }
                match () {
                    () if after == before => Err(AccessRefusal::Unchanged),
                    () if before.is_empty() && self.quotas.iter().len() >= ENTRIES_MAX => Err(full),
                    () => Ok(AccessChange::Quotas(vec![(entity.clone(), after)])),
                }
            }
        }
    }

    pub fn apply(&mut self, change: &AccessChange) {
        match change {
            AccessChange::AclsAdded(added) => {
                let acls = Arc::make_mut(&mut self.acls);
                added.iter().for_each(|acl| acls.insert(acl.clone()));
            }
            AccessChange::AclsRemoved(removed) => {
                let acls = Arc::make_mut(&mut self.acls);
                // The ACLs are sorted, and removing from the end of a list moves the fewest.
                removed.iter().rev().for_each(|acl| acls.remove(acl));
            }
            AccessChange::Credentials(changes) | AccessChange::InitialUsers(changes) => {
                self.has_initial_users |= matches!(change, AccessChange::InitialUsers(_));
                let users = Arc::make_mut(&mut self.users);
                changes.iter().for_each(|change| change.apply(users));
            }
            AccessChange::Quotas(changed) => {
                let quotas = Arc::make_mut(&mut self.quotas);
                for (entity, values) in changed {
                    quotas.set(entity.clone(), values.clone());
                }
            }
        }
    }

    /// Returns small changes that build this state from nothing, for the parts of a snapshot.
    pub fn to_changes(&self) -> Vec<AccessChange> {
        fn in_parts<T>(all: impl Iterator<Item = T>) -> impl Iterator<Item = Vec<T>> {
            let mut all = all.peekable();
            std::iter::from_fn(move || {
                all.peek()?;
                Some(all.by_ref().take(ENTRIES_PER_PART).collect())
            })
        }
        let quotas = self.quotas.iter();
        let quotas = quotas.map(|(entity, values)| (entity.clone(), values.clone()));
        let initial = (self.has_initial_users).then(|| AccessChange::InitialUsers(Vec::new()));
        (in_parts(self.acls.iter().cloned()).map(AccessChange::AclsAdded))
            .chain(in_parts(CredentialChange::of(&self.users)).map(AccessChange::Credentials))
            .chain(in_parts(quotas).map(AccessChange::Quotas))
            .chain(initial)
            .collect()
    }
}

/// Collects the distinct ACLs of one change.
fn one_change<'a>(acls: impl Iterator<Item = &'a Acl>) -> Result<Vec<Acl>, AccessRefusal> {
    let (mut distinct, mut bytes) = (BTreeSet::new(), 0);
    for acl in acls {
        if distinct.insert(acl) {
            bytes += acl.stored_bytes();
        }
        if distinct.len() > ACLS_PER_CHANGE_MAX || bytes > CHANGE_BYTES_MAX {
            let why = "one request changes at most 10,000 ACLs and 4 MiB; split it";
            return Err(AccessRefusal::TooLarge(why));
        }
    }
    if distinct.is_empty() {
        return Err(AccessRefusal::Unchanged);
    }
    Ok(distinct.into_iter().cloned().collect())
}

/// Returns the effects of all `changes`, each of which sees those before it.
fn effects_of(changes: &[CredentialChange], users: &Users) -> Vec<CredentialChange> {
    let named = changes
        .iter()
        .filter_map(|it| users.get_key_value(&it.user));
    let mut named: Users = named.map(|(user, it)| (user.clone(), it.clone())).collect();
    let mut all = Vec::new();
    for change in changes {
        for effect in change.effects(&named) {
            effect.apply(&mut named);
            all.push(effect);
        }
    }
    all
}

impl CredentialChange {
    /// Returns the changes that create `users`.
    pub fn of(users: &Users) -> impl Iterator<Item = Self> {
        users.iter().flat_map(|(user, credentials)| {
            credentials.iter().map(|(mechanism, credential)| Self {
                user: user.clone(),
                mechanism: *mechanism,
                credential: Some(credential.clone()),
            })
        })
    }

    /// Returns this change with its revision, after any change of the user's other credential.
    ///
    /// Thalweg may have derived both credentials from one password. If the administrator then sets
    /// a password for one mechanism, the other credential is deleted, because the old password
    /// would still log in with it.
    fn effects(&self, users: &Users) -> Vec<Self> {
        let mut all = users.get(&self.user).into_iter().flatten();
        let Some((mechanism, other)) = all.clone().find(|(it, _)| **it != self.mechanism) else {
            return vec![self.clone()];
        };
        // Earlier releases have derived credentials only in pairs.
        let is_unknown_pair = users[&self.user].len() == ScramMechanism::ALL.len()
            && all.all(|(_, it)| it.scope == PasswordScope::Unknown);
        let is_other_implicit = match other.scope {
            PasswordScope::BothMechanisms | PasswordScope::UnknownOfPair => true,
            PasswordScope::OneMechanism => false,
            PasswordScope::Unknown => is_unknown_pair,
        };
        let change = |mechanism, credential: Option<ScramCredential>| Self {
            user: self.user.clone(),
            mechanism,
            credential: credential.map(Arc::new),
        };
        let mut credential = self.credential.as_deref().cloned();
        let mut effects = Vec::new();
        if is_other_implicit && self.has_scope(PasswordScope::OneMechanism) {
            effects.push(change(*mechanism, None));
        } else if is_unknown_pair {
            let marked = ScramCredential::clone(other).with_scope(PasswordScope::UnknownOfPair);
            effects.push(change(*mechanism, Some(marked)));
        }
        if let Some(credential) = &mut credential {
            credential.revision = other.revision.saturating_add(1);
        }
        effects.push(change(self.mechanism, credential));
        effects
    }

    fn has_scope(&self, scope: PasswordScope) -> bool {
        self.credential.as_ref().is_some_and(|it| it.scope == scope)
    }

    pub fn apply(&self, users: &mut Users) {
        let credentials = users.entry(self.user.clone()).or_default();
        match &self.credential {
            Some(credential) => credentials.insert(self.mechanism, credential.clone()),
            None => credentials.remove(&self.mechanism),
        };
        if credentials.is_empty() {
            users.remove(&self.user);
        }
    }
}

impl AccessChange {
    /// Describes each part of the change for the audit log, without any secret.
    pub fn describe(&self) -> Vec<String> {
        let credential = |change: &CredentialChange| {
            let verb = change.credential.as_ref().map_or("deleted", |_| "set");
            let (mechanism, user) = (Mechanism::Scram(change.mechanism), Quoted(&change.user));
            format!("{verb} the {mechanism} credential of {user}")
        };
        let quota = |(entity, values): &(QuotaEntity, QuotaValues)| {
            let values = values.iter();
            let values = values.map(|(kind, value)| format!("{}={}", kind.key(), value.get()));
            let values = values.collect::<Vec<_>>().join(", ");
            format!("set the quotas of {entity} to [{values}]")
        };
        match self {
            Self::AclsAdded(acls) => acls.iter().map(|acl| format!("added: {acl}")).collect(),
            Self::AclsRemoved(acls) => acls.iter().map(|acl| format!("removed: {acl}")).collect(),
            Self::Credentials(all) | Self::InitialUsers(all) => {
                // Marking a credential as one of a pair sets no password.
                let is_shown = |it: &&CredentialChange| !it.has_scope(PasswordScope::UnknownOfPair);
                all.iter().filter(is_shown).map(credential).collect()
            }
            Self::Quotas(all) => all.iter().map(quota).collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::acl::{Operation, PatternType, Permission, ResourceType};
    use crate::quota::EntityName;

    fn acls(count: usize) -> Vec<Acl> {
        let acl = |number| Acl {
            resource: ResourceType::Topic,
            pattern: PatternType::Literal,
            name: format!("t{number}").into(),
            principal: "User:a".into(),
            host: "*".into(),
            operation: Operation::Read,
            permission: Permission::Allow,
        };
        (0..count).map(acl).collect()
    }

    fn user(exists: bool) -> Vec<CredentialChange> {
        let mechanism = ScramMechanism::Sha256;
        let credential = ScramCredential::new(mechanism, b"salt", 4_096, b"salted");
        vec![CredentialChange {
            user: "admin".into(),
            mechanism,
            credential: exists.then(|| Arc::new(credential)),
        }]
    }

    fn run(state: &mut AccessState, command: AccessCommand) -> Result<(), AccessRefusal> {
        state.decide(&command).map(|change| state.apply(&change))
    }

    fn restored(state: &AccessState) -> AccessState {
        let mut restored = AccessState::default();
        for change in state.to_changes() {
            let json = serde_json::to_string(&change).unwrap();
            restored.apply(&serde_json::from_str(&json).unwrap());
        }
        restored
    }

    #[test]
    fn a_snapshot_restores_the_state() {
        let mut state = AccessState::default();
        let kind = QuotaKind::RequestPercentage;
        let entity = QuotaEntity {
            user: Some(EntityName::Default),
            client_id: None,
        };
        let edits = vec![(kind, kind.validate(0.1).ok())];
        run(&mut state, AccessCommand::CreateAcls(acls(600))).unwrap();
        run(&mut state, AccessCommand::AddInitialUsers(user(true))).unwrap();
        run(&mut state, AccessCommand::AlterQuotas(entity, edits)).unwrap();

        assert_eq!(restored(&state), state);
    }

    #[test]
    fn a_removed_initial_user_does_not_return() {
        let mut state = AccessState::default();
        run(&mut state, AccessCommand::AddInitialUsers(user(true))).unwrap();
        run(&mut state, AccessCommand::AlterCredentials(user(false))).unwrap();

        let again = restored(&state).decide(&AccessCommand::AddInitialUsers(user(true)));

        assert!(state.users.is_empty());
        assert_eq!(again, Err(AccessRefusal::Unchanged));
    }

    #[test]
    fn the_deletion_of_a_pair_of_an_earlier_release_is_complete_and_audited_as_such() {
        let pair = |exists| {
            let of_mechanism = |mechanism| CredentialChange {
                mechanism,
                ..user(exists).remove(0)
            };
            ScramMechanism::ALL.map(of_mechanism).to_vec()
        };
        let mut state = AccessState::default();
        state.apply(&AccessChange::Credentials(pair(true)));

        let command = AccessCommand::AlterCredentials(pair(false));
        let change = state.decide(&command).unwrap();
        state.apply(&change);

        assert!(state.users.is_empty());
        let deletions = AccessChange::Credentials(pair(false));
        assert_eq!(change.describe(), deletions.describe());
    }

    #[test]
    fn one_change_has_at_most_ten_thousand_acls() {
        let mut state = AccessState::default();
        let is_too_large = |result| matches!(result, Err(AccessRefusal::TooLarge(_)));
        let create = |count| AccessCommand::CreateAcls(acls(count));

        assert!(is_too_large(run(&mut state, create(10_001))));
        assert_eq!(run(&mut state, create(10_000)), Ok(()));
        assert_eq!(run(&mut state, create(10_001)), Ok(()));
        assert_eq!(run(&mut state, create(5)), Err(AccessRefusal::Unchanged));
        let all = AccessCommand::DeleteAcls(vec![AclFilter::default()]);
        assert!(is_too_large(run(&mut state, all)));
    }

    #[test]
    fn deleting_acls_is_bounded_by_the_acls_visited_and_not_by_the_filters() {
        let of_user = |number| Acl {
            principal: format!("User:{number}").into(),
            ..acls(1).remove(0)
        };
        let all: Vec<Acl> = (0..5_000).map(of_user).collect();
        let filter = |acl: &Acl| AclFilter {
            name: Some(acl.name.clone()),
            principal: Some(acl.principal.clone()),
            ..AclFilter::default()
        };
        let exact: Vec<AclFilter> = all.iter().map(filter).collect();
        let of_any_principal = AclFilter {
            principal: None,
            ..exact[0].clone()
        };
        let mut state = AccessState::default();
        run(&mut state, AccessCommand::CreateAcls(all)).unwrap();

        let broad = state.decide(&AccessCommand::DeleteAcls(vec![of_any_principal; 5_000]));
        run(&mut state, AccessCommand::DeleteAcls(exact)).unwrap();

        assert!(matches!(broad, Err(AccessRefusal::TooLarge(_))));
        assert!(state.acls.is_empty());
    }
}
