//! Accepts connections on one core and distributes them among its shards.
//!
//! When descriptors or memory run out, this driver drops or delays connections without involving
//! the shards. The simulator never does.

use std::io;
use std::os::fd::AsRawFd;

use socket2::Socket;

use super::bind::Binder;
use super::descriptors::Descriptors;
use super::error::RunError;
use super::inbox::Inboxes;
use super::listen::{self, ListenSocket};
use super::net::Net;
use super::ring::{Ring, Tag};
use super::socket;
use crate::event::{Event, ListenerId};
use crate::system;
use thalweg_base::{LogThrottle, Span, Ticks};

/// Maximum connections accepted per listener and turn.
const ACCEPTED_MAX: usize = 64;

/// How long accepting pauses after descriptors or memory run out.
const ACCEPT_PAUSE: Span = Span::millis(100);
const LOG_INTERVAL: Span = Span::seconds(10);

pub(super) struct Acceptor {
    sockets: Vec<ListenSocket>,
    /// Binds listeners for all cores.
    pub(super) binder: Binder,
    /// Round-robin counter for distributing a shared port's connections.
    next_shard: usize,
    /// Indexes of the sockets that may have a pending connection.
    ready: Vec<usize>,
    /// The end of the pause after descriptors ran out.
    paused_until: Option<Ticks>,
    /// Rate limit for the warning that descriptors ran out.
    log_throttle: LogThrottle,
    /// The first descriptor number that is reserved for files.
    descriptors: i64,
}

impl Acceptor {
    pub(super) fn new(sockets: Vec<ListenSocket>, binder: Binder) -> Self {
        Self {
            sockets,
            next_shard: 0,
            ready: Vec::new(),
            paused_until: None,
            log_throttle: LogThrottle::default(),
            descriptors: Descriptors::of_process(binder.layout.shards).first_reserved,
            binder,
        }
    }

    pub(super) fn listen(&mut self, ring: &mut Ring, local: usize) -> Result<(), RunError> {
        let opened = listen::start_listening(&mut self.sockets, local, &self.binder.shared);
        let opened = opened.map_err(|error| RunError::System {
            call: "listen",
            errno: system::errno_of(&error),
        })?;
        for number in opened {
            self.wait(ring, number);
        }
        Ok(())
    }

    /// Opens a dynamically bound listener for one shard. A failure is only logged.
    pub(super) fn open(&mut self, ring: &mut Ring, local: usize, listener: ListenerId) {
        let shard = (local, self.binder.shards[local]);
        let mut start = self.binder.shared.lock().expect("no holder panics");
        let taken = start.take_dynamic(listener, self.binder.core, shard);
        drop(start);
        let opened = taken.and_then(|sockets| {
            self.sockets.extend(sockets);
            listen::open_for(&mut self.sockets, local, Some(listener), |_, _| Ok(()))
        });
        let opened = opened.unwrap_or_else(|error| {
            thalweg_base::error!("a listener that was bound does not listen: {error}");
            Vec::new()
        });
        for number in opened {
            self.wait(ring, number);
        }
    }

    /// Stops one shard from accepting on a listener.
    pub(super) fn shut(&mut self, local: usize, listener: ListenerId) {
        let mut start = self.binder.shared.lock().expect("no holder panics");
        start.forget(listener);
        drop(start);
        let sockets = self.sockets.iter_mut();
        for listening in sockets.filter(|listening| listening.listener == listener) {
            listening.leave(local);
        }
    }

    pub(super) fn stop(&mut self, local: usize) {
        for listening in &mut self.sockets {
            listening.leave(local);
        }
        if self
            .sockets
            .iter()
            .all(|listening| listening.socket.is_none())
        {
            self.ready.clear();
            self.paused_until = None;
        }
    }

    fn wait(&self, ring: &mut Ring, number: usize) {
        if let Some(socket) = &self.sockets[number].socket {
            let tag = Tag::Acceptable(number as u64);
            ring.poll(socket.as_raw_fd(), libc::POLLIN, tag);
        }
    }

    pub(super) fn on_acceptable(&mut self, number: u64) {
        self.ready.push(number as usize);
    }

    pub(super) fn wake_at(&self) -> Option<Ticks> {
        self.paused_until
    }

    /// Returns true if a connection may be waiting and accepting is not paused.
    pub(super) fn is_ready(&self) -> bool {
        !self.ready.is_empty() && self.paused_until.is_none()
    }

    pub(super) fn accept<M>(
        &mut self,
        now: Ticks,
        ring: &mut Ring,
        net: &mut Net,
        inboxes: &mut Inboxes<M>,
    ) {
        match self.paused_until {
            Some(until) if now < until => return,
            _ => self.paused_until = None,
        }
        for number in std::mem::take(&mut self.ready) {
            self.accept_from(number, now, ring, net, inboxes);
        }
    }

    fn accept_from<M>(
        &mut self,
        number: usize,
        now: Ticks,
        ring: &mut Ring,
        net: &mut Net,
        inboxes: &mut Inboxes<M>,
    ) {
        for _ in 0..ACCEPTED_MAX {
            let listening = &self.sockets[number];
            // The listener was closed after it became ready.
            let Some(socket) = &listening.socket else {
                return;
            };
            match socket.accept() {
                Ok((socket, _)) if i64::from(socket.as_raw_fd()) >= self.descriptors => {
                    // Drop the connection, so that the client does not wait in vain.
                    self.pause(now, "too few descriptors are left (`ulimit -n`)");
                }
                Ok((socket, _)) => {
                    let shard = listening.acceptors[self.next_shard % listening.acceptors.len()];
                    self.next_shard += 1;
                    assign(socket, shard, net, inboxes);
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    self.wait(ring, number);
                    return;
                }
                Err(error) => match system::errno_of(&error) {
                    libc::EMFILE | libc::ENFILE | libc::ENOBUFS | libc::ENOMEM => {
                        self.pause(now, &error.to_string());
                        break;
                    }
                    // The socket is not listening, because the core that should have opened it
                    // failed.
                    libc::EINVAL => return,
                    // The peer disconnected while queued; accept(2) says to retry.
                    _ => {}
                },
            }
        }
        self.ready.push(number);
    }

    /// Pauses accepting for `ACCEPT_PAUSE`.
    fn pause(&mut self, now: Ticks, why: &str) {
        if self.log_throttle.allow(now, LOG_INTERVAL) {
            thalweg_base::warn!("no more connections can be accepted for now: {why}");
        }
        self.paused_until = Some(now + ACCEPT_PAUSE);
    }
}

fn assign<M>(socket: Socket, shard: usize, net: &mut Net, inboxes: &mut Inboxes<M>) {
    // A peer that is gone already has no address.
    let Some((peer, local)) = socket::prepare(&socket) else {
        return;
    };
    let connection = net.adopt(socket, shard);
    let event = Event::Accepted {
        connection,
        peer,
        local,
    };
    inboxes.put(shard, event);
}
