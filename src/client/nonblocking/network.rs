//! What a procedure needs from its driver: connections, clocks, and a place for its messages.
//!
//! Procedures are futures that wait only for a `Network`. They use no waker: the
//! driver polls the one top-level future again whenever a call has completed, or the time given to
//! `wake_at` has come. So the command line and the simulator run the same code.

use std::fmt;

use bytes::Bytes;

use thalweg_base::{Span, Ticks};
use thalweg_wire::WireError;

/// One of the two clusters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Side {
    /// The cluster of `--from`.
    Source,
    /// The cluster of `--to`.
    Target,
}

/// A purpose for which the mirror has its own connection to a broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Channel {
    /// Admin requests and short reads, with the software name of Thalweg's commands.
    Admin,
    /// Requests for the leaders of the copied partitions. Like `Records`, it has the software name
    /// `MIRROR_SOFTWARE`, to which a node of 0.4.0 may show other broker ids than to `Admin`.
    Routing,
    /// The fetches of the copy, and the appends to half of a leader's partitions. If the broker has
    /// closed this connection, the next call must fail, so that a restart never goes unnoticed.
    Records,
    /// The appends to the other half, which are sent while the leader writes the first.
    MoreRecords,
}

/// Identifies a connection. Its calls are performed one after the other.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Peer {
    pub side: Side,
    /// `HOST:PORT`.
    pub address: String,
    /// The broker id, or -1 for a bootstrap address. The shards of a node share an address.
    pub broker: i32,
    pub channel: Channel,
}

/// Encodes a request frame, with its length prefix, for an API version and a correlation id.
pub type Encode = Box<dyn FnOnce(i16, i32) -> Result<Bytes, WireError> + Send>;

/// A request. The driver connects if necessary, and uses the newest version in the range that the
/// broker supports.
pub struct Call {
    pub peer: Peer,
    pub api_key: i16,
    pub min_version: i16,
    pub max_version: i16,
    pub encode: Encode,
    /// When the procedure cancels the call. A driver must not begin to send it later.
    pub deadline: Ticks,
}

/// A response frame without its length prefix, and the API version of its request.
#[derive(Clone, Debug)]
pub struct Reply {
    pub version: i16,
    pub frame: Bytes,
}

/// Why a call has no response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CallError {
    /// The connection failed or timed out. The request may have been performed.
    Connection(String),
    /// TLS or the login failed, and would fail again.
    Security(String),
    /// The broker has rejected the credentials.
    LoginFailed(String),
    /// The broker supports no version in the range.
    Unsupported,
}

/// Identifies a call from its start until its result is taken.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct CallId(pub u64);

/// A message from a running procedure to the operator.
#[derive(Clone, Debug)]
pub enum Notice {
    Info(String),
    /// Something has failed. The procedure goes on.
    Error(String),
}

/// The driver of a procedure. No method may block.
pub trait Network {
    /// Returns the bootstrap addresses of a cluster. They are empty if it was not given.
    fn bootstrap(&self, side: Side) -> Vec<String>;
    /// Returns whether the connections to a cluster identify a user.
    fn has_login(&self, side: Side) -> bool;
    fn start(&self, call: Call) -> CallId;
    /// Returns the result of a call once, when it is complete.
    fn take(&self, call: CallId) -> Option<Result<Reply, CallError>>;
    /// Discards a call and its result. A request that was sent may still be performed.
    fn cancel(&self, call: CallId);
    /// Returns the monotonic time.
    fn now(&self) -> Ticks;
    /// Returns the wall clock, in milliseconds since 1970.
    fn wall_ms(&self) -> i64;
    /// Requests another poll at this time at the latest. It holds until the next poll.
    fn wake_at(&self, time: Ticks);
    /// Returns whether `run` is to save its state and return.
    fn is_stopping(&self) -> bool;
    /// Passes on a message for the operator.
    fn notify(&self, notice: Notice);
    /// Returns the client id of all requests, by which brokers apply quotas and count traffic.
    fn client_id(&self) -> &'static str;
}

/// Returns how long it is from `now` until `deadline`, or zero if that has passed.
pub fn time_left(now: Ticks, deadline: Ticks) -> Span {
    Span(deadline.0.saturating_sub(now.0))
}

impl fmt::Display for Side {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Source => "the source",
            Self::Target => "the target",
        })
    }
}
