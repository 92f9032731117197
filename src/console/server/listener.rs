//! Accepts HTTP connections, and bounds their number and how long they may do nothing.

use std::convert::Infallible;
use std::io;
use std::net::IpAddr;
use std::os::fd::AsRawFd;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use hyper::Request;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;

use thalweg_runtime::probe;

use super::response::Response;
use super::tls::TlsStream;
use super::{Endpoint, TlsSource, lock};

/// The limit on a request's line and headers. A cursor in the query has up to 16 KiB.
const HEAD_BYTES_MAX: usize = 64 << 10;
/// The backoff after a failed `accept` (out of descriptors, or the peer disconnected).
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

#[derive(Clone, Copy, Debug)]
pub(super) struct Limits {
    pub connections_max: usize,
    /// The limit while half of the process's descriptors are in use. The journals need the rest,
    /// and a shard stops if it cannot open a segment.
    pub scarce_connections_max: usize,
    /// How long a client may take to read a response and to send its next request.
    pub idle_timeout: Duration,
    pub keeps_alive: bool,
}

/// Answers the requests of a server.
pub(super) trait Handler: Send + Sync + 'static {
    fn respond(
        self: Arc<Self>,
        request: Request<Incoming>,
        peer: Arc<Peer>,
    ) -> impl Future<Output = Response> + Send;
}

/// The client of one connection.
pub(super) struct Peer {
    pub address: IpAddr,
    /// Since when the server has waited for the client; `None` while the client waits.
    idle_since: Mutex<Option<Instant>>,
}

impl Peer {
    /// Awaits work of the server, during which the connection is neither timed out nor evicted.
    pub async fn busy<T>(&self, work: impl Future<Output = T>) -> T {
        *lock(&self.idle_since) = None;
        let result = work.await;
        self.touch();
        result
    }

    fn touch(&self) {
        *lock(&self.idle_since) = Some(Instant::now());
    }
}

/// An open connection, which is closed by its drop.
struct Connection {
    peer: Arc<Peer>,
    task: JoinHandle<()>,
}

impl Connection {
    fn idle_since(&self) -> Option<Instant> {
        *lock(&self.peer.idle_since)
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Serves connections. At the limit, closes the one that has been idle for longest, so that idle
/// ones cannot lock clients out.
///
/// Returns only if the listener is unusable.
pub(super) async fn accept_loop(
    endpoint: Endpoint,
    limits: Limits,
    handler: Arc<impl Handler>,
) -> io::Result<()> {
    endpoint.socket.set_nonblocking(true)?;
    let listener = TcpListener::from_std(endpoint.socket)?;
    let mut connections: Vec<Connection> = Vec::new();
    let descriptors_max = probe::limits().open_files.soft.unwrap_or(u64::MAX);
    loop {
        let accepted = tokio::time::timeout(limits.idle_timeout / 4, listener.accept()).await;
        let is_due = |since: Instant| since.elapsed() >= limits.idle_timeout;
        connections.retain(|it| !it.task.is_finished() && !it.idle_since().is_some_and(is_due));
        let (socket, address) = match accepted {
            Ok(Ok(accepted)) => accepted,
            Ok(Err(_)) => {
                tokio::time::sleep(ACCEPT_PAUSE).await;
                continue;
            }
            Err(_) => continue,
        };
        // The kernel assigns the lowest free number.
        let connections_max = match socket.as_raw_fd() as u64 >= descriptors_max / 2 {
            true => limits.scarce_connections_max,
            false => limits.connections_max,
        };
        while connections.len() >= connections_max && close_idlest(&mut connections) {}
        if connections.len() >= connections_max {
            continue;
        }
        let peer = Arc::new(Peer {
            address: address.ip().to_canonical(),
            idle_since: Mutex::new(Some(Instant::now())),
        });
        let tls = endpoint.tls.clone();
        let task = tokio::spawn(serve(socket, tls, limits, handler.clone(), peer.clone()));
        connections.push(Connection { peer, task });
        // Lets an evicted connection close, and this one be read, before the next is accepted.
        tokio::task::yield_now().await;
    }
}

/// Closes the connection that has been idle for longest. Returns false if all are busy.
fn close_idlest(connections: &mut Vec<Connection>) -> bool {
    let all = connections.iter().enumerate();
    let idle = all.filter_map(|(index, it)| Some((it.idle_since()?, index)));
    let idlest = idle.min();
    idlest.map(|(_, index)| connections.remove(index)).is_some()
}

/// Serves one connection. Its errors concern only its client.
async fn serve(
    socket: TcpStream,
    tls: Option<TlsSource>,
    limits: Limits,
    handler: Arc<impl Handler>,
    peer: Arc<Peer>,
) {
    let _ = socket.set_nodelay(true);
    let service = service_fn(move |request| {
        peer.touch();
        let response = handler.clone().respond(request, peer.clone());
        async move { Ok::<_, Infallible>(response.await) }
    });
    let mut http = http1::Builder::new();
    http.keep_alive(limits.keeps_alive);
    // A client such as `nc` closes its half after the request, and still wants the response.
    http.half_close(true).max_buf_size(HEAD_BYTES_MAX);
    match tls {
        None => drop(http.serve_connection(TokioIo::new(socket), service).await),
        Some(tls) => {
            if let Ok(stream) = TlsStream::new(socket, tls()) {
                drop(http.serve_connection(TokioIo::new(stream), service).await);
            }
        }
    }
}
