//! Logins, ACLs and quotas on a simulated broker whose listener is SASL_SSL.

pub mod quotas;

use std::sync::{Arc, LazyLock};

use super::*;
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

pub const SCRAM: Mechanism = Mechanism::Scram(ScramMechanism::Sha256);
/// The password of all users.
pub const PASSWORD: &str = "secret";
pub const TOPIC_DENIED: i16 = 29;

thread_local! {
    static AUDITED: Watched<Vec<AuditEvent>> = Watched::default();
    pub static LOST: Watched<u64> = Watched::default();
}

/// An audit log in the memory of the test's thread.
#[derive(Debug)]
struct TestAudit;

impl AuditSink for TestAudit {
    fn record(&self, _: WallMs, event: AuditEvent) {
        AUDITED.with(|all| all.change(|all| all.push(event)));
    }

    fn record_lost(&self, count: u64) {
        LOST.with(|lost| lost.change(|lost| *lost += count));
    }
}

pub fn audited(kind: AuditKind) -> Vec<AuditEvent> {
    let all = AUDITED.with(Watched::get).into_iter();
    all.filter(|it| it.event == kind).collect()
}

/// Removes and returns the events that this thread's brokers have audited.
pub fn take_audited() -> Vec<AuditEvent> {
    let mut events = Vec::new();
    AUDITED.with(|all| all.change(|all| std::mem::swap(all, &mut events)));
    events
}

/// Returns `security` with this `connections.max.reauth.ms`.
pub fn with_sessions_of(session_ms: u64) -> SecurityConfig {
    security(|listener| {
        let mechanisms = &mut listener.sasl.as_mut().unwrap().mechanisms;
        mechanisms.values_mut().for_each(|it| *it = session_ms);
    })
}

/// Returns SASL_SSL with SCRAM and PLAIN for the super user `admin`, and for four other users.
pub fn security(change: impl FnOnce(&mut ListenerSecurity)) -> SecurityConfig {
    static USERS: LazyLock<Arc<Users>> = LazyLock::new(|| {
        let mechanism = ScramMechanism::Sha256;
        let credential = ScramCredential::of_password(mechanism, &Secret::new(PASSWORD), b"salt");
        let credentials = [(mechanism, Arc::new(credential))];
        let users = ["admin", "ann", "bob", "guest", "operator"];
        let users = users.map(|it| (it.into(), credentials.clone().into()));
        Arc::new(users.into())
    });
    let mut listener = ListenerSecurity {
        tls: Some(TlsProfile::simulated()),
        sasl: Some(SaslConfig {
            mechanisms: [(Mechanism::Plain, 0), (SCRAM, 0)].into(),
            ..SaslConfig::default()
        }),
        ..ListenerSecurity::default()
    };
    change(&mut listener);
    SecurityConfig {
        // The simulated listener has this name.
        listeners: [("PLAINTEXT".to_owned(), Arc::new(listener))].into(),
        authorizer: Some(AuthorizerConfig {
            super_users: ["User:admin".to_owned()].into(),
            ..AuthorizerConfig::default()
        }),
        audit: Some(Arc::new(TestAudit)),
        initial_users: USERS.clone(),
        ..SecurityConfig::default()
    }
}

/// Starts a secured broker with the topics `a` and `b`, and returns it with an administrator.
pub fn secured(shards: u16) -> (Broker, SocketId) {
    with_topics(Broker::start_with(shards, |config| {
        config.security = Arc::new(security(|_| {}));
    }))
}

pub fn with_topics(mut broker: Broker) -> (Broker, SocketId) {
    let admin = broker.session("admin");
    for topic in ["a", "b"] {
        let response = broker.call(admin, &create_topic_request(topic, 2, &[]), 7);
        assert_eq!(response.topics[0].error_code, 0);
    }
    (broker, admin)
}

pub fn handshake(mechanism: Mechanism) -> SaslHandshakeRequest {
    SaslHandshakeRequest::default().with_mechanism(text(mechanism.name()))
}

pub fn authenticate(message: impl Into<Bytes>) -> SaslAuthenticateRequest {
    SaslAuthenticateRequest::default().with_auth_bytes(message.into())
}

