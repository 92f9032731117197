//! Runs many producers on one thread. With a thread for each of a hundred, the generator used 7.9
//! CPU seconds per GB of 1 KiB batches, and the broker paid for every wake-up.

use std::io::{self, ErrorKind};
use std::time::Duration;

use mio::unix::SourceFd;
use mio::{Events, Interest, Poll, Registry, Token};
use rustix::fd::{AsRawFd, OwnedFd};
use rustix::time::{
    Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, timerfd_create,
    timerfd_settime,
};

use super::client::{Producer, TOKENS_PER_PRODUCER};
use super::results::{ProducerResult, Recorder, Totals};
use crate::LoadError;
use crate::measure::{Busy, Phase};
use crate::sender::Job;

const EVENTS_MAX: usize = 256;
const TIMER: Token = Token(usize::MAX);
/// The longest wait before a worker looks at the run's phase.
const PHASE_POLL_NS: u64 = 5_000_000;

pub struct Worker<'a> {
    job: Job<'a>,
    poller: Poller,
    producers: Vec<Producer<'a>>,
    recorder: Recorder<'a>,
    /// The phase that the producers have entered.
    phase: Option<Phase>,
}

impl Worker<'_> {
    /// Connects the producers with these `numbers`, and passes their worker to `work`. Any failure
    /// stops the run.
    pub fn with(
        job: &Job<'_>,
        numbers: impl Iterator<Item = u32>,
        work: impl FnOnce(&mut Worker<'_>) -> Result<(), LoadError>,
    ) -> ProducerResult {
        let run = || {
            let (poller, registry) = Poller::new().map_err(LoadError::socket("creating a poll"))?;
            let tokens = (0..).step_by(TOKENS_PER_PRODUCER);
            let connect = |(number, token)| Producer::new(job, number, &registry, token);
            let mut worker = Worker {
                job: *job,
                poller,
                producers: numbers.zip(tokens).map(connect).collect::<Result<_, _>>()?,
                recorder: Recorder::new(job),
                phase: None,
            };
            let failure = work(&mut worker).err();
            Ok(worker.finish(failure))
        };
        run().unwrap_or_else(|error| {
            job.shared.enter(Phase::Stop);
            ProducerResult::failed(error)
        })
    }

    /// Produces until the run stops or each producer has sent its quota. Drops `busy` once all
    /// requests of the warm-up have their responses.
    pub fn run(&mut self, busy: Busy<'_>) -> Result<(), LoadError> {
        let mut busy = Some(busy);
        loop {
            self.advance()?;
            if self.is_idle() {
                if self.phase != Some(Phase::Drain) {
                    return Ok(());
                }
                drop(busy.take());
            }
            self.wait()?;
        }
    }

    /// Sends one request, and waits for its response. Returns the totals so far.
    pub fn exchange(&mut self) -> Result<Totals, LoadError> {
        self.producers[0].allow_request();
        while !self.is_idle() {
            self.advance()?;
            self.wait()?;
        }
        Ok(self.recorder.totals)
    }

    fn is_idle(&self) -> bool {
        self.producers.iter().all(Producer::is_idle)
    }

    fn follow_phase(&mut self) {
        let phase = self.job.shared.phase();
        if self.phase.replace(phase) != Some(phase) {
            let now_ns = self.job.shared.now_ns();
            if phase == Phase::Measure {
                self.recorder.totals.started_ns = now_ns;
            }
            for producer in &mut self.producers {
                producer.enter(phase, now_ns, &mut self.recorder);
            }
        }
    }

    fn advance(&mut self) -> Result<(), LoadError> {
        self.follow_phase();
        let now_ns = self.job.shared.now_ns();
        self.recorder.tally.publish_due(now_ns);
        let mut due = self.producers.iter_mut().filter(|it| it.wake_ns <= now_ns);
        due.try_for_each(|it| it.advance(&mut self.recorder))
    }

    /// Waits until a producer has work, and reads the responses that have arrived.
    fn wait(&mut self) -> Result<(), LoadError> {
        let now_ns = self.job.shared.now_ns();
        let wakes = self.producers.iter().map(|it| it.wake_ns);
        let until_ns = wakes.fold(now_ns + PHASE_POLL_NS, u64::min);
        let waited = self.poller.wait(now_ns, until_ns);
        waited.map_err(LoadError::socket("polling sockets"))?;
        for event in self.poller.events.iter().filter(|it| it.token() != TIMER) {
            let producer = &mut self.producers[event.token().0 / TOKENS_PER_PRODUCER];
            producer.wake_ns = 0;
            if event.is_readable() || event.is_read_closed() {
                producer.receive(event.token(), event.is_read_closed(), &mut self.recorder)?;
            }
        }
        Ok(())
    }

    fn finish(mut self, failure: Option<LoadError>) -> ProducerResult {
        if failure.is_some() {
            self.job.shared.enter(Phase::Stop);
            self.follow_phase();
        }
        for producer in self.producers {
            producer.close(&mut self.recorder);
        }
        self.recorder.finish(failure)
    }
}

/// A poll with a timerfd, because epoll's own timeout is rounded up to whole milliseconds.
struct Poller {
    poll: Poll,
    events: Events,
    timer: OwnedFd,
    /// When the timer expires.
    armed_ns: u64,
}

impl Poller {
    fn new() -> io::Result<(Self, Registry)> {
        let poll = Poll::new()?;
        let registry = poll.registry().try_clone()?;
        let timer = timerfd_create(TimerfdClockId::Monotonic, TimerfdFlags::CLOEXEC);
        let timer = timer.map_err(os_error)?;
        registry.register(&mut SourceFd(&timer.as_raw_fd()), TIMER, Interest::READABLE)?;
        let poller = Self {
            poll,
            events: Events::with_capacity(EVENTS_MAX),
            timer,
            armed_ns: 0,
        };
        Ok((poller, registry))
    }

    /// Waits for events, at most until `until_ns`, which is less than a second away.
    fn wait(&mut self, now_ns: u64, until_ns: u64) -> io::Result<()> {
        let is_due = until_ns <= now_ns;
        // A timer that expires too early is left alone, which saves most of the system calls.
        if !is_due && (self.armed_ns <= now_ns || until_ns < self.armed_ns) {
            let after = |tv_nsec| Timespec { tv_sec: 0, tv_nsec };
            let once = Itimerspec {
                it_interval: after(0),
                it_value: after((until_ns - now_ns) as i64),
            };
            timerfd_settime(&self.timer, TimerfdTimerFlags::empty(), &once).map_err(os_error)?;
            self.armed_ns = until_ns;
        }
        let timeout = is_due.then_some(Duration::ZERO);
        match self.poll.poll(&mut self.events, timeout) {
            Err(error) if error.kind() == ErrorKind::Interrupted => Ok(()),
            polled => polled,
        }
    }
}

fn os_error(errno: rustix::io::Errno) -> io::Error {
    io::Error::from_raw_os_error(errno.raw_os_error())
}
