//! Zero-copy sends over real sockets. The test's thread drives `Net` and is the peer, too.
//!
//! On loopback the kernel copies a packet when it delivers it. What a peer has no window for stays
//! in our memory, as on a real link, so memory that is freed too early arrives overwritten.
//! `all_of_this_holds_without_io_uring` repeats these tests on the other driver.

use std::collections::VecDeque;
use std::io::{ErrorKind, Read};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use socket2::{Domain, SockRef, Socket, Type};

use crate::block::BlockPool;
use crate::event::{CloseReason, ConnectionId, Event, Send};
use crate::real::driver::{Driver, RingBuilder};
use crate::real::inbox::Inboxes;
use crate::real::mesh::Mailbox;
use crate::real::net::Net;
use crate::real::ring::{Ring, Tag};
use crate::real::send_stats::SendStats;
use crate::real::sender::Sender;
use crate::real::zero_copy::{ZeroCopy, ZeroCopyMode};

const TIMEOUT: Duration = Duration::from_secs(60);
const BUDGET: usize = 512 << 10;
/// A send size above the peer's receive buffer and below our send buffer.
const PIECE: usize = 200_003;

/// Memory that is overwritten when it is freed, as a block is when the pool reuses it.
struct Reused {
    bytes: Vec<u8>,
    _alive: Arc<()>,
}

impl AsRef<[u8]> for Reused {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Drop for Reused {
    fn drop(&mut self) {
        self.bytes.fill(0xff);
        std::hint::black_box(&self.bytes);
    }
}

struct TestCore {
    ring: Ring,
    net: Net,
    inboxes: Inboxes<()>,
    stats: Arc<SendStats>,
    /// A token whose reference count tracks the pieces not yet freed.
    alive: Arc<()>,
}

impl TestCore {
    fn new(mode: ZeroCopyMode) -> Self {
        let (mailbox, _) = Mailbox::<()>::new().expect("an eventfd");
        let plan = RingBuilder::new(Driver::best(), 0, mailbox.bell().clone());
        let stats = Arc::<SendStats>::default();
        let sender = Sender::new(ZeroCopy::new(mode, BUDGET), vec![stats.clone()]);
        Self {
            ring: plan
                .and_then(|it| it.ring(Default::default()))
                .expect("a ring"),
            net: Net::new(0, BlockPool::default(), sender, Box::new(drop)),
            inboxes: Inboxes::new(1),
            stats,
            alive: Arc::default(),
        }
    }

    fn connect(&mut self) -> (ConnectionId, Socket) {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a free port");
        SockRef::from(&listener)
            .set_recv_buffer_size(32 << 10)
            .expect("set");
        let ours = TcpStream::connect(listener.local_addr().expect("bound"));
        let ours = Socket::from(ours.expect("a connection"));
        ours.set_send_buffer_size(PIECE).expect("set");
        ours.set_tcp_nodelay(true).expect("set");
        let (peer, _) = listener.accept().expect("its other end");
        (self.net.adopt(ours, 0), peer.into())
    }

    /// Returns a connection with one piece that the socket has accepted and the peer has not read.
    fn connect_stalled(&mut self) -> (ConnectionId, Socket) {
        let (connection, peer) = self.connect();
        self.send(connection, 1);
        assert!(matches!(self.next_event(), Event::Sent { .. }));
        assert_eq!(self.stats.held.get() > 0, has_zero_copy());
        (connection, peer)
    }

    fn send(&mut self, connection: ConnectionId, count: usize) {
        for piece in pattern(count).chunks(PIECE) {
            let pieces = [&piece[..7], &piece[7..]].map(|part| {
                Bytes::from_owner(Reused {
                    bytes: part.to_vec(),
                    _alive: self.alive.clone(),
                })
            });
            let pieces = pieces.into();
            self.net.send(0, Send { connection, pieces });
        }
    }

