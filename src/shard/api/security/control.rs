//! A shard's state for logins, authorization and quotas, and the effects of changes to the users,
//! ACLs and quotas.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use crate::config::security::SecurityConfig;
use crate::machine::Shard;
use thalweg_access::acl::Permission;
use thalweg_access::audit::AuditEvent;
use thalweg_access::quota::{Meter, QuotaUsage};
use thalweg_access::sasl::{Authenticator, Users};
use thalweg_access::state::CredentialChange;
use thalweg_access::{AccessChange, AccessCommand, SecureRandom};
use thalweg_base::{Quoted, Span, Ticks, is_planted};
use thalweg_cluster::Command;
use thalweg_runtime::ConnectionId;

use super::denials::RecentDenials;
use super::memory::AccessMemory;

/// Within this time, a shard logs the same warning once, and at most `WARNINGS_MAX` different ones.
const WARNING_INTERVAL: Span = Span::seconds(60);
const WARNINGS_MAX: usize = 100;

/// The access control state of one shard.
#[derive(Debug)]
pub struct AccessControl {
    /// Increases with each change of users, ACLs or quotas, which invalidates connections' caches.
    pub version: u64,
    pub authenticator: Authenticator,
    /// The number of password and token checks on the login thread.
    pub slow_checks: usize,
    pub meter: Meter,
    /// On shard 0, the usage of other shards that has not been passed on yet.
    pub relayed_usage: Vec<QuotaUsage>,
    /// Whether `Timer::QuotaUsage` is set.
    pub is_report_due: bool,
    pub counts: AccessCounts,
    /// `None` while metrics have no reader.
    pub recent_denials: Option<RecentDenials>,
    pub(super) memory: AccessMemory,
    /// The warnings of the current interval, and its start.
    warned: (BTreeSet<String>, Ticks),
}

/// The totals since the start, for the metrics.
#[derive(Clone, Copy, Debug, Default)]
pub struct AccessCounts {
    pub logins: u64,
    pub failed_logins: u64,
    pub denials: u64,
    pub throttles: u64,
}

impl AccessControl {
    pub fn new(config: &SecurityConfig, secrets: &mut SecureRandom) -> Self {
        let random = SecureRandom::new(secrets.bytes());
        Self {
            version: 0,
            authenticator: Authenticator::new(random, config.decoy_key),
            slow_checks: 0,
            meter: Meter::default(),
            relayed_usage: Vec::new(),
            is_report_due: false,
            counts: AccessCounts::default(),
            recent_denials: None,
            memory: AccessMemory::default(),
            warned: (BTreeSet::new(), Ticks(0)),
        }
    }

    /// Logs a failed login or a denial. Clients retry these, so repeats are left out.
    pub fn warn(&mut self, host: IpAddr, message: &str, now: Ticks) {
        let (warned, since) = &mut self.warned;
        if now.since(*since) >= WARNING_INTERVAL {
            warned.clear();
            *since = now;
        }
        if warned.len() < WARNINGS_MAX && warned.insert(format!("{host} {message}")) {
            thalweg_base::warn!(%host, "{message}");
        }
    }
}

impl Shard {
    /// Passes an event to the audit log. `event` runs only if there is one.
    pub(crate) fn audit(&self, event: impl FnOnce() -> AuditEvent) {
        if let Some(sink) = &self.config.security.audit {
            sink.record(self.turn.now.wall, event());
        }
    }

    /// Returns the users that may log in. The initial users count before the cluster has stored
    /// them, because a client treats a failed login as final.
    pub(crate) fn users(&self) -> Arc<Users> {
        let (stored, initial) = (self.metadata.access(), &self.config.security.initial_users);
        if stored.has_initial_users || initial.is_empty() {
            return stored.users.clone();
        }
        let all = initial.iter().chain(stored.users.iter());
        Arc::new(all.map(|(user, it)| (user.clone(), it.clone())).collect())
    }

    /// Proposes the users of `sasl.initial.users.file`, unless the cluster has stored them before.
    pub(crate) fn propose_initial_users(&mut self) {
        let initial = &self.config.security.initial_users;
        if !initial.is_empty() && !self.metadata.access().has_initial_users {
            let command = AccessCommand::AddInitialUsers(CredentialChange::of(initial).collect());
            self.propose_detached([Command::Access(command)]);
        }
    }

    /// Applies the effects of a change that the metadata has already. `None` stands for a snapshot,
    /// which may have changed anything.
    pub(crate) fn access_changed(&mut self, change: Option<&AccessChange>) {
        self.access.version += u64::from(!is_planted("a revoked permission stays cached"));
        self.access.memory.on_changed(change, &self.config);
        let authorizer = self.config.security.authorizer.as_ref();
        let (changes_acls, may_revoke) = match change {
            None | Some(AccessChange::AclsRemoved(_)) => (true, true),
            Some(AccessChange::AclsAdded(acls)) => {
                let denies = acls.iter().any(|acl| acl.permission == Permission::Deny);
                (
                    true,
                    denies || authorizer.is_some_and(|it| it.allows_if_no_acl),
                )
            }
            Some(_) => (false, false),
        };
        if changes_acls && authorizer.is_some_and(|it| !it.is_log_only) {
            self.coordinators.groups.state.groups.topics.invalidate();
            if may_revoke {
                // A waiting fetch was authorized when it arrived, and would return later records.
                self.end_waiting_fetches();
            }
        }
        let removes_users = match change {
            // A new password may delete the other credential. That closes no connection, or users
            // who change their own would get no response.
            Some(AccessChange::Credentials(all)) => all.iter().all(|it| it.credential.is_none()),
            None | Some(AccessChange::InitialUsers(_)) => true,
            Some(_) => false,
        };
        if removes_users && !self.config.security.listeners.is_empty() {
            for id in self.clients.connections.ids() {
                self.close_if_user_removed(id);
            }
        }
    }

    /// Closes a connection if the credential that it logged in with has been deleted.
    pub(crate) fn close_if_user_removed(&mut self, id: ConnectionId) {
        let connection = self.clients.connections.get(id);
        let session = connection.and_then(|it| it.access.session.as_ref());
        if let Some(session) = session.filter(|it| !it.identity.is_valid(&self.users())) {
            let why = format!("its user {} was removed", Quoted(&session.identity.user));
            self.clients.connections.refuse(id, &why, true);
        }
    }
}
