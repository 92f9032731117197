//! The queues of pending events for a core's shards.

use std::collections::VecDeque;

use crate::event::Event;

/// The number of pending events per core at which the driver stops collecting more.
const WAITING_MAX: usize = 4096;

/// One event queue per shard of a core. Callers limit its size with `has_capacity`.
pub(super) struct Inboxes<M> {
    queues: Vec<VecDeque<Event<M>>>,
    waiting: usize,
}

impl<M> Inboxes<M> {
    pub(super) fn new(shards: usize) -> Self {
        Self {
            queues: (0..shards).map(|_| VecDeque::new()).collect(),
            waiting: 0,
        }
    }

    #[inline]
    pub(super) fn put(&mut self, local: usize, event: Event<M>) {
        self.queues[local].push_back(event);
        self.waiting += 1;
    }

    pub(super) fn next(&mut self, local: usize) -> Option<Event<M>> {
        let event = self.queues[local].pop_front()?;
        self.waiting -= 1;
        Some(event)
    }

    pub(super) fn is_empty_for(&self, local: usize) -> bool {
        self.queues[local].is_empty()
    }

    pub(super) fn clear(&mut self, local: usize) {
        self.waiting -= self.queues[local].len();
        self.queues[local].clear();
    }

    pub(super) fn is_empty(&self) -> bool {
        self.waiting == 0
    }

    pub(super) fn has_capacity(&self) -> bool {
        self.waiting < WAITING_MAX
    }
}
