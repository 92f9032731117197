//! The fixed timeouts of failure detection and failover. Their order is asserted at compile time.
//!
//! | after | a node that is silent | a node whose link has closed |
//! |---|---|---|
//! | at once | | is suspected; is fenced if a dial shows that it has exited |
//! | 0.1 s | | leaves the ISR |
//! | 0.3 s | | is fenced |
//! | 0.6 s | is suspected; is replaced as Raft leader | |
//! | 1.5 s | leaves the ISR; is fenced | |
//! | 2 s | loses its link; may be replaced by a new process | |
//!
//! Clients are not sent to a suspected node, and a fenced node leads no partition. `Contact`, in
//! `peers`, applies these timeouts to one peer. Partition leaders shrink their own ISRs.

use super::time::Span;

// ------------------------------------------------------------------------------------------- links

/// The average interval at which timeouts are checked. Jitter varies it by half in each direction.
pub const PEER_TICK: Span = Span::millis(50);

/// The interval between heartbeats on each connection. A heartbeat waits for the next tick.
pub const HEARTBEAT_INTERVAL: Span = Span::millis(200);

/// The bounds of the redial backoff, which doubles. A refused dial proves that the process has
/// exited, but its kernel may still accept the first few.
pub const REDIAL_WAIT_MIN: Span = Span::millis(5);
pub const REDIAL_WAIT_MAX: Span = Span::millis(100);

/// The interval at which a node queries the addresses of peers to which it has no link.
pub const QUERY_INTERVAL: Span = Span::millis(500);

/// The handshake timeout, which also applies to establishing a link's records connection.
pub const HANDSHAKE_TIMEOUT: Span = Span::seconds(2);

/// A link is closed and dialled again if one of its connections is silent for this long.
pub const LINK_SILENCE_MAX: Span = Span::seconds(2);

/// A process that was paused for this long cannot tell which peers were silent meanwhile, and
/// restarts their timeouts.
pub const PAUSE_MAX: Span = Span::millis(500);

// --------------------------------------------------------------------------- suspicion and fencing

/// The silence after which a peer is suspected.
pub const SUSPECT_SILENCE: Span = Span(3 * HEARTBEAT_INTERVAL.0);

/// How long a peer is suspected after its link closes.
pub const SUSPECT_WINDOW: Span = Span::seconds(1);

/// The equivalent of `broker.session.timeout.ms`. The controller fences a node whose link is silent
/// for this long, and a node that reaches no majority for this long stops acting as a leader.
pub const SESSION_TIMEOUT: Span = Span::millis(1_500);

/// The controller fences a node without a link after this silence.
pub const DISCONNECTED_TIMEOUT: Span = Span::millis(300);

/// Fencing waits at most this long for other nodes that may have failed at the same time.
pub const FENCING_DELAY_MAX: Span = Span::seconds(2);

/// The interval at which a fenced but running node retries its registration.
pub const REJOIN_INTERVAL: Span = Span::seconds(1);

// ------------------------------------------------------------- two processes with the same node id

/// How long a node that has just started waits for the registered incarnation of a peer, if another
/// one has connected first.
pub const INCARNATION_WAIT: Span = Span::millis(300);

/// A process that is rejected as a duplicate for this long exits.
pub const REJECTED_MAX: Span = Span::seconds(5);

/// The gap between rejections after which the `REJECTED_MAX` timer restarts.
pub const REJECTION_GAP: Span = Span::seconds(1);

// --------------------------------------------------------------------------------------- elections

/// Raft's heartbeat interval and election timeout, in units of `PEER_TICK`.
pub const HEARTBEAT_TICKS: usize = 2;
pub const ELECTION_TICKS: usize = 12;

/// A partition's election waits for log reports from the rest of the ELR until no node has returned
/// for this long. After a power cut, machines start one by one.
pub const REPORTS_WAIT: Span = Span::seconds(5);

