//! One-shot readiness polls on top of edge-triggered epoll.
//!
//! A descriptor is registered once, so a wait needs no system call. An edge without a waiter is
//! remembered. If it is stale by then, the operation tries once in vain and waits again.

use std::os::fd::RawFd;
use std::time::Duration;

use mio::unix::SourceFd;
use mio::{Events, Interest, Poll, Token};

use super::super::Tag;
use crate::system::{self, Errno};

/// Maximum events per `epoll_wait`.
const EVENTS_MAX: usize = 256;

pub(super) struct Readiness {
    poll: Poll,
    events: Events,
    /// The registrations, indexed by descriptor.
    watched: Vec<Watched>,
}

/// The readiness state of one descriptor.
#[derive(Clone, Copy, Default)]
struct Watched {
    /// The tag of the descriptor's current user, since descriptor numbers are reused.
    owner: Option<Tag>,
    to_read: Side,
    to_write: Side,
}

/// The readiness of one direction of a descriptor.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Side {
    #[default]
    Idle,
    /// An operation is waiting for readiness.
    Waiting,
    /// The descriptor became ready while no operation was waiting.
    Ready,
    /// EOF or an error occurred, so the descriptor stays ready without further events.
    Closed,
}

impl Side {
    /// Starts a wait. Returns true if the descriptor is already ready.
    fn arm(&mut self) -> bool {
        match *self {
            Self::Idle | Self::Waiting => {
                *self = Self::Waiting;
                false
            }
            Self::Ready => {
                *self = Self::Idle;
                true
            }
            Self::Closed => true,
        }
    }

    /// Records a readiness event. Returns true if an operation was waiting.
    fn notify(&mut self, is_closed: bool) -> bool {
        let was_waiting = *self == Self::Waiting;
        *self = match (is_closed || *self == Self::Closed, was_waiting) {
            (true, _) => Self::Closed,
            (false, true) => Self::Idle,
            (false, false) => Self::Ready,
        };
        was_waiting
    }
}

/// Returns one common tag for both directions of a descriptor.
fn owner_of(tag: Tag) -> Tag {
    match tag {
        Tag::Writable(number) => Tag::Readable(number),
        other => other,
    }
}

fn writable_of(owner: Tag) -> Tag {
    match owner {
        Tag::Readable(number) => Tag::Writable(number),
        other => other,
    }
}

impl Readiness {
    pub(super) fn new() -> Result<Self, Errno> {
        Ok(Self {
            poll: Poll::new().map_err(|error| system::errno_of(&error))?,
            events: Events::with_capacity(EVENTS_MAX),
            watched: Vec::new(),
        })
    }

    /// Starts a wait for `events`. Returns true if the descriptor may already be ready.
    pub(super) fn arm(&mut self, descriptor: RawFd, events: i16, tag: Tag) -> bool {
        let index = descriptor as usize;
        if self.watched.len() <= index {
            self.watched.resize(index + 1, Watched::default());
        }
        let owner = owner_of(tag);
        if self.watched[index].owner != Some(owner) {
            self.watched[index] = Watched {
                owner: Some(owner),
                ..Watched::default()
            };
            // Without memory for the registration no event will come, so the caller must retry.
            if self.register(descriptor, owner).is_err() {
                self.watched[index] = Watched::default();
                return true;
            }
        }
        let watched = &mut self.watched[index];
        if events & libc::POLLOUT != 0 {
            watched.to_write.arm()
        } else {
            watched.to_read.arm()
        }
    }

    fn register(&self, descriptor: RawFd, owner: Tag) -> std::io::Result<()> {
        let interest = match owner {
            Tag::Readable(_) => Interest::READABLE | Interest::WRITABLE,
            _ => Interest::READABLE,
        };
        let (registry, token) = (self.poll.registry(), Token(descriptor as usize));
        let mut source = SourceFd(&descriptor);
        match registry.register(&mut source, token, interest) {
            // The descriptor migrated to another core and back.
            Err(error) if error.kind() == std::io::ErrorKind::AlreadyExists => {
                registry.reregister(&mut source, token, interest)
            }
            other => other,
        }
    }

    /// Cancels a wait. Returns false if it has already completed.
    pub(super) fn cancel(&mut self, descriptor: RawFd, tag: Tag) -> bool {
        let Some(watched) = self.watched.get_mut(descriptor as usize) else {
            return false;
        };
        let side = match tag {
            Tag::Writable(_) => &mut watched.to_write,
            _ => &mut watched.to_read,
        };
        let was_waiting = watched.owner == Some(owner_of(tag)) && *side == Side::Waiting;
        if was_waiting {
            *side = Side::Idle;
        }
        was_waiting
    }

    /// Deregisters a descriptor that migrates to another core.
    pub(super) fn forget(&mut self, descriptor: RawFd) {
        let Some(watched) = self.watched.get_mut(descriptor as usize) else {
            return;
        };
        if watched.owner.is_some() {
            *watched = Watched::default();
            // This fails harmlessly if the descriptor was never registered or is closed.
            let _ = self.poll.registry().deregister(&mut SourceFd(&descriptor));
        }
    }

    /// Waits up to `timeout` for events, and calls `notify` for each wait that completes.
    pub(super) fn wait(
        &mut self,
        timeout: Option<Duration>,
        mut notify: impl FnMut(Tag),
    ) -> Result<(), Errno> {
        match self.poll.poll(&mut self.events, timeout) {
            Ok(()) => {}
            Err(error) if error.kind() == std::io::ErrorKind::Interrupted => return Ok(()),
            Err(error) => return Err(system::errno_of(&error)),
        }
        for event in &self.events {
            let Some(watched) = self.watched.get_mut(event.token().0) else {
                continue;
            };
            let Some(owner) = watched.owner else {
                continue;
            };
            let is_broken = event.is_error() || event.is_write_closed();
            let has_ended = is_broken || event.is_read_closed();
            if (event.is_readable() || has_ended) && watched.to_read.notify(has_ended) {
                notify(owner);
            }
            if (event.is_writable() || is_broken) && watched.to_write.notify(is_broken) {
                notify(writable_of(owner));
            }
        }
        Ok(())
    }
}
