//! Decides which sends are zero-copy, and holds their memory until the kernel releases it.
//!
//! The kernel reads the memory of a zero-copy send until the peer has acknowledged the bytes, which
//! may be after the connection was closed or has migrated. So the core holds that memory, not the
//! connection, and a shard sees no difference: `Event::Sent` comes when the socket has accepted the
//! bytes. Nothing ever waits for a release. A send that would exceed the core's budget is copied.

use std::sync::Arc;

use bytes::Bytes;
use rustc_hash::FxHashMap;

use super::send_stats::SendStats;
use crate::system::Errno;
use thalweg_base::limits::{ZERO_COPY_BYTES_MIN, ZERO_COPY_HELD_BYTES_MAX};

/// Minimum mean piece size for zero-copy: the kernel pins each piece separately, and a packet has
/// at most 17 fragments.
const MEAN_PIECE_BYTES_MIN: usize = 4 << 10;

/// The broker key `zero.copy.send`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ZeroCopyMode {
    /// Use zero-copy on a connection until the kernel reports that it copied anyway.
    Auto,
    /// Use zero-copy regardless of the kernel's reports.
    On,
    Off,
}

/// Whether a connection's route supports zero-copy, according to the kernel's reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Route {
    Unknown,
    /// One zero-copy send of the smallest size awaits its report. Others are copied meanwhile.
    Probing,
    ZeroCopy,
    /// The kernel copied anyway: loopback, or a device without scatter-gather.
    Copying,
}

/// A zero-copy send whose notification has not arrived.
pub(super) struct HeldSend {
    pub(super) connection: u64,
    /// References that keep the blocks from being reused.
    pub(super) pieces: Vec<Bytes>,
    /// The bytes passed to the kernel, which count against `RLIMIT_MEMLOCK`.
    pub(super) offered_bytes: usize,
    /// The bytes that the socket accepted.
    pub(super) sent_bytes: usize,
    pub(super) stats: Arc<SendStats>,
}

/// The zero-copy sends of one core.
pub(super) struct ZeroCopy {
    mode: ZeroCopyMode,
    /// The budget, less the `offered_bytes` of all that is held.
    free_bytes: usize,
    held: FxHashMap<u64, HeldSend>,
    last_id: u64,
}

/// Returns the bytes that each core may hold under this `RLIMIT_MEMLOCK`, where `None` is
/// unlimited.
///
/// The limit is shared by all processes of a user, and new rings count against it. Sends get a
/// quarter, so that slow readers cannot keep the next broker from creating its rings.
pub(super) fn budget_bytes(locked_memory: Option<u64>, cores: usize) -> usize {
    let share = locked_memory.unwrap_or(u64::MAX) / 4 / cores as u64;
    share.min(ZERO_COPY_HELD_BYTES_MAX.0) as usize
}

impl Route {
    pub(super) fn on_send(&mut self) {
        if *self == Self::Unknown {
            *self = Self::Probing;
        }
    }

    pub(super) fn on_report(&mut self, was_copied: bool) {
        *self = if was_copied || *self == Self::Copying {
            Self::Copying
        } else {
            Self::ZeroCopy
        };
    }
}

impl ZeroCopy {
    pub(super) fn new(mode: ZeroCopyMode, budget_bytes: usize) -> Self {
        Self {
            mode,
            free_bytes: budget_bytes,
            held: FxHashMap::default(),
            last_id: 0,
        }
    }

    /// Returns how many of `bytes`, in `pieces` buffers, to send zero-copy, or `None` to copy them
    /// all.
    pub(super) fn plan(&self, route: Route, bytes: usize, pieces: usize) -> Option<usize> {
        let min = ZERO_COPY_BYTES_MIN.as_usize();
        if bytes < min || bytes < pieces * MEAN_PIECE_BYTES_MIN {
            return None;
        }
        let planned = match (self.mode, route) {
            (ZeroCopyMode::On, _) | (ZeroCopyMode::Auto, Route::ZeroCopy) => bytes,
            (ZeroCopyMode::Auto, Route::Unknown) => min,
            (ZeroCopyMode::Auto, Route::Probing | Route::Copying) | (ZeroCopyMode::Off, _) => {
                return None;
            }
        };
        (planned <= self.free_bytes).then_some(planned)
    }

    /// Returns a new id for a send's ring tag.
    pub(super) fn next_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    /// Keeps the memory of a send that `plan` allowed.
    pub(super) fn hold(&mut self, id: u64, send: HeldSend) {
        self.free_bytes -= send.offered_bytes;
        send.stats.held.add(send.offered_bytes);
        self.held.insert(id, send);
    }

    /// Frees the memory of a send. Returns the connection whose route the report describes. There
    /// is none if no byte was sent: the kernel reports such a send as copied on any route.
    pub(super) fn release(&mut self, id: u64, was_copied: bool) -> Option<u64> {
        let send = self.held.remove(&id)?;
        self.free_bytes += send.offered_bytes;
        send.stats.held.subtract(send.offered_bytes);
        if was_copied {
            send.stats.copied.add(send.sent_bytes);
            send.stats.fallback.add(send.sent_bytes);
        } else {
            send.stats.zero_copy.add(send.sent_bytes);
        }
        (send.sent_bytes > 0).then_some(send.connection)
    }