/// The maximum wait for log reports, so that a crash-looping node cannot block an election.
pub const REPORTS_WAIT_MAX: Span = Span::seconds(20);

// ----------------------------------------------------------------------------------------- the ISR

/// A follower leaves the ISR if it has not acknowledged records after this time, not counting the
/// time that they and the acknowledgement spend on a slow link.
pub const FOLLOWER_TIMEOUT: Span = Span::millis(1_500);

/// A follower whose link has been down for this long leaves the ISR.
pub const LINK_LOST_MAX: Span = Span::millis(100);

/// A rejoining follower keeps pace if it is at most this far behind. The high watermark waits no
/// longer.
pub const LAG_MAX: Span = Span::seconds(1);

/// A leader whose records have reached no follower for this long resigns.
pub const ISOLATION_MAX: Span = Span::seconds(3);

/// Ticks without write progress, about 1.5 s, after which a disk counts as hung. Counting ticks
/// instead of time keeps a process pause from looking like a disk failure.
pub const STALLED_TICKS_MAX: u32 = 30;

// ----------------------------------------------------------------------------------- stalled cores

/// A cluster node aborts if one of its cores has not run its event loop for this long. Peers watch
/// only shard 0, so the partitions of another stalled shard would otherwise never fail over. A slow
/// disk must not cause this, and Kafka's clients wait 30 s for a response.
pub const CORE_STALL_MAX: Span = Span::seconds(20);

const _: () = {
    let tick_max = PEER_TICK.0 * 3 / 2;
    let heartbeat_gap_max = HEARTBEAT_INTERVAL.0 + tick_max;
    // A late tick is no pause, and a pause that goes unnoticed fences no connected peer.
    assert!(tick_max < PAUSE_MAX.0);
    assert!(heartbeat_gap_max + PAUSE_MAX.0 < SESSION_TIMEOUT.0);
    // A silent node is first suspected, then fenced, and only then disconnected.
    assert!(heartbeat_gap_max < SUSPECT_SILENCE.0);
    assert!(SUSPECT_SILENCE.0 < SESSION_TIMEOUT.0);
    assert!(SESSION_TIMEOUT.0 < LINK_SILENCE_MAX.0);
    assert!(FOLLOWER_TIMEOUT.0 < LINK_SILENCE_MAX.0);
    // A disconnected node is redialled before it is removed, and is suspected until it is fenced.
    assert!(REDIAL_WAIT_MIN.0 < LINK_LOST_MAX.0);
    assert!(heartbeat_gap_max + REDIAL_WAIT_MIN.0 < DISCONNECTED_TIMEOUT.0);
    assert!(DISCONNECTED_TIMEOUT.0 < SUSPECT_WINDOW.0);
    // A silent controller can be replaced before it is due to be fenced.
    assert!(HEARTBEAT_TICKS < ELECTION_TICKS);
    assert!(ELECTION_TICKS as u64 * tick_max < SESSION_TIMEOUT.0);
    // Nodes that fail together are fenced together, and before their leader would resign.
    assert!(SESSION_TIMEOUT.0 < FENCING_DELAY_MAX.0);
    assert!(SESSION_TIMEOUT.0 < ISOLATION_MAX.0);
    assert!(REPORTS_WAIT.0 < REPORTS_WAIT_MAX.0);
    // A follower that keeps pace does not time out as soon as it is in the ISR.
    assert!(LAG_MAX.0 < FOLLOWER_TIMEOUT.0);
    // A running process redials within both waits, and a restarted one is accepted before it exits.
    assert!(REDIAL_WAIT_MAX.0 < INCARNATION_WAIT.0);
    assert!(REDIAL_WAIT_MAX.0 < REJECTION_GAP.0);
    assert!(QUERY_INTERVAL.0 + tick_max < REJECTION_GAP.0);
    assert!(LINK_SILENCE_MAX.0 < REJECTED_MAX.0);
};
