//! Prefaults memory before a core needs it, and unmaps it afterwards, in the background.
//!
//! Both are slow enough to stall a core: on the 2-core reference VM, whose host backs a page on
//! first write, touching a new GB took 0.1 to 4 s of CPU, and a single 2 MiB up to 30 ms. So one
//! low-priority thread does it for all pools and for the allocator. It prefaults only what a pool
//! has requested.
//!
//! The thread uses an eighth of a core unless a cache is waiting. Limiting it to an eighth of the
//! process's CPU time saved a fifth of the CPU per produced byte on a slow machine, but halved the
//! throughput of tailing consumers.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicPtr, AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use super::pool::Pool;
use super::probe::headroom;
use super::raw::{self, HUGE, Raw, Size};
use super::stack::Stack;
use super::system::{self, Errno, FREED_MEMORY_WAIT};
use thalweg_base::ByteCount;
use thalweg_base::limits::{FRAME_BYTES_MAX, READY_BYTES_MAX};

/// Number of huge pages that are prefaulted together as a slab.
pub(super) const SLAB_PIECES: usize = 8;
pub(super) const SLAB_BYTES: usize = SLAB_PIECES * HUGE;

/// Time after which a pool's unused spare buffer is freed.
const SPARE_WAIT: Duration = Duration::from_secs(2);

/// Maximum size of a spare buffer: enough for the largest frame.
const SPARE_BYTES_MAX: usize = FRAME_BYTES_MAX.as_usize() + HUGE;

/// Interval between memory pressure checks, which start with the first prefault request.
const PRESSURE_INTERVAL: Duration = Duration::from_secs(1);
/// With less available memory than this, a burst of requests could use it up between two checks. So
/// they start with the thread, and are more frequent.
const FREQUENT_BELOW: ByteCount = ByteCount::mib(256);
const FREQUENT_INTERVAL: Duration = Duration::from_millis(50);
/// With less available memory than this, each check purges the allocator's free memory. In a cgroup
/// of 256 MiB, thousands of stalled consumers left 45 MiB of it between two regular purges.
const PURGED_BELOW: ByteCount = ByteCount::mib(80);
/// Memory pressure starts when less than 1/16 of memory is available.
const SHORT_SHARE: u64 = 16;
/// Memory pressure ends when 1/8 of memory is available again.
const ENOUGH_SHARE: u64 = 8;

/// Maximum bytes queued for the thread to unmap.
const UNFREED_BYTES_MAX: usize = 2 * SPARE_BYTES_MAX;

const _: () = assert!(READY_BYTES_MAX.as_usize().is_multiple_of(SLAB_BYTES));

/// The priority of a prefault request, which limits the thread's CPU use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Urgency {
    /// At most an eighth of a core, for memory that may be needed later.
    Slow,
    /// At most half a core, for a cache whose readers are served from disk meanwhile.
    Quick,
}

/// A command for the prefault thread.
enum Command {
    /// Prefault this many slabs for the pool.
    Prefault(Weak<Pool>, usize),
    /// Return this memory to the kernel.
    Free(Raw),
    /// Free this pool's spare buffer once it goes unused.
    Watch(Weak<Pool>),
}

/// A handle to the prefault thread, which exits when the last handle is dropped.
#[derive(Clone)]
pub struct Prefaulter {
    commands: Sender<Command>,
    /// Bytes queued for unmapping.
    unfreed: Arc<AtomicUsize>,
    /// The limit on `unfreed`. With little memory it is 0, because the queue could use that up.
    unfreed_max: usize,
    /// Whether memory is low, so that caches should shrink.
    short: Arc<AtomicBool>,
}

impl Prefaulter {
    /// Starts the thread, or fails if it cannot be spawned.
    pub fn start() -> Result<Self, Errno> {
        Self::watching(Path::new("/"))
    }