    fn run_until(&mut self, mut is_done: impl FnMut(&mut Self) -> bool) {
        let began = Instant::now();
        while !is_done(self) {
            assert!(began.elapsed() < TIMEOUT, "{:?}", self.stats);
            self.net.send_ready(&mut self.ring, &mut self.inboxes);
            assert!(self.stats.held.get() <= BUDGET as u64);
            let mut completions = VecDeque::new();
            self.ring.submit().expect("the ring works");
            self.ring.reap(&mut completions);
            for completion in completions {
                match completion.tag {
                    Tag::Writable(number) => self.net.on_writable(number),
                    Tag::Released(id) => self.net.on_released(id, completion.was_copied()),
                    other => panic!("unexpected {other:?}"),
                }
            }
            std::thread::yield_now();
        }
    }

    fn next_event(&mut self) -> Event<()> {
        self.run_until(|core| !core.inboxes.is_empty());
        self.inboxes.next(0).expect("an event")
    }

    /// Reads what one `send` of `count` pieces queued, a little in each turn.
    fn check_read(&mut self, mut peer: &Socket, count: usize) {
        peer.set_nonblocking(true).expect("set");
        let (mut bytes, mut done) = (vec![0; count * PIECE], 0);
        self.run_until(|_| {
            let end = bytes.len().min(done + 10_000);
            match peer.read(&mut bytes[done..end]) {
                Ok(more) => done += more,
                Err(error) => assert_eq!(error.kind(), ErrorKind::WouldBlock),
            }
            done == bytes.len()
        });
        assert!(
            bytes == pattern(count),
            "other bytes arrived than were sent"
        );
    }