    /// Turns zero-copy sends off if the driver or the kernel (before Linux 6.2) does not have them.
    /// Other errors, such as ENOMEM at `RLIMIT_MEMLOCK` or ENOBUFS, concern one send only.
    pub(super) fn on_error(&mut self, errno: Errno) {
        if matches!(errno, libc::EINVAL | libc::EOPNOTSUPP) {
            self.mode = ZeroCopyMode::Off;
        }
    }
}

impl Drop for ZeroCopy {
    /// Leaks what the kernel still holds when the core stops. Waiting would let a peer that does
    /// not read delay the stop, and freeing would let the memory change before it is sent.
    fn drop(&mut self) {
        for (_, send) in self.held.drain() {
            std::mem::forget(send.pieces);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIN: usize = 16 << 10;
    const LARGE: usize = 100_000;

    #[test]
    fn small_sends_and_sends_of_small_pieces_are_copied() {
        let sends = ZeroCopy::new(ZeroCopyMode::On, LARGE);

        assert_eq!(sends.plan(Route::ZeroCopy, MIN, 4), Some(MIN));
        assert_eq!(sends.plan(Route::ZeroCopy, MIN, 5), None);
        assert_eq!(sends.plan(Route::ZeroCopy, MIN - 1, 1), None);
    }

    #[test]
    fn a_route_is_probed_once_and_used_until_the_first_report_of_a_copy() {
        let sends = ZeroCopy::new(ZeroCopyMode::Auto, LARGE);
        let mut route = Route::Unknown;

        assert_eq!(sends.plan(route, LARGE, 1), Some(MIN));
        route.on_send();
        assert_eq!(sends.plan(route, LARGE, 1), None);
        for (was_copied, planned) in [(false, Some(LARGE)), (true, None), (false, None)] {
            route.on_report(was_copied);
            route.on_send();
            assert_eq!(sends.plan(route, LARGE, 1), planned);
        }
    }

    #[test]
    fn a_release_returns_the_budget_and_counts_only_what_was_sent() {
        let mut sends = ZeroCopy::new(ZeroCopyMode::On, LARGE);
        let stats = Arc::<SendStats>::default();

        for (sent_bytes, was_copied, about) in
            [(5, false, Some(7)), (3, true, Some(7)), (0, true, None)]
        {
            let send = HeldSend {
                connection: 7,
                pieces: Vec::new(),
                offered_bytes: LARGE,
                sent_bytes,
                stats: stats.clone(),
            };
            sends.hold(1, send);
            assert_eq!(sends.plan(Route::ZeroCopy, MIN, 1), None);
            assert_eq!(sends.release(1, was_copied), about);
            assert_eq!(sends.plan(Route::ZeroCopy, LARGE, 1), Some(LARGE));
        }

        assert_eq!((stats.zero_copy.get(), stats.copied.get()), (5, 3));
    }

    #[test]
    fn only_a_missing_operation_turns_zero_copy_off() {
        for errno in [libc::ENOMEM, libc::ENOBUFS, libc::EPIPE, libc::EINVAL] {
            let mut sends = ZeroCopy::new(ZeroCopyMode::On, LARGE);

            sends.on_error(errno);

            let is_off = sends.plan(Route::ZeroCopy, LARGE, 1).is_none();
            assert_eq!(is_off, errno == libc::EINVAL);
        }
    }

    /// Returns how many sends of 256 KiB a core can have unacknowledged before one is copied.
    fn sends_without_copy(locked_memory: u64, cores: usize) -> usize {
        let budget = budget_bytes(Some(locked_memory), cores);
        let mut sends = ZeroCopy::new(ZeroCopyMode::Auto, budget);
        while let Some(bytes) = sends.plan(Route::ZeroCopy, 256 << 10, 1) {
            let send = HeldSend {
                connection: 7,
                pieces: Vec::new(),
                offered_bytes: bytes,
                sent_bytes: bytes,
                stats: Arc::default(),
            };
            let id = sends.next_id();
            sends.hold(id, send);
        }
        sends.held.len()
    }

    #[test]
    fn with_many_shards_the_shipped_limit_of_locked_memory_keeps_sends_zero_copy() {
        let mut unit = include_str!("../../../tuning/thalweg.service").lines();
        let limit = unit.find_map(|it| it.strip_prefix("LimitMEMLOCK=")?.strip_suffix('G'));
        let gib: u64 = limit.expect("a limit in GiB").parse().expect("a number");

        let sends = [1, 8, 32].map(|cores| sends_without_copy(gib << 30, cores));

        assert_eq!(sends, [64; 3]);
    }

    #[test]
    fn the_cores_share_a_quarter_of_the_locked_memory() {
        assert_eq!(budget_bytes(Some(8 << 20), 2), 1 << 20);
        assert_eq!(budget_bytes(None, 64), 16 << 20);
    }
}
