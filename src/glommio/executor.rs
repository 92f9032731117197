//! A core's `LocalExecutor`, which runs the event loop and one task per operation in flight.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::future::poll_fn;
use std::os::fd::{BorrowedFd, FromRawFd, IntoRawFd, OwnedFd};
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures_io::AsyncRead;
use glommio::io::BufferedFile;
use glommio::timer::Timer;
use glommio::{CpuSet, LocalExecutor, LocalExecutorBuilder, Placement, PoolPlacement, Task};
use rustc_hash::FxHashMap;
use thalweg_runtime::real::RunError;
use thalweg_runtime::real::external::{
    Completion, EventLoop, Executor, ExecutorConfig, LocalFuture, Stream, Tag, Transfer, Until,
};

use crate::completions::Completions;
use crate::files::Files;
use crate::stream::{Connection, SendBuffer, tcp_stream};

/// The delay of a timer that must not expire.
const NEVER: Duration = Duration::from_secs(365 * 86_400);

struct CoreExecutor {
    completions: Arc<Completions>,
    /// The tasks whose completions have not been reaped. Dropping one cancels it.
    tasks: RefCell<FxHashMap<Tag, Task<()>>>,
    files: Rc<Files>,
    send_buffer: SendBuffer,
    /// The doorbell until the event loop starts, since only a task can make it a file.
    eventfd: Cell<Option<OwnedFd>>,
    doorbell: RefCell<Option<Rc<BufferedFile>>>,
    executor: LocalExecutor,
}

/// Creates the executor of the calling thread, which glommio pins.
pub(crate) fn start(config: ExecutorConfig) -> Result<Rc<dyn Executor>, RunError> {
    let failed = |error| RunError::Executor(format!("glommio: {error}"));
    let placement = match config.cpu {
        // The builder would panic if it cannot read the CPU topology.
        Some(cpu) => CpuSet::online().map(|_| Placement::Fixed(cpu)),
        None => Ok(Placement::Unbound),
    };
    let builder = LocalExecutorBuilder::new(placement.map_err(failed)?)
        .blocking_thread_pool_placement(PoolPlacement::Unbound(1))
        .spin_before_park(config.idle_poll)
        // The event loop limits its own turns. And if this timer expires before the first task has
        // run, as in a paused process, glommio 0.9 goes to sleep although tasks are runnable.
        .preempt_timer(NEVER);
    Ok(Rc::new(CoreExecutor {
        completions: Arc::default(),
        tasks: RefCell::default(),
        files: Rc::new(Files::new(config.files_max)),
        send_buffer: SendBuffer::default(),
        eventfd: Cell::new(Some(config.doorbell)),
        doorbell: RefCell::default(),
        executor: builder.make().map_err(failed)?,
    }))
}

impl CoreExecutor {
    /// Runs `operation` as a task, and completes `tag` with its result.
    fn spawn(&self, tag: Tag, operation: impl Future<Output = i32> + 'static) {
        let completions = self.completions.clone();
        let task = glommio::spawn_local(async move { completions.push(tag, operation.await) });
        let replaced = self.tasks.borrow_mut().insert(tag, task);
        assert!(replaced.is_none(), "{tag:?} is in flight twice");
    }
}

impl Executor for CoreExecutor {
    fn block_on(&self, event_loop: EventLoop<'_>) -> Result<u8, RunError> {
        self.executor.run(async {
            let eventfd = self.eventfd.take().expect("an executor runs once");
            // SAFETY: the descriptor is open, and the file becomes its only owner.
            let doorbell = unsafe { BufferedFile::from_raw_fd(eventfd.into_raw_fd()) };
            self.doorbell.replace(Some(Rc::new(doorbell)));
            let ended = event_loop.await;
            // No other task has run since the loop freed the memory of its transfers.
            self.tasks.borrow_mut().clear();
            self.files.close_all();
            self.doorbell.take();
            // The cancelled tasks drop their files, and then the reactor closes those.
            run_reactor().await;
            ended
        })
    }

    fn enter(&self, until: Until) -> LocalFuture<'_, ()> {
        if until == Until::Completion && self.completions.is_empty() {
            Box::pin(poll_fn(|context| self.completions.poll_available(context)))
        } else {
            Box::pin(run_reactor())
        }
    }

    fn reap(&self, into: &mut VecDeque<Completion>, count_max: usize) {
        for completion in std::iter::from_fn(|| self.completions.pop()).take(count_max) {
            self.tasks.borrow_mut().remove(&completion.tag);
            into.push_back(completion);
        }
    }

    fn poll_doorbell(&self) {
        let doorbell = self.doorbell.borrow().clone();
        let doorbell = doorbell.expect("the event loop runs");
        self.spawn(Tag::Doorbell, async move {
            // After an error, the event loop only wakes in vain.
            let _ = doorbell.read_at(0, size_of::<u64>()).await;
            0
        });
    }

    /// Polls the listener as a stream. glommio's `TcpListener` reports no readiness, and would
    /// accept connections while the runtime has paused that for lack of descriptors.
    fn poll_listener(&self, listener: BorrowedFd<'_>, tag: Tag) {
        // Without a free descriptor the runtime's `accept` fails too, and it pauses.
        let Ok(listener) = listener.try_clone_to_owned() else {
            return self.completions.push(tag, 0);
        };
        // A new stream waits for readiness before its first `recv`, which a listener refuses.
        let mut stream = tcp_stream(listener);
        let ready = poll_fn(move |context| Pin::new(&mut stream).poll_read(context, &mut []));
        self.spawn(tag, async {
            let _ = ready.await;
            0
        });
    }

    fn timeout(&self, delay: Duration, tag: Tag) {
        self.spawn(tag, async move {
            Timer::new(delay).await;
            -libc::ETIME
        });
    }

    unsafe fn transfer(&self, transfer: Transfer, tag: Tag) {
        let files = self.files.clone();
        self.spawn(tag, async move {
            // SAFETY: the caller keeps the file and the memory until it has reaped the result, or
            // until the event loop ends, and then `block_on` cancels this task.
            match unsafe { files.transfer(transfer) }.await {
                Ok(count) => count as i32,
                Err(errno) => -errno,
            }
        });
    }

    fn adopt(&self, socket: OwnedFd) -> Box<dyn Stream> {
        let buffer = self.send_buffer.clone();
        Box::new(Connection::new(socket, &self.completions, buffer))
    }
}

/// Suspends the calling task until glommio's reactor has submitted and reaped once.
///
/// glommio polls its rings only when no task is runnable, so `yield_now` would not do that. A timer
/// that expires after its first poll is woken by the reactor, and keeps that from sleeping.
async fn run_reactor() {
    let mut timer = Timer::new(NEVER);
    poll_fn(|context| {
        let polled = Pin::new(&mut timer).poll(context);
        if polled.is_pending() {
            timer.reset(Duration::ZERO);
        }
        polled
    })
    .await;
}
