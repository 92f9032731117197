//! Estimates the memory of users, ACLs and quotas on one node.

use crate::acl::Acl;
use crate::quota::{EntityName, QuotaEntity};
use crate::sasl::ScramCredential;
use crate::{AccessChange, AccessCommand, AccessState};

/// The memory of an entry beside its names: once per node, and in each copy of the metadata.
type EntryBytes = (usize, usize);
const ACL: EntryBytes = (128, 144);
const CREDENTIAL: EntryBytes = (288, 192);
const QUOTA: EntryBytes = (64, 256);

/// The estimate for one node. All its results are bytes.
#[derive(Clone, Copy, Debug)]
pub struct MemoryEstimate {
    copies: usize,
}

impl MemoryEstimate {
    /// Returns the estimate for a node with `shards` shards. Each has a copy of the metadata, and
    /// the controller has two more.
    pub fn for_shards(shards: usize) -> Self {
        Self { copies: shards + 2 }
    }

    /// Returns the memory of `state`. This visits every entry.
    pub fn of_state(self, state: &AccessState) -> u64 {
        let acls = state.acls.iter().map(|acl| self.of_acl(acl));
        let credentials = (state.users.iter())
            .flat_map(|(user, all)| all.values().map(move |it| self.of_credential(user, it)));
        let quotas = state.quotas.iter().map(|(entity, _)| self.of_quota(entity));
        acls.chain(credentials).chain(quotas).sum()
    }

    /// Returns the most that `change` adds to any state.
    pub fn of_change(self, change: &AccessChange) -> u64 {
        match change {
            AccessChange::AclsAdded(acls) => acls.iter().map(|acl| self.of_acl(acl)).sum(),
            AccessChange::AclsRemoved(_) => 0,
            AccessChange::Credentials(all) | AccessChange::InitialUsers(all) => (all.iter())
                .filter_map(|it| Some(self.of_credential(&it.user, it.credential.as_deref()?)))
                .sum(),
            AccessChange::Quotas(all) => all.iter().map(|(entity, _)| self.of_quota(entity)).sum(),
        }
    }

    /// Returns the memory of the ACLs, users and entities of `command` that `state` lacks. A new
    /// password of an existing user takes none, for either mechanism, so that it is never refused.
    pub fn of_new_entries(self, command: &AccessCommand, state: &AccessState) -> u64 {
        match command {
            AccessCommand::CreateAcls(acls) => {
                let new = acls.iter().filter(|acl| !state.acls.contains(acl));
                new.map(|acl| self.of_acl(acl)).sum()
            }
            AccessCommand::AlterCredentials(all) | AccessCommand::AddInitialUsers(all) => {
                let new = all.iter().filter(|it| !state.users.contains_key(&it.user));
                new.filter_map(|it| Some(self.of_credential(&it.user, it.credential.as_deref()?)))
                    .sum()
            }
            AccessCommand::AlterQuotas(entity, edits)
                if state.quotas.get(entity).is_none() && edits.iter().any(|it| it.1.is_some()) =>
            {
                self.of_quota(entity)
            }
            AccessCommand::AlterQuotas(..) | AccessCommand::DeleteAcls(_) => 0,
        }
    }

    fn of_acl(self, acl: &Acl) -> u64 {
        self.of_entry(ACL, acl.name.len() + acl.principal.len() + acl.host.len())
    }

    fn of_credential(self, user: &str, credential: &ScramCredential) -> u64 {
        self.of_entry(CREDENTIAL, user.len() + credential.salt.len())
    }

    fn of_quota(self, entity: &QuotaEntity) -> u64 {
        let length = |name: &Option<EntityName>| match name {
            Some(EntityName::Named(name)) => name.len(),
            Some(EntityName::Default) | None => 0,
        };
        self.of_entry(QUOTA, length(&entity.user) + length(&entity.client_id))
    }

    /// Counts the names twice, because a listing or a snapshot copies all of them at once.
    fn of_entry(self, (shared, of_copy): EntryBytes, name_bytes: usize) -> u64 {
        (shared + of_copy * self.copies + 2 * name_bytes) as u64
    }
}
