//! Runs procedures over real connections, each of which has a thread.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::net::{Shutdown, TcpStream};
use std::pin::pin;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use super::network::{
    Call, CallError, CallId, Channel, Network, Notice, Peer, Reply, Side, time_left,
};
use crate::connector::split_servers;
use crate::failures::connection_failure;
use crate::{Client, ClientError, Connector, Failure, lock};
use thalweg_base::Ticks;
use thalweg_base::failure::Cause;
use thalweg_wire::mirror::MIRROR_SOFTWARE;

/// How long a broker gets for each step of a handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// The longest time for which a request to stop goes unnoticed.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

type Completion = (CallId, Result<Reply, CallError>);

/// The `Network` of the command line and the console.
pub struct Driver {
    /// The identity and the bootstrap servers of each side that was given.
    clusters: BTreeMap<Side, (Connector, Vec<String>)>,
    is_stopping: Box<dyn Fn() -> bool>,
    notify: Box<dyn Fn(Notice)>,
    client_id: &'static str,
    /// The time from which every call fails. `Timing` bounds each request, but not their number.
    pub deadline: Option<Instant>,
    started: Instant,
    wake_at: Cell<Ticks>,
    next_call: Cell<u64>,
    workers: RefCell<BTreeMap<Peer, Sender<Job>>>,
    /// The calls that are neither taken nor cancelled, with their results once they have one.
    calls: RefCell<BTreeMap<CallId, Pending>>,
    completions: (Sender<Completion>, Receiver<Completion>),
}

struct Job {
    id: CallId,
    call: Call,
    progress: Arc<Mutex<JobProgress>>,
}

struct Pending {
    progress: Arc<Mutex<JobProgress>>,
    result: Option<Result<Reply, CallError>>,
}

#[derive(Default)]
struct JobProgress {
    is_cancelled: bool,
    /// The socket while the request is in flight, so that a cancellation can end the wait for it.
    socket: Option<Arc<TcpStream>>,
}

/// The thread of one connection.
struct Worker {
    connector: Connector,
    address: String,
    started: Instant,
    /// The timeout that the next user expects, if the connection goes to a pool.
    idle_timeout: Duration,
    connection: Option<(Client, Arc<TcpStream>)>,
}

impl Driver {
    /// Creates a driver without clusters, which never stops and drops all notices.
    pub fn new(client_id: &'static str) -> Self {
        Self {
            client_id,
            deadline: None,
            clusters: BTreeMap::new(),
            is_stopping: Box::new(|| false),
            notify: Box::new(drop),
            started: Instant::now(),
            wake_at: Cell::new(Ticks::MAX),
            next_call: Cell::new(0),
            workers: RefCell::default(),
            calls: RefCell::default(),
            completions: channel(),
        }
    }

    /// Adds a cluster with its comma-separated bootstrap servers.
    pub fn with_cluster(mut self, side: Side, connector: Connector, servers: &str) -> Self {
        self.clusters
            .insert(side, (connector, split_servers(servers)));
        self
    }

    pub fn with_stop(mut self, is_stopping: impl Fn() -> bool + 'static) -> Self {
        self.is_stopping = Box::new(is_stopping);
        self
    }

    /// Sets the receiver of notices, which must not block.
    pub fn with_notices(mut self, notify: impl Fn(Notice) + 'static) -> Self {
        self.notify = Box::new(notify);
        self
    }

    /// Runs a procedure that uses this driver.
    pub fn block_on<T>(&self, command: impl Future<Output = T>) -> T {
        let mut command = pin!(command);
        let mut silent_since = Instant::now();
        loop {
            self.wake_at.set(Ticks::MAX);
            let polled = command
                .as_mut()
                .poll(&mut Context::from_waker(Waker::noop()));
            if let Poll::Ready(result) = polled {
                return result;
            }
            let wait = Duration::from_nanos(time_left(self.now(), self.wake_at.get()).0);
            let reason = || "a broker has not responded yet".to_owned();
            let _waiting = crate::Waiting::since(silent_since, reason);
            let first = self.completions.1.recv_timeout(wait.min(POLL_INTERVAL));
            if first.is_ok() || self.calls.borrow().is_empty() {
                silent_since = Instant::now();
            }
            for (id, result) in first.into_iter().chain(self.completions.1.try_iter()) {
                if let Some(pending) = self.calls.borrow_mut().get_mut(&id) {
                    pending.result = Some(result);
                }
            }
        }
    }

