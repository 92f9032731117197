//! Memory made ready before a core needs it, and given back to the kernel after it did.
//!
//! Both take long and would hold up a core: on the 2-core reference machine (a virtual one, whose
//! host backs a page when it is first written) a GB that was never touched took 0.1 to 4 s of the
//! processor, and a piece of 2 MiB up to 30 ms at once. So one thread of low priority does it for
//! all pools of the process, and for the allocator. It makes ready only what a pool has asked for.
//!
//! It takes an eighth of a core while no cache waits for the memory. A limit of an eighth of what
//! the process takes, which is less on a slow machine, saved a fifth of the processor's time per
//! byte produced there, but readers of what had just been written then got half as much per second
//! (2026-12-20).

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
use crate::base::ByteCount;
use crate::base::limits::{FRAME_BYTES_MAX, READY_BYTES_MAX};

/// Pieces that are made ready at once.
pub(super) const SLAB_PIECES: usize = 8;
pub(super) const SLAB_BYTES: usize = SLAB_PIECES * HUGE;

/// How long a pool may leave its spare unused.
const SPARE_WAIT: Duration = Duration::from_secs(2);

/// The largest piece that is kept as a spare: a frame of the largest size.
const SPARE_BYTES_MAX: usize = FRAME_BYTES_MAX.as_usize() + HUGE;

/// How often the thread looks how much memory is left, once it has made any ready.
const LOOK_WAIT: Duration = Duration::from_secs(1);
/// Memory is short when less than 1/16 of it is left,
const SHORT_SHARE: u64 = 16;
/// and stays so until 1/8 of it is left.
const ENOUGH_SHARE: u64 = 8;

/// Memory that may wait to be given back.
const UNFREED_BYTES_MAX: usize = 2 * SPARE_BYTES_MAX;

const _: () = assert!(READY_BYTES_MAX.as_usize().is_multiple_of(SLAB_BYTES));

/// How much of a core the thread may take while it makes memory ready.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Haste {
    /// An eighth: the memory may be of use later.
    Slow,
    /// A half: a cache needs it now, and its readers are served from the disk until then.
    Quick,
}

/// What the thread is asked for.
enum Order {
    /// Make this number of slabs ready for the pool.
    Ready(Weak<Pool>, usize),
    /// Give this memory back to the kernel.
    Free(Raw),
    /// This pool has a spare: free it if it lies unused.
    Watch(Weak<Pool>),
}

/// Sends orders to the thread, which ends when the last of these is dropped.
#[derive(Clone)]
pub struct Keeper {
    orders: Sender<Order>,
    /// Bytes that wait to be given back to the kernel.
    unfreed: Arc<AtomicUsize>,
    /// Memory is short: caches give back what they can do without.
    short: Arc<AtomicBool>,
}

impl Keeper {
    /// Starts the thread. Errors: the system refuses one.
    pub fn start() -> Result<Self, Errno> {
        Self::watching(Path::new("/"))
    }

    /// The same, told of the machine's memory by the files below `root`: see `probe::headroom`.
    pub fn watching(root: &Path) -> Result<Self, Errno> {
        let (sender, orders) = channel();
        let unfreed = Arc::new(AtomicUsize::default());
        let freed = unfreed.clone();
        let short = Arc::new(AtomicBool::default());
        let left = Left {
            root: root.to_owned(),
            short: short.clone(),
            look_at: None,
        };
        std::thread::Builder::new()
            .name("memory".to_owned())
            .spawn(move || keep(&orders, &freed, left))
            .map_err(|error| system::errno_of(&error))?;
        Ok(Self {
            orders: sender,
            unfreed,
            short,
        })
    }

    fn ask(&self, order: Order) {
        // The thread lives as long as a keeper; if it is gone, memory comes as it did without it.
        let _ = self.orders.send(order);
    }

    /// Gives memory back to the kernel: by the thread, or at once if much waits for the thread
    /// already, which also makes memory ready and rests in between.
    fn free(&self, raw: Raw) {
        let bytes = raw.size.bytes();
        let before = self.unfreed.fetch_add(bytes, Ordering::Relaxed);
        if before + bytes > UNFREED_BYTES_MAX {
            self.unfreed.fetch_sub(bytes, Ordering::Relaxed);
            return raw.free();
        }
        self.ask(Order::Free(raw));
    }
}

