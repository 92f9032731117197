//! Console: the HTTP server for metrics and health checks, on a dedicated thread.
//!
//! Knows: HTTP, the Prometheus text format, the readings that shards publish.
//! Must not know: the internals of other modules; how a reading is computed.
//! May use: `base`, `runtime` (its published readings). Used by: `cli`.
//!
//! `/metrics` reports every shard's readings, and what the `collector` has summed by topic, group
//! and request stage. `/slowest` lists the slowest requests. `/livez` responds while the process
//! runs. `/readyz` returns 200 while every shard is serving, and otherwise the reasons. Each
//! connection serves one request, so that none stays open for long.
//! Start reading at `serve`.

pub mod api;
mod collector;
mod figures;
mod groups;
mod health;
mod labels;
mod stages;
mod text;
mod topics;

use std::collections::VecDeque;
use std::convert::Infallible;
use std::net::{SocketAddr, TcpListener};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, SystemTime};

use hyper::body::Incoming;
use hyper::header::{ALLOW, CONTENT_TYPE, HeaderValue};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::TokioIo;

use collector::Collector;
pub use figures::Figures;
use thalweg_base::limits::{CONSOLE_CONNECTIONS_MAX, CONSOLE_WAIT};
use thalweg_base::{Reading, WallMs};
use thalweg_runtime::real::Stats;

/// Returns the error for a request without a valid session.
pub fn login_required() -> api::ApiError {
    api::ApiError::new(401, "login_required", "log in first")
}

const TEXT: &str = "text/plain; charset=utf-8";
const JSON: &str = "application/json";
/// The content type of the Prometheus text format.
const PROMETHEUS: &str = "text/plain; version=0.0.4; charset=utf-8";

/// The backoff after a failed `accept` (out of descriptors, or the peer disconnected).
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// How often the shards' reports are collected between scrapes, so that no queue fills up.
const COLLECT_INTERVAL: Duration = Duration::from_secs(1);

/// Starts the HTTP server thread, which runs until the process exits. Returns its address.
///
/// Fails on a socket error or if the thread cannot be spawned.
pub fn serve(listener: TcpListener, stats: Arc<Stats>) -> std::io::Result<SocketAddr> {
    serve_with(listener, stats, Vec::new)
}

/// Like `serve`, with readings of the whole process, which are reported as the first shard's.
pub fn serve_with(
    listener: TcpListener,
    stats: Arc<Stats>,
    of_process: impl Fn() -> Vec<Reading> + Send + Sync + 'static,
) -> std::io::Result<SocketAddr> {
    let wait = Duration::from_nanos(CONSOLE_WAIT.0);
    let sources = Sources {
        stats,
        of_process: Arc::new(of_process),
        collector: Arc::default(),
    };
    spawn_server(listener, sources, CONSOLE_CONNECTIONS_MAX, wait)
}

/// The sources of the readings.
#[derive(Clone)]
struct Sources {
    stats: Arc<Stats>,
    of_process: Arc<dyn Fn() -> Vec<Reading> + Send + Sync>,
    collector: Arc<Mutex<Collector>>,
}

impl Sources {
    /// Applies the shards' queued reports, and returns the collector.
    fn collected(&self) -> MutexGuard<'_, Collector> {
        let mut collector = self.collector.lock().unwrap_or_else(|e| e.into_inner());
        collector.collect(&self.stats, now());
        collector
    }
}

fn now() -> WallMs {
    let since_1970 = SystemTime::UNIX_EPOCH.elapsed();
    WallMs(since_1970.map_or(0, |it| it.as_millis() as i64))
}

/// Like `serve`, with an explicit connection limit and timeout; see `accept_loop`.
fn spawn_server(
    listener: TcpListener,
    sources: Sources,
    connections_max: usize,
    wait: Duration,
) -> std::io::Result<SocketAddr> {
    let address = listener.local_addr()?;
    listener.set_nonblocking(true)?;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    sources.stats.will_be_read();
    let thread = std::thread::Builder::new().name("console".to_owned());
    runtime.spawn(collect_loop(sources.clone()));
    thread.spawn(move || {
        let server = accept_loop(listener, sources, connections_max, wait);
        if let Err(error) = runtime.block_on(server) {
            thalweg_base::error!(
                %error,
                "the HTTP server of metrics and health checks has stopped; restart the broker"
            );
        }
    })?;
    Ok(address)
}

async fn collect_loop(sources: Sources) {
    loop {
        tokio::time::sleep(COLLECT_INTERVAL).await;
        drop(sources.collected());
    }
}

