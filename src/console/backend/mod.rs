//! Logs the console's users in to this node, and sends their requests to the brokers.
//!
//! The routes use the same `Admin` as the commands, so both report the same. Each gets it with the
//! caller's identity, and has no other way to connect.

mod cache;
mod errors;
mod visibility;

mod access;
mod body;
mod configs;
mod groups;
mod mirror;
mod records;
mod topics;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use serde_json::Value;

use crate::api::{ApiError, ApiRequest, ApiResponse, Caller, Method, Visibility};
use crate::{Backend, Grant, TlsSource, catalog, login_required};
use body::{Body, checked_name};
use cache::Cache;
use errors::api_error;
use mirror::Mirror;
use records::DecompressionLimit;
use thalweg_access::Secret;
use thalweg_access::acl::AuthorizerConfig;
use thalweg_access::sasl::ScramMechanism;
use thalweg_base::failure::Failure;
use thalweg_client::admin::status;
use thalweg_client::{Admin, Client, ClientSecurity, Connector, Interface, Pool};
use thalweg_schema::Registry;
use thalweg_tls::rustls::ClientConfig;

/// The user of connections without a login, as in Kafka.
const ANONYMOUS: &str = "ANONYMOUS";
// The console's workers are few, so a frozen node must not hold one for long. Its pages repeat a
// request by themselves.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);
const RETRY_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a route that can delete records may send requests, also across a pause of the process.
const DELETION_TIMEOUT: Duration = Duration::from_secs(15);

/// Returns the TLS configuration for connections to a listener. It is the same `Arc` until the
/// listener's certificate is reloaded.
pub type ClientTlsSource = Box<dyn Fn() -> Result<Arc<ClientConfig>, String> + Send + Sync>;

/// The listener through which the console reaches the brokers.
#[derive(Default)]
#[non_exhaustive]
pub struct ConsoleListener {
    pub name: String,
    pub advertised_host: Option<String>,
    /// The listener's address for this process.
    pub bootstrap: String,
    /// The local address for each of this node's advertised addresses.
    pub local_addresses: Arc<BTreeMap<String, String>>,
    /// The mechanisms to try, in order. Empty if there is no login.
    pub mechanisms: Vec<ScramMechanism>,
    pub authorizer: Option<AuthorizerConfig>,
    /// The listener's certificates for HTTPS, if it has TLS.
    pub server_tls: Option<TlsSource>,
    pub client_tls: Option<ClientTlsSource>,
}

/// The `Backend` that speaks the Kafka protocol.
#[non_exhaustive]
pub struct KafkaBackend {
    pub listener: ConsoleListener,
    /// Decodes the records that a caller may read. All callers share its login.
    pub schema_registry: Option<Arc<Registry>>,
    decompression_limit: DecompressionLimit,
    pool: Arc<Pool>,
    visibilities: Cache<Arc<Visibility>>,
    clusters: Cache<Value>,
    topics: Cache<Value>,
    mirror: Mirror,
}

impl KafkaBackend {
    pub fn new(listener: ConsoleListener, decompression_limit: DecompressionLimit) -> Self {
        Self {
            decompression_limit,
            schema_registry: None,
            pool: Arc::default(),
            listener,
            visibilities: Cache::new(Duration::from_secs(1)),
            clusters: Cache::new(Duration::from_secs(1)),
            topics: Cache::new(Duration::ZERO),
            mirror: Mirror::new(),
        }
    }

    pub fn requires_login(&self) -> bool {
        !self.listener.mechanisms.is_empty()
    }

    /// Returns the identity of `caller`. The console opens no connection in any other way.
    fn connector(&self, caller: &Caller) -> Connector {
        let mut connector = Connector::new(Arc::clone(&caller.security));
        connector.config.client_id = "thalweg-console";
        connector.config.connect_timeout = CONNECT_TIMEOUT;
        connector.config.timeout = REQUEST_TIMEOUT;
        connector.retry_timeout = RETRY_TIMEOUT;
        connector.interface = Interface::Console;
        connector.pool = Some(Arc::clone(&self.pool));
        connector.local_addresses = Arc::clone(&self.listener.local_addresses);
        connector
    }

    /// Connects to this node as `caller`.
    fn connect(&self, caller: &Caller) -> Result<Client, Failure> {
        let connector = self.connector(caller);
        connector.connect_ready(&caller.bootstrap, "this node is starting or stopping")
    }

    /// Adds the listener's TLS to `security`. The result shares no connection with another caller.
    fn caller(&self, mut security: ClientSecurity) -> Result<Caller, ApiError> {
        let tls = self.listener.client_tls.as_ref().map(|current| current());
        security.tls = tls.transpose().map_err(ApiError::unavailable)?;
        Ok(Caller {
            bootstrap: self.listener.bootstrap.clone(),
            security: Arc::new(security),
        })
    }

    /// Logs in on a new connection. An open one would outlast a change of the password.
    fn check_login(&self, security: ClientSecurity) -> Result<Caller, ApiError> {
        let caller = self.caller(security)?;
        self.connect(&caller).map_err(api_error)?.close();
        Ok(caller)
    }

    fn visibility(&self, caller: &Caller) -> Result<Arc<Visibility>, ApiError> {
        let (user, authorizer) = (user_of(caller), self.listener.authorizer.as_ref());
        let principal = format!("User:{user}");
        if authorizer.is_none_or(|it| it.is_log_only || it.super_users.contains(&principal)) {
            return Ok(Arc::new(Visibility::All));
        }
        let query = || {
            let (visibility, items) = visibility::query(self.connect(caller)?)?;
            Ok((Arc::new(visibility), items))
        };
        self.visibilities.get(user, "", query).map_err(api_error)
    }

