//! Resets connections before their socket buffers get the process killed.
//!
//! A cgroup of version 2 counts socket buffers, and cannot reclaim them. The kernel drops packets
//! only at the cgroup's limit (`__sk_mem_raise_allocated`), where the next page fault invokes the
//! OOM killer. Buffers that are small enough for all connections at once would slow every client
//! down. So the buffers may use whatever memory is free, and a thread watches how much that is.
//!
//! Buffers that take the whole reserve before a core reacts can still get the process killed. Only
//! `max.connections` prevents that.

use std::cmp::Reverse;
use std::os::fd::AsRawFd;
use std::path::Path;
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::time::Duration;

use super::error::RunError;
use super::inbox::Inboxes;
use super::mesh::{Envelope, Mailbox};
use super::net::Net;
use crate::event::CloseReason;
use crate::probe::{SocketCgroup, SocketUsage};
use crate::system;
use thalweg_base::{ByteCount, Span};

/// The free memory below which connections are reset, in a cgroup of 256 MiB to 1 GiB.
const RESERVE_BYTES: ByteCount = ByteCount::mib(32);

/// Socket buffers may always take 1/16 of the memory. A shortage has another cause then.
const SOCKET_SHARE: u64 = 16;

/// The next check comes before buffers that fill at this rate reach the reserve.
const FILL_BYTES_PER_MS: u64 = 2 << 20;
const INTERVAL_MS_MIN: u64 = 5;
const INTERVAL_MS_MAX: u64 = 1_000;

/// How long after a shortage the closing of a connection discards its buffers.
const SHORTAGE_SPAN: Span = Span::seconds(5);

/// A handle to the thread that watches the cgroups. The thread exits when this is dropped.
pub(super) struct SocketMonitor {
    _running: Sender<()>,
}

impl SocketMonitor {
    /// Starts the thread, if a cgroup with a memory limit counts this process's socket buffers.
    pub(super) fn start<M: Send + 'static>(cores: Vec<Mailbox<M>>) -> Result<Self, RunError> {
        let (running, stopped) = channel::<()>();
        let cgroups = SocketCgroup::all(Path::new("/"));
        if !cgroups.is_empty() {
            let watch = move || {
                let timeout = Err(RecvTimeoutError::Timeout);
                while stopped.recv_timeout(check(&cgroups, &cores)) == timeout {}
            };
            let builder = std::thread::Builder::new().name("socket-memory".to_owned());
            builder.spawn(watch).map_err(RunError::no_thread)?;
        }
        Ok(Self { _running: running })
    }
}

/// Sends the cores a limit if a cgroup is nearly full. Returns the time until the next check.
fn check<M>(cgroups: &[SocketCgroup], cores: &[Mailbox<M>]) -> Duration {
    let mut interval_ms = INTERVAL_MS_MAX;
    for usage in cgroups.iter().filter_map(SocketCgroup::usage) {
        if let Some(limit) = limit_for(usage) {
            let of_core = ByteCount(limit / cores.len() as u64);
            for core in cores {
                core.put(Envelope::SocketMemory(of_core));
            }
        }
        interval_ms = interval_ms.min(allowed_growth(usage) / FILL_BYTES_PER_MS);
    }
    Duration::from_millis(interval_ms.max(INTERVAL_MS_MIN))
}

/// Returns the bytes that socket buffers may add before connections are reset.
fn allowed_growth(usage: SocketUsage) -> u64 {
    let total = usage.headroom.total;
    let reserve = RESERVE_BYTES.0.clamp(total / 32, total / 8);
    let of_share = (total / SOCKET_SHARE).saturating_sub(usage.socket_bytes);
    usage.headroom.left.saturating_sub(reserve).max(of_share)
}

/// Returns the bytes to which the socket buffers must shrink, if they must.
fn limit_for(usage: SocketUsage) -> Option<u64> {
    (allowed_growth(usage) == 0).then_some(usage.socket_bytes / 4 * 3)
}

/// The kernel's memory for the buffers of one connection.
#[derive(Clone, Copy)]
struct Buffered {
    number: u64,
    bytes: u64,
}

