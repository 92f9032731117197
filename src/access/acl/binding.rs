//! An ACL binding and its parts, with the codes that they have in Kafka's requests.

use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::host;
use thalweg_base::Quoted;

/// The name of the only resource of type `Cluster`.
pub const CLUSTER_NAME: &str = "kafka-cluster";

/// The longest resource name, principal or host. Topic names have at most 249 bytes.
const FIELD_BYTES_MAX: usize = 4_096;

macro_rules! coded {
    ($(#[$doc:meta])* $name:ident { $($variant:ident = $code:literal,)* }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        pub enum $name {
            $($variant = $code,)*
        }

        impl $name {
            pub const ALL: &[Self] = &[$(Self::$variant,)*];

            /// Returns the value with this code in Kafka's protocol.
            pub fn of_code(code: i8) -> Option<Self> {
                Self::ALL.iter().copied().find(|it| it.code() == code)
            }

            /// Returns the value with this name. Case, `_` and `-` are ignored.
            pub fn of_name(name: &str) -> Option<Self> {
                let name = name.replace(['_', '-'], "");
                Self::ALL.iter().copied().find(|it| it.name().eq_ignore_ascii_case(&name))
            }

            pub fn code(self) -> i8 {
                self as i8
            }

            /// Returns the name that `kafka-acls.sh` takes.
            pub fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => stringify!($variant),)*
                }
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(self.name())
            }
        }
    };
}

coded! {
    /// The kind of resource that an ACL protects.
    ResourceType {
        Topic = 2,
        Group = 3,
        Cluster = 4,
        TransactionalId = 5,
        DelegationToken = 6,
        User = 7,
    }
}

coded! {
    /// How an ACL's name is compared with that of a resource. The literal `*` matches all.
    PatternType {
        Literal = 3,
        Prefixed = 4,
    }
}

coded! {
    /// What a client does with a resource.
    Operation {
        All = 2,
        Read = 3,
        Write = 4,
        Create = 5,
        Delete = 6,
        Alter = 7,
        Describe = 8,
        ClusterAction = 9,
        DescribeConfigs = 10,
        AlterConfigs = 11,
        IdempotentWrite = 12,
        CreateTokens = 13,
        DescribeTokens = 14,
        TwoPhaseCommit = 15,
    }
}

coded! {
    /// Whether an ACL allows or denies. A denial wins.
    Permission {
        Deny = 2,
        Allow = 3,
    }
}

impl ResourceType {
    /// Returns the operations that apply to resources of this type (KIP-430).
    pub fn operations(self) -> &'static [Operation] {
        use Operation::*;
        match self {
            Self::Topic => &[
                Read,
                Write,
                Create,
                Delete,
                Alter,
                Describe,
                DescribeConfigs,
                AlterConfigs,
            ],
            Self::Group => &[Read, Delete, Describe, DescribeConfigs, AlterConfigs],
            Self::Cluster => &[
                Create,
                Alter,
                Describe,
                ClusterAction,
                DescribeConfigs,
                AlterConfigs,
                IdempotentWrite,
            ],
            Self::TransactionalId => &[Write, Describe, TwoPhaseCommit],
            Self::DelegationToken => &[Describe],
            Self::User => &[CreateTokens, DescribeTokens],
        }
    }
}

impl Operation {
    /// Returns whether an ACL with this operation and `permission` applies to `wanted`. Only an
    /// ACL that allows implies other operations.
    pub(super) fn covers(self, permission: Permission, wanted: Self) -> bool {
        let implies = match wanted {
            Self::Describe => matches!(self, Self::Read | Self::Write | Self::Delete | Self::Alter),
            Self::DescribeConfigs => self == Self::AlterConfigs,
            _ => false,
        };
        self == Self::All || self == wanted || implies && permission == Permission::Allow
    }
}

/// An operation on one resource, which a request needs permission for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Action<'a> {
    pub operation: Operation,
    pub resource: ResourceType,
    pub name: &'a str,
}

impl Operation {
    /// Returns this operation on the named resource.
    pub fn on(self, resource: ResourceType, name: &str) -> Action<'_> {
        Action {
            operation: self,
            resource,
            name,
        }
    }

    pub fn on_topic(self, name: &str) -> Action<'_> {
        self.on(ResourceType::Topic, name)
    }

    pub fn on_group(self, name: &str) -> Action<'_> {
        self.on(ResourceType::Group, name)
    }

    pub fn on_transactional_id(self, name: &str) -> Action<'_> {
        self.on(ResourceType::TransactionalId, name)
    }

    pub fn on_cluster(self) -> Action<'static> {
        self.on(ResourceType::Cluster, CLUSTER_NAME)
    }
}

impl fmt::Display for Action<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (operation, name) = (self.operation, Quoted(self.name));
        write!(f, "{operation} on {} {name}", self.resource)
    }
}

/// An ACL: it allows or denies an operation on the matching resources to a principal.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Acl {
    pub resource: ResourceType,
    pub pattern: PatternType,
    pub name: Arc<str>,
    /// A principal such as `User:alice`, or `User:*` for all.
    pub principal: Arc<str>,
    /// An IP address, a range in CIDR notation, or `*` for all.
    pub host: Arc<str>,
    pub operation: Operation,
    pub permission: Permission,
}

impl Acl {
    /// Validates a new ACL as Kafka does.
    ///
    /// # Errors
    /// The message for the client.
    pub fn validate(&self) -> Result<(), String> {
        let fields = [&self.name, &self.principal, &self.host];
        if fields.iter().any(|field| field.len() > FIELD_BYTES_MAX) {
            return Err(format!(
                "a resource name, principal or host has at most {FIELD_BYTES_MAX} bytes"
            ));
        }
        if self.resource == ResourceType::Cluster && &*self.name != CLUSTER_NAME {
            return Err(format!("the only name of a Cluster is {CLUSTER_NAME}"));
        }
        if self.name.is_empty() {
            return Err("the resource name is empty".to_owned());
        }
        if !self.principal.contains(':') {
            let principal = Quoted(&self.principal);
            return Err(format!(
                "the principal {principal} has no type; write it as User:NAME"
            ));
        }
        if self.host.contains('/') && host::range(&self.host).is_none() {
            let host = Quoted(&self.host);
            return Err(format!(
                "the host {host} is no address range; write it as in 10.0.0.0/8"
            ));
        }
        Ok(())
    }

    /// Returns the approximate size of the ACL in the metadata log.
    pub(crate) fn stored_bytes(&self) -> usize {
        128 + self.name.len() + self.principal.len() + self.host.len()
    }
}

impl fmt::Display for Acl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let pattern = match self.pattern {
            PatternType::Literal => "",
            PatternType::Prefixed => "with prefix ",
        };
        write!(
            f,
            "{} {} on {} {pattern}{} to {} from {}",
            self.permission,
            self.operation,
            self.resource,
            Quoted(&self.name),
            Quoted(&self.principal),
            Quoted(&self.host)
        )
    }
}