/// What the keeper has made ready for one pool, and a spare.
pub(super) struct Stock {
    keeper: Keeper,
    /// Pieces of `HUGE` bytes that are ready.
    ready: Stack,
    /// Bytes that were made ready and are not claimed yet.
    unclaimed: AtomicUsize,
    /// Bytes that were asked for and are not ready yet.
    ordered: AtomicUsize,
    /// The ordered bytes are wanted at once.
    in_haste: AtomicBool,
    /// Memory of one large frame, for the next one. Its first word is its size.
    spare: AtomicPtr<u8>,
    /// How many spares there have been, and whether the thread watches the present one.
    spares: AtomicUsize,
    watched: AtomicBool,
}

impl Stock {
    pub(super) fn new(keeper: Keeper) -> Self {
        Self {
            keeper,
            ready: Stack::default(),
            unclaimed: AtomicUsize::default(),
            ordered: AtomicUsize::default(),
            in_haste: AtomicBool::default(),
            spare: AtomicPtr::default(),
            spares: AtomicUsize::default(),
            watched: AtomicBool::default(),
        }
    }

    /// Counts up to `most` bytes of what is ready as the caller's, and asks for as much again as
    /// may be ready at once. Only the pool's home thread calls it.
    pub(super) fn claim(&self, pool: &Arc<Pool>, most: usize, haste: Haste) -> usize {
        // What was asked for in haste stays so until it is ready.
        if haste == Haste::Quick || self.asked() == 0 {
            self.in_haste
                .store(haste == Haste::Quick, Ordering::Relaxed);
        }
        let unclaimed = self.unclaimed.load(Ordering::Relaxed);
        let granted = unclaimed.min(most);
        self.unclaimed.fetch_sub(granted, Ordering::Relaxed);
        let wanted = READY_BYTES_MAX.as_usize().min(most - granted);
        let slabs = wanted.saturating_sub(self.asked()) / SLAB_BYTES;
        if slabs > 0 {
            self.ordered
                .fetch_add(slabs * SLAB_BYTES, Ordering::Relaxed);
            self.keeper.ask(Order::Ready(Arc::downgrade(pool), slabs));
        }
        granted
    }

    /// The machine is short of memory, or a cgroup that holds this process.
    pub(super) fn is_short(&self) -> bool {
        self.keeper.short.load(Ordering::Relaxed)
    }

    /// Bytes that were ordered, or are ready, and are not claimed yet.
    pub(super) fn asked(&self) -> usize {
        self.ordered.load(Ordering::Relaxed) + self.unclaimed.load(Ordering::Relaxed)
    }

    /// All pieces that are ready.
    pub(super) fn take_ready(&self, mut each: impl FnMut(Raw)) {
        let size = Size::for_bytes(HUGE);
        self.ready
            .take_all(|pointer| each(Raw::again(pointer, size)));
    }

    fn push(&self, raw: Raw) {
        // SAFETY: the piece is new, so that no other thread knows it, and `HUGE` bytes long.
        unsafe { self.ready.push(raw.pointer) };
    }

    /// The spare, if it has at least `bytes` and most of it would be used.
    pub(super) fn take_spare(&self, bytes: usize) -> Option<Raw> {
        let raw = self.lift_spare()?;
        if (bytes..=2 * bytes).contains(&raw.size.bytes()) {
            return Some(raw);
        }
        self.keeper.free(raw);
        None
    }

    fn lift_spare(&self) -> Option<Raw> {
        // Acquire: the size was written before the piece was laid down.
        let lifted = self.spare.swap(std::ptr::null_mut(), Ordering::Acquire);
        let pointer = std::ptr::NonNull::new(lifted)?;
        // SAFETY: the piece is ours now, and its first word is the size that `lay_down` wrote.
        let bytes = unsafe { pointer.cast::<usize>().read() };
        let size = Size::Odd(bytes);
        Some(Raw::again(pointer, size))
    }