    fn spawn_worker(&self, peer: &Peer) -> Result<Sender<Job>, CallError> {
        let missing = || CallError::Security("it was not given".to_owned());
        let mut connector = self.clusters.get(&peer.side).ok_or_else(missing)?.0.clone();
        let idle_timeout = connector.config.timeout;
        connector.config.timeout = idle_timeout.min(HANDSHAKE_TIMEOUT);
        if peer.channel != Channel::Admin {
            (connector.config.software, connector.pool) = (MIRROR_SOFTWARE, None);
        }
        let mut worker = Worker {
            connector,
            address: peer.address.clone(),
            started: self.started,
            idle_timeout,
            connection: None,
        };
        let ((jobs, queue), completions) = (channel::<Job>(), self.completions.0.clone());
        // The thread ends with the driver, which has the only sender.
        let work = move || {
            for job in queue {
                let _ = completions.send((job.id, worker.perform(job)));
            }
        };
        let spawned = std::thread::Builder::new()
            .name("mirror".to_owned())
            .spawn(work);
        spawned
            .map_err(|error| CallError::Connection(format!("cannot start a thread: {error}")))?;
        Ok(jobs)
    }
}

impl Network for Driver {
    fn client_id(&self) -> &'static str {
        self.client_id
    }

    fn has_login(&self, side: Side) -> bool {
        let cluster = self.clusters.get(&side);
        cluster.is_some_and(|(connector, _)| connector.security.has_login())
    }

    fn bootstrap(&self, side: Side) -> Vec<String> {
        let cluster = self.clusters.get(&side);
        cluster
            .map(|(_, servers)| servers.clone())
            .unwrap_or_default()
    }

    fn start(&self, call: Call) -> CallId {
        let id = CallId(self.next_call.replace(self.next_call.get() + 1));
        let (progress, peer) = (Arc::<Mutex<JobProgress>>::default(), call.peer.clone());
        let job = Job {
            id,
            call,
            progress: Arc::clone(&progress),
        };
        let mut workers = self.workers.borrow_mut();
        let worker = workers
            .remove(&peer)
            .map_or_else(|| self.spawn_worker(&peer), Ok);
        let sent = worker.and_then(|worker| {
            let ended = |_| CallError::Connection("the connection's thread has ended".to_owned());
            worker.send(job).map_err(ended)?;
            workers.insert(peer, worker);
            Ok(())
        });
        let result = sent.err().map(Err);
        self.calls
            .borrow_mut()
            .insert(id, Pending { progress, result });
        id
    }

    fn take(&self, call: CallId) -> Option<Result<Reply, CallError>> {
        if self.deadline.is_some_and(|it| it <= Instant::now()) {
            self.cancel(call);
            let why = "the operation took too long".to_owned();
            return Some(Err(CallError::Connection(why)));
        }
        let mut calls = self.calls.borrow_mut();
        let result = calls.get_mut(&call)?.result.take()?;
        calls.remove(&call);
        Some(result)
    }

    fn cancel(&self, call: CallId) {
        if let Some(pending) = self.calls.borrow_mut().remove(&call) {
            let mut progress = lock(&pending.progress);
            progress.is_cancelled = true;
            // An error means that the connection is already closed.
            let _ = progress.socket.take().map(|it| it.shutdown(Shutdown::Both));
        }
    }

    fn now(&self) -> Ticks {
        ticks_since(self.started)
    }

    fn wall_ms(&self) -> i64 {
        let since_1970 = SystemTime::now().duration_since(UNIX_EPOCH);
        since_1970.map_or(0, |it| it.as_millis() as i64)
    }

    fn wake_at(&self, time: Ticks) {
        self.wake_at.set(self.wake_at.get().min(time));
    }

    fn is_stopping(&self) -> bool {
        (self.is_stopping)()
    }

    fn notify(&self, notice: Notice) {
        (self.notify)(notice);
    }
}