pub fn allow(user: &str, action: Action<'_>) -> Acl {
    Acl {
        resource: action.resource,
        pattern: PatternType::Literal,
        name: action.name.into(),
        principal: format!("User:{user}").into(),
        host: "*".into(),
        operation: action.operation,
        permission: Permission::Allow,
    }
}

pub fn create_acl(acl: &Acl) -> CreateAclsRequest {
    let creation = AclCreation::default()
        .with_resource_type(acl.resource.code())
        .with_resource_name(text(&acl.name))
        .with_resource_pattern_type(acl.pattern.code())
        .with_principal(text(&acl.principal))
        .with_host(text(&acl.host))
        .with_operation(acl.operation.code())
        .with_permission_type(acl.permission.code());
    CreateAclsRequest::default().with_creations(vec![creation])
}

pub fn delete_acl(acl: &Acl) -> DeleteAclsRequest {
    let filter = DeleteAclsFilter::default()
        .with_resource_type_filter(acl.resource.code())
        .with_resource_name_filter(Some(text(&acl.name)))
        .with_pattern_type_filter(acl.pattern.code())
        .with_principal_filter(Some(text(&acl.principal)))
        .with_host_filter(Some(text(&acl.host)))
        .with_operation(acl.operation.code())
        .with_permission_type(acl.permission.code());
    DeleteAclsRequest::default().with_filters(vec![filter])
}

/// Builds the request that sets these quotas of a user to `value`, or removes them.
pub fn quota_of(user: &str, keys: &[&str], value: Option<f64>) -> AlterClientQuotasRequest {
    let entity = EntityData::default().with_entity_type(text("user"));
    let operation = OpData::default()
        .with_value(value.unwrap_or(0.0))
        .with_remove(value.is_none());
    let operations = keys.iter().map(|key| operation.clone().with_key(text(key)));
    let entry = EntryData::default()
        .with_entity(vec![entity.with_entity_name(Some(text(user)))])
        .with_ops(operations.collect());
    AlterClientQuotasRequest::default().with_entries(vec![entry])
}

impl Broker {
    /// Runs a SASL exchange, and returns its last response.
    pub fn login(
        &mut self,
        socket: SocketId,
        mechanism: Mechanism,
        (user, password): (&str, &str),
    ) -> SaslAuthenticateResponse {
        assert_eq!(self.call(socket, &handshake(mechanism), 1).error_code, 0);
        let login = ClientLogin {
            mechanism,
            user: user.to_owned(),
            secret: Secret::new(password),
        };
        let (mut client, mut message) = ClientExchange::start(login, [1; 16]);
        loop {
            let response = self.call(socket, &authenticate(message), 2);
            if response.error_code != 0 {
                return response;
            }
            match client.step(&response.auth_bytes).expect("a valid message") {
                Some(next) => message = next,
                None => return response,
            }
        }
    }

    /// Opens a connection that is logged in as `user`.
    pub fn session(&mut self, user: &str) -> SocketId {
        let socket = self.connect();
        self.log_in(socket, user)
    }

    pub fn log_in(&mut self, socket: SocketId, user: &str) -> SocketId {
        let response = self.login(socket, Mechanism::Plain, (user, PASSWORD));
        assert_eq!(response.error_code, 0, "{response:?}");
        socket
    }

    pub fn grant(&mut self, admin: SocketId, user: &str, action: Action<'_>) {
        let response = self.call(admin, &create_acl(&allow(user, action)), 3);
        assert_eq!(response.results[0].error_code, 0, "{response:?}");
    }

    pub fn revoke(&mut self, admin: SocketId, user: &str, action: Action<'_>) {
        let response = self.call(admin, &delete_acl(&allow(user, action)), 3);
        assert_eq!(response.filter_results[0].matching_acls.len(), 1);
    }

    /// Asserts that a request gets no response, and closes its connection.
    #[track_caller]
    pub fn assert_disconnects<R: Message>(&mut self, socket: SocketId, request: &R, version: i16) {
        self.send(socket, request, version);
        assert_eq!(self.frame_within(socket, Span::seconds(1)), None);
        assert!(self.is_closed(socket));
    }
}
