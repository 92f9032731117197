//! The static security configuration: each listener's protocol, the authorizer and the audit log.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use thalweg_access::acl::AuthorizerConfig;
use thalweg_access::audit::AuditSink;
use thalweg_access::mapping::MappingRules;
use thalweg_access::sasl::{SaslConfig, Users};
use thalweg_peers::PeerTls;
use thalweg_runtime::TlsProfile;

/// The security settings of a broker. The default has no security at all.
#[derive(Clone, Default)]
pub struct SecurityConfig {
    /// The listeners that use TLS or SASL, by their upper-case names. All others are PLAINTEXT.
    pub listeners: BTreeMap<String, Arc<ListenerSecurity>>,
    /// The authorizer, if `authorizer.class.name` is set.
    pub authorizer: Option<AuthorizerConfig>,
    /// The destination of audit events, if `audit.log.file` is set.
    pub audit: Option<Arc<dyn AuditSink>>,
    /// The users of `sasl.initial.users.file`, which a cluster stores once.
    pub initial_users: Arc<Users>,
    /// The key from which the salts of unknown users are derived. It should be secret, and the same
    /// on all nodes and after a restart.
    pub decoy_key: [u8; 32],
    /// The TLS profiles of peer links, or `None` if this node does not encrypt them.
    pub peer_tls: Option<PeerTls>,
}

/// Leaves out the users and the key.
impl fmt::Debug for SecurityConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SecurityConfig")
            .field("listeners", &self.listeners)
            .field("authorizer", &self.authorizer)
            .finish_non_exhaustive()
    }
}

/// The security of one listener. At least one of `tls` and `sasl` is set.
#[derive(Clone, Debug, Default)]
pub struct ListenerSecurity {
    pub tls: Option<TlsProfile>,
    pub sasl: Option<SaslConfig>,
    /// `ssl.principal.mapping.rules`
    pub mapping_rules: MappingRules,
}

impl ListenerSecurity {
    /// Returns the value of `security.protocol` that clients need.
    pub fn protocol(&self) -> &'static str {
        match (self.sasl.is_some(), self.tls.is_some()) {
            (false, false) => "PLAINTEXT",
            (false, true) => "SSL",
            (true, false) => "SASL_PLAINTEXT",
            (true, true) => "SASL_SSL",
        }
    }
}
