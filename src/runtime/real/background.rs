//! Each core's three threads for background tasks: errands with normal priority, and chores and
//! logins with low priority. The client of the object store has threads of its own.

use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};

use super::error::RunError;
use super::handshake::{Step, StepRunner};
use super::mesh::{Envelope, Mailbox, ShardMessage};
use crate::event::{Actions, Errand};
use crate::store::{ObjectStore, StoreError, StoreRequest};
use crate::system;
use thalweg_base::ShardId;

enum Task<M> {
    /// A task of this shard.
    Errand(ShardId, Errand<M>),
    Step(Box<Step>),
}

/// The queues of a core's background threads, which exit when this is dropped.
pub(super) struct BackgroundThreads<M> {
    errands: Sender<Task<M>>,
    chores: Sender<Task<M>>,
    logins: Sender<Task<M>>,
    store: Option<Arc<dyn ObjectStore>>,
    mailbox: Mailbox<M>,
}

impl<M: Send + 'static> BackgroundThreads<M> {
    /// Starts the threads. The caller must not be pinned, since they inherit its affinity.
    pub(super) fn start(
        core: usize,
        mailbox: Mailbox<M>,
        store: Option<Arc<dyn ObjectStore>>,
    ) -> Result<Self, RunError> {
        let start_low = |name: &str| {
            let mailbox = mailbox.clone();
            start(format!("{name}-{core}"), move |tasks| {
                system::lower_priority();
                run(tasks, &mailbox);
            })
        };
        Ok(Self {
            store,
            mailbox: mailbox.clone(),
            chores: start_low("chores")?,
            logins: start_low("logins")?,
            errands: start(format!("errands-{core}"), move |tasks| run(tasks, &mailbox))?,
        })
    }

    /// Returns the function that queues the steps of TLS handshakes.
    pub(super) fn step_runner(&self) -> StepRunner {
        let (errands, logins) = (self.errands.clone(), self.logins.clone());
        Box::new(move |step| {
            let runner = if step.is_urgent { &errands } else { &logins };
            // The thread outlives the event loop.
            let _ = runner.send(Task::Step(step));
        })
    }

    /// Queues the background tasks in `actions`.
    pub(super) fn submit(&self, shard: ShardId, actions: &mut Actions<M>) {
        let errands = actions.errands.drain(..).map(|it| (&self.errands, it));
        let chores = actions.chores.drain(..).map(|it| (&self.chores, it));
        let logins = actions.logins.drain(..).map(|it| (&self.logins, it));
        for (runner, errand) in errands.chain(chores).chain(logins) {
            // The thread outlives the event loop.
            let _ = runner.send(Task::Errand(shard, errand));
        }
        for request in actions.store.drain(..) {
            self.submit_to_store(shard, request);
        }
    }

    fn submit_to_store(&self, shard: ShardId, request: StoreRequest<M>) {
        let mailbox = self.mailbox.clone();
        let request = request.map(move |message| {
            let (from, to) = (shard, shard);
            mailbox.put(Envelope::Message(ShardMessage { from, to, message }));
        });
        match &self.store {
            Some(store) => store.submit(request),
            None => (request.on_result)(Err(StoreError::not_configured())),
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
    for task in tasks {
        mailbox.put(match task {
            Task::Errand(shard, Errand(work)) => Envelope::Message(ShardMessage {
                from: shard,
                to: shard,
                message: work(),
            }),
            Task::Step(mut step) => {
                step.run();
                Envelope::Step(step)
            }
        });
    }
}

/// A guard that aborts the process if a task panics, since its shard would wait forever.
struct Guard;

impl Drop for Guard {
    fn drop(&mut self) {
        if std::thread::panicking() {
            crate::log_queue::abort();
        }
    }
}
