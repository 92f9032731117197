//! The filter by which DescribeAcls and DeleteAcls select ACLs.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::binding::{Acl, Operation, PatternType, Permission, ResourceType};

/// A selection of ACLs. `None` matches any value. Principals and hosts are compared as text.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AclFilter {
    pub resource: Option<ResourceType>,
    pub pattern: PatternFilter,
    pub name: Option<Arc<str>>,
    pub principal: Option<Arc<str>>,
    pub host: Option<Arc<str>>,
    pub operation: Option<Operation>,
    pub permission: Option<Permission>,
}

/// How a filter's name selects ACLs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum PatternFilter {
    /// The ACLs with exactly this name, of either pattern type.
    #[default]
    Any,
    /// The ACLs that apply to the resource with this name: literal, wildcard and prefixed ones.
    Match,
    /// The ACLs with exactly this name and pattern type.
    Only(PatternType),
}

impl PatternFilter {
    /// Returns the value with this code in Kafka's protocol.
    pub fn of_code(code: i8) -> Option<Self> {
        match code {
            1 => Some(Self::Any),
            2 => Some(Self::Match),
            _ => PatternType::of_code(code).map(Self::Only),
        }
    }

    pub fn code(self) -> i8 {
        match self {
            Self::Any => 1,
            Self::Match => 2,
            Self::Only(pattern) => pattern.code(),
        }
    }
}

impl AclFilter {
    /// Returns whether the filter has no exact name to look up, and so visits many ACLs.
    pub(super) fn needs_scan(&self) -> bool {
        self.name.is_none() || self.pattern == PatternFilter::Match
    }

    /// Returns whether the filter selects `acl`.
    pub fn matches(&self, acl: &Acl) -> bool {
        fn is<T: PartialEq>(wanted: &Option<T>, found: &T) -> bool {
            wanted.as_ref().is_none_or(|wanted| wanted == found)
        }
        let has_name = match (self.pattern, &self.name) {
            (PatternFilter::Only(pattern), _) if pattern != acl.pattern => false,
            (PatternFilter::Match, Some(name)) => match acl.pattern {
                PatternType::Literal => *name == acl.name || &*acl.name == "*",
                PatternType::Prefixed => name.starts_with(&*acl.name),
            },
            (_, name) => is(name, &acl.name),
        };
        has_name
            && is(&self.resource, &acl.resource)
            && is(&self.principal, &acl.principal)
            && is(&self.host, &acl.host)
            && is(&self.operation, &acl.operation)
            && is(&self.permission, &acl.permission)
    }
}
