//! The console's server: its pages, its sessions, and the way of each API request.

use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use hyper::body::{Body, Incoming};
use hyper::http::request::Parts;
use hyper::{HeaderMap, Request};
use serde_json::{Value, json};

use thalweg_access::Secret;

use super::arrivals::{self, Arrivals};
use super::gate::Gate;
use super::listener::{Handler, Limits, Peer, accept_loop};
use super::response::{self, Response};
use super::workers::Workers;
use super::{Backend, ConsoleConfig, Endpoint, Grant, guards, lock, target};
use crate::api::{ApiError, ApiRequest, ApiResponse, Method};
use crate::catalog::{self, API_PREFIX, OPENAPI};
use crate::{Figures, web};

const LIMITS: Limits = Limits {
    connections_max: 128,
    scarce_connections_max: 8,
    idle_timeout: Duration::from_secs(60),
    keeps_alive: true,
};
const BODY_BYTES_MAX: usize = 64 << 10;
/// Such a body is read only once it has a worker, which bounds the memory of all.
const RECORDS_BODY_BYTES_MAX: usize = 4 << 20;
const BODY_TIMEOUT: Duration = Duration::from_secs(10);
const BROKER_WORKERS: usize = 6;
const RECORDS_WORKERS: usize = 6;

struct Console {
    config: ConsoleConfig,
    figures: Arc<Figures>,
    gate: Arc<Gate>,
    arrivals: Arc<Mutex<Arrivals>>,
    broker_workers: Workers,
    records_workers: Workers,
}

/// Starts the console's thread, which runs until the process exits.
///
/// # Errors
/// The thread cannot be started.
pub fn serve_console(
    endpoint: Endpoint,
    config: ConsoleConfig,
    figures: Arc<Figures>,
    backend: Arc<dyn Backend>,
) -> io::Result<()> {
    let console = Arc::new(Console {
        config,
        figures,
        gate: Gate::new(backend),
        arrivals: Arc::new(Mutex::new(Arrivals::new(Instant::now()))),
        broker_workers: Workers::new(BROKER_WORKERS),
        records_workers: Workers::new(RECORDS_WORKERS),
    });
    crate::spawn_server("console", async move {
        tokio::spawn(console.gate.clone().release_loop());
        tokio::spawn(arrivals::tick_loop(console.arrivals.clone()));
        accept_loop(endpoint, LIMITS, console).await
    })
}

impl Handler for Console {
    async fn respond(self: Arc<Self>, request: Request<Incoming>, peer: Arc<Peer>) -> Response {
        let (head, body) = request.into_parts();
        let result = self.route(&head, body, &peer).await;
        result.unwrap_or_else(|error| response::of_error(&error))
    }
}

impl Console {
    async fn route(&self, head: &Parts, body: Incoming, peer: &Peer) -> Result<Response, ApiError> {
        let arrived = lock(&self.arrivals).tick(Instant::now());
        if head.uri.authority().is_some() {
            return Err(ApiError::bad_request("the console is not a proxy"));
        }
        guards::check_host(&head.headers, &self.config.hosts)?;
        let method = match head.method.as_str() {
            "GET" | "HEAD" => Method::Get,
            "POST" => Method::Post,
            "DELETE" => Method::Delete,
            _ => {
                let message = "the console takes GET, POST and DELETE";
                return Err(ApiError::new(405, "method_not_allowed", message));
            }
        };
        if method == Method::Get
            && let Some(description) = describe_api(head.uri.path())
        {
            return Ok(description);
        }
        let Some(path) = head.uri.path().strip_prefix(API_PREFIX) else {
            let asset = web::asset(head.uri.path()).filter(|_| method == Method::Get);
            let missing = "there is no such page; the API is below /api/v1/, and metrics are at \
                           the address of --metrics";
            let (content_type, bytes) = asset.ok_or_else(|| ApiError::not_found(missing))?;
            return Ok(response::new(200, content_type, bytes));
        };
        guards::check_origin(&head.headers, method)?;
        if method != Method::Get {
            guards::check_content_type(&head.headers)?;
        }
        let request = ApiRequest {
            method,
            path: target::segments(path)?,
            query: target::parameters(head.uri.query().unwrap_or_default())?,
            body: Vec::new(),
        };
        if request.path == ["session"] {
            let body = read_body(body, BODY_BYTES_MAX).await?;
            let answer = peer.busy(self.session(method, &head.headers, &body, peer));
            return Ok(response::of_api(ApiResponse::Json(answer.await?)));
        }
        let grant = self.gate.admit(&head.headers, peer.address).await?;
        catalog::find(&request)?;
        let answer = self.answer(request, body, grant, peer, arrived).await?;
        Ok(response::of_api(answer))
    }

