//! The timers of a shard, in one heap. The driver knows only the earliest.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use thalweg_base::Ticks;
use thalweg_base::limits::TURN_REQUESTS_MAX;
use thalweg_runtime::ConnectionId;

/// Correlates a message to another shard with its reply. Unique per sending shard while the process
/// runs. The low bits name its owner, so tokens sort in the order in which they were issued.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Token(pub u64);

/// The part of a shard that gets the reply to a token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TokenOwner {
    /// A client's request or a proposal, which `api` keeps.
    Call,
    GroupCoordinator,
    TxnCoordinator,
    ShareCoordinator,
    SharePartitions,
    /// A batch of dead letters, of this shard or of another node.
    DeadLetters,
    /// A transaction marker, of this shard or of another node.
    TxnMarker,
    TxnVerification,
    Lag,
    Balancer,
    /// The commit of a deletion in a tiered partition.
    Tier,
    /// Any other request that this shard serves or relays for another node or shard.
    Peer,
}

impl Token {
    const OWNER_BITS: u32 = 4;
    /// The bits that a token may use: a sequence number of 48 bits, and the owner.
    pub(crate) const BITS: u32 = 48 + Self::OWNER_BITS;

    pub(crate) fn new(sequence: u64, owner: TokenOwner) -> Self {
        Self(sequence << Self::OWNER_BITS | owner as u64)
    }

    #[inline]
    pub(crate) fn owner(self) -> TokenOwner {
        match self.0 % (1 << Self::OWNER_BITS) {
            0 => TokenOwner::Call,
            1 => TokenOwner::GroupCoordinator,
            2 => TokenOwner::TxnCoordinator,
            3 => TokenOwner::ShareCoordinator,
            4 => TokenOwner::SharePartitions,
            5 => TokenOwner::DeadLetters,
            6 => TokenOwner::TxnMarker,
            7 => TokenOwner::TxnVerification,
            8 => TokenOwner::Lag,
            9 => TokenOwner::Balancer,
            10 => TokenOwner::Tier,
            _ => TokenOwner::Peer,
        }
    }
}

/// The kind of a timer. Timers are never cancelled; the handler checks whether work remains.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Timer {
    /// The `max_wait_ms` of a fetch is over.
    FetchDeadline(Token),
    /// A connection may have timed out.
    Connection(ConnectionId),
    /// The delay of a failed login is over.
    FailedLogin(Token),
    /// A quota may no longer throttle the connection.
    Throttle(ConnectionId),
    /// The usage of quotas is due to be reported to the other shards.
    QuotaUsage,
    /// The connection creation rate admits the next connection.
    ConnectionQuota,
    /// Request memory may still be used up, by frames that make no progress.
    Memory,
    /// Requests with large responses may no longer have to wait for memory.
    HeldRequests,
    /// A request may query the coordinator of a new internal topic again.
    InternalTopics(Token),
    /// A member's session or a rebalance may have timed out.
    Groups,
    /// Reads the next slice of `__consumer_offsets`.
    GroupLoad,
    /// Markers may need a retry, or a transaction may have timed out.
    Transactions,
    /// Reads the next slice of `__transaction_state`.
    TransactionLoad,
    /// A share group member's session may have timed out.
    ShareGroups,
    /// Reads the next slice of `__share_group_state`.
    ShareLoad,
    /// Acquisition locks of share groups may have expired.
    ShareLocks,
    /// The next step in measuring the groups' lag.
    Lag,
    /// Periodic work: retention, cleaning, expiry of producers.
    Tick,
    /// The next check for retention by the size of the disk.
    Disk,
    /// Periodic cluster work: dials, peer timeouts and ISR checks.
    Peers,
    /// The next step of a move between the shards of this node.
    ShardMoves,
    /// Shutdown no longer waits for outstanding replies.
    StopDeadline,
}

/// All timers of a shard.
#[derive(Debug, Default)]
pub struct Timers {
    heap: BinaryHeap<Reverse<(Ticks, Timer)>>,
}

impl Timers {
    /// Fires `timer` at `at` or soon after.
    pub fn set(&mut self, at: Ticks, timer: Timer) {
        self.heap.push(Reverse((at, timer)));
    }

    /// Removes and returns the next timer that is due.
    pub fn pop_due(&mut self, now: Ticks) -> Option<Timer> {
        let Reverse((at, _)) = self.heap.peek()?;
        if *at > now {
            return None;
        }
        self.heap.pop().map(|Reverse((_, timer))| timer)
    }

    /// Removes the next timers while they belong to completed fetches. A consumer that tails leaves
    /// one behind for each response, and each would wake the core.
    pub fn drop_fetch_deadlines(&mut self, is_completed: impl Fn(Token) -> bool) {
        for _ in 0..TURN_REQUESTS_MAX {
            match self.heap.peek() {
                Some(Reverse((_, Timer::FetchDeadline(token)))) if is_completed(*token) => {
                    self.heap.pop()
                }
                _ => return,
            };
        }
    }

    /// Returns when a timer of this kind is due.
    #[cfg(feature = "testing")]
    pub fn due_at(&self, timer: Timer) -> Option<Ticks> {
        let mut all = self.heap.iter();
        all.find_map(|Reverse((at, it))| (*it == timer).then_some(*at))
    }

    /// Returns when the next timer is due.
    pub fn next(&self) -> Option<Ticks> {
        self.heap.peek().map(|Reverse((at, _))| *at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_name_their_owner_and_sort_by_sequence() {
        use TokenOwner::*;
        for owner in [
            Call,
            GroupCoordinator,
            TxnCoordinator,
            ShareCoordinator,
            SharePartitions,
            DeadLetters,
            TxnMarker,
            TxnVerification,
            Lag,
            Balancer,
            Tier,
            Peer,
        ] {
            let token = Token::new(7, owner);

            assert_eq!(token.owner(), owner);
            assert!(Token::new(6, Peer) < token && token < Token::new(8, Call));
            assert!(Token::new((1 << 48) - 1, owner).0 < 1 << Token::BITS);
        }
    }

    #[test]
    fn timers_come_in_the_order_of_their_times_and_never_early() {
        let mut timers = Timers::default();
        timers.set(Ticks(30), Timer::Tick);
        timers.set(Ticks(10), Timer::StopDeadline);

        assert_eq!(timers.next(), Some(Ticks(10)));
        assert_eq!(timers.pop_due(Ticks(9)), None);
        assert_eq!(timers.pop_due(Ticks(10)), Some(Timer::StopDeadline));
        assert_eq!(timers.pop_due(Ticks(29)), None);
        assert_eq!(timers.pop_due(Ticks(31)), Some(Timer::Tick));
        assert_eq!(timers.next(), None);
    }
}
