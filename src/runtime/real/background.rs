//! Each core's two threads for background tasks, one with normal and one with low priority.

use std::sync::mpsc::{Receiver, Sender, channel};

use super::error::RunError;
use super::mesh::{Envelope, Mailbox};
use crate::event::{Actions, Errand};
use crate::system;
use thalweg_base::ShardId;

/// A background task and the shard that submitted it.
type Task<M> = (ShardId, Errand<M>);

/// The queues of a core's background threads, which exit when this is dropped.
pub(super) struct BackgroundThreads<M> {
    errands: Sender<Task<M>>,
    chores: Sender<Task<M>>,
}

impl<M: Send + 'static> BackgroundThreads<M> {
    /// Starts both threads. The caller must not be pinned, since they inherit its affinity.
    pub(super) fn start(core: usize, mailbox: Mailbox<M>) -> Result<Self, RunError> {
        let low_mailbox = mailbox.clone();
        Ok(Self {
            errands: start(format!("errands-{core}"), move |tasks| run(tasks, &mailbox))?,
            chores: start(format!("chores-{core}"), move |tasks| {
                system::lower_priority();
                run(tasks, &low_mailbox);
            })?,
        })
    }
}

impl<M> BackgroundThreads<M> {
    /// Queues the background tasks in `actions`.
    pub(super) fn submit(&self, shard: ShardId, actions: &mut Actions<M>) {
        let errands = actions.errands.drain(..).map(|it| (&self.errands, it));
        let chores = actions.chores.drain(..).map(|it| (&self.chores, it));
        for (runner, errand) in errands.chain(chores) {
            // The thread outlives the event loop.
            let _ = runner.send((shard, errand));
        }
    }
}

fn start<M: Send + 'static>(
    name: String,
    run: impl FnOnce(Receiver<Task<M>>) + Send + 'static,
) -> Result<Sender<Task<M>>, RunError> {
    let (sender, tasks) = channel();
    std::thread::Builder::new()
        .name(name)
        .spawn(move || run(tasks))
        .map_err(RunError::no_thread)?;
    Ok(sender)
}

fn run<M>(tasks: Receiver<Task<M>>, mailbox: &Mailbox<M>) {
    let _guard = Guard;
    for (shard, Errand(work)) in tasks {
        let message = work();
        mailbox.put(Envelope::Message {
            from: shard,
            to: shard,
            message,
        });
    }
}

/// A guard that aborts the process if a task panics, since its shard would wait forever.
struct Guard;

impl Drop for Guard {
    fn drop(&mut self) {
        if std::thread::panicking() {
            std::process::abort();
        }
    }
}