    /// Starts the thread, reading memory pressure from files under `root`; see `probe::headroom`.
    pub fn watching(root: &Path) -> Result<Self, Errno> {
        let (sender, commands) = channel();
        let unfreed = Arc::new(AtomicUsize::default());
        let freed = unfreed.clone();
        let short = Arc::new(AtomicBool::default());
        let pressure = PressureMonitor {
            root: root.to_owned(),
            short: short.clone(),
            check_at: None,
        };
        let unfreed_max = match pressure.has_little_memory() {
            true => 0,
            false => UNFREED_BYTES_MAX,
        };
        std::thread::Builder::new()
            .name("memory".to_owned())
            .spawn(move || run(&commands, &freed, pressure))
            .map_err(|error| system::errno_of(&error))?;
        Ok(Self {
            commands: sender,
            unfreed,
            unfreed_max,
            short,
        })
    }

    fn send(&self, command: Command) {
        // If the thread has died, memory is simply faulted in on demand.
        let _ = self.commands.send(command);
    }

    /// Queues memory for unmapping, or unmaps it inline if the throttled thread is too far behind.
    fn free(&self, raw: Raw) {
        let bytes = raw.size.bytes();
        let before = self.unfreed.fetch_add(bytes, Ordering::Relaxed);
        if before + bytes > self.unfreed_max {
            self.unfreed.fetch_sub(bytes, Ordering::Relaxed);
            return raw.free();
        }
        self.send(Command::Free(raw));
    }
}

/// One pool's prefaulted memory, and its spare buffer for large frames.
pub(super) struct Reserve {
    prefaulter: Prefaulter,
    /// Prefaulted allocations of `HUGE` bytes.
    ready: Stack,
    /// Bytes that are prefaulted but not yet claimed.
    unclaimed: AtomicUsize,
    /// Bytes that are requested but not yet prefaulted.
    ordered: AtomicUsize,
    /// Whether the pending request is urgent.
    is_urgent: AtomicBool,
    /// The last large frame's buffer, kept for the next one. Its first word holds its size.
    spare: AtomicPtr<u8>,
    /// Number of spares stored so far, from which the thread detects disuse.
    spares: AtomicUsize,
    watched: AtomicBool,
}

impl Reserve {
    pub(super) fn new(prefaulter: Prefaulter) -> Self {
        Self {
            prefaulter,
            ready: Stack::default(),
            unclaimed: AtomicUsize::default(),
            ordered: AtomicUsize::default(),
            is_urgent: AtomicBool::default(),
            spare: AtomicPtr::default(),
            spares: AtomicUsize::default(),
            watched: AtomicBool::default(),
        }
    }

    /// Claims up to `max` prefaulted bytes, and requests the remainder up to `READY_BYTES_MAX`.
    /// Only the pool's owner thread may call it.
    pub(super) fn claim(&self, pool: &Arc<Pool>, max: usize, urgency: Urgency) -> usize {
        // An urgent request stays urgent until it is fulfilled.
        if urgency == Urgency::Quick || self.requested() == 0 {
            self.is_urgent
                .store(urgency == Urgency::Quick, Ordering::Relaxed);
        }
        let unclaimed = self.unclaimed.load(Ordering::Relaxed);
        let granted = unclaimed.min(max);
        self.unclaimed.fetch_sub(granted, Ordering::Relaxed);
        let wanted = READY_BYTES_MAX.as_usize().min(max - granted);
        let slabs = wanted.saturating_sub(self.requested()) / SLAB_BYTES;
        if slabs > 0 {
            self.ordered
                .fetch_add(slabs * SLAB_BYTES, Ordering::Relaxed);
            self.prefaulter
                .send(Command::Prefault(Arc::downgrade(pool), slabs));
        }
        granted
    }

    /// Returns true if the host or one of this process's cgroups is low on memory.
    pub(super) fn is_short(&self) -> bool {
        self.prefaulter.short.load(Ordering::Relaxed)
    }