    /// Back to the kernel, mostly by the keeper's thread.
    pub(super) fn free(&self, raw: Raw) {
        self.keeper.free(raw);
    }

    /// Keeps large memory for the next large frame.
    pub(super) fn put_spare(&self, pool: &Arc<Pool>, raw: Raw) {
        let bytes = raw.size.bytes();
        if bytes > SPARE_BYTES_MAX {
            return self.keeper.free(raw);
        }
        if let Some(older) = self.lay_down(raw) {
            self.keeper.free(older);
        }
        if !self.watched.swap(true, Ordering::SeqCst) {
            self.keeper.ask(Order::Watch(Arc::downgrade(pool)));
        }
    }

    fn lay_down(&self, raw: Raw) -> Option<Raw> {
        let older = self.lift_spare();
        // SAFETY: the piece is ours until it is laid down, aligned, and larger than a word.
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
                self.keeper.free(raw);
                older
            }
        }
    }
}

impl Drop for Stock {
    fn drop(&mut self) {
        self.take_ready(Raw::free);
        if let Some(spare) = self.lift_spare() {
            spare.free();
        }
    }
}

/// A pool with a spare, and how often it had had one when it was last looked at.
struct Watched {
    pool: Weak<Pool>,
    spares: usize,
}

/// Slabs that are still to be made ready for a pool.
struct Wanted {
    pool: Weak<Pool>,
    slabs: usize,
}

/// How much memory is left.
#[derive(Default)]
struct Left {
    root: PathBuf,
    short: Arc<AtomicBool>,
    look_at: Option<Instant>,
}

impl Left {
    fn look(&mut self) {
        if self.look_at.is_none_or(|at| at > Instant::now()) {
            return;
        }
        self.look_at = Some(Instant::now() + LOOK_WAIT);
        let was_short = self.short.load(Ordering::Relaxed);
        let share = if was_short { ENOUGH_SHARE } else { SHORT_SHARE };
        let Some(left) = headroom(&self.root) else {
            return;
        };
        let is_short = left.is_below(share);
        if is_short == was_short {
            return;
        }
        self.short.store(is_short, Ordering::Relaxed);
        let (left, total) = (ByteCount(left.left), ByteCount(left.total));
        match is_short {
            true => {
                tracing::warn!(%left, %total, "memory is short, and the caches give theirs back")
            }
            false => tracing::info!(%left, %total, "there is enough memory again for the caches"),
        }
    }
}

/// The thread's own state.
#[derive(Default)]
struct Work {
    /// In the order of asking.
    wanted: Vec<Wanted>,
    watched: Vec<Watched>,
    look_at: Option<Instant>,
    left: Left,
    /// When the allocator's free memory is given back next.
    collect_at: Option<Instant>,
    /// When the last slab was ready, and how much of the processor's time it took.
    rested_since: Option<(Instant, Duration)>,
}

/// The thread. It looks for orders between any two slabs, so that none of them waits for long.
fn keep(orders: &Receiver<Order>, unfreed: &AtomicUsize, left: Left) {
    system::be_modest();
    system::give_back_when_told();
    let mut work = Work {
        left,
        collect_at: Some(Instant::now() + FREED_MEMORY_WAIT),
        ..Work::default()
    };
    loop {
        let order = match work.next_at() {
            None => orders.recv().map_err(RecvTimeoutError::from),
            Some(at) => orders.recv_timeout(at.saturating_duration_since(Instant::now())),
        };
        match order {
            Ok(Order::Ready(pool, slabs)) => {
                work.wanted.push(Wanted { pool, slabs });
                work.left.look_at.get_or_insert_with(Instant::now);
            }
            Ok(Order::Free(raw)) => {
                let bytes = raw.size.bytes();
                raw.free_gently();
                unfreed.fetch_sub(bytes, Ordering::Relaxed);
            }
            Ok(Order::Watch(pool)) => work.watched.push(Watched { pool, spares: 0 }),
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => return,
        }
        work.look();
        work.make_one_ready();
    }
}

