//! The queue through which tasks and sockets report to the event loop, and wake it.
//!
//! Only the core's thread uses it. It has a lock because a `Waker` must be `Sync`.

use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard};
use std::task::{Context, Poll, Waker};

use thalweg_runtime::real::external::{Completion, Tag};

/// The completions that the event loop has not reaped: at most one per operation in flight.
#[derive(Default)]
pub(crate) struct Completions(Mutex<State>);

#[derive(Default)]
struct State {
    queue: VecDeque<Completion>,
    /// The event loop's task, while it waits for a completion.
    waiter: Option<Waker>,
}

impl Completions {
    pub(crate) fn push(&self, tag: Tag, result: i32) {
        let mut state = self.lock();
        state.queue.push_back(Completion { tag, result });
        let waiter = state.waiter.take();
        drop(state);
        if let Some(waiter) = waiter {
            waiter.wake();
        }
    }

    pub(crate) fn pop(&self) -> Option<Completion> {
        self.lock().queue.pop_front()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.lock().queue.is_empty()
    }

    /// Returns `Ready` once there is a completion.
    pub(crate) fn poll_available(&self, context: &Context<'_>) -> Poll<()> {
        let mut state = self.lock();
        if !state.queue.is_empty() {
            return Poll::Ready(());
        }
        state.waiter = Some(context.waker().clone());
        Poll::Pending
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().expect("a panic on a core aborts")
    }
}