    /// Returns the unclaimed bytes that are prefaulted or queued for prefaulting.
    pub(super) fn requested(&self) -> usize {
        self.ordered.load(Ordering::Relaxed) + self.unclaimed.load(Ordering::Relaxed)
    }

    /// Passes all prefaulted allocations to `each`.
    pub(super) fn take_ready(&self, mut each: impl FnMut(Raw)) {
        let size = Size::for_bytes(HUGE);
        self.ready
            .take_all(|pointer| each(Raw::resident(pointer, size)));
    }

    /// Frees all prefaulted allocations, so that a later claim has to request new ones.
    pub(super) fn release_ready(&self) {
        self.unclaimed.store(0, Ordering::Relaxed);
        self.take_ready(|raw| self.free(raw));
    }

    fn push(&self, raw: Raw) {
        // SAFETY: the piece is new, so that no other thread knows it, and `HUGE` bytes long.
        unsafe { self.ready.push(raw.pointer) };
    }

    /// Takes the spare buffer if its size is one to two times `bytes`, and otherwise frees it.
    pub(super) fn take_spare(&self, bytes: usize) -> Option<Raw> {
        let raw = self.pop_spare()?;
        if (bytes..=2 * bytes).contains(&raw.size.bytes()) {
            return Some(raw);
        }
        self.prefaulter.free(raw);
        None
    }

    fn pop_spare(&self) -> Option<Raw> {
        // Acquire: the size was written before the spare was published.
        let popped = self.spare.swap(std::ptr::null_mut(), Ordering::Acquire);
        let pointer = std::ptr::NonNull::new(popped)?;
        // SAFETY: we now own the buffer, and its first word is the size that `replace_spare` wrote.
        let bytes = unsafe { pointer.cast::<usize>().read() };
        let size = Size::Oversize(bytes);
        Some(Raw::resident(pointer, size))
    }

    /// Returns memory to the kernel, usually on the prefault thread.
    pub(super) fn free(&self, raw: Raw) {
        self.prefaulter.free(raw);
    }

    /// Keeps large memory for the next large frame.
    pub(super) fn put_spare(&self, pool: &Arc<Pool>, raw: Raw) {
        let bytes = raw.size.bytes();
        if bytes > SPARE_BYTES_MAX {
            return self.prefaulter.free(raw);
        }
        if let Some(older) = self.replace_spare(raw) {
            self.prefaulter.free(older);
        }
        if !self.watched.swap(true, Ordering::SeqCst) {
            self.prefaulter.send(Command::Watch(Arc::downgrade(pool)));
        }
    }

    fn replace_spare(&self, raw: Raw) -> Option<Raw> {
        let older = self.pop_spare();
        // SAFETY: we own the buffer until it is published; it is aligned and larger than a word.
        unsafe { raw.pointer.cast::<usize>().write(raw.size.bytes()) };
        self.spares.fetch_add(1, Ordering::Relaxed);
        let there = self.spare.compare_exchange(
            std::ptr::null_mut(),
            raw.pointer.as_ptr(),
            Ordering::Release,
            Ordering::Relaxed,
        );
        match there {
            Ok(_) => older,
            // Another thread was faster; one spare is enough.
            Err(_) => {
                self.prefaulter.free(raw);
                older
            }
        }
    }
}

impl Drop for Reserve {
    fn drop(&mut self) {
        self.take_ready(Raw::free);
        if let Some(spare) = self.pop_spare() {
            spare.free();
        }
    }
}

/// A pool with a spare buffer, and its `spares` count at the last check.
struct WatchedSpare {
    pool: Weak<Pool>,
    spares: usize,
}

/// A pool's outstanding prefault request.
struct PendingSlabs {
    pool: Weak<Pool>,
    slabs: usize,
}

/// Polls the available memory and maintains the shared low-memory flag.
#[derive(Default)]
struct PressureMonitor {
    root: PathBuf,
    short: Arc<AtomicBool>,
    check_at: Option<Instant>,
}