/// Serves one request per connection and closes it after at most `wait`. At the connection limit,
/// closes the oldest connection, so that idle ones cannot lock clients out.
///
/// Returns only if the listener is unusable.
async fn accept_loop(
    listener: TcpListener,
    sources: Sources,
    connections_max: usize,
    wait: Duration,
) -> std::io::Result<()> {
    let listener = tokio::net::TcpListener::from_std(listener)?;
    // The most recent connections, some of which have already closed.
    let mut connections = VecDeque::new();
    loop {
        let Ok((stream, _)) = listener.accept().await else {
            tokio::time::sleep(ACCEPT_PAUSE).await;
            continue;
        };
        let sources = sources.clone();
        let service = service_fn(move |request: Request<Incoming>| {
            let response = respond(request.method(), request.uri().path(), &sources);
            std::future::ready(Ok::<_, Infallible>(response))
        });
        let connection = http1::Builder::new()
            .keep_alive(false)
            .serve_connection(TokioIo::new(stream), service);
        connections.push_back(tokio::spawn(tokio::time::timeout(wait, connection)));
        if connections.len() > connections_max
            && let Some(oldest) = connections.pop_front()
        {
            oldest.abort();
        }
    }
}

fn respond(method: &Method, path: &str, sources: &Sources) -> Response<String> {
    let is_read = matches!(*method, Method::GET | Method::HEAD);
    let (status, kind, text) = match page(path, sources) {
        None => (StatusCode::NOT_FOUND, TEXT, String::new()),
        Some(_) if !is_read => (StatusCode::METHOD_NOT_ALLOWED, TEXT, String::new()),
        Some(page) => page,
    };
    let mut response = Response::new(text);
    *response.status_mut() = status;
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(kind));
    if status == StatusCode::METHOD_NOT_ALLOWED {
        headers.insert(ALLOW, HeaderValue::from_static("GET,HEAD"));
    }
    response
}

/// An HTTP response: status, content type and body.
type Page = (StatusCode, &'static str, String);

fn page(path: &str, sources: &Sources) -> Option<Page> {
    let stats = &sources.stats;
    let ok = |kind, text| Some((StatusCode::OK, kind, text));
    match path {
        "/" => ok(TEXT, "/metrics\n/livez\n/readyz\n/slowest\n".to_owned()),
        "/metrics" => {
            let shards = stats.all().map(|(id, stats)| (id, stats.readings()));
            let mut shards: Vec<_> = shards.collect();
            if let Some((_, readings)) = shards.first_mut() {
                readings.extend((sources.of_process)());
            }
            let mut text = text::render(&shards);
            sources.collected().render(now(), &mut text);
            ok(PROMETHEUS, text)
        }
        "/slowest" => ok(JSON, serde_json::json!({"requests": sources.collected().stages.slowest(now())}).to_string()),
        "/livez" => ok(TEXT, "ok\n".to_owned()),
        "/readyz" => Some(ready(stats)),
        _ => None,
    }
}

fn ready(stats: &Stats) -> Page {
    let shards = stats
        .all()
        .map(|(id, stats)| (id, stats.phase(), stats.readings()));
    let missing = health::not_ready_reasons(shards);
    if missing.is_empty() {
        (StatusCode::OK, TEXT, "ready\n".to_owned())
    } else {
        let text = missing.join("\n") + "\n";
        (StatusCode::SERVICE_UNAVAILABLE, TEXT, text)
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::net::TcpStream;

    use super::*;
    use thalweg_base::ShardId;

    const LONG: Duration = Duration::from_secs(60);

    fn sources() -> Sources {
        Sources {
            stats: Arc::new(Stats::new([ShardId(0)])),
            of_process: Arc::new(Vec::new),
            collector: Arc::default(),
        }
    }

    /// Starts a console with these limits, which runs until the process exits.
    fn console(connections_max: usize, wait: Duration) -> SocketAddr {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        spawn_server(listener, sources(), connections_max, wait).expect("it serves")
    }

    fn connect(at: SocketAddr) -> TcpStream {
        let stream = TcpStream::connect(at).expect("it listens");
        let set = stream.set_read_timeout(Some(LONG / 2));
        set.expect("a timeout");
        stream
    }

    #[test]
    fn pages_are_read_only_and_unknown_paths_return_404() {
        let status = |method, path| respond(&method, path, &sources()).status().as_u16();

        assert_eq!(status(Method::GET, "/livez"), 200);
        assert_eq!(status(Method::HEAD, "/metrics"), 200);
        assert_eq!(status(Method::GET, "/readyz"), 503);
        assert_eq!(status(Method::POST, "/livez"), 405);
        assert_eq!(status(Method::GET, "/livez/"), 404);
    }

    #[test]
    fn an_idle_connection_is_closed_after_the_timeout() {
        let mut silent = connect(console(8, Duration::from_millis(20)));

        assert_eq!(silent.read(&mut [0]).expect("the end"), 0);
    }

    #[test]
    fn one_connection_too_many_closes_the_oldest_and_is_answered() {
        let at = console(1, LONG);
        let mut oldest = connect(at);
        let mut next = connect(at);
        let request = next.write_all(b"GET /livez HTTP/1.1\r\nHost: here\r\n\r\n");
        request.expect("it is read");

        let mut response = String::new();
        let read = next.read_to_string(&mut response);

        read.expect("one answer, and the end");
        assert!(response.ends_with("\r\n\r\nok\n"), "{response}");
        assert_eq!(oldest.read(&mut [0]).expect("the end"), 0);
    }
}