/// Returns the connections to reset so that the rest fit into `limit`: the newest of those with
/// more than an equal share. Links between nodes and established clients so come last, and clients
/// that reconnect do not keep the others from completing their requests.
fn choose(mut all: Vec<Buffered>, limit: u64) -> Vec<u64> {
    all.retain(|it| it.bytes > 0);
    all.sort_unstable_by_key(|it| Reverse(it.number));
    let share = limit / all.len().max(1) as u64;
    let mut total: u64 = all.iter().map(|it| it.bytes).sum();
    let mut chosen = Vec::new();
    for connection in all {
        if total > limit && connection.bytes > share {
            total -= connection.bytes;
            chosen.push(connection.number);
        }
    }
    chosen
}

impl Net {
    /// Resets connections until the socket buffers of this core take at most `limit`.
    #[cold]
    pub(super) fn limit_socket_memory<M>(&mut self, inboxes: &mut Inboxes<M>, limit: ByteCount) {
        let began = system::ticks();
        self.short_at = Some(began);
        if began < self.scan_paused_until {
            return;
        }
        let open = self.slots.iter().flatten();
        let open = open.filter(|it| !it.closed && !it.detaching);
        let all = open.map(|it| Buffered {
            number: it.number,
            bytes: system::socket_buffer_bytes(it.socket.as_raw_fd()),
        });
        let chosen = choose(all.collect(), limit.0);
        if chosen.is_empty() {
            // The buffers may be another process's. Useless scans take at most half of the core.
            let now = system::ticks();
            self.scan_paused_until = now + now.since(began);
        } else {
            thalweg_base::warn!(
                "resetting connections: memory is nearly used up, and their socket buffers are \
                 full. Raise the memory limit, or set max.connections"
            );
        }
        for number in chosen {
            self.end(inboxes, number, CloseReason::Reset);
        }
    }

    /// Resets a connection that ends with buffered bytes during a shortage. Its socket is closed
    /// only after its polls, and the kernel would then keep unsent bytes for minutes, out of reach.
    pub(super) fn free_buffers_if_short(&mut self, number: u64) {
        if self
            .short_at
            .is_some_and(|at| system::ticks() < at + SHORTAGE_SPAN)
            && let Some(connection) = self.find(number)
            && system::socket_buffer_bytes(connection.socket.as_raw_fd()) > 0
        {
            system::disconnect(connection.socket.as_raw_fd());
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::net::{TcpListener, TcpStream};

    use super::*;
    use crate::probe::Headroom;

    #[test]
    fn buffers_shrink_only_if_they_are_large_and_memory_is_nearly_used_up() {
        let limit_mib = |total: u64, left: u64, sockets: u64| {
            let (left, total) = (left << 20, total << 20);
            let usage = SocketUsage {
                headroom: Headroom { left, total },
                socket_bytes: sockets << 20,
            };
            limit_for(usage).map(|bytes| bytes >> 20)
        };

        assert_eq!(limit_mib(256, 33, 160), None);
        assert_eq!(limit_mib(256, 31, 160), Some(120));
        assert_eq!(limit_mib(256, 1, 15), None);
        assert_eq!(limit_mib(160, 21, 40), None);
        assert_eq!(limit_mib(4_096, 127, 400), Some(300));
    }

    #[test]
    fn the_newest_connections_with_large_buffers_are_reset_until_the_rest_fit() {
        let sizes = (1..).zip([500, 100, 100, 200, 4, 0]);
        let all = sizes.map(|(number, bytes)| Buffered { number, bytes });
        let all: Vec<_> = all.collect();

        assert!(choose(all.clone(), 904).is_empty());
        assert_eq!(choose(all.clone(), 800), [4]);
        assert_eq!(choose(all, 600), [4, 1]);
    }

    #[test]
    fn unread_bytes_count_as_the_memory_of_a_socket_until_it_is_disconnected() {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let address = listener.local_addr().expect("bound");
        let mut client = TcpStream::connect(address).expect("connected");
        let (server, _) = listener.accept().expect("accepted");
        assert_eq!(system::socket_buffer_bytes(server.as_raw_fd()), 0);

        client.write_all(&[0; 10_000]).expect("sent");
        let unread = server.peek(&mut [0; 10_000]).expect("received");

        assert!(system::socket_buffer_bytes(server.as_raw_fd()) >= unread as u64);
        system::disconnect(server.as_raw_fd());
        assert_eq!(system::socket_buffer_bytes(server.as_raw_fd()), 0);
    }
}