fn ticks_since(start: Instant) -> Ticks {
    Ticks(start.elapsed().as_nanos() as u64)
}

impl Worker {
    fn perform(&mut self, Job { call, progress, .. }: Job) -> Result<Reply, CallError> {
        let late =
            || CallError::Connection(format!("no response from {} in time", call.peer.address));
        if lock(&progress).is_cancelled {
            return Err(late());
        }
        let closed = self.connection.take_if(|it| !it.0.connection().is_open());
        if closed.is_some() && call.peer.channel == Channel::Records {
            let message = format!("the connection to {} was closed", self.address);
            return Err(CallError::Connection(message));
        }
        let (mut client, socket) = self.connection.take().map_or_else(|| self.connect(), Ok)?;
        let connection = client.connection_mut();
        let time_left = time_left(ticks_since(self.started), call.deadline);
        let version = connection.common_version(call.api_key, call.min_version, call.max_version);
        let is_wanted = {
            let mut progress = lock(&progress);
            progress.socket = Some(Arc::clone(&socket));
            !progress.is_cancelled && time_left.0 > 0
        };
        let result = match version {
            Ok(version) if is_wanted => {
                let timeout = connection.set_timeout(Duration::from_nanos(time_left.0));
                let frame =
                    timeout.and_then(|()| connection.call_encoded(|id| (call.encode)(version, id)));
                frame
                    .map(|frame| Reply { version, frame })
                    .map_err(|it| self.explain(&client, it))
            }
            Ok(_) => Err(late()),
            Err(_) => Err(CallError::Unsupported),
        };
        lock(&progress).socket = None;
        let _ = client.connection_mut().set_timeout(self.idle_timeout);
        let is_broken = result.is_err() && !client.connection().is_open();
        self.connection = (!is_broken).then_some((client, socket));
        result
    }

    fn connect(&self) -> Result<(Client, Arc<TcpStream>), CallError> {
        let remedy = "check that it runs, and that this address can be reached from here";
        let client = self
            .connector
            .connect_ready(&self.address, remedy)
            .map_err(call_error)?;
        let socket = client.connection().socket().try_clone();
        let socket = socket.map_err(|error| CallError::Connection(error.to_string()))?;
        Ok((client, Arc::new(socket)))
    }

    fn explain(&self, client: &Client, error: ClientError) -> CallError {
        call_error(connection_failure(
            &self.address,
            Some(client.connection()),
            &self.connector,
            error,
        ))
    }
}

fn call_error(failure: Failure) -> CallError {
    // The mirror has a pair of flags for each of these.
    let message = failure
        .message
        .replace("--bootstrap-server", "--from or --to");
    let message = message.replace("--command-config", "--from-config or --to-config");
    match failure.is_retriable() {
        true => CallError::Connection(message),
        false if failure.cause == Cause::LoginFailed => CallError::LoginFailed(message),
        false => CallError::Security(message),
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::super::{Timing, routing, tasks};
    use super::*;

    #[test]
    fn a_broker_that_never_responds_is_given_up_at_the_deadline() {
        let silent = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = silent.local_addr().unwrap().to_string();
        let mut net =
            Driver::new("test").with_cluster(Side::Target, Connector::plaintext(), &address);
        net.deadline = Some(Instant::now() + Duration::from_millis(50));
        let context = tasks::Context {
            net: &net,
            timing: Timing::default(),
        };

        let result = net.block_on(routing::Client::new(context, Side::Target).topology());

        assert!(result.unwrap_err().message.ends_with("took too long"));
    }
}
