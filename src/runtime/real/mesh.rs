//! Cross-thread messages to a core: shard messages, disk, bind and dial results, and shutdown.

use std::fs::File;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};

use socket2::Socket;

use super::doorbell::Doorbell;
use super::handshake::Step;
use crate::disk::{DiskDone, DiskError, FileId};
use crate::event::{Bound, DialRefusal, DialTicket};
use crate::system::Errno;
use thalweg_base::{ByteCount, ShardId};

/// The most messages for which a core keeps memory between turns, for each other core.
const BUNDLE_CAPACITY_MAX: usize = 64;

/// A message from one shard to another, or the result of a shard's background task.
pub(super) struct ShardMessage<M> {
    pub(super) from: ShardId,
    pub(super) to: ShardId,
    pub(super) message: M,
}

/// A message to a core from another thread.
pub(super) enum Envelope<M> {
    Message(ShardMessage<M>),
    /// The messages of one turn of another core, in order.
    Bundle(Vec<ShardMessage<M>>),
    /// The result of a disk operation that a helper thread ran for shard `local`.
    Disk {
        local: usize,
        /// The file that the operation removed, if any.
        removed: Option<FileId>,
        done: DiskDone,
    },
    /// A file that a helper thread has opened for shard `local`.
    Opened {
        local: usize,
        file: FileId,
        open: Result<File, DiskError>,
    },
    /// The result of a bind request of shard `local`.
    Bound {
        local: usize,
        outcome: Bound,
    },
    /// The result of a dial of shard `local`.
    Dialled {
        local: usize,
        ticket: DialTicket,
        outcome: Result<Socket, DialRefusal>,
    },
    /// A step of a TLS handshake that a background thread has run.
    Step(Box<Step>),
    /// A notice to the first shard's core that `Stats` has a new summary.
    Summary,
    /// The size to which the core must reduce its socket buffers; see `socket_memory`.
    SocketMemory(ByteCount),
    /// A shutdown request for all shards.
    Stop,
}

/// The sending end of a core's channel, FIFO per sender. It is unbounded: shards limit their
/// messages in flight, and helpers only send responses.
pub(super) struct Mailbox<M> {
    sender: Sender<Envelope<M>>,
    bell: Arc<Doorbell>,
}

impl<M> Clone for Mailbox<M> {
    fn clone(&self) -> Self {
        Self {
            sender: self.sender.clone(),
            bell: self.bell.clone(),
        }
    }
}

impl<M> Mailbox<M> {
    pub(super) fn new() -> Result<(Self, Receiver<Envelope<M>>), Errno> {
        let (sender, receiver) = channel();
        let bell = Arc::new(Doorbell::new()?);
        Ok((Self { sender, bell }, receiver))
    }

    /// Sends a message and wakes the core. If the core has exited, the message is dropped.
    pub(super) fn put(&self, envelope: Envelope<M>) {
        if self.sender.send(envelope).is_ok() {
            self.bell.ring();
        }
    }

    pub(super) fn bell(&self) -> &Arc<Doorbell> {
        &self.bell
    }
}

/// The messages of a core's current turn to other cores. Sent one by one, each could cost a system
/// call to wake its receiver, and a turn and a flush there.
pub(super) struct Bundles<M> {
    by_core: Vec<Vec<ShardMessage<M>>>,
    /// The cores that have messages in `by_core`.
    receivers: Vec<usize>,
}

impl<M> Bundles<M> {
    pub(super) fn new(cores: usize) -> Self {
        Self {
            by_core: (0..cores).map(|_| Vec::new()).collect(),
            receivers: Vec::new(),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.receivers.is_empty()
    }

    pub(super) fn push(&mut self, core: usize, message: ShardMessage<M>) {
        if self.by_core[core].is_empty() {
            self.receivers.push(core);
        }
        self.by_core[core].push(message);
    }

    /// Sends one envelope to each core that has messages, and returns the number of envelopes.
    pub(super) fn send(&mut self, mailboxes: &[Mailbox<M>]) -> u64 {
        let count = self.receivers.len() as u64;
        for core in self.receivers.drain(..) {
            let messages = &mut self.by_core[core];
            mailboxes[core].put(match messages.len() {
                // A single message needs no allocation.
                1 => Envelope::Message(messages.remove(0)),
                length => {
                    let next = Vec::with_capacity(length.min(BUNDLE_CAPACITY_MAX));
                    Envelope::Bundle(std::mem::replace(messages, next))
                }
            });
        }
        count
    }
}