impl PressureMonitor {
    fn has_little_memory(&self) -> bool {
        headroom(&self.root).is_some_and(|it| it.left < FREQUENT_BELOW.0)
    }

    fn poll(&mut self) {
        if self.check_at.is_none_or(|at| at > Instant::now()) {
            return;
        }
        self.check_at = Some(Instant::now() + PRESSURE_INTERVAL);
        let was_short = self.short.load(Ordering::Relaxed);
        let share = if was_short { ENOUGH_SHARE } else { SHORT_SHARE };
        let Some(left) = headroom(&self.root) else {
            return;
        };
        if left.left < FREQUENT_BELOW.0 {
            self.check_at = Some(Instant::now() + FREQUENT_INTERVAL);
        }
        if left.left < PURGED_BELOW.0 {
            system::purge_freed();
        }
        let is_short = left.is_below(share);
        if is_short == was_short {
            return;
        }
        self.short.store(is_short, Ordering::Relaxed);
        let (left, total) = (ByteCount(left.left), ByteCount(left.total));
        if is_short {
            thalweg_base::warn!(%left, %total, "memory is short, and the caches give theirs back")
        } else {
            thalweg_base::info!(%left, %total, "there is enough memory again for the caches")
        }
    }
}

/// The state of the prefault thread.
#[derive(Default)]
struct Worker {
    /// Outstanding prefault requests, oldest first.
    pending: Vec<PendingSlabs>,
    watched: Vec<WatchedSpare>,
    check_at: Option<Instant>,
    pressure: PressureMonitor,
    /// When the allocator's free memory is next purged.
    collect_at: Option<Instant>,
    /// The completion time of the last slab, and the CPU cost of its last huge page.
    last_slab: Option<(Instant, Duration)>,
}

/// Runs the prefault thread. It checks for commands between slabs, so that none waits long.
fn run(commands: &Receiver<Command>, unfreed: &AtomicUsize, pressure: PressureMonitor) {
    system::disable_auto_purge();
    let mut worker = Worker {
        pressure,
        collect_at: Some(Instant::now() + FREED_MEMORY_WAIT),
        ..Worker::default()
    };
    // This thread also purges freed memory, which must not wait for busy cores if little is left.
    match worker.pressure.has_little_memory() {
        true => worker.pressure.check_at = Some(Instant::now()),
        false => system::lower_priority(),
    }
    loop {
        let command = match worker.next_at() {
            None => commands.recv().map_err(RecvTimeoutError::from),
            Some(at) => commands.recv_timeout(at.saturating_duration_since(Instant::now())),
        };
        match command {
            Ok(Command::Prefault(pool, slabs)) => {
                worker.pending.push(PendingSlabs { pool, slabs });
                worker.pressure.check_at.get_or_insert_with(Instant::now);
            }
            Ok(Command::Free(raw)) => {
                let bytes = raw.size.bytes();
                raw.free_in_slices();
                unfreed.fetch_sub(bytes, Ordering::Relaxed);
            }
            Ok(Command::Watch(pool)) => worker.watched.push(WatchedSpare { pool, spares: 0 }),
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => return,
        }
        worker.poll();
        worker.prefault_next();
    }
}

impl Worker {
    /// Returns the time of the next scheduled work.
    fn next_at(&self) -> Option<Instant> {
        let slab = self.first().map(|first| self.next_slab_at(first));
        let checks = [self.check_at, self.pressure.check_at, self.collect_at];
        slab.into_iter().chain(checks.into_iter().flatten()).min()
    }

    fn poll(&mut self) {
        self.pressure.poll();
        if self.collect_at.is_some_and(|at| at <= Instant::now()) {
            system::purge_freed();
            self.collect_at = Some(Instant::now() + FREED_MEMORY_WAIT);
        }
        if self.check_at.is_some_and(|at| at <= Instant::now()) {
            self.watched.retain_mut(is_in_use);
            self.check_at = None;
        }
        if !self.watched.is_empty() {
            self.check_at = self.check_at.or_else(|| Some(Instant::now() + SPARE_WAIT));
        }
    }

