//! Access control lists with the semantics of Kafka's `StandardAuthorizer`.
//!
//! `binding` defines an ACL and `filter` selects some. `index` stores them and decides one action.
//! `permissions` adds the broker's configuration: super users, and the default without ACLs.

mod binding;
mod filter;
mod host;
mod index;
mod permissions;

pub use binding::{Acl, Action, CLUSTER_NAME, Operation, PatternType, Permission, ResourceType};
pub use filter::{AclFilter, PatternFilter};
pub use index::{Acls, Decision};
pub use permissions::{ALLOW_EVERYONE, AuthorizerConfig, Caller, LOG_ONLY, Permissions};

#[cfg(test)]
mod tests;