    fn route(
        &self,
        request: &ApiRequest,
        caller: &Caller,
        admin: &Admin,
    ) -> Result<Value, ApiError> {
        let (user, body) = (user_of(caller), || Body::parse(&request.body));
        let group = || request.required::<String>("name");
        if let Some(name) = request.path.get(1) {
            checked_name(name)?;
        }
        match (request.method, &request.segments()[..]) {
            (Method::Get, ["cluster"]) => {
                let report = || status::report(self.connect(caller)?);
                self.clusters.get(user, "", report).map_err(api_error)
            }
            (Method::Get, ["topics", name]) => {
                let describe = || topics::describe(name, admin);
                let found = self.topics.get(user, name, describe);
                found.map_err(api_error)
            }
            (Method::Post, ["topics"]) => topics::create(&body()?, admin),
            (Method::Delete, ["topics", name]) => topics::delete(name, &body()?, admin),
            (Method::Post, ["topics", name, "configs"]) => configs::alter(name, &body()?, admin),
            (Method::Post, ["topics", name, "partitions"]) => {
                topics::add_partitions(name, &body()?, admin)
            }
            (Method::Post, ["topics", name, "empty"]) => topics::empty(name, &body()?, admin),
            (Method::Get, ["nodes", node, "configs"]) => configs::of_node(node, admin),
            (Method::Get, ["groups", name]) => groups::describe(name, admin),
            (Method::Delete, ["groups", name]) => groups::delete(name, &body()?, admin),
            (Method::Post, ["groups", name, "reset"]) => groups::reset(Some(name), &body()?, admin),
            // A group may be named `..`, which browsers remove from a path.
            (Method::Get, ["group"]) => groups::describe(checked_name(&group()?)?, admin),
            (Method::Delete, ["group"]) => {
                groups::delete(checked_name(&group()?)?, &body()?, admin)
            }
            (Method::Post, ["group", "reset"]) => groups::reset(None, &body()?, admin),
            (Method::Get, ["mirror"]) => self.mirror.respond(request, user, admin),
            (Method::Get, ["users"]) => access::users(admin),
            (Method::Post, ["users"]) => access::add_user(&body()?, admin),
            (Method::Delete, ["users"]) => access::remove_user(&body()?, admin),
            (Method::Get, ["acls"]) => access::acls(admin),
            (Method::Post, ["acls"]) => access::add_acl(&body()?, admin),
            (Method::Delete, ["acls"]) => access::remove_acl(&body()?, admin),
            _ => Err(catalog::no_such_route()),
        }
    }
}

impl Backend for KafkaBackend {
    fn anonymous(&self) -> Option<Caller> {
        // `authorize` adds TLS before the first connection.
        (!self.requires_login()).then(|| Caller {
            bootstrap: self.listener.bootstrap.clone(),
            security: Arc::default(),
        })
    }

    fn login(&self, user: &str, password: Secret) -> Result<Caller, ApiError> {
        // A user may have a credential for only one of the mechanisms.
        for mechanism in &self.listener.mechanisms {
            let security = ClientSecurity::scram(*mechanism, user, password.clone());
            match self.check_login(security) {
                Err(error) if error.status == 401 => {}
                result => {
                    let derived = result?.security.without_password();
                    let unserved = || ApiError::unavailable("this node serves no clients now");
                    return self.caller(derived.ok_or_else(unserved)?);
                }
            }
        }
        Err(login_required())
    }

    fn authorize(&self, caller: Caller) -> Result<Grant, ApiError> {
        let security = ClientSecurity::clone(&caller.security);
        let renewed = match self.requires_login() {
            true => self.check_login(security)?,
            false => self.caller(security)?,
        };
        // Keeps the caller, and so its pooled connections, unless the certificate was reloaded.
        let tls = |it: &Caller| it.security.tls.as_ref().map(Arc::as_ptr);
        let is_same = tls(&caller) == tls(&renewed);
        let caller = if is_same { caller } else { renewed };
        let visibility = self.visibility(&caller)?;
        Ok(Grant { caller, visibility })
    }

    fn respond(&self, request: &ApiRequest, caller: &Caller) -> Result<ApiResponse, ApiError> {
        let mut connector = self.connector(caller);
        connector.needed_acls = catalog::find(request)?.needed_acls;
        connector.deadline =
            (request.can_delete_records()).then(|| Instant::now() + DELETION_TIMEOUT);
        let admin = &Admin::new(&connector, &caller.bootstrap);
        if let ["topics", topic, "records", ..] = request.segments()[..] {
            return records::respond(
                request,
                admin,
                checked_name(topic)?,
                self.decompression_limit,
                self.schema_registry.as_ref(),
            );
        }
        let answer = self.route(request, caller, admin)?;
        if request.method != Method::Get && answer["executed"] != false {
            self.visibilities.clear();
            self.clusters.clear();
            self.topics.clear();
            self.mirror.clear();
        }
        Ok(ApiResponse::Json(answer))
    }

    fn release_idle(&self) {
        self.pool.close_idle();
        self.visibilities.remove_expired();
        self.clusters.remove_expired();
        self.topics.remove_expired();
        self.mirror.release_idle();
    }
}

fn user_of(caller: &Caller) -> &str {
    caller.security.user().unwrap_or(ANONYMOUS)
}