    fn check_all_is_freed(&mut self) {
        self.run_until(|core| core.stats.held.get() == 0);
        assert_eq!(Arc::strong_count(&self.alive), 1);
    }
}

fn pattern(pieces: usize) -> Vec<u8> {
    (0..pieces * PIECE).map(|at| (at % 251) as u8).collect()
}

fn has_zero_copy() -> bool {
    let release = std::fs::read_to_string("/proc/sys/kernel/osrelease").expect("Linux");
    let version = release
        .split(['.', '-'])
        .map_while(|it| it.parse::<u32>().ok());
    Driver::best() == Driver::Uring && version.ge([6, 2])
}

/// Returns the bytes that left by zero-copy sends.
fn serve_slow_reader(mode: ZeroCopyMode) -> u64 {
    let mut core = TestCore::new(mode);
    let (connection, peer) = core.connect();

    core.send(connection, 12);
    core.check_read(&peer, 12);

    core.check_all_is_freed();
    assert_eq!(core.stats.copied.get(), 12 * PIECE as u64);
    assert_eq!(core.stats.zero_copy.get(), 0);
    core.stats.fallback.get()
}

#[test]
fn a_slow_reader_gets_the_bytes_of_zero_copy_sends_unchanged() {
    let bytes = serve_slow_reader(ZeroCopyMode::On);

    assert_eq!(bytes > BUDGET as u64, has_zero_copy(), "{bytes}");
}

#[test]
fn a_connection_on_loopback_falls_back_after_one_small_send() {
    let probe = if has_zero_copy() { 16 << 10 } else { 0 };

    assert_eq!(serve_slow_reader(ZeroCopyMode::Auto), probe);
    assert_eq!(serve_slow_reader(ZeroCopyMode::Off), 0);
}

#[test]
fn peers_that_use_up_the_budget_hold_up_no_other() {
    let mut core = TestCore::new(ZeroCopyMode::On);
    let stalled = [(); 4].map(|()| core.connect_stalled());
    let (connection, peer) = core.connect();

    core.send(connection, 3);

    core.check_read(&peer, 3);
    for (_, peer) in &stalled {
        core.check_read(peer, 1);
    }
    core.check_all_is_freed();
}

#[test]
fn a_reset_by_the_peer_is_reported_and_frees_the_memory() {
    let mut core = TestCore::new(ZeroCopyMode::On);
    let (connection, peer) = core.connect_stalled();

    peer.set_linger(Some(Duration::ZERO)).expect("set");
    drop(peer);

    core.check_all_is_freed();
    core.send(connection, 8);
    core.run_until(|core| match core.inboxes.next(0) {
        Some(Event::Closed { reason, .. }) => reason == CloseReason::Reset,
        _ => false,
    });
    core.check_all_is_freed();
}

#[test]
fn a_reset_by_the_shard_frees_the_memory() {
    let mut core = TestCore::new(ZeroCopyMode::On);
    let (connection, _peer) = core.connect_stalled();

    core.net.reset(&mut core.inboxes, 0, connection);

    core.check_all_is_freed();
}

#[test]
fn a_close_does_not_wait_for_the_peer_and_keeps_the_memory() {
    let mut core = TestCore::new(ZeroCopyMode::On);
    let (connection, peer) = core.connect_stalled();

    core.net.close(&mut core.inboxes, 0, (connection, false));

    assert!(matches!(core.next_event(), Event::Closed { .. }));
    core.check_read(&peer, 1);
    core.check_all_is_freed();
}

#[test]
fn a_lack_of_socket_memory_resets_connections_that_are_full_or_close_with_unsent_bytes() {
    for (limit, expected) in [(0, CloseReason::Reset), (u64::MAX, CloseReason::Requested)] {
        let mut core = TestCore::new(ZeroCopyMode::On);
        let (connection, peer) = core.connect_stalled();

        let limit = thalweg_base::ByteCount(limit);
        core.net.limit_socket_memory(&mut core.inboxes, limit);
        core.net.close(&mut core.inboxes, 0, (connection, false));

        assert!(matches!(core.next_event(), Event::Closed { reason, .. } if reason == expected));
        super::net::within("reset", || peer.take_error().expect("it can be asked"));
        core.check_all_is_freed();
    }
}

#[test]
fn a_connection_migrates_while_its_old_core_holds_memory() {
    let [mut old, mut new] = [ZeroCopyMode::On; 2].map(TestCore::new);
    let (connection, peer) = old.connect_stalled();

    old.net
        .detach(&mut old.ring, &mut old.inboxes, 0, connection);
    let Event::Detached { socket, .. } = old.next_event() else {
        panic!("not detached")
    };
    new.net.attach(&mut new.inboxes, 0, socket);
    let Event::Attached { connection } = new.next_event() else {
        panic!("not attached")
    };
    new.send(connection, 3);

    new.check_read(&peer, 1);
    new.check_read(&peer, 3);
    old.check_all_is_freed();
    new.check_all_is_freed();
}

#[test]
fn bytes_that_are_read_after_the_core_has_stopped_are_unchanged() {
    let mut core = TestCore::new(ZeroCopyMode::On);
    let (_, peer) = core.connect_stalled();

    drop(core);

    TestCore::new(ZeroCopyMode::Off).check_read(&peer, 1);
}

#[test]
fn a_send_that_the_kernel_refuses_is_copied() {
    let mut core = TestCore::new(ZeroCopyMode::On);
    // Unix sockets have no zero-copy send.
    let (ours, peer) = Socket::pair(Domain::UNIX, Type::STREAM, None).expect("a pair");
    let connection = core.net.adopt(ours, 0);

    core.send(connection, 2);

    core.check_read(&peer, 2);
    core.check_all_is_freed();
}

#[test]
fn a_completion_that_arrives_during_a_send_ends_the_next_wait() {
    let mut core = TestCore::new(ZeroCopyMode::On);
    let (connection, peer) = core.connect();
    let descriptor = std::os::fd::AsRawFd::as_raw_fd(&peer);
    core.ring.poll(descriptor, libc::POLLOUT, Tag::Writable(0));
    core.send(connection, 1);
    core.net.send_ready(&mut core.ring, &mut core.inboxes);

    core.ring.wait().expect("the ring works");

    let mut completions = VecDeque::new();
    core.ring.reap(&mut completions);
    assert_eq!(completions[0].tag, Tag::Writable(0));
}
