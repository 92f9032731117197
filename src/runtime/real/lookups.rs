//! Name look-ups for dials.
//!
//! The system's resolver has no timeout that we could set: with one dead name server, every look-up
//! takes five seconds. So a look-up runs on its own thread and outlives the dial that started it,
//! and its result serves the following dials. A slow name server then only delays a link.

use std::collections::HashMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Condvar, Mutex, MutexGuard};
use std::thread::Builder;
use std::time::{Duration, Instant};

use super::bind::resolve;

/// How long dials wait for a lookup before they use the previous result.
const LOOKUP_WAIT: Duration = Duration::from_millis(500);

type Resolver = dyn Fn(&str) -> io::Result<Vec<SocketAddr>> + Send + Sync;

/// The look-ups of one core: at most one at a time for each host.
pub(super) struct Lookups {
    resolver: Box<Resolver>,
    wait: Duration,
    /// The state per host. Only peers are dialled, which limits its size.
    hosts: Mutex<HashMap<String, Host>>,
    finished: Condvar,
}

/// The addresses of a host.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Resolved {
    pub(super) addresses: Vec<SocketAddr>,
    /// Whether the addresses are from an earlier lookup, and may be outdated.
    pub(super) is_stale: bool,
}

#[derive(Default)]
struct Host {
    /// The start time of the running lookup, if any.
    started: Option<Instant>,
    /// The number of finished look-ups.
    finished: u64,
    /// The result of the last finished lookup.
    result: Option<Result<Vec<SocketAddr>, String>>,
}

impl Default for Lookups {
    fn default() -> Self {
        Self::new(Box::new(|host| resolve(host, 0)), LOOKUP_WAIT)
    }
}

impl Lookups {
    pub(super) fn new(resolver: Box<Resolver>, wait: Duration) -> Self {
        Self {
            resolver,
            wait,
            hosts: Mutex::default(),
            finished: Condvar::new(),
        }
    }

    /// Resolves a name or an address, blocking for at most `LOOKUP_WAIT`.
    ///
    /// # Errors
    /// The resolver's last error, or that no lookup has finished yet.
    pub(super) fn resolve(self: &Arc<Self>, name: &str, port: u16) -> Result<Resolved, String> {
        if let Ok(ip) = name.parse::<IpAddr>() {
            return Ok(Resolved {
                addresses: vec![SocketAddr::new(ip, port)],
                is_stale: false,
            });
        }
        let mut hosts = self.lock();
        let host = hosts.entry(name.to_owned()).or_default();
        let started = match host.started {
            Some(started) => started,
            None => *host.started.insert(self.start(name)?),
        };
        let (before, left) = (host.finished, self.wait.saturating_sub(started.elapsed()));
        let is_running = |hosts: &mut HashMap<String, Host>| hosts[name].finished == before;
        let waited = self.finished.wait_timeout_while(hosts, left, is_running);
        let (hosts, waited) = waited.expect("no holder panics");
        let Some(result) = hosts[name].result.clone() else {
            return Err("the name server has not answered yet".to_owned());
        };
        drop(hosts);
        let mut addresses = result?;
        addresses
            .iter_mut()
            .for_each(|address| address.set_port(port));
        let is_stale = waited.timed_out();
        Ok(Resolved {
            addresses,
            is_stale,
        })
    }

    fn start(self: &Arc<Self>, name: &str) -> Result<Instant, String> {
        let (lookups, name) = (self.clone(), name.to_owned());
        let spawned = Builder::new().name("resolve".to_owned()).spawn(move || {
            let result = (lookups.resolver)(&name).map_err(|error| error.to_string());
            let mut hosts = lookups.lock();
            let host = hosts.entry(name).or_default();
            (host.started, host.result) = (None, Some(result));
            host.finished += 1;
            lookups.finished.notify_all();
        });
        spawned.map_err(|error| format!("cannot start a thread for the look-up: {error}"))?;
        Ok(Instant::now())
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<String, Host>> {
        self.hosts.lock().expect("no holder panics")
    }
}

#[cfg(test)]
pub(super) mod tests {
    use std::sync::mpsc::{Sender, channel};

    use super::*;

    /// A name server that answers only when the test tells it to; no dial waits for it.
    pub(in super::super) struct SlowServer {
        pub(in super::super) lookups: Arc<Lookups>,
        answers: Sender<Option<[u8; 4]>>,
    }

    impl SlowServer {
        pub(in super::super) fn new() -> Self {
            let (answers, received) = channel::<Option<[u8; 4]>>();
            let received = Mutex::new(received);
            let resolver = move |_: &str| {
                let ip = received.lock().expect("a lock").recv().ok().flatten();
                let ip = ip.ok_or_else(|| io::Error::other("no such name"))?;
                Ok(vec![SocketAddr::from((ip, 0))])
            };
            let lookups = Arc::new(Lookups::new(Box::new(resolver), Duration::ZERO));
            Self { lookups, answers }
        }

        /// Finishes the running look-up of the host `peer`.
        pub(in super::super) fn answer(&self, ip: Option<[u8; 4]>) {
            let hosts = self.lookups.lock();
            self.answers.send(ip).expect("the resolver lives");
            let finished = &self.lookups.finished;
            drop(finished.wait_while(hosts, |hosts| hosts["peer"].started.is_some()));
        }
    }

    #[test]
    fn each_late_answer_serves_the_following_dials() {
        let server = SlowServer::new();
        let resolve = || {
            server
                .lookups
                .resolve("peer", 7)
                .map(|found| found.addresses)
        };
        let at = |ip: [u8; 4]| Ok(vec![SocketAddr::from((ip, 7))]);

        assert!(resolve().is_err_and(|why| why.contains("not answered yet")));
        server.answer(Some([127, 0, 0, 1]));
        assert_eq!(resolve(), at([127, 0, 0, 1]));
        assert_eq!(resolve(), at([127, 0, 0, 1]));
        server.answer(Some([127, 0, 0, 2]));
        assert_eq!(resolve(), at([127, 0, 0, 2]));
        server.answer(None);
        assert_eq!(resolve(), Err("no such name".to_owned()));
    }

    #[test]
    fn an_answer_in_time_is_current() {
        let address = SocketAddr::from(([127, 0, 0, 1], 7));
        let resolver = Box::new(move |_: &str| Ok(vec![address]));
        let lookups = Arc::new(Lookups::new(resolver, Duration::from_secs(60)));

        let found = lookups.resolve("peer", 7).expect("an answer");

        assert_eq!((found.addresses, found.is_stale), (vec![address], false));
    }
}