    /// Returns the index of the oldest urgent request, or else of the oldest.
    fn first(&self) -> Option<usize> {
        let quick = self
            .pending
            .iter()
            .position(|wanted| wanted.urgency() == Urgency::Quick);
        quick.or((!self.pending.is_empty()).then_some(0))
    }

    /// Returns the earliest time at which the CPU limit allows the next slab.
    fn next_slab_at(&self, next: usize) -> Instant {
        let pause_factor = self.pending[next].urgency().pause_factor();
        match self.last_slab {
            Some((since, taken)) => since + taken * pause_factor,
            None => Instant::now(),
        }
    }

    fn prefault_next(&mut self) {
        let Some(first) = self.first() else { return };
        if self.next_slab_at(first) > Instant::now() {
            return;
        }
        let wanted = &mut self.pending[first];
        wanted.slabs = wanted.slabs.saturating_sub(1);
        if wanted.pool.strong_count() == 0 {
            wanted.slabs = 0;
        } else {
            // Use CPU time, not wall time: on a busy core the thread has already waited.
            let mut begun = system::thread_time();
            let mut taken = || {
                let now = system::thread_time();
                now.saturating_sub(std::mem::replace(&mut begun, now))
            };
            // Requests would queue up behind a whole slab, which can keep a CPU busy for 30 ms.
            let pause = || std::thread::sleep(taken() * wanted.urgency().pause_factor());
            prefault_slab(&wanted.pool, pause);
            self.last_slab = Some((Instant::now(), taken()));
        }
        if wanted.slabs == 0 {
            self.pending.remove(first);
        }
    }
}

impl PendingSlabs {
    fn urgency(&self) -> Urgency {
        let pool = self.pool.upgrade();
        let reserve = pool.as_ref().and_then(|pool| pool.reserve());
        if reserve.is_some_and(|reserve| reserve.is_urgent.load(Ordering::Relaxed)) {
            Urgency::Quick
        } else {
            Urgency::Slow
        }
    }
}

impl Urgency {
    /// Returns the pause after a huge page as a multiple of its CPU time, which limits the thread
    /// to 1/8 or 1/2 of a core.
    fn pause_factor(self) -> u32 {
        match self {
            Self::Slow => 7,
            Self::Quick => 1,
        }
    }
}

fn prefault_slab(pool: &Weak<Pool>, pause: impl FnMut()) {
    let pieces = raw::slab(SLAB_PIECES, pause);
    let Some(pool) = pool.upgrade() else {
        return pieces.into_iter().flatten().for_each(Raw::free);
    };
    let Some(reserve) = pool.reserve() else {
        return;
    };
    // If the mapping failed, the pool requests again or does without.
    if let Some(pieces) = pieces {
        pieces.into_iter().for_each(|raw| reserve.push(raw));
        reserve.unclaimed.fetch_add(SLAB_BYTES, Ordering::Relaxed);
    }
    reserve.ordered.fetch_sub(SLAB_BYTES, Ordering::Relaxed);
}

/// Returns true if the spare was used since the last check, and otherwise frees it.
fn is_in_use(watched: &mut WatchedSpare) -> bool {
    let Some(pool) = watched.pool.upgrade() else {
        return false;
    };
    let Some(reserve) = pool.reserve() else {
        return false;
    };
    let spares = reserve.spares.load(Ordering::Relaxed);
    if std::mem::replace(&mut watched.spares, spares) != spares {
        return true;
    }
    // Clear the flag first, so that a thread that stores a later spare requests a new watch.
    // Unlike a store, a swap also makes the spare of a thread that found the flag set visible here.
    reserve.watched.swap(false, Ordering::SeqCst);
    if let Some(spare) = reserve.pop_spare() {
        spare.free_in_slices();
    }
    false
}

#[cfg(test)]
mod tests;
