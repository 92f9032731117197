//! What one client may do, given the ACLs and the broker's configuration.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use super::binding::{Action, Operation, ResourceType};
use super::index::{Acls, Decision};
use crate::principal::Principal;
use thalweg_base::Quoted;

pub const ALLOW_EVERYONE: &str = "allow.everyone.if.no.acl.found";
pub const LOG_ONLY: &str = "authorizer.log.only";

/// The static configuration of the authorizer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AuthorizerConfig {
    /// `super.users`: principals such as `User:admin`, to which no ACL applies.
    pub super_users: BTreeSet<String>,
    /// `allow.everyone.if.no.acl.found`
    pub allows_if_no_acl: bool,
    /// `authorizer.log.only`: denials are logged, but not enforced.
    pub is_log_only: bool,
}

/// A client to which the ACLs apply.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Caller {
    pub principal: Principal,
    pub host: IpAddr,
    /// `allow.everyone.if.no.acl.found`
    pub allows_if_no_acl: bool,
}

/// The permissions that are enforced for a connection. Cheap to clone.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Permissions {
    /// The connection has not authenticated, or is closed.
    #[default]
    Nothing,
    /// There is no authorizer, it only logs, or the client is a super user.
    Everything,
    ByAcls(Arc<Caller>),
}

impl AuthorizerConfig {
    /// Returns the caller to check for a principal, or `None` for a super user.
    pub fn caller(&self, principal: &Principal, host: IpAddr) -> Option<Caller> {
        (!self.super_users.contains(principal.as_str())).then(|| Caller {
            principal: principal.clone(),
            host,
            allows_if_no_acl: self.allows_if_no_acl,
        })
    }
}

impl Caller {
    /// Returns whether the ACLs allow `action`.
    pub fn may(&self, acls: &Acls, action: Action<'_>) -> bool {
        match acls.decide(self.principal.as_str(), self.host, action) {
            Decision::AllowedBy(_) => true,
            Decision::DeniedBy(_) | Decision::NoMatch => false,
            Decision::NoAcl => self.allows_if_no_acl,
        }
    }

    /// Returns whether `operation` is allowed on at least one resource of a type, like Kafka's
    /// `authorizeByResourceType`.
    pub fn may_some(&self, acls: &Acls, operation: Operation, resource: ResourceType) -> bool {
        // Only wildcard ACLs cover the empty name, so this tests a resource without specific ones.
        self.may(acls, operation.on(resource, ""))
            || acls.allows_some((self.principal.as_str(), self.host), operation, resource)
    }

    /// Explains why `action` is denied: the ACL that denies it, or the one that is missing.
    pub fn explain_denial(&self, acls: &Acls, action: Action<'_>) -> String {
        let (principal, host) = (Quoted(self.principal.as_str()), self.host);
        match acls.decide(self.principal.as_str(), host, action) {
            Decision::DeniedBy(acl) => {
                format!("{principal} from {host} is denied {action} by the ACL: {acl}")
            }
            _ => format!("{principal} from {host} needs an ACL that allows {action}"),
        }
    }
}

impl Permissions {
    /// Returns whether `action` is allowed.
    #[inline]
    pub fn allow(&self, acls: &Acls, action: Action<'_>) -> bool {
        match self {
            Self::Nothing => false,
            Self::Everything => true,
            Self::ByAcls(caller) => caller.may(acls, action),
        }
    }

    /// Returns the allowed operations on a resource as Kafka's bit field (KIP-430).
    pub fn operations(&self, acls: &Acls, resource: ResourceType, name: &str) -> i32 {
        let all = resource.operations().iter();
        let allowed = all.filter(|operation| self.allow(acls, operation.on(resource, name)));
        allowed.fold(0, |bits, operation| bits | 1 << operation.code())
    }
}
