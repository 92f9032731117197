//! Logins, ACLs and quotas on a simulated broker whose listener is SASL_SSL.

mod acls;
mod login;
mod memory;
mod mirror;
mod quotas;
mod reports;

use std::sync::Arc;

use super::*;
pub use simulator::broker::security::*;
use thalweg_access::Secret;
use thalweg_access::audit::AuditKind;
use thalweg_access::sasl::{Mechanism, ScramMechanism};
