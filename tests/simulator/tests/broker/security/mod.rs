//! Logins, ACLs and quotas on a simulated broker whose listener is SASL_SSL.

mod acls;
mod login;
mod memory;
mod mirror;
mod quotas;
mod reports;

use std::sync::{Arc, LazyLock};

use super::*;
pub use simulator::broker::security::*;
use thalweg_access::Secret;
use thalweg_access::acl::{Acl, Action, AuthorizerConfig, PatternType, Permission};
use thalweg_access::audit::{AuditEvent, AuditKind, AuditSink};
use thalweg_access::sasl::{
    ClientExchange, ClientLogin, Mechanism, SaslConfig, ScramCredential, ScramMechanism, Users,
};
use thalweg_base::WallMs;
use thalweg_runtime::TlsProfile;
use thalweg_shard::{ListenerSecurity, SecurityConfig};
use thalweg_wire::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use thalweg_wire::messages::create_acls_request::AclCreation;
use thalweg_wire::messages::delete_acls_request::DeleteAclsFilter;
