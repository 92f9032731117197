//! Limits that the simulator scales down, so that short runs reach them.
//!
//! A simulated broker runs on the thread of its test, so the choice holds for one thread. Without
//! the feature `testing`, every limit has its production value at compile time.

use std::cell::Cell;

use crate::Span;

const IS_ENABLED: bool = cfg!(feature = "testing");

thread_local! {
    /// The bits of the small limits, or `None` for the defaults.
    static SMALL: Cell<Option<u32>> = const { Cell::new(None) };
    static OVERFLOWED: Cell<u32> = const { Cell::new(0) };
    static IS_TEST_THREAD: Cell<bool> = const { Cell::new(false) };
    static FRAGMENT_BYTES: Cell<Option<usize>> = const { Cell::new(None) };
    static SWEEP_INTERVAL: Cell<Option<Span>> = const { Cell::new(None) };
}

macro_rules! limits {
    ($($(#[$doc:meta])* $name:ident,)*) => {
        /// A limit that a run can scale down, whatever it does with the others.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        #[non_exhaustive]
        pub enum Limit {
            $($(#[$doc])* $name,)*
        }

        impl Limit {
            /// Every limit.
            pub const ALL: &[Self] = &[$(Self::$name,)*];
        }
    };
}

limits! {
    /// The applied Raft entries that are kept for followers.
    RaftEntries,
    /// The size at which the quorum's log is rewritten.
    RaftLogBytes,
    /// The entries in one Raft message.
    RaftMessageBytes,
    /// The time after which a learner replaces a voter that is down.
    VoterTimeout,
    /// The topics that move to other replica sets at a time.
    TopicsMoved,
    /// The partitions to which one turn applies a metadata change.
    PartitionsPerTurn,
    /// How long the balancer waits for a node that is down.
    RestartWait,
    /// The difference in bytes that the balancer ignores.
    BalanceTolerance,
    /// The deleted topics that a shard remembers.
    DeletedTopics,
    /// The epochs of a transactional id's first producer id.
    ProducerEpochs,
    /// The leader epochs that a follower reports at once.
    ReportedEpochs,
    /// The partitions in one frame of a log reconciliation.
    ReportedPartitions,
    /// The bytes that may be unacknowledged on a link.
    UnacknowledgedBytes,
    /// The size of one read for a follower's catch-up.
    CatchUpReads,
    /// The smallest window of a catch-up.
    CatchUpWindow,
    /// The size of one read of records that are set aside.
    SetAsideReads,
    /// The partitions of one move between shards.
    ShardMovePartitions,
    /// The sizes of the reads and of the last round of a move between shards.
    ShardMoveReads,
    /// The refused batches that a shard remembers.
    Refusals,
    /// The damaged ranges that a shard keeps track of.
    DamagedRanges,
    /// The partitions for which a topic gets one more shard.
    PartitionsPerShard,
    /// The requests after which a connection may move to another shard.
    SteeringRequests,
}

const _: () = assert!(Limit::ALL.len() <= u32::BITS as usize);

impl Limit {
    /// The tables that forget an entry which is still needed when they overflow.
    pub const TABLES: [Self; 2] = [Self::Refusals, Self::DamagedRanges];

    const fn bit(self) -> u32 {
        1 << self as u32
    }

    #[inline]
    fn is_small(self) -> Option<bool> {
        SMALL.get().map(|bits| bits & self.bit() != 0)
    }

    /// Returns `production`, unless the simulator has scaled this limit down.
    #[inline]
    pub fn scaled<T>(self, production: T, small: T) -> T {
        if IS_ENABLED && self.is_small() == Some(true) {
            small
        } else {
            production
        }
    }

    /// Returns a value like `scaled`, except that the default after `mark_test_thread` is `small`.
    #[inline]
    pub fn scaled_in_tests<T>(self, production: T, small: T) -> T {
        if IS_ENABLED && self.is_small().unwrap_or(IS_TEST_THREAD.get()) {
            small
        } else {
            production
        }
    }

    /// Tells the simulator that one of the `TABLES` has forgotten an entry.
    #[inline]
    pub fn note_overflow(self) {
        if IS_ENABLED {
            OVERFLOWED.set(OVERFLOWED.get() | self.bit());
        }
    }

    /// Returns true if the table has overflowed since this thread's limits were last set.
    #[cfg(feature = "testing")]
    pub fn has_overflowed(self) -> bool {
        OVERFLOWED.get() & self.bit() != 0
    }
}

/// Makes all limits but `Limit::TABLES` small, or gives all their production values, for this
/// thread. `None` restores the defaults.
#[cfg(feature = "testing")]
pub fn scale_down(choice: Option<bool>) {
    let is_small = |limit: &Limit| choice == Some(true) && !Limit::TABLES.contains(limit);
    scale_down_only(Limit::ALL.iter().copied().filter(is_small));
    SMALL.set(choice.and(SMALL.get()));
}

/// Makes these limits small for this thread, and gives the others their production values.
#[cfg(feature = "testing")]
pub fn scale_down_only(limits: impl IntoIterator<Item = Limit>) {
    SMALL.set(Some(limits.into_iter().fold(0, |bits, it| bits | it.bit())));
    OVERFLOWED.set(0);
}

/// Makes `Limit::scaled_in_tests` default to small limits on this thread. Simulated clusters call
/// this.
#[cfg(feature = "testing")]
pub fn mark_test_thread() {
    IS_TEST_THREAD.set(true);
}

/// Makes this thread store metadata records above this size in fragments.
#[cfg(feature = "testing")]
pub fn set_fragment_bytes(bytes: Option<usize>) {
    FRAGMENT_BYTES.set(bytes);
}

/// Returns the size from `set_fragment_bytes`. In production only a record that exceeds a journal
/// segment is stored in fragments.
#[inline]
pub fn fragment_bytes() -> Option<usize> {
    IS_ENABLED.then(|| FRAGMENT_BYTES.get()).flatten()
}

/// Makes the controllers of this thread look for unused replica sets at this interval.
#[cfg(feature = "testing")]
pub fn set_sweep_interval(interval: Option<Span>) {
    SWEEP_INTERVAL.set(interval);
}

/// Returns the interval from `set_sweep_interval`.
#[inline]
pub fn sweep_interval() -> Option<Span> {
    IS_ENABLED.then(|| SWEEP_INTERVAL.get()).flatten()
}