    async fn answer(
        &self,
        mut request: ApiRequest,
        body: Incoming,
        grant: Grant,
        peer: &Peer,
        arrived: Instant,
    ) -> Result<ApiResponse, ApiError> {
        if request.method == Method::Get
            && let Some(figures) = self.figures.get(&request, &grant.visibility)
        {
            return figures.map(ApiResponse::Json);
        }
        if request.path == ["cluster"] && !grant.visibility.has_cluster() {
            return Err(ApiError::forbidden("this needs Describe on the cluster"));
        }
        let is_of_records = matches!(request.segments()[..], ["topics", _, "records", ..]);
        // A reset has a row for each partition.
        let is_large_reset = request.is_reset() && body.size_hint().lower() > BODY_BYTES_MAX as u64;
        let worker = if is_of_records || is_large_reset {
            self.check_writable(&request)?;
            let worker = peer.busy(self.records_workers.acquire()).await?;
            request.body = read_body(body, RECORDS_BODY_BYTES_MAX).await?;
            // Only its body tells a reset from its preview.
            self.check_writable(&request)?;
            worker
        } else {
            request.body = read_body(body, BODY_BYTES_MAX).await?;
            self.check_writable(&request)?;
            peer.busy(self.broker_workers.acquire()).await?
        };
        let gate = self.gate.clone();
        let respond = move || {
            arrivals::check_wait(&request, arrived.elapsed())?;
            let result = gate.backend.respond(&request, &grant.caller);
            if result.is_ok() && is_change(&request) && !is_of_records {
                gate.note_change();
            }
            result
        };
        peer.busy(worker.run(respond)).await
    }

    fn check_writable(&self, request: &ApiRequest) -> Result<(), ApiError> {
        if self.config.is_read_only && is_change(request) {
            let message = "this console changes nothing: the broker has --console-read-only";
            return Err(ApiError::new(403, "read_only", message));
        }
        Ok(())
    }

    async fn session(
        &self,
        method: Method,
        headers: &HeaderMap,
        body: &[u8],
        peer: &Peer,
    ) -> Result<Value, ApiError> {
        match method {
            Method::Get => match self.gate.admit(headers, peer.address).await {
                Err(error) if error.status == 401 => Ok(self.describe_session(None)),
                grant => Ok(self.describe_session(Some(&grant?))),
            },
            Method::Post if !self.gate.requires_login() => Err(ApiError::bad_request(
                "this console has no login, because no listener of the broker has one",
            )),
            Method::Post => {
                // The parser's own messages could quote the password.
                let body: Value = serde_json::from_slice(body).unwrap_or_default();
                let expected = r#"the body must be {"user": "...", "password": "..."}"#;
                let fields = body["user"].as_str().zip(body["password"].as_str());
                let (user, password) = fields.ok_or_else(|| ApiError::bad_request(expected))?;
                let login = (self.gate).login(user.into(), Secret::new(password), peer.address);
                let token = login.await?;
                Ok(json!({"token": token, "user": user}))
            }
            Method::Delete => {
                self.gate.logout(headers);
                Ok(json!({}))
            }
        }
    }

    fn describe_session(&self, grant: Option<&Grant>) -> Value {
        json!({
            "login_required": self.gate.requires_login(),
            "user": grant.and_then(|it| it.caller.security.user()),
            "read_only": self.config.is_read_only,
            "version": self.config.version,
            "node": self.config.node.0,
            "may_describe_cluster": grant.is_some_and(|it| it.visibility.has_cluster()),
        })
    }
}

/// Serves the index and the OpenAPI description. Like the pages, they are the same on every
/// cluster, and need no login.
fn describe_api(path: &str) -> Option<Response> {
    match path.strip_prefix(API_PREFIX.trim_end_matches('/'))? {
        "" | "/" => Some(response::of_api(ApiResponse::Json(catalog::index()))),
        "/openapi.json" => Some(response::new(200, response::JSON, OPENAPI)),
        _ => None,
    }
}

/// Returns false for a GET, and for the preview of an offset reset.
fn is_change(request: &ApiRequest) -> bool {
    let is_preview = || {
        let body: Value = serde_json::from_slice(&request.body).unwrap_or_default();
        body["execute"] != true
    };
    let is_read = request.method == Method::Get || request.is_read_of_records();
    !(is_read || (request.is_reset() && is_preview()))
}

async fn read_body(mut body: Incoming, bytes_max: usize) -> Result<Vec<u8>, ApiError> {
    let too_large = || {
        let message = format!("the body may have at most {} KiB", bytes_max >> 10);
        ApiError::new(413, "too_large", message)
    };
    if body.size_hint().lower() > bytes_max as u64 {
        return Err(too_large());
    }
    let read = async {
        let mut bytes = Vec::new();
        while let Some(frame) = poll_fn(|context| Pin::new(&mut body).poll_frame(context)).await {
            let frame = frame.map_err(|_| ApiError::bad_request("the body is incomplete"))?;
            let data = frame.into_data().unwrap_or_default();
            if bytes.len() + data.len() > bytes_max {
                return Err(too_large());
            }
            bytes.extend_from_slice(&data);
        }
        Ok(bytes)
    };
    let late = |_| Err(ApiError::new(408, "timeout", "the body came too slowly"));
    (tokio::time::timeout(BODY_TIMEOUT, read).await).unwrap_or_else(late)
}
