//! Binds listeners at run time, on a separate thread because name resolution may be slow.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex};

use super::error::BindError;
use super::listen::{Listeners, SharedListeners};
use super::mesh::{Envelope, Mailbox};
use crate::event::{Bind, BindRefusal, Bound, ListenerId};
use thalweg_base::ShardId;

/// The numbers of cores and shards to bind sockets for.
#[derive(Clone, Copy, Debug)]
pub(super) struct PortLayout {
    pub(super) cores: usize,
    pub(super) shards: usize,
    /// Whether each shard has its own port. Otherwise the cores share one.
    pub(super) is_by_shard: bool,
}

/// A core's context for binding listeners.
pub(super) struct Binder {
    /// The core's number.
    pub(super) core: usize,
    /// The core's shards.
    pub(super) shards: Vec<ShardId>,
    pub(super) layout: PortLayout,
    /// The listener state shared by all cores.
    pub(super) shared: Arc<Mutex<SharedListeners>>,
}

impl Binder {
    /// Binds all `requests` or none, and sends the result to this core's shard `local`.
    pub(super) fn bind<M: Send + 'static>(
        &self,
        local: usize,
        requests: Vec<Bind>,
        mailbox: &Mailbox<M>,
    ) {
        let (layout, shared, reply_to) = (self.layout, self.shared.clone(), mailbox.clone());
        let first = requests
            .first()
            .map_or(ListenerId(0), |request| request.listener);
        let thread = std::thread::Builder::new().name("bind".to_owned());
        let spawned = thread.spawn(move || {
            let outcome = bind_all(&requests, layout, &shared);
            reply_to.put(Envelope::Bound { local, outcome });
        });
        if let Err(error) = spawned {
            let message = format!("cannot start a thread to bind the listener: {error}");
            let outcome = Err(BindRefusal {
                listener: first,
                words: message,
            });
            mailbox.put(Envelope::Bound { local, outcome });
        }
    }
}

fn bind_all(requests: &[Bind], layout: PortLayout, shared: &Mutex<SharedListeners>) -> Bound {
    let mut bound = Vec::new();
    for request in requests {
        let refused = |message: String| BindRefusal {
            listener: request.listener,
            words: message,
        };
        let addresses = resolve(&request.host, request.port);
        let addresses = addresses
            .map_err(|error| refused(format!("the host {} is not known: {error}", request.host)))?;
        let listeners = Listeners::dual_stack(&addresses, |addresses| {
            if layout.is_by_shard {
                Listeners::bind_each(addresses, layout.shards)
            } else {
                Listeners::bind(addresses, layout.cores)
            }
        });
        let listeners = listeners.map_err(|error| refused(error_message(&error, layout)))?;
        warn_of_absent(&request.host, &addresses, listeners.addresses());
        bound.push((request.listener, listeners));
    }
    let addresses = bound
        .iter()
        .map(|(_, listeners)| listeners.addresses().to_vec());
    let addresses = addresses.collect();
    let mut shared = shared.lock().expect("no holder panics");
    for (listener, listeners) in bound {
        shared.keep(listener, listeners);
    }
    Ok(addresses)
}

pub use thalweg_base::address::resolve;

/// Warns of the addresses of a host that were left out because this machine does not have them.
pub fn warn_of_absent(host: &str, addresses: &[SocketAddr], bound: &[SocketAddr]) {
    for ip in absent(addresses, bound) {
        thalweg_base::warn!(
            "{host} also stands for {ip}, which this machine does not have: no client is served \
             there; restart the broker once it has it, or listen on a name or an address of this \
             machine alone"
        );
    }
}

/// Returns the addresses that were not bound, except loopback ones: a host without IPv6 may still
/// resolve a name to `::1`, where no client can connect anyway.
fn absent(addresses: &[SocketAddr], bound: &[SocketAddr]) -> Vec<IpAddr> {
    let bound: Vec<IpAddr> = bound.iter().map(SocketAddr::ip).collect();
    let wanted = addresses.iter().map(SocketAddr::ip);
    let absent = wanted.filter(|ip| !ip.is_loopback() && !bound.contains(ip));
    absent.collect()
}

fn error_message(BindError { address, error }: &BindError, layout: PortLayout) -> String {
    let row = if layout.is_by_shard {
        format!(" ({} ports in a row, one per shard)", layout.shards)
    } else {
        String::new()
    };
    let advice = match error.kind() {
        io::ErrorKind::AddrInUse => "something listens there already; choose another port",
        io::ErrorKind::PermissionDenied => "ports below 1024 need a privilege; choose another",
        _ => "choose an address of this machine",
    };
    format!("cannot listen on {address}{row}: {error}; {advice}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unbound_addresses_are_reported_except_loopback() {
        let of = |ip: &str| SocketAddr::new(ip.parse().expect("an address"), 9092);
        let [bound, missing, loopback] = ["10.0.0.1", "10.0.0.2", "::1"].map(of);

        let reported = absent(&[bound, missing, loopback], &[bound]);

        assert_eq!(reported, [missing.ip()]);
    }
}