impl Work {
    /// Until when there is nothing to do without a new order.
    fn next_at(&self) -> Option<Instant> {
        let slab = self.first().map(|first| self.rested_at(first));
        let looks = [self.look_at, self.left.look_at, self.collect_at];
        slab.into_iter().chain(looks.into_iter().flatten()).min()
    }

    fn look(&mut self) {
        self.left.look();
        if self.collect_at.is_some_and(|at| at <= Instant::now()) {
            system::give_back_freed();
            self.collect_at = Some(Instant::now() + FREED_MEMORY_WAIT);
        }
        if self.look_at.is_some_and(|at| at <= Instant::now()) {
            self.watched.retain_mut(is_in_use);
            self.look_at = None;
        }
        if !self.watched.is_empty() {
            self.look_at = self.look_at.or_else(|| Some(Instant::now() + SPARE_WAIT));
        }
    }

    /// The next order: the first one in haste, or else the first.
    fn first(&self) -> Option<usize> {
        let quick = self
            .wanted
            .iter()
            .position(|wanted| wanted.haste() == Haste::Quick);
        quick.or((!self.wanted.is_empty()).then_some(0))
    }

    /// When the thread has rested for long enough after the last slab.
    fn rested_at(&self, next: usize) -> Instant {
        let rests = self.wanted[next].haste().rests();
        match self.rested_since {
            Some((since, taken)) => since + taken * rests,
            None => Instant::now(),
        }
    }

    fn make_one_ready(&mut self) {
        let Some(first) = self.first() else { return };
        if self.rested_at(first) > Instant::now() {
            return;
        }
        let wanted = &mut self.wanted[first];
        wanted.slabs = wanted.slabs.saturating_sub(1);
        if wanted.pool.strong_count() == 0 {
            wanted.slabs = 0;
        } else {
            // Of the processor, not of the clock: beside a busy core it waits long enough already.
            let begun = system::thread_time();
            make_ready(&wanted.pool);
            let taken = system::thread_time().saturating_sub(begun);
            self.rested_since = Some((Instant::now(), taken));
        }
        if wanted.slabs == 0 {
            self.wanted.remove(first);
        }
    }
}

impl Wanted {
    fn haste(&self) -> Haste {
        let pool = self.pool.upgrade();
        let stock = pool.as_ref().and_then(|pool| pool.stock());
        match stock.is_some_and(|stock| stock.in_haste.load(Ordering::Relaxed)) {
            true => Haste::Quick,
            false => Haste::Slow,
        }
    }
}

impl Haste {
    /// The thread rests between two slabs for this many times what the first one took. So it takes
    /// at most 1/8 or 1/2 of a core, however slow memory is.
    fn rests(self) -> u32 {
        match self {
            Self::Slow => 7,
            Self::Quick => 1,
        }
    }
}

fn make_ready(pool: &Weak<Pool>) {
    let pieces = raw::slab(SLAB_PIECES);
    let Some(pool) = pool.upgrade() else {
        return pieces.into_iter().flatten().for_each(Raw::free);
    };
    let Some(stock) = pool.stock() else { return };
    // The system refuses more: the pool will ask again, or do without.
    if let Some(pieces) = pieces {
        pieces.into_iter().for_each(|raw| stock.push(raw));
        stock.unclaimed.fetch_add(SLAB_BYTES, Ordering::Relaxed);
    }
    stock.ordered.fetch_sub(SLAB_BYTES, Ordering::Relaxed);
}

/// False: the pool has not used its spare for a while, and has it no longer.
fn is_in_use(watched: &mut Watched) -> bool {
    let Some(pool) = watched.pool.upgrade() else {
        return false;
    };
    let Some(stock) = pool.stock() else {
        return false;
    };
    let spares = stock.spares.load(Ordering::Relaxed);
    if std::mem::replace(&mut watched.spares, spares) != spares {
        return true;
    }
    // In this order: a thread that lays down a spare later finds that it is not watched.
    stock.watched.store(false, Ordering::SeqCst);
    if let Some(spare) = stock.lift_spare() {
        spare.free_gently();
    }
    false
}

#[cfg(test)]
#[path = "fresh_tests.rs"]
mod tests;
